//! Detects changes of the committed metadata, as soon as the first node applies them, and unclean elections before their commit.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::node::Node;
use trialog_metadata::{Image, Resource};
use trialog_wire::ids::Uuid;

use trialog_sim_trace::{Change, Event, Kind, METADATA_LOG, Partition, topic_of};

#[derive(Clone, Debug, Default)]
pub struct Metadata {
    /// The newest image of any node.
    image: Image,
    /// Includes deleted topics, which late messages still refer to.
    names: BTreeMap<Uuid, String>,
}

impl Metadata {
    /// The name of a partition whose topic a message gives by name or by id.
    pub fn partition(&self, topic: &str, id: Uuid, index: i32) -> String {
        match self.names.get(&id) {
            _ if !topic.is_empty() => format!("{topic}-{index}"),
            Some(name) => format!("{name}-{index}"),
            None if id == Uuid::METADATA_TOPIC => format!("{}-{index}", topic_of(METADATA_LOG)),
            None => format!("{id}-{index}"),
        }
    }

    /// The names of partitions that are given by topic id.
    pub fn partitions<'a>(
        &self,
        topics: impl Iterator<Item = (Uuid, &'a Vec<i32>)>,
    ) -> Vec<String> {
        topics
            .flat_map(|(id, indexes)| {
                indexes
                    .iter()
                    .map(move |index| self.partition("", id, *index))
            })
            .collect()
    }

    pub fn observe(&mut self, at: u64, image: &Image, out: &mut Vec<Event>) {
        if image.offset <= self.image.offset {
            return;
        }
        let old = std::mem::replace(&mut self.image, image.clone());
        for &id in old
            .brokers
            .keys()
            .chain(image.brokers.keys())
            .collect::<BTreeSet<_>>()
        {
            let (now, before) = (broker(image, id), broker(&old, id));
            if now != before {
                let (status, broker_epoch) = now;
                let is_registration = broker_epoch > before.1;
                out.push(Event::new(
                    at,
                    Some(id),
                    Kind::Broker {
                        status,
                        broker_epoch,
                        is_registration,
                    },
                ));
            }
        }
        for resource in old
            .configs
            .keys()
            .chain(image.configs.keys())
            .collect::<BTreeSet<_>>()
        {
            if image.config(resource) != old.config(resource) {
                let properties = image.config(resource).clone();
                let mut event = Event::new(at, None, Kind::Config { properties });
                match resource.kind {
                    Resource::TOPIC => event.topic = Some(resource.name.to_string()),
                    Resource::GROUP => event.group = Some(resource.name.to_string()),
                    _ => event.node = resource.name.parse().ok(),
                }
                out.push(event);
            }
        }
        for topic in image.topics.iter() {
            self.names
                .entry(topic.id)
                .or_insert_with(|| topic.name.to_string());
        }
        let mut push = |id, index, kind| {
            out.push(Event::new(at, None, kind).in_partition(&self.partition("", id, index)))
        };
        for (id, index, _) in old.topics.partitions_after(None) {
            if image.topics.partition(id, index).is_none() {
                push(id, index, Kind::PartitionDeleted);
            }
        }
        for (id, index, now) in image.topics.partitions_after(None) {
            let before = old.topics.partition(id, index);
            if before != Some(now) {
                let change = Change {
                    now: partition(now),
                    before: before.map(partition),
                };
                push(id, index, Kind::Partition(Box::new(change)));
            }
        }
    }
}

/// The image of one node's controller, which is ahead of the committed one while that controller is active.
#[derive(Clone, Debug, Default)]
pub struct Elections {
    image: Image,
}

impl Elections {
    /// Reports unclean elections when they are decided. A checker that rejects one ends the run before its commit.
    pub fn observe(&mut self, at: u64, node: &Node, names: &Metadata, out: &mut Vec<Event>) {
        let image = node.controller().image();
        if image.offset == self.image.offset {
            return;
        }
        let old = std::mem::replace(&mut self.image, image.clone());
        if !node.quorum().is_leading() {
            return;
        }
        for (id, index, now) in image.topics.partitions_after(None) {
            if let Some(before) = old.topics.partition(id, index)
                && before.leader_epoch < now.leader_epoch
                && let Some(leader) = partition(now).unclean_leader(&partition(before))
                && !before.last_known_elr.contains(&leader)
            {
                let message = format!(
                    "the controller decides on an UNCLEAN ELECTION of broker {leader}, which is in neither the ISR {:?} nor the ELR {:?}",
                    before.isr, before.elr
                );
                let event = Event::new(at, Some(node.config().node_id()), Kind::Log { message });
                out.push(event.in_partition(&names.partition("", id, index)));
            }
        }
    }
}

/// The status and epoch of a broker.
fn broker(image: &Image, id: i32) -> (&'static str, i64) {
    let registration = image.brokers.get(&id);
    let status = match registration {
        None => "unregistered",
        Some(_) if image.is_active(id) => "active",
        Some(_) if image.is_unfenced(id) => "shutting down",
        Some(_) => "fenced",
    };
    (
        status,
        registration.map_or(-1, |broker| broker.broker_epoch),
    )
}

fn partition(state: &trialog_metadata::Partition) -> Partition {
    Partition {
        leader: Some(state.leader.0).filter(|id| *id >= 0),
        epoch: state.leader_epoch.0,
        partition_epoch: state.partition_epoch,
        isr: state.isr.clone(),
        elr: state.elr.clone(),
        last_known_elr: state.last_known_elr.clone(),
        replicas: state.replicas.clone(),
        adding: state.adding_replicas.clone(),
        removing: state.removing_replicas.clone(),
        recovering: state.leader_recovery_state != 0,
    }
}
