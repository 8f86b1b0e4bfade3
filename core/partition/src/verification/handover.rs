//! The deadline of a provisional leader's handover to a late witness.
//!
//! While its successor could join the ISR, such a leader admits no follower, and so rejects every
//! write with `acks=all`. The controller may never elect that successor, for example because its log
//! directory has failed since. So the leader gives up at a deadline, and admits followers again.
//! It stays provisional until its ISR can commit: until then, the witness still takes over if it
//! restarts, and so does any other. Afterwards the witness keeps its records, or sets them aside
//! (`follower/truncation_guard`).
//!
//! The time runs only while the handover could complete. A witness that is still starting, or a
//! controller that is unreachable, is no reason to give up records.

use std::time::Duration;

use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::ids::{LogId, NodeId};

use super::{LogEnd, Standing};
use crate::LocalLogs;
use crate::eligibility::Eligibility;
use crate::instrumentation::Mutant;

/// A handover needs one request to the controller, which the broker repeats every second.
const TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A handover that the metadata does not show yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handover {
    pub to: NodeId,
    deadline: Instant,
    checked_at: Instant,
}

impl Handover {
    pub fn new(to: NodeId, now: Instant) -> Handover {
        Handover {
            to,
            deadline: now + TIMEOUT,
            checked_at: now,
        }
    }

    /// Adds the time since the last check to the deadline, unless the handover `could_complete`.
    fn check(&mut self, now: Instant, could_complete: bool) {
        if !could_complete {
            self.deadline = self.deadline + now.since(self.checked_at);
        }
        self.checked_at = now;
    }

    fn is_overdue(&self) -> bool {
        self.deadline <= self.checked_at
    }
}

impl LocalLogs<'_> {
    /// Begins or continues to hand over to `to`, for a leader whose log ended at `end`. Another
    /// successor gets no new deadline.
    pub(super) fn hand_over(&mut self, cx: &mut Cx, log: LogId, end: LogEnd, to: NodeId) {
        let partition = self.partitions.of_mut(log).expect("it leads");
        if let Some(Standing::HandingOver { mut handover, .. }) = partition.standing() {
            handover.to = to;
            return partition.set_standing(Standing::HandingOver { end, handover });
        }
        let message = format!(
            "{}-{}: broker {to} has returned with a longer log before this leader committed anything, so it takes over",
            partition.topic, partition.index
        );
        let level = Level::Info;
        cx.out.event(Event::Note { level, message });
        let handover = Handover::new(to, cx.now.mono);
        partition.set_standing(Standing::HandingOver { end, handover });
        let next = cx.now.mono + CHECK_INTERVAL;
        self.partitions.examinations.schedule(next, log);
    }

    /// Gives up the handover of `log` if it has one that is overdue.
    pub(super) fn check_handover(&mut self, cx: &mut Cx, log: LogId, has_controller: bool) {
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        let Some(Standing::HandingOver { end, mut handover }) = partition.standing() else {
            return;
        };
        let may_join = Eligibility::of(self.image, partition).may_join(handover.to, -1);
        let could_complete = has_controller && may_join;
        mutate!(cx.mutants, Mutant::GiveUpHandoverWithoutController => let could_complete = may_join);
        handover.check(cx.now.mono, could_complete);
        let gives_up = handover.is_overdue();
        mutate!(cx.mutants, Mutant::HandOverWithoutDeadline => let gives_up = false);
        if !gives_up {
            partition.set_standing(Standing::HandingOver { end, handover });
            let next = cx.now.mono + CHECK_INTERVAL;
            return self.partitions.examinations.schedule(next, log);
        }
        let passed_over = Some((handover.to, self.image.broker_epoch(handover.to)));
        let standing = Standing::Provisional { end, passed_over };
        mutate!(cx.mutants, Mutant::TrustLogAfterHandover => let standing = Standing::Verified);
        partition.set_standing(standing);
        let message = format!(
            "{}-{}: the controller has not elected broker {} within {} s, so this broker stays the leader. It may lack records from offset {} on, which that broker keeps or sets aside",
            partition.topic,
            partition.index,
            handover.to,
            TIMEOUT.as_secs(),
            end.offset
        );
        let level = Level::Warn;
        cx.out.event(Event::Note { level, message });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_runs_only_while_the_handover_could_complete() {
        let mut handover = Handover::new(NodeId(2), Instant(0));
        let checks = [
            (20, true, false),
            (500, false, false),
            (509, true, false),
            (510, true, true),
        ];
        for (seconds, could_complete, is_overdue) in checks {
            handover.check(Instant(0) + Duration::from_secs(seconds), could_complete);
            assert_eq!(handover.is_overdue(), is_overdue, "after {seconds} s");
        }
    }
}
