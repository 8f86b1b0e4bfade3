//! Appends one validated batch, and maps each failure to the fields that Kafka returns for it.

use trialog_base::event::{Event, Flow};
use trialog_base::io::{Cx, Token};
use trialog_base::mutate;
use trialog_base::work::{RecordsFault, RecordsFaultKind, ValidBatch};
use trialog_log::Origin;
use trialog_partition::append::{AppendRejection, append};
use trialog_partition::{Acks, LocalLogs};
use trialog_wire::ErrorCode;
use trialog_wire::ids::{LogId, Offset};

use super::import::Import;
use crate::instrumentation::Mutant;

/// The progress of one partition of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The validation job with this token is running.
    Checking(Token),
    /// Validated, and waiting for earlier appends of the connection.
    Checked(Result<ValidBatch, RecordsFault>),
    /// The same for the batches of an import.
    Scanned(Import),
    /// Appended; everything below `end` must be acknowledged.
    Appended {
        end: Offset,
        result: Outcome,
    },
    Done(Outcome),
}

/// The response for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub error: ErrorCode,
    pub base_offset: Offset,
    pub log_append_time: i64,
    pub log_start: Offset,
    pub record_errors: Vec<(i32, String)>,
    pub message: Option<String>,
}

impl Outcome {
    pub fn failed(error: ErrorCode) -> Outcome {
        Outcome {
            error,
            base_offset: Offset(-1),
            log_append_time: -1,
            log_start: Offset(-1),
            record_errors: Vec::new(),
            message: None,
        }
    }

    pub fn because(error: ErrorCode, message: impl Into<String>) -> Outcome {
        Outcome {
            message: Some(message.into()),
            ..Outcome::failed(error)
        }
    }

    pub fn rejected(error: AppendRejection<Outcome>, log_start: Offset) -> Outcome {
        match error {
            AppendRejection::Unusable(error) => Outcome::failed(error),
            AppendRejection::TooFewReplicas => Outcome {
                log_start,
                ..Outcome::failed(ErrorCode::NOT_ENOUGH_REPLICAS)
            },
            AppendRejection::Batch(outcome) => outcome,
            AppendRejection::Log(error) => {
                let code = ErrorCode(error.code());
                let unknown = matches!(
                    code,
                    ErrorCode::KAFKA_STORAGE_ERROR | ErrorCode::RECORD_LIST_TOO_LARGE
                );
                Outcome {
                    log_start: if unknown { Offset(-1) } else { log_start },
                    ..Outcome::because(code, error.to_string())
                }
            }
        }
    }

    /// Kafka returns the log start offset only for errors of its log validator, not for those found before it.
    fn invalid(fault: RecordsFault, log_start: Offset) -> Outcome {
        let before_the_log = matches!(
            fault.kind,
            RecordsFaultKind::NotOneBatch | RecordsFaultKind::Corrupt | RecordsFaultKind::TooLarge
        );
        Outcome {
            log_start: if before_the_log {
                Offset(-1)
            } else {
                log_start
            },
            record_errors: fault.records,
            ..Outcome::because(ErrorCode(fault.kind.code()), fault.message)
        }
    }
}

/// Appends a batch, or rejects it.
pub(super) fn append_batch(
    cx: &mut Cx,
    logs: &mut LocalLogs,
    log: LogId,
    checked: Result<ValidBatch, RecordsFault>,
    acks: Acks,
) -> State {
    match try_append(cx, logs, log, checked, acks) {
        Ok(state) => state,
        Err(outcome) => State::Done(*outcome),
    }
}

fn try_append(
    cx: &mut Cx,
    logs: &mut LocalLogs,
    log: LogId,
    checked: Result<ValidBatch, RecordsFault>,
    acks: Acks,
) -> Result<State, Box<Outcome>> {
    // Kafka rejects these before it checks the partition.
    if let Err(fault) = &checked
        && fault.kind == RecordsFaultKind::NotOneBatch
        && logs.partitions.of(log).is_some()
    {
        return Err(Box::new(Outcome::invalid(fault.clone(), Offset(-1))));
    }
    if let Ok(batch) = &checked
        && logs
            .partitions
            .of(log)
            .is_some_and(|partition| partition.is_opening())
    {
        // Once it is open, the log must not take a later batch of this producer before the retry of this one.
        logs.store.note_rejected(log, &batch.header);
        let why = "the broker has not been able to create the partition's log yet";
        let error = if logs.store.is_in_full_directory(log) {
            ErrorCode::KAFKA_STORAGE_ERROR
        } else {
            ErrorCode::NOT_LEADER_OR_FOLLOWER
        };
        return Err(Box::new(Outcome::because(error, why)));
    }
    let log_start = logs.store.log_start(log).unwrap_or(Offset(-1));
    let checked = checked.map_err(|fault| Outcome::invalid(fault, log_start));
    let (bytes, records) = checked.as_ref().map_or((0, 0), |batch| {
        (
            batch.header.size() as u64,
            u64::from(batch.header.last_offset_delta.unsigned_abs()) + 1,
        )
    });
    let appended = append(
        cx,
        logs.store,
        logs.partitions,
        log,
        acks,
        Origin::Client,
        checked,
    );
    let appended = appended.map_err(|error| Outcome::rejected(error, log_start))?;
    if appended.duplicate {
        cx.out.mark(trialog_log::Mark::DuplicateBatch);
    } else if let Some(partition) = logs.partitions.of_mut(log) {
        partition.counters.count_produce(bytes);
        cx.out.event(Event::Traffic {
            topic: partition.topic.clone(),
            flow: Flow::Produced,
            bytes,
            records,
        });
    }
    let result = Outcome {
        error: ErrorCode::NONE,
        base_offset: appended.base,
        log_append_time: appended.log_append_time,
        log_start,
        record_errors: Vec::new(),
        message: None,
    };
    mutate!(cx.mutants, Mutant::AcknowledgeDuplicateAtOnce if appended.duplicate
        => return Ok(State::Done(result)));
    Ok(State::Appended {
        end: appended.last.next(),
        result,
    })
}
