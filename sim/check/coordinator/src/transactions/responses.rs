//! Checks a response of the transaction coordinator against the states that its node saw committed while the request was in flight, and a
//! response to WriteTxnMarkers against the committed markers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::collect::set_of;
use trialog_coordinator::partition_for;
use trialog_core::node::Node;
use trialog_metadata::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use trialog_partition::Partition;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::text::plain;
use trialog_wire::ids::PartitionIndex;
use trialog_wire::wire::add_partitions_to_txn_response::AddPartitionsToTxnTopicResult;
use trialog_wire::wire::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ApiKey, DescribeTransactionsRequest,
    EndTxnRequest, ErrorCode, InitProducerIdRequest, ListTransactionsRequest, Reader, Request, Str,
    WriteTxnMarkersRequest, decode_response,
};

use super::coordinator::{Coordinator, Entry};
use super::history::{Histories, PartitionName};
use super::replay::{Marker, Producer};
use super::state::{LAST_EPOCH, Shown, State, Status, shown_producer};

pub(super) const APIS: [ApiKey; 7] = [
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::EndTxn,
    ApiKey::DescribeTransactions,
    ApiKey::ListTransactions,
    ApiKey::WriteTxnMarkers,
];

/// The errors that depend only on the request and the state of its transactional id.
const STATE_ERRORS: [ErrorCode; 6] = [
    ErrorCode::INVALID_PRODUCER_ID_MAPPING,
    ErrorCode::PRODUCER_FENCED,
    ErrorCode::CONCURRENT_TRANSACTIONS,
    ErrorCode::INVALID_TXN_STATE,
    ErrorCode::TRANSACTION_ABORTABLE,
    ErrorCode::TRANSACTIONAL_ID_NOT_FOUND,
];

/// From this version on, EndTxn starts a new producer epoch.
const END_BUMPS_EPOCH_SINCE: i16 = 5;

/// A request without a response.
#[derive(Clone, Debug)]
pub(super) struct InFlight {
    pub machine: MachineId,
    pub api: ApiKey,
    pub version: i16,
    pub body: Reader,
    pub arrived: u64,
    /// Its sender may lack the right to see some topics and transactional ids.
    pub is_restricted: bool,
    /// From [`high_watermarks`], at its arrival.
    pub high_watermarks: BTreeMap<i32, i64>,
}

/// A response that a node sends now.
pub(super) struct Exchange<'a> {
    pub request: &'a InFlight,
    pub frame: Bytes,
    pub node: &'a Node,
    pub is_stopping: bool,
    pub coordinator: &'a Coordinator,
    pub histories: &'a Histories,
}

/// The high watermark of each partition of `__transaction_state` on a node.
pub(super) fn high_watermarks(node: &Node) -> BTreeMap<i32, i64> {
    let replicas = node.partitions().iter();
    let replicas =
        replicas.filter(|replica| replica.topic == TRANSACTIONS_TOPIC && replica.is_open());
    replicas
        .map(|replica| (replica.index.0, replica.high_watermark().0))
        .collect()
}

impl InFlight {
    fn decode<R: Request>(&self) -> Option<R> {
        (self.api == R::API).then(|| R::decode(&mut self.body.clone(), self.version).ok())?
    }

    /// Records the request as a possible cause of records and markers.
    pub fn note_cause(&self, is_from_client: bool, coordinator: &mut Coordinator) {
        if let Some(id) = self
            .decode::<InitProducerIdRequest>()
            .and_then(|init| init.transactional_id)
        {
            coordinator.ids.entry(id).or_default().open_inits += 1;
        } else if let Some(end) = self.decode::<EndTxnRequest>() {
            let bumps_epoch = self.version >= END_BUMPS_EPOCH_SINCE;
            let id = coordinator.ids.entry(end.transactional_id).or_default();
            id.end_requests.insert((
                (end.producer_id, end.producer_epoch),
                end.committed,
                bumps_epoch,
            ));
        } else if is_from_client && let Some(request) = self.decode::<WriteTxnMarkersRequest>() {
            let producers = request
                .markers
                .iter()
                .map(|marker| (marker.producer_id, marker.producer_epoch));
            coordinator.marked_by_clients.extend(producers);
        }
    }
}

/// Old versions have another code for a fenced producer.
fn normalized(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::INVALID_PRODUCER_EPOCH => ErrorCode::PRODUCER_FENCED,
        error => error,
    }
}

fn producer_error(state: &State, (id, epoch): Producer) -> Option<ErrorCode> {
    match id == state.producer.0 {
        true => (epoch != state.producer.1).then_some(ErrorCode::PRODUCER_FENCED),
        false => Some(ErrorCode::INVALID_PRODUCER_ID_MAPPING),
    }
}

/// Whether adding or verifying `partition` can end with `error` in `state`.
pub(super) fn explains_add(
    state: Option<&State>,
    producer: Producer,
    partition: &PartitionName,
    error: ErrorCode,
) -> bool {
    let Some(state) = state else {
        return error == ErrorCode::INVALID_PRODUCER_ID_MAPPING;
    };
    let is_added = state.status == Status::Ongoing && state.partitions.contains(partition);
    match error {
        ErrorCode::NONE => state.producer == producer && is_added,
        ErrorCode::TRANSACTION_ABORTABLE => {
            state.producer == producer && !is_added && !state.status.is_ending()
        }
        ErrorCode::CONCURRENT_TRANSACTIONS => state.status.is_ending(),
        ErrorCode::PRODUCER_FENCED if producer.1 > LAST_EPOCH => true,
        _ => producer_error(state, producer) == Some(error),
    }
}

/// The error of EndTxn in `state`, as in Kafka's `TransactionCoordinator.endTransaction`.
fn end_error(
    state: Option<&State>,
    producer: Producer,
    commit: bool,
    bumps_epoch: bool,
) -> Option<ErrorCode> {
    let Some(state) = state else {
        return Some(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    };
    let is_retry = bumps_epoch && state.follows(producer);
    let wrong_producer = producer_error(state, producer).filter(|_| !is_retry);
    match state.status {
        Status::Prepare(_) if bumps_epoch || wrong_producer.is_none() => {
            Some(ErrorCode::CONCURRENT_TRANSACTIONS)
        }
        _ if wrong_producer.is_some() => wrong_producer,
        Status::Empty | Status::Ongoing if is_retry => Some(ErrorCode::PRODUCER_FENCED),
        // KAFKA-20785.
        Status::Complete(false) if is_retry && commit => Some(ErrorCode::PRODUCER_FENCED),
        Status::Ongoing => None,
        _ if bumps_epoch && !is_retry => commit.then_some(ErrorCode::INVALID_TXN_STATE),
        status => (status != Status::Complete(commit)).then_some(ErrorCode::INVALID_TXN_STATE),
    }
}

/// Whether EndTxn can end with `error` and the next producer `granted` in `state`.
pub(super) fn explains_end(
    state: Option<&State>,
    producer: Producer,
    commit: bool,
    bumps_epoch: bool,
    (error, granted): (ErrorCode, Producer),
) -> bool {
    if error != ErrorCode::NONE {
        return end_error(state, producer, commit, bumps_epoch) == Some(error);
    }
    let Some(state) = state.filter(|state| state.status.decision() == Some(commit)) else {
        return false;
    };
    if !bumps_epoch {
        return state.producer == producer;
    }
    let has_no_next_epoch = state.producer == producer && producer.1 > LAST_EPOCH;
    (state.follows(producer) || has_no_next_epoch)
        && granted == state.successor()
        && granted.1 <= LAST_EPOCH
}

/// Whether InitProducerId from `expected` can fail with `error` in `state`.
pub(super) fn explains_init_error(
    state: Option<&State>,
    expected: Option<Producer>,
    error: ErrorCode,
) -> bool {
    state.is_some_and(|state| match error {
        ErrorCode::CONCURRENT_TRANSACTIONS => state.status.is_ending(),
        ErrorCode::PRODUCER_FENCED => expected.is_some_and(|expected| expected != state.producer),
        _ => false,
    })
}

/// Whether one of the changes between `states` is that of a successful InitProducerId.
pub(super) fn explains_grant(
    states: &[Option<&State>],
    expected: Option<Producer>,
    granted: Producer,
    timeout_ms: i32,
) -> bool {
    let is_granted = |next: &State| {
        (next.status, next.producer, next.timeout_ms) == (Status::Empty, granted, timeout_ms)
    };
    states
        .windows(2)
        .any(|change| change[1].is_some_and(is_granted) && may_init(change[0], expected, granted))
}

/// Whether InitProducerId from `expected` may change `before` into a state with `granted` (KIP-360).
fn may_init(before: Option<&State>, expected: Option<Producer>, granted: Producer) -> bool {
    let Some(current) = before.map(|before| before.producer) else {
        return true;
    };
    match expected.filter(|expected| *expected != current) {
        None => granted != current,
        Some((id, epoch)) => {
            let is_retry = epoch >= LAST_EPOCH || (id, epoch + 1) == current;
            is_retry && (granted == current || current.1 > LAST_EPOCH)
        }
    }
}

impl Exchange<'_> {
    /// Describes what is wrong with the response.
    pub fn mismatch(&self) -> Option<String> {
        match self.request.api {
            ApiKey::InitProducerId => self.init(),
            ApiKey::AddPartitionsToTxn => self.add_partitions(),
            ApiKey::AddOffsetsToTxn => self.add_offsets(),
            ApiKey::EndTxn => self.end(),
            ApiKey::DescribeTransactions => self.describe(),
            ApiKey::ListTransactions => self.list(),
            _ => self.markers(),
        }
    }

    /// The transactional id, if this is the response to an InitProducerId that can have no further effect.
    pub fn settled_init(&self) -> Option<Str> {
        let (request, response) = self.decode::<InitProducerIdRequest>()?;
        let settled = [
            ErrorCode::NONE,
            ErrorCode::PRODUCER_FENCED,
            ErrorCode::CONCURRENT_TRANSACTIONS,
            ErrorCode::INVALID_REQUEST,
            ErrorCode::INVALID_TRANSACTION_TIMEOUT,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        ];
        request
            .transactional_id
            .filter(|_| settled.contains(&normalized(response.error_code)))
    }

    fn decode<R: Request>(&self) -> Option<(R, R::Response)> {
        let request = self.request.decode::<R>()?;
        Some((
            request,
            decode_response::<R>(self.frame.clone(), self.request.version)
                .ok()?
                .1,
        ))
    }

    fn replica(&self, index: i32) -> Option<&Partition> {
        let topic = self.node.image().topics.id(TRANSACTIONS_TOPIC)?;
        self.node
            .partitions()
            .find(topic, PartitionIndex(index))
            .filter(|replica| replica.is_open())
    }

    /// The last record of `id` that the node had committed when the request arrived, and those that it has committed since.
    fn entries(&self, id: &Str) -> (Option<&Entry>, &[Entry]) {
        let Some(id) = self.coordinator.ids.get(id) else {
            return (None, &[]);
        };
        let from = self
            .request
            .high_watermarks
            .get(&id.partition)
            .copied()
            .unwrap_or(0);
        let below = self
            .replica(id.partition)
            .map_or(i64::MAX, |replica| replica.high_watermark().0);
        let count = |below| id.entries.partition_point(|entry| entry.offset < below);
        (
            id.entries[..count(from)].last(),
            &id.entries[count(from)..count(below.max(from))],
        )
    }

    fn states(&self, id: &Str) -> Vec<Option<&State>> {
        let (first, later) = self.entries(id);
        let first = first.and_then(|entry| entry.state.as_ref());
        [first]
            .into_iter()
            .chain(later.iter().map(|entry| entry.state.as_ref()))
            .collect()
    }

    fn contradiction(&self, id: &Str, response: &str) -> String {
        let states = Vec::from_iter(
            self.states(id)
                .into_iter()
                .map(|state| Shown(state).to_string()),
        );
        format!(
            "{response}, but the committed state of {id} was {}",
            states.join(", then ")
        )
    }

    /// Requires a state that `explains` a response with `error`, unless that has another cause.
    fn require(
        &self,
        id: &Str,
        error: ErrorCode,
        explains: impl Fn(Option<&State>, ErrorCode) -> bool,
        request: impl FnOnce() -> String,
    ) -> Option<String> {
        let error = normalized(error);
        let depends_on_state = error == ErrorCode::NONE || STATE_ERRORS.contains(&error);
        (depends_on_state
            && !self
                .states(id)
                .into_iter()
                .any(|state| explains(state, error)))
        .then(|| self.contradiction(id, &format!("{error} for {}", request())))
    }

    fn init(&self) -> Option<String> {
        let (request, response) = self.decode::<InitProducerIdRequest>()?;
        let (id, timeout_ms) = (request.transactional_id?, request.transaction_timeout_ms);
        let expected =
            Some((request.producer_id, request.producer_epoch)).filter(|(id, _)| *id != -1);
        let granted = (response.producer_id, response.producer_epoch);
        let is_valid =
            (1..=self.node.config().transaction_max_timeout_ms()).contains(&timeout_ms.into());
        let wrong_timeout = if is_valid {
            ErrorCode::INVALID_TRANSACTION_TIMEOUT
        } else {
            ErrorCode::NONE
        };
        if response.error_code == wrong_timeout {
            return Some(format!("{wrong_timeout} for a timeout of {timeout_ms} ms"));
        }
        if response.error_code != ErrorCode::NONE {
            let explains =
                |state: Option<&State>, error| explains_init_error(state, expected, error);
            return self.require(&id, response.error_code, explains, || {
                shown_producer(expected)
            });
        }
        let is_written = explains_grant(&self.states(&id), expected, granted, timeout_ms);
        (!is_written).then(|| {
            self.contradiction(
                &id,
                &format!(
                    "{} for {} and a timeout of {timeout_ms} ms",
                    shown_producer(granted),
                    shown_producer(expected)
                ),
            )
        })
    }

    fn added(
        &self,
        id: &Str,
        producer: Producer,
        partition: &PartitionName,
        error: ErrorCode,
    ) -> Option<String> {
        let explains =
            |state: Option<&State>, error| explains_add(state, producer, partition, error);
        self.require(id, error, explains, || {
            format!(
                "{} and {}-{}",
                shown_producer(producer),
                partition.0,
                partition.1
            )
        })
    }

    fn add_partitions(&self) -> Option<String> {
        let (request, response) = self.decode::<AddPartitionsToTxnRequest>()?;
        let check = |id: &Str, producer, topics: &[AddPartitionsToTxnTopicResult]| {
            topics.iter().find_map(|topic| {
                topic.results_by_partition.iter().find_map(|result| {
                    self.added(
                        id,
                        producer,
                        &(topic.name.clone(), result.partition_index),
                        result.partition_error_code,
                    )
                })
            })
        };
        let producer = (
            request.v3_and_below_producer_id,
            request.v3_and_below_producer_epoch,
        );
        let single = check(
            &request.v3_and_below_transactional_id,
            producer,
            &response.results_by_topic_v3_and_below,
        );
        let mut batched = request
            .transactions
            .iter()
            .zip(&response.results_by_transaction);
        single.or_else(|| {
            batched.find_map(|(sent, result)| {
                check(
                    &sent.transactional_id,
                    (sent.producer_id, sent.producer_epoch),
                    &result.topic_results,
                )
            })
        })
    }

    fn add_offsets(&self) -> Option<String> {
        let (request, response) = self.decode::<AddOffsetsToTxnRequest>()?;
        let topic = self.node.image().topics.by_name(OFFSETS_TOPIC)?;
        let partition = (
            topic.name.clone(),
            partition_for(&request.group_id, topic.partitions.len()).0,
        );
        let producer = (request.producer_id, request.producer_epoch);
        self.added(
            &request.transactional_id,
            producer,
            &partition,
            response.error_code,
        )
    }

    fn end(&self) -> Option<String> {
        let (request, response) = self.decode::<EndTxnRequest>()?;
        let (producer, commit) = (
            (request.producer_id, request.producer_epoch),
            request.committed,
        );
        let bumps_epoch = self.request.version >= END_BUMPS_EPOCH_SINCE;
        let granted = (response.producer_id, response.producer_epoch);
        let explains = |state: Option<&State>, error| {
            explains_end(state, producer, commit, bumps_epoch, (error, granted))
        };
        let kind = if commit { "a commit" } else { "an abort" };
        self.require(
            &request.transactional_id,
            response.error_code,
            explains,
            || {
                format!(
                    "{kind} by {}, which continues as {}",
                    shown_producer(producer),
                    shown_producer(granted)
                )
            },
        )
    }

    fn describe(&self) -> Option<String> {
        let (_, response) = self.decode::<DescribeTransactionsRequest>()?;
        response.transaction_states.iter().find_map(|described| {
            let topics = described.topics.iter();
            let partitions: BTreeSet<PartitionName> = set_of(topics.flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|index| (topic.topic.clone(), *index))
            }));
            let is_described = |state: &State| {
                described.transaction_state == state.status.name()
                    && (described.producer_id, described.producer_epoch) == state.producer
                    && (
                        described.transaction_timeout_ms,
                        described.transaction_start_time_ms,
                    ) == (state.timeout_ms, state.start_ms)
                    && (self.request.is_restricted || partitions == state.partitions)
            };
            let explains = |state: Option<&State>, error| match error {
                ErrorCode::NONE => state.is_some_and(is_described),
                _ => state.is_none(),
            };
            self.require(
                &described.transactional_id,
                described.error_code,
                explains,
                || {
                    let names = partitions.iter().map(|(topic, index)| format!("{topic}-{index}"));
                    format!(
                        "the state {} of {}, with a timeout of {} ms, the start {} and the partitions {}",
                        described.transaction_state,
                        shown_producer((described.producer_id, described.producer_epoch)),
                        described.transaction_timeout_ms,
                        described.transaction_start_time_ms,
                        plain(&Vec::from_iter(names))
                    )
                },
            )
        })
    }

    fn list(&self) -> Option<String> {
        let (request, response) = self.decode::<ListTransactionsRequest>()?;
        let (states, producer_ids) = (&request.state_filters, &request.producer_id_filters);
        let passes = |state: &State| {
            (states.is_empty() || states.iter().any(|name| *name == state.status.name()))
                && (producer_ids.is_empty() || producer_ids.contains(&state.producer.0))
        };
        let filters = || format!("the filters {} and {}", plain(states), plain(&producer_ids));
        let listed = &response.transaction_states;
        let wrong = listed.iter().find_map(|listed| {
            let is_listed = |state: &State| {
                passes(state)
                    && listed.transaction_state == state.status.name()
                    && listed.producer_id == state.producer.0
            };
            let explains = |state: Option<&State>, _| state.is_some_and(is_listed);
            self.require(&listed.transactional_id, ErrorCode::NONE, explains, || {
                format!(
                    "{} with the state {} of producer {}",
                    filters(),
                    listed.transaction_state,
                    listed.producer_id
                )
            })
        });
        let has_other_filter =
            request.duration_filter >= 0 || request.transactional_id_pattern.is_some();
        if wrong.is_some()
            || response.error_code != ErrorCode::NONE
            || has_other_filter
            || self.request.is_restricted
            || self.is_stopping
        {
            return wrong;
        }
        let (missing, _) = self.coordinator.ids.iter().find(|(name, id)| {
            self.entries(name)
                .0
                .is_some_and(|entry| self.leads(id.partition, entry.leader_epoch))
                && self
                    .states(name)
                    .into_iter()
                    .all(|state| state.is_some_and(passes))
                && listed
                    .iter()
                    .all(|listed| listed.transactional_id != **name)
        })?;
        Some(self.contradiction(
            missing,
            &format!("a list without {missing} for {}", filters()),
        ))
    }

    /// Whether the node still leads a partition of `__transaction_state` in `epoch`.
    fn leads(&self, index: i32, epoch: i32) -> bool {
        self.replica(index).is_some_and(|replica| {
            let state = self.node.image().topics.partition(replica.topic_id, index);
            replica.usable(None).is_ok()
                && replica.assignment().leader_epoch.0 == epoch
                && state.is_some_and(|state| state.leader_epoch.0 == epoch)
        })
    }

    fn markers(&self) -> Option<String> {
        let (request, response) = self.decode::<WriteTxnMarkersRequest>()?;
        request
            .markers
            .iter()
            .zip(&response.markers)
            .find_map(|(sent, result)| {
                let producer = (sent.producer_id, sent.producer_epoch);
                let marker = Marker {
                    commit: sent.transaction_result,
                    coordinator_epoch: sent.coordinator_epoch,
                };
                let mut succeeded = result.topics.iter().flat_map(|topic| {
                    let succeeded = topic
                        .partitions
                        .iter()
                        .filter(|result| result.error_code == ErrorCode::NONE);
                    succeeded.map(|result| (topic.name.clone(), result.partition_index))
                });
                let (topic, index) = succeeded.find(|partition| {
                    self.histories.get(partition).is_some_and(|history| {
                        history
                            .markers_since(self.request.arrived, producer)
                            .all(|committed| committed != marker)
                    })
                })?;
                Some(format!(
                    "success for {}, before {topic}-{index} has committed its marker",
                    shown_producer(producer)
                ))
            })
    }
}
