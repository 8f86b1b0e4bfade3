//! Decides whether a replica is available, and names the reason if it is not.
//!
//! The broker reports an unavailable replica as lost (KIP-858). The controller then removes it from
//! the ISR, and elects it no more. So a replica that still serves some records leaves only a
//! partition that can do without it.

mod inputs;
mod stay;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_log::{Integrity, LogHealth};
use trialog_metadata::{Image, Partition};
use trialog_partition::repair::Repair;
use trialog_wire::Str;
use trialog_wire::ids::{NodeId, Uuid};

use super::repair::{can_be_spared, is_counted_on};
use crate::instrumentation::Mutant;

pub(super) use stay::Stay;

/// What the broker knows about one of its replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replica<'a> {
    pub node: NodeId,
    pub now: Instant,
    pub health: LogHealth<'a>,
    /// The replica to which this leader hands over.
    pub successor: Option<NodeId>,
    pub repair: Option<Repair>,
    /// The log is corrupt, and its repair would fit only after the deletion of its segments.
    pub lacks_repair_space: bool,
    pub disk: Disk,
    /// The index of the log directory in which a move has a copy that has caught up.
    pub destination: Option<usize>,
    /// Self-healing is adding the replica, and the broker has no space for it.
    pub is_declined: bool,
    pub topic: &'a Str,
    /// The broker's `min.insync.replicas`, which the topic may override.
    pub default_min_isr: i64,
    /// Leaders send consumers to a follower in their rack (KIP-392).
    pub selects_by_rack: bool,
}

/// The state of a replica's log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disk {
    Writable,
    /// It is full, or has stalled.
    Unwritable {
        is_stalled: bool,
        /// Reads of this log hang too.
        blocks_reads: bool,
        /// The replica was lost, and has been reported as available again meanwhile.
        has_returned: bool,
    },
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Availability {
    /// The replica serves from its log directory.
    Available,
    /// The replica serves, and can switch to its copy in the log directory with this index.
    Moving(usize),
    Unavailable(Reason),
    /// The replica has a fault, but no other broker has a replica that could lead. Nothing is
    /// reported.
    Irreplaceable,
    /// The heartbeat reports a failed directory, for all of its replicas.
    DirectoryFailed,
    /// The replica's log is opening or closed, or the broker has registered no log directories.
    Undecided,
}

/// Why a replica is unavailable. The first that applies is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    LogOffline,
    /// The log lacks offsets that nothing has deleted.
    Hole,
    /// The log replaces a damaged one, and has not caught up.
    Incomplete,
    /// Self-healing must cancel the move that adds the replica.
    Declined,
    /// Reporting the replica as lost is the only way to hand the leadership to an eligible leader
    /// replica.
    HandingOver,
    /// The log has a corrupt batch, and the ISR keeps its minimum without the replica.
    Corrupt,
    /// Consumers need a corrupt batch, which another replica can serve.
    Unreadable,
    /// The disk is full or has stalled, and the ISR keeps its minimum without the replica.
    Unwritable,
    /// The replica's stalled disk blocks the reads of the followers too.
    ReadsBlocked,
}

impl Reason {
    /// Completes "the broker reports its replica as lost, because".
    pub(super) fn describe(self) -> &'static str {
        match self {
            Reason::LogOffline => "its log is offline",
            Reason::Hole => "its log has a hole",
            Reason::Incomplete => "its repair has not caught up",
            Reason::Declined => "it has no space for a replica that self-healing adds",
            Reason::HandingOver => "it hands the leadership to an eligible leader replica",
            Reason::Corrupt => "its log is corrupt, and the ISR can spare it",
            Reason::Unreadable => "consumers need a corrupt batch that another replica can serve",
            Reason::Unwritable => "its disk is full or has stalled, and the ISR can spare it",
            Reason::ReadsBlocked => "its stalled disk blocks the reads of the followers",
        }
    }
}

/// The availability of `replica`, whose partition has the metadata `state`. The caller keeps the
/// replica's `stay` for the next call.
pub(super) fn availability(
    replica: &Replica,
    stay: &mut Option<Stay>,
    state: &Partition,
    image: &Image,
    mutants: &mut Mutants,
) -> Availability {
    let Replica { node, health, .. } = *replica;
    if replica.disk == Disk::Failed {
        return Availability::DirectoryFailed;
    }
    if health.is_offline() {
        return leave(Reason::LogOffline, state);
    }
    if health.has_hole() {
        return leave(Reason::Hole, state);
    }
    // Under an old metadata.version a broker registers no directories, and the controller would
    // take any for lost.
    let broker = image.brokers.get(&node.0);
    if broker.is_none_or(|broker| broker.log_dirs.is_empty()) {
        return Availability::Undecided;
    }
    if let Some(reason) = reason_in_log(replica, state, image, mutants) {
        if must_stay(reason, replica, stay, state, image, mutants) {
            return Availability::Available;
        }
        return leave(reason, state);
    }
    let reason = reason_on_disk(replica, state, image, mutants);
    if let Some(dir) = replica.destination {
        // A move can leave a full directory, but not a stalled one: the switch to the copy waits
        // for the log's writes and syncs.
        let is_stalled = matches!(replica.disk, Disk::Unwritable { is_stalled, .. } if is_stalled);
        let is_stuck = reason.is_some() && is_stalled;
        mutate!(mutants, Mutant::AwaitMoveFromStalledDirectory => let is_stuck = false);
        if !is_stuck {
            return Availability::Moving(dir);
        }
    }
    match reason {
        Some(reason) => leave(reason, state),
        None if health.is_online() => {
            if replica.lacks_repair_space && (stay.is_some() || is_lost(state, node)) {
                stay.get_or_insert_default().renew();
            }
            Availability::Available
        }
        None => Availability::Undecided,
    }
}

/// The only replica of a partition leaves only if it is incomplete or declined.
fn leave(reason: Reason, state: &Partition) -> Availability {
    if state.replicas.len() > 1 || matches!(reason, Reason::Incomplete | Reason::Declined) {
        Availability::Unavailable(reason)
    } else {
        Availability::Irreplaceable
    }
}

/// Whether a replica that has returned must stay for now, although it has a `reason` to leave.
fn must_stay(
    reason: Reason,
    replica: &Replica,
    stay: &mut Option<Stay>,
    state: &Partition,
    image: &Image,
    mutants: &mut Mutants,
) -> bool {
    let Replica { node, now, .. } = *replica;
    match reason {
        Reason::Corrupt if state.isr.contains(&node.0) => {
            let position = state
                .replicas
                .iter()
                .take_while(|id| **id != node.0)
                .count();
            let must_wait = stay
                .as_mut()
                .is_some_and(|stay| stay.awaits_turn(now, position));
            mutate!(mutants, Mutant::LeaveForRepairTogether => let must_wait = false);
            must_wait
        }
        // After a handover, this leader would only return again.
        Reason::Unreadable if state.leader == node => {
            let must_lead = must_keep_log(replica, state, image, mutants)
                && stay.as_mut().is_some_and(|stay| stay.is_in_term(now));
            mutate!(mutants, Mutant::HandOverKeptLogAtOnce => let must_lead = false);
            must_lead
        }
        _ => false,
    }
}

/// The reasons that a move to another log directory would not remove.
fn reason_in_log(
    replica: &Replica,
    state: &Partition,
    image: &Image,
    mutants: &mut Mutants,
) -> Option<Reason> {
    let node = replica.node;
    let is_copying = replica.repair.is_some_and(Repair::is_incomplete);
    // The controller gives a lost replica a directory when its broker gets a new disk.
    let is_incomplete = is_copying && (is_lost(state, node) || !is_counted_on(state, node));
    mutate!(mutants, Mutant::ReportRepairEarly => let is_incomplete = false);
    if is_incomplete {
        Some(Reason::Incomplete)
    } else if replica.is_declined {
        Some(Reason::Declined)
    } else if replica.successor.is_some_and(|id| image.is_unfenced(id.0)) {
        Some(Reason::HandingOver)
    } else if state.leader != node && must_keep_log(replica, state, image, mutants) {
        None
    } else if replica.health.is_corrupt() && can_be_spared(state, node, replica.min_isr(image)) {
        Some(Reason::Corrupt)
    } else {
        fails_consumers(replica, state, image, mutants).then_some(Reason::Unreadable)
    }
}

/// Whether the repair of a corrupt follower could not finish: it lacks space, and too few replicas
/// are in sync to confirm the segments that would free it. Such a replica stays in the ISR, or
/// returns to it. For example, with a minimum ISR of 2 and well filled disks:
///
/// 1. A is being repaired, and needs B and C to confirm its segments.
/// 2. The leader B fails to read one of its own batches, and hands over to C.
/// 3. If B gave up its log too, both repairs would wait for ever. So it follows with that log.
/// 4. B and C confirm the other segments. A catches up, and then B is repaired.
fn must_keep_log(
    replica: &Replica,
    state: &Partition,
    image: &Image,
    mutants: &mut Mutants,
) -> bool {
    let others = state.isr.iter().filter(|id| **id != replica.node.0);
    let must_keep = replica.lacks_repair_space && others.count() < replica.min_isr(image);
    mutate!(mutants, Mutant::StartRepairWithoutWitnesses => let must_keep = false);
    must_keep
}

/// Whether consumers meet a corrupt batch here that another replica with all committed records
/// could serve. Without such a substitute the replica stays, because it serves its other records.
fn fails_consumers(
    replica: &Replica,
    state: &Partition,
    image: &Image,
    mutants: &mut Mutants,
) -> bool {
    let Integrity::Unreadable { blocks_followers } = replica.health.integrity else {
        return false;
    };
    let node = replica.node;
    // A leader keeps sending the consumers of another rack to its in-sync follower there.
    let rack_of = |id: NodeId| image.brokers.get(&id.0)?.rack.as_ref();
    let has_own_rack = rack_of(node).is_some_and(|rack| Some(rack) != rack_of(state.leader));
    let serves_consumers = state.leader == node || (replica.selects_by_rack && has_own_rack);
    mutate!(mutants, Mutant::FollowWithUnreadableBatch
        => let serves_consumers = state.leader == node);
    // An eligible leader replica lacks the records that were written with `acks=1` since it left
    // the ISR. So it must join the ISR first, unless the corrupt batch prevents that.
    let others = |ids: &[i32]| count_live_others(ids, node, state, image);
    let has_substitute = others(&state.isr) > 0 || (blocks_followers && others(&state.elr) > 0);
    let must_leave = serves_consumers && has_substitute;
    mutate!(mutants, Mutant::LeadWithUnreadableBatch => let must_leave = false);
    must_leave
}

fn reason_on_disk(
    replica: &Replica,
    state: &Partition,
    image: &Image,
    mutants: &mut Mutants,
) -> Option<Reason> {
    let Disk::Unwritable {
        blocks_reads,
        has_returned,
        ..
    } = replica.disk
    else {
        return None;
    };
    if can_leave_unwritable(replica, has_returned, state, image, mutants) {
        return Some(Reason::Unwritable);
    }
    // A stalled leader normally stays until a follower has joined the ISR in its place. None can if
    // the records are unreadable too. The replica then leaves, although the ISR falls below its
    // minimum, provided that the other replicas can restore that.
    let node = replica.node;
    let others = |ids: &[i32]| count_live_others(ids, node, state, image);
    let must_leave = blocks_reads
        && (state.leader == node || is_lost(state, node))
        && others(&state.isr) > 0
        && others(&state.replicas) >= replica.min_isr(image);
    mutate!(mutants, Mutant::LeadWithBlockedReads => let must_leave = false);
    must_leave.then_some(Reason::ReadsBlocked)
}

/// A lost replica is not eligible to lead. So it leaves only an ISR that still meets
/// `min.insync.replicas` without it, and it returns if the partition has no leader or its ISR is
/// too small after all. A replica outside the ISR leaves too: the high watermark waits for it once
/// it has caught up.
///
/// Followers whose disks fill together leave the ISR together, and would do so over and over. So a
/// follower that `has_returned` leaves only by lagging, which keeps it eligible to lead.
fn can_leave_unwritable(
    replica: &Replica,
    has_returned: bool,
    state: &Partition,
    image: &Image,
    mutants: &mut Mutants,
) -> bool {
    let (node, min_isr) = (replica.node, replica.min_isr(image));
    if state.leader == NodeId::NONE {
        return false;
    }
    if is_lost(state, node) {
        return state.isr.len() >= min_isr;
    }
    if has_returned && state.leader != node {
        return false;
    }
    let others = state.isr.iter().filter(|id| **id != node.0);
    let can_leave = others.count() >= min_isr;
    mutate!(mutants, Mutant::JoinOnFullDisk if !state.isr.contains(&node.0)
        => let can_leave = false);
    mutate!(mutants, Mutant::LeadOnFullDisk if state.leader == node => let can_leave = false);
    mutate!(mutants, Mutant::FollowOnFullDisk if state.leader != node => let can_leave = false);
    can_leave
}

fn is_lost(state: &Partition, node: NodeId) -> bool {
    state.directory(node) == Some(Uuid::LOST)
}

/// How many of `ids`, except `node`, are unfenced and have not lost their replica.
fn count_live_others(ids: &[i32], node: NodeId, state: &Partition, image: &Image) -> usize {
    let is_live = |id: i32| image.is_unfenced(id) && !is_lost(state, NodeId(id));
    ids.iter()
        .filter(|id| **id != node.0 && is_live(**id))
        .count()
}

#[cfg(test)]
mod tests;
