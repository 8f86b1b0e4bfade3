//! A transactional producer that sends single requests in chosen versions, and returns their error codes.

use bytes::Bytes;
use trialog_wire::ids::{ProducerId, Uuid};
use trialog_wire::wire::batch::{
    ATTRIBUTE_TRANSACTIONAL, BatchOptions, RecordToWrite, encode_batch,
};
use trialog_wire::wire::{self, ErrorCode, Request, Str};

use crate::client::Client;
use crate::wait::until_some;

macro_rules! message {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        wire::$($path)::+ { $($field $(: $value)?,)* ..Default::default() }
    };
}

/// The errors after which a client sends the same request again.
const TRANSIENT: [ErrorCode; 5] = [
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::CONCURRENT_TRANSACTIONS,
    ErrorCode::NOT_ENOUGH_REPLICAS,
];

/// Sends a request in the core's codec, which has every version.
pub fn call<R: Request>(client: &mut Client, version: i16, request: &R) -> R::Response {
    let frame = wire::request_frame(version, 0, Some("tests".into()), request);
    let frame = frame.expect("a request that fits its version").to_bytes();
    client.send_frame(&frame).expect("an open connection");
    let frame = client.frame().expect("a response");
    wire::decode_response::<R>(frame, version)
        .expect("a valid response")
        .1
}

/// Repeats a request while its error is transient.
fn settle<R: Request>(
    client: &mut Client,
    version: i16,
    request: &R,
    error_of: impl Fn(&R::Response) -> ErrorCode,
) -> (ErrorCode, R::Response) {
    until_some(&format!("{:?} has a lasting result", R::API), || {
        let response = call(client, version, request);
        let error = error_of(&response);
        (!TRANSIENT.contains(&error)).then_some((error, response))
    })
}

/// Connects to the coordinator of a group (0) or of a transactional id (1).
fn coordinator(client: &mut Client, key_type: i8, key: &Str) -> Client {
    let key = key.clone();
    let request = message!(FindCoordinatorRequest { key_type, key });
    let (error, found) = settle(client, 3, &request, |response| response.error_code);
    assert_eq!(error, ErrorCode::NONE);
    Client::connect(&format!("{}:{}", found.host, found.port)).expect("the coordinator")
}

/// A producer for one topic. Its group has the name of its transactional id.
pub struct Transactional {
    /// The producer id and epoch that its requests carry.
    pub producer: (i64, i16),
    /// The `transaction.timeout.ms` for InitProducerId.
    pub timeout_ms: i32,
    id: Str,
    topic: (Str, Uuid),
    coordinator: Client,
    /// The broker that gets its records and offsets.
    broker: Client,
}

impl Transactional {
    /// `broker` must lead the partitions that it writes to.
    pub fn connect(broker: &str, id: &str, topic: &str) -> Transactional {
        let mut broker = Client::connect(broker).expect("the broker");
        let id = Str::from(id.to_owned());
        let topics = broker.metadata().expect("metadata").topics;
        let mut topics = topics.iter();
        let known = topics.find(|known| {
            known
                .name
                .as_ref()
                .is_some_and(|name| name.as_str() == topic)
        });
        let topic_id = Uuid(known.expect("the topic").topic_id.into_bytes());
        Transactional {
            producer: (-1, -1),
            timeout_ms: 900_000,
            coordinator: coordinator(&mut broker, 1, &id),
            topic: (topic.to_owned().into(), topic_id),
            id,
            broker,
        }
    }

    /// InitProducerId. With `continues`, it names the current id and epoch.
    pub fn init(&mut self, version: i16, continues: bool) -> ErrorCode {
        let (producer_id, producer_epoch) = if continues { self.producer } else { (-1, -1) };
        let request = message!(InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: self.timeout_ms,
            producer_id,
            producer_epoch
        });
        let (error, response) = settle(&mut self.coordinator, version, &request, |r| r.error_code);
        if error == ErrorCode::NONE {
            self.producer = (response.producer_id, response.producer_epoch);
        }
        error
    }

    /// AddPartitionsToTxn. Versions 4 and 5 are those of brokers, and only they can verify.
    pub fn add_partition(&mut self, version: i16, index: i32, verify_only: bool) -> ErrorCode {
        let topics = vec![message!(
            add_partitions_to_txn_request::AddPartitionsToTxnTopic {
                name: self.topic.0.clone(),
                partitions: vec![index]
            }
        )];
        let request = match version {
            ..4 => message!(AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: self.id.clone(),
                v3_and_below_producer_id: self.producer.0,
                v3_and_below_producer_epoch: self.producer.1,
                v3_and_below_topics: topics
            }),
            _ => message!(AddPartitionsToTxnRequest {
                transactions: vec![message!(
                    add_partitions_to_txn_request::AddPartitionsToTxnTransaction {
                        transactional_id: self.id.clone(),
                        producer_id: self.producer.0,
                        producer_epoch: self.producer.1,
                        verify_only,
                        topics
                    }
                )]
            }),
        };
        let error_of = |response: &wire::AddPartitionsToTxnResponse| {
            let topics = match response.results_by_transaction.first() {
                Some(result) => &result.topic_results,
                None => &response.results_by_topic_v3_and_below,
            };
            topics[0].results_by_partition[0].partition_error_code
        };
        settle(&mut self.coordinator, version, &request, error_of).0
    }

    /// Produces one record.
    pub fn produce(&mut self, version: i16, index: i32, sequence: i32, value: &str) -> ErrorCode {
        let options = BatchOptions {
            attributes: ATTRIBUTE_TRANSACTIONAL,
            producer_id: ProducerId(self.producer.0),
            producer_epoch: self.producer.1,
            base_sequence: sequence,
        };
        let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970");
        let record = RecordToWrite {
            timestamp: now.as_millis() as i64,
            value: Some(Bytes::from(value.to_owned())),
            ..Default::default()
        };
        let partition_data = vec![message!(produce_request::PartitionProduceData {
            index,
            records: Some(encode_batch(options, &[record]))
        })];
        let topic_data = vec![message!(produce_request::TopicProduceData {
            name: self.topic.0.clone(),
            topic_id: self.topic.1,
            partition_data
        })];
        let request = message!(ProduceRequest {
            transactional_id: Some(self.id.clone()),
            acks: -1,
            timeout_ms: 30_000,
            topic_data
        });
        let error_of = |r: &wire::ProduceResponse| r.responses[0].partition_responses[0].error_code;
        settle(&mut self.broker, version, &request, error_of).0
    }

    /// AddOffsetsToTxn.
    pub fn add_offsets(&mut self, version: i16) -> ErrorCode {
        let request = message!(AddOffsetsToTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            group_id: self.id.clone()
        });
        settle(&mut self.coordinator, version, &request, |r| r.error_code).0
    }

    /// TxnOffsetCommit for partition 0. A `generation` of 0 or more comes with a member id that the group does not have.
    pub fn commit_offset(&mut self, version: i16, offset: i64, generation: i32) -> ErrorCode {
        let partition = message!(txn_offset_commit_request::TxnOffsetCommitRequestPartition {
            committed_offset: offset
        });
        let topics = vec![message!(
            txn_offset_commit_request::TxnOffsetCommitRequestTopic {
                name: self.topic.0.clone(),
                topic_id: self.topic.1,
                partitions: vec![partition]
            }
        )];
        let request = message!(TxnOffsetCommitRequest {
            transactional_id: self.id.clone(),
            group_id: self.id.clone(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            generation_id_or_member_epoch: generation,
            member_id: if generation < 0 { "" } else { "stranger" }.into(),
            topics
        });
        let error_of = |r: &wire::TxnOffsetCommitResponse| r.topics[0].partitions[0].error_code;
        settle(&mut self.broker, version, &request, error_of).0
    }

    /// The stable offset of partition 0, which is -1 if there is none. Creates the offsets topic.
    pub fn stable_offset(&mut self) -> Result<i64, ErrorCode> {
        let topics = Some(vec![message!(
            offset_fetch_request::OffsetFetchRequestTopic {
                name: self.topic.0.clone(),
                partition_indexes: vec![0]
            }
        )]);
        let request = message!(OffsetFetchRequest {
            group_id: self.id.clone(),
            topics,
            require_stable: true
        });
        let mut group = coordinator(&mut self.broker, 0, &self.id);
        let (_, response) = settle(&mut group, 7, &request, |r| r.error_code);
        let partition = &response.topics[0].partitions[0];
        match partition.error_code {
            ErrorCode::NONE => Ok(partition.committed_offset),
            error => Err(error),
        }
    }

    /// EndTxn. It does not wait for the markers.
    pub fn end(&mut self, version: i16, committed: bool) -> ErrorCode {
        let request = message!(EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            committed
        });
        let (error, response) = settle(&mut self.coordinator, version, &request, |r| r.error_code);
        if error == ErrorCode::NONE && version >= 5 {
            self.producer = (response.producer_id, response.producer_epoch);
        }
        error
    }

    /// The coordinator's state once no markers are pending.
    pub fn describe(&mut self) -> wire::describe_transactions_response::TransactionState {
        let request = message!(DescribeTransactionsRequest {
            transactional_ids: vec![self.id.clone()]
        });
        let error_of = |response: &wire::DescribeTransactionsResponse| {
            let state = &response.transaction_states[0];
            match state.transaction_state.starts_with("Prepare") {
                true => ErrorCode::CONCURRENT_TRANSACTIONS,
                false => state.error_code,
            }
        };
        let (_, mut response) = settle(&mut self.coordinator, 0, &request, error_of);
        response.transaction_states.remove(0)
    }
}
