//! The state of a log's idempotent and transactional producers. Kafka's `ProducerStateManager`; KIP-98, KIP-360.
//!
//! Owns the rules of epoch, sequence and duplicates, which transactions are open, and the bytes of producer snapshots. The state is a
//! function of the batches of the log (less what has expired): a snapshot and the batches after it give the same state.

mod packed;
mod producer;
mod table;

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::ExpiryTime;
use trialog_base::work::EndMarker;
use trialog_wire::batch::{BatchHeader, NO_SEQUENCE, NO_TIMESTAMP, crc32c};
use trialog_wire::ids::{Offset, ProducerId};

use crate::config::ProducerUsage;
use crate::format::transaction_index::Aborted;
use crate::instrumentation::Mutant;
use crate::types::{AppendError, Origin, ProducerState};
use producer::{
    BATCHES_REMEMBERED, Continuation, NO_EPOCH, ProducedBatch, Producer, SNAPSHOT_ENTRY,
};
use table::ProducerTable;

/// Batches that are also remembered from earlier leader epochs: enough for three leader changes within a request timeout.
const INHERITED_MAX: usize = 3 * BATCHES_REMEMBERED;
/// Since this `transaction.version` each transaction has an epoch of its own, and its marker the next.
const MARKER_HAS_NEXT_EPOCH: i8 = 2;
const SNAPSHOT_VERSION: i16 = 1;
/// Bytes of version and CRC: the CRC covers what follows.
const SNAPSHOT_HEADER: usize = 6;

/// All producers of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Producers {
    producers: ProducerTable,
    /// The first offsets of the open transactions.
    open: BTreeSet<(Offset, ProducerId)>,
    /// The first offsets of the transactions whose marker may be above the high watermark, by the marker's offset.
    ended: BTreeMap<Offset, Offset>,
}

/// Reverts one batch of a producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undo(ProducerId, Change);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Change {
    /// The batch only continued the sequence. Most batches do, so this copies no state.
    Continued(Continuation),
    Replaced {
        previous: Option<Box<Producer>>,
        /// The batch's offset, if it ended a transaction.
        marker: Option<Offset>,
    },
}

/// The producers in a `.snapshot` file; `None` if it is corrupt or of another version.
#[must_use]
pub fn decode_producer_snapshot(file: Bytes) -> Option<Vec<ProducerState>> {
    Some(Producers::decode(file)?.states().collect())
}

impl Producers {
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    pub fn knows(&self, id: ProducerId) -> bool {
        self.producers.get(id).is_some()
    }

    pub fn memory_bytes(&self) -> usize {
        self.producers.memory_bytes()
    }

    pub fn usage(&self) -> ProducerUsage {
        ProducerUsage {
            ids: self.len(),
            bytes: self.memory_bytes(),
        }
    }

    /// Before the producer's next batch pushes its oldest batch out of the window, keeps the oldest
    /// batch if the leader has changed since.
    ///
    /// A leader appends all pipelined requests of a connection, so five batches may be replicated but unacknowledged when it hangs.
    /// Java's producer sends newer batches to the new leader before it retries those five, and never gives up on a rejected retry.
    pub fn inherit(&mut self, id: ProducerId, leader_epoch_start: Offset, mutants: &mut Mutants) {
        if let Some(producer) = self.producers.get_mut(id)
            && producer.batches.len() == BATCHES_REMEMBERED
            && producer.batches[0].last_offset < leader_epoch_start
        {
            mutate!(mutants, Mutant::ForgetBatchesOfOldLeader => return);
            if producer.inherited.len() == INHERITED_MAX {
                producer.inherited.pop_front();
            }
            producer.inherited.push_back(producer.batches[0]);
        }
    }

    /// Checks whether the batch may be appended. For a duplicate, returns the original.
    ///
    /// # Errors
    /// By KIP-98's rules of epoch and sequence. A producer without state may begin with any sequence (KIP-360).
    pub fn check(
        &self,
        header: &BatchHeader,
        marker: Option<EndMarker>,
        origin: Origin,
        mutants: &mut Mutants,
    ) -> Result<Option<ProducedBatch>, AppendError> {
        let Some(known) = self.producers.get_for_check(header.producer_id, mutants) else {
            return Ok(None);
        };
        if origin == Origin::Client {
            let duplicate = known.batches.iter().chain(&known.inherited).find(|batch| {
                batch.first_sequence() == header.base_sequence
                    && batch.last_sequence == header.last_sequence()
            });
            if let Some(duplicate) = duplicate {
                let is_retry = header.producer_epoch == known.epoch;
                mutate!(mutants, Mutant::DeduplicateAcrossEpochs if header.is_transactional()
                    => let is_retry = true);
                mutate!(mutants, Mutant::RejectRetriedBatch => let is_retry = false);
                mutate!(mutants, Mutant::MissRetryAcrossWrap
                    if duplicate.last_sequence < header.base_sequence
                    => let is_retry = false);
                if is_retry {
                    return Ok(Some(*duplicate));
                }
            }
        }
        // A coordinator repeats a marker after a failover or a lost response, and the first one has set the epoch (KAFKA-19999).
        let may_repeat = known.transaction.is_none();
        let min_epoch = match origin {
            Origin::Marker { version } if version >= MARKER_HAS_NEXT_EPOCH && !may_repeat => {
                known.epoch.saturating_add(1)
            }
            _ => known.epoch,
        };
        let is_stale = header.producer_epoch < min_epoch;
        mutate!(mutants, Mutant::AcceptStaleMarkerEpoch if marker.is_some()
            => let is_stale = false);
        mutate!(mutants, Mutant::FenceLastProducerEpoch
            if origin == Origin::Client && header.producer_epoch == i16::MAX
            => let is_stale = true);
        if is_stale {
            return Err(AppendError::InvalidProducerEpoch {
                producer: header.producer_id,
                epoch: header.producer_epoch,
                current: known.epoch,
            });
        }
        if let Some(marker) = marker {
            if marker.coordinator_epoch < known.coordinator_epoch {
                mutate!(mutants, Mutant::AcceptStaleCoordinatorEpoch => return Ok(None));
                return Err(AppendError::CoordinatorFenced {
                    epoch: marker.coordinator_epoch,
                    current: known.coordinator_epoch,
                });
            }
            return Ok(None);
        }
        if origin == Origin::Client {
            check_sequence(header, &known, mutants)?;
        }
        if known.transaction.is_some() && !header.is_transactional() {
            mutate!(mutants, Mutant::AcceptPlainBatchInTransaction => return Ok(None));
            return Err(AppendError::InvalidTxnState(header.producer_id));
        }
        Ok(None)
    }

    /// The lowest first offset of a transaction that is open, or whose marker is not yet below `high_watermark`.
    pub fn first_unstable(&self, high_watermark: Offset) -> Option<Offset> {
        let open = self.open.first().map(|(first, _)| *first);
        if self.ended.is_empty() {
            return open;
        }
        let ended = self.ended.range(high_watermark..).map(|(_, first)| *first);
        open.into_iter().chain(ended).min()
    }

    /// Forgets the transactions whose markers are committed.
    pub fn note_high_watermark(&mut self, high_watermark: Offset) {
        while let Some(marker) = self.ended.first_entry()
            && *marker.key() < high_watermark
        {
            marker.remove();
        }
    }

    /// Every producer that is known, by id.
    pub fn states(&self) -> impl Iterator<Item = ProducerState> {
        self.producers
            .iter()
            .map(|(id, producer)| producer.state(id))
    }

    pub fn state(&self, id: ProducerId) -> Option<ProducerState> {
        Some(self.producers.get(id)?.state(id))
    }

    /// Applies a batch at offset `base`. Returns its undo record, and the transaction that it aborts.
    pub fn apply(
        &mut self,
        header: &BatchHeader,
        base: Offset,
        marker: Option<EndMarker>,
    ) -> (Undo, Option<Aborted>) {
        let id = header.producer_id;
        let batch = ProducedBatch {
            last_sequence: header.last_sequence(),
            last_offset: base.plus(i64::from(header.last_offset_delta)),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
        };
        let previous = match self.producers.get_mut(id) {
            Some(producer) if marker.is_none() && producer.is_continued_by(header) => {
                let change = Change::Continued(Continuation {
                    forgotten: producer.remember(batch),
                    previous_timestamp: producer.last_timestamp,
                });
                producer.last_timestamp = header.max_timestamp;
                return (Undo(id, change), None);
            }
            previous => previous.cloned().map(Box::new),
        };
        let undo = |marker| Undo(id, Change::Replaced { previous, marker });
        if header.is_control() && marker.is_none() {
            return (undo(None), None);
        }
        let producer = self.producers.get_or_add(id);
        let ends_older_epoch =
            producer.transaction.is_some() && producer.epoch < header.producer_epoch;
        if marker.is_some() && !ends_older_epoch {
            producer.last_marker = Some(base);
        }
        producer.enter_epoch(header.producer_epoch);
        producer.last_timestamp = header.max_timestamp;
        if let Some(marker) = marker {
            producer.coordinator_epoch = marker.coordinator_epoch;
            // A marker without a transaction changes nothing for readers.
            let Some(first) = producer.transaction.take() else {
                return (undo(None), None);
            };
            self.open.remove(&(first, id));
            self.ended.insert(base, first);
            let stable = self.open.first().map_or(base.next(), |(first, _)| *first);
            let aborted = Aborted {
                producer: id,
                first,
                last: base,
                stable,
            };
            return (undo(Some(base)), (!marker.commit).then_some(aborted));
        }
        producer.remember(batch);
        if header.is_transactional() && producer.transaction.is_none() {
            producer.transaction = Some(base);
            self.open.insert((base, id));
        }
        (undo(None), None)
    }

    /// Undoes the latest [`apply`](Producers::apply). If that leaves the producer unknown, returns its id, its epoch and the batch's first
    /// sequence.
    pub fn undo(
        &mut self,
        Undo(id, change): Undo,
        mutants: &mut Mutants,
    ) -> Option<(ProducerId, i16, i32)> {
        match change {
            Change::Continued(continuation) => {
                if let Some(producer) = self.producers.get_mut(id) {
                    producer.revert(continuation);
                }
                None
            }
            Change::Replaced { previous, marker } => {
                self.restore(id, previous.map(|previous| *previous), marker, mutants)
            }
        }
    }

    /// Copies the earlier states into `undos`, the newest first, so that they no longer need their
    /// producers. Call it before [`expire`](Producers::expire).
    pub fn detach_undos<'a>(&self, undos: impl Iterator<Item = &'a mut Undo>) {
        let mut states = BTreeMap::new();
        for Undo(id, change) in undos {
            let current = || {
                self.producers
                    .get(*id)
                    .map(|known| Box::new(known.into_owned()))
            };
            let state = states.entry(*id).or_insert_with(current);
            match change {
                Change::Replaced { previous, .. } => state.clone_from(previous),
                Change::Continued(continuation) => {
                    if let Some(state) = state {
                        state.revert(*continuation);
                    }
                    let (previous, marker) = (state.clone(), None);
                    *change = Change::Replaced { previous, marker };
                }
            }
        }
    }

    fn restore(
        &mut self,
        id: ProducerId,
        before: Option<Producer>,
        marker: Option<Offset>,
        mutants: &mut Mutants,
    ) -> Option<(ProducerId, i16, i32)> {
        let is_unknown = before.is_none();
        if let Some(marker) = marker {
            self.ended.remove(&marker);
        }
        let was_open = before.as_ref().and_then(|before| before.transaction);
        let after = self.producers.remove(id);
        if let Some(before) = before {
            *self.producers.get_or_add(id) = before;
        }
        let first = after.as_ref().filter(|_| is_unknown).and_then(|after| {
            let batch = after.batches.back()?;
            Some((id, after.epoch, batch.first_sequence()))
        });
        let is_open = after.and_then(|after| after.transaction);
        if is_open != was_open {
            let reopened = was_open.map(|first| (first, id));
            mutate!(mutants, Mutant::EndTransactionByRolledBackMarker if marker.is_some()
                => let reopened = None);
            self.open.extend(reopened);
            is_open.map(|first| self.open.remove(&(first, id)));
        }
        first
    }

    /// The timestamp of each producer's last batch or marker.
    pub fn last_writes(&self) -> Vec<(ProducerId, i64)> {
        let producers = self.producers.iter();
        producers
            .map(|(id, producer)| (id, producer.last_timestamp))
            .collect()
    }

    /// The producer's epoch, and the last sequence of each batch that a retry may repeat.
    pub fn sequences(&self, id: ProducerId) -> Option<(i16, Vec<i32>)> {
        let producer = self.producers.get(id)?;
        let batches = producer.inherited.iter().chain(&producer.batches);
        Some((
            producer.epoch,
            batches.map(|batch| batch.last_sequence).collect(),
        ))
    }

    /// Forgets producers that were idle for `expiration_ms` and have no transaction under way. The
    /// batches from `old_end` on count as recent, whatever their timestamps.
    pub fn expire(
        &mut self,
        now: ExpiryTime,
        expiration_ms: i64,
        old_end: Offset,
        mutants: &mut Mutants,
    ) {
        let is_recent = |time: i64| now.written_age_ms(time) < expiration_ms;
        let stays = |producer: &Producer| {
            // A marker is activity too: its coordinator epoch must stay known (KAFKA-9144).
            let is_active = is_recent(producer.last_timestamp) || producer.last_offset() >= old_end;
            mutate!(mutants, Mutant::ExpireProducerDespiteMarker
                => let is_active = is_recent(producer.batches.back().map_or(0, |b| b.timestamp)));
            mutate!(mutants, Mutant::ExpireBusyProducer if producer.transaction.is_none()
                => let is_active = producer.batches.front()
                    .map_or(is_active, |first| is_recent(first.timestamp)));
            let stays = producer.transaction.is_some() || is_active;
            mutate!(mutants, Mutant::ExpireProducerInTransaction if producer.transaction.is_some()
                => let stays = is_recent(producer.last_timestamp));
            stays
        };
        self.producers.retain_unpacked(stays);
        self.producers
            .expire_packed(|time| !is_recent(time), old_end, mutants);
    }

    /// The `.snapshot` file.
    ///
    /// A producer has one entry for each batch that is remembered, the latest last. Kafka writes the latest only, so that a
    /// retry of an earlier batch is rejected after a restart; it reads ours as its own, since a later entry replaces an earlier.
    pub fn encode(&self) -> Vec<u8> {
        let mut file = Vec::with_capacity(SNAPSHOT_HEADER + 4 + self.len() * SNAPSHOT_ENTRY);
        file.resize(SNAPSHOT_HEADER + 4, 0);
        let mut count: i32 = 0;
        let none = ProducedBatch {
            last_sequence: NO_SEQUENCE,
            last_offset: Offset(-1),
            offset_delta: 0,
            timestamp: NO_TIMESTAMP,
        };
        for (id, producer) in self.producers.iter() {
            let latest = ProducedBatch {
                timestamp: producer.last_timestamp,
                ..producer.batches.back().copied().unwrap_or(none)
            };
            let earlier = producer.batches.len().saturating_sub(1);
            for batch in producer.batches.iter().take(earlier).chain([&latest]) {
                count = count.saturating_add(1);
                file.extend_from_slice(&id.0.to_be_bytes());
                file.extend_from_slice(&producer.epoch.to_be_bytes());
                file.extend_from_slice(&batch.last_sequence.to_be_bytes());
                file.extend_from_slice(&batch.last_offset.0.to_be_bytes());
                file.extend_from_slice(&batch.offset_delta.to_be_bytes());
                file.extend_from_slice(&batch.timestamp.to_be_bytes());
                file.extend_from_slice(&producer.coordinator_epoch.to_be_bytes());
                file.extend_from_slice(&producer.transaction.map_or(-1, |o| o.0).to_be_bytes());
            }
        }
        let (header, body) = file.split_at_mut(SNAPSHOT_HEADER);
        body[..4].copy_from_slice(&count.to_be_bytes());
        header[..2].copy_from_slice(&SNAPSHOT_VERSION.to_be_bytes());
        header[2..].copy_from_slice(&crc32c(body).to_be_bytes());
        file
    }

    /// From a `.snapshot` file; `None` if it is damaged or of another version.
    pub fn decode(mut file: Bytes) -> Option<Producers> {
        if file.len() < SNAPSHOT_HEADER + 4 || file.get_i16() != SNAPSHOT_VERSION {
            return None;
        }
        let crc = file.get_u32();
        if crc32c(&file) != crc {
            return None;
        }
        let count = usize::try_from(file.get_i32()).ok()?;
        if file.len() < count.checked_mul(SNAPSHOT_ENTRY)? {
            return None;
        }
        let mut producers = ProducerTable::default();
        for _ in 0..count {
            let producer = producers.get_or_add(ProducerId(file.get_i64()));
            producer.enter_epoch(file.get_i16());
            let last_sequence = file.get_i32();
            let last_offset = file.get_i64();
            let offset_delta = file.get_i32();
            producer.last_timestamp = file.get_i64();
            producer.coordinator_epoch = file.get_i32();
            let transaction = file.get_i64();
            producer.transaction = (transaction >= 0).then_some(Offset(transaction));
            if last_offset >= 0 {
                producer.remember(ProducedBatch {
                    last_sequence,
                    last_offset: Offset(last_offset),
                    offset_delta,
                    timestamp: producer.last_timestamp,
                });
            }
        }
        let open = producers
            .iter()
            .filter_map(|(id, producer)| Some((producer.transaction?, id)));
        Some(Producers {
            open: open.collect(),
            producers,
            ended: BTreeMap::new(),
        })
    }

    /// The last offsets of the producer's batches whose retries are recognized.
    pub fn recent_offsets(&self, id: ProducerId) -> impl Iterator<Item = Offset> {
        let producer = self.producers.get(id).unwrap_or_default();
        let recent = producer.batches.len();
        (0..recent + producer.inherited.len()).map(move |index| {
            let batch = producer.batches.get(index);
            batch
                .unwrap_or_else(|| &producer.inherited[index - recent])
                .last_offset
        })
    }
}

fn check_sequence(
    header: &BatchHeader,
    known: &Producer,
    mutants: &mut Mutants,
) -> Result<(), AppendError> {
    let sequence = header.base_sequence;
    let in_order = if header.producer_epoch != known.epoch {
        sequence == 0 || known.epoch == NO_EPOCH
    } else {
        let last = known.last_sequence();
        known.epoch == NO_EPOCH
            || i64::from(sequence) == i64::from(last) + 1
            || (sequence == 0 && last == i32::MAX)
    };
    mutate!(mutants, Mutant::RejectWrappedSequence
        if header.producer_epoch == known.epoch && known.last_sequence() == i32::MAX
        => let in_order = false);
    if in_order {
        return Ok(());
    }
    Err(AppendError::OutOfOrderSequence {
        producer: header.producer_id,
        sequence,
        last: known.last_sequence(),
    })
}

#[cfg(test)]
mod tests {
    use trialog_wire::batch::{BatchOptions, RecordToWrite, encode_batch};

    use trialog_base::time::WallMs;

    use super::*;

    fn batch(epoch: i16, sequence: i32, count: usize) -> BatchHeader {
        let records = vec![
            RecordToWrite {
                timestamp: 5,
                ..RecordToWrite::default()
            };
            count
        ];
        let options = BatchOptions {
            producer_id: ProducerId(7),
            producer_epoch: epoch,
            base_sequence: sequence,
            ..BatchOptions::default()
        };
        BatchHeader::decode(&encode_batch(options, &records)).expect("valid")
    }

    fn client(producers: &Producers, header: &BatchHeader) -> Result<Option<i64>, i16> {
        producers
            .check(header, None, Origin::Client, &mut Mutants::default())
            .map(|duplicate| duplicate.map(|d| d.base().0))
            .map_err(|error| error.code())
    }

    fn at(ms: i64) -> ExpiryTime {
        ExpiryTime::trusting(WallMs(ms))
    }

    #[test]
    fn sequences_duplicates_and_epochs_follow_kip_98() {
        let mut producers = Producers::default();
        // Without state any first sequence goes.
        assert_eq!(client(&producers, &batch(3, 40, 2)), Ok(None));
        for n in 0..7 {
            let header = batch(3, n * 10, 10);
            assert_eq!(client(&producers, &header), Ok(None));
            producers.apply(&header, Offset(100 + i64::from(n) * 10), None);
        }
        assert_eq!(client(&producers, &batch(3, 60, 10)), Ok(Some(160)));
        assert_eq!(client(&producers, &batch(3, 20, 10)), Ok(Some(120)));
        assert_eq!(
            client(&producers, &batch(3, 10, 10)),
            Err(45),
            "out of the window"
        );
        assert_eq!(client(&producers, &batch(3, 71, 1)), Err(45));
        assert_eq!(client(&producers, &batch(2, 70, 1)), Err(47));
        assert_eq!(client(&producers, &batch(4, 70, 1)), Err(45));
        assert_eq!(client(&producers, &batch(4, 0, 1)), Ok(None));
        let (undo, _) = producers.apply(&batch(4, 0, 1), Offset(170), None);
        assert_eq!(client(&producers, &batch(3, 70, 1)), Err(47));
        producers.undo(undo, &mut Mutants::default());
        assert_eq!(client(&producers, &batch(3, 70, 1)), Ok(None));
    }

    #[test]
    fn undo_restores_each_earlier_state() {
        undo_batches(|_, _| {});
    }

    #[test]
    fn undo_restores_a_producer_that_has_expired() {
        undo_batches(|producers, steps| {
            producers.detach_undos(steps.iter_mut().rev().map(|(_, undo)| undo));
            producers.expire(at(1_000), 1, Offset(16), &mut Mutants::default());
            assert_eq!(producers.len(), 0);
        });
    }

    /// Applies batches of two epochs, calls `between`, and undoes them.
    fn undo_batches(between: impl Fn(&mut Producers, &mut [(Producers, Undo)])) {
        let mut producers = Producers::default();
        let mut steps = Vec::new();
        for n in 0..16 {
            let header = BatchHeader {
                max_timestamp: n.into(),
                ..batch(i16::from(n >= 8), n % 8, 1)
            };
            let before = producers.clone();
            steps.push((before, producers.apply(&header, Offset(n.into()), None).0));
        }
        between(&mut producers, &mut steps);
        for (before, undo) in steps.into_iter().rev() {
            let forgotten = producers.undo(undo, &mut Mutants::default());
            assert_eq!(forgotten.is_some(), before.len() == 0);
            assert_eq!(producers, before);
        }
    }

    #[test]
    fn sequences_wrap_after_the_greatest() {
        let mut producers = Producers::default();
        let last = batch(0, i32::MAX - 1, 2);
        producers.apply(&last, Offset(0), None);
        assert_eq!(client(&producers, &batch(0, 0, 1)), Ok(None));
        assert_eq!(client(&producers, &batch(0, 1, 1)), Err(45));
        assert_eq!(client(&producers, &last), Ok(Some(0)));
        let across = batch(0, i32::MAX, 3);
        let mut producers = Producers::default();
        producers.apply(&across, Offset(0), None);
        assert_eq!(client(&producers, &batch(0, 2, 1)), Ok(None));
        assert_eq!(client(&producers, &across), Ok(Some(0)));
    }

    #[test]
    fn snapshots_round_trip_and_damage_is_seen() {
        let mut producers = Producers::default();
        for n in 0..7 {
            let header = batch(3, n * 10, 10);
            producers.apply(&header, Offset(5 + i64::from(n) * 10), None);
        }
        let file = producers.encode();
        let back = Producers::decode(Bytes::from(file.clone())).expect("valid");
        assert_eq!(back, producers);
        assert_eq!(
            client(&back, &batch(3, 20, 10)),
            Ok(Some(25)),
            "the whole window"
        );
        for position in 0..file.len() {
            let mut bad = file.clone();
            bad[position] ^= 0x10;
            assert_eq!(Producers::decode(Bytes::from(bad)), None, "byte {position}");
        }
        assert_eq!(Producers::decode(Bytes::from_static(b"\0\x01")), None);
    }

    #[test]
    fn a_producer_expires_by_its_last_batch() {
        let stays = |mut mutants: Mutants| {
            let mut producers = Producers::default();
            for (sequence, time) in [(0, 5), (1, 90)] {
                let header = BatchHeader {
                    max_timestamp: time,
                    ..batch(0, sequence, 1)
                };
                let _ = producers.apply(&header, Offset(i64::from(sequence)), None);
            }
            producers.expire(at(150), 100, Offset(2), &mut mutants);
            producers.len() > 0
        };
        assert!(stays(Mutants::NONE));
        assert!(!stays(Mutants::only(Mutant::ExpireBusyProducer)));
    }

    #[test]
    fn idle_producers_expire() {
        let mut producers = Producers::default();
        producers.apply(&batch(3, 0, 10), Offset(5), None);
        producers.expire(at(104), 100, Offset(15), &mut Mutants::default());
        assert_eq!(producers.len(), 1);
        producers.expire(at(105), 100, Offset(14), &mut Mutants::default());
        assert_eq!(producers.len(), 1, "its batch has arrived later");
        producers.expire(at(105), 100, Offset(15), &mut Mutants::default());
        assert_eq!(producers.len(), 0);
    }
}
