//! Decides when each log writes its journaled batches to its segment, so that the writes are large
//! and flow evenly.
//!
//! Each log has a fixed angle on a circle, and is due when a hand passes it. The hand makes one
//! revolution for each backlog's worth of journaled bytes. For example, with a backlog of 100 MB
//! and 1,000 equally busy logs, one log writes 100 kB for every 100 kB that the journal takes. If
//! logs were due by the age of their oldest batch, all that began together would write together.

use std::collections::BTreeSet;

use trialog_base::indexed_map::IndexedMap;
use trialog_wire::ids::LogId;

const REVOLUTION: u128 = 1 << 32;
/// The golden ratio of a revolution. Its multiples are spread evenly, also at any stride.
const ANGLE_STEP: u32 = 0x9E37_79B9;

/// A position of the hand, with all its revolutions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(u128);

#[derive(Clone, Debug, Default)]
pub struct Sweep {
    hand: Position,
    /// The logs that have had an entry since the hand passed them, by where it passes them next.
    ahead: BTreeSet<(Position, LogId)>,
    /// The logs in `ahead`.
    members: IndexedMap<LogId, ()>,
}

impl Sweep {
    pub(super) fn add(&mut self, id: LogId) {
        if !self.members.contains_key(&id) {
            self.members.insert(id, ());
            let behind = (self.hand.0 as u32).wrapping_sub(id.0.wrapping_mul(ANGLE_STEP));
            self.ahead
                .insert((Position(self.end().0 - u128::from(behind)), id));
        }
    }

    /// The position by which the hand has passed all logs so far.
    pub(super) fn end(&self) -> Position {
        Position(self.hand.0 + REVOLUTION)
    }

    pub(super) fn has_logs_until(&self, end: Position) -> bool {
        self.ahead.first().is_some_and(|(next, _)| *next <= end)
    }

    pub(super) fn advance(&mut self, bytes: u64, backlog_bytes: u64) {
        self.hand.0 += REVOLUTION * u128::from(bytes) / u128::from(backlog_bytes.max(1));
    }

    /// Moves the hand to the next log.
    pub(super) fn skip_to_next(&mut self) {
        if let Some((next, _)) = self.ahead.first() {
            self.hand = self.hand.max(*next);
        }
    }

    /// Removes a log that the hand has passed.
    pub(super) fn pop_due(&mut self) -> Option<LogId> {
        if !self.has_logs_until(self.hand) {
            return None;
        }
        let (_, id) = self.ahead.pop_first()?;
        self.members.remove(&id);
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_that_begin_together_are_due_evenly_and_within_the_backlog() {
        const LOGS: usize = 1_000;
        const BACKLOG: usize = 8 * LOGS;
        for stride in 1..=4 {
            let (mut sweep, mut oldest) = (Sweep::default(), [None; LOGS]);
            let mut writes = [0; 300];
            for entry in 0..3 * BACKLOG {
                let age = entry - *oldest[entry % LOGS].get_or_insert(entry);
                assert!(age <= BACKLOG);
                sweep.add(LogId((entry % LOGS * stride) as u32));
                sweep.advance(1, BACKLOG as u64);
                while let Some(id) = sweep.pop_due() {
                    oldest[id.0 as usize / stride] = None;
                    writes[100 * entry / BACKLOG] += 1;
                }
            }
            assert!(writes.iter().all(|count| *count <= 15), "{writes:?}");
        }
    }
}
