//! The machine's wall clock without its recent forward jumps.
//!
//! Only the monotonic clock reveals a jump, so a clock that is wrong from the start of the process
//! passes. A jump that lasts counts in the end, because it may be right: after a boot in 1970, or
//! after a sleep, during which the monotonic clock stands still.

use std::time::Duration;

use trialog_base::time::{Instant, Now};

use super::Offset;

#[derive(Clone, Copy, Debug)]
pub(super) struct SteadyClock {
    /// `trialog.clock.hold.ms`.
    hold: Duration,
    /// The machine's clock at the previous reading; `None` before the first.
    previous: Option<Offset>,
    /// Never ahead of the machine's clock.
    trusted: Offset,
    held: Option<Jump>,
}

/// The oldest jump that does not count yet. Later ones wait for its end, and then for a hold of
/// their own. If they extended this one, a laptop that often sleeps would never catch up.
#[derive(Clone, Copy, Debug)]
struct Jump {
    to: Offset,
    until: Instant,
}

impl SteadyClock {
    pub fn new(hold: Duration) -> SteadyClock {
        SteadyClock {
            hold,
            previous: None,
            trusted: Offset::default(),
            held: None,
        }
    }

    pub fn offset(&self) -> Offset {
        self.trusted
    }

    /// Takes a reading of the machine's clocks. Returns whether the wall clock has just jumped forward.
    pub fn observe(&mut self, now: Now) -> bool {
        let local = Offset::of(now.wall, now.mono);
        let Some(previous) = self.previous.replace(local) else {
            self.trusted = local;
            return false;
        };
        if let Some(jump) = self.held.take_if(|jump| jump.until <= now.mono) {
            self.trusted = jump.to;
        }
        if local.lead_ms(self.trusted).is_none() || self.hold.is_zero() {
            self.trusted = local;
            self.held = None;
        } else {
            let until = now.mono + self.hold;
            let jump = self.held.get_or_insert(Jump { to: local, until });
            jump.to = jump.to.min(local);
        }
        local.lead_ms(previous).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;
    const DAY: i64 = 24 * 60 * MINUTE;

    /// For each minute and offset of the machine's clock, the trusted offset.
    fn trusted<const N: usize>(readings: [(u64, i64); N]) -> [i64; N] {
        let mut clock = SteadyClock::new(Duration::from_secs(3600));
        readings.map(|(minute, offset)| {
            let mono = Instant(0) + Duration::from_secs(minute * 60);
            let wall = Offset(offset).at(mono);
            clock.observe(Now { mono, wall });
            clock.offset().0
        })
    }

    #[test]
    fn a_jump_counts_after_the_hold() {
        let readings = [(0, 0), (1, DAY), (60, DAY), (61, DAY)];
        assert_eq!(trusted(readings), [0, 0, 0, DAY]);
    }

    #[test]
    fn a_jump_that_is_undone_never_counts() {
        let readings = [(0, 0), (1, DAY), (2, 0), (60, DAY), (61, DAY)];
        assert_eq!(trusted(readings), [0; 5]);
        let partly = [(0, 0), (1, 8 * DAY), (2, DAY), (60, 8 * DAY), (61, 8 * DAY)];
        assert_eq!(trusted(partly), [0, 0, 0, 0, DAY]);
    }

    #[test]
    fn small_and_backward_steps_count_at_once() {
        let readings = [(0, 0), (1, MINUTE), (2, -DAY), (3, 0)];
        assert_eq!(trusted(readings), [0, MINUTE, -DAY, -DAY]);
    }

    #[test]
    fn a_later_jump_neither_extends_nor_shares_a_hold() {
        let readings = [
            (0, 0),
            (1, DAY),
            (60, 9 * DAY),
            (61, 9 * DAY),
            (121, 9 * DAY),
        ];
        assert_eq!(trusted(readings), [0, 0, 0, DAY, 9 * DAY]);
    }
}
