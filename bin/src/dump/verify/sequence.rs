//! Checks the order of a log's offsets and leader epochs. A batch's checksum covers neither.

use trialog_core::ids::{LeaderEpoch, Offset};
use trialog_core::log::Epochs;
use trialog_core::log::format::index::relative;
use trialog_core::log::verdict::Jump;
use trialog_core::wire::batch::{BatchHeader, BatchView, Compression};

use super::findings::Findings;
use super::report::Kind;

/// The kind of a fault, and its message.
pub type Fault = (Kind, String);

pub struct Sequence<'a> {
    findings: &'a Findings,
    /// The base of the current segment.
    segment: Offset,
    /// The last batch, if it follows a gap.
    jump: Option<Jump>,
    /// The offset after the last batch.
    pub end: Offset,
    /// After a wrong offset it is unknown whether that batch or the one before it is wrong. The next batch may also start here.
    other_end: Option<Offset>,
    /// Damage hides an unknown number of records before the next batch.
    pub follows_damage: bool,
    has_unexplained_gap: bool,
    epochs: Epochs,
    last_epoch: LeaderEpoch,
    /// Consecutive batches with the same wrong epoch are one fault.
    wrong_epoch: Option<LeaderEpoch>,
    /// The checkpoint has entries. It then has the epochs of all batches that a start trusts.
    has_checkpoint: bool,
}

impl<'a> Sequence<'a> {
    pub fn new(findings: &'a Findings, start: Offset, epochs: Epochs) -> Sequence<'a> {
        Sequence {
            findings,
            segment: start,
            jump: None,
            end: start,
            other_end: None,
            follows_damage: false,
            has_unexplained_gap: false,
            has_checkpoint: epochs.latest().is_some(),
            epochs,
            last_epoch: LeaderEpoch::NONE,
            wrong_epoch: None,
        }
    }

    pub fn start_segment(&mut self, base: Offset) -> Option<Fault> {
        let expected = std::mem::replace(&mut self.end, base);
        self.segment = base;
        let follows_damage = std::mem::take(&mut self.follows_damage);
        if self.other_end.take() == Some(base) {
            return None;
        }
        if self.findings.is_swapping {
            self.last_epoch = LeaderEpoch::NONE;
            return None;
        }
        if base < expected {
            let cause = format!(
                "the segment starts at offset {base}, but the previous one ends at {expected}"
            );
            return Some(self.fault(base, &cause));
        }
        let is_invalid = self
            .findings
            .evidence
            .records
            .is_unsynced_gap(&(expected..base));
        self.gap(expected, base, is_invalid)
            .filter(|_| !follows_damage)
    }

    /// Checks the next batch, which is at `position`.
    pub fn offsets(&mut self, position: u64, batch: &BatchView) -> Option<Fault> {
        let (header, base) = (&batch.header, batch.header.base_offset);
        let (evidence, segment, jump) = (&self.findings.evidence, self.segment, self.jump.take());
        let expected = match self.other_end.take() {
            Some(end) if end == base => end,
            _ => self.end,
        };
        let follows_damage = std::mem::take(&mut self.follows_damage);
        let span = i64::from(header.last_offset_delta) + 1;
        let end_if_wrong = Offset(expected.0.saturating_add(span.max(0)));
        if base < expected || span < 1 || relative(segment, header.last_offset()).is_none() {
            (self.end, self.other_end) = (end_if_wrong, Some(header.next_offset()));
            self.follows_damage = follows_damage;
            let cause = format!(
                "the batch has the offsets {base} to {}, but offset {expected} is next",
                header.last_offset()
            );
            if jump.is_some_and(|jump| jump.is_disproved_by(base, evidence.records.synced)) {
                return Some((
                    Kind::Corruption,
                    format!("{cause}. The previous batch has a wrong base offset."),
                ));
            }
            return Some(self.fault(expected, &cause));
        }
        self.end = header.next_offset();
        // A compressed v0 or v1 message has the offset of its last record.
        if follows_damage || (batch.is_message() && header.compression() != Some(Compression::None))
        {
            return None;
        }
        self.jump = (base > expected).then_some(Jump {
            segment,
            position,
            expected,
            header: *header,
        });
        let is_invalid = evidence
            .records
            .rejects_gap(expected, header, &evidence.gaps);
        let fault = self.gap(expected, base, is_invalid)?;
        self.other_end = Some(end_if_wrong);
        Some(fault)
    }

    pub fn epoch(&mut self, header: &BatchHeader) -> Option<Fault> {
        let (base, epoch) = (header.base_offset, header.leader_epoch);
        if epoch == LeaderEpoch::NONE {
            return None;
        }
        let records = &self.findings.evidence.records;
        let is_unlisted =
            self.has_checkpoint && records.rejects_epoch(header, self.epochs.entries());
        let cause = if epoch < self.last_epoch {
            format!("an earlier batch has {}", self.last_epoch)
        } else if is_unlisted || !self.epochs.allows(base, epoch) {
            format!("leader-epoch-checkpoint has {}", self.epochs.at(base))
        } else {
            if self.epochs.is_news(base, epoch) {
                self.epochs.assign(epoch, base);
            }
            (self.last_epoch, self.wrong_epoch) = (epoch, None);
            return None;
        };
        let cause = format!("the batch at offset {base} has leader epoch {epoch}, but {cause}");
        (self.wrong_epoch.replace(epoch) != Some(epoch)).then(|| self.fault(base, &cause))
    }

    fn gap(&mut self, expected: Offset, found: Offset, is_invalid: bool) -> Option<Fault> {
        if found == expected {
            return None;
        }
        let (kind, reason) = if is_invalid {
            self.findings.invalid(self.segment, expected, false)
        } else {
            self.findings.gap(found)?
        };
        if kind == Kind::Damage && std::mem::replace(&mut self.has_unexplained_gap, true) {
            return None;
        }
        let last = found.0 - 1;
        Some((
            kind,
            format!("the offsets {expected} to {last} are missing. {reason}"),
        ))
    }

    fn fault(&self, offset: Offset, cause: &str) -> Fault {
        let (kind, reason) = self.findings.invalid(self.segment, offset, false);
        (kind, format!("{cause}. {reason}"))
    }
}
