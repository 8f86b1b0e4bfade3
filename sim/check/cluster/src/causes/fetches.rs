//! The causes that follow from a fetch's position and its session, which is rebuilt from the traffic (KIP-227).

use std::collections::BTreeMap;

use trialog_core::node::Node;
use trialog_sim_base::text::plain;
use trialog_sim_model::traffic::{Call, Reply};
use trialog_wire::ids::{LeaderEpoch, NodeId};
use trialog_wire::wire::FetchRequest;

use super::case::Case;
use super::history::ReplicaCondition;
use super::partitions;
use super::targets::Target;

/// KIP-392.
const FOLLOWER_READS_SINCE: i16 = 11;
/// KIP-516.
const TOPIC_IDS_SINCE: i16 = 13;

/// A Fetch on the broker listener.
#[derive(Clone, Debug)]
pub(super) struct Fetch {
    session_id: i32,
    session_epoch: i32,
    /// Negative for a consumer.
    replica_id: i32,
    broker_epoch: i64,
    positions: Vec<(Target, Position)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub leader_epoch: i32,
    offset: i64,
    last_epoch: i32,
    /// Whether the log had this position when a request named it.
    was_in_range: bool,
}

/// The fetch sessions of one process.
#[derive(Clone, Debug, Default)]
pub(super) struct Sessions {
    by_id: BTreeMap<i32, Session>,
    /// The sessions that were requested and not closed, including those whose response was lost.
    requested: i64,
    /// Whether they have ever exceeded the cache.
    may_evict: bool,
}

#[derive(Clone, Debug)]
struct Session {
    uses_topic_ids: bool,
    /// The epoch of the last request, and of the last one that has its response.
    requested_epoch: i32,
    completed_epoch: i32,
    /// A request has skipped or repeated an epoch, or has overlapped another.
    is_out_of_order: bool,
    positions: BTreeMap<Target, Position>,
}

impl Sessions {
    pub fn on_request(&mut self, node: &Node, call: &Call) -> Option<Fetch> {
        let request = call.decode::<FetchRequest>()?;
        let fetch = Fetch::new(node, &request);
        if request.session_epoch <= 0 {
            self.requested -= i64::from(self.by_id.remove(&request.session_id).is_some());
            self.requested += i64::from(request.session_epoch == 0);
            let slots = node.config().max_incremental_fetch_session_cache_slots();
            self.may_evict |= self.requested > slots;
        } else if let Some(session) = self.by_id.get_mut(&request.session_id) {
            session.on_request(&request, &fetch);
        }
        Some(fetch)
    }

    pub fn on_response(&mut self, fetch: Fetch, reply: &Reply) {
        if fetch.session_epoch > 0 {
            if let Some(session) = self.by_id.get_mut(&fetch.session_id) {
                session.completed_epoch = fetch.session_epoch;
            }
        } else if fetch.session_epoch == 0
            && let Some(response) = reply.decode::<FetchRequest>()
            && response.session_id != 0
        {
            let mut session = Session::new(reply.call.version);
            session.positions.extend(fetch.positions);
            self.by_id.insert(response.session_id, session);
        }
    }
}

impl Session {
    fn new(version: i16) -> Session {
        Session {
            uses_topic_ids: version >= TOPIC_IDS_SINCE,
            requested_epoch: 0,
            completed_epoch: 0,
            is_out_of_order: false,
            positions: BTreeMap::new(),
        }
    }

    fn on_request(&mut self, request: &FetchRequest, fetch: &Fetch) {
        let is_next = request.session_epoch - 1 == self.requested_epoch;
        self.is_out_of_order |= !is_next || self.completed_epoch != self.requested_epoch;
        if !is_next {
            return;
        }
        self.requested_epoch = request.session_epoch;
        self.positions.extend(fetch.positions.iter().cloned());
        for topic in &request.forgotten_topics_data {
            for index in &topic.partitions {
                self.positions
                    .remove(&Target::new(&topic.topic, topic.topic_id, *index));
            }
        }
    }
}

impl Fetch {
    fn new(node: &Node, request: &FetchRequest) -> Fetch {
        let mut positions = Vec::new();
        for topic in &request.topics {
            for entry in &topic.partitions {
                let target = Target::new(&topic.topic, topic.topic_id, entry.partition);
                let (offset, last_epoch) = (entry.fetch_offset, entry.last_fetched_epoch);
                let position = Position {
                    leader_epoch: entry.current_leader_epoch,
                    offset,
                    last_epoch,
                    was_in_range: is_in_range(node, &target, offset, last_epoch),
                };
                positions.push((target, position));
            }
        }
        Fetch {
            session_id: request.session_id,
            session_epoch: request.session_epoch,
            replica_id: request.replica_id.max(request.replica_state.replica_id),
            broker_epoch: request.replica_state.replica_epoch,
            positions,
        }
    }
}

/// The position in the rejected partition, from the request or else from its session.
pub(super) fn position(case: &Case<'_>) -> Option<Position> {
    let (fetch, target) = (case.pending.fetch.as_ref()?, case.target?);
    match fetch.positions.iter().rfind(|(named, _)| named == target) {
        Some((_, position)) => Some(*position),
        None => session(case)?.positions.get(target).copied(),
    }
}

pub(super) fn takes_follower(case: &Case<'_>) -> bool {
    case.call.version >= FOLLOWER_READS_SINCE
        && case
            .pending
            .fetch
            .as_ref()
            .is_some_and(|fetch| fetch.replica_id < 0)
}

pub(super) fn is_from_no_replica(case: &Case<'_>) -> bool {
    follower(case).is_some_and(|fetch| {
        case.states()
            .any(|state| !state.replicas.contains(&fetch.replica_id))
    })
}

/// KIP-903.
pub(super) fn is_from_previous_incarnation(case: &Case<'_>) -> bool {
    follower(case).is_some_and(|fetch| {
        let mut epochs = case
            .images()
            .map(|image| image.broker_epoch(NodeId(fetch.replica_id)));
        epochs.any(|epoch| (0..epoch).contains(&fetch.broker_epoch))
    })
}

/// Both bounds of a log only grow, unless it is truncated or replaced.
pub(super) fn is_out_of_range(case: &Case<'_>) -> bool {
    case.target
        .zip(position(case))
        .is_some_and(|(target, position)| {
            !position.was_in_range
                || !is_in_range(case.cx.node, target, position.offset, position.last_epoch)
                || case.replica_was(ReplicaCondition::Truncating)
                || partitions::is_removed(case)
        })
}

pub(super) fn is_remote(case: &Case<'_>) -> bool {
    let view = case.target.and_then(|target| target.view(case.cx.node));
    case.cx.machine.config().remote_log_storage_system_enable()
        && position(case)
            .is_some_and(|position| view.is_none_or(|view| position.offset < view.start.0))
}

pub(super) fn replicates_remote_offset(case: &Case<'_>) -> bool {
    follower(case).is_some() && is_remote(case)
}

pub(super) fn has_no_session(case: &Case<'_>) -> bool {
    let fetch = case.pending.fetch.as_ref();
    fetch.is_some_and(|fetch| !matches!(fetch.session_epoch, 0 | -1))
        && (case.process.sessions.may_evict
            || session(case).is_none_or(|session| session.positions.is_empty()))
}

pub(super) fn is_out_of_order(case: &Case<'_>) -> bool {
    session(case).is_some_and(|session| session.is_out_of_order)
}

pub(super) fn changes_topic_naming(case: &Case<'_>) -> bool {
    session(case)
        .is_some_and(|session| session.uses_topic_ids != (case.call.version >= TOPIC_IDS_SINCE))
}

/// `None` unless the request is a Fetch on the broker listener.
pub(super) fn facts(case: &Case<'_>) -> Option<String> {
    let fetch = case.pending.fetch.as_ref()?;
    let position = position(case).map_or("no known position".to_owned(), |position| {
        format!(
            "offset {} after epoch {} in leader epoch {}, which {} in the log at its request",
            position.offset,
            position.last_epoch,
            position.leader_epoch,
            if position.was_in_range {
                "was"
            } else {
                "was not"
            }
        )
    });
    Some(format!(
        "Replica {} in broker epoch {} fetches {position}, with epoch {} of session {}, whose last response had epoch {}",
        fetch.replica_id,
        fetch.broker_epoch,
        fetch.session_epoch,
        fetch.session_id,
        plain(&session(case).map(|session| session.completed_epoch)),
    ))
}

fn session<'a>(case: &Case<'a>) -> Option<&'a Session> {
    case.process
        .sessions
        .by_id
        .get(&case.pending.fetch.as_ref()?.session_id)
}

fn follower<'a>(case: &Case<'a>) -> Option<&'a Fetch> {
    case.pending
        .fetch
        .as_ref()
        .filter(|fetch| fetch.replica_id >= 0)
}

/// Whether the log has the offset, and an end for the epoch of the fetcher's last record.
fn is_in_range(node: &Node, target: &Target, offset: i64, last_epoch: i32) -> bool {
    let store = node.store();
    target.log(node).is_some_and(|log| {
        store
            .view(log)
            .is_some_and(|view| (view.log_start.0..=view.end.0).contains(&offset))
            && (last_epoch < 0
                || store.epoch_end_offset(log, LeaderEpoch(last_epoch)).0 != LeaderEpoch::NONE)
    })
}
