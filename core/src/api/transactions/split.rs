//! Validates the requests for the transaction coordinator, and splits each into one part per transactional id.

use std::collections::{BTreeMap, BTreeSet};

use regex::bytes::Regex;
use trialog_base::collect::set_of;
use trialog_controller::is_internal_topic;
use trialog_coordinator::partition_for;
use trialog_group::consumer::compile_expression;
use trialog_metadata::{Image, OFFSETS_TOPIC};
use trialog_txn::verification::BATCH_ENTRIES_MAX;
use trialog_txn::{Filter, Producer, Reply, Request, Response, State, TopicPartition, Write};
use trialog_wire::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use trialog_wire::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest,
    ErrorCode, InitProducerIdRequest, ListTransactionsRequest, Str,
};

use crate::api::coordinator_request;

/// From this version on, only brokers send AddPartitionsToTxn, and it has a list of transactions.
pub const BATCHED_ADD_SINCE: i16 = 4;
/// From this version on, EndTxn starts a new producer epoch (KIP-890).
const END_BUMPS_EPOCH_SINCE: i16 = 5;
/// States that Kafka passes through in memory only. They are valid filters that match nothing.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// The parts of a request, and how to merge their responses.
pub type Split = coordinator_request::Split<Shape>;

pub enum Part {
    /// For the coordinator of its transactional id, or for all partitions that this broker leads if it has none.
    Pending(Request),
    /// Decided without the coordinator.
    Done(Response),
}

/// The form of the response.
#[derive(Clone, Debug)]
pub enum Shape {
    InitProducerId,
    /// The transactional id and the partitions of each part.
    AddPartitions(Vec<(Str, BTreeSet<TopicPartition>)>),
    AddOffsets,
    EndTxn,
    /// The transactional id of each part.
    Describe(Vec<Str>),
    List {
        unknown_states: Vec<Str>,
        pattern: Option<Regex>,
    },
}

impl Split {
    fn single(shape: Shape, part: Part) -> Split {
        let parts = vec![part];
        Split {
            targets: parts,
            shape,
        }
    }
}

/// A transactional id is not empty, and fits the key of its record.
pub fn is_valid_id(id: &str) -> bool {
    !id.is_empty() && i16::try_from(id.len()).is_ok()
}

fn to_part(request: Request) -> Part {
    match request.transactional_id().is_none_or(|id| is_valid_id(id)) {
        true => Part::Pending(request),
        false => Part::Done(Err(ErrorCode::INVALID_REQUEST)),
    }
}

/// For a validated request with a transactional id.
pub fn init_producer_id(request: InitProducerIdRequest) -> Split {
    let expected = Producer::new(request.producer_id, request.producer_epoch);
    let write = Write::Init {
        timeout_ms: request.transaction_timeout_ms,
        expected: (request.producer_id != -1).then_some(expected),
    };
    let id = request.transactional_id.unwrap_or_default();
    Split::single(Shape::InitProducerId, to_part(Request::Write(id, write)))
}

pub fn add_partitions(request: AddPartitionsToTxnRequest, version: i16, image: &Image) -> Split {
    let from_broker = version >= BATCHED_ADD_SINCE;
    let transactions = match from_broker {
        true => request.transactions,
        false => vec![AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            topics: request.v3_and_below_topics,
            ..Default::default()
        }],
    };
    if is_oversized(&transactions) {
        let rejected = Part::Done(Err(ErrorCode::INVALID_REQUEST));
        return Split::single(Shape::AddPartitions(Vec::new()), rejected);
    }
    let (mut parts, mut named) = (Vec::new(), Vec::new());
    // One unknown partition fails a request. Reporting millions of them would take far more memory than the request.
    let mut unknown_left = 1000_usize;
    for transaction in transactions {
        let id = transaction.transactional_id;
        let producer = Producer::new(transaction.producer_id, transaction.producer_epoch);
        let mut partitions = BTreeSet::new();
        for topic in transaction.topics {
            let known = image.topics.by_name(&topic.name);
            for index in topic.partitions {
                let exists = known.is_some_and(|known| known.partitions.contains_key(&index));
                if exists || unknown_left > 0 {
                    unknown_left -= usize::from(!exists);
                    partitions.insert((topic.name.clone(), index));
                }
            }
        }
        named.push((id.clone(), partitions.clone()));
        parts.push(match check_partitions(&partitions, from_broker, image) {
            Err(rejected) => Part::Done(Ok(Reply::Rejected(rejected))),
            Ok(()) if transaction.verify_only => to_part(Request::Verify(id, producer, partitions)),
            Ok(()) => to_part(Request::Write(
                id,
                Write::Add {
                    producer,
                    partitions,
                    bumps_epoch: from_broker,
                },
            )),
        });
    }
    let shape = Shape::AddPartitions(named);
    Split {
        targets: parts,
        shape,
    }
}

/// A partition takes four bytes of a request, and over a hundred while that is pending. The partitions that exist bound one transaction,
/// but each further one can repeat them.
fn is_oversized(transactions: &[AddPartitionsToTxnTransaction]) -> bool {
    let topics = transactions.iter().flat_map(|entry| &entry.topics);
    let partitions: usize = topics.map(|topic| topic.partitions.len()).sum();
    transactions.len() > 1 && transactions.len() + partitions > BATCH_ENTRIES_MAX
}

/// If one partition cannot be added, none is.
fn check_partitions(
    partitions: &BTreeSet<TopicPartition>,
    from_broker: bool,
    image: &Image,
) -> Result<(), BTreeMap<TopicPartition, ErrorCode>> {
    let error_of = |(name, index): &TopicPartition| {
        let topic = image.topics.by_name(name);
        if !from_broker && is_internal_topic(name) {
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        } else if topic.is_none_or(|topic| !topic.partitions.contains_key(index)) {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        } else {
            None
        }
    };
    if partitions.iter().all(|named| error_of(named).is_none()) {
        return Ok(());
    }
    let errors = partitions.iter().map(|named| {
        let error = error_of(named).unwrap_or(ErrorCode::OPERATION_NOT_ATTEMPTED);
        (named.clone(), error)
    });
    Err(errors.collect())
}

/// The client retries if `__consumer_offsets` does not exist.
pub(super) fn add_offsets(request: AddOffsetsToTxnRequest, image: &Image) -> Split {
    let Some(topic) = image.topics.by_name(OFFSETS_TOPIC) else {
        let error = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
        return Split::single(Shape::AddOffsets, Part::Done(Err(error)));
    };
    let index = partition_for(&request.group_id, topic.partitions.len());
    let write = Write::Add {
        producer: Producer::new(request.producer_id, request.producer_epoch),
        partitions: set_of([(topic.name.clone(), index.0)]),
        bumps_epoch: false,
    };
    let request = Request::Write(request.transactional_id, write);
    Split::single(Shape::AddOffsets, to_part(request))
}

pub fn end(request: EndTxnRequest, version: i16) -> Split {
    let write = Write::End {
        producer: Producer::new(request.producer_id, request.producer_epoch),
        commit: request.committed,
        bumps_epoch: version >= END_BUMPS_EPOCH_SINCE,
    };
    let request = Request::Write(request.transactional_id, write);
    Split::single(Shape::EndTxn, to_part(request))
}

pub fn describe(request: DescribeTransactionsRequest) -> Split {
    // An id is short and its description is not, so duplicates would amplify the request.
    let (mut ids, mut seen) = (request.transactional_ids, BTreeSet::new());
    ids.retain(|id| seen.insert(id.clone()));
    let parts = ids.iter().map(|id| to_part(Request::Describe(id.clone())));
    Split {
        targets: parts.collect(),
        shape: Shape::Describe(ids),
    }
}

pub fn list(request: ListTransactionsRequest) -> Split {
    let names = request.state_filters;
    let is_listed =
        |state: &State| names.is_empty() || names.iter().any(|name| *name == state.name());
    let filter = Filter {
        states: State::ALL.into_iter().filter(is_listed).collect(),
        producer_ids: request.producer_id_filters.into_iter().collect(),
        older_than_ms: request.duration_filter,
    };
    let known = State::ALL.map(State::name);
    let is_unknown =
        |name: &Str| !known.contains(&name.as_str()) && !TRANSIENT_STATES.contains(&name.as_str());
    let pattern = request.transactional_id_pattern;
    let pattern = pattern.filter(|pattern| !pattern.is_empty());
    let compile = |text: Str| (text.len() <= 4096).then(|| compile_expression(&text).ok())?;
    let (part, pattern) = match pattern.map(|text| compile(text).ok_or(())).transpose() {
        Ok(pattern) => (Part::Pending(Request::List(filter)), pattern),
        Err(()) => (Part::Done(Err(ErrorCode::INVALID_REGULAR_EXPRESSION)), None),
    };
    let shape = Shape::List {
        unknown_states: names.into_iter().filter(is_unknown).collect(),
        pattern,
    };
    Split::single(shape, part)
}
