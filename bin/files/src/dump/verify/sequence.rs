//! Words the defects that the [`Walker`] finds in a log's offsets and leader epochs.

use trialog_log::Epochs;
use trialog_log::verdict::{EpochDefect, Placement, Walker};
use trialog_wire::ids::{LeaderEpoch, Offset};
use trialog_wire::wire::batch::BatchHeader;

use super::findings::Findings;
use super::report::Kind;

/// The kind of a fault, and its message.
pub type Fault = (Kind, String);

pub struct Sequence<'a> {
    findings: &'a Findings,
    pub walker: Walker,
    has_reported_gap: bool,
    /// Consecutive batches with the same wrong epoch are one fault.
    wrong_epoch: Option<LeaderEpoch>,
}

impl<'a> Sequence<'a> {
    pub fn new(findings: &'a Findings, epochs: Epochs) -> Sequence<'a> {
        Sequence {
            findings,
            walker: Walker::new(&findings.evidence.records, findings.evidence.gaps, epochs),
            has_reported_gap: false,
            wrong_epoch: None,
        }
    }

    pub fn start_segment(&mut self, base: Offset) -> Option<Fault> {
        let (placement, expected) = (self.walker.check_segment(base), self.walker.end());
        if self.findings.is_swapping {
            self.walker.restart_at_segment(base);
            return None;
        }
        if placement == Placement::Misplaced {
            self.walker.restart_at_segment(base);
            let cause = format!(
                "the segment starts at offset {base}, but the previous one ends at {expected}"
            );
            return Some(self.fault(base, &cause));
        }
        self.walker.enter_segment(base);
        self.gap(placement)
    }

    /// Checks the next batch, which is at `position`.
    pub fn offsets(&mut self, position: u64, header: &BatchHeader) -> Option<Fault> {
        let base = header.base_offset;
        let (placement, expected) = (
            self.walker.check_offsets(header),
            self.walker.expected(base),
        );
        if let Placement::Misplaced | Placement::AfterShifted(_) = placement {
            self.walker.skip_misplaced(header);
            let cause = format!(
                "the batch has the offsets {base} to {}, but offset {expected} is next",
                header.last_offset()
            );
            return Some(if placement == Placement::Misplaced {
                self.fault(expected, &cause)
            } else {
                let message = format!("{cause}. The previous batch has a wrong base offset.");
                (Kind::Corruption, message)
            });
        }
        self.walker.accept_offsets(position, header);
        let fault = self.gap(placement)?;
        self.walker.doubt_gap();
        Some(fault)
    }

    pub fn epoch(&mut self, header: &BatchHeader) -> Option<Fault> {
        let (base, epoch) = (header.base_offset, header.leader_epoch);
        let cause = match self.walker.check_epoch(header) {
            None => {
                self.walker.accept_epoch(header);
                self.wrong_epoch = None;
                return None;
            }
            Some(EpochDefect::Decreases(last)) => format!("an earlier batch has {last}"),
            Some(EpochDefect::Contradicts(listed) | EpochDefect::Unlisted(listed)) => {
                format!("leader-epoch-checkpoint has {listed}")
            }
        };
        let cause = format!("the batch at offset {base} has leader epoch {epoch}, but {cause}");
        (self.wrong_epoch.replace(epoch) != Some(epoch)).then(|| self.fault(base, &cause))
    }

    fn gap(&mut self, placement: Placement) -> Option<Fault> {
        let ((kind, reason), gap) = match placement {
            Placement::AfterGap(gap) => (self.findings.gap(gap.end)?, gap),
            Placement::AfterInvalidGap(gap) => {
                let segment = self.walker.segment();
                (self.findings.invalid(segment, gap.start, false), gap)
            }
            Placement::Next | Placement::Misplaced | Placement::AfterShifted(_) => return None,
        };
        if kind == Kind::Damage && std::mem::replace(&mut self.has_reported_gap, true) {
            return None;
        }
        let (first, last) = (gap.start, gap.end.0 - 1);
        Some((
            kind,
            format!("the offsets {first} to {last} are missing. {reason}"),
        ))
    }

    fn fault(&self, offset: Offset, cause: &str) -> Fault {
        let (kind, reason) = self.findings.invalid(self.walker.segment(), offset, false);
        (kind, format!("{cause}. {reason}"))
    }
}
