//! The kinds of quotas, their windows, and the limits on new connections.

use std::time::Duration;

use super::{BrokerKey, Config, ConfigError, Listener, broker_key};

const CREATION_RATE: &str = "max.connection.creation.rate";

/// The resource that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaKind {
    /// Bytes of Produce requests.
    Produce,
    /// Bytes of Fetch responses.
    Fetch,
    /// Nanoseconds of request processing.
    Request,
    /// Partitions that are created or deleted.
    Mutation,
    /// New connections.
    Connection,
}

impl QuotaKind {
    /// Every kind, in the order of declaration.
    pub const ALL: [QuotaKind; 5] = [
        QuotaKind::Produce,
        QuotaKind::Fetch,
        QuotaKind::Request,
        QuotaKind::Mutation,
        QuotaKind::Connection,
    ];

    /// The key in AlterClientQuotas.
    #[must_use]
    pub fn key(self) -> &'static str {
        match self {
            QuotaKind::Produce => "producer_byte_rate",
            QuotaKind::Fetch => "consumer_byte_rate",
            QuotaKind::Request => "request_percentage",
            QuotaKind::Mutation => "controller_mutation_rate",
            QuotaKind::Connection => "connection_creation_rate",
        }
    }

    /// The kind that has this key.
    #[must_use]
    pub fn from_key(key: &str) -> Option<QuotaKind> {
        QuotaKind::ALL.into_iter().find(|kind| kind.key() == key)
    }
}

/// The window properties of one kind of quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaWindow {
    /// An idle client may use this much of its rate at once.
    pub burst: Duration,
    /// The longest delay, where Kafka has one.
    pub delay_max: Option<Duration>,
}

impl Config {
    /// Kafka measures a rate over its completed windows, and sizes the bucket of mutations by all windows.
    #[must_use]
    pub fn quota_window(&self, kind: QuotaKind) -> QuotaWindow {
        let number = |key: BrokerKey<i64>| self.get(key).unsigned_abs();
        let size = number(broker_key::QUOTA_WINDOW_SIZE_SECONDS);
        let burst = match kind {
            QuotaKind::Mutation => {
                number(broker_key::CONTROLLER_QUOTA_WINDOW_NUM)
                    * number(broker_key::CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS)
            }
            _ => {
                number(broker_key::QUOTA_WINDOW_NUM)
                    .saturating_sub(1)
                    .max(1)
                    * size
            }
        };
        let is_bounded = matches!(kind, QuotaKind::Request | QuotaKind::Connection);
        QuotaWindow {
            burst: Duration::from_secs(burst),
            delay_max: is_bounded.then_some(Duration::from_secs(size)),
        }
    }

    /// `max.connection.creation.rate` of all listeners together, or of one; `None` if there is no limit.
    #[must_use]
    pub fn connection_creation_rate(&self, listener: Option<&Listener>) -> Option<u32> {
        let of_listener = listener.and_then(|listener| self.set.get(&creation_rate_of(listener)));
        let of_listener = of_listener.and_then(|text| text.trim_ascii().parse().ok());
        let rate = of_listener.unwrap_or(self.max_connection_creation_rate());
        u32::try_from(rate)
            .ok()
            .filter(|_| rate < i64::from(i32::MAX))
    }

    pub(super) fn check_creation_rates(&self) -> Result<(), ConfigError> {
        for name in self.listeners.iter().map(creation_rate_of) {
            if let Some(text) = self.set.get(&name)
                && !text.trim_ascii().parse::<i32>().is_ok_and(|rate| rate >= 0)
            {
                let why = "Not a number of connections per second";
                return Err(ConfigError::invalid(&name, text, why));
            }
        }
        Ok(())
    }
}

fn creation_rate_of(listener: &Listener) -> String {
    let name = listener.name.to_ascii_lowercase();
    format!("listener.name.{name}.{CREATION_RATE}")
}
