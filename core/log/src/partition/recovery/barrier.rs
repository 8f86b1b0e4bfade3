//! Rule A: a recovery ends with a sync barrier, and the log accepts no batch before it has ended.
//!
//! After a kill, what recovery has read may exist only in the page cache: a renamed file, a removed
//! segment, a shorter length. So the barrier runs after every crash, even if recovery has changed
//! nothing. Only the clean shutdown marker or a sync of the entire file system (`disk/unchanged`)
//! proves that there is nothing to sync.
//!
//! 1. The directory is synced. It comes first, because a round records in the journal how far the
//!    log is synced, and that must not rest on a name which could still vanish.
//! 2. The segments that recovery has opened are synced in a round, which the logs of a log directory
//!    share.
//! 3. The rebuilt indexes and the leader epochs are written and synced.
//! 4. The closed segments that have no length marker get one.

use std::collections::BTreeSet;

use trialog_base::decision;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_wire::ids::{LeaderEpoch, Offset};

use super::lengths::Lengths;
use super::scanner::Findings;
use crate::disk::{Io, LogPlan, Stage, files};
use crate::format::names::{PRODUCER_SNAPSHOT, file_name, name};
use crate::format::truncation::Target;
use crate::format::{compacted, frontier, recovery_snapshot};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::arrival;
use crate::partition::contents::Contents;
use crate::partition::durable::DurableLog;
use crate::partition::rolling;
use crate::partition::segment::Segment;
use crate::partition::sync::SyncState;
use crate::partition::tier::Tier;
use crate::verdict::{Evidence, LastRun};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Barrier {
    step: Step,
    /// The epoch file may name epochs beyond the log end. New batches at their offsets would look
    /// corrupt, so the log waits for that file even if the disk is full.
    file_has_lost_epochs: bool,
    /// The sync of the file system has covered all of the log, so steps 1 and 2 are done.
    is_shared: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    SyncingDirectory,
    DirectorySynced,
    SyncingSegments,
    WritingDerivedFiles,
}

impl Barrier {
    /// Removes what describes lost records, and starts to make the remaining files durable.
    pub(super) fn start(
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
        found: &mut Findings,
        lengths: &mut Lengths,
    ) -> Barrier {
        let (folder, end) = (data.folder(), data.offsets.end);
        let last_epoch = data.epochs.entries().last();
        let mut barrier = Barrier {
            step: Step::SyncingDirectory,
            file_has_lost_epochs: evidence.truncation().is_some()
                || last_epoch.is_some_and(|(_, start)| *start > end),
            is_shared: false,
        };
        data.epochs.truncate_end(end);
        let mut unlink = lengths.reconcile(data);
        // No pass has seen the records that will take the truncated offsets.
        if data.compacted_end > end {
            data.compacted_end = end;
            data.corruption.is_record_outdated |= !data.pass_results().corrupt.is_empty();
            unlink.push(folder.unlink(name(compacted::FILE)));
        }
        let is_settled = evidence.is_clean()
            && evidence.truncation().is_none()
            && data.snapshots.last() <= Some(&end)
            && unlink.is_empty();
        unlink.extend(remove_stale_snapshots(data, evidence, found));

        if data.segments.is_empty() {
            let base = data.offsets.start;
            data.segments.push(Segment::new(base, cx.now.wall));
            let preparation = vec![unlink, folder.sync(cx.mutants)];
            rolling::create_file(cx, io, data, base, preparation);
            return barrier;
        }
        // Apache Kafka has no journal, and a log that was online still knows its arrivals.
        let has_crashed = evidence.last_run() == LastRun::TrialogCrashed
            && evidence.truncation().is_none_or(|it| it.is_recorded);
        let unsynced = if has_crashed {
            evidence.replay_start()
        } else {
            end
        };
        let [open, date] = arrival::date_recovered(cx, io, data, unsynced);
        barrier.is_shared =
            io.ops.unchanged.take(data.id()) && unlink.is_empty() && is_complete(data, evidence);
        if barrier.is_shared {
            cx.out.mark(Mark::BarrierShared);
            data.confirm_first_segment();
            barrier.step = Step::DirectorySynced;
        } else if is_settled {
            // These snapshots are only superseded, so it does no harm if they come back.
            for step in unlink {
                io.ops.detach(cx, step.op);
            }
            barrier.step = Step::DirectorySynced;
        } else {
            let mut sync = folder.sync(cx.mutants);
            mutate!(cx.mutants, Mutant::TrustRemovalOfTornSegments
                if evidence.truncation().is_none() && found.has_removed_segments
                => sync.clear());
            mutate!(cx.mutants, Mutant::TrustRenamedEpochs
                if evidence.truncation().is_none() && !found.has_removed_segments
                => sync.clear());
            // A follower waits for its truncation, which therefore joins no round that it can avoid.
            let truncated = data
                .active()
                .file
                .filter(|_| evidence.truncation().is_some());
            sync.extend(truncated.map(|file| folder.sync_files(vec![file])));
            let must_sync_snapshot = has_snapshot_of_killed_process(data, evidence);
            mutate!(cx.mutants, Mutant::TrustSnapshotOfKilledRoll => let must_sync_snapshot = false);
            if must_sync_snapshot {
                let (file, open) = files::open(io, folder, file_name(end, PRODUCER_SNAPSHOT));
                unlink.push(open);
                sync.push(folder.sync_files(vec![file]));
            }
            data.run(cx, io, [open, date, unlink, sync], LogPlan::DirectorySynced);
        }
        seal_rebuilt_segments(cx, io, data, found);
        barrier
    }

    pub(super) fn on_directory_synced(&mut self) {
        self.step = Step::DirectorySynced;
    }

    pub(super) fn on_round_synced(&mut self) {
        if self.step == Step::SyncingSegments {
            self.step = Step::WritingDerivedFiles;
        }
    }

    /// Whether the leader epochs in memory are final, so that their file may be written.
    pub(super) fn has_final_epochs(self) -> bool {
        matches!(self.step, Step::SyncingSegments | Step::WritingDerivedFiles)
    }

    /// Takes the steps that are possible now, and returns whether the barrier has ended.
    pub(super) fn poll(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        sync: &mut SyncState,
        (evidence, found): (&Evidence, &Findings),
        lengths: &mut Lengths,
    ) -> bool {
        if self.step == Step::DirectorySynced {
            self.write_epochs(cx, io, data, evidence);
            self.step = Step::WritingDerivedFiles;
            let must_sync = !self.is_shared && needs_round(data, evidence);
            mutate!(cx.mutants, Mutant::RollPastTornTail if found.removed_bytes > 0
                => let must_sync = data.offsets.synced < data.offsets.end);
            mutate!(cx.mutants, Mutant::TrustReplayedPageCache if evidence.durable() > Offset(0)
                => let must_sync = data.offsets.synced < data.offsets.end);
            if !must_sync && !evidence.is_clean() && evidence.truncation().is_none() {
                decision!(
                    cx.out,
                    data.identity.subject(),
                    "skips the sync of its recovered segments",
                    if self.is_shared {
                        "the sync of the file system has covered them"
                    } else {
                        "they have no unsynced change"
                    },
                    synced = data.offsets.synced,
                    end = data.offsets.end,
                    removed_bytes = found.removed_bytes,
                    known_durable = evidence.durable()
                );
            }
            if must_sync {
                self.step = Step::SyncingSegments;
                let (epoch, crc) = found.last_batch.unwrap_or((LeaderEpoch::NONE, 0));
                let (truncations, end) = (data.offsets.truncations, data.offsets.end);
                sync.note_written(frontier::Mark {
                    truncations,
                    end,
                    epoch,
                    crc,
                });
                io.queue_urgent_sync(data.folder().dir, data.id());
            }
        }
        if self.step != Step::WritingDerivedFiles {
            mutate!(cx.mutants, Mutant::ServeBeforeBarrier
                if evidence.truncation().is_none() && data.offsets.synced == data.offsets.end
                => return true);
            return false;
        }
        if self.file_has_lost_epochs && data.epochs.unsynced_from().is_some() {
            mutate!(cx.mutants, Mutant::OpenOverLostEpochs => return true);
            return false;
        }
        // Retention can free space only in a log that is open. Until the other files are written,
        // the recovery point stays below them.
        io.plans_of(data.id()).all(|plan| plan.waits_for_space())
            && !lengths.create_next(cx, io, data)
    }

    fn write_epochs(self, cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents, evidence: &Evidence) {
        let (start, end) = (DurableLog::of(data).start(), data.offsets.end);
        mutate!(cx.mutants, Mutant::TruncateEpochsOfPendingDeletion
            if matches!(evidence.target(), Some(Target::To(_)))
            => let start =
                data.offsets.log_start(Some(Tier::new(data.log_start(), data.log_start()))));
        data.epochs.trim(start, end);
        if !self.file_has_lost_epochs && !data.identity.is_metadata() {
            data.epochs.defer_writes(end);
        }
        data.write_epochs(cx, io);
    }
}

/// Whether a log that recovery has only read can do without a sync round.
///
/// That round also writes a journal mark, and closes the older segments. The mark shows that Trialog
/// has taken over from Apache Kafka, and how far the log is synced. An earlier mark is no substitute:
/// it may be only in the page cache, on the journal's volume or after a failed sync. The recovery
/// point is one, because its file was synced before it got its name.
fn is_complete(data: &Contents, evidence: &Evidence) -> bool {
    let mut older_segments = data.segments.iter().rev().skip(1);
    evidence.last_run() == LastRun::TrialogCrashed
        && evidence.truncation().is_none()
        && evidence.recovery_point() == data.offsets.end
        && older_segments.all(|segment| segment.file.is_none())
}

/// A roll or a stop writes a producer snapshot at the log end, and a kill can precede its sync. A
/// segment at that offset proves no sync, because a stop also writes the snapshot that it lacks.
fn has_snapshot_of_killed_process(data: &Contents, evidence: &Evidence) -> bool {
    let follows_crash = !evidence.is_clean() && evidence.truncation().is_none();
    follows_crash && data.snapshots.contains(&data.offsets.end)
}

fn needs_round(data: &Contents, evidence: &Evidence) -> bool {
    let has_unsynced_records = data.offsets.synced < data.offsets.end;
    // Recovery, or the killed process, may have shortened a file that has no such record.
    let follows_crash = !evidence.is_clean() && evidence.truncation().is_none();
    has_unsynced_records || follows_crash
}

fn seal_rebuilt_segments(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents, found: &mut Findings) {
    let active = data.active().base;
    for segment in &mut data.segments {
        segment.verified = found.rebuilt.contains(&segment.base);
        segment.sealed = !segment.verified && segment.base != active;
        segment.evicted_max = segment.max.unwrap_or_default();
    }
    for &base in found.rebuilt.iter().filter(|base| **base != active) {
        let snapshot = data
            .next_base(base)
            .and_then(|next| found.snapshots.remove(&next));
        rolling::seal(cx, io, data, base, snapshot);
    }
}

/// Forgets the snapshots that do not describe the recovered log, and returns the stage that removes
/// them.
fn remove_stale_snapshots(data: &mut Contents, evidence: &Evidence, found: &Findings) -> Stage {
    let folder = data.folder();
    let stale = take_stale_snapshots(data).into_iter();
    let mut unlink = folder.unlink_all(stale.map(|offset| file_name(offset, PRODUCER_SNAPSHOT)));
    if data.recovery_snapshot_len.is_some() && !evidence.is_clean() && !found.used_recovery_snapshot
    {
        data.recovery_snapshot_len = None;
        unlink.push(folder.unlink(name(recovery_snapshot::FILE)));
    }
    unlink
}

/// Like Kafka, keeps the producer snapshots at segment bases, and the latest one if it is in the active segment.
fn take_stale_snapshots(data: &mut Contents) -> BTreeSet<Offset> {
    let mut stale = data.snapshots.split_off(&data.offsets.end.next());
    let latest = data
        .snapshots
        .last()
        .filter(|latest| data.next_base(**latest).is_none());
    stale.extend(
        data.snapshots
            .iter()
            .filter(|offset| data.segment(**offset).is_none() && Some(*offset) != latest),
    );
    data.snapshots.retain(|offset| !stale.contains(offset));
    stale
}
