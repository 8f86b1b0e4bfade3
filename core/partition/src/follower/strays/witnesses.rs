//! Decides from the metadata which replicas must have a stray's records, and builds the requests to them.

use std::ops::Range;

use trialog_base::config::{LogConfig, topic_key};
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_log::{Stray, StrayKind};
use trialog_metadata::Resource;
use trialog_wire::describe_log_dirs_request::DescribableLogDirTopic;
use trialog_wire::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, Uuid};
use trialog_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::{DescribeLogDirsRequest, FetchRequest, ListOffsetsRequest, Str};

use super::Obstacle;
use super::proof::{Compaction, Rules};
use crate::LocalLogs;
use crate::follower::requests::EARLIEST;
use crate::instrumentation::Mutant;

const FETCH_BYTES: i32 = 1 << 20;
/// A broker needs this time to load records from the object store.
const FETCH_WAIT_MS: i32 = 200;

/// The replicas that must have a stray's records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Witnesses {
    /// The leader comes first.
    pub brokers: Vec<NodeId>,
    pub leader_epoch: LeaderEpoch,
    topic: Str,
    topic_id: Uuid,
    index: PartitionIndex,
    /// That of this broker.
    broker_epoch: i64,
}

impl Witnesses {
    /// The subject of a decision about the stray, or about some of its offsets.
    pub fn subject(&self, offsets: Option<Range<Offset>>) -> Subject {
        Subject::Partition(format!("{}-{}", self.topic, self.index), offsets)
    }

    /// A full ISR or, for an unfinished repair, an ISR with `min.insync.replicas` other members.
    pub fn of(cx: &mut Cx, logs: &LocalLogs, stray: &Stray) -> Result<Witnesses, Obstacle> {
        let (topic_id, index) = stray.partition.ok_or(Obstacle::UnknownTopic)?;
        let topics = &logs.image.topics;
        let known = topics
            .by_id(topic_id)
            .zip(topics.partition(topic_id, index.0));
        let (topic, state) = known.ok_or(Obstacle::UnknownTopic)?;
        if state.replicas == [logs.config.node_id()] {
            return Err(Obstacle::OnlyReplica);
        }
        let mut isr = state.isr.clone();
        let required = if stray.kind == StrayKind::Repairing {
            isr.retain(|id| *id != logs.config.node_id());
            let overrides = logs.image.config(&Resource::topic(topic.name.clone()));
            logs.config
                .topic_value(topic_key::MIN_INSYNC_REPLICAS, overrides) as usize
        } else {
            state
                .replicas
                .len()
                .saturating_sub(state.adding_replicas.len())
        };
        mutate!(cx.mutants, Mutant::DeleteStrayWithShortIsr => let required = 1);
        if isr.len() < required || !isr.contains(&state.leader.0) {
            return Err(Obstacle::ShortIsr { required });
        }
        isr.sort_by_key(|id| (*id != state.leader.0, *id));
        Ok(Witnesses {
            brokers: isr.into_iter().map(NodeId).collect(),
            leader_epoch: state.leader_epoch,
            topic: topic.name.clone(),
            topic_id,
            index,
            broker_epoch: logs.image.broker_epoch(NodeId(logs.config.node_id())),
        })
    }

    /// The witnesses may also lack records because a last replica has lost segments. So their log
    /// start excuses only what the topic's retention explains.
    pub fn rules(&self, cx: &Cx, logs: &LocalLogs) -> Rules {
        let overrides = logs.image.config(&Resource::topic(self.topic.clone()));
        let properties = LogConfig::resolve(logs.config, overrides);
        let compaction = match self.brokers.len() {
            _ if !properties.compact => Compaction::Off,
            1 => Compaction::OneWitness,
            _ => Compaction::On {
                protected_after_ms: match properties.min_compaction_lag_ms {
                    0 => i64::MAX,
                    lag_ms => cx.expiry.cutoff_ms(lag_ms),
                },
                tombstones_before_ms: cx.expiry.cutoff_ms(properties.delete_retention_ms),
            },
        };
        let expired_before_ms = if properties.delete && properties.retention_ms >= 0 {
            cx.expiry.cutoff_ms(properties.retention_ms)
        } else {
            i64::MIN
        };
        let retention_bytes = u64::try_from(properties.retention_bytes).ok();
        Rules {
            compaction,
            expired_before_ms,
            counts_from_arrival: properties.retention_from_arrival,
            retention_bytes: retention_bytes.filter(|_| properties.delete),
        }
    }

    /// A consumer's fetch. With `last_epoch`, only the check for divergence matters (KIP-595).
    ///
    /// The broker epoch, which no client's configuration can set, claims the exemption from quotas.
    pub fn fetch(&self, offset: Offset, last_epoch: Option<LeaderEpoch>) -> FetchRequest {
        let max_bytes = if last_epoch.is_some() { 1 } else { FETCH_BYTES };
        let partition = FetchPartition {
            partition: self.index.0,
            current_leader_epoch: self.leader_epoch.0,
            fetch_offset: offset.0,
            last_fetched_epoch: last_epoch.unwrap_or(LeaderEpoch::NONE).0,
            partition_max_bytes: max_bytes,
            ..Default::default()
        };
        FetchRequest {
            max_wait_ms: if last_epoch.is_some() {
                0
            } else {
                FETCH_WAIT_MS
            },
            replica_state: ReplicaState {
                replica_epoch: self.broker_epoch,
                ..Default::default()
            },
            min_bytes: 1,
            max_bytes,
            topics: vec![FetchTopic {
                topic_id: self.topic_id,
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// The request for the size of the leader's log.
    pub fn describe_log(&self) -> DescribeLogDirsRequest {
        let topic = DescribableLogDirTopic {
            topic: self.topic.clone(),
            partitions: vec![self.index.0],
            ..Default::default()
        };
        DescribeLogDirsRequest {
            topics: Some(vec![topic]),
            ..Default::default()
        }
    }

    /// The request for the leader's log start offset.
    pub fn list_start(&self) -> ListOffsetsRequest {
        let partition = ListOffsetsPartition {
            partition_index: self.index.0,
            current_leader_epoch: self.leader_epoch.0,
            timestamp: EARLIEST,
            ..Default::default()
        };
        ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic {
                name: self.topic.clone(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        }
    }
}
