//! A client of the raw protocol on one blocking connection, over the public codec: independent of the codec under test.
//!
//! It hides no error: a response is returned as it is, and a missing one is an `io::Error`.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateTopicsRequest, FetchRequest, InitProducerIdRequest, ListOffsetsRequest, MetadataRequest,
    MetadataResponse, ProduceRequest, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::tls::Socket;
use crate::wait::Wait;

/// Versions that the tests speak where the version does not matter: the last ones that name topics by name.
pub const PRODUCE: i16 = 12;
/// See [`PRODUCE`].
pub const FETCH: i16 = 12;

/// One connection.
pub struct Client {
    stream: Socket,
    correlation: i32,
    id: &'static str,
}

/// The text of the public codec's own type.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn malformed(error: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

impl Client {
    /// Connects; every read waits up to 30 seconds.
    pub fn connect(bootstrap: &str) -> io::Result<Client> {
        Socket::connect(bootstrap, None).map(Client::over)
    }

    /// The same over TLS; see [`crate::tls::context`].
    pub fn connect_tls(bootstrap: &str, context: &trialog_tls::Context) -> io::Result<Client> {
        Socket::connect(bootstrap, Some(context)).map(Client::over)
    }

    /// Uses an open connection.
    pub fn over(stream: Socket) -> Client {
        Client {
            stream,
            correlation: 0,
            id: "trialog-tests",
        }
    }

    /// Sends this `client.id`.
    #[must_use]
    pub fn with_id(self, id: &'static str) -> Client {
        Client { id, ..self }
    }

    /// Connects as soon as the broker listens, for up to `timeout`.
    pub fn connect_within(bootstrap: &str, timeout: Duration) -> io::Result<Client> {
        Wait::within(timeout)
            .every_ms(10)
            .retry(|| Client::connect(bootstrap))
    }

    /// How long a read waits.
    pub fn timeout(&mut self, timeout: Duration) {
        self.stream()
            .set_read_timeout(Some(timeout))
            .expect("a positive time");
    }

    /// The connection itself, for bytes that no codec makes.
    pub fn stream(&mut self) -> &mut TcpStream {
        self.stream.tcp()
    }

    /// Sends a frame that is encoded already, also over TLS.
    pub fn send_frame(&mut self, frame: &[u8]) -> io::Result<()> {
        self.stream.write_all(frame)
    }

    /// Sends one request and returns its correlation id.
    pub fn send<R: Request>(&mut self, version: i16, body: &R) -> io::Result<i32> {
        self.send_as(version, version, body)
    }

    /// Sends a request of `version` in the form of `known`, for a version that the codec does not know and that looks like an older one.
    pub fn send_as<R: Request>(&mut self, version: i16, known: i16, body: &R) -> io::Result<i32> {
        self.correlation += 1;
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation)
            .with_client_id(Some(text(self.id)));
        let mut frame = BytesMut::new();
        frame.extend_from_slice(&[0; 4]);
        header
            .encode(&mut frame, R::header_version(known))
            .map_err(malformed)?;
        body.encode(&mut frame, known).map_err(malformed)?;
        let length = (frame.len() - 4) as u32;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        self.stream.write_all(&frame)?;
        Ok(self.correlation)
    }

    /// One frame, without its length.
    pub fn frame(&mut self) -> io::Result<Bytes> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut frame)?;
        Ok(frame.into())
    }

    /// Receives the response to the request that was sent with this correlation id and version.
    pub fn receive<R: Request>(
        &mut self,
        version: i16,
        correlation: i32,
    ) -> io::Result<R::Response> {
        let mut frame = self.frame()?;
        let header = ResponseHeader::decode(&mut frame, R::Response::header_version(version))
            .map_err(malformed)?;
        if header.correlation_id != correlation {
            return Err(malformed(format!(
                "answer {} where {correlation} was due",
                header.correlation_id
            )));
        }
        let response = R::Response::decode(&mut frame, version).map_err(malformed)?;
        if !frame.is_empty() {
            return Err(malformed(format!("{} bytes after the answer", frame.len())));
        }
        Ok(response)
    }

    /// Sends a request, and receives its response.
    pub fn call<R: Request>(&mut self, version: i16, body: &R) -> io::Result<R::Response> {
        let correlation = self.send(version, body)?;
        self.receive::<R>(version, correlation)
    }

    /// Every topic and broker.
    pub fn metadata(&mut self) -> io::Result<MetadataResponse> {
        self.call(12, &MetadataRequest::default().with_topics(None))
    }

    /// Whether the node lists itself as a broker and, with `all_open`, serves every partition that no other broker leads.
    pub fn serves(&mut self, all_open: bool) -> bool {
        self.timeout(Duration::from_secs(2));
        let request = MetadataRequest::default().with_topics((!all_open).then(Vec::new));
        let Ok(metadata) = self.call(12, &request) else {
            return false;
        };
        let port = self
            .stream()
            .peer_addr()
            .map_or(0, |address| address.port());
        let mut brokers = metadata.brokers.iter();
        let Some(this_broker) = brokers.find(|broker| broker.port == i32::from(port)) else {
            return false;
        };
        let due = metadata.topics.iter().flat_map(|topic| {
            let due = topic.partitions.iter();
            let due = due.filter(|partition| {
                let leader = partition.leader_id;
                leader == this_broker.node_id || leader.0 < 0
            });
            due.map(|partition| (topic.name.clone(), partition.partition_index))
        });
        let mut is_open = |(name, index): (Option<TopicName>, i32)| {
            let name = name.unwrap_or_default();
            let offset = self.offset_of(&name.0, index, -1);
            offset.is_ok_and(|(error, _)| error == 0)
        };
        !all_open || due.into_iter().all(&mut is_open)
    }

    /// Creates a topic and waits until every partition has a leader.
    pub fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> io::Result<()> {
        let configs = configs
            .iter()
            .map(|(k, v)| {
                CreatableTopicConfig::default()
                    .with_name(text(k))
                    .with_value(Some(text(v)))
            })
            .collect();
        let topic = CreatableTopic::default()
            .with_name(TopicName(text(name)))
            .with_num_partitions(partitions)
            .with_replication_factor(1)
            .with_configs(configs);
        let response = self.call(
            7,
            &CreateTopicsRequest::default()
                .with_topics(vec![topic])
                .with_timeout_ms(30_000),
        )?;
        match response.topics.first().map(|topic| topic.error_code) {
            Some(0) => {}
            other => {
                return Err(malformed(format!(
                    "creating {name} was answered with error {other:?}"
                )));
            }
        }
        // An error of the connection ends the wait.
        let outcome =
            Wait::within(Duration::from_secs(30)).poll(|| match self.is_led(name, partitions) {
                Ok(false) => None,
                result => Some(result.map(drop)),
            });
        outcome.unwrap_or_else(|| Err(malformed(format!("a partition of {name} has no leader"))))
    }

    fn is_led(&mut self, name: &str, partitions: i32) -> io::Result<bool> {
        let topics = self.metadata()?.topics.into_iter();
        let named = topics.filter(|topic| {
            topic
                .name
                .as_ref()
                .is_some_and(|found| found.as_str() == name)
        });
        let led = named
            .flat_map(|topic| topic.partitions)
            .filter(|partition| partition.error_code == 0 && partition.leader_id.0 >= 0);
        // A broker may report a leader a moment before it has opened the log.
        Ok(led.count() == partitions as usize && self.all_open(name, partitions)?)
    }

    fn all_open(&mut self, topic: &str, partitions: i32) -> io::Result<bool> {
        for partition in 0..partitions {
            if self.offset_of(topic, partition, -1)?.0 != 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// A new idempotent producer: id and epoch. Retries while the broker still fetches its block of ids (error 14).
    pub fn init_producer_id(&mut self) -> io::Result<(i64, i16)> {
        let body = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(60_000);
        let result = Wait::within(Duration::from_secs(10)).retry(|| match self.call(4, &body) {
            Ok(response) if response.error_code == 14 => Err(response),
            result => Ok(result),
        });
        let response = result.unwrap_or_else(Ok)?;
        match response.error_code {
            0 => Ok((response.producer_id.0, response.producer_epoch)),
            error => Err(malformed(format!(
                "InitProducerId was answered with error {error}"
            ))),
        }
    }

    /// Sends batches to one partition: error code and base offset.
    pub fn produce(
        &mut self,
        topic: &str,
        partition: i32,
        acks: i16,
        batches: Bytes,
    ) -> io::Result<(i16, i64)> {
        let correlation = self.send(PRODUCE, &produce_request(topic, partition, acks, batches))?;
        self.produced(correlation)
    }

    /// Produces a record to each partition of a topic, some at a time.
    pub fn touch(&mut self, topic: &str, partitions: i32) -> io::Result<()> {
        for from in (0..partitions).step_by(50) {
            let mut sent = Vec::new();
            for partition in from..partitions.min(from + 50) {
                let record = batch(&[b"a record".to_vec()], PLAIN, Compression::None);
                let request = produce_request(topic, partition, -1, record);
                sent.push(self.send(PRODUCE, &request)?);
            }
            for correlation in sent {
                let (error, _) = self.produced(correlation)?;
                if error != 0 {
                    return Err(malformed(format!("a record was answered with {error}")));
                }
            }
        }
        Ok(())
    }

    /// Receives the response to a [`produce_request`] of one partition.
    pub fn produced(&mut self, correlation: i32) -> io::Result<(i16, i64)> {
        let response = self.receive::<ProduceRequest>(PRODUCE, correlation)?;
        let partition = response
            .responses
            .first()
            .and_then(|topic| topic.partition_responses.first());
        partition
            .map(|p| (p.error_code, p.base_offset))
            .ok_or_else(|| malformed("an answer without the partition"))
    }

    /// One fetch of one partition, waiting up to half a second for bytes.
    pub fn fetch(&mut self, topic: &str, partition: i32, offset: i64) -> io::Result<PartitionData> {
        let part = FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1 << 20);
        let body = FetchRequest::default()
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_max_bytes(50 << 20)
            .with_topics(vec![
                FetchTopic::default()
                    .with_topic(TopicName(text(topic)))
                    .with_partitions(vec![part]),
            ]);
        let response = self.call(FETCH, &body)?;
        response
            .responses
            .into_iter()
            .next()
            .and_then(|t| t.partitions.into_iter().next())
            .ok_or_else(|| malformed("an answer without the partition"))
    }

    /// The offset of a special timestamp (-2 earliest, -1 latest): error code and offset.
    pub fn offset_of(
        &mut self,
        topic: &str,
        partition: i32,
        timestamp: i64,
    ) -> io::Result<(i16, i64)> {
        let part = ListOffsetsPartition::default()
            .with_partition_index(partition)
            .with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partitions(vec![part]);
        let response = self.call(
            8,
            &ListOffsetsRequest::default()
                .with_replica_id((-1).into())
                .with_topics(vec![topic]),
        )?;
        let partition = response
            .topics
            .first()
            .and_then(|topic| topic.partitions.first());
        partition
            .map(|p| (p.error_code, p.offset))
            .ok_or_else(|| malformed("an answer without the partition"))
    }

    /// All records of a partition, from its start to its end as it is at the call.
    pub fn read_all(&mut self, topic: &str, partition: i32) -> io::Result<Vec<Record>> {
        let fine = |(error, offset)| {
            if error == 0 {
                Ok(offset)
            } else {
                Err(malformed(format!(
                    "ListOffsets was answered with error {error}"
                )))
            }
        };
        let mut next = fine(self.offset_of(topic, partition, -2)?)?;
        let end = fine(self.offset_of(topic, partition, -1)?)?;
        let mut records = Vec::new();
        while next < end {
            let part = self.fetch(topic, partition, next)?;
            if part.error_code != 0 {
                return Err(malformed(format!(
                    "fetching {topic}-{partition} at {next} was answered with error {}",
                    part.error_code
                )));
            }
            let found = records_of(part.records.unwrap_or_default()).map_err(malformed)?;
            records.extend(found.into_iter().filter(|record| record.offset >= next));
            match records.last() {
                Some(last) if last.offset >= next => next = last.offset + 1,
                _ => {
                    return Err(malformed(format!(
                        "{topic}-{partition} has no record at {next}, below its end {end}"
                    )));
                }
            }
        }
        Ok(records)
    }
}

/// The records in a fetch response, without an incomplete batch at its end.
pub fn records_of(mut batches: Bytes) -> Result<Vec<Record>, String> {
    let mut records = Vec::new();
    while batches.len() >= 12 {
        let length =
            12 + u32::from_be_bytes([batches[8], batches[9], batches[10], batches[11]]) as usize;
        if batches.len() < length {
            break;
        }
        let mut batch = batches.split_to(length);
        records.extend(
            RecordBatchDecoder::decode(&mut batch)
                .map_err(|error| error.to_string())?
                .records,
        );
    }
    Ok(records)
}

/// A produce request of one partition.
pub fn produce_request(topic: &str, partition: i32, acks: i16, batches: Bytes) -> ProduceRequest {
    let part = PartitionProduceData::default()
        .with_index(partition)
        .with_records(Some(batches));
    let topic = TopicProduceData::default()
        .with_name(TopicName(text(topic)))
        .with_partition_data(vec![part]);
    ProduceRequest::default()
        .with_acks(acks)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topic])
}

/// The producer of a batch: its id and epoch, and the sequence number of the first record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// -1: not idempotent.
    pub id: i64,
    /// -1: not idempotent.
    pub epoch: i16,
    /// -1: not idempotent.
    pub sequence: i32,
}

/// No idempotence.
pub const PLAIN: Producer = Producer {
    id: -1,
    epoch: -1,
    sequence: -1,
};

/// One batch of values, without keys.
pub fn batch(values: &[Vec<u8>], producer: Producer, compression: Compression) -> Bytes {
    encoded(values, now_ms(), producer, false, compression)
}

/// The same with a timestamp of its own, not compressed.
pub fn batch_at(timestamp: i64, values: &[Vec<u8>], producer: Producer) -> Bytes {
    encoded(values, timestamp, producer, false, Compression::None)
}

/// The same as a part of a transaction, not compressed.
pub fn transactional_batch(values: &[Vec<u8>], producer: Producer) -> Bytes {
    encoded(values, now_ms(), producer, true, Compression::None)
}

/// The clock that the nodes use too, in ms since the epoch.
pub fn now_ms() -> i64 {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .expect("after 1970")
        .as_millis() as i64
}

fn encoded(
    values: &[Vec<u8>],
    timestamp: i64,
    producer: Producer,
    transactional: bool,
    compression: Compression,
) -> Bytes {
    let records: Vec<Record> = values
        .iter()
        .enumerate()
        .map(|(n, value)| Record {
            transactional,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            timestamp_type: TimestampType::Creation,
            offset: n as i64,
            sequence: producer.sequence.wrapping_add(n as i32), // the codec derives the base from each record
            timestamp,
            key: None,
            value: Some(Bytes::copy_from_slice(value)),
            headers: Default::default(),
        })
        .collect();
    let mut out = BytesMut::new();
    RecordBatchEncoder::encode(
        &mut out,
        &records,
        &RecordEncodeOptions {
            version: 2,
            compression,
        },
    )
    .expect("a batch of fresh records");
    out.freeze()
}
