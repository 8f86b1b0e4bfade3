//! Holds the transactional batches of a Produce request until their coordinator has verified them (KIP-890).

use std::collections::BTreeSet;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_coordinator::Waiter;
use trialog_partition::LocalLogs;
use trialog_txn::Producer;
use trialog_txn::verification::{self, Admission, Protocol, ROUNDS_MAX, Rejections, Verification};
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::{LogId, Offset};
use trialog_wire::{ErrorCode, Str};

use super::append::{Outcome, State};
use super::phase::ProducePhase;
use super::request::{PendingProduce, Slot};
use crate::api::transactions::split::is_valid_id;

/// The verification state of a request with a transactional id.
#[derive(Clone, Debug)]
pub(super) struct Transaction {
    id: Str,
    protocol: Protocol,
    rounds: u32,
}

impl Transaction {
    pub fn new(id: Str, produce_version: i16) -> Transaction {
        Transaction {
            id,
            protocol: match produce_version {
                ..=10 => Protocol::Legacy,
                11 => Protocol::Verify,
                _ => Protocol::Add,
            },
            rounds: 0,
        }
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Decides on a slot; `None` unless it has a valid transactional batch.
    fn admission(&self, cx: &mut Cx, logs: &LocalLogs, slot: &Slot) -> Option<Admission> {
        let (log, header) = slot.transactional_batch()?;
        let (producer, protocol) = (producer_of(&header), self.protocol);
        let guard = slot.guard;
        Some(verification::admit(
            cx, logs, log, producer, protocol, guard,
        ))
    }
}

fn producer_of(header: &BatchHeader) -> Producer {
    Producer::new(header.producer_id.0, header.producer_epoch)
}

impl Slot {
    fn transactional_batch(&self) -> Option<(LogId, BatchHeader)> {
        let State::Checked(checked) = &self.state else {
            return None;
        };
        let header = checked.as_ref().ok()?.header;
        header.is_transactional().then_some((self.log?, header))
    }

    /// The log must not accept a later batch of a new producer before the retry of this one.
    #[cold]
    fn reject(&mut self, cx: &mut Cx, logs: &mut LocalLogs, outcome: Outcome) {
        if let Some((log, header)) = self.transactional_batch() {
            if let Some(replica) = logs.partitions.of(log) {
                decision!(
                    cx.out,
                    Subject::partition(&replica.topic, replica.index),
                    "rejects a transactional batch",
                    match outcome.error {
                        ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER =>
                            "it has overtaken the first batch of its transaction",
                        _ => "its verification has failed",
                    },
                    error = outcome.error,
                    producer = header.producer_id,
                    epoch = header.producer_epoch,
                    sequence = header.base_sequence
                );
            }
            logs.store.note_rejected(log, &header);
        }
        self.state = State::Done(outcome);
    }
}

impl PendingProduce {
    /// Checks slot `next` before its append, and may reject it. If it must wait, enters
    /// [`ProducePhase::Verifying`] for it and for the later slots of its producer.
    pub fn verify(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        next: usize,
    ) -> Option<(Waiter, Verification)> {
        let transaction = self.transaction.as_mut()?;
        let slot = &mut self.slots[next];
        let (log, header) = slot.transactional_batch()?;
        let rejection = match transaction.admission(cx, logs, slot)? {
            // The log itself rejects an old epoch.
            Admission::Append | Admission::Fenced => {
                // Sequences restart with each epoch, so a first batch with another one has overtaken its predecessor.
                let is_early = slot.guard.is_some()
                    && transaction.protocol == Protocol::Add
                    && header.base_sequence != 0
                    && logs.store.producer(log, header.producer_id).is_none()
                    && logs
                        .partitions
                        .of(log)
                        .is_some_and(|replica| replica.usable(None).is_ok());
                if !is_early {
                    return None;
                }
                let why = "the first batch of a transaction must have sequence 0";
                Outcome {
                    log_start: logs.view(log).map_or(Offset(-1), |view| view.log_start),
                    ..Outcome::because(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, why)
                }
            }
            Admission::Verify(_) if !is_valid_id(&transaction.id) => {
                Outcome::failed(ErrorCode::INVALID_REQUEST)
            }
            Admission::Verify(_) if transaction.rounds == ROUNDS_MAX => {
                failure(ErrorCode::COORDINATOR_NOT_AVAILABLE, transaction.protocol)
            }
            Admission::Verify(_) => {
                return Some(self.begin_verification(cx, logs, next, producer_of(&header)));
            }
        };
        slot.reject(cx, logs, rejection);
        None
    }

    fn begin_verification(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        next: usize,
        producer: Producer,
    ) -> (Waiter, Verification) {
        let transaction = self.transaction.as_mut().expect("a transactional request");
        let mut slots = Vec::new();
        for (at, slot) in self.slots.iter_mut().enumerate().skip(next) {
            if let Some((log, header)) = slot.transactional_batch()
                && producer_of(&header) == producer
                && let Some(Admission::Verify(guard)) = transaction.admission(cx, logs, slot)
                && let Some(replica) = logs.partitions.of(log)
            {
                slot.guard = Some(guard);
                let partition = (replica.topic.clone(), slot.index.0);
                slots.push((at, partition));
            }
        }
        let waiter = Waiter {
            request: self.ctx.id,
            part: transaction.rounds,
        };
        transaction.rounds += 1;
        let partitions = slots.iter().map(|(_, partition)| partition);
        let what = Verification {
            transactional_id: transaction.id.clone(),
            producer,
            partitions: BTreeSet::from_iter(partitions.cloned()),
            protocol: transaction.protocol,
        };
        self.phase = ProducePhase::Verifying {
            next,
            slots,
            deadline: self.acks_deadline,
        };
        (waiter, what)
    }

    /// Whether a slot that is being verified belongs to a full log directory. The coordinator's
    /// write may wait for the same space.
    pub fn verifies_on_full_disk(&self, logs: &LocalLogs) -> bool {
        let ProducePhase::Verifying { slots, .. } = &self.phase else {
            return false;
        };
        let targets = slots.iter().filter_map(|(at, _)| self.slots[*at].log);
        let mut views = targets.filter_map(|log| logs.store.view(log));
        views.any(|view| logs.store.is_full(view.dir))
    }

    /// Rejects the slots that are being verified. Their producer retries them.
    pub fn abandon_verification(&mut self, cx: &mut Cx, logs: &mut LocalLogs) {
        let transaction = self.transaction.as_mut().expect("a transactional request");
        // The late result must not count for another verification.
        transaction.rounds = ROUNDS_MAX;
        for (at, _) in self.phase.end_verification() {
            let outcome = failure(ErrorCode::COORDINATOR_NOT_AVAILABLE, transaction.protocol);
            self.slots[at].reject(cx, logs, outcome);
        }
    }

    pub fn on_verified(&mut self, cx: &mut Cx, logs: &mut LocalLogs, rejections: &Rejections) {
        let transaction = self.transaction.as_ref().expect("a transactional request");
        for (at, partition) in self.phase.end_verification() {
            if let Some(error) = rejections.get(&partition) {
                self.slots[at].reject(cx, logs, failure(*error, transaction.protocol));
            }
        }
    }
}

/// Producers do not expect coordinator errors from a Produce. They retry NOT_ENOUGH_REPLICAS without refreshing their metadata.
fn failure(error: ErrorCode, protocol: Protocol) -> Outcome {
    match error {
        ErrorCode::CONCURRENT_TRANSACTIONS if protocol == Protocol::Add => Outcome::failed(error),
        ErrorCode::CONCURRENT_TRANSACTIONS
        | ErrorCode::NETWORK_EXCEPTION
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::NOT_COORDINATOR => Outcome::because(
            ErrorCode::NOT_ENOUGH_REPLICAS,
            format!("the transaction coordinator could not verify the partition: {error}"),
        ),
        ErrorCode::INVALID_TXN_STATE => {
            Outcome::because(error, "the partition is not part of the transaction")
        }
        error => Outcome::failed(error),
    }
}
