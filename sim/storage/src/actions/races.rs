//! Schedules that random actions rarely produce. Each does nothing unless its log is suitable.

use std::time::Duration;

use trialog_base::io::Name;
use trialog_log::LogStore;
use trialog_sim_base::disk::PowerLoss;
use trialog_wire::ids::LogId;

use crate::Checked;
use crate::model::Content;
use crate::process::Crash;
use crate::setup::RETENTION_MS;
use crate::world::{Phase, World};

const MOST_OF_RETENTION: Duration = Duration::from_millis(RETENTION_MS * 4 / 5);

impl World {
    pub(super) fn race(&mut self, index: usize, id: LogId) -> Checked {
        let config = &self.partitions[index].config;
        let is_relaxed = config.has_relaxed_flush();
        if is_relaxed && config.compact && self.setup.has_transactions {
            self.clean_before_marker_is_synced(index)
        } else if is_relaxed {
            self.truncate_during_deletion(index, id)
        } else if self.process.draws.one_in(4) {
            self.fail_end_of_move(index, id)
        } else if self.process.draws.one_in(4) {
            self.leave_torn_segment(index)
        } else if self.setup.dirs == 1 || self.partitions[index].is_metadata() {
            Ok(())
        } else if self.partitions[index].config.retention_ms >= 0 {
            self.backfill_during_move(index, id)
        } else {
            self.replace_records_during_move(index, id)
        }
    }

    /// Writes transactions, and then truncates their last marker or lets the cleaner run. A marker
    /// takes several passes to go.
    pub(super) fn rework_transactions(&mut self, index: usize, id: LogId) -> Checked {
        if !self.setup.has_transactions {
            return Ok(());
        }
        (0..4).try_for_each(|_| self.append(index))?;
        self.overtake()?;
        if self.serving(index).is_none() || self.phase != Phase::Running {
            return Ok(());
        }
        let partition = &self.partitions[index];
        let uncommitted = partition.batches_from(partition.high_watermark.max(partition.start));
        let marker = uncommitted
            .map(|batch| batch.header)
            .rfind(|header| header.is_control());
        match marker.filter(|_| self.process.draws.one_in(2)) {
            Some(marker) => self.truncate_from(index, id, &marker),
            None => self.run_maintenance(index, id),
        }
    }

    /// A broker that loses all its leaderships requests more truncations than may run at once.
    pub fn truncate_all_then_crash(&mut self) -> Checked {
        self.free_disk();
        self.process.next_failure = None;
        for index in 0..self.partitions.len() {
            self.append(index)?;
            if let Some((id, _)) = self.serving(index) {
                self.truncate(index, id)?;
            }
        }
        self.wait_for("the truncations", |world| {
            world.partitions.iter().all(|partition| {
                let view = partition.id.and_then(|id| world.process.store.view(id));
                partition.truncation.is_none() || view.is_none_or(|view| view.health.is_offline())
            })
        })?;
        self.crash_somehow();
        self.recover()
    }

    /// With relaxed flushing, a deletion waits for a sync, which a truncation may overtake.
    fn truncate_during_deletion(&mut self, index: usize, id: LogId) -> Checked {
        self.append_some(index, id)?;
        self.overtake()?;
        if self.serving(index).is_some() && self.phase == Phase::Running {
            self.delete_records(index, id)?;
            self.process.hold_all(1);
            self.append(index)?;
            self.truncate(index, id)?;
        }
        Ok(())
    }

    /// Commits a transaction that began in a rolled segment, and lets the cleaner overtake the sync.
    fn clean_before_marker_is_synced(&mut self, index: usize) -> Checked {
        let mut has_rolled = false;
        for _ in 0..12 {
            let segments = |world: &World| world.serving(index).map(|(_, view)| view.segments);
            let before = segments(self);
            let is_open = super::TRANSACTIONAL
                .iter()
                .any(|producer| self.partitions[index].open_transaction(*producer).is_some());
            self.append(index)?;
            self.overtake()?;
            has_rolled = is_open && (has_rolled || segments(self) > before);
            let last = self.partitions[index].batches.last();
            if has_rolled && last.is_some_and(|batch| batch.content == Content::Commit) {
                self.commit(index);
                self.process.advance_clock(Duration::from_millis(110));
                self.call(LogStore::on_wakeup)?;
                self.process.hold_all(2);
                self.overtake()?;
                self.crash(Crash::Power(PowerLoss::Lose));
                self.start()?;
                return self.check_logs();
            }
        }
        Ok(())
    }

    /// The destination fails while the copy gets the log's name, and the store then stops.
    fn fail_end_of_move(&mut self, index: usize, id: LogId) -> Checked {
        let partition = &self.partitions[index];
        if self.setup.dirs == 1 || partition.dir != 0 || partition.is_metadata() {
            return Ok(());
        }
        self.note(index, format_args!("move to /d1, which fails at the end"));
        self.call(|store, cx| store.move_log(cx, id, 1))?;
        self.overtake()?;
        self.call(|store, cx| store.commit_move(cx, id))?;
        for _ in 0..300 {
            if self.partitions[index].dir == 1 {
                self.process.next_failure = Some((1, "rename"));
                self.overtake()?;
                if self.phase == Phase::Running {
                    self.stop()?;
                }
                self.crash_somehow();
                self.start()?;
                return self.check_logs();
            }
            if !self.step()? {
                self.process.shorten_holds();
            }
        }
        Ok(())
    }

    /// A segment gets old records while its copy waits. Only the time of its new file then keeps
    /// retention from deleting them after a restart.
    fn backfill_during_move(&mut self, index: usize, id: LogId) -> Checked {
        self.append(index)?;
        self.overtake()?;
        self.begin_move(index, id)?;
        self.stall_soon(12)?;
        self.process.advance_clock(MOST_OF_RETENTION);
        self.append_aged(index, 10 * RETENTION_MS as i64)?;
        self.overtake()?;
        self.process.advance_clock(Duration::from_millis(110));
        self.overtake()?;
        self.end_move_and_restart(index, id)?;
        self.commit(index);
        self.process.advance_clock(MOST_OF_RETENTION / 2);
        self.overtake()
    }

    /// Other batches take the offsets of some that a move has already copied.
    fn replace_records_during_move(&mut self, index: usize, id: LogId) -> Checked {
        self.append_some(index, id)?;
        self.run_writeback()?;
        self.begin_move(index, id)?;
        self.overtake()?;
        if self.serving(index).is_some() && self.phase == Phase::Running {
            self.truncate(index, id)?;
            self.overtake()?;
        }
        self.append_some(index, id)?;
        self.end_move_and_restart(index, id)
    }

    fn run_writeback(&mut self) -> Checked {
        self.overtake()?;
        self.sleep()?;
        self.overtake()
    }

    fn begin_move(&mut self, index: usize, id: LogId) -> Checked {
        if self.serving(index).is_none() || self.phase != Phase::Running {
            return Ok(());
        }
        let dir = 1 - self.partitions[index].dir;
        self.note(index, format_args!("move to /d{dir}"));
        self.call(|store, cx| store.move_log(cx, id, dir))
    }

    /// The restart makes the store read the copies.
    fn end_move_and_restart(&mut self, index: usize, id: LogId) -> Checked {
        self.process.hold_all(0);
        self.overtake()?;
        if self.serving(index).is_none() || self.phase != Phase::Running {
            return Ok(());
        }
        self.note(index, format_args!("commit the move if it has caught up"));
        self.call(|store, cx| store.commit_move(cx, id))?;
        self.overtake()?;
        if self.phase == Phase::Running {
            self.stop()?;
        }
        self.crash(Crash::Kill);
        self.start()?;
        self.check_logs()
    }

    /// Releases before 0.5.0 created a segment early, so a power loss could leave one behind a gap.
    fn leave_torn_segment(&mut self, index: usize) -> Checked {
        self.crash(Crash::Power(PowerLoss::Drawn));
        let (partition, disk) = (&self.partitions[index], &mut self.process.disk);
        let (root, log) = (partition.dir, partition.to_string());
        let ends = partition
            .batches
            .iter()
            .map(|batch| batch.header.next_offset());
        let base = ends.fold(partition.end, Ord::max).0 + 2;
        // With this file, the crash would look like one of Apache Kafka, whose gaps may be legal.
        let names = disk.list(root, &[]).unwrap_or_default();
        if !names
            .iter()
            .any(|name| name.starts_with("trialog-frontier"))
            && names.contains(&log)
            && let Some((log, name)) = Name::new(log).zip(Name::new(format!("{base:020}.log")))
        {
            disk.install(root, Some(&log), &name, &[]);
            self.note(index, format_args!("an earlier release has left {name}"));
        }
        self.start()?;
        self.append(index)
    }
}
