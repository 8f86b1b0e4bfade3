//! Appends fetched batches with the leader's offsets and epochs.

use bytes::Bytes;
use trialog_base::event::{Event, Flow, Level};
use trialog_base::invariant;
use trialog_base::io::{Component, Cx, Effect, Token};
use trialog_base::log_counts::LogCounts;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::pending::Pending;
use trialog_base::time::WallMs;
use trialog_base::trigger::Trigger;
use trialog_base::work::{Job, JobResult, ScanRest, Scanned, ScannedBatch, ValidBatch};
use trialog_extension::message::Ages;
use trialog_log::{Append, LogStore, Origin};
use trialog_wire::batch::PREFIX_LEN;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};

use super::{Followers, Phase, RETRY_BACKOFF};
use crate::Partitions;
use crate::instrumentation::{Mark, Mutant};

/// A job takes no further partition at this size, because one step appends all its batches.
const JOB_BYTES: usize = 256 << 10;

/// Fetched batches whose checksums are being verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Check {
    pub(super) log: LogId,
    pub(super) epoch: LeaderEpoch,
    pub(super) block: Bytes,
    pub(super) ages: Ages,
    /// The leader's high watermark. Compaction has left no gap above it.
    pub(super) high_watermark: Offset,
}

/// The checks in flight. A check outlives its replica if the broker stops following meanwhile.
#[derive(Clone, Debug)]
pub(super) struct Checks {
    pending: Pending<Vec<Check>>,
    /// The checks for the next job, and the bytes of their blocks.
    next: Vec<Check>,
    next_bytes: usize,
    /// The number of checks of each log.
    counts: LogCounts,
}

impl Checks {
    pub(super) fn new() -> Checks {
        Checks {
            pending: Pending::new(Component::Follow),
            next: Vec::new(),
            next_bytes: 0,
            counts: LogCounts::default(),
        }
    }

    /// Call [`Checks::submit`] after the last partition of a response.
    pub(super) fn add(&mut self, cx: &mut Cx, check: Check) {
        self.counts.increment(check.log);
        self.next_bytes += check.block.len();
        self.next.push(check);
        if self.next_bytes >= cx.chunks.bytes(JOB_BYTES) {
            self.submit(cx);
        }
    }

    pub(super) fn submit(&mut self, cx: &mut Cx) {
        if self.next.is_empty() {
            return;
        }
        self.next_bytes = 0;
        let job = Job::ScanEach(self.next.iter().map(|check| check.block.clone()).collect());
        let token = self.pending.wait(std::mem::take(&mut self.next));
        cx.out.push(Effect::Work { token, job });
    }

    pub(super) fn complete(&mut self, token: Token, mutants: &mut Mutants) -> Vec<Check> {
        let checks = self.pending.complete(token, mutants).unwrap_or_default();
        for check in &checks {
            self.counts.subtract(check.log, 1);
        }
        checks
    }

    pub(super) fn contains(&self, log: LogId) -> bool {
        self.counts.get(log) > 0
    }
}

impl Followers {
    /// Appends fetched batches once their checksums are verified.
    pub fn on_worked(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        token: Token,
        result: JobResult,
    ) {
        cx.wake(Trigger::Follow);
        let checks = self.checks.complete(token, cx.mutants);
        if let JobResult::ScannedEach(scans) = result {
            for (check, scanned) in checks.iter().zip(&scans) {
                self.append_checked(cx, store, partitions, check, scanned);
            }
        }
    }

    fn append_checked(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        check: &Check,
        scanned: &Scanned,
    ) {
        let log = check.log;
        let Some(replica) = self.replicas.get(&log).copied() else {
            return;
        };
        if let Some(base) = begins_within(store, log, scanned)
            && replica.epoch == check.epoch
            && let Some(partition) = partitions.of_mut(log)
        {
            let start = store.view(log).map_or(base, |view| view.end);
            self.mid_batch_starts.insert(log, start);
            partition.on_truncation();
            store.truncate_fully(cx, log, base);
            return self.set_phase(cx, log, Phase::Truncating);
        }
        self.mid_batch_starts.remove(&log);
        let mut rejection = None;
        // Discard batches that were fetched in an earlier leader epoch.
        let batches = scanned
            .batches
            .iter()
            .filter(|_| replica.epoch == check.epoch);
        for batch in batches {
            if awaits_gap(cx, store, check, batch) {
                return self.back_off(cx, log, RETRY_BACKOFF);
            }
            if let Err(why) = append(cx, store, check, batch) {
                rejection = Some(why);
                break;
            }
        }
        if matches!(scanned.rest, ScanRest::Damage { .. }) && replica.epoch == check.epoch {
            rejection.get_or_insert_with(|| "a batch has a malformed header".to_owned());
        }
        let topic = partitions
            .of(log)
            .map(|partition| partition.topic.clone())
            .unwrap_or_default();
        if let Some(why) = rejection {
            // The store reports a full disk once, not for each partition and retry.
            if store.view(log).is_some_and(|view| store.is_full(view.dir)) {
                return self.back_off(cx, log, self.backoff);
            }
            cx.out.event(Event::Note {
                level: Level::Warn,
                message: format!(
                    "rejected the fetch response from broker {}, the leader of {topic}-{}: {why}",
                    replica.fetcher.leader, replica.index
                ),
            });
            return self.back_off(cx, log, self.backoff);
        }
        cx.out.event(Event::Traffic {
            topic,
            flow: Flow::ReplicatedIn,
            bytes: check.block.len() as u64,
            records: 0,
        });
        mutate!(cx.mutants, Mutant::CopyBeforeSync => return self.set_phase(cx, log, Phase::Ready));
        self.on_acknowledged(cx, store, log);
    }
}

/// The base offset of the first batch, if the replica is empty and starts inside it, as after DeleteRecords.
fn begins_within(store: &LogStore, log: LogId, scanned: &Scanned) -> Option<Offset> {
    let (view, first) = (store.view(log)?, scanned.batches.first()?.header);
    let is_within = first.base_offset < view.end && first.last_offset() >= view.end;
    (view.log_start == view.end && is_within).then_some(first.base_offset)
}

/// Whether the batch follows a gap that the log must first record. The replica fetches it again after that.
fn awaits_gap(cx: &mut Cx, store: &mut LogStore, check: &Check, batch: &ScannedBatch) -> bool {
    let base = batch.header.base_offset;
    if !batch.crc_holds || store.view(check.log).is_none_or(|view| base <= view.end) {
        return false;
    }
    cx.out.mark(Mark::GapReplicated);
    mutate!(cx.mutants, Mutant::ReplicateGapUnrecorded => return false);
    !store.permit_gap(cx, check.log, base, check.high_watermark)
}

/// Appends a batch from the leader unchanged. Skips a batch that the log already has.
fn append(
    cx: &mut Cx,
    store: &mut LogStore,
    check: &Check,
    batch: &ScannedBatch,
) -> Result<(), String> {
    let header = batch.header;
    let end = store.view(check.log).map_or(Offset(0), |view| view.end);
    if header.last_offset() < end {
        return Ok(());
    }
    if !batch.crc_holds {
        return Err(format!(
            "the batch at offset {} is damaged",
            header.base_offset
        ));
    }
    let is_later = header.leader_epoch > check.epoch;
    mutate!(cx.mutants, Mutant::TakeLaterEpoch => let is_later = false);
    if header.base_offset < end || is_later {
        return Err(format!(
            "received a batch at offset {} in epoch {}, expected offset {end} in epoch {}",
            header.base_offset, header.leader_epoch, check.epoch
        ));
    }
    // The log needs a segment for every 2^31 offsets of a gap.
    if header.last_offset().since(end) > 1 << 39 {
        return Err(format!(
            "the batch at offset {} is more than 2^39 offsets beyond the log end {end}",
            header.base_offset
        ));
    }
    let at = batch.at as usize;
    let append = Append {
        batch: ValidBatch {
            header,
            body: check.block.slice(at + PREFIX_LEN..at + header.size()),
            log_append_time: -1,
            marker: batch.marker,
        },
        epoch: header.leader_epoch,
        origin: Origin::Leader,
    };
    let appended = store.append(cx, check.log, append);
    let appended = appended.map_err(|error| error.to_string())?;
    invariant!(
        cx.mutants,
        appended.base == header.base_offset && !appended.duplicate,
        "the leader's batch at offset {} is replicated at offset {}, or skipped as a duplicate",
        header.base_offset,
        appended.base
    );
    let arrival = check.ages.arrival_ms(header.last_offset(), cx.now.wall.0);
    let arrival = arrival.map(WallMs);
    mutate!(cx.mutants, Mutant::RestartRetentionOfCopies => let arrival = None);
    mutate!(cx.mutants, Mutant::BackdateCopiedBackfill if header.max_timestamp >= 0
        => let arrival = arrival.map(|time| time.min(WallMs(header.max_timestamp))));
    if let Some(time) = arrival {
        store.backdate_last_batch(cx, check.log, time);
    }
    Ok(())
}
