//! Cases for partitions and transactions. The producer id of the cases is unknown, so no case changes a transaction.

use bytes::Bytes;
use trialog_wire::ids::ProducerId;
use trialog_wire::wire::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use trialog_wire::wire::batch::{
    ATTRIBUTE_TRANSACTIONAL, BatchOptions, RecordToWrite, encode_batch,
};
use trialog_wire::wire::{FetchRequest, ProduceRequest};

use super::fixture::{Fixture, NAMES, PRESENT, each};
use super::{Cases, Listener};

const PRODUCER_ID: i64 = 999_999;

pub fn add(cases: &mut Cases) {
    partitions(cases);
    transactions(cases);
}

pub fn produce(
    fixture: &Fixture,
    topics: &[&'static str],
    transaction: Option<&'static str>,
) -> ProduceRequest {
    let mut options = BatchOptions::default();
    if transaction.is_some() {
        options.attributes = ATTRIBUTE_TRANSACTIONAL;
        (
            options.producer_id,
            options.producer_epoch,
            options.base_sequence,
        ) = (ProducerId(PRODUCER_ID), 0, 0);
    }
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970");
    let record = RecordToWrite {
        timestamp: now.as_millis() as i64,
        value: Some(Bytes::from_static(b"value")),
        ..Default::default()
    };
    let records = Some(encode_batch(options, &[record]));
    message!(ProduceRequest {
        transactional_id: transaction.map(Into::into),
        acks: -1,
        timeout_ms: 30_000,
        topic_data: each(topics, |name| message!(produce_request::TopicProduceData {
            topic_id: fixture.id(&name),
            name,
            partition_data: vec![message!(produce_request::PartitionProduceData {
                records: records.clone()
            })],
        })),
    })
}

fn fetch(fixture: &Fixture, version: i16, replica_id: i32) -> FetchRequest {
    let mut request = message!(FetchRequest {
        topics: each(&NAMES, |topic| message!(fetch_request::FetchTopic {
            topic_id: fixture.id(&topic),
            topic,
            partitions: vec![message!(fetch_request::FetchPartition {
                partition_max_bytes: 1000
            })],
        })),
    });
    match version {
        ..15 => request.replica_id = replica_id,
        _ => request.replica_state.replica_id = replica_id,
    }
    request
}

fn partitions(cases: &mut Cases) {
    cases
        .add("consumer", |fixture, version| fetch(fixture, version, -1))
        .on(Listener::Broker);
    cases
        .add("follower", |fixture, version| fetch(fixture, version, 7))
        .on(Listener::Broker);
    for (name, replica_id) in [("consumer", -1), ("debugging replica", -2)] {
        let topics = each(&NAMES, |name| {
            message!(list_offsets_request::ListOffsetsTopic {
                name,
                partitions: vec![message!(list_offsets_request::ListOffsetsPartition {
                    timestamp: -1
                })],
            })
        });
        cases.fixed(name, message!(ListOffsetsRequest { replica_id, topics }));
    }
    let topics = each(&NAMES, |topic| {
        message!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
            topic,
            partitions: vec![Default::default()]
        })
    });
    cases.fixed("topics", message!(OffsetForLeaderEpochRequest { topics }));
    let topics = each(&NAMES, |name| {
        message!(delete_records_request::DeleteRecordsTopic {
            name,
            partitions: vec![Default::default()]
        })
    });
    cases.fixed(
        "topics",
        message!(DeleteRecordsRequest {
            topics,
            timeout_ms: 30_000
        }),
    );
    let topics = each(&NAMES, |name| {
        message!(describe_producers_request::TopicRequest {
            name,
            partition_indexes: vec![0]
        })
    });
    cases.fixed("topics", message!(DescribeProducersRequest { topics }));
    let topics = each(&NAMES, |topic| {
        message!(describe_log_dirs_request::DescribableLogDirTopic {
            topic,
            partitions: vec![0]
        })
    });
    cases.fixed(
        "topics",
        message!(DescribeLogDirsRequest {
            topics: Some(topics)
        }),
    );
    let topics = each(&NAMES[..1], |name| {
        message!(alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
            name,
            partitions: vec![0]
        })
    });
    let dirs = vec![message!(
        alter_replica_log_dirs_request::AlterReplicaLogDir {
            path: "/elsewhere".into(),
            topics
        }
    )];
    cases.fixed("topic", message!(AlterReplicaLogDirsRequest { dirs }));
    cases.add("topics", |fixture, _| produce(fixture, &NAMES, None));
}

pub fn transaction_topics(names: &[&'static str]) -> Vec<AddPartitionsToTxnTopic> {
    each(names, |name| {
        message!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name,
            partitions: vec![0]
        })
    })
}

fn transactions(cases: &mut Cases) {
    cases.fixed("all", message!(ListTransactionsRequest {}));
    cases.fixed(
        "ids",
        message!(DescribeTransactionsRequest {
            transactional_ids: each(&NAMES, |id| id)
        }),
    );
    for id in [None, Some("ok-new"), Some("no-new")] {
        let request = message!(InitProducerIdRequest {
            transactional_id: id.map(Into::into),
            transaction_timeout_ms: 60_000
        });
        cases.fixed(id.unwrap_or("idempotent"), request);
    }
    for id in PRESENT {
        cases.add(&format!("transaction {id}"), move |fixture, _| {
            produce(fixture, &NAMES, Some(id))
        });
        cases.fixed(
            id,
            message!(EndTxnRequest {
                transactional_id: id.into(),
                producer_id: PRODUCER_ID
            }),
        );
        for topics in [&NAMES[..1], &NAMES[..]] {
            let name = format!("{id} with {topics:?}");
            let of_client = message!(AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: id.into(),
                v3_and_below_producer_id: PRODUCER_ID,
                v3_and_below_topics: transaction_topics(topics),
            });
            cases.fixed(&name, of_client).versions(0..=3);
            let transactions = vec![message!(
                add_partitions_to_txn_request::AddPartitionsToTxnTransaction {
                    transactional_id: id.into(),
                    producer_id: PRODUCER_ID,
                    topics: transaction_topics(topics),
                }
            )];
            cases
                .fixed(&name, message!(AddPartitionsToTxnRequest { transactions }))
                .since(4);
        }
        for group in PRESENT {
            let name = format!("{id} with group {group}");
            cases.fixed(
                &name,
                message!(AddOffsetsToTxnRequest {
                    transactional_id: id.into(),
                    producer_id: PRODUCER_ID,
                    group_id: group.into()
                }),
            );
            cases.add(&name, move |fixture, _| {
                message!(TxnOffsetCommitRequest {
                    transactional_id: id.into(),
                    group_id: group.into(),
                    producer_id: PRODUCER_ID,
                    topics: each(&NAMES, |name| message!(
                        txn_offset_commit_request::TxnOffsetCommitRequestTopic {
                            topic_id: fixture.id(&name),
                            name,
                            partitions: vec![Default::default()],
                        }
                    )),
                })
            });
        }
    }
    let topics = each(&NAMES, |name| {
        message!(write_txn_markers_request::WritableTxnMarkerTopic {
            name,
            partition_indexes: vec![0]
        })
    });
    let markers = vec![message!(write_txn_markers_request::WritableTxnMarker {
        producer_id: PRODUCER_ID,
        topics
    })];
    cases.fixed("topics", message!(WriteTxnMarkersRequest { markers }));
}
