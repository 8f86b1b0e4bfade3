//! Appends batches, and writes them to their segments on request. When the disk is full, it rolls back the appends that did not fit.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use trialog_base::decision;
use trialog_base::invariant;
use trialog_base::io::{Cx, DiskOp, DiskPriority};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::work::{SHARED_BODY_BYTES_MIN, ValidBatch};
use trialog_wire::Parts;
use trialog_wire::batch::{
    BatchHeader, NO_SEQUENCE, NO_TIMESTAMP, PREFIX_LEN, header_and_body, prefix,
};
use trialog_wire::ids::{FileId, Offset, ProducerId};

use super::arrival;
use super::contents::Contents;
use super::producers::Undo;
use super::rejected::Rejected;
use super::rolling;

use crate::config::BATCH_MAX;
use crate::disk::{Io, LogPlan, SegmentWrite, Stage, Step};
use crate::format::frontier;
use crate::format::names::{LOG, file_name};
use crate::format::transaction_index::Aborted;
use crate::instrumentation::{Mark, Mutant};
use crate::types::{Append, AppendError, Appended, LogEvent, Origin, has_producer};

/// Consecutive batches of one segment.
struct Write {
    last: Offset,
    position: u32,
    data: Parts,
}

#[derive(Clone, Debug, Default)]
pub struct Writer {
    /// The batches between the filled offset and the log end.
    in_flight: VecDeque<InFlight>,
    /// The number of batches at the end of `in_flight` whose write has not been issued, and their size.
    buffered: (usize, u64),
    rejected: Rejected,
    /// Set from the write that finds the disk full until the rollback is complete. Holds the error message.
    disk_full: Option<String>,
}

#[derive(Clone, Debug)]
struct InFlight {
    /// The log end before the batch. A replicated batch may start above it.
    base: Offset,
    segment: Offset,
    position: u32,
    len: u32,
    state: WriteState,
    /// The last offset of the write that has the batch. While the batch is buffered, the batch's
    /// own last offset.
    write: Offset,
    /// The end of the batch.
    mark: frontier::Mark,
    undo: Option<Undo>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteState {
    Buffered,
    Pending,
    Done,
    Failed,
}

impl Writer {
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.disk_full.is_none()
    }

    pub fn disk_full(&self) -> Option<&str> {
        self.disk_full.as_deref()
    }

    /// The first offset and the end of the batches in flight.
    pub fn in_flight_range(&self) -> Option<(Offset, Offset)> {
        Some((
            self.in_flight.front()?.base,
            self.in_flight.back()?.mark.end,
        ))
    }

    /// Whether every write that was issued has completed, and has been accounted for.
    pub fn is_drained(&self) -> bool {
        self.in_flight.len() == self.buffered.0
    }

    /// The log end before the first batch whose write has not been issued.
    pub fn first_buffered(&self) -> Option<Offset> {
        Some(
            self.in_flight
                .get(self.in_flight.len() - self.buffered.0)?
                .base,
        )
    }

    pub fn buffered_bytes(&self) -> u64 {
        self.buffered.1
    }

    /// See [`Rejected`].
    pub fn note_rejected(&mut self, data: &Contents, header: &BatchHeader, mutants: &mut Mutants) {
        if has_producer(header) && !data.producers.knows(header.producer_id) {
            self.rejected.note(
                header.producer_id,
                header.producer_epoch,
                header.base_sequence,
                mutants,
            );
        }
    }

    /// The log skips records, among which another leader may have accepted the rejected batches.
    pub fn forget_rejected(&mut self) {
        self.rejected = Rejected::default();
    }

    /// Call before producers expire: a rollback must still restore them.
    pub fn detach_undos(&mut self, data: &Contents) {
        let batches = self.in_flight.iter_mut().rev();
        let undos = batches.filter_map(|batch| batch.undo.as_mut());
        data.producers.detach_undos(undos);
    }

    /// Checks the size and the producer's sequence. For a duplicate, returns where the original is.
    pub fn check(
        &self,
        cx: &mut Cx<'_>,
        data: &Contents,
        append: &Append,
    ) -> Result<Option<Appended>, AppendError> {
        let (header, origin) = (&append.batch.header, append.origin);
        let size = PREFIX_LEN + append.batch.body.len();
        // A follower replicates whatever the leader accepted, even if `segment.bytes` has shrunk since.
        let limit = if origin == Origin::Leader {
            BATCH_MAX
        } else {
            data.config.segment_bytes.min(BATCH_MAX)
        };
        if size > limit as usize {
            return Err(AppendError::TooLarge { size, limit });
        }
        // A peer chooses the offset range of its batches, and where an empty replica starts.
        let base = base_offset(data, header, origin);
        let count = i64::from(header.last_offset_delta) + 1;
        if count < 1 || base.0.checked_add(count).is_none() {
            return Err(AppendError::Offline(format!(
                "the log cannot hold a batch of {count} offsets at offset {base}"
            )));
        }
        if !has_producer(header) || origin == Origin::Leader {
            return Ok(None);
        }
        let (producer, sequence) = (header.producer_id, header.base_sequence);
        let is_held_back = origin == Origin::Client
            && self
                .rejected
                .holds_back(producer, header.producer_epoch, sequence, cx.mutants)
            && !data.producers.knows(producer);
        let checked = match is_held_back {
            true => Err(AppendError::OutOfOrderSequence {
                producer,
                sequence,
                last: NO_SEQUENCE,
            }),
            false => data
                .producers
                .check(header, append.batch.marker, origin, cx.mutants),
        };
        if cx.out.decisions.is_enabled()
            && matches!(checked, Ok(None))
            && !data.producers.knows(producer)
        {
            decision!(
                cx.out,
                data.identity.records(base..base.plus(count)),
                "accepts a batch of an unknown producer",
                "its producer state has no sequence to compare",
                producer,
                epoch = header.producer_epoch,
                sequence
            );
        }
        if !matches!(checked, Ok(None)) {
            decision!(
                cx.out,
                data.identity.subject(),
                if checked.is_ok() {
                    "skips a batch"
                } else {
                    "rejects a batch"
                },
                match checked {
                    Ok(_) => "it is a duplicate",
                    Err(AppendError::InvalidProducerEpoch { .. }) => "its producer epoch is fenced",
                    Err(AppendError::CoordinatorFenced { .. }) => "its coordinator epoch is fenced",
                    Err(AppendError::InvalidTxnState(_)) => "its producer has an open transaction",
                    Err(_) if !data.producers.knows(producer) =>
                        "an earlier batch of its producer was rejected",
                    Err(_) => "its sequence does not follow that of its producer",
                },
                producer,
                epoch = header.producer_epoch,
                sequence,
                count,
                known_epoch = data.producers.sequences(producer).map(|known| known.0),
                known_last_sequences = data.producers.sequences(producer).unwrap_or_default().1
            );
        }
        match checked {
            Ok(None) => {}
            Ok(Some(_)) => cx.out.mark(Mark::DuplicateBatch),
            Err(AppendError::InvalidProducerEpoch { .. }) => cx.out.mark(Mark::ProducerFenced),
            Err(_) => cx.out.mark(Mark::OutOfOrderSequence),
        }
        Ok(checked?.map(|original| Appended {
            base: original.base(),
            last: original.last_offset,
            // As in Kafka: the original's maximum timestamp, whether the producer or the broker set it.
            log_append_time: original.timestamp,
            duplicate: true,
        }))
    }

    /// Appends a checked batch. Also returns whether it starts a leader epoch.
    pub fn append(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        append: Append,
    ) -> (Appended, bool) {
        let Append {
            batch,
            epoch,
            origin,
        } = append;
        let mut starts_epoch = false;
        while origin == Origin::Leader
            && let Some(filler) = gap_filler(data, &batch.header)
        {
            starts_epoch |= self.append(cx, io, data, filler).1;
        }
        let end = data.offsets.end;
        invariant!(
            cx.mutants,
            self.disk_full.is_none(),
            "{}: appending at offset {end} during a rollback",
            data.identity.name()
        );
        let previous_end =
            (self.in_flight.back()).map_or(data.offsets.filled, |batch| batch.mark.end);
        invariant!(
            cx.mutants,
            previous_end == end,
            "{}: appending at offset {end}, but the previous write ends at {previous_end}",
            data.identity.name()
        );
        let base = base_offset(data, &batch.header, origin);
        let header = BatchHeader {
            base_offset: base,
            leader_epoch: epoch,
            ..batch.header
        };
        let (id, last, now) = (data.id(), header.last_offset(), cx.now.wall);
        let must_roll = data.segments.last().is_some_and(|active| {
            let age_max = if defers_roll_by_age(data, origin) {
                i64::MAX
            } else {
                active.age_max_ms(&data.config, cx.rng, id)
            };
            active.must_roll(
                &data.config,
                age_max,
                PREFIX_LEN + batch.body.len(),
                header.max_timestamp,
                last,
                now,
            )
        });
        mutate!(cx.mutants, Mutant::GrowSegmentBeyondIndexRange
            if origin == Origin::Client && last.since(data.active().base) > i32::MAX.into()
            => let must_roll = false);
        if must_roll {
            rolling::roll_in_memory(cx, io, data);
        }

        // An epoch in which this node led without appending must not claim the offsets in a gap.
        starts_epoch |= base > end && data.epochs.truncate_end(end);
        starts_epoch |= data.epochs.assign(epoch, base);
        if let Some((_, epoch_start)) = data.epochs.entries().last() {
            data.producers
                .inherit(header.producer_id, *epoch_start, cx.mutants);
        }
        let applied =
            has_producer(&header).then(|| data.producers.apply(&header, base, batch.marker));
        let (undo, aborted) = applied.unzip();
        if let Some(aborted) = aborted.flatten() {
            mutate!(cx.mutants, Mutant::IgnoreInterleavedTransactions
                => let aborted = Aborted { stable: last.next(), ..aborted });
            data.aborted.insert(aborted);
        }
        mutate!(cx.mutants, Mutant::StabilizeBeforeMarkerCommit if batch.marker.is_some()
            => data.producers.note_high_watermark(last.next()));
        self.rejected.forget(header.producer_id);

        let parts = join(&prefix(base, header.length, epoch), batch.body);
        let len = parts.len() as u32;
        self.buffered = (self.buffered.0 + 1, self.buffered.1 + u64::from(len));
        data.tail.push(&mut io.tails, end, &header, parts);
        invariant!(
            cx.mutants,
            last >= end,
            "{}: a batch that ends with offset {last} does not extend the log end {end}",
            data.identity.name()
        );
        data.offsets.end = last.next();
        let mark = frontier::Mark {
            truncations: data.offsets.truncations,
            end: last.next(),
            epoch,
            crc: header.crc,
        };
        let interval = data.config.index_interval_bytes;
        let segment = data.active();
        let position = segment.push(&header, interval, now, cx.mutants);
        segment.unwritten += len;
        self.in_flight.push_back(InFlight {
            base: end,
            segment: segment.base,
            position,
            len,
            state: WriteState::Buffered,
            write: last,
            mark,
            undo,
        });
        arrival::date_active(cx, data, now);
        let appended = Appended {
            base,
            last,
            log_append_time: batch.log_append_time,
            duplicate: false,
        };
        (appended, starts_epoch)
    }

    /// Writes the buffered batches of the last created segment. The journaled batches get a write
    /// of their own, because a full disk delays them and rolls the other batches back.
    pub fn fill(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents, priority: DiskPriority) {
        if self.disk_full.is_some() || self.buffered.0 == 0 {
            return;
        }
        let start = self.in_flight.len() - self.buffered.0;
        let end = match data.pending_rolls.front() {
            Some(roll) => self
                .in_flight
                .partition_point(|batch| batch.segment < roll.base),
            None => self.in_flight.len(),
        };
        let middle = self.journaled_count(data).clamp(start, end);
        for batches in [start..middle, middle..end] {
            let file = self.file_of(data, batches.start);
            let Some((file, write)) = file.zip(self.gather(data, batches.clone())) else {
                continue;
            };
            self.buffered.0 -= batches.len();
            self.buffered.1 -= write.data.len() as u64;
            for batch in self.in_flight.range_mut(batches) {
                batch.state = WriteState::Pending;
                batch.write = write.last;
            }
            issue_write(cx, io, data, file, write, priority);
        }
    }

    /// The writes of all journaled batches that are not known to be in their segment. Only one segment at a time has any.
    pub fn journaled_writes(&self, data: &Contents) -> Stage {
        let write = self
            .gather(data, 0..self.journaled_count(data))
            .zip(self.file_of(data, 0));
        Vec::from_iter(
            write.map(|(write, file)| Step::write(file, write.position.into(), write.data)),
        )
    }

    fn journaled_count(&self, data: &Contents) -> usize {
        self.in_flight
            .partition_point(|batch| batch.base < data.offsets.journaled)
    }

    /// One write for these `batches` of `in_flight`.
    fn gather(&self, data: &Contents, batches: Range<usize>) -> Option<Write> {
        let first = self.in_flight.range(batches.clone()).next()?;
        let mut write = Write {
            last: first.base,
            position: first.position,
            data: Parts::new(),
        };
        for batch in data.tail.iter_from(first.base).take(batches.len()) {
            write.last = batch.last;
            batch.add_to(&mut write.data);
        }
        Some(write)
    }

    fn file_of(&self, data: &Contents, index: usize) -> Option<FileId> {
        data.segment(self.in_flight.get(index)?.segment)?.file
    }

    /// The batches of the pending write that ends with `last`, as a range of `in_flight`.
    fn batches_of(&self, last: Offset) -> Range<usize> {
        let start = self.in_flight.partition_point(|batch| batch.write < last);
        let batches = self
            .in_flight
            .range(start..)
            .take_while(|batch| batch.write == last && batch.state == WriteState::Pending);
        start..start + batches.count()
    }

    pub fn is_in_flight(&self, last: Offset) -> bool {
        !self.batches_of(last).is_empty()
    }

    /// Whether the write that ends with `last` has a journaled batch.
    pub fn is_journaled(&self, data: &Contents, last: Offset) -> bool {
        self.batches_of(last).start < self.journaled_count(data)
    }

    pub fn complete(&mut self, last: Offset, state: WriteState) {
        for index in self.batches_of(last) {
            self.in_flight[index].state = state;
        }
    }

    pub fn note_disk_full(&mut self, message: String) {
        self.disk_full.get_or_insert(message);
    }

    /// Removes the oldest batch if it is written, and returns its end.
    pub fn pop_written(&mut self, data: &mut Contents) -> Option<frontier::Mark> {
        let batch = self
            .in_flight
            .pop_front_if(|batch| batch.state == WriteState::Done)?;
        if let Some(segment) = data.segment_mut(batch.segment) {
            segment.unwritten -= batch.len;
        }
        Some(batch.mark)
    }

    /// Repeats a write that waited for disk space.
    pub fn retry(&self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents, last: Offset) {
        let batches = self.batches_of(last);
        if let Some((file, write)) = self
            .file_of(data, batches.start)
            .zip(self.gather(data, batches))
        {
            issue_write(cx, io, data, file, write, DiskPriority::Bypass);
        }
    }

    /// Whether a full disk has left something to undo, and no write is in flight any more.
    pub fn can_roll_back(&self, data: &Contents) -> bool {
        self.disk_full.is_some()
            && !(self.in_flight.is_empty() && data.pending_rolls.is_empty())
            && self
                .in_flight
                .iter()
                .all(|batch| batch.state != WriteState::Pending)
    }

    /// Undoes the appends and rolls from the first failed one on. [`LogPlan::RolledBack`] follows.
    pub fn roll_back(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) {
        let end = data.offsets.filled;
        if let (Some(message), false) = (&self.disk_full, self.in_flight.is_empty()) {
            io.notify(LogEvent::AppendsLost(data.id(), end, message.clone()));
        }
        invariant!(
            cx.mutants,
            end >= data.offsets.written.max(data.offsets.journaled),
            "{}: rolling back to offset {end}, below the written offset {}",
            data.identity.name(),
            data.offsets.written
        );
        decision!(
            cx.out,
            data.identity.records(end..data.offsets.end),
            "rolls back appends",
            "the disk is full",
            written = data.offsets.written,
            journaled = data.offsets.journaled
        );
        for undo in self
            .in_flight
            .drain(..)
            .rev()
            .filter_map(|batch| batch.undo)
        {
            mutate!(cx.mutants, Mutant::KeepRefusedSequence => continue);
            if let Some((producer, epoch, sequence)) = data.producers.undo(undo, cx.mutants) {
                self.rejected.note(producer, epoch, sequence, cx.mutants);
            }
        }
        data.tail.truncate(&mut io.tails, end);
        self.buffered = (0, 0);
        data.offsets.end = end;
        mutate!(cx.mutants, Mutant::RollBackJournaledBatch if data.offsets.journaled > end
            => data.offsets.on_recovered(end, data.offsets.synced));
        data.aborted.truncate_end(end);
        data.epochs.roll_back(end);
        mutate!(cx.mutants, Mutant::RollBackLeaderEpoch
            if data.epochs.entries().last().is_some_and(|last| last.1 == end)
            => data.epochs.truncate_end(end));
        let stages = roll_back_segments(cx, data);
        mutate!(cx.mutants, Mutant::KeepRolledBackSegment if !data.pending_rolls.is_empty() => {
            let name = file_name(data.pending_rolls[0].base, LOG);
            let leftover = data.folder().create(name, io.ops.new_file()).scoped();
            let [truncate, _, sync] = stages;
            data.pending_rolls.clear();
            return data.run(cx, io, [truncate, sync, vec![leftover]], LogPlan::RolledBack);
        });
        data.pending_rolls.clear();
        data.run(cx, io, stages, LogPlan::RolledBack);
    }

    /// Accepts appends again, if a rollback has undone all that failed. Returns whether it has.
    pub fn resume_appends(&mut self, data: &Contents) -> bool {
        self.in_flight.is_empty()
            && data.pending_rolls.is_empty()
            && self.disk_full.take().is_some()
    }
}

/// A small batch is copied into one slice: each read and write of it costs by the slice, and it must
/// not keep its request's frame in memory.
fn join(prefix: &[u8], body: Bytes) -> Parts {
    if body.len() < SHARED_BODY_BYTES_MIN {
        return Parts::from([prefix, &body].concat());
    }
    let mut parts = Parts::new();
    parts.push(Bytes::copy_from_slice(prefix));
    parts.push(body);
    parts
}

/// The surviving batches of a compacted log can be days apart. A replica or an import receives
/// thousands at once, and would sync a segment for each, which the cleaner then merges again.
fn defers_roll_by_age(data: &Contents, origin: Origin) -> bool {
    const PENDING_ROLLS_MAX: usize = 8;
    origin == Origin::Leader && data.config.compact && data.pending_rolls.len() >= PENDING_ROLLS_MAX
}

/// The offset that a batch gets. A replicated batch keeps its own, which may leave a gap.
fn base_offset(data: &Contents, header: &BatchHeader, origin: Origin) -> Offset {
    if origin == Origin::Leader {
        header.base_offset.max(data.offsets.end)
    } else {
        data.offsets.end
    }
}

/// An empty batch to append first, if `next` ends too far beyond the log end.
///
/// A new segment starts at the log end, and its indexes hold offsets of 31 bits. Kafka's cleaner leaves larger gaps (KAFKA-5413).
fn gap_filler(data: &Contents, next: &BatchHeader) -> Option<Append> {
    let limit = data.offsets.end.0.saturating_add(i32::MAX.into());
    if next.last_offset().0 <= limit {
        return None;
    }
    let last_epoch = data.epochs.entries().last();
    let mut header = BatchHeader {
        base_offset: Offset(limit.min(next.base_offset.0 - 1)),
        attributes: 0,
        last_offset_delta: 0,
        base_timestamp: NO_TIMESTAMP,
        max_timestamp: NO_TIMESTAMP,
        producer_id: ProducerId(-1),
        producer_epoch: -1,
        base_sequence: NO_SEQUENCE,
        count: 0,
        ..*next
    };
    Some(Append {
        batch: ValidBatch::trusted(&header_and_body(&mut header, &[]))?,
        epoch: last_epoch.map_or(next.leader_epoch, |(epoch, _)| *epoch),
        origin: Origin::Leader,
    })
}

fn issue_write(
    cx: &mut Cx<'_>,
    io: &mut Io,
    data: &Contents,
    file: FileId,
    write: Write,
    priority: DiskPriority,
) {
    let issued = SegmentWrite {
        dir: data.folder().dir,
        bytes: write.data.len() as u64,
        priority,
        issued: cx.now.mono,
    };
    io.volumes[issued.dir].on_segment_write_issued(issued);
    let op = Step::write(file, write.position.into(), write.data).op;
    io.ops
        .issue_segment_write(cx, data.id(), write.last, issued, op);
}

/// Makes the last created segment active again, without its unwritten batches. Returns the stages
/// that do the same on disk. The later segments have no files, so there is nothing to remove.
fn roll_back_segments(cx: &mut Cx<'_>, data: &mut Contents) -> [Stage; 3] {
    let (folder, end) = (data.folder(), data.offsets.end);
    data.segments.truncate(data.created_segments().len());
    let cached = data
        .tail
        .iter()
        .map(|batch| (batch.max_timestamp, batch.last));
    let cached = Vec::from_iter(cached);
    let active = data.active();
    let len = active.written_size();
    active.size = len;
    mutate!(cx.mutants, Mutant::KeepPositionOfRefused if active.unwritten > 0
        => active.size += active.unwritten);
    active.unwritten = 0;
    active.truncate_indexes(end, &cached);
    let file = active.file.expect("an unsealed segment is open");
    // Without the sync, a power loss could bring the rejected batches back among later ones.
    [
        vec![Step::new(DiskOp::Truncate {
            file,
            len: len.into(),
        })],
        Vec::from_iter(arrival::correct_file(cx, active).map(Step::new)),
        vec![folder.sync_files(vec![file])],
    ]
}
