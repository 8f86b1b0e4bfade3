//! Decodes the fields of requests and responses that explain a failure. A message is split by partition, topic or group.

mod admin;
mod cluster;
mod groups;
mod records;
mod share;
mod transactions;

use bytes::Bytes;
use serde_json::Value;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{
    ApiKey, ErrorCode, Message, Reader, Request, RequestHeader, decode_response,
};

use crate::metadata::Metadata;
use trialog_sim_trace::{Body, Rank};

/// A request, and its response if that is the message to decode.
pub struct Exchange<'a> {
    pub header: &'a RequestHeader,
    pub request: &'a Bytes,
    pub response: Option<&'a Bytes>,
    pub names: &'a Metadata,
    /// Whether record values hold the ids of simulated producers. Other records are never unpacked.
    pub is_simulated: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub topic: Option<String>,
    pub partition: Option<String>,
    pub group: Option<String>,
}

/// The part of a message that concerns one subject.
#[derive(Clone, Debug, Default)]
pub struct Part {
    pub subject: Subject,
    pub body: Body,
}

/// `None` if the message is malformed.
type Parts = Option<Vec<Part>>;

impl Exchange<'_> {
    /// At least one part.
    pub fn parts(&self) -> Vec<Part> {
        let parts = match self.header.api {
            ApiKey::Produce => records::produce(self),
            ApiKey::Fetch => records::fetch(self),
            ApiKey::ListOffsets => records::list_offsets(self),
            ApiKey::DeleteRecords => records::delete(self),
            ApiKey::OffsetForLeaderEpoch => records::epoch_end(self),
            ApiKey::Vote => cluster::vote(self),
            ApiKey::BeginQuorumEpoch => cluster::begin_epoch(self),
            ApiKey::EndQuorumEpoch => cluster::end_epoch(self),
            ApiKey::FetchSnapshot => cluster::fetch_snapshot(self),
            ApiKey::AddRaftVoter => cluster::add_voter(self),
            ApiKey::RemoveRaftVoter => cluster::remove_voter(self),
            ApiKey::UpdateRaftVoter => cluster::update_voter(self),
            ApiKey::AlterPartition => cluster::alter_partition(self),
            ApiKey::BrokerRegistration => cluster::register(self),
            ApiKey::BrokerHeartbeat => cluster::heartbeat(self),
            ApiKey::JoinGroup => groups::join(self),
            ApiKey::SyncGroup => groups::sync(self),
            ApiKey::Heartbeat => groups::heartbeat(self),
            ApiKey::LeaveGroup => groups::leave(self),
            ApiKey::ConsumerGroupHeartbeat => groups::consumer_heartbeat(self),
            ApiKey::OffsetCommit => groups::commit(self),
            ApiKey::StreamsGroupHeartbeat => groups::streams_heartbeat(self),
            ApiKey::OffsetFetch => groups::fetch_offsets(self),
            ApiKey::OffsetDelete => groups::delete_offsets(self),
            ApiKey::DeleteGroups => groups::delete(self),
            ApiKey::InitProducerId => transactions::init(self),
            ApiKey::AddPartitionsToTxn => transactions::add_partitions(self),
            ApiKey::AddOffsetsToTxn => transactions::add_offsets(self),
            ApiKey::TxnOffsetCommit => transactions::commit_offsets(self),
            ApiKey::EndTxn => transactions::end(self),
            ApiKey::WriteTxnMarkers => transactions::markers(self),
            ApiKey::CreateTopics => admin::create_topics(self),
            ApiKey::DeleteTopics => admin::delete_topics(self),
            ApiKey::CreatePartitions => admin::create_partitions(self),
            ApiKey::IncrementalAlterConfigs => admin::alter_configs(self),
            ApiKey::AlterPartitionReassignments => admin::reassign(self),
            ApiKey::ElectLeaders => admin::elect(self),
            ApiKey::ShareFetch => share::fetch(self),
            ApiKey::ShareAcknowledge => share::acknowledge(self),
            ApiKey::ShareGroupHeartbeat => share::heartbeat(self),
            ApiKey::AlterShareGroupOffsets => share::reset(self),
            ApiKey::InitializeShareGroupState => {
                share::state::<trialog_wire::wire::InitializeShareGroupStateRequest>(self)
            }
            ApiKey::ReadShareGroupState => {
                share::state::<trialog_wire::wire::ReadShareGroupStateRequest>(self)
            }
            ApiKey::WriteShareGroupState => {
                share::state::<trialog_wire::wire::WriteShareGroupStateRequest>(self)
            }
            ApiKey::DeleteShareGroupState => {
                share::state::<trialog_wire::wire::DeleteShareGroupStateRequest>(self)
            }
            _ => None,
        };
        parts
            .filter(|parts| !parts.is_empty())
            .unwrap_or_else(|| vec![Part::default().rank(Rank::Idle)])
    }

    fn decode<R: Request>(&self) -> Option<(R, Option<R::Response>)> {
        let mut reader = Reader::new(self.request.clone());
        let version = RequestHeader::decode(&mut reader).ok()?.version;
        let request = <R as Message>::decode(&mut reader, version).ok()?;
        let response = self
            .response
            .map(|frame| decode_response::<R>(frame.clone(), version));
        Some((request, response.transpose().ok()?.map(|(_, body)| body)))
    }

    fn partition(&self, topic: &str, id: Uuid, index: i32) -> Part {
        let mut part = Part::default();
        part.subject.partition = Some(self.names.partition(topic, id, index));
        part
    }

    fn named(&self, topic: &str, index: i32) -> Part {
        self.partition(topic, Uuid::ZERO, index)
    }
}

/// One part for each partition of each topic.
fn each<T, P>(
    topics: &[T],
    partitions: fn(&T) -> &Vec<P>,
    part: impl Fn(&T, &P) -> Part,
) -> Vec<Part> {
    let mut parts = Vec::new();
    for topic in topics {
        for partition in partitions(topic) {
            parts.push(part(topic, partition));
        }
    }
    parts
}

/// The parts of the request, or those of the response if there is one. A top-level error applies to every part of the request.
fn outcome<R>(
    requested: Vec<Part>,
    response: Option<R>,
    results: impl FnOnce(R) -> (ErrorCode, Vec<Part>),
) -> Vec<Part> {
    match response.map(results) {
        None => requested,
        Some((ErrorCode::NONE, results)) => results,
        Some((error, _)) if requested.is_empty() => vec![Part::default().error(error)],
        Some((error, _)) => requested
            .into_iter()
            .map(|part| part.error(error))
            .collect(),
    }
}

/// As [`outcome`], but each result repeats the fields of its request, so that it can be read alone.
fn echo<R>(
    requested: Vec<Part>,
    response: Option<R>,
    results: impl FnOnce(R) -> (ErrorCode, Vec<Part>),
) -> Vec<Part> {
    outcome(requested.clone(), response, |response| {
        let (error, mut results) = results(response);
        for result in &mut results {
            if let Some(request) = requested
                .iter()
                .find(|request| request.subject == result.subject)
            {
                result
                    .body
                    .fields
                    .splice(..0, request.body.fields.iter().cloned());
                result.body.rank = result.body.rank.max(request.body.rank);
            }
        }
        (error, results)
    })
}

impl Part {
    fn group(mut self, group: &str) -> Part {
        self.subject.group = Some(group.to_owned());
        self
    }

    /// Adds a field, unless its value is `None`.
    fn with(mut self, name: &'static str, value: impl Into<Value>) -> Part {
        let value = value.into();
        if !value.is_null() {
            self.body.fields.push((name, value));
        }
        self
    }

    fn flag(self, name: &'static str, is_set: bool) -> Part {
        self.with(name, is_set.then_some(true))
    }

    fn rank(mut self, rank: Rank) -> Part {
        self.body.rank = rank;
        self
    }

    fn notable(self) -> Part {
        self.rank(Rank::Notable)
    }

    fn error(self, code: ErrorCode) -> Part {
        self.result(code, |part| part)
    }

    /// Records the error code, and adds the fields of `success` if it is NONE.
    fn result(mut self, code: ErrorCode, success: impl FnOnce(Part) -> Part) -> Part {
        if code == ErrorCode::NONE {
            self.body.result = Some("OK".to_owned());
            return success(self);
        }
        self.body.result = Some(code.to_string());
        self.notable()
    }
}
