//! Reports the log directory of each replica where the metadata differs, above all that a replica is lost (KIP-858).
//!
//! Only `availability` decides that.
//!
//! A repair or a move takes its irreversible step only when the metadata shows what the broker has reported last.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::{decision, mutate};
use trialog_extension::message::free_space_report;
use trialog_metadata::{Image, Partition};
use trialog_partition::LocalLogs;
use trialog_partition::repair::Repair;
use trialog_wire::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use trialog_wire::ids::{LogId, NodeId, Uuid};
use trialog_wire::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, ErrorCode};

use super::availability::{Availability, Reason, Replica, Stay, availability};
use super::disk_space::DiskSpace;
use super::healing_targets::HealingTargets;
use super::repair;
use crate::instrumentation::Mutant;

/// The most partitions in one request.
const CHUNK: usize = 1_000;
/// The pause between requests.
const INTERVAL: Duration = Duration::from_millis(100);
/// The pause before a report is repeated: of free space, or one that waits for an eligible leader replica.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct DirectoryReports {
    /// The logs to compare with the metadata.
    due: BTreeSet<LogId>,
    /// Lost replicas that the controller gives up only while an eligible leader replica can take over.
    to_repeat: BTreeSet<LogId>,
    /// The logs of the request in flight.
    in_flight: BTreeSet<LogId>,
    /// The directories that were reported and are not in the metadata yet. The controller may still apply such a report.
    unconfirmed: BTreeMap<LogId, Uuid>,
    /// Why each lost replica is lost, as of its last review.
    reasons: BTreeMap<LogId, Reason>,
    stays: BTreeMap<LogId, Stay>,
    /// The request in flight reports free space.
    is_reporting_space: bool,
    next_at: Instant,
    disk_space: DiskSpace,
    pub healing_targets: HealingTargets,
}

impl DirectoryReports {
    pub(super) fn new(log_dirs: usize) -> DirectoryReports {
        DirectoryReports {
            due: BTreeSet::new(),
            to_repeat: BTreeSet::new(),
            in_flight: BTreeSet::new(),
            unconfirmed: BTreeMap::new(),
            reasons: BTreeMap::new(),
            stays: BTreeMap::new(),
            is_reporting_space: false,
            next_at: Instant(0),
            disk_space: DiskSpace::new(log_dirs),
            healing_targets: HealingTargets::new(log_dirs),
        }
    }

    /// A log has opened, failed or caught up, or its metadata has changed.
    pub fn review(&mut self, log: LogId) {
        self.due.insert(log);
    }

    /// Reviews all replicas if the free space requires it. True if a directory is full, or was until now.
    pub(super) fn watch_disk_space(&mut self, cx: &mut Cx, logs: &LocalLogs) -> bool {
        let was_full = self.disk_space.is_any_full();
        if self.disk_space.needs_review(cx, logs) {
            cx.wake(Trigger::Broker);
            self.due
                .extend(logs.partitions.iter().map(|partition| partition.log));
        }
        was_full || self.disk_space.is_any_full()
    }

    pub(super) fn next_disk_review(&self, image: &Image) -> Option<Instant> {
        self.disk_space.next_review(image)
    }

    /// When the next request is due. An unregistered broker sends none, because it would be rejected.
    pub(super) fn next_deadline(&self, image: &Image, node: NodeId) -> Option<Instant> {
        let can_send =
            self.in_flight.is_empty() && !self.is_reporting_space && image.broker_epoch(node) >= 0;
        match self.due.is_empty() {
            false => can_send.then_some(self.next_at),
            true => {
                let repeats =
                    !self.to_repeat.is_empty() || self.healing_targets.with_space().is_some();
                let repeat = repeats.then(|| self.next_at + REPEAT_INTERVAL);
                let review = self.stays.values().filter_map(Stay::end).min();
                let review = review.map(|at| at.max(self.next_at));
                repeat.into_iter().chain(review).min().filter(|_| can_send)
            }
        }
    }

    /// The request to send now, if any. [`DirectoryReports::on_response`] must follow.
    pub(super) fn next_request(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
    ) -> Option<AssignReplicasToDirsRequest> {
        let node = NodeId(logs.config.node_id());
        if self.next_deadline(logs.image, node)? > cx.now.mono {
            return None;
        }
        if self.due.is_empty() {
            self.due.append(&mut self.to_repeat);
        }
        for (log, stay) in &mut self.stays {
            if stay.expire(cx.now.mono) {
                self.due.insert(*log);
            }
        }
        let mut assignments = Vec::new();
        for _ in 0..CHUNK {
            let Some(log) = self.due.pop_first() else {
                break;
            };
            let Some(assignment) = self.reconcile(cx, logs, node, log) else {
                continue;
            };
            self.in_flight.insert(log);
            assignments.push(assignment);
        }
        request(logs.image, node, assignments).or_else(|| self.report_space(logs.image, node))
    }

    /// A directory without replicas means that self-healing may use this broker again.
    fn report_space(&mut self, image: &Image, node: NodeId) -> Option<AssignReplicasToDirsRequest> {
        let directory = free_space_report(self.healing_targets.with_space()?);
        self.is_reporting_space = true;
        Some(AssignReplicasToDirsRequest {
            broker_id: node.0,
            broker_epoch: image.broker_epoch(node),
            directories: vec![directory],
            ..Default::default()
        })
    }

    /// Returns the directory to report for a log, with its topic and partition. If the metadata is
    /// right, it takes the steps of a repair or a move that have waited for that.
    fn reconcile(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        node: NodeId,
        log: LogId,
    ) -> Option<(Uuid, Uuid, i32)> {
        let Some(partition) = logs.partitions.of(log) else {
            self.unconfirmed.remove(&log);
            self.reasons.remove(&log);
            self.stays.remove(&log);
            return None;
        };
        let (topic, index) = (partition.topic_id, partition.index.0);
        let known = logs.image.topics.partition(topic, index)?;
        let assigned = known.directory(node)?;
        let unconfirmed = self.unconfirmed.get(&log).copied();
        let is_newly_confirmed = unconfirmed == Some(assigned);
        if unconfirmed.is_some_and(|id| id == assigned || !is_online(logs, id)) {
            self.unconfirmed.remove(&log);
        }
        repair::accept_needed_holes(cx, logs, log, known);
        let actual = self.location(cx, logs, log, known, assigned)?;
        mutate!(cx.mutants, Mutant::RepairLastCopy
            if actual == Uuid::LOST
                && logs.view(log).is_ok_and(|view| view.health.is_damaged())
                && !logs.repair_of(log, known).is_some_and(Repair::replaces_log) => {
            logs.store.start_repair(cx, log, known.leader);
            return None;
        });
        if let Some(reported) = self.correction(log, known, assigned, actual) {
            return Some((reported, topic, index));
        }
        on_confirmed(cx, logs, log, known, assigned);
        // A Kafka controller elects by the directory that the replica had before the report, so it
        // needs a second one.
        let awaits_election = is_newly_confirmed
            && known.leader == NodeId::NONE
            && repair::is_counted_on(known, node);
        awaits_election.then_some((assigned, topic, index))
    }

    /// Records and returns the next report for a log; `None` if the metadata is right.
    fn correction(
        &mut self,
        log: LogId,
        known: &Partition,
        assigned: Uuid,
        actual: Uuid,
    ) -> Option<Uuid> {
        // An outdated report is repeated until the metadata shows it. Otherwise it could take
        // effect after the irreversible step.
        let unconfirmed = self.unconfirmed.get(&log).copied();
        let reported = (actual != assigned).then_some(actual).or(unconfirmed)?;
        if reported == Uuid::LOST && !known.elr.is_empty() {
            self.to_repeat.insert(log);
        }
        match reported {
            Uuid::LOST => self.unconfirmed.remove(&log),
            _ => self.unconfirmed.insert(log, reported),
        };
        if assigned == Uuid::LOST {
            self.disk_space.on_reported_online(log);
        }
        Some(reported)
    }

    /// The directory that the metadata should have for a log; `None` if there is nothing to report.
    fn location(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        log: LogId,
        known: &Partition,
        assigned: Uuid,
    ) -> Option<Uuid> {
        let replica = Replica::of(
            cx,
            logs,
            &self.disk_space,
            &self.healing_targets,
            log,
            known,
        )?;
        let view = logs.store.view(log)?;
        let current = logs.store.directory_id(view.dir);
        let mut stay = self.stays.get(&log).copied();
        let availability = availability(&replica, &mut stay, known, logs.image, cx.mutants);
        self.stays.extend(stay.map(|stay| (log, stay)));
        let location = match availability {
            Availability::Available => current,
            Availability::Moving(dir) => logs.store.directory_id(dir),
            Availability::Unavailable(_) => Some(Uuid::LOST),
            // The heartbeat misses a replica that was already assigned to its destination.
            Availability::DirectoryFailed => current.filter(|_| is_online(logs, assigned)),
            Availability::Irreplaceable | Availability::Undecided => None,
        }?;
        let subject = || Subject::partition(view.topic, view.partition);
        match availability {
            Availability::Unavailable(reason) => {
                if self.reasons.insert(log, reason) != Some(reason) {
                    decision!(
                        cx.out,
                        subject(),
                        "reports its replica as lost",
                        reason.describe(),
                        leader = known.leader,
                        isr = known.isr,
                        elr = known.elr
                    );
                }
            }
            Availability::DirectoryFailed
            | Availability::Irreplaceable
            | Availability::Undecided => {}
            Availability::Available | Availability::Moving(_) => {
                if let Some(reason) = self.reasons.remove(&log) {
                    decision!(
                        cx.out,
                        subject(),
                        "reports its replica as available",
                        "its fault has ended, or the partition cannot spare it",
                        was_lost_because = reason.describe(),
                        leader = known.leader,
                        isr = known.isr
                    );
                }
            }
        }
        Some(location)
    }

    /// Takes the controller's response; `None` if the request failed. An error for a single partition is not retried.
    pub(super) fn on_response(
        &mut self,
        now: Instant,
        response: Option<AssignReplicasToDirsResponse>,
    ) {
        self.is_reporting_space = false;
        let reported = std::mem::take(&mut self.in_flight);
        if response.is_none_or(|response| response.error_code != ErrorCode::NONE) {
            self.due.extend(reported);
        }
        self.next_at = now + INTERVAL;
    }
}

/// The request for these directories, each with a topic and a partition; `None` if there are none.
pub(super) fn request(
    image: &Image,
    node: NodeId,
    assignments: impl IntoIterator<Item = (Uuid, Uuid, i32)>,
) -> Option<AssignReplicasToDirsRequest> {
    let mut directories: BTreeMap<Uuid, BTreeMap<Uuid, Vec<PartitionData>>> = BTreeMap::new();
    for (directory, topic, partition_index) in assignments.into_iter().take(CHUNK) {
        let topics = directories.entry(directory).or_default();
        topics.entry(topic).or_default().push(PartitionData {
            partition_index,
            ..Default::default()
        });
    }
    let topic = |(topic_id, partitions)| TopicData {
        topic_id,
        partitions,
        ..Default::default()
    };
    let directories = directories.into_iter().map(|(id, topics)| DirectoryData {
        id,
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    });
    (directories.len() > 0).then(|| AssignReplicasToDirsRequest {
        broker_id: node.0,
        broker_epoch: image.broker_epoch(node),
        directories: directories.collect(),
        ..Default::default()
    })
}

/// The metadata has the right directory for a log, and no report can change that.
fn on_confirmed(cx: &mut Cx, logs: &mut LocalLogs, log: LogId, known: &Partition, assigned: Uuid) {
    logs.store.remove_idle_futures(cx, log);
    if assigned == Uuid::LOST {
        repair::on_confirmed_lost(cx, logs, log, known);
    } else {
        repair::on_confirmed_available(cx, logs, log);
        logs.store.commit_move(cx, log);
    }
}

fn is_online(logs: &LocalLogs, directory: Uuid) -> bool {
    let dir = logs.store.directory_of(directory);
    dir.is_some_and(|dir| logs.store.directory_online(dir))
}
