//! Requests that must leave a log unchanged: invalid or repeated batches, offsets out of range, and
//! writes to a log that is out of service.

use std::fmt;

use bytes::Bytes;
use trialog_base::io::Component;
use trialog_base::work::ValidBatch;
use trialog_log::{Append, AppendError, Origin, Read, ReadError};
use trialog_wire::ids::{LogId, Offset, ProducerId};
use trialog_wire::wire::batch::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchOptions, RecordToWrite, encode_batch,
};

use crate::actions::PRODUCERS;
use crate::model::Partition;
use crate::reads::describe_result;
use crate::world::World;
use crate::{Checked, require};

/// Below the epoch of every coordinator, and below the -1 of a producer without a marker.
const STALE_COORDINATOR_EPOCH: i32 = -2;

/// The correct response to a batch that must not be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    DuplicateOf(Offset),
    TooLarge,
    OutOfOrder,
    ProducerFenced,
    CoordinatorFenced,
    InvalidTxnState,
    Unavailable,
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Expected::DuplicateOf(base) => return write!(f, "a duplicate of offset {base}"),
            Expected::TooLarge => "too large",
            Expected::OutOfOrder => "out of sequence",
            Expected::ProducerFenced => "one of a fenced producer",
            Expected::CoordinatorFenced => "one of a fenced coordinator",
            Expected::InvalidTxnState => "invalid in its transaction",
            Expected::Unavailable => "one for an unavailable log",
        })
    }
}

impl World {
    /// Sends them to every log. The model ignores them, so the recovery shows any effect.
    pub fn send_invalid_requests(&mut self) -> Checked {
        for index in 0..self.partitions.len() {
            if let Some((id, view)) = self.serving(index) {
                let unreadable = [Offset(view.start.0 - 1), view.end.next()];
                let undeletable = [Offset(-1), view.high_watermark.next()];
                for (append, expected) in invalid_batches(&self.partitions[index]) {
                    self.require_no_append(index, id, append, expected)?;
                }
                for from in unreadable {
                    self.require_no_read(index, id, from)?;
                }
                for to in undeletable {
                    self.require_no_deletion(index, id, to)?;
                }
            } else if let Some(id) = self.partitions[index].id {
                let append = records(&self.partitions[index], BatchOptions::default(), 1, 1);
                self.require_no_append(index, id, append, Expected::Unavailable)?;
            }
        }
        self.take_events()?;
        self.steps(20)?;
        self.crash_somehow();
        self.recover()
    }

    fn require_no_append(
        &mut self,
        index: usize,
        id: LogId,
        append: Append,
        expected: Expected,
    ) -> Checked {
        let producer = append.batch.header.producer_id;
        let result = self
            .process
            .call(|store, cx| store.append(cx, id, append))?;
        let is_correct = match &result {
            Ok(appended) => appended.duplicate && expected == Expected::DuplicateOf(appended.base),
            Err(AppendError::Full(_)) => self.process.was_full,
            Err(AppendError::TooLarge { .. }) => expected == Expected::TooLarge,
            Err(AppendError::OutOfOrderSequence { .. }) => expected == Expected::OutOfOrder,
            Err(AppendError::InvalidProducerEpoch { .. }) => expected == Expected::ProducerFenced,
            Err(AppendError::CoordinatorFenced { .. }) => expected == Expected::CoordinatorFenced,
            Err(AppendError::InvalidTxnState(_)) => expected == Expected::InvalidTxnState,
            Err(AppendError::Offline(_) | AppendError::Truncating | AppendError::Stopping) => {
                expected == Expected::Unavailable
            }
        };
        require!(
            is_correct,
            Order,
            "{} should treat a batch of producer {producer} as {expected}, but {}",
            self.partitions[index],
            match &result {
                Ok(appended) if appended.duplicate =>
                    format!("takes it for a duplicate of offset {}", appended.base),
                Ok(appended) => format!("appends it at offset {}", appended.base),
                Err(error) => format!("rejects it: {error}"),
            }
        );
        Ok(())
    }

    fn require_no_read(&mut self, index: usize, id: LogId, from: Offset) -> Checked {
        let read = Read {
            from,
            max_bytes: 1 << 20,
            below: from.next(),
            at_least_one: true,
            skips_empty: false,
            component: Component::Api,
            block_bytes_max: u32::MAX,
            is_direct: false,
        };
        let result = self.process.call(|store, cx| store.read(cx, id, read))?;
        require!(
            matches!(result, Err(ReadError::OutOfRange { .. })),
            Protocol,
            "a read of {} at offset {from} is out of range, but it {}",
            self.partitions[index],
            describe_result(&result)
        );
        Ok(())
    }

    fn require_no_deletion(&mut self, index: usize, id: LogId, to: Offset) -> Checked {
        let result = self
            .process
            .call(|store, cx| store.delete_records(cx, id, to))?;
        require!(
            matches!(result, Err(ReadError::OutOfRange { .. })),
            Protocol,
            "a deletion in {} below offset {to} is out of range, but it {}",
            self.partitions[index],
            describe_result(&result)
        );
        Ok(())
    }
}

/// Each batch breaks one rule of a log that is in service.
fn invalid_batches(partition: &Partition) -> Vec<(Append, Expected)> {
    let segment_bytes = partition.config.segment_bytes as usize;
    let oversized = records(partition, BatchOptions::default(), 1, segment_bytes);
    let mut batches = vec![(oversized, Expected::TooLarge)];
    for producer in PRODUCERS {
        let mut headers = partition.batches_of(producer).map(|batch| batch.header);
        let Some(last) = headers.rfind(|header| !header.is_control()) else {
            continue;
        };
        let next = BatchOptions {
            attributes: last.attributes,
            producer_id: producer,
            producer_epoch: last.producer_epoch,
            base_sequence: partition.next_sequence(producer),
        };
        for (epoch_delta, base_sequence, expected) in [
            (
                0,
                last.base_sequence,
                Expected::DuplicateOf(last.base_offset),
            ),
            (
                0,
                next.base_sequence.checked_add(1).unwrap_or(0),
                Expected::OutOfOrder,
            ),
            (1, next.base_sequence.max(1), Expected::OutOfOrder),
            (-1, next.base_sequence, Expected::ProducerFenced),
        ] {
            let options = BatchOptions {
                producer_epoch: next.producer_epoch + epoch_delta,
                base_sequence,
                ..next
            };
            batches.push((
                records(partition, options, last.count as usize, 1),
                expected,
            ));
        }
        if partition.open_transaction(producer).is_some() {
            let plain = BatchOptions {
                attributes: 0,
                ..next
            };
            let stale = abort_marker(partition, producer, 1, STALE_COORDINATOR_EPOCH);
            // KIP-1228: in transaction version 2, a marker must raise the producer epoch.
            let late = abort_marker(partition, producer, 2, 0);
            batches.extend([
                (records(partition, plain, 1, 1), Expected::InvalidTxnState),
                (stale, Expected::CoordinatorFenced),
                (late, Expected::ProducerFenced),
            ]);
        }
    }
    batches
}

fn records(
    partition: &Partition,
    options: BatchOptions,
    count: usize,
    value_bytes: usize,
) -> Append {
    let record = RecordToWrite {
        value: Some(Bytes::from(vec![0; value_bytes])),
        ..RecordToWrite::default()
    };
    Append {
        batch: encode(options, &vec![record; count]),
        epoch: partition.epoch,
        origin: Origin::Client,
    }
}

fn abort_marker(
    partition: &Partition,
    producer_id: ProducerId,
    version: i8,
    coordinator_epoch: i32,
) -> Append {
    let options = BatchOptions {
        attributes: ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL,
        producer_id,
        producer_epoch: 0,
        base_sequence: -1,
    };
    let mut value = vec![0_u8; 2];
    value.extend(coordinator_epoch.to_be_bytes());
    let record = RecordToWrite {
        key: Some(Bytes::from_static(&[0; 4])),
        value: Some(Bytes::from(value)),
        ..RecordToWrite::default()
    };
    Append {
        batch: encode(options, &[record]),
        epoch: partition.epoch,
        origin: Origin::Marker { version },
    }
}

fn encode(options: BatchOptions, records: &[RecordToWrite]) -> ValidBatch {
    ValidBatch::trusted(&encode_batch(options, records)).expect("one complete batch")
}
