//! Transactions: the coordinator's state machine, and the requests that brokers send each other for it. KIP-98, KIP-360, KIP-890.
//!
//! [`Transactions`] is the state machine of one partition of `__transaction_state`. It never sends a marker itself: it returns an
//! [`Ending`], which reaches [`markers`] only after the decision is committed.
//!
//! Kafka returns CONCURRENT_TRANSACTIONS while the markers of the previous transaction are being written, and the sender backs off.
//! Here such a request is parked until the markers are committed, and gets that error only if they take too long.
//!
//! These weaknesses are Kafka's too:
//!
//! - Before transaction version 2, a delayed request can act on the producer's next transaction.
//! - A replaced group coordinator serves OffsetFetch from its old state until it learns of its
//!   successor.
//! - A replaced transaction coordinator rejects the commit of a transaction that began at its
//!   successor, here with INVALID_TXN_STATE and in Kafka with PRODUCER_FENCED.
//! - If a request bumps a producer's epoch, and the coordinator fails over before the producer
//!   retries that request, the producer is fenced.
#![forbid(unsafe_code)]

mod admin;
pub mod channels;
mod instrumentation;
pub mod markers;
mod metadata;
mod transitions;
pub mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::config::limits::{Limit, TRANSACTIONAL_ID_BYTES};
use trialog_base::config::memory::Budget;
use trialog_base::config::{BrokerKey, Config, broker_key};
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_coordinator::{
    Footprint, Growth, GrowthKind, IdMap, Machine, Record, Timers, Usage, Waiter, partition_for,
};
use trialog_metadata::{Image, TRANSACTIONS_TOPIC, features};
use trialog_wire::ids::{PartitionIndex, ProducerId};
use trialog_wire::{ErrorCode, Str, list_transactions_response};

pub use admin::Filter;
pub use instrumentation::Mutant;
pub use metadata::{Metadata, State};
use transitions::Decision;

/// The `transaction.version` from which each transaction has its own producer epoch.
const EPOCH_PER_TRANSACTION: i16 = 2;

/// `trialog.max.transactional.ids` accounts for a value up to this size.
const PLAIN_RECORD_BYTES: usize = 512;
/// Memory for each further byte. A partition has 4 bytes in a record, and a set entry in memory.
const MEMORY_PER_RECORD_BYTE: usize = 24;

type TxnContext<'a> = trialog_coordinator::CoordinatorContext<'a, Response, Ending>;

/// A topic name and a partition index.
pub type TopicPartition = (Str, i32);

/// A producer id with one of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// The producer id.
    pub id: ProducerId,
    /// No client gets an epoch above 32766, so that the coordinator can always fence it.
    pub epoch: i16,
}

/// A request to the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Changes the state of a transactional id.
    Write(Str, Write),
    /// Checks that partitions are part of the producer's open transaction.
    Verify(Str, Producer, BTreeSet<TopicPartition>),
    /// One id of DescribeTransactions.
    Describe(Str),
    /// The matching ids of this partition.
    List(Filter),
}

/// A change of one transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// InitProducerId: fences earlier producers, and aborts their open transaction.
    Init {
        /// The timeout of the producer's transactions.
        timeout_ms: i32,
        /// The id and epoch of a producer that wants to continue after an error (KIP-360).
        expected: Option<Producer>,
    },
    /// Adds partitions, and opens a transaction if there is none.
    Add {
        /// The sender.
        producer: Producer,
        /// The partitions to add, all of which exist in the metadata image.
        partitions: BTreeSet<TopicPartition>,
        /// True if a broker adds them for a producer of transaction version 2.
        bumps_epoch: bool,
    },
    /// EndTxn.
    End {
        /// The sender.
        producer: Producer,
        /// False to abort.
        commit: bool,
        /// True for a producer of transaction version 2.
        bumps_epoch: bool,
    },
}

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    /// The request that gets the response.
    pub waiter: Waiter,
    /// An unused producer id, with the first epoch for a new transactional id. See [`Request::may_need_producer_id`].
    pub spare: Option<Producer>,
}

/// The result of a request.
pub type Response = Result<Reply, ErrorCode>;

/// The result of a successful request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The id and epoch that the producer uses from now on.
    Producer(Producer),
    /// The partitions that were rejected. All others are part of the transaction.
    Rejected(BTreeMap<TopicPartition, ErrorCode>),
    /// The state of one transactional id.
    Described(Box<Metadata>),
    /// The ids that match a filter.
    Listed(Vec<list_transactions_response::TransactionState>),
}

/// The content of a transaction marker, without the coordinator epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// Its epoch is above that of the records if the end of the transaction fences the producer.
    pub producer: Producer,
    /// False for an abort.
    pub commit: bool,
    /// The transaction version under which the transaction ended.
    pub version: i16,
}

/// A decided transaction whose markers must be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// The owner of the transaction.
    pub transactional_id: Str,
    /// What each partition gets.
    pub marker: Marker,
    /// The partitions that need the marker.
    pub partitions: BTreeSet<TopicPartition>,
}

/// The transactional ids of one partition of `__transaction_state`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transactions {
    ids: IdMap<Metadata>,
    /// The timeout of each open transaction, and the expiry of each idle id.
    deadlines: Timers<Str>,
    /// Requests that wait for the markers of their id, oldest first.
    parked: BTreeMap<Str, Vec<Parked>>,
    /// The earliest deadline in each list of `parked`.
    parked_deadlines: Timers<Str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Parked {
    sender: Sender,
    write: Write,
    deadline: Instant,
}

impl Request {
    /// The transactional id; `None` for a list.
    #[must_use]
    pub fn transactional_id(&self) -> Option<&Str> {
        match self {
            Request::Write(id, _) | Request::Verify(id, ..) | Request::Describe(id) => Some(id),
            Request::List(_) => None,
        }
    }

    /// True if the request may start a transactional id or exhaust an epoch. It should then come with [`Sender::spare`].
    #[must_use]
    pub fn may_need_producer_id(&self) -> bool {
        match self {
            Request::Write(_, Write::Init { .. }) => true,
            Request::Write(
                _,
                Write::End {
                    producer,
                    bumps_epoch,
                    ..
                },
            ) => *bumps_epoch && producer.is_exhausted(),
            _ => false,
        }
    }
}

impl Producer {
    /// From the fields of a request or record.
    #[must_use]
    pub fn new(id: i64, epoch: i16) -> Producer {
        let id = ProducerId(id);
        Producer { id, epoch }
    }

    fn is_exhausted(self) -> bool {
        self.epoch >= i16::MAX - 1
    }
}

/// The partition of `__transaction_state` that holds a transactional id; `None` until that topic exists.
#[must_use]
pub fn state_partition(image: &Image, transactional_id: &str) -> Option<PartitionIndex> {
    let topic = image.topics.by_name(TRANSACTIONS_TOPIC)?;
    Some(partition_for(transactional_id, topic.partitions.len()))
}

/// Groups partitions by topic, as messages and records list them.
pub fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> impl Iterator<Item = (Str, Vec<i32>)> {
    let mut topics: BTreeMap<Str, Vec<i32>> = BTreeMap::new();
    for (topic, index) in partitions {
        topics.entry(topic.clone()).or_default().push(*index);
    }
    topics.into_iter()
}

fn millis(config: &Config, key: BrokerKey<i64>) -> Duration {
    Duration::from_millis(config.get(key).unsigned_abs())
}

/// The longest that a request is parked.
fn parking_time(config: &Config) -> Duration {
    millis(
        config,
        broker_key::ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MAX_MS,
    )
}

fn transaction_version(image: &Image) -> i16 {
    let level = image.features.get(features::TRANSACTION_VERSION);
    level.copied().unwrap_or(0)
}

impl Transactions {
    /// How much of its share of the limit on transactional ids this partition uses.
    pub fn usage(&self, config: &Config, image: &Image) -> Usage {
        let (limit, used) = (Limit::TransactionalIds, self.ids.weight());
        Usage::of_partition(config, image, TRANSACTIONS_TOPIC, limit, used)
    }

    /// Decides a write, or parks it until `deadline`.
    fn write(&mut self, ctx: &mut TxnContext, id: &Str, request: Parked) {
        let exceeds_limit =
            matches!(request.write, Write::Init { .. }) && !self.ids.contains_key(id) && {
                let usage = self.usage(ctx.config, ctx.image);
                ctx.admit_id(id, &[(Limit::TransactionalIds, usage)])
                    .is_err()
            };
        mutate!(ctx.mutants, Mutant::ExceedTransactionalIdLimit => let exceeds_limit = false);
        if exceeds_limit {
            return ctx.reply(request.sender.waiter, Err(ErrorCode::POLICY_VIOLATION));
        }
        let context = transitions::Context {
            now_ms: ctx.now.wall.0,
            version: transaction_version(ctx.image),
            spare: request.sender.spare,
        };
        let decision = transitions::decide(self.ids.get(id), &request.write, context, ctx.mutants);
        match decision {
            Ok(Decision::Respond(reply)) => ctx.reply(request.sender.waiter, Ok(reply)),
            Ok(Decision::Change(next, reply)) => {
                self.put(ctx, id, next);
                ctx.reply(request.sender.waiter, Ok(reply));
            }
            Ok(Decision::Fence(next)) => {
                self.put(ctx, id, next);
                self.park(id, request);
            }
            Err(ErrorCode::CONCURRENT_TRANSACTIONS) if ctx.now.mono < request.deadline => {
                self.park(id, request)
            }
            Err(error) => {
                let (action, producer) = match request.write {
                    Write::Init { expected, .. } => ("rejects an InitProducerId", expected),
                    Write::Add { producer, .. } => {
                        ("rejects partitions of a transaction", Some(producer))
                    }
                    Write::End {
                        producer,
                        commit: true,
                        ..
                    } => ("rejects the commit of a transaction", Some(producer)),
                    Write::End { producer, .. } => {
                        ("rejects the abort of a transaction", Some(producer))
                    }
                };
                self.report_rejection(ctx, id, action, producer, error);
                ctx.reply(request.sender.waiter, Err(error));
            }
        }
    }

    #[cold]
    fn report_rejection(
        &self,
        ctx: &mut TxnContext,
        id: &Str,
        action: &'static str,
        sender: Option<Producer>,
        error: ErrorCode,
    ) {
        let current = || self.ids.get(id);
        decision!(
            ctx.out,
            Subject::Transaction(id.clone()),
            action,
            match error {
                ErrorCode::INVALID_PRODUCER_ID_MAPPING => "the id has another producer, or none",
                ErrorCode::PRODUCER_FENCED => "the sender's epoch is not the current one",
                ErrorCode::CONCURRENT_TRANSACTIONS => "the previous transaction is still ending",
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => "it has no spare producer id",
                _ => "the state does not permit it",
            },
            error,
            producer = sender.map(|sender| sender.id),
            epoch = sender.map(|sender| sender.epoch),
            current_producer = current().map(|current| current.producer.id),
            current_epoch = current().map(|current| current.producer.epoch),
            state = current().map(|current| current.state.name())
        );
    }

    fn park(&mut self, id: &Str, request: Parked) {
        let id = id.detached();
        if self.parked_deadlines.when(&id).is_none() {
            self.parked_deadlines.set(id.clone(), request.deadline);
        }
        self.parked.entry(id).or_default().push(request);
    }

    /// Decides the parked requests of an id again.
    fn unpark(&mut self, ctx: &mut TxnContext, id: &Str) {
        self.parked_deadlines.cancel(id);
        for request in self.parked.remove(id).unwrap_or_default() {
            self.write(ctx, id, request);
        }
    }

    /// All markers of a transaction are committed. Returns its partitions.
    pub fn complete(
        &mut self,
        ctx: &mut TxnContext,
        id: &Str,
        marker: Marker,
    ) -> BTreeSet<TopicPartition> {
        let current = self.ids.get_mut(id);
        let Some(current) = current.filter(|current| current.marker() == Some(marker)) else {
            return BTreeSet::new();
        };
        let partitions = std::mem::take(&mut current.partitions);
        let next = transitions::complete(current, ctx.now.wall.0);
        self.put(ctx, id, next);
        self.unpark(ctx, id);
        partitions
    }

    /// Writes the next state of an id, and applies it by replaying the record.
    fn put(&mut self, ctx: &mut TxnContext, id: &Str, next: Metadata) {
        if let Some(marker) = next.marker() {
            decision!(
                ctx.out,
                Subject::Transaction(id.clone()),
                "prepares the markers",
                "the transaction ends",
                commit = marker.commit,
                producer = marker.producer.id,
                epoch = marker.producer.epoch,
                previous_epoch = self.ids.get(id).map(|current| current.producer.epoch)
            );
        }
        let record = next.record(id, transaction_version(ctx.image));
        let was_open = self.ids.get(id).map(|current| current.state) == Some(State::Ongoing);
        if let Err(error) = self.replay(&record, None) {
            panic!("a record that was just written cannot be replayed: {error}");
        }
        if let Some(current) = self.ids.get_mut(id) {
            current.last_epoch = next.last_epoch;
        }
        let is_open = next.state == State::Ongoing;
        mutate!(ctx.mutants, Mutant::KeepTransactionStartInMemory if is_open && !was_open
            => return self.schedule(ctx, id));
        ctx.records.push(record);
        if !(was_open && is_open) {
            self.schedule(ctx, id);
        }
    }

    /// Starts what the state of an id waits for: its markers, its timeout or its expiry.
    fn schedule(&mut self, ctx: &mut TxnContext, id: &Str) {
        let Some((id, current)) = self.ids.get_key_value(id) else {
            return;
        };
        self.deadlines.cancel(id);
        if let Some(marker) = current.marker() {
            return ctx.actions.push(Ending {
                transactional_id: id.clone(),
                marker,
                partitions: current.partitions.clone(),
            });
        }
        let (age_ms, limit_ms, interval_ms) = match current.state {
            // A two-phase commit (KIP-939) that Kafka began has no timeout.
            State::Ongoing if current.timeout_ms == i32::MAX => return,
            State::Ongoing => (
                ctx.now.wall.0.saturating_sub(current.start_ms),
                i64::from(current.timeout_ms),
                ctx.config
                    .transaction_abort_timed_out_transaction_cleanup_interval_ms(),
            ),
            // The greatest plausible age, because `ctx.expiry` may lag now and catch up soon.
            // `on_deadline` still deletes an id only if its age is proven.
            _ => (
                (ctx.now.wall.0.saturating_sub(current.update_ms))
                    .max(ctx.expiry.written_age_ms(current.update_ms)),
                ctx.config.transactional_id_expiration_ms(),
                ctx.config
                    .transaction_remove_expired_transaction_cleanup_interval_ms(),
            ),
        };
        mutate!(ctx.mutants, Mutant::HalveTransactionDeadlines => let limit_ms = limit_ms / 2);
        mutate!(ctx.mutants, Mutant::ExtendTransactionDeadlines
            => let limit_ms = limit_ms.saturating_add(8000));
        // The previous coordinator's clock may be ahead of this one, which must not extend the wait.
        let left_ms = limit_ms.saturating_sub(age_ms.max(0)).max(0).unsigned_abs();
        let due = ctx.now.mono + Duration::from_millis(left_ms);
        // As in Kafka, deadlines are checked at intervals. This also spaces the attempts while the log rejects appends.
        let interval = interval_ms.unsigned_abs().max(1) * 1_000_000;
        let check = Instant((due.0 / interval + 1).saturating_mul(interval));
        self.deadlines.set(id.clone(), check);
    }

    /// Aborts a transaction that has timed out, or removes an idle id.
    fn on_deadline(&mut self, ctx: &mut TxnContext, id: &Str) {
        match self.ids.get(id) {
            Some(current) if current.state == State::Ongoing => {
                mutate!(ctx.mutants, Mutant::NeverTimeOutTransactions => return);
                let version = transaction_version(ctx.image);
                decision!(
                    ctx.out,
                    Subject::Transaction(id.clone()),
                    "aborts a transaction",
                    "it has timed out",
                    age_ms = ctx.now.wall.0.saturating_sub(current.start_ms),
                    timeout_ms = current.timeout_ms
                );
                let next = transitions::fence(current, version, ctx.now.wall.0, ctx.mutants);
                self.put(ctx, id, next);
            }
            Some(current) if !has_expired(ctx, current.update_ms) => self.schedule(ctx, id),
            Some(current) => {
                decision!(
                    ctx.out,
                    Subject::Transaction(id.clone()),
                    "deletes a transactional id",
                    "it has expired",
                    idle_ms = ctx.now.wall.0.saturating_sub(current.update_ms),
                    expiration_ms = ctx.config.transactional_id_expiration_ms()
                );
                self.ids.remove(id);
                ctx.records.push(metadata::tombstone(id));
            }
            None => {}
        }
    }
}

/// Whether an idle id whose deadline has passed is really that old. The deadline proves it only if
/// no clock has stepped during the whole wait.
fn has_expired(ctx: &TxnContext, update_ms: i64) -> bool {
    let age_ms = ctx.expiry.written_age_ms(update_ms);
    age_ms.max(ctx.expiry.steady_ms()) >= ctx.config.transactional_id_expiration_ms()
}

impl Machine for Transactions {
    type Request = Request;
    type RequestContext = Sender;
    type Response = Response;
    type Action = Ending;

    fn handle(&mut self, ctx: &mut TxnContext, sender: Sender, request: Request) {
        match request {
            Request::Write(id, write) => {
                let deadline = ctx.now.mono + parking_time(ctx.config);
                let request = Parked {
                    sender,
                    write,
                    deadline,
                };
                self.write(ctx, &id, request);
            }
            read => self.read(self, ctx, sender, read),
        }
    }

    fn is_read(request: &Request) -> bool {
        !matches!(request, Request::Write(..))
    }

    fn read(&self, _latest: &Transactions, ctx: &mut TxnContext, sender: Sender, request: Request) {
        let response = match request {
            Request::Verify(id, producer, partitions) => {
                mutate!(ctx.mutants, Mutant::VerifyAnyPartition
                    => let partitions = BTreeSet::new());
                transitions::verify(self.ids.get(&id), producer, partitions).inspect_err(|error| {
                    let action = "rejects a verification";
                    self.report_rejection(ctx, &id, action, Some(producer), *error);
                })
            }
            Request::Describe(id) => self.describe(&id),
            Request::List(filter) => Ok(self.list(&filter, ctx.now.wall.0)),
            Request::Write(..) => unreachable!("a write is handled as a read"),
        };
        ctx.reply(sender.waiter, response);
    }

    const BUDGET: Budget = Budget::TransactionState;
    const BORROWS_FROM_IDS: bool = true;

    fn growth<'a>(
        &self,
        image: &Image,
        _: &Self::RequestContext,
        request: &'a Request,
    ) -> Option<(&'a Str, Growth)> {
        let Request::Write(id, write) = request else {
            return None;
        };
        let growth = match (write, self.ids.get(id)) {
            (Write::Init { .. }, None) => Growth {
                added: Footprint {
                    state_bytes: 0,
                    id_bytes: TRANSACTIONAL_ID_BYTES,
                },
                kind: GrowthKind::NewId,
            },
            (Write::Add { partitions, .. }, Some(current)) => {
                let bytes = |state: &Metadata| {
                    Self::state_bytes(&state.record(id, transaction_version(image)))
                };
                let mut next = current.clone();
                next.state = State::Ongoing;
                next.partitions.extend(partitions.iter().cloned());
                Growth::new(bytes(&next).saturating_sub(bytes(current)))
            }
            (Write::Init { .. } | Write::Add { .. } | Write::End { .. }, _) => return None,
        };
        Some((id, growth))
    }

    fn footprint(&self, id: &str) -> Footprint {
        Footprint {
            state_bytes: 0,
            id_bytes: self.ids.weight_of(id) * TRANSACTIONAL_ID_BYTES,
        }
    }

    fn id_bytes(&self) -> usize {
        self.ids.weight() * TRANSACTIONAL_ID_BYTES
    }

    fn state_bytes(record: &Record) -> usize {
        (record.size() - record.key.len()).saturating_sub(PLAIN_RECORD_BYTES)
            * MEMORY_PER_RECORD_BYTE
    }

    fn response_bytes(response: &Response) -> usize {
        match response {
            Ok(Reply::Described(state)) => state.partitions.len() * size_of::<TopicPartition>(),
            Ok(Reply::Listed(ids)) => size_of_val(ids.as_slice()),
            Ok(Reply::Producer(_) | Reply::Rejected(_)) | Err(_) => 0,
        }
    }

    fn inspect(&self, _ctx: &TxnContext, request: Option<&Request>) -> Vec<Response> {
        let only = request.and_then(Request::transactional_id);
        let ids = self.ids.keys();
        let ids = ids.filter(|id| only.is_none_or(|only| only == *id));
        ids.map(|id| self.describe(id)).collect()
    }

    fn check(&self) {
        for (id, current) in self.ids.iter() {
            let has_deadline = self.deadlines.when(id).is_some();
            assert!(
                !(has_deadline && current.marker().is_some()),
                "{id}: a decided transaction can time out"
            );
        }
        for (id, parked) in &self.parked {
            let is_ending = self.ids.get(id).and_then(Metadata::marker).is_some();
            assert!(is_ending, "{id}: a parked request has nothing to wait for");
            assert_eq!(
                self.parked_deadlines.when(id),
                parked.first().map(|request| request.deadline),
                "{id}: the oldest parked request has no timer"
            );
        }
    }

    fn load_buffer_size(config: &Config) -> i64 {
        config.transaction_state_log_load_buffer_size()
    }

    fn time_out(_response: Response) -> Response {
        Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)
    }

    fn reject(_request: &Request, error: ErrorCode) -> Response {
        Err(error)
    }

    fn fail(_response: Response, error: ErrorCode) -> Response {
        Err(error)
    }

    fn replay(&mut self, record: &Record, _producer: Option<ProducerId>) -> Result<(), String> {
        match metadata::decode(record)? {
            Some((id, Some(current))) => self.ids.insert(id, current),
            Some((id, None)) => self.ids.remove(&id),
            None => {}
        }
        Ok(())
    }

    /// No producer writes to `__transaction_state`.
    fn end_transaction(&mut self, _producer: ProducerId, _commit: bool) {}

    fn resume(&mut self, ctx: &mut TxnContext) {
        for id in Vec::from_iter(self.ids.keys().cloned()) {
            self.schedule(ctx, &id);
        }
        mutate!(ctx.mutants, Mutant::ForgetMarkersAtLoad if !ctx.actions.is_empty()
            => ctx.actions.clear());
    }

    fn release(&mut self, ctx: &mut TxnContext, error: ErrorCode) {
        self.parked_deadlines = Timers::default();
        for request in std::mem::take(&mut self.parked).into_values().flatten() {
            ctx.reply(request.sender.waiter, Err(error));
        }
    }

    fn next_timer(&self) -> Option<Instant> {
        let timers = [self.deadlines.next(), self.parked_deadlines.next()];
        timers.into_iter().flatten().min()
    }

    fn on_timer(&mut self, ctx: &mut TxnContext) -> bool {
        if let Some(id) = self.parked_deadlines.take_due(ctx.now.mono) {
            self.unpark(ctx, &id);
        } else if let Some(id) = self.deadlines.take_due(ctx.now.mono) {
            self.on_deadline(ctx, &id);
        } else {
            return false;
        }
        true
    }

    /// The marker sender skips deleted partitions, so the state need not change.
    fn on_topics(&mut self, _ctx: &mut TxnContext, _changed: &[Str], _removed: &[Str]) {}
}

#[cfg(test)]
mod tests;
