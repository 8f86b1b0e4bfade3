//! The replication settings in the files of all voters.
//!
//! A controller lists each one that its file has among the features of its registration (KIP-919),
//! with the range from 0 to the value. Kafka stores any name there, and nothing finalizes these.

use trialog_base::config::{BrokerKey, Config, broker_key};
use trialog_wire::Str;

use super::growth::INTERNAL_TOPICS;
use crate::Controller;

const PREFIX: &str = "trialog.file.";

/// The features that report the settings of `file`.
pub(crate) fn reported_settings(file: &Config) -> impl Iterator<Item = (Str, i16, i16)> {
    let keys = INTERNAL_TOPICS.into_iter().map(|(_, factor)| factor);
    keys.chain([broker_key::MIN_INSYNC_REPLICAS])
        .filter_map(|key| {
            let value = i16::try_from(file.explicit(key)?).unwrap_or(i16::MAX);
            Some((Str::from(format!("{PREFIX}{key}")), 0, value))
        })
}

impl Controller {
    /// The value of `key` in this controller's file, and in that of each other voter. A voter that
    /// has not registered, or that does not report its settings, has none.
    pub(super) fn settings_of_voters(
        &self,
        key: BrokerKey<i64>,
    ) -> impl Iterator<Item = Option<i64>> {
        let voters = self.reviews.voters.iter();
        let others = voters.filter(|id| id.0 != self.file.node_id());
        let reported = others.map(move |id| {
            let mut features = self.image.controllers.get(&id.0)?.features.iter();
            let feature = features.find(|each| each.name.strip_prefix(PREFIX) == Some(key.name))?;
            Some(i64::from(feature.max_supported_version))
        });
        reported.chain([self.file.explicit(key)])
    }
}
