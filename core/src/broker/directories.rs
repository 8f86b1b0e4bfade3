//! Reports the log directory of each replica where the metadata differs, above all that a replica is lost (KIP-858).
//!
//! The only replica of a partition is never reported as lost, because no other broker could lead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::disk_space::DiskSpace;
use crate::ids::{LogId, NodeId, Uuid};
use crate::io::Cx;
use crate::metadata::Image;
use crate::partition::LocalLogs;
use crate::time::Instant;
use crate::wire::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use crate::wire::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, ErrorCode};

/// The most partitions in one request.
const CHUNK: usize = 1_000;
/// The pause between requests.
const INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct DirectoryReports {
    /// The logs to compare with the metadata.
    due: BTreeSet<LogId>,
    /// The logs of the request in flight.
    in_flight: BTreeSet<LogId>,
    next_at: Instant,
    disk_space: DiskSpace,
}

impl DirectoryReports {
    pub(super) fn new(log_dirs: usize) -> DirectoryReports {
        DirectoryReports {
            due: BTreeSet::new(),
            in_flight: BTreeSet::new(),
            next_at: Instant(0),
            disk_space: DiskSpace::new(log_dirs),
        }
    }

    /// A log has opened or failed, or its metadata has changed.
    pub fn review(&mut self, log: LogId) {
        self.due.insert(log);
    }

    /// Reviews all replicas if the free space requires it. True if a directory is full, or was until now.
    pub(super) fn watch_disk_space(&mut self, cx: &mut Cx, logs: &LocalLogs) -> bool {
        let was_full = self.disk_space.is_any_full();
        if self.disk_space.needs_review(cx, logs) {
            self.due
                .extend(logs.partitions.iter().map(|partition| partition.log));
        }
        was_full || self.disk_space.is_any_full()
    }

    /// When the next request is due. An unregistered broker sends none, because it would be rejected.
    pub(super) fn next_deadline(&self, image: &Image, node: NodeId) -> Option<Instant> {
        let can_send =
            !self.due.is_empty() && self.in_flight.is_empty() && image.broker_epoch(node) >= 0;
        can_send.then_some(self.next_at)
    }

    /// The request to send now, if any. [`DirectoryReports::on_response`] must follow.
    pub(super) fn next_request(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
    ) -> Option<AssignReplicasToDirsRequest> {
        let node = NodeId(logs.config.node_id());
        if self.next_deadline(logs.image, node)? > cx.now.mono {
            return None;
        }
        let mut directories: BTreeMap<Uuid, BTreeMap<Uuid, Vec<PartitionData>>> = BTreeMap::new();
        for _ in 0..CHUNK {
            let Some(log) = self.due.pop_first() else {
                break;
            };
            let Some((directory, topic, index)) = self.correction(cx, logs, node, log) else {
                continue;
            };
            self.in_flight.insert(log);
            let topics = directories.entry(directory).or_default();
            topics.entry(topic).or_default().push(PartitionData {
                partition_index: index,
                ..Default::default()
            });
        }
        if directories.is_empty() {
            return None;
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
        Some(AssignReplicasToDirsRequest {
            broker_id: node.0,
            broker_epoch: logs.image.broker_epoch(node),
            directories: directories.collect(),
            ..Default::default()
        })
    }

    /// The directory to report for a log, with its topic and partition; `None` if the metadata is right.
    fn correction(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        node: NodeId,
        log: LogId,
    ) -> Option<(Uuid, Uuid, i32)> {
        let partition = logs.partitions.of(log)?;
        let (topic, index) = (partition.topic_id, partition.index.0);
        let known = logs.image.topics.partition(topic, index)?;
        let view = logs.store.view(log)?;
        // The heartbeat reports a failed directory.
        if !logs.store.directory_online(view.dir) {
            return None;
        }
        let actual = match (view.offline, view.online) {
            (Some(_), _) => Uuid::LOST,
            // Under an old metadata.version a broker registers no directories, and the controller would take any for lost.
            (None, _) if logs.image.brokers.get(&node.0)?.log_dirs.is_empty() => {
                return None;
            }
            (None, _)
                if logs.store.is_full(view.dir)
                    && self.disk_space.should_go_offline(
                        cx,
                        logs,
                        log,
                        &partition.topic,
                        known,
                    ) =>
            {
                Uuid::LOST
            }
            (None, true) => logs.store.directory_id(view.dir)?,
            // It is being opened.
            (None, false) => return None,
        };
        if actual == Uuid::LOST && known.replicas.len() < 2 {
            return None;
        }
        let assigned = known
            .directory(node)
            .filter(|assigned| *assigned != actual)?;
        if assigned == Uuid::LOST {
            self.disk_space.on_reported_online(log);
        }
        Some((actual, topic, index))
    }

    /// Takes the controller's response; `None` if the request failed. An error for a single partition is not retried.
    pub(super) fn on_response(
        &mut self,
        now: Instant,
        response: Option<AssignReplicasToDirsResponse>,
    ) {
        let reported = std::mem::take(&mut self.in_flight);
        if response.is_none_or(|response| response.error_code != ErrorCode::NONE) {
            self.due.extend(reported);
        }
        self.next_at = now + INTERVAL;
    }
}
