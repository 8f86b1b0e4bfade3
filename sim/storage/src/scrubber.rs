//! Checks from the disk's reads that the scrubber verifies every batch on the medium, pass after pass.

use std::time::Duration;

use trialog_sim_base::text::Nanos;

use crate::world::{Phase, World};
use crate::{Checked, require};

/// One period has a single sweep, and the other several.
const PERIODS_MS: [u64; 2] = [500, 1_500];
/// About a batch, a few batches, and an entire segment.
const BLOCK_BYTES: [u64; 3] = [200, 700, 1 << 20];
/// A batch may wait for so many periods, because compaction can replace its segment meanwhile.
const PERIODS_MAX: u64 = 3;
/// The time that the reads of a pass may take.
const READING_MS: u64 = 2_000;
const PASSES: usize = 2;

impl World {
    pub fn restart_and_scrub(&mut self) -> Checked {
        self.crash_somehow();
        let period_ms = self.process.draws.pick(&PERIODS_MS);
        let block_bytes = self.process.draws.pick(&BLOCK_BYTES);
        self.process.configure_scrubber(period_ms, block_bytes);
        self.start()?;
        (0..PASSES).try_for_each(|_| self.await_pass(period_ms))
    }

    fn await_pass(&mut self, period_ms: u64) -> Checked {
        self.process.trace.note(|| "wait for a scrub".to_owned());
        self.process.disk.record_direct_reads();
        let timeout = Duration::from_millis(PERIODS_MAX * period_ms + READING_MS);
        let (mut awaited, mut since) = (None, self.process.now.mono);
        while self.phase == Phase::Running {
            if self.step()? || self.process.shorten_holds() {
                continue;
            }
            let Some((index, segment, position)) = self.first_unread_batch() else {
                break;
            };
            let now = self.process.now.mono;
            let unread = Some((index, segment.to_owned(), position));
            if awaited != unread {
                (awaited, since) = (unread, now);
            }
            require!(
                now - since < timeout,
                Progress,
                "the scrubber has a period of {period_ms} ms, but in {} it has not read the batch at byte {position} of {}/{segment} from the medium",
                Nanos(timeout.as_nanos() as u64),
                self.partitions[index]
            );
            let next = self.process.store.next_wakeup();
            let pause = next.map_or(timeout, |(at, _)| at.max(now) - now);
            self.process.advance_clock(pause);
        }
        Ok(())
    }

    /// The index of its partition, its segment and its position. The metadata log is not scrubbed.
    fn first_unread_batch(&self) -> Option<(usize, &str, usize)> {
        (1..self.partitions.len()).find_map(|index| {
            let (_, view) = self.serving(index)?;
            let log = self.partitions[index].to_string();
            let (segment, position) = self.process.disk.first_unread_batch(view.dir, &log)?;
            Some((index, segment, position))
        })
    }
}
