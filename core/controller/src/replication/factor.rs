//! The replication factor of a new topic, and whether the controller may raise it later.
//!
//! Every way in which a topic comes to exist ends in CreateTopics, and a request that leaves the
//! factor open gets it here. `config::replication` has the arithmetic.

use trialog_base::config::broker_key;
use trialog_base::config::replication::{FACTOR, derived_factor};
use trialog_extension::replication::Growth;
use trialog_wire::create_topics_request::CreatableTopic;

use crate::Controller;
use crate::placement::{Factor, has_open_directory};

impl Controller {
    /// The factor of a topic without a manual assignment. Brokers that are down count, or an outage
    /// would leave topics with fewer replicas for good.
    pub(crate) fn factor(&self, topic: &CreatableTopic) -> Factor {
        if topic.replication_factor != -1 {
            return Factor::Set(topic.replication_factor);
        }
        if let Some(default) = self.config.explicit(broker_key::DEFAULT_REPLICATION_FACTOR) {
            return Factor::Set(i16::try_from(default).unwrap_or(i16::MAX));
        }
        let brokers = self.image.brokers.values();
        let open = brokers.filter(|broker| has_open_directory(broker)).count();
        Factor::Derived(i16::try_from(derived_factor(open)).unwrap_or(i16::MAX))
    }

    /// The exception that a new `topic` with so many `replicas` needs.
    pub(crate) fn growth_of_new_topic(
        &self,
        topic: &CreatableTopic,
        replicas: usize,
    ) -> Option<Growth> {
        if replicas >= FACTOR {
            return None;
        }
        if self.grows_by_default(&topic.name) {
            // A broker derives the factor of an internal topic from the committed metadata, which
            // may lack brokers that have just registered. It never derives fewer than the voters.
            return (replicas < self.reviews.voters.len()).then_some(Growth::Forbidden);
        }
        let is_derived =
            topic.assignments.is_empty() && matches!(self.factor(topic), Factor::Derived(_));
        is_derived.then_some(Growth::Pending(FACTOR))
    }
}
