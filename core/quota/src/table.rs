//! The configured quotas of one kind, and Kafka's precedence among them (KIP-55).

use std::collections::BTreeMap;

use trialog_wire::Str;

use super::bucket::Rate;

/// One part of an entity, such as its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    Absent,
    Default,
    Named(&'a Str),
}

/// Which clients share the bucket of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    UserAndClient,
    User,
    Client,
}

/// A value for each form of one part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ByPart<T> {
    absent: T,
    default: T,
    named: BTreeMap<Str, T>,
}

impl<T: Default + PartialEq> ByPart<T> {
    fn update(&mut self, part: Part<'_>, change: impl FnOnce(&mut T)) {
        match part {
            Part::Absent => change(&mut self.absent),
            Part::Default => change(&mut self.default),
            Part::Named(name) => {
                let value = self.named.entry(name.detached()).or_default();
                change(value);
                if *value == T::default() {
                    self.named.remove(name);
                }
            }
        }
    }
}

/// Rates by user, then by client id. An IP address takes the place of the client id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table(ByPart<ByPart<Option<Rate>>>);

impl Table {
    pub fn set(&mut self, user: Part<'_>, client: Part<'_>, rate: Option<Rate>) {
        self.0.update(user, |clients| {
            clients.update(client, |entry| *entry = rate)
        });
    }

    pub fn is_empty(&self) -> bool {
        *self == Table::default()
    }

    /// The most specific quota. As in Kafka, only the quotas of users apply to an empty client id.
    pub fn find(&self, user: &str, client: &str) -> Option<(Rate, Sharing)> {
        let of_client = |clients: &ByPart<Option<Rate>>| {
            let named = clients.named.get(client).copied().flatten();
            named.or(clients.default).filter(|_| !client.is_empty())
        };
        let of_user = |clients: &ByPart<Option<Rate>>| {
            let both = of_client(clients).map(|rate| (rate, Sharing::UserAndClient));
            both.or(clients.absent.map(|rate| (rate, Sharing::User)))
        };
        let named = self.0.named.get(user).and_then(of_user);
        named
            .or_else(|| of_user(&self.0.default))
            .or_else(|| Some((of_client(&self.0.absent)?, Sharing::Client)))
    }
}
