//! An import: a Produce request that appends any number of batches at their own offsets.
//!
//! The batches must start at the log end, and leave no gap. So a repeated request appends nothing,
//! and followers and recovery see an ordinary log. The leader stamps only its epoch. As a follower
//! does, it checks the CRC of each batch, and neither the records nor the producer's sequence.
//!
//! The response waits until the log is committed up to its new end, and has the previous end as its
//! base offset. An import without batches therefore returns the offset at which to continue.

use bytes::Bytes;
use trialog_base::event::{Event, Flow};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::work::{ScanRest, Scanned, ScannedBatch, ValidBatch};
use trialog_extension::import::{BATCHES_MAX, OFFSETS_MAX, PRODUCER_ID_MIN};
use trialog_log::Origin;
use trialog_partition::append::append;
use trialog_partition::{Acks, LocalLogs};
use trialog_wire::ErrorCode;
use trialog_wire::batch::{MAGIC, PREFIX_LEN};
use trialog_wire::ids::{LogId, Offset, ProducerId};

use super::append::{Outcome, State};
use crate::instrumentation::Mutant;

/// The batches for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Import {
    pub block: Bytes,
    pub scanned: Scanned,
}

/// The response to an ordinary batch for a topic that is being imported.
pub(super) fn ordinary_write_rejection(
    cx: &mut Cx,
    logs: &LocalLogs,
    log: LogId,
) -> Option<Outcome> {
    if !logs.is_importing(log) {
        return None;
    }
    mutate!(cx.mutants, Mutant::AcceptWriteDuringImport => return None);
    let why = "the topic is being mirrored or restored, and accepts writes after `trialog mirror promote` or the end of `trialog restore`";
    Some(Outcome::because(ErrorCode::POLICY_VIOLATION, why))
}

impl Import {
    /// Appends the batches. After an error of the log, the earlier ones may stay.
    pub fn append(&self, cx: &mut Cx, logs: &mut LocalLogs, log: LogId) -> State {
        self.try_append(cx, logs, log)
            .unwrap_or_else(|outcome| State::Done(*outcome))
    }

    fn try_append(
        &self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        log: LogId,
    ) -> Result<State, Box<Outcome>> {
        let partition = logs.partitions.of(log);
        let partition =
            partition.ok_or_else(|| Outcome::failed(logs.partitions.error_of_removed(log)))?;
        partition.usable(None).map_err(Outcome::failed)?;
        let topic = partition.topic.clone();
        let is_importing = logs.is_importing(log);
        mutate!(cx.mutants, Mutant::ImportAfterPromotion => let is_importing = true);
        mutate!(cx.mutants, Mutant::CheckPromotionOnArrival => let is_importing = true);
        if !is_importing {
            let why = "the topic is not being imported";
            return Err(Outcome::because(ErrorCode::POLICY_VIOLATION, why).into());
        }
        let view = logs.view(log).map_err(Outcome::failed)?;
        let (log_start, base_offset) = (view.log_start, view.end);
        self.check_batches(cx)?;
        self.check_position(cx, base_offset)?;

        let mut end = base_offset;
        for batch in &self.scanned.batches {
            let batch = Ok(self.valid_batch(batch));
            let appended = append(
                cx,
                logs.store,
                logs.partitions,
                log,
                Acks::All,
                Origin::Leader,
                batch,
            );
            end = appended
                .map_err(|error| Outcome::rejected(error, log_start))?
                .last
                .next();
        }
        if let Some(partition) = logs.partitions.of_mut(log) {
            partition.counters.count_produce(self.block.len() as u64);
        }
        let counts = self.scanned.batches.iter().map(|batch| batch.header.count);
        cx.out.event(Event::Traffic {
            topic,
            flow: Flow::Produced,
            bytes: self.block.len() as u64,
            records: counts.map(|count| u64::from(count.unsigned_abs())).sum(),
        });
        let result = Outcome {
            base_offset,
            log_start,
            ..Outcome::failed(ErrorCode::NONE)
        };
        mutate!(cx.mutants, Mutant::AcknowledgeUncommittedImport => return Ok(State::Done(result)));
        Ok(State::Appended { end, result })
    }

    fn check_position(&self, cx: &mut Cx, end: Offset) -> Result<(), Box<Outcome>> {
        let first = self.scanned.batches.first();
        let base = first.map_or(end, |batch| batch.header.base_offset);
        mutate!(cx.mutants, Mutant::RenumberRepeatedImport if base < end => return Ok(()));
        if base == end {
            return Ok(());
        }
        let why = format!("the import starts at offset {base}, but the log ends at {end}");
        Err(Outcome::because(ErrorCode::OFFSET_OUT_OF_RANGE, why).into())
    }

    fn check_batches(&self, cx: &mut Cx) -> Result<(), Box<Outcome>> {
        let batches = &self.scanned.batches[..];
        let invalid = |why: String| Err(Outcome::because(ErrorCode::INVALID_RECORD, why).into());
        if batches.len() > BATCHES_MAX {
            return invalid(format!("an import has at most {BATCHES_MAX} batches"));
        }
        if self.scanned.rest != ScanRest::Nothing || batches.iter().any(|batch| !batch.crc_holds) {
            let why = "a batch of the import is incomplete or corrupt";
            return Err(Outcome::because(ErrorCode::CORRUPT_MESSAGE, why).into());
        }
        let start = batches
            .first()
            .map_or(Offset(0), |batch| batch.header.base_offset);
        let mut end = start;
        for batch in batches {
            let base = batch.header.base_offset;
            if base != end {
                return invalid(format!(
                    "the batch at offset {base} follows one that ends at {end}"
                ));
            }
            if let Some(defect) = self.defect(cx, batch) {
                return invalid(format!("the batch at offset {base} has {defect}"));
            }
            end = batch.header.next_offset();
        }
        if end.since(start) > OFFSETS_MAX {
            return invalid(format!("an import has at most {OFFSETS_MAX} offsets"));
        }
        Ok(())
    }

    /// What makes an intact batch unfit for a log. Compaction may have removed any of its records.
    fn defect(&self, cx: &mut Cx, batch: &ScannedBatch) -> Option<&'static str> {
        let header = &batch.header;
        let needs_producer = header.is_transactional() || header.producer_id != ProducerId::NONE;
        let may_collide = needs_producer && header.producer_id.0 < PRODUCER_ID_MIN;
        mutate!(cx.mutants, Mutant::ImportLocalProducerId => let may_collide = false);
        if self.block[batch.at as usize + PREFIX_LEN].cast_signed() != MAGIC {
            Some("an old message format")
        } else if may_collide {
            Some("a producer id below 2^48")
        } else if header.compression().is_none() {
            Some("an unknown compression type")
        } else if header.last_offset_delta == i32::MAX
            || header.count.saturating_sub(1) > header.last_offset_delta
        {
            Some("an invalid offset range")
        } else if header.is_control() && header.count > 0 && batch.marker.is_none() {
            Some("a control record that is no transaction marker")
        } else {
            None
        }
    }

    fn valid_batch(&self, batch: &ScannedBatch) -> ValidBatch {
        let start = batch.at as usize;
        ValidBatch {
            header: batch.header,
            body: self
                .block
                .slice(start + PREFIX_LEN..start + batch.header.size()),
            log_append_time: -1,
            marker: batch.marker,
        }
    }
}
