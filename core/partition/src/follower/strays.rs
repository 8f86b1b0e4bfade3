//! Frees the space of strays, one segment at a time, and never that of a record's only copy.
//!
//! A segment is deleted only right after its [`witnesses`] have returned its records ([`proof`]),
//! or have shown that compaction would not keep them ([`key_search`]).
//! The grace period and a lack of space decide only when that is tried:
//!
//! | Stray | When |
//! |---|---|
//! | An unused log, or a corrupt one after its repair | After `trialog.stray.retention.ms`, or when its disk is short of space |
//! | The corrupt log of an unfinished repair | While no repair on its disk can fit otherwise |
//! | The files of `trialog recover`, and the strays of earlier releases | Never |
//!
//! A segment without that proof stays, and the check continues with the next.
//! Two deletions need no proof: that of a deleted topic's strays, and that which an operator requests.

mod check;
mod key_search;
mod proof;
mod witnesses;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use trialog_base::decision;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::peer::{PeerRequest, PeerResponse};
use trialog_base::rng::keyed;
use trialog_base::time::Instant;
use trialog_extension::command::decode_stray_ids;
use trialog_log::{LogStore, Stray, StrayId, StrayKind};
use trialog_wire::ids::{NodeId, Offset};

use super::{FetcherId, Followers, InFlight};
use crate::LocalLogs;
use crate::instrumentation::Mutant;
use crate::repair::known_usage;
use check::{Ending, Next, SegmentCheck};
use witnesses::Witnesses;

/// The time between reviews while a repair is unfinished, and otherwise.
const REPAIR_REVIEW_INTERVAL: Duration = Duration::from_millis(250);
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// A review visits all strays, so the changes of many share one.
const CHANGE_DELAY: Duration = Duration::from_millis(50);
const MEASURE_INTERVAL: Duration = Duration::from_secs(30);
/// The backoff after a failed check doubles between these bounds.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The same for records that the witnesses lack, which retention may pass later.
const LACKING_BACKOFF_MAX: Duration = Duration::from_secs(3600);
/// A search for keys can read the witnesses' logs once for each segment. After one that fails, the
/// pause is at least so many times as long.
const KEY_SEARCH_PAUSE: u32 = 20;
/// A disk is short of space unless this part of it stays free after it has taken as many bytes as
/// its strays have. A broker that returns gets about that many.
const FREE_DIVISOR: u64 = 4;
/// Strays that take less than this part of a disk keep their grace period until it is full.
const NEGLIGIBLE_DIVISOR: u64 = 1000;

/// Why a stray is not being deleted, although it is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The metadata has neither its topic, nor shown the deletion of that.
    UnknownTopic,
    /// This broker has the only replica, so no other can confirm the records.
    OnlyReplica,
    /// Its partition has no leader, or too few other in-sync replicas.
    ShortIsr {
        /// So many must have its records.
        required: usize,
    },
    /// The in-sync replicas lack its record at this offset, or those of its tail files.
    Lacking(Option<Offset>),
    /// Its topic is compacted, and they lack this record and any later one with its key.
    LackingKey(Offset),
    /// The same, and too many other records for one check.
    TooManyKeys(Offset),
    /// Its topic is compacted, and the only witness lacks this record.
    OneWitnessOfCompaction(Offset),
    /// The last check has failed, and is repeated.
    Failed(String),
}

impl Obstacle {
    fn follows_key_search(&self) -> bool {
        matches!(self, Obstacle::LackingKey(_) | Obstacle::TooManyKeys(_))
    }

    fn is_lacking(&self) -> bool {
        matches!(
            self,
            Obstacle::Lacking(_)
                | Obstacle::LackingKey(_)
                | Obstacle::TooManyKeys(_)
                | Obstacle::OneWitnessOfCompaction(_)
        )
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::UnknownTopic => f.write_str("its topic is not in the metadata"),
            Obstacle::OnlyReplica => f.write_str("no other broker has a replica of its partition"),
            Obstacle::ShortIsr { required } => write!(
                f,
                "{required} in-sync replicas must confirm its records, and the partition has fewer"
            ),
            Obstacle::Lacking(Some(offset)) => {
                write!(f, "the in-sync replicas lack its record at offset {offset}")
            }
            Obstacle::Lacking(None) => f.write_str("it has records that the in-sync replicas lack"),
            Obstacle::LackingKey(offset) => write!(
                f,
                "an in-sync replica has neither its record at offset {offset} nor a later one with that key, so that record is lost, or the replicas no longer show that it was deleted or aborted"
            ),
            Obstacle::TooManyKeys(offset) => write!(
                f,
                "the in-sync replicas lack more of its keys from offset {offset} on than a check can keep in memory"
            ),
            Obstacle::OneWitnessOfCompaction(offset) => write!(
                f,
                "the only other in-sync replica lacks its record at offset {offset}, and compaction would explain that only with two replicas"
            ),
            Obstacle::Failed(cause) => write!(f, "the check of its records has failed: {cause}"),
        }
    }
}

/// The state of the deletion of strays.
#[derive(Clone, Debug, Default)]
pub struct StrayDeletion {
    /// `None` without strays.
    next_review: Option<Instant>,
    next_measurement: Instant,
    /// The strays to check, in order, as of the last review.
    due: Vec<StrayId>,
    check: Option<SegmentCheck>,
    /// The number of the last request. A reply to an earlier one is ignored.
    request: u64,
    reply: Option<Option<PeerResponse>>,
    blocked: BTreeMap<StrayId, Blocked>,
    kept: BTreeMap<StrayId, Kept>,
}

/// The oldest segments of a stray, which the current pass over it could not delete.
#[derive(Clone, Debug)]
struct Kept {
    segments: usize,
    /// That of the first.
    obstacle: Obstacle,
    /// When its check began.
    since: Instant,
}

#[derive(Clone, Debug)]
struct Blocked {
    obstacle: Obstacle,
    backoff: Duration,
    until: Instant,
}

impl StrayDeletion {
    /// Why the last attempt to delete a stray has failed.
    #[must_use]
    pub fn obstacle(&self, id: StrayId) -> Option<&Obstacle> {
        self.blocked.get(&id).map(|blocked| &blocked.obstacle)
    }

    /// Whether only an operator can delete a stray, and may.
    #[must_use]
    pub fn needs_operator(&self, stray: &Stray) -> bool {
        match stray.kind {
            StrayKind::Manual | StrayKind::Untagged => true,
            StrayKind::Repairing => self.obstacle(stray.id) == Some(&Obstacle::UnknownTopic),
            StrayKind::Unused | StrayKind::Corrupt => {
                let blocked = self.blocked.get(&stray.id);
                blocked.is_some_and(|blocked| match blocked.obstacle {
                    Obstacle::UnknownTopic
                    | Obstacle::OnlyReplica
                    | Obstacle::Lacking(_)
                    | Obstacle::LackingKey(_)
                    | Obstacle::TooManyKeys(_)
                    | Obstacle::OneWitnessOfCompaction(_) => true,
                    Obstacle::Failed(_) => blocked.backoff >= BACKOFF_MAX,
                    Obstacle::ShortIsr { .. } => false,
                })
            }
        }
    }

    pub(super) fn next_review(&self) -> Option<Instant> {
        self.next_review
    }

    pub(super) fn on_reply(&mut self, request: u64, response: Option<&PeerResponse>) {
        if request == self.request {
            self.reply = Some(response.cloned());
        }
    }

    fn end_check(&mut self, cx: &mut Cx, store: &mut LogStore) -> Option<SegmentCheck> {
        store.cancel_examination(cx);
        self.request += 1;
        self.reply = None;
        self.check.take()
    }

    /// The metadata shows these obstacles, so each review examines them again.
    fn block_for_now(&mut self, now: Instant, id: StrayId, obstacle: Obstacle) {
        let blocked = Blocked {
            obstacle,
            backoff: Duration::ZERO,
            until: now,
        };
        self.blocked.insert(id, blocked);
    }

    fn back_off(&mut self, now: Instant, id: StrayId, obstacle: Obstacle) -> &mut Blocked {
        let max = if obstacle.is_lacking() {
            LACKING_BACKOFF_MAX
        } else {
            BACKOFF_MAX
        };
        let previous = self.blocked.get(&id).map(|blocked| blocked.backoff);
        let backoff = (previous.unwrap_or_default() * 2).clamp(BACKOFF_MIN, max);
        let blocked = Blocked {
            obstacle,
            backoff,
            until: now + backoff,
        };
        self.due.retain(|other| *other != id);
        self.blocked.entry(id).insert_entry(blocked).into_mut()
    }
}

/// The id by which `trialog.stray.delete` names a stray. It changes when the broker registers again,
/// so a request that an interrupted command has left never matches a later directory.
#[must_use]
pub fn deletion_id(broker_epoch: i64, stray: &Stray) -> String {
    let seed = keyed(
        broker_epoch.cast_unsigned(),
        stray.dir as u64,
        [stray.found_at.0],
    );
    let bytes = stray.name.as_str().bytes();
    let hash = bytes.fold(seed, |hash, byte| keyed(hash, 0, [byte.into()]));
    format!("{hash:016x}")
}

impl Followers {
    /// Reviews the repairs and the strays when that is due, and continues the check of a segment.
    /// `is_current`: the local replicas reflect metadata that has this incarnation's registration.
    pub fn free_space(&mut self, cx: &mut Cx, logs: &mut LocalLogs, is_current: bool) {
        let now = cx.now.mono;
        if logs.store.take_stray_changes() {
            let soon = now + CHANGE_DELAY;
            let next = self.strays.next_review.map_or(soon, |at| at.min(soon));
            self.strays.next_review = Some(next);
        }
        if self.strays.next_review.is_some_and(|at| at <= now) {
            self.review_space(cx, logs, is_current);
        }
        while self.strays.check.is_some() || self.start_check(cx, logs) {
            let check = self.strays.check.as_mut().expect("a check runs");
            let next = if let Some(response) = self.strays.reply.take() {
                check.on_response(cx, logs, response.as_ref())
            } else if let Some(event) = logs.store.take_stray_event(cx) {
                check.on_event(cx, logs, event)
            } else {
                break;
            };
            match next {
                Next::Wait => {}
                Next::Send(broker, request) => self.send_to_witness(cx, logs, broker, *request),
                Next::End(ending) => self.on_check_ended(cx, logs, ending),
            }
            self.cancel_outdated_check(cx, logs);
        }
    }

    fn review_space(&mut self, cx: &mut Cx, logs: &mut LocalLogs, is_current: bool) {
        let now = cx.now.mono;
        if is_current {
            self.delete_requested(cx, logs);
            abandon_repairs(cx, logs, self.node);
        }
        self.review_repairs(cx, logs);
        let strays = &mut self.strays;
        strays
            .blocked
            .retain(|id, _| logs.store.stray(*id).is_some());
        strays.kept.retain(|id, _| logs.store.stray(*id).is_some());
        if strays.next_measurement <= now {
            strays.next_measurement = now + MEASURE_INTERVAL;
            logs.store.measure_strays(cx);
        }
        let interval = if logs.store.has_repairs() {
            REPAIR_REVIEW_INTERVAL
        } else {
            REVIEW_INTERVAL
        };
        strays.next_review = logs.store.strays().next().map(|_| now + interval);
        if is_current {
            self.select_due(cx, logs);
        }
        self.cancel_outdated_check(cx, logs);
    }

    /// The strays on disks that are short of space come first, and unfinished repairs after those.
    /// One in which a search for keys has failed comes last, because the next ones may be as long.
    fn select_due(&mut self, cx: &mut Cx, logs: &LocalLogs) {
        let (now, store) = (cx.now.mono, &*logs.store);
        let grace = Duration::from_millis(logs.config.trialog_stray_retention_ms().unsigned_abs());
        let mut short = short_directories(store);
        short.extend(logs.partitions.repairs.space.short_directories());
        let is_blocked = |id| self.strays.blocked.contains_key(&id);
        let stuck = logs
            .partitions
            .repairs
            .space
            .stuck(now, cx.mutants, is_blocked);
        let mut due = Vec::new();
        for stray in store.strays() {
            let has_segments = stray.size.is_some_and(|size| size.segment_bytes > 0);
            let rank = match stray.kind {
                StrayKind::Unused | StrayKind::Corrupt if short.contains(&stray.dir) => Some(0),
                StrayKind::Repairing if has_segments && stuck.contains(&stray.id) => Some(1),
                StrayKind::Unused | StrayKind::Corrupt => {
                    (now.since(stray.found_at) >= grace).then_some(2)
                }
                StrayKind::Repairing => None,
                StrayKind::Manual | StrayKind::Untagged => continue,
            };
            mutate!(cx.mutants, Mutant::KeepStrays => let rank = None);
            let blocked = self.strays.blocked.get(&stray.id);
            if blocked.is_some_and(|blocked| now < blocked.until) {
                continue;
            }
            match Witnesses::of(cx, logs, stray) {
                Err(obstacle) => self.strays.block_for_now(now, stray.id, obstacle),
                Ok(_) => {
                    if blocked.is_some_and(|blocked| blocked.backoff.is_zero()) {
                        self.strays.blocked.remove(&stray.id);
                    }
                    let kept = self.strays.kept.get(&stray.id);
                    let is_futile = kept.is_some_and(|kept| kept.obstacle.follows_key_search());
                    due.extend(rank.map(|rank| (is_futile, rank, stray.id)));
                }
            }
        }
        due.sort_unstable();
        self.strays.due = due.into_iter().map(|(.., id)| id).collect();
    }

    /// False if no stray is due, or a cancelled examination has yet to end.
    fn start_check(&mut self, cx: &mut Cx, logs: &mut LocalLogs) -> bool {
        while !logs.store.is_examining_stray()
            && let Some(&id) = self.strays.due.first()
        {
            if let Some(stray) = logs.store.stray(id)
                && let Ok(witnesses) = Witnesses::of(cx, logs, stray)
            {
                let rules = witnesses.rules(cx, logs);
                let kept = self.strays.kept.get(&id).map_or(0, |kept| kept.segments);
                logs.store.examine_stray(cx, id, kept);
                if logs.store.is_examining_stray() {
                    self.strays.check = Some(SegmentCheck::new(cx, logs, id, witnesses, rules));
                    return true;
                }
            }
            self.strays.due.remove(0);
        }
        false
    }

    /// One set of witnesses, in one leader epoch, vouches for a whole segment.
    fn cancel_outdated_check(&mut self, cx: &mut Cx, logs: &mut LocalLogs) {
        let Some(check) = &self.strays.check else {
            return;
        };
        let is_valid = logs.store.stray(check.stray).is_some_and(|stray| {
            Witnesses::of(cx, logs, stray).is_ok_and(|witnesses| witnesses == check.witnesses)
                && (stray.kind != StrayKind::Repairing || self.strays.due.contains(&stray.id))
        });
        if !is_valid {
            self.strays.end_check(cx, logs.store);
        }
    }

    fn on_check_ended(&mut self, cx: &mut Cx, logs: &mut LocalLogs, ending: Ending) {
        let check = self.strays.end_check(cx, logs.store).expect("it has ended");
        let Some(stray) = logs.store.stray(check.stray) else {
            return;
        };
        let (now, strays) = (cx.now.mono, &mut self.strays);
        match ending {
            Ending::Deleted => {
                strays.blocked.remove(&stray.id);
                if stray.kind != StrayKind::Repairing {
                    return logs.partitions.repairs.space.note_progress(now, stray.dir);
                }
                logs.partitions.repairs.space.note_freed(now, stray.dir);
                if stray.size.is_none_or(|size| size.segment_bytes == 0) {
                    strays.due.retain(|id| *id != stray.id);
                }
            }
            Ending::Kept(obstacle) => {
                decision!(
                    cx.out,
                    check.witnesses.subject(None),
                    "keeps a segment of a stray",
                    "its check has not found all records",
                    obstacle = obstacle.to_string()
                );
                let first = Kept {
                    segments: 0,
                    obstacle,
                    since: check.started_at,
                };
                strays.kept.entry(stray.id).or_insert(first).segments += 1;
            }
            Ending::Exhausted => {
                let (obstacle, since) = match strays.kept.remove(&stray.id) {
                    Some(kept) => (kept.obstacle, kept.since),
                    None => (Obstacle::Lacking(None), now),
                };
                let is_costly = obstacle.follows_key_search();
                let blocked = strays.back_off(now, stray.id, obstacle);
                if is_costly {
                    blocked.until = blocked.until.max(now + now.since(since) * KEY_SEARCH_PAUSE);
                }
            }
            Ending::Failed(cause) => {
                // Retention may pass the kept segments, while this one fails for ever.
                let blocked = strays.blocked.get(&stray.id);
                if blocked.is_some_and(|blocked| blocked.backoff >= BACKOFF_MAX) {
                    strays.kept.remove(&stray.id);
                }
                strays.back_off(now, stray.id, Obstacle::Failed(cause));
            }
        }
    }

    fn send_to_witness(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        broker: NodeId,
        request: PeerRequest,
    ) {
        let id = FetcherId::for_strays(broker);
        let registration = logs.image.brokers.get(&broker.0);
        let mut endpoints = registration.into_iter().flat_map(|known| &known.end_points);
        if let Some(endpoint) = endpoints.find(|endpoint| endpoint.name.as_str() == self.listener) {
            self.peers
                .set_address(cx, id, &endpoint.host, endpoint.port);
        }
        self.strays.request += 1;
        let waiter = InFlight::Stray(self.strays.request);
        self.peers
            .send(cx, id, request, self.socket_timeout, waiter);
    }

    fn delete_requested(&self, cx: &mut Cx, logs: &mut LocalLogs) {
        let Some(ids) = logs.config.trialog_stray_delete() else {
            return;
        };
        let (ids, epoch) = (decode_stray_ids(ids), logs.image.broker_epoch(self.node));
        let requested = logs.store.strays().filter(|stray| {
            let is_named = ids.contains(deletion_id(epoch, stray).as_str());
            mutate!(cx.mutants, Mutant::DeleteUnrequestedStray => let is_named = true);
            self.strays.needs_operator(stray) && is_named
        });
        let requested = requested.map(|stray| {
            let is_repair = stray.kind == StrayKind::Repairing;
            (stray.id, stray.partition.filter(|_| is_repair))
        });
        for (id, repair) in Vec::from_iter(requested) {
            if let Some((topic_id, index)) = repair {
                logs.store.abandon_repair(cx, topic_id, index);
            }
            logs.store
                .delete_stray(cx, id, "an operator has requested that");
        }
    }
}

/// Ends the repairs of the replicas that were reassigned while this broker was down.
fn abandon_repairs(cx: &mut Cx, logs: &mut LocalLogs, node: NodeId) {
    let unfinished = logs
        .store
        .strays()
        .filter(|stray| stray.kind == StrayKind::Repairing);
    for (topic_id, index) in Vec::from_iter(unfinished.filter_map(|stray| stray.partition)) {
        let state = logs.image.topics.partition(topic_id, index.0);
        // An incomplete log in a failed directory still needs its marker.
        if state.is_some_and(|state| !state.replicas.contains(&node.0))
            && logs.store.find(topic_id, index).is_none()
            && !logs.store.has_failed_directory()
        {
            logs.store.abandon_repair(cx, topic_id, index);
        }
    }
}

fn short_directories(store: &LogStore) -> BTreeSet<usize> {
    let mut stray_bytes: BTreeMap<usize, u64> = BTreeMap::new();
    for stray in store.strays() {
        let bytes = stray_bytes.entry(stray.dir).or_default();
        *bytes = bytes.saturating_add(stray.size.map_or(0, |size| size.bytes));
    }
    let is_short = |(dir, bytes): &(usize, u64)| {
        store.is_full(*dir)
            || known_usage(store, *dir).is_some_and(|usage| {
                *bytes >= usage.total_bytes / NEGLIGIBLE_DIVISOR
                    && usage.usable_bytes.saturating_sub(*bytes) < usage.total_bytes / FREE_DIVISOR
            })
    };
    stray_bytes
        .into_iter()
        .filter(is_short)
        .map(|(dir, _)| dir)
        .collect()
}
