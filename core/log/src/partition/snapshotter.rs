//! Writes a [`RecoverySnapshot`] whenever the active segment has grown enough or is idle, so that recovery scans only what follows it.
//!
//! Producer state is known only at the log end. So the snapshot is taken there, and written once the recovery point has passed it: then its
//! records and epochs are synced, and all earlier segments are sealed. The file itself is never synced, because losing it only costs time.
//! It is overwritten in place, so that a power loss usually leaves an earlier snapshot.

use std::time::Duration;

use bytes::Bytes;
use trialog_base::io::{Cx, DiskOp};
use trialog_base::time::Instant;
use trialog_wire::ids::Offset;

use super::contents::Contents;
use crate::disk::{Io, LogPlan, Step, files};
use crate::format::names::name;
use crate::format::recovery_snapshot::{FILE, RecoverySnapshot};

/// The interval applies once more for every so many bytes of producers and aborted transactions in a snapshot.
const STATE_BYTES_PER_INTERVAL: usize = 8 << 10;
/// For this long after a snapshot, the interval is [`BUSY_FACTOR`] times as large. Few logs can grow so fast at once.
const BUSY_PERIOD: Duration = Duration::from_millis(100);
const BUSY_FACTOR: u64 = 4;
/// An idle log needs this fraction of the interval. That is 4 KiB, which a clean start reads too.
const IDLE_DIVISOR: u64 = 256;
/// The file keeps up to this many bytes of earlier snapshots, because a change of its length is not atomic with the write.
const SLACK_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug, Default)]
pub struct Snapshotter {
    phase: Phase,
    busy_until: Option<Instant>,
    /// The bytes of producers and aborted transactions in the last snapshot.
    state_bytes: usize,
    /// The log end at the last check for idleness.
    checked_end: Option<Offset>,
}

#[derive(Clone, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// Holds the snapshot's end offset.
    AwaitingSync(Offset, Bytes),
    Writing,
}

impl Snapshotter {
    pub fn poll(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) {
        if self.is_due(cx.now.mono, io, data) {
            self.start(cx.now.mono, data);
        }
        if let Phase::AwaitingSync(end, content) = &mut self.phase
            && data.recovery_point(cx.mutants) >= *end
        {
            write(cx, io, data, std::mem::take(content));
            self.phase = Phase::Writing;
        }
    }

    /// Takes a snapshot if the log has not grown since the last call, and returns whether it has.
    pub fn poll_idle(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) -> bool {
        let end = data.offsets.end;
        let is_idle = self.checked_end.replace(end).is_none_or(|last| last == end);
        let is_taken = is_idle
            && self.growth(data) > io.config.recovery_snapshot_bytes / IDLE_DIVISOR
            && self.start(cx.now.mono, data);
        if is_taken {
            self.poll(cx, io, data);
        }
        is_taken
    }

    /// Unsynced batches are being removed, so a snapshot that waits for them is wrong.
    pub fn discard_unsynced(&mut self) {
        if let Phase::AwaitingSync(..) = self.phase {
            self.phase = Phase::Idle;
        }
    }

    /// A [`LogPlan::RecoverySnapshot`] has succeeded, or found the disk full.
    pub fn on_plan_ended(&mut self) {
        self.phase = Phase::Idle;
    }

    /// Returns whether it could take a snapshot.
    fn start(&mut self, now: Instant, data: &mut Contents) -> bool {
        // A snapshot is smaller after the flush. Startup reads the metadata log anyway.
        if let Phase::Idle = self.phase
            && data.index_flush.is_none()
            && !data.identity.is_metadata()
            && let Some(snapshot) = take(data)
        {
            self.busy_until = Some(now + BUSY_PERIOD);
            self.state_bytes = snapshot.producers.len() + snapshot.aborted.len();
            self.phase = Phase::AwaitingSync(snapshot.last_batch.end, snapshot.encode());
            return true;
        }
        false
    }

    fn is_due(&self, now: Instant, io: &Io, data: &Contents) -> bool {
        let factor = if Some(now) < self.busy_until {
            BUSY_FACTOR
        } else {
            1
        };
        // With a snapshot of the previous segment, recovery would scan all of that segment.
        let is_outdated = data.recovery_snapshot_len.is_some()
            && data
                .segments
                .last()
                .is_some_and(|active| active.snapshot_size == 0);
        is_outdated || self.growth(data) / factor >= io.config.recovery_snapshot_bytes
    }

    /// The bytes since the last snapshot. They count less if that snapshot was large.
    fn growth(&self, data: &Contents) -> u64 {
        let bytes = data
            .segments
            .last()
            .map_or(0, |active| active.size.saturating_sub(active.snapshot_size));
        u64::from(bytes) / (1 + (self.state_bytes / STATE_BYTES_PER_INTERVAL) as u64)
    }
}

fn write(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents, content: Bytes) {
    let (file, [create, open]) = files::open_or_create(io, data.folder(), name(FILE));
    let len = content.len() as u64;
    let mut stages = vec![
        vec![create],
        vec![open],
        vec![Step::write(file, 0, content)],
    ];
    if data
        .recovery_snapshot_len
        .take_if(|old| *old > len + SLACK_BYTES)
        .is_some()
    {
        stages.push(vec![Step::new(DiskOp::Truncate { file, len })]);
    }
    data.recovery_snapshot_len = data.recovery_snapshot_len.max(Some(len));
    data.run(cx, io, stages, LogPlan::RecoverySnapshot);
}

fn take(data: &mut Contents) -> Option<RecoverySnapshot> {
    let active = data.segments.last()?;
    let snapshot = RecoverySnapshot {
        segment: active.base,
        last_batch: active
            .last_batch
            .filter(|batch| batch.end_position() == active.size)?,
        first_timestamp: active.first_timestamp?,
        max: active.max?,
        index: active.index.clone()?,
        producers: data.producer_snapshot(),
        aborted: data
            .aborted
            .encode(active.base, data.offsets.end)
            .unwrap_or_default(),
    };
    data.active().snapshot_size = snapshot.last_batch.end_position();
    Some(snapshot)
}
