//! The end of opening a log: the store writes and syncs what recovery has rebuilt, and then serves the log.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::event::Event;
use crate::ids::{LeaderEpoch, LogId, Offset};
use crate::io::{Cx, DiskOp};
use crate::mark::Mark;
use crate::mutant::Mutant;

use super::frontier;
use super::notice::Notice;
use super::opening::{Opening, Phase};
use super::partition_log::{Log, Reached, State};
use super::plan::{Then, may, must};
use super::producers::Producers;
use super::segment::{Segment, file_name};
use super::start::METADATA_TOPIC;
use super::store::{LogStore, Wait};
use super::truncation::{Cut, Truncation};

impl LogStore {
    pub(super) fn finish_opening(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let new_file = self.fresh_file();
        let path = self.log_path(id);
        let expiration = self.config.producer_id_expiration_ms;
        let Some((log, mut opening)) = self.opening(id) else {
            return;
        };
        let end = opening.expected.unwrap_or(log.start);
        if opening.left > end {
            // Another broker truncated it since: what this one noted must not pass for a promise.
            let truncation = Truncation::new(Cut::To(end), false);
            opening.truncation.get_or_insert(truncation);
        }
        if let Some(truncation) = &mut opening.truncation {
            truncation.stale = log.settle_cut(end);
        }
        if log.start > end {
            let start = log.start;
            let message = format!(
                "{path} ends at offset {end}, below its log start offset {start}: files were lost. Restore the directory from a backup, or move it away and restart"
            );
            return self.take_offline(cx, id, message);
        }
        let (dir, handle) = (log.dir, log.handle);
        let promised = match opening.clean {
            true => end,
            false => opening.floor,
        };
        log.move_ends(Reached::Read(end, promised), cx.mutants);
        log.start = log.segments.first().map_or(log.start, |first| {
            let rule = Mutant::RestoreDeletedRecords;
            let start = first.base.max(log.start);
            cx.mutants.instead(rule, start, || first.base)
        });
        if opening.clean {
            log.settle_first_base();
        }
        log.high_watermark = log.high_watermark.min(end).max(log.start);
        let newest = log.epochs.entries().last();
        let epochs_lost =
            newest.is_some_and(|(_, start)| *start > end) || opening.truncation.is_some();
        if log.epochs.truncate_end(end) {
            log.epochs_changed(end);
        }
        if log.start > Offset(0) && log.epochs.truncate_start(log.start) {
            log.epochs_changed(end);
        }
        log.producers.expire(cx.now.wall.0, expiration, cx.mutants);
        if log.producers.len() > 0 && cx.mutants.has(Mutant::ForgetProducerState) {
            log.producers = Producers::default();
        }
        log.aborted.truncate_end(end);
        let mut stale = log.snapshots.split_off(&end.next());
        stale.extend(stray_snapshots(log));
        log.snapshots.retain(|snapshot| !stale.contains(snapshot));
        if end > log.synced {
            let (epoch, crc) = opening
                .last
                .map_or((LeaderEpoch::NONE, 0), |last| (last.epoch, last.crc));
            let mark = frontier::Mark {
                truncations: log.truncations,
                end,
                epoch,
                crc,
            };
            log.unready.push_back(mark);
        }
        let unlink = |snapshot| {
            let name = file_name(snapshot, ".snapshot");
            may(DiskOp::Unlink { dir: handle, name })
        };
        let last = log.segments.last().map(|segment| segment.base);
        let active = log.segments.last().and_then(|segment| segment.file);
        for segment in &mut log.segments {
            let rebuilt = opening.rebuilt.contains(&segment.base);
            segment.sealed = !rebuilt && last != Some(segment.base);
            segment.verified = rebuilt;
            segment.settled = segment.max.unwrap_or_default();
        }
        let recovered = !opening.clean;
        let rebuilt: Vec<Offset> = opening.rebuilt.iter().copied().collect();
        let snapshots = opening.snapshots.clone();
        log.state = State::Opening(Box::new(Opening {
            phase: Phase::Syncing,
            epochs_lost,
            ..opening
        }));
        if log.segments.is_empty() {
            let segment = Segment::new(log.start, new_file, cx.now.wall);
            let base = segment.base;
            log.segments.push(segment);
            let create = must(DiskOp::Create {
                dir: handle,
                name: file_name(base, ".log"),
                file: new_file,
            });
            self.begin_plan(cx, dir, [vec![create]], Then::SegmentCreated(id, base));
        } else if recovered {
            // What this life or a killed one cut off the file must not come back below what is promised from now on, nor what was known of
            // its producers.
            let base = last.unwrap_or_default();
            let mut stage = self.sync_dir(cx, handle);
            stage.extend(active.map(|file| self.sync_file(dir, file)));
            let stale = std::mem::take(&mut stale);
            let stages = [stale.into_iter().map(unlink).collect(), stage];
            self.begin_plan(cx, dir, stages, Then::EntriesSynced(id, base));
        }
        for snapshot in stale {
            self.issue(cx, Wait::Ignore, unlink(snapshot).op);
        }
        for base in rebuilt.into_iter().filter(|base| last != Some(*base)) {
            let next = (Bound::Excluded(base), Bound::Unbounded);
            let snapshot = snapshots.range(next).next();
            self.seal(
                cx,
                id,
                base,
                snapshot.map(|(end, state)| (*end, state.clone())),
            );
        }
        self.advance_ready(cx, id);
        self.open_when_synced(cx, id);
    }

    /// A recovered log opens when all that is in it is durable: what was promised before the crash is promised at once.
    pub(super) fn open_when_synced(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let Some((log, opening)) = self.opening(id) else {
            return;
        };
        if opening.phase != Phase::Syncing || log.synced < log.end {
            return;
        }
        // As long as the file names epochs that were lost, batches of others in their place would pass for damage.
        let wrong = opening.epochs_lost && log.epochs_version > log.epochs_synced;
        if wrong && !cx.mutants.has(Mutant::OpenOverLostEpochs) {
            return self.write_epochs(cx, id);
        }
        if opening.truncation.is_none() {
            self.serve(cx, id);
        } else if log.segments.iter().all(|s| s.entry_synced) {
            self.correct_checkpoints(cx, id);
        }
    }

    /// The log is read, and everything in it durable.
    pub(super) fn serve(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let Some((log, opening)) = self.opening(id) else {
            return;
        };
        log.state = State::Online;
        let (recovered, cut) = (!opening.clean, opening.cut_bytes);
        self.write_epochs(cx, id);
        let Some(log) = self.log(id) else { return };
        let name = log.name();
        let (start, end) = (log.start, log.end);
        if opening.is_live() {
            self.read_through(true);
            return self.truncated(cx, id, end);
        }
        if let Some(bytes) = cut.filter(|bytes| *bytes > 0) {
            cx.out.mark(Mark::TornTailCut);
            cx.out.event(Event::TailCut {
                log: name.clone(),
                end,
                bytes,
            });
        }
        let is_metadata = log.topic == METADATA_TOPIC;
        cx.out.event(Event::LogOpened {
            log: name,
            start,
            end,
            recovered,
        });
        if is_metadata {
            self.notices.push_back(Notice::MetadataLogOpened(id));
            self.opening -= 1;
            self.metadata_opened(cx);
        } else {
            self.notices.push_back(Notice::Opened(id));
            self.opened_one();
        }
    }
}

/// Kafka keeps the producer snapshots at the bases of segments, and the latest if it is above: those of earlier clean stops go.
fn stray_snapshots(log: &Log) -> BTreeSet<Offset> {
    let latest = log.snapshots.last().copied();
    let base = log.segments.last().map(|segment| segment.base);
    let is_base = |at: &Offset| log.segments.binary_search_by_key(at, |s| s.base).is_ok();
    let kept = |at: &Offset| is_base(at) || (Some(*at) == latest && base < latest);
    log.snapshots
        .iter()
        .copied()
        .filter(|at| !kept(at))
        .collect()
}
