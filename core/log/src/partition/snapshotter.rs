//! Writes a [`RecoverySnapshot`] whenever the active segment has grown enough, so that recovery scans only what follows it.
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
/// The file keeps up to this many bytes of earlier snapshots, because a change of its length is not atomic with the write.
const SLACK_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug, Default)]
pub struct Snapshotter {
    phase: Phase,
    busy_until: Option<Instant>,
    /// The bytes of producers and aborted transactions in the last snapshot.
    state_bytes: usize,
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
        if let Phase::Idle = self.phase
            && self.is_due(cx.now.mono, io, data)
            && let Some(snapshot) = take(data)
        {
            self.busy_until = Some(cx.now.mono + BUSY_PERIOD);
            self.state_bytes = snapshot.producers.len() + snapshot.aborted.len();
            self.phase = Phase::AwaitingSync(snapshot.last_batch.end, snapshot.encode());
        }
        if let Phase::AwaitingSync(end, content) = &mut self.phase
            && data.recovery_point(cx.mutants) >= *end
        {
            write(cx, io, data, std::mem::take(content));
            self.phase = Phase::Writing;
        }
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

    fn is_due(&self, now: Instant, io: &Io, data: &Contents) -> bool {
        let Some(active) = data.segments.last() else {
            return false;
        };
        let mut intervals = 1 + (self.state_bytes / STATE_BYTES_PER_INTERVAL) as u64;
        if Some(now) < self.busy_until {
            intervals *= BUSY_FACTOR;
        }
        let growth = u64::from(active.size.saturating_sub(active.snapshot_size));
        // With a snapshot of the previous segment, recovery would scan all of that segment.
        let is_outdated = active.snapshot_size == 0 && data.recovery_snapshot_len.is_some();
        // A snapshot is smaller after the flush. Startup reads the metadata log anyway.
        (is_outdated || growth / intervals >= io.config.recovery_snapshot_bytes)
            && data.index_flush.is_none()
            && !data.identity.is_metadata()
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
