//! The steps of a repair that must wait for the metadata, and when a partition can spare a replica.
//!
//! `trialog_partition::repair` has the phases. A damaged replica is first reported as lost (KIP-858).
//! It gives up its log only when the metadata shows that, and another replica leads.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_log::HoleCause;
use trialog_metadata::Partition;
use trialog_partition::LocalLogs;
use trialog_partition::repair::Repair;
use trialog_wire::ids::{LogId, NodeId, Offset, Uuid};

use crate::instrumentation::Mutant;

/// Longer than another broker's report needs to reach the metadata.
const STAGGER: Duration = Duration::from_secs(2);
/// The time for which a returned replica leads with an unreadable batch doubles between these bounds.
const TERM_MIN: Duration = Duration::from_secs(5);
const TERM_MAX: Duration = Duration::from_secs(160);

/// The corrupt replicas that have returned to the ISR, because their repair could not have finished.
///
/// Two that have left together return together, and would do so over and over. So each waits before
/// it leaves again, the longer the later it is in the assignment.
///
/// Two that both have an unreadable batch would also hand the leadership back and forth. Each change
/// shrinks the ISR, and cancels the check that another repair needs. So each leads for a while.
#[derive(Clone, Debug, Default)]
pub(super) struct Returned {
    stays: BTreeMap<LogId, Stay>,
    /// How long each has led the last time.
    terms: BTreeMap<LogId, Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stay {
    /// The ISR cannot spare the replica.
    Needed,
    Until(Instant),
    Over,
}

impl Returned {
    /// A corrupt replica of `node` that lacks the space for its repair is available.
    pub fn on_kept(&mut self, log: LogId, state: &Partition, node: NodeId) {
        if state.directory(node) == Some(Uuid::LOST) || self.stays.contains_key(&log) {
            self.stays.insert(log, Stay::Needed);
        }
    }

    /// Whether a corrupt replica of `node` must stay for now, although the ISR could spare it.
    pub fn must_wait(&mut self, cx: &mut Cx, log: LogId, state: &Partition, node: NodeId) -> bool {
        let stay = self.stays.get_mut(&log);
        let Some(stay) = stay.filter(|_| state.isr.contains(&node.0)) else {
            return false;
        };
        if *stay == Stay::Needed {
            let earlier = state.replicas.iter().take_while(|id| **id != node.0);
            *stay = Stay::Until(cx.now.mono + STAGGER * earlier.count() as u32);
        }
        let must_wait = matches!(*stay, Stay::Until(end) if cx.now.mono < end);
        mutate!(cx.mutants, Mutant::LeaveForRepairTogether => let must_wait = false);
        must_wait
    }

    /// Whether a leader with an unreadable batch must lead for now, because it would only return.
    pub fn must_lead(&mut self, cx: &mut Cx, log: LogId) -> bool {
        let Some(stay) = self.stays.get_mut(&log) else {
            return false;
        };
        if *stay == Stay::Needed {
            let term = self.terms.entry(log).or_default();
            *term = (*term * 2).clamp(TERM_MIN, TERM_MAX);
            *stay = Stay::Until(cx.now.mono + *term);
        }
        let must_lead = matches!(*stay, Stay::Until(end) if cx.now.mono < end);
        mutate!(cx.mutants, Mutant::HandOverKeptLogAtOnce => let must_lead = false);
        must_lead
    }

    /// When the next wait ends.
    pub fn next_review(&self) -> Option<Instant> {
        let ends = self.stays.values().filter_map(|stay| match stay {
            Stay::Until(end) => Some(*end),
            Stay::Needed | Stay::Over => None,
        });
        ends.min()
    }

    /// Ends the waits that are over, and returns their logs.
    pub fn take_due(&mut self, now: Instant) -> Vec<LogId> {
        let mut due = Vec::new();
        for (log, stay) in &mut self.stays {
            if matches!(*stay, Stay::Until(end) if end <= now) {
                *stay = Stay::Over;
                due.push(*log);
            }
        }
        due
    }

    pub fn forget(&mut self, log: LogId) {
        self.stays.remove(&log);
        self.terms.remove(&log);
    }
}

/// Accepts the holes of a log that its partition needs. A hole that only a read has found may be in
/// all replicas, which must not all leave the ISR.
pub(super) fn accept_needed_holes(
    cx: &mut Cx,
    logs: &mut LocalLogs,
    log: LogId,
    state: &Partition,
) {
    let hole = logs.store.view(log).and_then(|view| view.health.hole);
    let Some((cause, partition)) = hole.zip(logs.partitions.of(log)) else {
        return;
    };
    let node = NodeId(logs.config.node_id());
    let is_needed =
        state.isr.contains(&node.0) && !can_be_spared(state, node, partition.effective_min_isr());
    let is_last = is_last_resort(state, node);
    mutate!(cx.mutants, Mutant::AcceptHoleBesideWitness if state.isr.iter().all(|id| *id == node.0)
        => let is_last = is_counted_on(state, node));
    if is_last || (is_needed && cause == HoleCause::Unknown) {
        logs.store.accept_holes(cx, log, Offset(i64::MAX));
    }
}

/// The metadata shows the replica as lost, and no report can change that.
pub(super) fn on_confirmed_lost(cx: &mut Cx, logs: &mut LocalLogs, log: LogId, state: &Partition) {
    let should_start = logs.repair_of(log, state).is_some_and(Repair::replaces_log);
    mutate!(cx.mutants, Mutant::NeverRepair => let should_start = false);
    if should_start {
        logs.store.start_repair(cx, log, state.leader);
    }
    logs.store.report_repair_on_full_disk(cx, log);
}

/// The metadata has the replica's directory, and no report can change that.
pub(super) fn on_confirmed_available(cx: &mut Cx, logs: &mut LocalLogs, log: LogId) {
    logs.partitions.repairs.on_finished(log);
    logs.store.finish_repair(cx, log);
}

/// Whether a replica that still serves, although background work has found a corrupt batch, should be reported as lost. It leaves only an ISR
/// that keeps `min_isr` members, so that writes continue.
pub(super) fn can_be_spared(state: &Partition, node: NodeId, min_isr: usize) -> bool {
    state.leader != NodeId::NONE
        && (!state.isr.contains(&node.0) || state.isr.len() > min_isr.max(1))
}

/// Whether the controller may elect the replica of `node` as it is.
pub(super) fn is_counted_on(state: &Partition, node: NodeId) -> bool {
    let sets = [&state.isr, &state.elr, &state.last_known_elr];
    sets.iter().any(|set| set.contains(&node.0))
}

/// Whether no other replica could lead in the place of that of `node`, and repair it.
fn is_last_resort(state: &Partition, node: NodeId) -> bool {
    let mut electable = state.isr.iter().chain(&state.elr);
    is_counted_on(state, node) && electable.all(|id| *id == node.0)
}
