//! AssignReplicasToDirs: a broker reports the log directories of its replicas, or that a replica is lost. KIP-858.
//!
//! Owns the effect on the ISR: a replica that returns from a lost directory may be empty.
//!
//! A directory without topics changes no metadata, here as in Kafka. A broker sends one to report
//! that it has space for the replicas of self-healing again.

use trialog_base::collect::set_of;
use trialog_extension::message::reports_free_space;
use trialog_metadata::Partition;
use trialog_wire::assign_replicas_to_dirs_response::{DirectoryData, PartitionData, TopicData};
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, ErrorCode};

use super::changes::Leaving;
use super::{Controller, Outcome, VersionedRecord};

impl Controller {
    /// Records the directories of a broker's replicas. A broker that has lost a replica loses its leadership, and leaves its ISR.
    pub fn assign_directories(
        &mut self,
        request: &AssignReplicasToDirsRequest,
    ) -> Outcome<AssignReplicasToDirsResponse> {
        let sender = NodeId(request.broker_id);
        let epoch = self.broker_epoch(sender);
        let error_code = match () {
            () if !self.is_active() => ErrorCode::NOT_CONTROLLER,
            () if self.is_busy() => ErrorCode::REQUEST_TIMED_OUT,
            () if epoch < 0 || epoch != request.broker_epoch => ErrorCode::STALE_BROKER_EPOCH,
            () => ErrorCode::NONE,
        };
        let (mut records, mut directories) = (Vec::new(), Vec::new());
        let requested = request.directories.iter();
        for directory in requested.filter(|_| error_code == ErrorCode::NONE) {
            if reports_free_space(directory) {
                self.with_free_space.insert(sender.0);
            }
            let topics = directory.topics.iter().map(|topic| {
                let id = topic.topic_id;
                let partitions = topic.partitions.iter().map(|partition| {
                    let index = partition.partition_index;
                    let error_code = self.assign(sender, id, index, directory.id, &mut records);
                    PartitionData {
                        partition_index: index,
                        error_code,
                        ..Default::default()
                    }
                });
                TopicData {
                    topic_id: id,
                    partitions: partitions.collect(),
                    ..Default::default()
                }
            });
            directories.push(DirectoryData {
                id: directory.id,
                topics: topics.collect(),
                ..Default::default()
            });
        }
        let response = AssignReplicasToDirsResponse {
            error_code,
            directories,
            ..Default::default()
        };
        Outcome { records, response }
    }

    fn assign(
        &mut self,
        sender: NodeId,
        topic: Uuid,
        index: i32,
        directory: Uuid,
        records: &mut Vec<VersionedRecord>,
    ) -> ErrorCode {
        let Some(known) = self.image.topics.by_id(topic) else {
            return ErrorCode::UNKNOWN_TOPIC_ID;
        };
        let Some(partition) = known.partitions.get(&index) else {
            return ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        };
        let Some(before) = partition.directory(sender) else {
            return ErrorCode::NOT_LEADER_OR_FOLLOWER;
        };
        if before == directory {
            return ErrorCode::NONE;
        }
        let was_online = !before.names_directory() || self.has_directory(sender, before);
        let is_lost = !self.has_directory(sender, directory);
        let leaves = is_lost || !was_online;
        // An ELR member has all committed records too, and cannot rejoin the ISR through a leader that is offline.
        let has_successor =
            is_lost && (partition.elr.iter()).any(|id| self.can_lead(*id, partition));
        // No other replica has all committed records. This broker's new replica must not be mistaken for the complete one, nor may that one be
        // given up.
        if leaves && !has_successor && !others_are_in_sync(partition, sender) {
            return ErrorCode::INELIGIBLE_REPLICA;
        }
        let leaving = Leaving {
            brokers: set_of(leaves.then_some(sender.0)),
            unclean: leaves,
            ..Leaving::default()
        };
        let may_lead_now = !was_online && !is_lost && partition.leader == NodeId::NONE;
        if let Some(mut change) =
            self.with_directory(topic, partition, (sender, directory), &leaving)
        {
            (change.topic_id, change.partition_id) = (topic, index);
            records
                .extend(self.write_because("a replica has moved or is lost", vec![change.into()]));
        }
        if may_lead_now {
            self.elect();
        }
        ErrorCode::NONE
    }

    fn has_directory(&self, node: NodeId, directory: Uuid) -> bool {
        let broker = self.image.brokers.get(&node.0);
        broker.is_some_and(|broker| broker.log_dirs.contains(&directory))
    }
}

fn others_are_in_sync(partition: &Partition, node: NodeId) -> bool {
    !partition.isr.contains(&node.0) || partition.isr.len() > 1
}
