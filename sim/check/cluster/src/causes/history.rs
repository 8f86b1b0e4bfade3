//! The states that a node has passed through since its oldest pending request arrived.

use std::collections::BTreeMap;

use trialog_base::config::Config;
use trialog_base::io::{DiskError, Input, Wake};
use trialog_coordinator::{Coordinator, Machine};
use trialog_core::node::Node;
use trialog_metadata::{Image, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use trialog_sim_model::traffic::Call;
use trialog_wire::ids::{Offset, Uuid};
use trialog_wire::wire::FetchSnapshotRequest;

use super::case::Context;

/// A state of a node that can explain a rejection. Other checkers bound how long it may last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    NotReady,
    NotController,
    NotQuorumLeader,
    /// It has requested a metadata snapshot, and has applied no record after it.
    InstallsSnapshot,
    Replica(Uuid, i32, ReplicaCondition),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReplicaCondition {
    Opening,
    Offline,
    Truncating,
    /// It is elected, but compares its log with another, or hands over to a longer one.
    Verifying,
    /// Its high watermark is below the start of its leader epoch (KIP-207).
    NewEpoch,
    /// Its directory has stopped completing writes.
    Stalled,
    /// Its coordinator replays it.
    Loading,
    /// Its topic is being imported, and its log ends at this offset.
    ImportsAt(i64),
}

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// The number of steps so far.
    pub step: u64,
    /// The last step that left no work. All components had then seen the metadata.
    pub idle_step: u64,
    /// The committed metadata, with the configuration that it results in.
    pub metadata: Timeline<(Image, Config)>,
    /// The metadata of the active controller, including its uncommitted records.
    pub controller: Timeline<Option<Image>>,
    pub quorum_epochs: Timeline<i32>,
    /// Until when this controller last had each broker as unfenced.
    pub unfenced_until: BTreeMap<i32, u64>,
    /// When the disk last lacked space, or the node had not found new space yet.
    pub full_at: Option<u64>,
    /// The last step after which each condition held.
    conditions: BTreeMap<Condition, u64>,
    /// The offsets of the two images after the last step.
    offsets: Option<(Offset, Option<Offset>)>,
    /// The end of the last metadata snapshot that the node has requested.
    snapshot_end: Option<i64>,
    /// Whether the committed metadata has a topic that is being imported.
    has_imports: bool,
}

/// The values of something, each with the step that set it.
#[derive(Clone, Debug)]
pub(super) struct Timeline<T>(Vec<(u64, T)>);

impl Condition {
    /// Continues "the node has been".
    pub fn describe(self) -> String {
        let text = match self {
            Condition::NotReady => "not ready",
            Condition::NotController => "not the active controller",
            Condition::NotQuorumLeader => "not the quorum's leader",
            Condition::InstallsSnapshot => "installing a snapshot",
            Condition::Replica(.., condition) => match condition {
                ReplicaCondition::Opening => "opening the replica",
                ReplicaCondition::Offline => "with the replica offline",
                ReplicaCondition::Truncating => "truncating the replica",
                ReplicaCondition::Verifying => "verifying the replica",
                ReplicaCondition::NewEpoch => "without a commit in the replica's leader epoch",
                ReplicaCondition::Stalled => "stalled in the replica's directory",
                ReplicaCondition::Loading => "loading the replica into its coordinator",
                ReplicaCondition::ImportsAt(end) => return format!("importing at offset {end}"),
            },
        };
        text.to_owned()
    }
}

impl History {
    pub fn has_held(&self, condition: Condition, since: u64) -> bool {
        self.conditions
            .get(&condition)
            .is_some_and(|step| *step >= since)
    }

    pub fn conditions_since(&self, since: u64) -> impl Iterator<Item = Condition> {
        let recent = self
            .conditions
            .iter()
            .filter(move |(_, step)| **step >= since);
        recent.map(|(condition, _)| *condition)
    }

    pub fn on_input(&mut self, input: &Input, now: u64) {
        if let Input::Disk {
            result: Err(DiskError::Full),
            ..
        } = input
        {
            self.full_at = Some(now);
        }
    }

    pub fn on_request_sent(&mut self, call: &Call) {
        if let Some(request) = call.decode::<FetchSnapshotRequest>() {
            let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
            self.snapshot_end = partitions
                .next()
                .map(|partition| partition.snapshot_id.end_offset);
        }
    }

    /// Records the state after a step.
    pub fn observe(&mut self, cx: Context<'_>) {
        let node = cx.node;
        self.step += 1;
        if !matches!(node.next_wakeup(), Some((_, Wake::Continue))) && !node.is_applying_metadata()
        {
            self.idle_step = self.step;
        }
        if self.full_at.is_some()
            && (0..node.config().log_dirs().len()).any(|dir| node.store().is_full(dir))
        {
            self.full_at = Some(cx.now);
        }
        let epoch = node.quorum().epoch().0;
        if self.quorum_epochs.last() != Some(&epoch) {
            self.quorum_epochs.push(self.step, epoch);
        }
        self.note(Condition::NotReady, !node.is_ready());
        self.note(Condition::NotController, !node.controller().is_active());
        self.note(Condition::NotQuorumLeader, !node.quorum().is_leading());
        self.note(
            Condition::InstallsSnapshot,
            self.snapshot_end > Some(node.image().offset.0),
        );
        self.observe_metadata(node, cx.now);
        self.observe_replicas(node);
        self.observe_loads(node, OFFSETS_TOPIC, node.groups());
        self.observe_loads(node, TRANSACTIONS_TOPIC, node.transaction_states());
        self.observe_loads(node, SHARE_STATE_TOPIC, node.share_states());
    }

    /// Forgets what neither the `oldest` pending request nor a future one needs.
    pub fn prune(&mut self, oldest: Option<u64>) {
        let since = oldest.unwrap_or(self.idle_step);
        self.metadata.prune(since);
        self.controller.prune(since);
        self.quorum_epochs.prune(since);
        self.conditions.retain(|_, step| *step >= since);
    }

    fn note(&mut self, condition: Condition, holds: bool) {
        if holds {
            self.conditions.insert(condition, self.step);
        }
    }

    fn observe_metadata(&mut self, node: &Node, now: u64) {
        let (committed, controller) = (node.image(), node.controller());
        let active = controller.is_active().then_some(controller.image());
        let offsets = (committed.offset, active.map(|image| image.offset));
        if self.offsets.replace(offsets) == Some(offsets) {
            return;
        }
        if differs(
            self.metadata.last().map(|(image, _)| image),
            Some(committed),
        ) {
            self.metadata
                .push(self.step, (committed.clone(), node.config().clone()));
            let mut topics = committed.topics.iter();
            self.has_imports = topics.any(|topic| committed.is_importing(&topic.name));
        }
        let previous = self.controller.last().and_then(Option::as_ref);
        if differs(previous, active) {
            let brokers = previous
                .into_iter()
                .flat_map(|image| image.brokers.values());
            for broker in brokers.filter(|broker| !broker.fenced) {
                self.unfenced_until.insert(broker.broker_id, now);
            }
            self.controller.push(self.step, active.cloned());
        }
    }

    fn observe_replicas(&mut self, node: &Node) {
        let store = node.store();
        let has_stall = (0..node.config().log_dirs().len()).any(|dir| store.is_stalled(dir));
        for replica in node.partitions().iter() {
            let is_importing = self.has_imports && node.image().is_importing(&replica.topic);
            let mut note = |state| {
                self.note(
                    Condition::Replica(replica.topic_id, replica.index.0, state),
                    true,
                );
            };
            if !replica.is_open() {
                let view = node.store().view(replica.log);
                if view.is_none_or(|view| view.health.is_offline()) {
                    note(ReplicaCondition::Offline);
                } else {
                    note(ReplicaCondition::Opening);
                }
            }
            if is_importing && let Some(view) = node.store().view(replica.log) {
                note(ReplicaCondition::ImportsAt(view.end.0));
            }
            if has_stall && (store.view(replica.log)).is_some_and(|view| store.is_stalled(view.dir))
            {
                note(ReplicaCondition::Stalled);
            }
            if replica.is_truncating() {
                note(ReplicaCondition::Truncating);
            }
            if replica.is_verifying() || replica.successor().is_some() {
                note(ReplicaCondition::Verifying);
            }
            if replica.high_watermark() < replica.epoch_start() {
                note(ReplicaCondition::NewEpoch);
            }
        }
    }

    fn observe_loads<M: Machine>(
        &mut self,
        node: &Node,
        topic: &str,
        coordinator: &Coordinator<M>,
    ) {
        if !coordinator.is_busy() {
            return;
        }
        for index in coordinator.partitions() {
            if !coordinator.is_serving(index)
                && let Some(id) = node.image().topics.id(topic)
            {
                self.note(
                    Condition::Replica(id, index.0, ReplicaCondition::Loading),
                    true,
                );
            }
        }
    }
}

/// Whether two images differ in anything that a cause reads.
fn differs(old: Option<&Image>, new: Option<&Image>) -> bool {
    let (Some(old), Some(new)) = (old, new) else {
        return old.is_some() != new.is_some();
    };
    old.topics != new.topics
        || old.brokers != new.brokers
        || old.configs != new.configs
        || old.features != new.features
}

impl<T> Default for Timeline<T> {
    fn default() -> Timeline<T> {
        Timeline(Vec::new())
    }
}

impl<T> Timeline<T> {
    /// The value after `step`, and all later ones.
    pub fn since(&self, step: u64) -> impl Iterator<Item = &T> {
        self.0[self.index_at(step)..].iter().map(|(_, value)| value)
    }

    fn last(&self) -> Option<&T> {
        self.0.last().map(|(_, value)| value)
    }

    fn push(&mut self, step: u64, value: T) {
        self.0.push((step, value));
    }

    fn prune(&mut self, step: u64) {
        let index = self.index_at(step);
        self.0.drain(..index);
    }

    fn index_at(&self, step: u64) -> usize {
        self.0
            .partition_point(|(set_at, _)| *set_at <= step)
            .saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_starts_with_the_value_in_force_also_after_pruning() {
        let mut timeline = Timeline(vec![(1, 'a'), (5, 'b'), (9, 'c')]);
        assert_eq!(String::from_iter(timeline.since(4)), "abc");
        assert_eq!(String::from_iter(timeline.since(5)), "bc");
        timeline.prune(8);
        assert_eq!(String::from_iter(timeline.since(0)), "bc");
        assert_eq!(String::from_iter(timeline.since(20)), "c");
    }

    #[test]
    fn a_condition_explains_no_later_request() {
        let mut history = History::default();
        history.note(Condition::NotReady, true);
        assert!(history.has_held(Condition::NotReady, 0));
        assert!(!history.has_held(Condition::NotReady, 1));
    }
}
