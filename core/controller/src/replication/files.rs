//! The settings in the files of all voters, which each [reports](feature) in its registration.

use trialog_base::config::omissions::{Files, Remedy};
use trialog_base::config::{BrokerKey, Config, broker_key};
use trialog_extension::feature;
use trialog_wire::Str;

use super::growth::INTERNAL_TOPICS;
use crate::Controller;

/// The features that report the settings of `file`.
pub(crate) fn reported_settings(file: &Config) -> impl Iterator<Item = (Str, i16, i16)> {
    let keys = INTERNAL_TOPICS.into_iter().map(|(_, factor)| factor);
    let replication = keys
        .chain([broker_key::MIN_INSYNC_REPLICAS])
        .filter_map(|key| Some((key.name.to_owned(), file.explicit(key)?.to_string())));
    replication
        .chain(file.protective_settings(&[Remedy::KeepTopics, Remedy::Exit]))
        .map(|(name, value)| feature::of_setting(&name, &value))
}

impl Controller {
    /// The value of `key` in this controller's file, and in that of each other voter. A voter that
    /// has not registered, or that does not report its settings, has none.
    pub(super) fn settings_of_voters(
        &self,
        key: BrokerKey<i64>,
    ) -> impl Iterator<Item = Option<i64>> {
        let others = self.files_of_other_voters().into_values();
        let reported = others.map(move |file| file.get(key.name)?.parse().ok());
        reported.chain([self.file.explicit(key)])
    }

    /// `delete.topic.enable` of this controller's file or, if that omits it, of all voters.
    pub(crate) fn may_delete_topics(&self) -> bool {
        let omissions = self.file.omissions(&self.files_of_other_voters());
        let is_disabled_elsewhere = omissions.iter().any(|it| it.remedy == Remedy::KeepTopics);
        self.config.delete_topic_enable() && !is_disabled_elsewhere
    }

    fn files_of_other_voters(&self) -> Files {
        let voters = self.reviews.voters.iter().map(|id| id.0);
        let files = voters.filter(|id| *id != self.file.node_id()).map(|id| {
            let registration = self.image.controllers.get(&id);
            let features = registration.into_iter().flat_map(|it| &it.features);
            let features = features.map(|it| (it.name.as_str(), it.max_supported_version));
            (id, feature::settings(features))
        });
        files.collect()
    }
}
