//! How the log of each partition leader grew during its present leader epoch.
//!
//! A new leader may start with a lower high watermark and without the `acks=1` writes of its predecessor. Within one epoch a replicated partition
//! gives the same guarantees as one with a single replica, and the checkers of responses use these timelines to demand them.

use std::collections::BTreeMap;

use trialog_core::node::Node;
use trialog_metadata::Image;
use trialog_partition::Partition;
use trialog_sim_base::Invariant;
use trialog_sim_base::net::MachineId;
use trialog_sim_model::{Model, NodeView};
use trialog_wire::ids::LeaderEpoch;

use super::followers::Follower;
use super::{InFlight, Log, Responses};

/// An offset that only grows: each value with the time at which it was reached.
#[derive(Clone, Debug, Default)]
pub(super) struct Timeline(Vec<(u64, i64)>);

impl Timeline {
    pub(super) fn last(&self) -> i64 {
        self.0.last().map_or(0, |(_, end)| *end)
    }

    pub(super) fn advance(&mut self, now: u64, end: i64) {
        if end > self.last() {
            self.0.push((now, end));
        }
    }

    /// When it first exceeded `offset`.
    pub(super) fn passed(&self, offset: i64) -> Option<u64> {
        let index = self.0.partition_point(|(_, end)| *end <= offset);
        self.0.get(index).map(|(time, _)| *time)
    }

    /// Its value just before `time`.
    pub(super) fn before(&self, time: u64) -> i64 {
        let count = self.0.partition_point(|(reached, _)| *reached < time);
        self.0[..count].last().map_or(0, |(_, end)| *end)
    }
}

/// One broker's leadership of one partition in one leader epoch.
#[derive(Clone, Debug)]
pub(super) struct Term {
    pub(super) epoch: LeaderEpoch,
    since: u64,
    pub(super) written: Timeline,
    pub(super) committed: Timeline,
    /// The last stable offset.
    pub(super) stable: Timeline,
    /// How far the leader itself has synced.
    pub(super) synced: i64,
    pub(super) followers: BTreeMap<i32, Follower>,
    /// Since when each replica has been assigned and live, as far as the leader knows.
    pub(super) live_since: BTreeMap<i32, u64>,
}

impl Term {
    /// The leader's metadata may have changed the replicas of `log`, or fenced or unfenced one.
    pub(super) fn observe_replicas(&mut self, image: &Image, log: Log, now: u64) {
        let state = image.topics.partition(log.topic, log.index);
        let replicas = state.into_iter().flat_map(|state| &state.replicas);
        let live = replicas.filter(|id| image.is_unfenced(**id));
        self.live_since
            .retain(|id, _| live.clone().any(|live| live == id));
        for id in live {
            self.live_since.entry(*id).or_insert(now);
        }
    }
}

impl Responses {
    /// A step has changed a replica on `machine`.
    pub(super) fn replica_changed(
        &mut self,
        machine: MachineId,
        node: &Node,
        replica: &Partition,
        model: &mut Model,
    ) {
        let log = Log::of(replica);
        let terms = &mut self.terms;
        if !replica.leads() {
            terms.remove(&(machine, log));
            return;
        }
        // A replica that is elected while it truncates starts to lead afterwards.
        if replica.is_truncating() {
            return;
        }
        let (now, epoch) = (model.now, replica.assignment().leader_epoch);
        let new = || Term {
            epoch,
            since: now,
            written: Timeline::default(),
            committed: Timeline::default(),
            stable: Timeline::default(),
            synced: 0,
            followers: BTreeMap::new(),
            live_since: BTreeMap::new(),
        };
        let term = terms.entry((machine, log)).or_insert_with(new);
        if term.epoch != epoch {
            *term = new();
        }
        term.observe_replicas(node.image(), log, now);
        let (before, written) = (term.written.last(), replica.written().0);
        term.written.advance(now, written);
        term.synced = replica.acknowledged().0;
        let committed = replica.high_watermark();
        term.committed.advance(now, committed.0);
        let stable = node.store().last_stable_offset(replica.log, committed);
        term.stable.advance(now, stable.0);
        if written < before {
            let name = format!("{}-{}", replica.topic, replica.index);
            model.violate_of(
                model.topics.subject_of_dir(&name, Some(written)),
                Invariant::Lost,
                format!("{name}: the leader's log shrank from {before} to {written} within epoch {epoch}"),
            );
        }
    }

    /// The term of the responding broker, if it has led `log` in one epoch since before `request` arrived.
    pub(super) fn term(
        &self,
        request: &InFlight,
        log: Log,
        node_view: &NodeView<'_>,
    ) -> Option<&Term> {
        let term = self.terms.get(&(node_view.machine, log))?;
        let state = node_view.image.topics.partition(log.topic, log.index)?;
        (term.since < request.arrived && state.leader_epoch == term.epoch).then_some(term)
    }

    /// Checks that a response does not report a lower high watermark than the leader had when the request arrived.
    pub(super) fn check_high_watermark(
        &mut self,
        request: &InFlight,
        log: Log,
        reported: i64,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let Some(term) = self.term(request, log, node_view) else {
            return;
        };
        let (min, epoch) = (term.committed.before(request.arrived), term.epoch);
        if reported < min {
            let api = request.api.name();
            let message = format!(
                "{api} reports the high watermark {reported}, which was {min} earlier in leader epoch {epoch}"
            );
            self.violate_at(
                log,
                reported,
                Invariant::HighWatermarkRegressed,
                &message,
                node_view,
                model,
            );
        }
    }
}
