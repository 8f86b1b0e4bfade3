//! Detects the steps of one node's cleaning passes in its disk operations.

use std::collections::BTreeMap;

use trialog_base::io::DiskOp;
use trialog_log::format::names::{CLEANED, LOG, SWAP, TIME_INDEX};
use trialog_sim_trace::Cleaning;
use trialog_wire::wire::batch;

use crate::files::Files;

/// The segment that the cleaner is writing or swapping in, by partition.
#[derive(Clone, Debug, Default)]
pub struct Cleaner {
    outputs: BTreeMap<String, Output>,
}

#[derive(Clone, Debug, Default)]
struct Output {
    segment: i64,
    end: i64,
    bytes: usize,
    /// The bytes that the latest sync covers, and those that the latest completed one did.
    syncing_bytes: usize,
    synced_bytes: usize,
    stage: Stage,
    removed: Vec<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Writing,
    Swapping,
    /// The last file has its final name. The next sync of the directory completes the swap.
    Renamed,
}

impl Cleaner {
    /// Returns the partition and the step that this operation begins.
    pub fn issued(&mut self, op: &DiskOp, files: &Files) -> Option<(String, Cleaning)> {
        if let DiskOp::Create { dir, name, .. } = op {
            let file = files.named(*dir, name)?;
            if file.is_staged(LOG, CLEANED) {
                let output = Output {
                    segment: file.base,
                    end: file.base,
                    ..Output::default()
                };
                self.outputs.insert(file.log.to_owned(), output);
            }
        } else if let DiskOp::Rename { dir, from, .. } = op {
            let file = files.named(*dir, from)?;
            let output = self.outputs.get_mut(file.log)?;
            if file.is_staged(LOG, CLEANED) {
                output.stage = Stage::Swapping;
                let step = Cleaning::SwapStarted {
                    segment: output.segment,
                    end: output.end,
                    bytes: output.bytes,
                    synced_bytes: output.synced_bytes,
                };
                return Some((file.log.to_owned(), step));
            }
        }
        self.on_sync(op, files, |output| output.syncing_bytes = output.bytes);
        None
    }

    /// Returns the partition and the step that this successful operation ends.
    pub fn completed(&mut self, op: &DiskOp, files: &Files) -> Option<(String, Cleaning)> {
        if let DiskOp::Write { file, data, .. } = op {
            let file = files.opened(*file)?;
            let output = self.outputs.get_mut(file.log)?;
            if file.is_staged(LOG, CLEANED) {
                let last = batch::stored_batches(&data.to_bytes()).flatten().last();
                output.end = last.map_or(output.end, |last| last.header.next_offset().0);
                output.bytes += data.len();
            }
        } else if let DiskOp::Unlink { dir, name } = op {
            let file = files.named(*dir, name)?;
            let output = self.outputs.get_mut(file.log)?;
            if file.suffix == LOG && output.stage == Stage::Swapping {
                output.removed.push(file.base);
                output.removed.sort_unstable();
            }
        } else if let DiskOp::Rename { dir, from, .. } = op {
            let file = files.named(*dir, from)?;
            if file.is_staged(TIME_INDEX, SWAP) {
                self.outputs.get_mut(file.log)?.stage = Stage::Renamed;
            }
        } else if let DiskOp::SyncDir { dir } = op {
            let log = files.log(*dir)?;
            if self.outputs.get(log)?.stage == Stage::Renamed {
                let (log, output) = self.outputs.remove_entry(log)?;
                let (segment, removed) = (output.segment, output.removed);
                return Some((log, Cleaning::SwapCompleted { segment, removed }));
            }
        }
        self.on_sync(op, files, |output| {
            output.synced_bytes = output.syncing_bytes
        });
        None
    }

    /// The process has ended. Returns the swaps that it had begun.
    pub fn interrupted(self) -> impl Iterator<Item = (String, Cleaning)> {
        let outputs = self.outputs.into_iter();
        outputs
            .filter(|(_, output)| output.stage != Stage::Writing)
            .map(|(log, Output { segment, .. })| (log, Cleaning::SwapInterrupted { segment }))
    }

    /// Updates each output that `op` syncs.
    fn on_sync(&mut self, op: &DiskOp, files: &Files, update: fn(&mut Output)) {
        let DiskOp::Sync { files: ids, .. } = op else {
            return;
        };
        for file in ids.iter().filter_map(|id| files.opened(*id)) {
            if file.is_staged(LOG, CLEANED)
                && let Some(output) = self.outputs.get_mut(file.log)
            {
                update(output);
            }
        }
    }
}
