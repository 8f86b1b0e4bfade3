//! Enforces `trialog.max.replicas`, so that no client can create more topics than the nodes have
//! memory for. A node that has too many would be killed again at each restart.
//!
//! Only CreateTopics and CreatePartitions are limited, and not for internal topics. Reassignments
//! and growth ignore the limit, because they protect data that exists.

use std::collections::BTreeMap;

use trialog_base::config::limits::Limit;
use trialog_base::config::{replica_limit, tiering};
use trialog_extension::feature;
use trialog_metadata::Resource;
use trialog_wire::ids::Uuid;
use trialog_wire::{ErrorCode, RegisterBrokerRecord};

use super::creation::NewPartitions;
use super::{ApiError, Controller, is_internal_topic};

/// The usage of each node that has a limit, including what the current request has added.
pub(super) struct Headroom(BTreeMap<i32, Usage>);

struct Usage {
    used: usize,
    capacity: usize,
}

impl Headroom {
    /// Counts the `new` partitions of the topic `name`, unless they would exceed a node's limit.
    pub(super) fn take(&mut self, name: &str, new: &NewPartitions) -> Result<(), ApiError> {
        let topics = usize::from(!new.head.is_empty());
        let mut replicas: BTreeMap<i32, usize> = BTreeMap::new();
        for id in new.placed.iter().flat_map(|placed| &placed.replicas) {
            *replicas.entry(*id).or_default() += 1;
        }
        let added = |id: &i32| replica_limit::usage(replicas.get(id).map_or(0, |n| *n), topics);
        let exceeds =
            |(id, usage): &(&i32, &Usage)| added(id) > usage.capacity.saturating_sub(usage.used);
        if is_limited(name)
            && let Some((id, Usage { used, capacity })) = self.0.iter().find(exceeds)
        {
            let message = format!(
                "{} is {capacity} on node {id}, whose replicas and the cluster's topics already count {used}. Delete topics, move replicas to other brokers, or raise the property or the memory.",
                Limit::Replicas.property()
            );
            return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message));
        }
        for (id, usage) in &mut self.0 {
            usage.used += added(id);
        }
        Ok(())
    }
}

/// Whether the limit applies to a topic. Internal topics are exempt, because the brokers need them
/// to serve the topics that exist already.
#[must_use]
pub fn is_limited(topic: &str) -> bool {
    !is_internal_topic(topic) && topic != tiering::METADATA_TOPIC
}

/// Whether the error of a creation is a rejection at the limit.
#[must_use]
pub fn is_at_replica_limit(code: ErrorCode, message: Option<&str>) -> bool {
    code == ErrorCode::POLICY_VIOLATION
        && message.is_some_and(|message| message.starts_with(Limit::Replicas.property()))
}

impl Controller {
    /// Brokers that are down count too, because they must be able to start again.
    pub(super) fn headroom(&self) -> Headroom {
        let mut nodes = BTreeMap::new();
        let mut add = |id: i32, reported: Option<usize>, replicas: usize| {
            if let Some(capacity) = self.stored_replica_limit(id).or(reported) {
                let used = replica_limit::usage(replicas, self.image.topics.len());
                nodes.insert(id, Usage { used, capacity });
            }
        };
        // The registration of a former voter may remain.
        let voters = self.reviews.voters().iter();
        for controller in voters.filter_map(|id| self.image.controllers.get(&id.0)) {
            let features = controller.features.iter().map(|feature| &feature.name);
            add(
                controller.controller_id,
                feature::replica_limit(features),
                0,
            );
        }
        for (id, broker) in &self.image.brokers {
            let features = broker.features.iter().map(|feature| &feature.name);
            add(
                *id,
                feature::replica_limit(features),
                self.replicas_on(broker),
            );
        }
        Headroom(nodes)
    }

    /// The dynamic value of the property, which overrides a node's file.
    fn stored_replica_limit(&self, node: i32) -> Option<usize> {
        let mut levels = [Resource::broker(node), Resource::all_brokers()].into_iter();
        levels.find_map(|level| {
            let text = self.image.config(&level).get(Limit::Replicas.property())?;
            text.trim().parse().ok()
        })
    }

    fn replicas_on(&self, broker: &RegisterBrokerRecord) -> usize {
        let count = |directory: &Uuid| self.replicas.get(directory).map_or(0, |n| *n as usize);
        if broker.log_dirs.is_empty() {
            // The metadata version has no directories, so this assumes an even placement.
            return count(&Uuid::ZERO) / self.image.brokers.len();
        }
        broker.log_dirs.iter().map(count).sum()
    }
}
