//! Checks that other replicas, the *witnesses*, have the records of one excerpt of a stray.
//!
//! Each witness serves the excerpt's offsets to this broker as it would to a consumer. So it returns
//! only committed records, and any release of Trialog or Apache Kafka can be a witness. This broker
//! checks their checksums. A Trialog witness recognizes the client id of a fetcher, and
//! bypasses its caches: see `LogStore::uncache_from`. A batch of the stray is *held* by a witness if:
//!
//! - the witness returns the same batch at the same offset, or
//! - it has no records, and the witness omits it as it does for any consumer, or
//! - the leader's log starts after it, and retention explains that, or
//! - the topic is compacted, and the witness has the same leader epoch at its offsets. Such a batch
//!   is *lacking*, and `key_search` must still explain each of its records.

use std::collections::BTreeSet;
use std::ops::Range;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::work::{ScanRest, Scanned};
use trialog_log::Excerpt;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::{LeaderEpoch, Offset};

use crate::instrumentation::Mutant;

/// What counts as held, besides the same batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    pub compaction: Compaction,
    /// The log start explains the batches that are older than this timestamp.
    pub expired_before_ms: i64,
    /// They must also have arrived before then.
    pub counts_from_arrival: bool,
    /// It explains all batches if the log has at least this size without them.
    pub retention_bytes: Option<u64>,
}

/// Whether compaction can explain a batch that a witness has rewritten or lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// The topic is not compacted.
    Off,
    /// It is, but a stray whose records are not all on a witness needs two of them.
    OneWitness,
    On {
        /// `min.compaction.lag.ms` protects the batches that are newer, or have arrived later.
        protected_after_ms: i64,
        /// The tombstones and markers that have arrived before this time may be gone.
        tombstones_before_ms: i64,
    },
}

impl Rules {
    /// Whether `delete.retention.ms` has passed for the tombstones and markers of an excerpt.
    pub fn has_expired_tombstones(&self, excerpt: &Excerpt) -> bool {
        let timestamps = excerpt.batches.iter().map(|batch| batch.max_timestamp);
        let arrival_ms = excerpt.modified.map(|time| time.0).or(timestamps.max());
        matches!(self.compaction, Compaction::On { tombstones_before_ms, .. }
            if arrival_ms.is_some_and(|ms| ms < tombstones_before_ms))
    }
}

/// The next step of a [`Proof`]. An index is that of a witness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Fetch(usize, Offset),
    /// The witness must confirm that this epoch reaches this offset in its log.
    CheckEpoch(usize, Offset, LeaderEpoch),
    /// All witnesses hold the excerpt.
    Held,
    /// They hold only the batches below this offset.
    HeldBelow(Offset),
}

#[derive(Clone, Debug)]
pub struct Proof {
    rules: Rules,
    /// The offsets and batches that are still in question. A missing batch shortens both.
    offsets: Range<Offset>,
    batches: Vec<BatchHeader>,
    is_shortened: bool,
    /// The base offsets of the batches that only compaction can explain.
    lacking: BTreeSet<Offset>,
    has_expired_markers: bool,
    /// When the batches have arrived, if retention counts from that.
    arrival_ms: Option<i64>,
    witnesses: usize,
    /// The current witness, and the end of what it has returned.
    witness: usize,
    cursor: Offset,
    /// The first batch that it lacks, while no later one has shown that it has the same epoch.
    gap: Option<Offset>,
}

impl Proof {
    pub fn new(excerpt: &Excerpt, witnesses: usize, rules: Rules) -> Proof {
        assert!(witnesses > 0, "a proof needs a witness");
        Proof {
            rules,
            cursor: excerpt.offsets.start,
            offsets: excerpt.offsets.clone(),
            batches: excerpt.batches.clone(),
            is_shortened: false,
            lacking: BTreeSet::new(),
            has_expired_markers: rules.has_expired_tombstones(excerpt),
            arrival_ms: (excerpt.modified.map(|time| time.0)).filter(|_| rules.counts_from_arrival),
            witnesses,
            witness: 0,
            gap: None,
        }
    }

    pub fn next_step(&mut self) -> Step {
        while self.witness < self.witnesses {
            if self.cursor < self.offsets.end {
                return Step::Fetch(self.witness, self.cursor);
            }
            if let Some(last) = self.batches.last().filter(|_| self.gap.is_some()) {
                return Step::CheckEpoch(self.witness, last.next_offset(), last.leader_epoch);
            }
            self.witness += 1;
            self.cursor = self.offsets.start;
        }
        if self.is_shortened {
            Step::HeldBelow(self.offsets.end)
        } else {
            Step::Held
        }
    }

    /// The base offsets of the held batches whose records the keys must still explain.
    pub fn into_lacking(mut self) -> BTreeSet<Offset> {
        let held = BTreeSet::from_iter(self.batches.iter().map(|batch| batch.base_offset));
        self.lacking.retain(|base| held.contains(base));
        self.lacking
    }

    /// Compares the batches of a [`Step::Fetch`]. False if they are corrupt, or show nothing new.
    pub fn on_fetched(&mut self, fetched: &Scanned, mutants: &mut Mutants) -> bool {
        let before = self.cursor;
        for batch in &fetched.batches {
            if self.cursor >= self.offsets.end {
                return true;
            }
            if !batch.crc_holds {
                return false;
            }
            if batch.header.last_offset() >= self.cursor {
                self.compare(&batch.header, mutants);
            }
        }
        self.cursor >= self.offsets.end
            || (self.cursor > before && !matches!(fetched.rest, ScanRest::Damage { .. }))
    }

    /// The result of a [`Step::CheckEpoch`].
    pub fn on_epoch_checked(&mut self, agrees: bool) {
        if let Some(gap) = self.gap.take().filter(|_| !agrees) {
            self.shorten(gap);
        }
    }

    /// The leader has committed nothing at the offset of the last step.
    pub fn on_end_reached(&mut self) {
        self.shorten(self.gap.unwrap_or(self.cursor));
    }

    /// The leader's log starts at `start`, and has `size_bytes`. False if that excuses nothing that
    /// is still to be fetched.
    pub fn on_log_start(
        &mut self,
        start: Offset,
        size_bytes: Option<u64>,
        mutants: &mut Mutants,
    ) -> bool {
        if start <= self.cursor {
            return false;
        }
        let sizes = size_bytes.zip(self.rules.retention_bytes);
        let is_full = sizes.is_some_and(|(size, limit)| size >= limit);
        let mut deleted = self
            .batches
            .iter()
            .take_while(|batch| batch.last_offset() < start);
        // Records without a timestamp may have any age.
        let recent = deleted.find(|batch| {
            Some(batch.max_timestamp).max(self.arrival_ms) >= Some(self.rules.expired_before_ms)
                || (batch.max_timestamp < 0 && batch.count > 0)
        });
        let unexplained = recent.filter(|_| !is_full);
        mutate!(mutants, Mutant::ExcuseAnyLogStart if unexplained.is_some()
            => let unexplained = None::<&BatchHeader>);
        if let Some(recent) = unexplained {
            self.shorten(recent.base_offset);
        }
        self.batches.retain(|batch| batch.last_offset() >= start);
        self.gap = None;
        self.offsets.start = start;
        self.cursor = start;
        true
    }

    /// Settles the batches from the cursor to the end of `theirs`.
    fn compare(&mut self, theirs: &BatchHeader, mutants: &mut Mutants) {
        let first = (self.batches).partition_point(|ours| ours.last_offset() < self.cursor);
        self.cursor = theirs.next_offset();
        for index in first..self.batches.len() {
            let ours = self.batches[index];
            if ours.base_offset > theirs.last_offset() {
                break;
            }
            // A recording has no checksums, so its replay depends on the other fields.
            // The leader epoch is left out, because no checksum protects it.
            let leader_epoch = theirs.leader_epoch;
            let is_same = BatchHeader {
                leader_epoch,
                ..ours
            } == *theirs;
            mutate!(mutants, Mutant::CompareStrayByOffsets => let is_same = true);
            let is_absent = ours.last_offset() < theirs.base_offset;
            let is_removed = is_absent || theirs.count == 0;
            let is_cleanable = !is_same && self.is_cleanable(&ours, is_removed);
            if is_cleanable && ours.count > 0 && (is_removed || !ours.is_control()) {
                self.lacking.insert(ours.base_offset);
            }
            if is_same || (is_cleanable && is_rewritten(&ours, theirs)) {
                self.gap
                    .take_if(|_| ours.leader_epoch == theirs.leader_epoch);
            } else if is_absent && ours.count == 0 {
                continue;
            } else if is_cleanable && is_absent {
                self.gap.get_or_insert(ours.base_offset);
            } else {
                return self.shorten(self.gap.unwrap_or(ours.base_offset));
            }
        }
    }

    /// Whether a cleaner may have rewritten or removed `batch` by now.
    fn is_cleanable(&self, batch: &BatchHeader, is_removed: bool) -> bool {
        let is_needed_marker = batch.is_control() && is_removed && !self.has_expired_markers;
        matches!(self.rules.compaction, Compaction::On { protected_after_ms, .. }
            if Some(batch.max_timestamp).max(self.arrival_ms) <= Some(protected_after_ms)
                && !is_needed_marker)
    }

    fn shorten(&mut self, end: Offset) {
        self.batches.retain(|batch| batch.last_offset() < end);
        self.offsets.end = self.offsets.end.min(end);
        self.is_shortened = true;
        self.gap = None;
    }
}

/// Compaction removes records from a batch, and keeps these fields.
fn is_rewritten(ours: &BatchHeader, theirs: &BatchHeader) -> bool {
    let kept = |batch: &BatchHeader| {
        let producer = (batch.producer_id, batch.base_sequence);
        (
            batch.base_offset,
            batch.last_offset_delta,
            batch.leader_epoch,
            producer,
        )
    };
    kept(ours) == kept(theirs)
}

#[cfg(test)]
mod tests {
    use trialog_base::work::ScannedBatch;
    use trialog_wire::ids::ProducerId;

    use super::*;

    const PLAIN: Rules = Rules {
        compaction: Compaction::Off,
        expired_before_ms: i64::MAX,
        counts_from_arrival: false,
        retention_bytes: None,
    };
    const COMPACTED: Rules = Rules {
        compaction: Compaction::On {
            protected_after_ms: 2,
            tombstones_before_ms: 0,
        },
        ..PLAIN
    };

    /// An offset, which is also the timestamp, an epoch and a checksum.
    type Batch = (i64, i32, u32);

    fn header(&(offset, epoch, crc): &Batch) -> BatchHeader {
        BatchHeader {
            base_offset: Offset(offset),
            length: 49,
            leader_epoch: LeaderEpoch(epoch),
            crc,
            attributes: 0,
            last_offset_delta: 0,
            base_timestamp: offset,
            max_timestamp: offset,
            producer_id: ProducerId(-1),
            producer_epoch: -1,
            base_sequence: -1,
            count: 1,
        }
    }

    /// A stray with the offsets 0 to 2 in epoch 1.
    fn proof(witnesses: usize, rules: Rules) -> Proof {
        let excerpt = Excerpt {
            offsets: Offset(0)..Offset(3),
            batches: [(0, 1, 10), (1, 1, 11), (2, 1, 12)]
                .iter()
                .map(header)
                .collect(),
            block: bytes::Bytes::new(),
            follows_hole: false,
            modified: Some(trialog_base::time::WallMs(100)),
        };
        Proof::new(&excerpt, witnesses, rules)
    }

    /// A checksum of 0 does not hold.
    fn fetch(proof: &mut Proof, batches: &[Batch]) -> Option<Step> {
        let scanned = |batch: &Batch| ScannedBatch {
            at: 0,
            header: header(batch),
            crc_holds: batch.2 != 0,
            marker: None,
        };
        let fetched = Scanned {
            batches: batches.iter().map(scanned).collect(),
            rest: ScanRest::Nothing,
        };
        let is_usable = proof.on_fetched(&fetched, &mut Mutants::default());
        is_usable.then(|| proof.next_step())
    }

    #[test]
    fn every_witness_must_return_every_batch_intact() {
        let mut proof = proof(2, PLAIN);
        let all = [(0, 1, 10), (1, 1, 11), (2, 1, 12), (3, 1, 0)];
        assert_eq!(
            fetch(&mut proof, &all[..1]),
            Some(Step::Fetch(0, Offset(1)))
        );
        assert_eq!(
            fetch(&mut proof, &all[1..]),
            Some(Step::Fetch(1, Offset(0)))
        );
        assert_eq!(fetch(&mut proof.clone(), &[(0, 1, 10), (1, 1, 0)]), None);
        assert_eq!(fetch(&mut proof, &all), Some(Step::Held));
    }

    #[test]
    fn another_batch_or_a_hole_ends_what_is_held() {
        for theirs in [(1, 2, 21), (1, 1, 21), (2, 1, 12)] {
            let step = fetch(&mut proof(1, PLAIN), &[(0, 1, 10), theirs]);
            assert_eq!(step, Some(Step::HeldBelow(Offset(1))), "{theirs:?}");
        }
    }

    #[test]
    fn a_witness_need_not_return_a_batch_without_records() {
        let mut proof = proof(1, PLAIN);
        proof.batches[0].count = 0;
        let step = fetch(&mut proof, &[(1, 1, 11), (2, 1, 12)]);
        assert_eq!(step, Some(Step::Held));
    }

    #[test]
    fn compaction_explains_a_difference_only_within_the_same_epoch() {
        let mut cleaned = proof(1, COMPACTED);
        let step = fetch(&mut cleaned, &[(1, 1, 11), (2, 1, 22)]);
        assert_eq!(step, Some(Step::Held));
        assert_eq!(cleaned.into_lacking(), [Offset(0), Offset(2)].into());
        let other_epoch = fetch(&mut proof(1, COMPACTED), &[(2, 2, 22)]);
        assert_eq!(other_epoch, Some(Step::HeldBelow(Offset(0))));
        for (agrees, result) in [(true, Step::Held), (false, Step::HeldBelow(Offset(1)))] {
            let mut proof = proof(1, COMPACTED);
            let check = Step::CheckEpoch(0, Offset(3), LeaderEpoch(1));
            assert_eq!(fetch(&mut proof, &[(0, 1, 10), (7, 2, 27)]), Some(check));
            proof.on_epoch_checked(agrees);
            assert_eq!(proof.next_step(), result);
        }
    }

    #[test]
    fn compaction_explains_neither_a_batch_within_its_lag_nor_a_recent_marker() {
        let mut recent = proof(1, COMPACTED);
        recent.batches[1].max_timestamp = 3;
        let mut marker = proof(1, COMPACTED);
        marker.batches[1].attributes = trialog_wire::batch::ATTRIBUTE_CONTROL;
        for mut proof in [recent, marker] {
            let step = fetch(&mut proof, &[(0, 1, 10), (2, 1, 12)]);
            assert_eq!(step, Some(Step::HeldBelow(Offset(1))));
        }
    }

    #[test]
    fn the_log_start_explains_only_the_batches_that_may_have_expired() {
        for (expired_before_ms, result) in [(3, Step::Held), (1, Step::HeldBelow(Offset(1)))] {
            let mut proof = proof(
                2,
                Rules {
                    expired_before_ms,
                    ..PLAIN
                },
            );
            assert!(proof.on_log_start(Offset(5), None, &mut Mutants::default()));
            assert_eq!(proof.next_step(), result);
        }
    }

    #[test]
    fn retention_from_the_arrival_explains_only_the_batches_of_an_old_file() {
        for (counts_from_arrival, expired_before_ms, result) in [
            (false, 100, Step::Held),
            (true, 100, Step::HeldBelow(Offset(0))),
            (true, 101, Step::Held),
        ] {
            let rules = Rules {
                expired_before_ms,
                counts_from_arrival,
                ..PLAIN
            };
            let mut proof = proof(2, rules);
            assert!(proof.on_log_start(Offset(5), None, &mut Mutants::default()));
            assert_eq!(proof.next_step(), result, "{rules:?}");
        }
    }

    #[test]
    fn a_size_limit_explains_the_log_start_only_if_the_log_reaches_it() {
        let rules = Rules {
            expired_before_ms: i64::MIN,
            retention_bytes: Some(1000),
            ..PLAIN
        };
        let lacking = Step::HeldBelow(Offset(0));
        for (size, result) in [
            (Some(1000), Step::Held),
            (Some(999), lacking),
            (None, lacking),
        ] {
            let mut proof = proof(2, rules);
            assert!(proof.on_log_start(Offset(5), size, &mut Mutants::default()));
            assert_eq!(proof.next_step(), result, "{size:?}");
        }
    }
}
