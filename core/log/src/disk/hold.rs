//! Holds back the disk operations of one log, so that its files stand still while it accepts appends.
//!
//! The operations are issued in order when the hold ends. If the log has moved meanwhile, they go to its new files.

use std::collections::VecDeque;

use trialog_base::io::DiskOp;
use trialog_wire::ids::{FileId, Offset};

use super::step::{Folder, Stage};
use super::waiter::Purpose;
use crate::format::checkpoint::CheckpointKind;

#[derive(Clone, Debug, Default)]
pub struct Held {
    pub plans: Vec<(VecDeque<Stage>, Purpose)>,
    /// The writes of batches, each with its last offset.
    pub writes: Vec<(Offset, DiskOp)>,
    /// The checkpoint files that the log waits for.
    pub checkpoints: Vec<CheckpointKind>,
}

impl Held {
    /// Points the operations at another folder. `files` pairs each open segment with its copy there.
    pub fn redirect(&mut self, to: Folder, files: &[(FileId, FileId)]) {
        let stages = self.plans.iter_mut().flat_map(|(stages, _)| stages);
        let steps = stages.flatten().map(|step| &mut step.op);
        for op in steps.chain(self.writes.iter_mut().map(|(_, op)| op)) {
            match op {
                DiskOp::Create { dir, .. }
                | DiskOp::Open { dir, .. }
                | DiskOp::Rename { dir, .. }
                | DiskOp::Unlink { dir, .. }
                | DiskOp::SyncDir { dir } => *dir = to.handle,
                DiskOp::Sync { root, .. } => *root = to.root,
                DiskOp::Write { file, .. } => {
                    if let Some((_, copy)) = files.iter().find(|(old, _)| old == file) {
                        *file = *copy;
                    }
                }
                // Appends and rolls only truncate and close files that they have opened.
                DiskOp::Truncate { .. } | DiskOp::Close { .. } => {}
                DiskOp::MakeDir { .. }
                | DiskOp::OpenDir { .. }
                | DiskOp::CloseDir { .. }
                | DiskOp::RemoveDir { .. }
                | DiskOp::List { .. }
                | DiskOp::WriteSynced { .. }
                | DiskOp::Read { .. }
                | DiskOp::Allocate { .. }
                | DiskOp::SetModified { .. } => {
                    unreachable!("a held log has no maintenance in progress: {op:?}")
                }
            }
        }
    }
}
