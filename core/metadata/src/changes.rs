//! Turns changes of the committed metadata into events for logs and metrics.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;
use trialog_base::config::{effective, flush};
use trialog_base::event::{BrokerState, ClusterEvent, DeletionEvent, Event, Level};
use trialog_base::io::Cx;
use trialog_extension::ClusterEntry;
use trialog_wire::ids::{NodeId, PartitionIndex};
use trialog_wire::{MetadataRecord, RegisterBrokerRecord, Str};

use super::{Delta, Image, Resource};

/// `LeaderRecoveryState` after an unclean election (KIP-704).
const RECOVERING: i8 = 1;

/// Remembers what has been reported.
#[derive(Clone, Debug, Default)]
pub struct ChangeReporter {
    brokers: BTreeMap<i32, BrokerState>,
    /// The properties that have had a warning while self-healing moves partitions. It changes its
    /// throttles several times a second, which must not repeat those warnings.
    warned: BTreeSet<(Resource, String)>,
}

impl ChangeReporter {
    /// Starts from the image of a node that has just become ready, so that replayed history is not reported. Warns of each
    /// property once, however many topics set it.
    pub fn start(cx: &mut Cx, image: &Image) -> ChangeReporter {
        let mut seen = BTreeSet::new();
        for resource in image.configs.keys() {
            report_properties(cx, image, resource, |name| {
                seen.insert((resource.kind, name))
            });
        }
        let brokers = image
            .brokers
            .iter()
            .map(|(id, broker)| (*id, state(broker, None)));
        ChangeReporter {
            brokers: brokers.collect(),
            warned: BTreeSet::new(),
        }
    }

    /// Emits events for the changes in `delta`, which `image` already contains.
    pub fn report(&mut self, cx: &mut Cx, image: &Image, delta: &Delta) {
        for resource in &delta.configs {
            report_properties(cx, image, resource, |name| {
                self.warned.insert((resource.clone(), name.to_owned()))
            });
        }
        if !self.warned.is_empty() && image.balance_state().running.is_empty() {
            self.warned.clear();
        }
        for topic in &delta.topics_removed {
            cx.out.event(Event::from(DeletionEvent::Topic {
                topic: topic.name.clone(),
                id: topic.id,
                partitions: topic.partitions.len(),
            }));
        }
        if !delta.cluster {
            return;
        }
        let ids: BTreeSet<i32> = set_of(image.brokers.keys().chain(self.brokers.keys()).copied());
        for id in ids {
            let before = self.brokers.remove(&id);
            let after = image.brokers.get(&id).map(|broker| state(broker, before));
            self.brokers.extend(after.map(|state| (id, state)));
            let (broker, state) = (NodeId(id), after.unwrap_or(BrokerState::Stopped));
            if state != before.unwrap_or(BrokerState::Stopped) {
                cx.out.event(Event::Cluster(ClusterEvent::BrokerChanged {
                    broker,
                    state,
                }));
            }
        }
    }
}

/// A broker registers as fenced, which is no failure. It keeps its previous state until it is unfenced.
fn state(broker: &RegisterBrokerRecord, before: Option<BrokerState>) -> BrokerState {
    match (broker.fenced, broker.in_controlled_shutdown, before) {
        (false, false, _) => BrokerState::Active,
        (false, true, _) => BrokerState::ShuttingDown,
        (true, false, Some(BrokerState::Active | BrokerState::Fenced)) => BrokerState::Fenced,
        (true, ..) => BrokerState::Stopped,
    }
}

/// Warns of the properties of `resource` that are ignored or weaken durability.
fn report_properties<'a>(
    cx: &mut Cx,
    image: &'a Image,
    resource: &Resource,
    mut is_new: impl FnMut(&'a str) -> bool,
) {
    let kind = resource.kind_name();
    for (name, value) in image.config(resource) {
        if let Some(warning) = flush::warning(name, value)
            && name.starts_with("log.") == (resource.kind == Resource::BROKER)
            && is_new(name)
        {
            let message = match resource.name.as_str() {
                "" => format!("The dynamic default of all brokers: {warning}."),
                name => format!("The configuration of {kind} {name}: {warning}."),
            };
            let level = Level::Warn;
            cx.out.event(Event::Note { level, message });
        } else if !effective::is_effective_dynamically(name)
            && !matches!(
                ClusterEntry::parse(name),
                Some(ClusterEntry::Import(_) | ClusterEntry::Hidden(_))
            )
            && is_new(name)
        {
            let (resource, property) = (resource.name.clone(), Str::from(name.to_string()));
            cx.out.event(Event::PropertyIgnored {
                kind,
                resource,
                property,
            });
        }
    }
}

/// Reports the unclean elections among committed `records`.
pub fn report_unclean_elections(cx: &mut Cx, image: &Image, records: &[MetadataRecord]) {
    for record in records {
        if let MetadataRecord::PartitionChange(change) = record
            && change.leader_recovery_state == RECOVERING
            && let Some(topic) = image.topics.by_id(change.topic_id)
        {
            cx.out.event(Event::Cluster(ClusterEvent::UncleanElection {
                topic: topic.name.clone(),
                partition: PartitionIndex(change.partition_id),
                leader: NodeId(change.leader),
            }));
        }
    }
}
