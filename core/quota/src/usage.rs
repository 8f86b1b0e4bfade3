//! The buckets of active clients. An empty bucket expires, and all together stay within a memory budget.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::config::quotas::QuotaKind;
use trialog_base::time::Instant;
use trialog_wire::Str;

use super::bucket::{Bucket, Limit, Rate};

/// Above this, the bucket that would expire first is dropped. Clients choose their ids, so their number has no other bound.
const BYTES_MAX: usize = 16 << 20;
/// An upper estimate of the memory for one bucket, without its names.
const ENTRY_BYTES: usize = 512;
/// The least time between two checks of one bucket.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The most buckets that one call checks.
const CHECKS_AT_ONCE: usize = 256;

/// Identifies a bucket. A name is empty if the quota does not distinguish by it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub kind: QuotaKind,
    pub user: Str,
    pub client: Str,
}

impl Key {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.user.len() + self.client.len()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Each bucket with its latest rate.
    buckets: BTreeMap<Key, (Bucket, Rate)>,
    /// The next check of each bucket. A charge does not move it.
    checks: BTreeSet<(Instant, Key)>,
    /// The sum of [`Key::bytes`].
    bytes: usize,
}

impl Usage {
    pub fn bucket(&self, key: &Key) -> Bucket {
        let entry = self.buckets.get(key);
        entry.map(|(bucket, _)| *bucket).unwrap_or_default()
    }

    /// As [`Bucket::charge`].
    pub fn charge(&mut self, now: Instant, key: &Key, limit: Limit, units: u64) -> Duration {
        if let Some((bucket, rate)) = self.buckets.get_mut(key) {
            *rate = limit.rate;
            return bucket.charge(now, limit, units);
        }
        // The names may be slices of a large frame.
        let key = Key {
            kind: key.kind,
            user: key.user.detached(),
            client: key.client.detached(),
        };
        self.bytes += key.bytes();
        let mut checked = 0;
        while self.bytes > BYTES_MAX
            && let Some((due, _)) = self.checks.first()
        {
            checked += 1;
            let is_forced = checked > CHECKS_AT_ONCE;
            self.check_first(now, if is_forced { Instant(u64::MAX) } else { *due });
        }
        let mut bucket = Bucket::default();
        let delay = bucket.charge(now, limit, units);
        self.checks.insert((now + CHECK_INTERVAL, key.clone()));
        self.buckets.insert(key, (bucket, limit.rate));
        delay
    }

    /// Drops a bounded number of empty buckets.
    pub fn expire(&mut self, now: Instant) {
        for _ in 0..CHECKS_AT_ONCE {
            if self.next_check().is_none_or(|due| due > now) {
                break;
            }
            self.check_first(now, now);
        }
    }

    /// Drops the first bucket if it is empty by `deadline`, and otherwise schedules its next check.
    fn check_first(&mut self, now: Instant, deadline: Instant) {
        let Some((_, key)) = self.checks.pop_first() else {
            return;
        };
        let (bucket, rate) = self.buckets[&key];
        let empty_at = bucket.empty_at(rate);
        if empty_at > deadline {
            self.checks
                .insert((empty_at.max(now + CHECK_INTERVAL), key));
        } else {
            self.bytes -= key.bytes();
            self.buckets.remove(&key);
        }
    }

    pub fn next_check(&self) -> Option<Instant> {
        self.checks.first().map(|(due, _)| *due)
    }
}

#[cfg(test)]
mod tests {
    use trialog_base::config::quotas::QuotaWindow;

    use super::*;

    fn charge(usage: &mut Usage, client: String, units: u64) -> Duration {
        let key = Key {
            kind: QuotaKind::Produce,
            user: Str::EMPTY,
            client: client.into(),
        };
        let window = QuotaWindow {
            burst: Duration::from_secs(10),
            delay_max: None,
        };
        let rate = Rate::per_second(100);
        usage.charge(Instant(0), &key, Limit { rate, window }, units)
    }

    #[test]
    fn many_client_ids_neither_exceed_the_budget_nor_evict_a_debtor() {
        let mut usage = Usage::default();
        let delay = charge(&mut usage, "debtor".into(), 100_000);
        assert_eq!(delay, Duration::from_secs(990));
        for number in 0..2000 {
            charge(&mut usage, format!("z{number:30000}"), 1);
            assert!(usage.bytes <= BYTES_MAX);
        }
        assert!(usage.buckets.len() < 600);
        assert_eq!(charge(&mut usage, "debtor".into(), 0), delay);
    }

    #[test]
    fn a_bucket_expires_once_it_is_empty() {
        let mut usage = Usage::default();
        charge(&mut usage, "light".into(), 1);
        charge(&mut usage, "heavy".into(), 100_000);
        usage.expire(Instant(0) + Duration::from_secs(999));
        assert_eq!(usage.buckets.len(), 1);
        usage.expire(Instant(0) + Duration::from_secs(1060));
        assert_eq!(usage, Usage::default());
    }
}
