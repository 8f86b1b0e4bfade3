//! Retention by time and size, and DeleteRecords. Kafka's `UnifiedLog.deleteOldSegments`; KIP-107.
//!
//! A segment goes from the front of the log only, whole, and only below the high watermark; its files get the suffix `.deleted` at
//! once and are removed after `file.delete.delay.ms`. Segments expire only in the periodic check; those below the log start go at any time.

use crate::ids::{LogId, Offset};
use crate::io::{Cx, DiskOp};
use crate::mark::Mark;
use crate::mutant::{Mutant, Mutants};

use super::directory::PIECE_OF_LOGS;
use super::notice::{Notice, ReadError, ReadId};
use super::partition_log::{Log, State};
use super::plan::{CheckpointKind, Step, Then, may};
use super::read::Want;
use super::segment::{Segment, file_name, name};
use super::store::{Continue, LogStore, Timer};

/// What retention found for the oldest segment of a log.
enum Verdict {
    /// The check of this log is over.
    Keep,
    /// The segment is still being written, sealed or removed: the check resumes after that.
    Busy,
    Delete,
    /// It is the active one: it is rolled, and goes when it is sealed.
    Roll,
    /// Its greatest timestamp must be read from its time index first, or from its batches if that is doubted.
    Unknown(Offset),
}

impl LogStore {
    /// `log.retention.check.interval.ms` is over. A check that is under way goes on, unless it hangs.
    pub(super) fn retention_due(&mut self, cx: &mut Cx<'_>) {
        let every = self.config.retention_check_interval_ms;
        self.set_timer(cx, every, Timer::Retention);
        let awaited = self.retention_cursor.and_then(|id| self.log(id));
        let awaited = awaited.and_then(|log| {
            let is_index = |read: &&ReadId| self.cold.reads[*read].want == Want::Index;
            Some((log.dir, *log.readers.iter().find(is_index)?))
        });
        let before = std::mem::replace(&mut self.retention_awaits, awaited.map(|(_, read)| read));
        match awaited {
            Some((dir, read)) if before == Some(read) => self.dirs[dir].slow_read = Some(read),
            Some(_) => return,
            None if self.continues.contains(&Continue::Retention) => return,
            None => {}
        }
        self.retention_cursor = Some(LogId(0));
        self.continue_retention(cx);
    }

    /// Goes on over the logs.
    pub(super) fn continue_retention(&mut self, cx: &mut Cx<'_>) {
        let Some(from) = self.retention_cursor else {
            return;
        };
        if self.shutdown.is_some() {
            self.retention_cursor = None;
            return;
        }
        let end = self.logs.len().min(from.0 as usize + PIECE_OF_LOGS);
        let expiration = self.config.producer_id_expiration_ms;
        for at in from.0 as usize..end {
            let id = LogId(u32::try_from(at).unwrap_or(u32::MAX));
            if self.log(id).is_none() && cx.mutants.has(Mutant::StopRetentionAtDeletedLog) {
                self.retention_cursor = None;
                return;
            }
            let slow = self.log(id).and_then(|log| self.dirs[log.dir].slow_read);
            if slow.is_some_and(|read| self.cold.reads.contains_key(&read)) {
                continue;
            }
            if let Some(log) = self.log_mut(id).filter(|log| log.is_online()) {
                log.producers.expire(cx.now.wall.0, expiration, cx.mutants);
                log.expires_below = Some(log.high_watermark);
                if !self.apply_retention(cx, id) {
                    // Goes on when the segment's index has been read.
                    self.retention_cursor = Some(id);
                    return;
                }
            }
        }
        if end < self.logs.len() {
            self.retention_cursor = Some(LogId(u32::try_from(end).unwrap_or(u32::MAX)));
            self.continues.insert(Continue::Retention);
        } else {
            self.retention_cursor = None;
        }
    }

    /// Deletes what may go from the front of one log; false if something must be read from disk first.
    ///
    /// One segment at a time, its removal durable before the next: or a power cut could bring back an older one alone.
    pub(super) fn apply_retention(&mut self, cx: &mut Cx<'_>, id: LogId) -> bool {
        let stopping = self.shutdown.is_some();
        let waits = self.first_is_read(id);
        let online = |log: &&mut Log| log.is_online() && log.cuts.is_empty() && !stopping;
        let Some(log) = self.log_mut(id).filter(online) else {
            return true;
        };
        log.retention_waits = false;
        match verdict(log, cx.now.wall.0, cx.mutants) {
            Verdict::Keep => log.expires_below = None,
            Verdict::Busy => {}
            Verdict::Unknown(segment) => {
                self.load_max_timestamp(cx, id, segment);
                return false;
            }
            Verdict::Roll => self.roll(cx, id),
            Verdict::Delete if waits => log.retention_waits = true,
            Verdict::Delete => self.delete_first_segment(cx, id),
        }
        true
    }

    /// Does a read use the files of the oldest segment of a log?
    fn first_is_read(&self, id: LogId) -> bool {
        self.log(id).is_some_and(|log| {
            let first = log.segments.first().map(|first| first.base);
            let mut reads = log.readers.iter().filter_map(|id| self.cold.reads.get(id));
            reads.any(|read| Some(read.segment) <= first)
        })
    }

    /// A read of a log has ended: its oldest segment may have waited for that.
    pub(super) fn retention_waited(&mut self, cx: &mut Cx<'_>, id: LogId) {
        if self.log(id).is_some_and(|log| log.retention_waits) {
            self.apply_retention(cx, id);
        }
    }

    fn delete_first_segment(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let Some(log) = self.log_mut(id) else { return };
        if log.segments.len() < 2 {
            return;
        }
        let segment = log.segments.remove(0);
        let first = log.segments[0].base;
        log.start = log.start.max(first);
        log.aborted.truncate_start(first);
        let start = log.start;
        if log.epochs.truncate_start(start) {
            log.epochs_changed(log.end);
        }
        log.removing = true;
        cx.out.mark(Mark::RetentionDeletedSegment);
        self.delete_segment(cx, id, segment);
        self.write_epochs(cx, id);
    }

    /// Renames the files of a segment that left its log, and removes them.
    fn delete_segment(&mut self, cx: &mut Cx<'_>, id: LogId, segment: Segment) {
        self.forget_cold(id, segment.base);
        let Some(log) = self.log_mut(id) else { return };
        let (dir, handle) = (log.dir, log.handle);
        log.snapshots.remove(&segment.base);
        let delay = u64::try_from(log.config.file_delete_delay_ms).unwrap_or(0);
        if let Some(file) = segment.file {
            self.close_file(cx, dir, file);
        }
        let suffixes = [".log", ".index", ".timeindex", ".txnindex", ".snapshot"];
        let rename: Vec<Step> = suffixes
            .iter()
            .map(|suffix| {
                let from = segment.name(suffix);
                let to = name(format!("{from}.deleted"));
                let dir = handle;
                may(DiskOp::Rename { dir, from, to })
            })
            .collect();
        let sync = self.sync_dir_by(cx, handle, Mutant::TrustRemovalOfSegment);
        let stages = [rename, sync];
        self.begin_plan(cx, dir, stages, Then::SegmentRemoved(id));
        self.set_timer(cx, delay, Timer::Unlink(id, segment.base));
    }

    pub(super) fn on_segment_removed(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let Some(log) = self.log_mut(id) else { return };
        log.removing = false;
        log.settle_first_base();
        let rule = Mutant::TellStartBeforeCheckpoint;
        let start = cx.mutants.instead(rule, log.durable_start, || log.start);
        self.notices.push_back(Notice::StartMoved(id, start));
        self.apply_retention(cx, id);
        self.go_on_shutdown(cx);
    }

    /// `file.delete.delay.ms` of a segment is over.
    pub(super) fn unlink_due(&mut self, cx: &mut Cx<'_>, id: LogId, base: Offset) {
        let in_use = |log: &&Log| log.is_online() || log.is_read_back();
        let Some(log) = self.log(id).filter(in_use) else {
            return;
        };
        let (dir, handle) = (log.dir, log.handle);
        let suffixes = [".log", ".index", ".timeindex", ".txnindex", ".snapshot"];
        let unlink: Vec<Step> = suffixes
            .iter()
            .map(|suffix| {
                let name = name(format!("{}.deleted", file_name(base, suffix)));
                may(DiskOp::Unlink { dir: handle, name })
            })
            .collect();
        self.begin_plan(cx, dir, [unlink], Then::SegmentUnlinked(id));
    }

    /// Moves the log's start up to `to`: [`Notice::StartMoved`] when that is durable.
    ///
    /// # Errors
    /// If `to` is above the high watermark that was noted, or the log is offline or closed. A start that is higher already stays.
    pub fn delete_records(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        to: Offset,
    ) -> Result<(), ReadError> {
        if let Some(message) = self.directory_failure(id) {
            return Err(ReadError::Offline(message.to_owned()));
        }
        let Some(log) = self.log_mut(id) else {
            return Err(ReadError::Offline("the log was deleted".to_owned()));
        };
        match &log.state {
            State::Offline(message) => return Err(ReadError::Offline(message.clone())),
            // Its files are being closed: whoever writes to them would take the directory for failed.
            State::Closed => {
                return Err(ReadError::Offline(
                    "the log is closed: the broker is shutting down".to_owned(),
                ));
            }
            State::Creating(_) | State::Opening(_) | State::Online | State::Deleting => {}
        }
        if !log.cuts.is_empty() {
            return Err(ReadError::Offline("the log is being truncated".to_owned()));
        }
        if to > log.high_watermark || to < Offset(0) {
            return Err(ReadError::OutOfRange {
                start: log.start,
                end: log.high_watermark,
            });
        }
        let (dir, durable) = (log.dir, log.durable_start);
        if to <= durable {
            self.notices.push_back(Notice::StartMoved(id, durable));
            return Ok(());
        }
        log.start = log.start.max(to);
        let start = log.start;
        let lasts = log.lasting_start() == start;
        if log.epochs.truncate_start(start) {
            log.epochs_changed(log.end);
            self.write_epochs(cx, id);
        }
        if lasts {
            self.want_checkpoint(cx, dir, CheckpointKind::StartOffsets, Some(id));
        } else {
            self.advance_ready(cx, id);
        }
        Ok(())
    }
}

/// May the oldest segment go? Kafka's three reasons: time, size, below the start.
fn verdict(log: &Log, now_ms: i64, mutants: &mut Mutants) -> Verdict {
    let Some(first) = log.segments.first().filter(|_| log.configured) else {
        return Verdict::Keep;
    };
    let is_active = log.segments.len() == 1;
    let end = log.segment_end(0);
    // Data in flight or unsynced stays.
    let settled = end <= log.high_watermark && end <= log.synced && !log.removing;
    let ready = if is_active {
        first.size > 0 && first.creating.is_none() && first.entry_synced
    } else {
        // The name of the next keeps the log's offsets.
        first.sealed && log.segments[1].entry_synced
    };
    if !settled || !ready {
        return Verdict::Busy;
    }
    if !is_active && end <= log.start {
        return Verdict::Delete;
    }
    let is_checked = log.expires_below.is_some_and(|limit| end <= limit);
    if !log.config.delete || !(is_checked || mutants.has(Mutant::ExpireAtEveryRoll)) {
        return Verdict::Keep;
    }
    let too_large = log.config.retention_bytes >= 0 && {
        let limit = u64::try_from(log.config.retention_bytes).unwrap_or(0);
        let enough_left = log.size_bytes().saturating_sub(limit) >= u64::from(first.size);
        // The active segment alone is no more than a limit of 0 leaves.
        log.size_bytes() > limit
            && (!is_active || limit == 0)
            && mutants.instead(Mutant::DeleteOneSegmentTooMany, enough_left, || true)
    };
    let gone = if is_active {
        Verdict::Roll
    } else {
        Verdict::Delete
    };
    if too_large {
        return gone;
    }
    if log.config.retention_ms < 0 {
        return Verdict::Keep;
    }
    let largest = first.largest_timestamp();
    let oldest = || largest.and(first.first_timestamp).or(largest);
    let is_old = |ms: i64| now_ms.saturating_sub(ms) > log.config.retention_ms;
    // One flipped bit in a time index makes a segment look old. Unless its file is old too, the broker reads its batches first.
    let is_doubted = first.max_is_from_index && !is_active && !is_old(first.modified.0);
    match mutants.instead(Mutant::ExpireByFirstTimestamp, largest, oldest) {
        None => Verdict::Unknown(first.base),
        Some(newest) if !is_old(newest) => Verdict::Keep,
        Some(_) if is_doubted && !mutants.has(Mutant::TrustTimeIndex) => {
            Verdict::Unknown(first.base)
        }
        Some(_) => gone,
    }
}
