//! Which replicas a leader may hold back (KIP-73), and which follower it may and must send a consumer to (KIP-392).

use std::collections::BTreeMap;

use trialog_metadata::Image;
use trialog_partition::Partition;
use trialog_sim_base::Invariant;
use trialog_sim_base::net::MachineId;
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::moves::{LEADER, ThrottleConfig};
use trialog_sim_model::{Model, NodeView};
use trialog_wire::ids::{ConnId, NodeId};

use super::{InFlight, Log, Responses};

/// The throttle and metadata history of each broker.
#[derive(Clone, Debug, Default)]
pub(super) struct Selection {
    /// Until when the leader's throttle applied to a partition; `u64::MAX` while it does.
    throttled_until: BTreeMap<MachineId, BTreeMap<Log, u64>>,

    /// Since when the responses on a connection have had no records of a throttled partition, although they could have.
    omitted_since: BTreeMap<(ConnId, Log), u64>,
    /// When the image last changed.
    changed_at: BTreeMap<MachineId, u64>,
}

impl Selection {
    pub(super) fn image_changed(&mut self, machine: MachineId, image: &Image, now: u64) {
        self.changed_at.insert(machine, now);
        let known = self.throttled_until.entry(machine).or_default();
        for until in known.values_mut() {
            *until = now.min(*until);
        }
        let throttled = ThrottleConfig::of(image, machine as i32 + 1, LEADER).replicas;
        let logs = throttled
            .into_iter()
            .map(|(topic, index)| Log { topic, index });
        known.extend(logs.map(|log| (log, u64::MAX)));
    }
}

impl Responses {
    /// A throttle with credit to spare serves the partitions that wait in a follower's session. `waits_at` is the offset of one that
    /// the request did not name, and that got no records although they would have fit.
    pub(super) fn check_throttle_resumes(
        &mut self,
        request: &InFlight,
        log: Log,
        waits_at: Option<i64>,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let is_held = |offset: &i64| {
            self.may_be_held(request, log, *offset, node_view, model)
                && self.term(request, log, node_view).is_some()
        };
        let credit_since = model.leader_credit_since.get(&node_view.machine).copied();
        let held = credit_since.and_then(|since| Some((since, waits_at.filter(is_held)?)));
        let omitted = &mut self.selection.omitted_since;
        let Some((credit_since, offset)) = held else {
            omitted.remove(&(request.conn, log));
            return;
        };
        let omitted_since = *omitted.entry((request.conn, log)).or_insert(model.now);
        let records = Debtor::Node(node_view.machine).owes_since(omitted_since.max(credit_since));
        if let Some(overdue) = model.overdue(records) {
            let message = format!(
                "a follower gets no records at {offset}, although the throttle has credit: {overdue}"
            );
            self.violate_at(log, offset, Invariant::Late, &message, node_view, model);
        }
    }

    /// Whether the throttle may have kept records from a follower that fetched from `offset`. One that has all committed records, as
    /// every member of the ISR does, is never held back (Kafka's `ReplicaManager.shouldLeaderThrottle`).
    pub(super) fn may_be_held(
        &self,
        request: &InFlight,
        log: Log,
        offset: i64,
        node_view: &NodeView<'_>,
        model: &Model,
    ) -> bool {
        let throttled = self.selection.throttled_until.get(&node_view.machine);
        let until = throttled.and_then(|throttled| throttled.get(&log));
        // The leader wakes the fetches that it has throttled in the step after the change.
        until.is_some_and(|until| !had_reacted(*until, request, model))
            && node_view
                .replica(log)
                .is_none_or(|leader| offset < leader.high_watermark().0)
    }

    /// The leader of `log`, if nothing in its metadata has changed while it had `request`.
    fn steady_leader<'a>(
        &self,
        request: &InFlight,
        log: Log,
        node_view: &NodeView<'a>,
        model: &Model,
    ) -> Option<&'a Partition> {
        let changed_at = *self.selection.changed_at.get(&node_view.machine)?;
        let leader = node_view.replica(log).filter(|replica| replica.leads())?;
        let is_steady = had_reacted(changed_at, request, model);
        (is_steady && !node_view.node()?.is_applying_metadata()).then_some(leader)
    }

    /// A response sends a consumer in `rack` to the replica on `node`.
    pub(super) fn check_redirect(
        &mut self,
        request: &InFlight,
        log: Log,
        (rack, node): (&str, NodeId),
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let problem = match self
            .steady_leader(request, log, node_view, model)
            .map(Partition::assignment)
        {
            _ if !node_view.selects_by_rack() => "no replica selector is set",
            Some(state) if node_view.is_in_rack(state.leader, rack) => "the leader is in that rack",
            Some(state) if !state.isr.contains(&node) => "that replica is not in the ISR",
            Some(_) if !node_view.is_in_rack(node, rack) => {
                "that broker is fenced or in another rack"
            }
            Some(_) | None => return,
        };
        let message = format!("a consumer in {rack:?} is sent to broker {node}, but {problem}");
        self.violate_at(log, 0, Invariant::Protocol, &message, node_view, model);
    }

    /// A response has records from `offset` for a consumer in `rack`.
    pub(super) fn check_no_redirect(
        &mut self,
        request: &InFlight,
        log: Log,
        (rack, offset): (&str, i64),
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        if rack.is_empty() || !node_view.selects_by_rack() {
            return;
        }
        let (Some(leader), Some(term)) = (
            self.steady_leader(request, log, node_view, model),
            self.term(request, log, node_view),
        ) else {
            return;
        };
        let state = leader.assignment();
        let has_offset = |node: &NodeId| {
            let start = self.follower_starts.get(&(log, node.0));
            let follower = term.followers.get(&node.0);
            start.is_some_and(|start| start.last() <= offset)
                && follower.is_some_and(|follower| {
                    self.peers.is_latest(request.machine, node.0, follower)
                        && follower.had(offset, request.arrived, state.partition_epoch)
                })
        };
        let mut near = state
            .isr
            .iter()
            .filter(|node| node_view.is_in_rack(**node, rack));
        if !node_view.is_in_rack(state.leader, rack)
            && let Some(node) = near.find(|node| has_offset(node))
        {
            let message = format!(
                "the leader serves a consumer in {rack:?}, although the in-sync replica on broker {node} is in that rack"
            );
            self.violate_at(log, offset, Invariant::Protocol, &message, node_view, model);
        }
    }
}

/// Whether the node must have acted on a change of its metadata before `request` arrived.
fn had_reacted(changed_at: u64, request: &InFlight, model: &Model) -> bool {
    let reaction = Debtor::Wakeup(request.machine).owes_since(changed_at);
    model.ledger.overdue(reaction, request.arrived).is_some()
}
