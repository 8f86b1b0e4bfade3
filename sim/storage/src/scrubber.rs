//! Checks from the disk's reads that the scrubber verifies every batch on the medium, pass after pass.
//!
//! Then a bit flips behind the page cache. The store must find it, and report it across a restart
//! until the batch is deleted.

use std::time::Duration;

use bytes::Bytes;
use trialog_log::Integrity;
use trialog_log::format::names::LOG;
use trialog_sim_base::damage::Outcome;
use trialog_sim_base::disk::PowerLoss;
use trialog_wire::ids::{LogId, Offset};
use trialog_wire::wire::batch;

use crate::process::Crash;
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
        for _ in 0..PASSES {
            self.process.trace.note(|| "wait for a scrub".to_owned());
            self.process.disk.record_direct_reads();
            self.await_scrubber(period_ms, World::unread_batch)?;
        }
        self.scrub_corrupt_batch(period_ms)
    }

    /// Lets an idle store run until `awaited` returns no more work that the scrubber owes.
    fn await_scrubber(
        &mut self,
        period_ms: u64,
        awaited: impl Fn(&World) -> Option<String>,
    ) -> Checked {
        let timeout_ms = PERIODS_MAX * period_ms + READING_MS;
        let timeout = Duration::from_millis(timeout_ms);
        let (mut oldest, mut since) = (String::new(), self.process.now.mono);
        while self.phase == Phase::Running {
            if self.step()? || self.process.shorten_holds() {
                continue;
            }
            let Some(work) = awaited(self) else { break };
            let now = self.process.now.mono;
            if work != oldest {
                (oldest, since) = (work, now);
            }
            require!(
                now - since < timeout,
                Progress,
                "the scrubber has a period of {period_ms} ms, but in {timeout_ms} ms it has not {oldest}"
            );
            let next = self.process.store.next_wakeup();
            let pause = next.map_or(timeout, |(at, _)| at.max(now) - now);
            self.process.advance_clock(pause);
        }
        Ok(())
    }

    /// The metadata log is not scrubbed.
    fn unread_batch(&self) -> Option<String> {
        (1..self.partitions.len()).find_map(|index| {
            let (_, view) = self.serving(index)?;
            let log = self.partitions[index].to_string();
            let (segment, position) = self.process.disk.first_unread_batch(view.dir, &log)?;
            Some(format!(
                "read the batch at byte {position} of {log}/{segment} from the medium"
            ))
        })
    }

    fn scrub_corrupt_batch(&mut self, period_ms: u64) -> Checked {
        let index = 1 + self.process.draws.index(self.partitions.len() - 1);
        let Some((id, end)) = self.corrupt_behind_cache(index) else {
            return Ok(());
        };
        let log = self.partitions[index].to_string();
        self.await_scrubber(period_ms, |world| {
            (!world.is_corrupt(id)).then(|| format!("found the corrupt batch of {log}"))
        })?;
        if self.process.draws.one_in(2) {
            return self.require_finding_after_restart(index, end);
        }
        self.commit(index);
        self.delete_records_below(index, id, end)?;
        self.await_scrubber(period_ms, |world| {
            (world.is_corrupt(id)).then(|| format!("cleared the deleted corrupt batch of {log}"))
        })
    }

    /// Flips a bit in the records of a batch that nothing will remove. Returns its log and its end.
    fn corrupt_behind_cache(&mut self, index: usize) -> Option<(LogId, Offset)> {
        let (id, view) = self.serving(index)?;
        let config = &self.partitions[index].config;
        if config.compact
            || config.retention_ms >= 0
            || config.retention_bytes >= 0
            || self.process.store.move_count() > 0
            || self.phase != Phase::Running
        {
            return None;
        }
        let (root, start) = (view.dir, view.start);
        let (process, log) = (&mut self.process, self.partitions[index].to_string());
        let files = process.disk.list(root, &[&log])?.into_iter();
        let segment = process.draws.choose(files.filter(|it| it.ends_with(LOG)))?;
        let content = Bytes::copy_from_slice(process.disk.content(root, &[&log], &segment)?);
        let mut position = 0;
        let batches = batch::batches(&content).map_while(Result::ok).map(|batch| {
            position += batch.header.size();
            (position - 1, batch.header)
        });
        let batches = batches.filter(|(_, header)| header.base_offset >= start);
        let (at, header) = process.draws.choose(batches)?;
        (process.disk).corrupt_behind_cache(root, &[&log], &segment, at);
        process.trace.note(|| {
            format!("damage: a bit flips on the medium in byte {at} of /d{root}/{log}/{segment}")
        });
        self.partitions[index].damage = Outcome::Reported;
        Some((id, header.next_offset()))
    }

    /// No scrub has run yet when the logs are open, and recovery skips most batches.
    fn require_finding_after_restart(&mut self, index: usize, end: Offset) -> Checked {
        self.crash(Crash::Power(PowerLoss::Lose));
        self.open()?;
        let (store, partition) = (&self.process.store, &self.partitions[index]);
        let mut views = store.logs().filter_map(|id| store.view(id));
        let is_forgotten = views.any(|view| {
            (view.topic_id, view.dir) == (partition.topic_id, partition.dir)
                && view.health.is_online()
                && view.health.integrity == Integrity::Intact
        });
        require!(
            !is_forgotten,
            Damaged,
            "{partition} counts as intact after a restart, although the scrubber had found the corrupt batch that ends at offset {end}"
        );
        Ok(())
    }

    fn is_corrupt(&self, id: LogId) -> bool {
        let integrity = self.process.store.view(id).map(|it| it.health.integrity);
        !matches!(integrity, Some(Integrity::Intact | Integrity::Suspect))
    }
}
