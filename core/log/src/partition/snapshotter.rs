//! Writes a [`RecoverySnapshot`] whenever the active segment has grown enough, so that recovery scans only what follows it.
//!
//! Producer state is known only at the log end. So the snapshot is taken there, and written once the recovery point has passed it: then its
//! records and epochs are synced, and all earlier segments are sealed. The file itself is never synced, because losing it only costs time.

use bytes::Bytes;
use trialog_base::io::Cx;
use trialog_wire::ids::{FileId, Offset};

use super::contents::Contents;
use crate::disk::{Io, LogPlan, Step};
use crate::format::names::name;
use crate::format::recovery_snapshot::{FILE, RecoverySnapshot};

/// A snapshot holds the whole index, so the next one waits until the segment has grown by this fraction.
const GROWTH_DIVISOR: u32 = 8;
/// The minimum growth applies once more for every so many producers.
const PRODUCERS_PER_INTERVAL: usize = 100;

#[derive(Clone, Debug, Default)]
pub enum Snapshotter {
    #[default]
    Idle,
    /// Holds the snapshot's end offset.
    AwaitingSync(Offset, Bytes),
    Creating(FileId, Bytes),
    Writing(FileId),
}

impl Snapshotter {
    pub fn poll(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) {
        if let Snapshotter::Idle = self
            && let Some(snapshot) = take_if_due(data, io.config.recovery_snapshot_bytes)
        {
            *self = Snapshotter::AwaitingSync(snapshot.last_batch.end, snapshot.encode());
        }
        if let Snapshotter::AwaitingSync(end, content) = self
            && data.recovery_point(cx.mutants) >= *end
        {
            let (folder, file) = (data.folder(), io.ops.new_file());
            *self = Snapshotter::Creating(file, std::mem::take(content));
            data.has_recovery_snapshot = true;
            let create = vec![folder.unlink(name(FILE)), folder.create(name(FILE), file)];
            data.run(cx, io, [create], LogPlan::RecoverySnapshot);
        }
    }

    pub fn has_open_file(&self) -> bool {
        matches!(self, Snapshotter::Creating(..) | Snapshotter::Writing(_))
    }

    /// Unsynced batches are being removed, so a snapshot that waits for them is wrong.
    pub fn discard_unsynced(&mut self) {
        if let Snapshotter::AwaitingSync(..) = self {
            *self = Snapshotter::Idle;
        }
    }

    /// A [`LogPlan::RecoverySnapshot`] has succeeded, or found the disk full.
    pub fn on_plan_ended(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        succeeded: bool,
    ) {
        match std::mem::take(self) {
            Snapshotter::Creating(file, content) if succeeded => {
                *self = Snapshotter::Writing(file);
                data.run(
                    cx,
                    io,
                    [vec![Step::write(file, 0, content)]],
                    LogPlan::RecoverySnapshot,
                );
            }
            Snapshotter::Writing(file) => io.ops.close(cx, file),
            Snapshotter::Idle | Snapshotter::AwaitingSync(..) | Snapshotter::Creating(..) => {}
        }
    }
}

fn take_if_due(data: &mut Contents, interval_bytes: u64) -> Option<RecoverySnapshot> {
    let active = data.segments.last()?;
    let growth = active.size.saturating_sub(active.snapshot_size);
    let growth_min = interval_bytes * (1 + data.producers.len() / PRODUCERS_PER_INTERVAL) as u64;
    // Startup reads the metadata log anyway.
    if u64::from(growth) < growth_min
        || growth < active.size / GROWTH_DIVISOR
        || data.identity.is_metadata()
    {
        return None;
    }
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
