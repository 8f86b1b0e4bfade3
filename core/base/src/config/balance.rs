//! The broker properties of self-healing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_extension::balance::Reason;

use super::{Config, ConfigError, Require, broker_key};
use crate::collect::set_of;

/// Only the active controller reads these, so a value for one broker would be ignored.
pub(super) const OF_CLUSTER: [&str; 7] = [
    broker_key::TRIALOG_BALANCE.name,
    broker_key::TRIALOG_BALANCE_DELAY_MS.name,
    broker_key::TRIALOG_BALANCE_EXCLUDE.name,
    broker_key::TRIALOG_BALANCE_MOVES_PER_BROKER.name,
    broker_key::TRIALOG_BALANCE_PAUSE_UNTIL.name,
    broker_key::TRIALOG_BALANCE_RATE.name,
    broker_key::TRIALOG_BALANCE_STATE.name,
];

/// The state exists only in the metadata.
pub(super) fn check_file(properties: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    let name = broker_key::TRIALOG_BALANCE_STATE.name;
    if properties.contains_key(name) {
        let why = format!("Only the active controller writes {name}: remove it");
        return Err(ConfigError::new(name, why));
    }
    Ok(())
}

impl Config {
    /// The kinds of moves that `trialog.balance` enables.
    #[must_use]
    pub fn balance_reasons(&self) -> BTreeSet<Reason> {
        set_of(
            self.trialog_balance()
                .iter()
                .filter_map(|name| Reason::parse(name)),
        )
    }

    /// `trialog.balance.delay.ms`.
    #[must_use]
    pub fn balance_delay(&self) -> Duration {
        Duration::from_millis(self.trialog_balance_delay_ms().unsigned_abs())
    }

    /// Whether `trialog.balance.exclude` lists a broker.
    #[must_use]
    pub fn balance_excludes(&self, broker: i32) -> bool {
        self.trialog_balance_exclude()
            .iter()
            .any(|id| id.parse() == Ok(broker))
    }

    pub(super) fn require_balance(&self, require: &mut Require) {
        let name = broker_key::TRIALOG_BALANCE_EXCLUDE.name;
        let mut ids = self.trialog_balance_exclude().iter();
        require(ids.all(|id| id.parse::<i32>().is_ok()), name, &|| {
            format!("{name} must be a list of broker ids")
        });
    }
}
