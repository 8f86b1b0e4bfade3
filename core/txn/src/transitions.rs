//! The rules by which a transactional id changes state, as pure functions. They follow Kafka's `TransactionCoordinator`.
//!
//! EndTxn writes the decision and returns an action, which the coordinator releases only when the
//! decision is committed. So the next coordinator cannot decide otherwise. A load repeats the
//! actions of all incomplete transactions.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ErrorCode;
use trialog_wire::ids::ProducerId;

use super::{
    EPOCH_PER_TRANSACTION, Metadata, Producer, Reply, Response, State, TopicPartition, Write,
};
use crate::instrumentation::Mutant;

/// The inputs of a decision, besides the state and the request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context {
    pub now_ms: i64,
    /// The cluster's `transaction.version`.
    pub version: i16,
    pub spare: Option<Producer>,
}

#[derive(Debug)]
pub(super) enum Decision {
    /// Nothing changes.
    Respond(Reply),
    Change(Metadata, Reply),
    /// The open transaction is aborted. The request is decided again when that is complete.
    Fence(Metadata),
}

type Decided = Result<Decision, ErrorCode>;

impl Context {
    /// Clients retry the error, and the broker has requested a block of ids meanwhile.
    fn spare(self) -> Result<Producer, ErrorCode> {
        self.spare.ok_or(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
    }
}

impl Metadata {
    /// The basis of the next state.
    fn successor(&self, state: State, now_ms: i64) -> Metadata {
        Metadata {
            state,
            previous_id: self.producer.id,
            update_ms: now_ms,
            ..self.clone()
        }
    }

    fn check_producer(&self, producer: Producer) -> Result<(), ErrorCode> {
        if producer.id != self.producer.id {
            Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
        } else if producer.epoch != self.producer.epoch {
            Err(ErrorCode::PRODUCER_FENCED)
        } else {
            Ok(())
        }
    }

    fn check_not_ending(&self) -> Result<(), ErrorCode> {
        match self.marker() {
            Some(_) => Err(ErrorCode::CONCURRENT_TRANSACTIONS),
            None => Ok(()),
        }
    }

    /// True if the latest change replaced `producer`, whose epochs were exhausted.
    fn has_replaced(&self, producer: Producer) -> bool {
        producer.id == self.previous_id
            && producer.id != self.producer.id
            && producer.is_exhausted()
    }
}

pub(super) fn decide(
    current: Option<&Metadata>,
    write: &Write,
    cx: Context,
    mutants: &mut Mutants,
) -> Decided {
    match (current, write) {
        (None, Write::Init { timeout_ms, .. }) => create(*timeout_ms, cx),
        (None, _) => Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING),
        (
            Some(current),
            Write::Init {
                timeout_ms,
                expected,
            },
        ) => init(current, *timeout_ms, *expected, cx, mutants),
        (
            Some(current),
            Write::Add {
                producer,
                partitions,
                bumps_epoch,
            },
        ) => add(current, *producer, partitions, *bumps_epoch, cx, mutants),
        (
            Some(current),
            &Write::End {
                producer,
                commit,
                bumps_epoch,
            },
        ) => {
            mutate!(mutants, Mutant::KeepEpochAcrossTransactions => let bumps_epoch = false);
            if bumps_epoch {
                end_with_next_epoch(current, producer, commit, cx, mutants)
            } else {
                end_in_same_epoch(current, producer, commit, cx, mutants)
            }
        }
    }
}

fn create(timeout_ms: i32, cx: Context) -> Decided {
    let producer = cx.spare()?;
    let next = Metadata {
        producer,
        previous_id: producer.id,
        next_id: None,
        last_epoch: None,
        timeout_ms,
        state: State::Empty,
        partitions: BTreeSet::new(),
        start_ms: -1,
        update_ms: cx.now_ms,
        client_version: 0,
    };
    Ok(Decision::Change(next, Reply::Producer(producer)))
}

fn init(
    current: &Metadata,
    timeout_ms: i32,
    expected: Option<Producer>,
    cx: Context,
    mutants: &mut Mutants,
) -> Decided {
    current.check_not_ending()?;
    if expected.is_some_and(|old| old.id != current.producer.id && !current.has_replaced(old)) {
        return Err(ErrorCode::PRODUCER_FENCED);
    }
    if current.state == State::Ongoing {
        let next = fence(current, cx.version, cx.now_ms, mutants);
        return Ok(Decision::Fence(next));
    }
    let is_retry = expected.is_some_and(|old| old != current.producer);
    if is_retry && expected.map(|old| old.epoch) != current.last_epoch {
        return Err(ErrorCode::PRODUCER_FENCED);
    }
    let mut next = Metadata {
        timeout_ms,
        start_ms: -1,
        last_epoch: expected.map(|old| old.epoch),
        ..current.successor(State::Empty, cx.now_ms)
    };
    let is_exhausted = current.producer.is_exhausted();
    mutate!(mutants, Mutant::KeepExhaustedProducerId
        => let is_exhausted = current.producer.epoch == i16::MAX);
    if is_retry && current.producer.epoch < i16::MAX {
        next.previous_id = current.previous_id;
    } else if is_exhausted {
        next.producer = first_epoch(cx.spare()?.id);
    } else {
        next.producer.epoch += 1;
    }
    let producer = next.producer;
    Ok(Decision::Change(next, Reply::Producer(producer)))
}

fn add(
    current: &Metadata,
    producer: Producer,
    partitions: &BTreeSet<TopicPartition>,
    bumps_epoch: bool,
    cx: Context,
    mutants: &mut Mutants,
) -> Decided {
    // This comes first, because the producer may already use the id that replaces an exhausted one.
    current.check_not_ending()?;
    let checked = current.check_producer(producer);
    mutate!(mutants, Mutant::AddPartitionsOfZombie if checked == Err(ErrorCode::PRODUCER_FENCED)
        => let checked = Ok(()));
    checked?;
    let added = Reply::Rejected(BTreeMap::new());
    mutate!(mutants, Mutant::ConfirmPartitionsFromMemory
        if !bumps_epoch
            && current.state == State::Ongoing
            && partitions.is_subset(&current.partitions)
        => return Ok(Decision::Respond(added)));
    let mut next = match current.state {
        // Before transaction version 2, all transactions share an epoch. A deposed coordinator may
        // still hold one that its successor has committed, and would let the records of the next one
        // in before that marker. Unlike Kafka, it must therefore commit a record, which it cannot.
        State::Ongoing if partitions.is_subset(&current.partitions) && bumps_epoch => {
            return Ok(Decision::Respond(added));
        }
        State::Ongoing => current.successor(State::Ongoing, cx.now_ms),
        // No marker could fence a transaction of this epoch.
        _ if producer.epoch == i16::MAX => return Err(ErrorCode::PRODUCER_FENCED),
        _ => Metadata {
            start_ms: cx.now_ms,
            ..current.successor(State::Ongoing, cx.now_ms)
        },
    };
    mutate!(mutants, Mutant::ForgetEarlierPartitions if !next.partitions.is_empty()
        => next.partitions.clear());
    next.partitions.extend(partitions.iter().cloned());
    next.client_version = if bumps_epoch {
        EPOCH_PER_TRANSACTION
    } else {
        0
    };
    Ok(Decision::Change(next, added))
}

/// EndTxn before transaction version 2.
fn end_in_same_epoch(
    current: &Metadata,
    producer: Producer,
    commit: bool,
    cx: Context,
    mutants: &mut Mutants,
) -> Decided {
    current.check_producer(producer)?;
    current.check_not_ending()?;
    let is_retry = current.state == completed(commit);
    mutate!(mutants, Mutant::AcceptOppositeEndTxn if current.state == completed(!commit)
        => let is_retry = true);
    match current.state {
        State::Ongoing => {
            let next = Metadata {
                client_version: 0,
                ..current.successor(prepared(commit), cx.now_ms)
            };
            Ok(Decision::Change(next, Reply::Producer(producer)))
        }
        _ if is_retry => {
            mutate!(mutants, Mutant::ConfirmEndFromMemory
                => return Ok(Decision::Respond(Reply::Producer(producer))));
            // To a deposed coordinator, the end of a later transaction looks like this retry. The
            // response therefore waits for a record, which only the current coordinator can commit.
            let next = Metadata {
                update_ms: cx.now_ms,
                ..current.clone()
            };
            Ok(Decision::Change(next, Reply::Producer(producer)))
        }
        _ => Err(ErrorCode::INVALID_TXN_STATE),
    }
}

/// EndTxn of transaction version 2. A request with the previous epoch is a retry, and one with the current epoch ends a new transaction.
fn end_with_next_epoch(
    current: &Metadata,
    producer: Producer,
    commit: bool,
    cx: Context,
    mutants: &mut Mutants,
) -> Decided {
    current.check_not_ending()?;
    let is_retry = match current.has_replaced(producer) {
        true => current.producer.epoch == 0,
        // An EndTxn of an older version has kept the epoch. It belongs to a successor, and a zombie must not get it.
        false => {
            current.client_version >= EPOCH_PER_TRANSACTION
                && producer.id == current.producer.id
                && producer.epoch.checked_add(1) == Some(current.producer.epoch)
        }
    };
    mutate!(mutants, Mutant::RejectEndRetryAfterNewId if producer.id != current.producer.id
        => let is_retry = false);
    if is_retry {
        return repeat_end(current, commit, cx);
    }
    current.check_producer(producer)?;
    let mut next = prepare_with_next_epoch(current, commit, cx.now_ms);
    if current.state != State::Ongoing {
        // A producer cannot know whether its first write opened a transaction, so it may always abort.
        if commit {
            return Err(ErrorCode::INVALID_TXN_STATE);
        }
        next.start_ms = cx.now_ms;
    }
    if producer.is_exhausted() {
        next.next_id = Some(cx.spare()?.id);
    }
    let successor = next.next_id.map_or(next.producer, first_epoch);
    mutate!(mutants, Mutant::TruncateNextProducerId
        if next.next_id.is_some_and(|id| id.0 > i32::MAX.into())
        => next.next_id = Some(ProducerId(successor.id.0 & i64::from(i32::MAX))));
    Ok(Decision::Change(next, Reply::Producer(successor)))
}

fn repeat_end(current: &Metadata, commit: bool, cx: Context) -> Decided {
    match current.state {
        State::Empty | State::Ongoing => Err(ErrorCode::PRODUCER_FENCED),
        // A timeout has overtaken the commit. Kafka Streams recovers from this code, but not from the next one. KAFKA-20785.
        State::CompleteAbort if commit => Err(ErrorCode::PRODUCER_FENCED),
        state if state != completed(commit) => Err(ErrorCode::INVALID_TXN_STATE),
        // A timeout has aborted the transaction of the last epoch, and had no spare id.
        state if current.producer.epoch == i16::MAX => {
            let producer = first_epoch(cx.spare()?.id);
            let next = Metadata {
                producer,
                ..current.successor(state, cx.now_ms)
            };
            Ok(Decision::Change(next, Reply::Producer(producer)))
        }
        _ => Ok(Decision::Respond(Reply::Producer(current.producer))),
    }
}

fn prepare_with_next_epoch(current: &Metadata, commit: bool, now_ms: i64) -> Metadata {
    let mut next = current.successor(prepared(commit), now_ms);
    next.producer.epoch = current.producer.epoch.saturating_add(1);
    next.last_epoch = Some(current.producer.epoch);
    next.client_version = EPOCH_PER_TRANSACTION;
    next
}

/// Aborts the open transaction against its producer's will. The markers carry the next epoch, so partitions reject its later writes.
pub(super) fn fence(
    current: &Metadata,
    version: i16,
    now_ms: i64,
    mutants: &mut Mutants,
) -> Metadata {
    let mut next = prepare_with_next_epoch(current, false, now_ms);
    if version < EPOCH_PER_TRANSACTION {
        (next.last_epoch, next.client_version) = (None, 0);
    }
    // KAFKA-5231.
    mutate!(mutants, Mutant::AbortWithoutEpochBump => {
        next.producer = current.producer;
        next.client_version = 0;
    });
    next
}

/// The state after all markers are committed.
pub(super) fn complete(current: &Metadata, now_ms: i64) -> Metadata {
    Metadata {
        producer: current.next_id.map_or(current.producer, first_epoch),
        next_id: None,
        partitions: BTreeSet::new(),
        ..current.successor(completed(current.state == State::PrepareCommit), now_ms)
    }
}

/// Checks for a partition leader that a write belongs to the open transaction (KIP-890).
pub(super) fn verify(
    current: Option<&Metadata>,
    producer: Producer,
    partitions: BTreeSet<TopicPartition>,
) -> Response {
    let current = current.ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING)?;
    current.check_producer(producer)?;
    current.check_not_ending()?;
    let missing = partitions.into_iter();
    let missing = missing.filter(|partition| !current.partitions.contains(partition));
    let rejected = missing.map(|partition| (partition, ErrorCode::TRANSACTION_ABORTABLE));
    Ok(Reply::Rejected(rejected.collect()))
}

fn first_epoch(id: ProducerId) -> Producer {
    Producer { id, epoch: 0 }
}

fn prepared(commit: bool) -> State {
    match commit {
        true => State::PrepareCommit,
        false => State::PrepareAbort,
    }
}

fn completed(commit: bool) -> State {
    match commit {
        true => State::CompleteCommit,
        false => State::CompleteAbort,
    }
}
