//! A mirror or a restore of one partition: it imports batches at their own offsets, reads them back,
//! and promotes the topic at the end.
//!
//! After each error it requests the committed end, and continues there. It never repeats an
//! acknowledged import, which would repair a loss unnoticed. The replication world has the sources
//! with gaps and transactions; this client meets the other features of a whole node.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trialog_extension::import;
use trialog_sim_base::clock::{EPOCH_MS, MILLISECOND, SECOND};
use trialog_sim_base::net::{ClientId, ToClient};
use trialog_sim_base::records::{self, Outgoing, ProducerSequence, RecordId};
use trialog_sim_base::text::Nanos;
use trialog_sim_base::text::plain;
use trialog_sim_base::{Invariant, message};
use trialog_sim_check::Checker;
use trialog_wire::ids::{Offset, Uuid};
use trialog_wire::wire::batch::{self, BatchHeader, Compression, HEADER_LEN, header_and_body};
use trialog_wire::wire::{
    CreateTopicsRequest, ErrorCode, FetchRequest, IncrementalAlterConfigsRequest, MetadataRequest,
    ProduceRequest, Str,
};

use crate::session::{Profile, Session, SessionEvent};
use crate::{Client, Cx};

/// Each batch of the source has this many records.
const BATCH_RECORDS: i64 = 3;
/// The source's producers, which take turns.
const PRODUCERS: i64 = 2;
/// The producer in the record ids. No ordinary write has it.
const RECORD_PRODUCER: u32 = 1_000_000;
const RETRY_BACKOFF: u64 = 200 * MILLISECOND;
/// The `resource_type` of brokers, and two values of `config_operation`.
const BROKER: i8 = 4;
pub(crate) const SET: i8 = 0;
pub(crate) const DELETE: i8 = 1;

/// An importer in a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// The client's id. Its topic is `import-<id>`.
    pub id: ClientId,
    /// That of its topic.
    pub replication_factor: i16,
    /// The properties of its topic.
    #[serde(deserialize_with = "trialog_sim_base::text::properties")]
    pub configs: BTreeMap<String, String>,
    /// The pause between two requests.
    pub interval: Nanos,
}

/// A request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Sets `trialog.import.TOPIC`.
    Mark,
    Create,
    FindLeader,
    /// An empty import, which returns the committed end.
    FindEnd,
    /// An import up to this offset.
    Append(i64),
    /// A fetch at this offset.
    Read(i64),
    Promote,
}

/// See the module's documentation.
#[derive(Clone, Debug)]
pub struct Importer {
    settings: Settings,
    session: Session<Step>,
    /// `None` after the promotion.
    next: Option<Step>,
    next_request_at: u64,
    /// The topic's id and its leader.
    target: (Uuid, i32),
    /// The end of the acknowledged imports.
    end: i64,
    /// Once the faults have ended: the offset up to which it has read the target again.
    verified: Option<i64>,
    last_error: Option<ErrorCode>,
}

/// The source's batch at `base`, a multiple of [`BATCH_RECORDS`].
fn source_batch(base: i64) -> Bytes {
    let outgoing = Vec::from_iter((base..base + BATCH_RECORDS).map(|offset| Outgoing {
        id: RecordId {
            producer: RECORD_PRODUCER,
            nth: offset as u32,
        },
        timestamp: EPOCH_MS + offset,
        len: 100,
    }));
    let nth = base / BATCH_RECORDS;
    let writer = ProducerSequence {
        producer_id: import::PRODUCER_ID_MIN + nth % PRODUCERS,
        epoch: 0,
        sequence: (nth / PRODUCERS * BATCH_RECORDS) as i32,
    };
    let bytes = records::batch(&outgoing, Some(writer), Compression::None);
    let mut header = BatchHeader::decode(&bytes).expect("it was just encoded");
    header.base_offset = Offset(base);
    header_and_body(&mut header, &bytes[HEADER_LEN..])
}

/// Sets or deletes `trialog.import.TOPIC` for each of `topics`.
pub(crate) fn mark_request(topics: &[Str], config_operation: i8) -> IncrementalAlterConfigsRequest {
    let configs = topics.iter().map(|topic| {
        message!(incremental_alter_configs_request::AlterableConfig {
            name: import::property(topic).into(),
            config_operation,
            value: (config_operation == SET).then(|| "source".into())
        })
    });
    let resource = message!(incremental_alter_configs_request::AlterConfigsResource {
        resource_type: BROKER,
        configs: configs.collect()
    });
    message!(IncrementalAlterConfigsRequest {
        resources: vec![resource]
    })
}

impl Importer {
    /// An importer that starts at once.
    #[must_use]
    pub fn new(settings: Settings) -> Importer {
        Importer {
            settings,
            session: Session::new(Profile {
                age: 0,
                request_timeout: 5 * SECOND,
                backoff: 50 * MILLISECOND,
            }),
            next: Some(Step::Mark),
            next_request_at: 0,
            target: (Uuid::ZERO, -1),
            end: 0,
            verified: None,
            last_error: None,
        }
    }

    fn topic(&self) -> Str {
        format!("import-{}", self.settings.id).into()
    }

    fn send(&mut self, cx: &mut Cx<'_>, step: Step) {
        let needs_leader = matches!(step, Step::FindEnd | Step::Append(_) | Step::Read(_));
        if needs_leader && self.session.connect_to(cx, self.target.1) {
            return;
        }
        match step {
            Step::Mark => self
                .session
                .request(cx, &mark_request(&[self.topic()], SET), step),
            Step::Promote => self
                .session
                .request(cx, &mark_request(&[self.topic()], DELETE), step),
            Step::Create => self.session.request(cx, &self.create_request(), step),
            Step::FindLeader => {
                let name = Some(self.topic());
                let topic = message!(metadata_request::MetadataRequestTopic { name });
                let request = message!(MetadataRequest {
                    topics: Some(vec![topic]),
                    allow_auto_topic_creation: false
                });
                self.session.request(cx, &request, step)
            }
            Step::FindEnd => (self.session).request(cx, &self.import_request(self.end), step),
            Step::Append(end) => self.session.request(cx, &self.import_request(end), step),
            Step::Read(offset) => self.session.request(cx, &self.fetch_request(offset), step),
        };
    }

    fn create_request(&self) -> CreateTopicsRequest {
        let configs = self.settings.configs.iter().map(|(name, value)| {
            message!(create_topics_request::CreatableTopicConfig {
                name: name.clone().into(),
                value: Some(value.clone().into())
            })
        });
        let topic = message!(create_topics_request::CreatableTopic {
            name: self.topic(),
            num_partitions: 1,
            replication_factor: self.settings.replication_factor,
            configs: configs.collect()
        });
        message!(CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 4000
        })
    }

    fn import_request(&self, end: i64) -> ProduceRequest {
        let bases = (self.end..end).step_by(BATCH_RECORDS as usize);
        let block = Bytes::from(Vec::from_iter(bases.map(source_batch)).concat());
        let partition = message!(produce_request::PartitionProduceData {
            records: Some(block)
        });
        let topic = message!(produce_request::TopicProduceData {
            topic_id: self.target.0,
            partition_data: vec![partition]
        });
        message!(ProduceRequest {
            acks: import::ACKS,
            timeout_ms: 4000,
            topic_data: vec![topic]
        })
    }

    fn fetch_request(&self, fetch_offset: i64) -> FetchRequest {
        let partition = message!(fetch_request::FetchPartition {
            fetch_offset,
            partition_max_bytes: 20_000
        });
        let topic = message!(fetch_request::FetchTopic {
            topic_id: self.target.0,
            partitions: vec![partition]
        });
        message!(FetchRequest {
            replica_id: -1,
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 20_000,
            session_epoch: -1,
            topics: vec![topic]
        })
    }

    /// Returns the response's error code; `None` if it has no result.
    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        step: Step,
        version: i16,
        frame: Bytes,
    ) -> Option<ErrorCode> {
        match step {
            Step::Mark | Step::Promote => {
                type Request = IncrementalAlterConfigsRequest;
                let response = Session::<Step>::decode::<Request>(cx, version, frame)?;
                Some(response.responses.first()?.error_code)
            }
            Step::Create => {
                let response = Session::<Step>::decode::<CreateTopicsRequest>(cx, version, frame)?;
                match response.topics.first()?.error_code {
                    ErrorCode::TOPIC_ALREADY_EXISTS => Some(ErrorCode::NONE),
                    code => Some(code),
                }
            }
            Step::FindLeader => {
                let response = Session::<Step>::decode::<MetadataRequest>(cx, version, frame)?;
                let topic = response.topics.first()?;
                let partition = topic.partitions.first()?;
                self.target = (topic.topic_id, partition.leader_id);
                Some(partition.error_code)
            }
            Step::FindEnd | Step::Append(_) => {
                let response = Session::<Step>::decode::<ProduceRequest>(cx, version, frame)?;
                let result = response.responses.first()?.partition_responses.first()?;
                if result.error_code == ErrorCode::NONE {
                    self.on_committed(cx, step, result.base_offset)?;
                }
                Some(result.error_code)
            }
            Step::Read(offset) => {
                let response = Session::<Step>::decode::<FetchRequest>(cx, version, frame)?;
                let result = response.responses.first()?.partitions.first()?;
                if let Some(records) = &result.records {
                    self.compare(cx, offset, &records.to_bytes());
                }
                Some(result.error_code)
            }
        }
    }

    /// Returns `None` for an end below the acknowledged one. A deposed leader can report that; after
    /// a loss every leader does, and the import never finishes.
    fn on_committed(&mut self, cx: &mut Cx<'_>, step: Step, base: i64) -> Option<()> {
        let Step::Append(end) = step else {
            self.end = self.end.max(base);
            return (base == self.end).then_some(());
        };
        if base != self.end {
            let what = format!("has appended the import for offset {} at {base}", self.end);
            self.violate(cx, &what);
        }
        self.end = end;
        Some(())
    }

    fn compare(&mut self, cx: &mut Cx<'_>, mut offset: i64, block: &Bytes) {
        let is_next = self.verified == Some(offset);
        // A response may end with a part of a batch.
        for read in batch::batches(block).map_while(Result::ok) {
            let expected = BatchHeader::decode(&source_batch(offset)).expect("a valid batch");
            let is_same = read.header.base_offset == expected.base_offset
                && read.header.crc == expected.crc
                && read.crc_holds();
            if !is_same {
                let what = format!("differs from its source at offset {offset}");
                return self.violate(cx, &what);
            }
            offset += BATCH_RECORDS;
        }
        if is_next {
            self.verified = Some(offset);
        }
    }

    fn violate(&self, cx: &mut Cx<'_>, what: &str) {
        let message = format!("{}-0 {what}", self.topic());
        cx.violate(Invariant::InconsistentOffset, message);
    }

    fn after_success(&self, cx: &mut Cx<'_>, step: Step) -> Option<Step> {
        let batches = self.end / BATCH_RECORDS;
        Some(match (step, self.verified) {
            (Step::Mark, _) => Step::Create,
            (Step::Create, _) => Step::FindLeader,
            (Step::FindLeader, _) => Step::FindEnd,
            (Step::Promote, _) => return None,
            (_, Some(verified)) if verified < self.end => Step::Read(verified),
            (_, Some(_)) => Step::Promote,
            _ if batches > 0 && cx.below(4, 1) == 0 => {
                Step::Read(cx.below(batches.unsigned_abs(), 2) as i64 * BATCH_RECORDS)
            }
            _ => Step::Append(self.end + (1 + cx.below(4, 3) as i64) * BATCH_RECORDS),
        })
    }

    fn on_failure(&mut self, now: u64) {
        if let Some(Step::FindEnd | Step::Append(_) | Step::Read(_)) = self.next {
            self.next = Some(Step::FindLeader);
        }
        self.next_request_at = now + RETRY_BACKOFF;
    }
}

impl Client for Importer {
    fn name(&self) -> String {
        format!("importer {}", self.settings.id)
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for event in self.session.on_event(cx, event) {
            match event {
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => {
                    self.last_error = self.on_response(cx, tag, version, frame);
                    if self.last_error == Some(ErrorCode::NONE) {
                        self.next = self.after_success(cx, tag);
                        let is_paced = self.verified.is_none() && tag != Step::FindLeader;
                        let pause = u64::from(is_paced) * self.settings.interval.0;
                        self.next_request_at = cx.now + cx.paced(pause);
                    } else {
                        self.on_failure(cx.now);
                    }
                }
                SessionEvent::Lost(_) => self.on_failure(cx.now),
                SessionEvent::Up => {}
            }
        }
        if let Some(step) = self.next
            && self.session.is_free()
            && self.next_request_at <= cx.now
        {
            self.send(cx, step);
        }
    }

    fn next_wake(&self) -> u64 {
        if self.next.is_none() {
            u64::MAX
        } else if self.session.is_free() {
            self.next_request_at
        } else {
            self.session.next_wake()
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
        self.on_failure(cx.now);
    }

    fn wind_down(&mut self, _now: u64) {
        self.verified.get_or_insert(0);
    }

    fn is_done(&self, _: &Checker) -> bool {
        self.next.is_none()
    }

    fn describe_wait(&self) -> String {
        let next = match self.next {
            None => "nothing".to_owned(),
            Some(Step::Mark) => "mark its topic for the import".to_owned(),
            Some(Step::Create) => "create its topic".to_owned(),
            Some(Step::FindLeader) => "find the leader".to_owned(),
            Some(Step::FindEnd) => "find the committed end".to_owned(),
            Some(Step::Append(end)) => format!("import up to offset {end}"),
            Some(Step::Read(offset)) => format!("fetch offset {offset}"),
            Some(Step::Promote) => "promote its topic".to_owned(),
        };
        let (end, error) = (self.end, plain(&self.last_error));
        format!("acknowledged up to {end}, next step: {next}, last error: {error}")
    }
}
