//! Reads and writes that a broker must reject (KIP-227, KIP-320, KIP-903).

use bytes::Bytes;
use trialog_base::config::tiering;
use trialog_metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, Topic};
use trialog_partition::Partition;
use trialog_sim_base::message;
use trialog_sim_base::records::{self, Outgoing, RecordId};
use trialog_wire::ids::PartitionIndex;
use trialog_wire::wire::ErrorCode;
use trialog_wire::wire::batch::Compression;

use super::{Builder, Probe, TIMEOUT_MS, Target, UNKNOWN_NODE, UNKNOWN_PARTITION};

pub(super) const BUILDERS: &[Builder] = &[
    misdirected_read,
    misdirected_read,
    misdirected_read,
    misdirected_write,
    invalid_fetch,
    invalid_fetch,
    invalid_produce,
];

/// A partition and leader epoch that the broker does not lead.
struct Misdirected<'a> {
    topic: &'a Topic,
    index: i32,
    epoch: i32,
    case: &'static str,
    code: ErrorCode,
}

/// `has_epoch`: whether the request can carry a leader epoch.
fn misdirected<'a>(target: &mut Target<'a>, has_epoch: bool) -> Option<Misdirected<'a>> {
    let (topic, index, state) = target.partition(target.node.image(), |_| true)?;
    let is_replica = state.replicas.contains(&target.id);
    let is_open = target
        .node
        .partitions()
        .find(topic.id, PartitionIndex(index))
        .is_some_and(Partition::is_open);
    let epoch = state.leader_epoch.0;
    let (index, epoch, case, code) = match target.below(3) {
        0 if is_open && has_epoch && epoch > 0 => (
            index,
            epoch - 1,
            "a stale leader epoch",
            ErrorCode::FENCED_LEADER_EPOCH,
        ),
        1 if is_open && has_epoch => (
            index,
            epoch + 1,
            "a future leader epoch",
            ErrorCode::UNKNOWN_LEADER_EPOCH,
        ),
        _ if state.leader.0 != target.id && is_open == is_replica => (
            index,
            epoch,
            "a broker that does not lead",
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ),
        _ => (
            UNKNOWN_PARTITION,
            epoch,
            "an unknown partition",
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ),
    };
    Some(Misdirected {
        topic,
        index,
        epoch,
        case,
        code,
    })
}

fn led_partition<'a>(target: &mut Target<'a>) -> Option<&'a Partition> {
    target.pick(
        target
            .node
            .partitions()
            .iter()
            .filter(|replica| replica.leads() && replica.is_open() && !replica.is_truncating()),
    )
}

fn misdirected_read(target: &mut Target<'_>) -> Option<Probe> {
    let Misdirected {
        topic,
        index,
        epoch,
        case,
        code,
    } = misdirected(target, true)?;
    Some(match target.below(3) {
        0 => {
            let partitions = vec![message!(list_offsets_request::ListOffsetsPartition {
                partition_index: index,
                current_leader_epoch: epoch,
                timestamp: -1
            })];
            let topics = vec![message!(list_offsets_request::ListOffsetsTopic {
                name: topic.name.clone(),
                partitions
            })];
            Probe::new(
                &message!(ListOffsetsRequest {
                    replica_id: -1,
                    topics
                }),
                case,
                code,
            )
        }
        1 => {
            let partitions = vec![message!(
                offset_for_leader_epoch_request::OffsetForLeaderPartition {
                    partition: index,
                    current_leader_epoch: epoch
                }
            )];
            let topics = vec![message!(
                offset_for_leader_epoch_request::OffsetForLeaderTopic {
                    topic: topic.name.clone(),
                    partitions
                }
            )];
            Probe::new(
                &message!(OffsetForLeaderEpochRequest {
                    replica_id: -1,
                    topics
                }),
                case,
                code,
            )
        }
        _ => {
            // A consumer may read from a follower (KIP-392), but another follower may not.
            let receiver = target.id;
            let followers = topic
                .partitions
                .get(&index)
                .into_iter()
                .flat_map(|state| state.replicas.clone())
                .filter(|id| *id != receiver);
            let replica_id = target
                .pick(followers.chain((code != ErrorCode::NOT_LEADER_OR_FOLLOWER).then_some(-1)))?;
            let partitions = vec![message!(fetch_request::FetchPartition {
                partition: index,
                current_leader_epoch: epoch
            })];
            let topics = vec![message!(fetch_request::FetchTopic {
                topic_id: topic.id,
                partitions
            })];
            let replica_state = message!(fetch_request::ReplicaState { replica_id });
            Probe::new(
                &message!(FetchRequest {
                    replica_state,
                    topics
                }),
                case,
                code,
            )
        }
    })
}

fn is_internal(topic: &str) -> bool {
    [OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC].contains(&topic)
}

fn misdirected_write(target: &mut Target<'_>) -> Option<Probe> {
    let Misdirected {
        topic,
        index,
        case,
        code,
        ..
    } = misdirected(target, false).filter(|wrong| {
        !is_internal(&wrong.topic.name) && wrong.topic.name != tiering::METADATA_TOPIC
    })?;
    let name = topic.name.clone();
    if index == UNKNOWN_PARTITION && target.below(2) == 0 {
        let topics = vec![message!(
            write_txn_markers_request::WritableTxnMarkerTopic {
                name,
                partition_indexes: vec![index]
            }
        )];
        let markers = vec![message!(write_txn_markers_request::WritableTxnMarker {
            topics
        })];
        return Some(Probe::new(
            &message!(WriteTxnMarkersRequest { markers }),
            case,
            code,
        ));
    }
    let partitions = vec![message!(delete_records_request::DeleteRecordsPartition {
        partition_index: index
    })];
    let topics = vec![message!(delete_records_request::DeleteRecordsTopic {
        name,
        partitions
    })];
    Some(Probe::new(
        &message!(DeleteRecordsRequest {
            topics,
            timeout_ms: TIMEOUT_MS
        }),
        case,
        code,
    ))
}

fn invalid_fetch(target: &mut Target<'_>) -> Option<Probe> {
    let replica = led_partition(target)?;
    let mut request = message!(FetchRequest {});
    let mut fetch_offset = target.node.store().view(replica.log)?.end.0;
    let (case, code) = match target.below(4) {
        0 => {
            fetch_offset += 1;
            (
                "an offset beyond the log end",
                ErrorCode::OFFSET_OUT_OF_RANGE,
            )
        }
        1 => {
            (request.session_id, request.session_epoch) = (-7, 1);
            ("an unknown session", ErrorCode::FETCH_SESSION_ID_NOT_FOUND)
        }
        2 => {
            request.replica_state.replica_id = UNKNOWN_NODE;
            (
                "a follower that is no replica",
                ErrorCode::UNKNOWN_LEADER_EPOCH,
            )
        }
        _ => {
            let follower = replica
                .assignment()
                .replicas
                .iter()
                .find(|id| id.0 != target.id)?
                .0;
            request.replica_state.replica_id = follower;
            request.replica_state.replica_epoch =
                target.node.image().brokers.get(&follower)?.broker_epoch - 1;
            (
                "a follower's stale broker epoch",
                ErrorCode::NOT_LEADER_OR_FOLLOWER,
            )
        }
    };
    let partitions = vec![message!(fetch_request::FetchPartition {
        partition: replica.index.0,
        current_leader_epoch: replica.assignment().leader_epoch.0,
        fetch_offset
    })];
    request.topics = vec![message!(fetch_request::FetchTopic {
        topic_id: replica.topic_id,
        partitions
    })];
    Some(Probe::new(&request, case, code))
}

fn invalid_produce(target: &mut Target<'_>) -> Option<Probe> {
    let replica = led_partition(target)?;
    let record = Outgoing {
        id: RecordId {
            producer: u32::MAX,
            nth: 1,
        },
        timestamp: 0,
        len: 1,
    };
    let mut batch = records::batch(&[record], None, Compression::None).to_vec();
    let (acks, case, code) = match target.below(2) {
        _ if is_internal(&replica.topic) => {
            (1, "an internal topic", ErrorCode::INVALID_TOPIC_EXCEPTION)
        }
        0 => (2, "acks=2", ErrorCode::INVALID_REQUIRED_ACKS),
        _ if target.node.image().is_importing(&replica.topic) => {
            (1, "a topic under import", ErrorCode::POLICY_VIOLATION)
        }
        _ => {
            // The last byte of the value, before the count of headers.
            *batch.iter_mut().nth_back(1)? ^= 1;
            // The size is checked first (Kafka's `UnifiedLog.analyzeAndValidateRecords`).
            let limit = target
                .node
                .store()
                .view(replica.log)?
                .config
                .max_message_bytes;
            if batch.len() > limit as usize {
                (1, "a batch above the limit", ErrorCode::MESSAGE_TOO_LARGE)
            } else {
                (1, "a wrong checksum", ErrorCode::CORRUPT_MESSAGE)
            }
        }
    };
    let partition_data = vec![message!(produce_request::PartitionProduceData {
        index: replica.index.0,
        records: Some(Bytes::from(batch))
    })];
    let topic_data = vec![message!(produce_request::TopicProduceData {
        topic_id: replica.topic_id,
        partition_data
    })];
    // The broker can lose the partition while a worker validates the batch.
    let lost = [
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::KAFKA_STORAGE_ERROR,
        ErrorCode::UNKNOWN_TOPIC_ID,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ];
    Some(
        Probe::new(
            &message!(ProduceRequest {
                acks,
                timeout_ms: TIMEOUT_MS,
                topic_data
            }),
            case,
            code,
        )
        .or(&lost),
    )
}
