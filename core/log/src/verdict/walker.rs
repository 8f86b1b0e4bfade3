//! The walk over a log's batches. It checks the fields that no CRC covers, the base offset and the
//! leader epoch, against the preceding batches and the [`Evidence`].
//!
//! The caller reads the segments and verifies the CRCs. At a defect, a start stops,
//! `trialog dump --verify` reports it and continues, and `trialog recover` corrects the field.

use std::ops::Range;

use trialog_wire::batch::{BatchHeader, Compression};
use trialog_wire::ids::{LeaderEpoch, Offset};

use super::base_offset::{Culprit, PossibleShift, Sequence, end_from};
use super::evidence::Evidence;
use super::gaps::GapEvidence;
use crate::format::epochs::Epochs;
use crate::format::index::relative;

#[derive(Clone, Debug, Default)]
pub struct Walker {
    evidence: Evidence,
    gaps: GapEvidence,
    /// The base of the current segment.
    segment: Offset,
    /// The offset after the last batch. `None` until the first batch, if the walk begins inside a
    /// segment.
    end: Option<Offset>,
    /// After a defect it is unknown which offset is wrong, so the next batch may also begin here.
    other_end: Option<Offset>,
    /// The last batch, if it follows a gap.
    jump: Option<Jump>,
    /// Damage hides an unknown number of records before the next batch.
    follows_damage: bool,
    /// The entries of `leader-epoch-checkpoint`, and the later ones of the batches so far.
    epochs: Epochs,
    /// That file has entries. It then has the epochs of all checkpointed batches.
    has_checkpoint: bool,
    /// The highest epoch of the batches so far.
    last_epoch: Option<LeaderEpoch>,
}

/// How a batch or a segment follows the preceding batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placement {
    Next,
    /// These offsets are missing before it. See [`GapEvidence::classify`].
    AfterGap(Range<Offset>),
    /// The same, but compaction cannot have left this gap, so the data after it is invalid.
    AfterInvalidGap(Range<Offset>),
    /// It overlaps them, or has offsets that its segment cannot hold.
    Misplaced,
    /// It shows that the last batch has a corrupt base offset.
    AfterShifted(Jump),
}

/// Why a batch cannot have its leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpochDefect {
    /// An earlier batch has this higher epoch.
    Decreases(LeaderEpoch),
    /// The checkpoint has this epoch for its offset.
    Contradicts(LeaderEpoch),
    /// The checkpoint would have an entry for it, and instead has this epoch.
    Unlisted(LeaderEpoch),
}

/// A batch that begins above the end of its predecessor.
///
/// Batches hold the offsets 0, 1 to 2, and 3, and are synced. A flipped bit moves the second to 3 to
/// 4, which looks like a gap. The third batch then overlaps it above the synced offset, and would
/// pass for a torn tail. But it is intact, and begins where the second would end without the gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jump {
    pub segment: Offset,
    pub position: u64,
    pub shift: PossibleShift,
}

impl Walker {
    /// `listed` has the entries of `leader-epoch-checkpoint`.
    pub fn new(evidence: &Evidence, gaps: GapEvidence, listed: Epochs) -> Walker {
        Walker {
            evidence: evidence.clone(),
            gaps,
            has_checkpoint: listed.latest().is_some(),
            epochs: listed,
            ..Walker::default()
        }
    }

    pub fn segment(&self) -> Offset {
        self.segment
    }

    /// The offset after the last batch, or else the base of the segment.
    pub fn end(&self) -> Offset {
        self.end.unwrap_or(self.segment)
    }

    pub fn follows_damage(&self) -> bool {
        self.follows_damage
    }

    /// Where a batch or a segment that claims to begin at `base` should begin.
    pub fn expected(&self, base: Offset) -> Offset {
        let end = self.end.filter(|_| self.other_end != Some(base));
        end.unwrap_or(base)
    }

    pub fn check_segment(&self, base: Offset) -> Placement {
        match Sequence::of(self.expected(base), base) {
            Sequence::Overlaps => Placement::Misplaced,
            Sequence::Next => Placement::Next,
            Sequence::AfterGap(_) if self.follows_damage => Placement::Next,
            Sequence::AfterGap(gap) if self.evidence.is_unsynced_gap(&gap) => {
                Placement::AfterInvalidGap(gap)
            }
            Sequence::AfterGap(gap) => Placement::AfterGap(gap),
        }
    }

    /// Checks the offsets of a batch whose CRC holds.
    pub fn check_offsets(&self, header: &BatchHeader) -> Placement {
        let base = header.base_offset;
        if let Some(jump) = &self.jump
            && self.other_end != Some(base)
            && jump.shift.culprit(base, Some(self.evidence.synced())) == Some(Culprit::First)
        {
            return Placement::AfterShifted(jump.clone());
        }
        if header.last_offset_delta < 0 || relative(self.segment, header.last_offset()).is_none() {
            return Placement::Misplaced;
        }
        match Sequence::of(self.expected(base), base) {
            Sequence::Overlaps => Placement::Misplaced,
            Sequence::Next => Placement::Next,
            Sequence::AfterGap(_) if self.follows_damage || hides_base_offset(header) => {
                Placement::Next
            }
            Sequence::AfterGap(gap) if self.evidence.rejects_gap(gap.start, header, &self.gaps) => {
                Placement::AfterInvalidGap(gap)
            }
            Sequence::AfterGap(gap) => Placement::AfterGap(gap),
        }
    }

    /// The rule for the epoch of a batch. A v0 or v1 message has none. An epoch may fall only where
    /// the checkpoint says so, because Apache Kafka's cache accepts that.
    pub fn check_epoch(&self, header: &BatchHeader) -> Option<EpochDefect> {
        let (base, epoch) = (header.base_offset, header.leader_epoch);
        if epoch == LeaderEpoch::NONE {
            None
        } else if epoch < self.last_epoch() && (epoch.0 < 0 || self.epochs.at(base) != epoch) {
            Some(EpochDefect::Decreases(self.last_epoch()))
        } else if !self.epochs.allows(base, epoch) {
            Some(EpochDefect::Contradicts(self.epochs.at(base)))
        } else if self.has_checkpoint && self.evidence.rejects_epoch(header, self.epochs.entries())
        {
            Some(EpochDefect::Unlisted(self.epochs.at(base)))
        } else {
            None
        }
    }

    pub fn last_epoch(&self) -> LeaderEpoch {
        self.last_epoch.unwrap_or(LeaderEpoch::NONE)
    }

    /// Continues at the first byte of a segment. Its batches must still follow the preceding ones.
    pub fn enter_segment(&mut self, base: Offset) {
        self.end = Some(self.expected(base).max(base));
        self.segment = base;
        if self.other_end.take().is_some() {
            self.jump = None;
        }
        self.follows_damage = false;
    }

    /// Continues at a batch inside a segment, whose offset is unknown.
    pub fn seek_into_segment(&mut self, base: Offset) {
        self.enter_segment(base);
        self.end = None;
    }

    /// Continues at the first byte of a segment that overlaps the preceding batches, as if it were
    /// the first.
    pub fn restart_at_segment(&mut self, base: Offset) {
        self.enter_segment(base);
        self.end = Some(base);
        self.jump = None;
        self.last_epoch = None;
    }

    /// Takes the offsets of the batch at `position`.
    pub fn accept_offsets(&mut self, position: u64, header: &BatchHeader) {
        let shift = PossibleShift::of(self.expected(header.base_offset), header);
        self.jump = shift.filter(|_| !self.follows_damage).map(|shift| Jump {
            segment: self.segment,
            position,
            shift,
        });
        self.end = Some(header.next_offset());
        self.other_end = None;
        self.follows_damage = false;
    }

    /// Takes the epoch of a batch. Returns whether that changes the log's leader epochs.
    pub fn accept_epoch(&mut self, header: &BatchHeader) -> bool {
        let (base, epoch) = (header.base_offset, header.leader_epoch);
        // The checkpoint cannot show that a deleted batch is wrong, so that one proves nothing.
        if header.next_offset() > self.gaps.log_start {
            self.raise_epoch(epoch);
        }
        self.epochs.is_news(base, epoch) && self.epochs.assign(epoch, base)
    }

    /// Later batches must have at least this epoch.
    pub fn raise_epoch(&mut self, epoch: LeaderEpoch) {
        self.last_epoch = Some(self.last_epoch().max(epoch));
    }

    /// Passes a [misplaced](Placement::Misplaced) batch, so that one wrong offset is one defect.
    pub fn skip_misplaced(&mut self, header: &BatchHeader) {
        self.end = Some(end_from(self.expected(header.base_offset), header));
        self.other_end = Some(header.next_offset());
        self.jump = None;
    }

    /// The gap before the last batch counts as a defect, so that batch may be shifted.
    pub fn doubt_gap(&mut self) {
        self.other_end = self.jump.as_ref().map(|jump| jump.shift.end_without_gap);
    }

    /// Passes bytes that are no intact batch, or files that are lost.
    pub fn skip_damage(&mut self) {
        self.follows_damage = true;
    }

    /// Passes the offsets below `end`, which compaction has removed.
    pub fn skip_compacted(&mut self, end: Offset) {
        self.end = Some(self.end().max(end));
    }

    /// The true base offset of an intact batch; `None` if it is unknown. `next` is the base offset
    /// of its successor. Compaction may have left gaps up to `gap_limit`.
    pub fn correct_offset(
        &self,
        header: &BatchHeader,
        next: Option<Offset>,
        gap_limit: Offset,
    ) -> Option<Offset> {
        let (base, end) = (header.base_offset, self.end());
        let continues_at_end = match next {
            Some(next) => next == end_from(end, header),
            None => base < end || base > gap_limit,
        };
        if header.last_offset_delta < 0 {
            None
        } else if base == end || (continues_at_end && !self.follows_damage && has_epoch(header)) {
            Some(end)
        } else {
            let fits = next.is_none_or(|next| header.next_offset() <= next);
            (base > end && fits && relative(end, base).is_some()).then_some(base)
        }
    }

    /// The true epoch of a batch, or the nearest one that keeps the epochs in order. `next` is the
    /// epoch of its successor.
    ///
    /// The neighbours overrule the checkpoint, which may itself be damaged or outdated.
    pub fn correct_epoch(&self, header: &BatchHeader, next: Option<LeaderEpoch>) -> LeaderEpoch {
        let (epoch, last) = (header.leader_epoch, self.last_epoch());
        let next = next.filter(|next| *next >= last);
        let is_confirmed = epoch == last || next.is_some_and(|next| (last..=next).contains(&epoch));
        let is_valid = self.check_epoch(header).is_none() && next.is_none_or(|next| epoch <= next);
        if is_valid || is_confirmed {
            return epoch;
        }
        let listed = self.epochs.at(header.base_offset).max(last);
        next.map_or(listed, |next| listed.min(next))
    }
}

/// False for a v0 or v1 message.
fn has_epoch(header: &BatchHeader) -> bool {
    header.leader_epoch != LeaderEpoch::NONE
}

/// A compressed v0 or v1 message has the offset of its last record.
fn hides_base_offset(header: &BatchHeader) -> bool {
    !has_epoch(header) && header.compression() != Some(Compression::None)
}
