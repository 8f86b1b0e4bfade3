//! A model of how far a leader's high watermark may and must move, built from the fetches of its followers.
//!
//! It follows Kafka's `Partition.maybeIncrementLeaderHW`: the high watermark waits only for the maximal ISR and for eligible followers that are
//! caught up. The model learns of a fetch when the leader responds to it without an error.

use std::collections::BTreeMap;

use trialog_base::config::broker_key;
use trialog_metadata::Image;
use trialog_partition::Partition;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::{Model, NodeView};
use trialog_wire::ids::{ConnId, NodeId, Uuid};

use super::fetch::FetchParams;
use super::{InFlight, Log, Responses};

/// A follower's fetch of one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fetched {
    pub(super) node: i32,
    pub(super) broker_epoch: i64,
    pub(super) offset: i64,
    /// The request named the partition; otherwise only its fetch session did.
    pub(super) is_named: bool,
}

/// The state of a partition when its leader last responded to one follower.
#[derive(Clone, Copy, Debug)]
pub(super) struct Follower {
    /// [`Fetcher::serial`] of the fetch.
    serial: u64,
    offset: i64,
    broker_epoch: i64,
    /// When the last request that named the partition arrived.
    named_at: u64,
    responded_at: u64,
    leader_end: i64,
    high_watermark: i64,
    partition_epoch: i32,
    /// The follower is outside the ISR, and the high watermark must wait for it until this time.
    awaited_until: u64,
}

impl Follower {
    /// Whether the leader knew before `time`, in this partition epoch, that the follower's log reaches `offset`.
    pub(super) fn had(&self, offset: i64, time: u64, partition_epoch: i32) -> bool {
        self.responded_at < time && self.offset >= offset && self.partition_epoch == partition_epoch
    }
}

/// The last fetch that a broker received from another one.
#[derive(Clone, Copy, Debug)]
struct Fetcher {
    conn: ConnId,
    /// Counts its fetches.
    serial: u64,
    arrived: u64,
}

/// The broker epoch of an eligible broker, and since when an image has shown it as eligible.
type Eligible = BTreeMap<i32, (i64, u64)>;

/// Each broker's view of the other brokers.
#[derive(Clone, Debug, Default)]
pub(super) struct Peers {
    fetchers: BTreeMap<(MachineId, i32), Fetcher>,
    eligible: BTreeMap<MachineId, Eligible>,
}

impl Peers {
    pub(super) fn fetch_arrives(
        &mut self,
        machine: MachineId,
        from: i32,
        conn: ConnId,
        arrived: u64,
    ) {
        let last = self.fetchers.get(&(machine, from));
        // A gap in the serials means that the model may have missed a fetch on the previous connection.
        let serial = last.map_or(0, |last| last.serial + 1 + u64::from(last.conn != conn));
        self.fetchers.insert(
            (machine, from),
            Fetcher {
                conn,
                serial,
                arrived,
            },
        );
    }

    pub(super) fn image_changed(&mut self, machine: MachineId, image: &Image, now: u64) {
        let before = self.eligible.remove(&machine).unwrap_or_default();
        let brokers = image.brokers.values();
        let eligible = brokers
            .filter(|broker| !broker.fenced && !broker.in_controlled_shutdown)
            .map(|broker| {
                let known = before
                    .get(&broker.broker_id)
                    .filter(|(epoch, _)| *epoch == broker.broker_epoch);
                (
                    broker.broker_id,
                    known.copied().unwrap_or((broker.broker_epoch, now)),
                )
            });
        self.eligible.insert(machine, eligible.collect());
    }

    /// Whether no fetch on another connection has followed the one that `follower` describes. A late
    /// fetch sets the follower's position back, also in Kafka's `Replica.updateFetchStateOrThrow`.
    pub(super) fn is_latest(&self, machine: MachineId, node: i32, follower: &Follower) -> bool {
        let fetcher = self.fetchers.get(&(machine, node));
        fetcher.is_some_and(|fetcher| fetcher.serial <= follower.serial + 1)
    }

    fn was_eligible(&self, machine: MachineId, fetch: Fetched, time: u64) -> bool {
        let known = self
            .eligible
            .get(&machine)
            .and_then(|brokers| brokers.get(&fetch.node));
        known.is_some_and(|(epoch, since)| *epoch == fetch.broker_epoch && *since < time)
    }
}

/// `replica.lag.time.max.ms` in nanoseconds.
fn lag_max(node_view: &NodeView<'_>) -> u64 {
    node_view
        .property(broker_key::REPLICA_LAG_TIME_MAX_MS)
        .unsigned_abs()
        .saturating_mul(MILLISECOND)
}

impl Responses {
    /// The leader of `log` has accepted a follower's fetch.
    pub(super) fn follower_fetched(
        &mut self,
        request: &InFlight,
        log: Log,
        fetch: Fetched,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let peers = &self.peers;
        let fetcher = peers.fetchers.get(&(node_view.machine, fetch.node));
        let fetcher = fetcher.filter(|fetcher| fetcher.conn == request.conn);
        let (Some(fetcher), Some(term), Some(leader)) = (
            fetcher,
            self.term(request, log, node_view),
            node_view.replica(log),
        ) else {
            return;
        };
        let assignment = leader.assignment();
        let last = term.followers.get(&fetch.node).copied().filter(|last| {
            last.serial + 1 == fetcher.serial
                && last.broker_epoch == fetch.broker_epoch
                && last.partition_epoch == assignment.partition_epoch
        });
        let mut follower = Follower {
            serial: fetcher.serial,
            offset: fetch.offset,
            broker_epoch: fetch.broker_epoch,
            named_at: match fetch.is_named {
                true => request.arrived,
                false => last.map_or(0, |last| last.named_at),
            },
            responded_at: model.now,
            leader_end: leader.written().0,
            high_watermark: leader.high_watermark().0,
            partition_epoch: assignment.partition_epoch,
            awaited_until: 0,
        };
        if let Some(last) = last
            && !assignment.isr.contains(&NodeId(fetch.node))
            && peers.was_eligible(node_view.machine, fetch, request.arrived)
            && let Some(state) = node_view.image.topics.partition(log.topic, log.index)
            && state.partition_epoch == assignment.partition_epoch
            && state.directory(NodeId(fetch.node)) != Some(Uuid::LOST)
        {
            let awaited_until =
                match peers.was_eligible(node_view.machine, fetch, last.responded_at) {
                    true => last.awaited_until,
                    false => 0,
                };
            follower.awaited_until = match fetch.is_named && fetch.offset >= last.leader_end {
                // Clocks drift by less than a thousandth.
                true => last
                    .named_at
                    .saturating_add(lag_max(node_view) / 1000 * 999),
                false => awaited_until,
            };
            let limit = last.high_watermark.max(last.offset).max(fetch.offset);
            if model.now < awaited_until && follower.high_watermark > limit {
                let message = format!(
                    "the high watermark moved to {} without waiting for node {}, which is caught up at {} and eligible to join the ISR",
                    follower.high_watermark, fetch.node, fetch.offset
                );
                self.violate_at(
                    log,
                    limit,
                    Invariant::Progress.suspected(),
                    &message,
                    node_view,
                    model,
                );
            }
        }
        if let Some(term) = self.terms.get_mut(&(node_view.machine, log)) {
            term.followers.insert(fetch.node, follower);
        }
        self.check_commit_is_not_overdue(request, log, node_view, model);
    }

    /// A leader that accepts a follower's fetch in its epoch knows that follower's position. Otherwise
    /// the session omits the partition until its next write, and the follower cannot join the ISR.
    pub(super) fn check_position_is_recorded(
        &mut self,
        log: Log,
        (follower, leader_epoch): (NodeId, i32),
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        if let Some(leader) = node_view.replica(log)
            && leader.leads()
            && leader.assignment().leader_epoch.0 == leader_epoch
            && leader.assignment().replicas.contains(&follower)
            && leader.fetch_offset(follower).is_none()
        {
            let message =
                format!("a fetch of node {follower} was accepted, but its position is unknown");
            let end = leader.high_watermark().0;
            self.violate_at(
                log,
                end,
                Invariant::Progress.suspected(),
                &message,
                node_view,
                model,
            );
        }
    }

    /// A follower that serves consumers does not sleep until its timeout once the high watermark has
    /// passed the one in its previous response.
    pub(super) fn check_high_watermark_is_prompt(
        &mut self,
        request: &InFlight,
        params: &FetchParams,
        log: Log,
        node: i32,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let fetcher = self.peers.fetchers.get(&(node_view.machine, node));
        let fetcher = fetcher.filter(|fetcher| fetcher.conn == request.conn);
        if let Some((fetcher, term)) = fetcher.zip(self.term(request, log, node_view))
            && let Some(last) = term.followers.get(&node)
            && last.serial + 1 == fetcher.serial
            && let Some(moved) = term.committed.passed(last.high_watermark)
            && let Some(overdue) = self.overslept(request, params, moved, model)
        {
            let from = last.high_watermark;
            let message = format!(
                "node {node} serves consumers, but learned late that the high watermark has passed {from}: {overdue}"
            );
            self.violate_at(log, from, Invariant::Late, &message, node_view, model);
        }
    }

    /// Checks that the leader has committed what all replicas that count have synced.
    pub(super) fn check_commit_is_not_overdue(
        &mut self,
        request: &InFlight,
        log: Log,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        if let Some(leader) = node_view.replica(log)
            && leader.high_watermark() < leader.written()
            && let Some(due) = self.committable(request, log, leader, node_view, model)
            && leader.high_watermark().0 < due
        {
            let end = leader.high_watermark().0;
            let message = format!(
                "the high watermark stays at {end}, although every replica that counts has synced up to {due}"
            );
            self.violate_at(log, end, Invariant::Late, &message, node_view, model);
        }
    }

    fn committable(
        &self,
        request: &InFlight,
        log: Log,
        leader: &Partition,
        node_view: &NodeView<'_>,
        model: &Model,
    ) -> Option<i64> {
        let term = self.term(request, log, node_view)?;
        let (assignment, proposed) = (leader.assignment(), leader.proposed().unwrap_or_default());
        if !leader.is_open() || !leader.has_enough_replicas() {
            return None;
        }
        let mut due = term.synced;
        for node in assignment
            .replicas
            .iter()
            .filter(|node| **node != assignment.leader)
        {
            let fetcher = self.peers.fetchers.get(&(node_view.machine, node.0));
            let is_member =
                assignment.isr.contains(node) || proposed.iter().any(|(id, _)| id == node);
            let known = term.followers.get(&node.0);
            if !is_member {
                // A follower lags from its last fetch, or from the first write that it lacks.
                let lacks_since = term.written.passed(leader.high_watermark().0)?;
                let since = fetcher
                    .map_or(0, |fetcher| fetcher.arrived)
                    .max(lacks_since);
                let review = Debtor::Node(node_view.machine).owes_since(since);
                if model.overdue(review.within(lag_max(node_view))).is_some() {
                    continue;
                }
            }
            let (known, fetcher) = (known?, fetcher?);
            // A follower that reconnected may have lost records.
            (fetcher.serial <= known.serial + 1).then_some(())?;
            due = due.min(known.offset);
        }
        Some(due)
    }
}
