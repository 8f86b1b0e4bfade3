//! Client quotas: which one applies to a client, how much the client has used, and how long it has to wait (KIP-13, KIP-124, KIP-599,
//! KIP-612). Each node counts on its own. This module pauses no connection and builds no response.
#![forbid(unsafe_code)]

mod bucket;
mod table;
mod usage;

use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::config::connections::address;
use trialog_base::config::quotas::{QuotaKind, QuotaWindow};
use trialog_base::time::Instant;
use trialog_metadata::quotas::{CLIENT_ID, IP, QuotaEntity, USER};
use trialog_wire::{F64Bits, Str};

use table::{Part, Sharing, Table};
use usage::{Key, Usage};

pub use bucket::{Bucket, Limit, Rate};

/// The quotas of the committed metadata, and the usage under them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientQuotas {
    /// Indexed by [`QuotaKind`].
    tables: [Table; QuotaKind::ALL.len()],
    windows: [QuotaWindow; QuotaKind::ALL.len()],
    /// No table has an entry.
    is_empty: bool,
    usage: Usage,
}

/// The quota of one kind that applies to a client.
#[derive(Clone, Debug)]
pub struct Quota {
    key: Key,
    /// The rate that the client may use.
    pub limit: Limit,
}

impl ClientQuotas {
    /// Starts without quotas.
    pub fn new(config: &Config) -> ClientQuotas {
        ClientQuotas {
            tables: Default::default(),
            windows: QuotaKind::ALL.map(|kind| config.quota_window(kind)),
            is_empty: true,
            usage: Usage::default(),
        }
    }

    /// Whether no quota is set.
    pub fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// Sets or removes a quota. Ignores a key that does not fit its entity, as Kafka does.
    pub fn set(&mut self, entity: &QuotaEntity, key: &str, value: Option<F64Bits>) {
        let Some(kind) = QuotaKind::from_key(key) else {
            return;
        };
        let part = |entity_type: &str| match entity.iter().find(|(kind, _)| *kind == entity_type) {
            None => Part::Absent,
            Some((_, None)) => Part::Default,
            Some((_, Some(name))) => Part::Named(name),
        };
        let rate = value.and_then(|value| Rate::of_quota(kind, value));
        let table = &mut self.tables[kind as usize];
        match (kind == QuotaKind::Connection, part(IP)) {
            (false, Part::Absent) => table.set(part(USER), part(CLIENT_ID), rate),
            (true, Part::Default) => table.set(Part::Absent, Part::Default, rate),
            (true, Part::Named(ip)) => {
                table.set(Part::Absent, Part::Named(&address(ip).into()), rate)
            }
            _ => {}
        }
        self.is_empty = self.tables.iter().all(Table::is_empty);
    }

    /// The quota of `kind` that applies to a user and client id, if any.
    pub fn find(&self, kind: QuotaKind, user: &Str, client: &Str) -> Option<Quota> {
        if self.is_empty {
            return None;
        }
        let (rate, sharing) = self.tables[kind as usize].find(user, client)?;
        let (user, client) = match sharing {
            Sharing::UserAndClient => (user.clone(), client.clone()),
            Sharing::User => (user.clone(), Str::EMPTY),
            Sharing::Client => (Str::EMPTY, client.clone()),
        };
        let window = self.windows[kind as usize];
        Some(Quota {
            key: Key { kind, user, client },
            limit: Limit { rate, window },
        })
    }

    /// The connection rate of an IP address. Broker and controller listeners count separately.
    pub fn find_for_address(&self, ip: &str, on_controller_listener: bool) -> Option<Quota> {
        let mut quota = self.find(QuotaKind::Connection, &Str::EMPTY, &address(ip).into())?;
        if on_controller_listener {
            quota.key.user = Str::from_static("controller");
        }
        Some(quota)
    }

    /// A copy of the quota's bucket.
    pub fn bucket(&self, quota: &Quota) -> Bucket {
        self.usage.bucket(&quota.key)
    }

    /// Adds usage, and returns the delay that results.
    pub fn charge(&mut self, now: Instant, quota: &Quota, units: u64) -> Duration {
        self.usage.charge(now, &quota.key, quota.limit, units)
    }

    /// Drops the buckets that have drained.
    pub fn expire(&mut self, now: Instant) {
        self.usage.expire(now);
    }

    /// When to call [`ClientQuotas::expire`].
    pub fn next_expiry(&self) -> Option<Instant> {
        self.usage.next_check()
    }
}

/// The partitions that one request may create or delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MutationBudget {
    /// `None` once the client is in debt.
    free: Option<u64>,
    /// The partitions of the accepted topics.
    pub spent: u64,
    /// Whether the budget has rejected a topic.
    pub has_rejected: bool,
}

impl MutationBudget {
    /// A budget that rejects nothing.
    #[must_use]
    pub fn unlimited() -> MutationBudget {
        MutationBudget::new(Some(u64::MAX))
    }

    /// `free` is `None` for a client that is in debt.
    pub fn new(free: Option<u64>) -> MutationBudget {
        MutationBudget {
            free,
            spent: 0,
            has_rejected: false,
        }
    }

    /// False if the client is in debt. Otherwise a topic of any size is accepted, or a large one would never be.
    pub fn spend(&mut self, partitions: usize) -> bool {
        let Some(free) = self.free else {
            self.has_rejected = true;
            return false;
        };
        self.spent += partitions as u64;
        self.free = free.checked_sub(partitions as u64);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `*` stands for the default, and an empty name for no such part.
    fn entity(user: &'static str, client: &'static str) -> QuotaEntity {
        let parts = [(CLIENT_ID, client), (USER, user)].into_iter();
        let parts = parts.filter(|(_, name)| !name.is_empty());
        parts
            .map(|(kind, name)| (kind.into(), (name != "*").then(|| name.into())))
            .collect()
    }

    #[test]
    fn the_most_specific_quota_applies_and_decides_who_shares_it() {
        // The entity, and the names in the key of its bucket.
        let precedence = [
            (("alice", "app"), ("alice", "app")),
            (("alice", "*"), ("alice", "app")),
            (("alice", ""), ("alice", "")),
            (("*", "app"), ("alice", "app")),
            (("*", "*"), ("alice", "app")),
            (("*", ""), ("alice", "")),
            (("", "app"), ("", "app")),
            (("", "*"), ("", "app")),
        ];
        let config = Config::single(1, &["/a"], &[]).expect("valid");
        let mut quotas = ClientQuotas::new(&config);
        let kind = QuotaKind::Produce;
        for (rate, ((user, client), _)) in (1..).zip(precedence) {
            let value = F64Bits(f64::from(rate).to_bits());
            quotas.set(&entity(user, client), kind.key(), Some(value));
        }
        let rate_of = |user: &'static str, client: &'static str| {
            let quota = quotas.find(kind, &user.into(), &client.into());
            quota.map(|quota| quota.limit.rate)
        };
        assert_eq!(rate_of("bob", "other"), Some(Rate::per_second(5)));
        assert_eq!(rate_of("alice", ""), Some(Rate::per_second(3)));
        let (alice, app) = (Str::from("alice"), Str::from("app"));
        assert!(quotas.find(QuotaKind::Fetch, &alice, &app).is_none());
        for (rate, ((user, client), names)) in (1..).zip(precedence) {
            let Quota { key, limit } = quotas.find(kind, &alice, &app).expect("a quota");
            assert_eq!(limit.rate, Rate::per_second(rate));
            assert_eq!((key.user.as_str(), key.client.as_str()), names);
            quotas.set(&entity(user, client), kind.key(), None);
        }
        assert_eq!(quotas, ClientQuotas::new(&config));
    }

    #[test]
    fn extreme_values_do_not_overflow() {
        let config = Config::single(1, &["/a"], &[("quota.window.num", "2147483647")]);
        let mut quotas = ClientQuotas::new(&config.expect("valid"));
        let (user, end) = (Str::from("alice"), Instant(u64::MAX));
        for kind in [QuotaKind::Produce, QuotaKind::Request, QuotaKind::Mutation] {
            for value in [f64::INFINITY, f64::MIN_POSITIVE, -1.0] {
                quotas.set(&entity("*", ""), kind.key(), Some(F64Bits(value.to_bits())));
                let quota = quotas.find(kind, &user, &user).expect("a quota");
                let delay = quotas.charge(end, &quota, u64::from(u32::MAX));
                assert_eq!(delay.is_zero(), value > 1.0, "{kind:?} {value}");
                assert!(delay.as_millis() <= i32::MAX as u128);
            }
        }
    }
}
