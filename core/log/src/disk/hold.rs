//! Holds back the plans of one log, so that its files stand still for the end of a move.
//!
//! They start in order when the hold ends. If the log has moved meanwhile, they go to its new
//! directory. Its batches need no such queue, because they stay in memory until they are written.

use std::collections::VecDeque;

use trialog_base::io::DiskOp;

use super::step::{Folder, Stage};
use super::waiter::Purpose;
use crate::format::checkpoint::CheckpointKind;

#[derive(Clone, Debug, Default)]
pub struct Held {
    pub plans: Vec<(VecDeque<Stage>, Purpose)>,
    /// The checkpoint files that the log waits for.
    pub checkpoints: Vec<CheckpointKind>,
}

impl Held {
    /// Points the operations at another folder.
    pub fn redirect(&mut self, to: Folder) {
        let stages = self.plans.iter_mut().flat_map(|(stages, _)| stages);
        for op in stages.flatten().map(|step| &mut step.op) {
            match op {
                DiskOp::Create { dir, .. }
                | DiskOp::Open { dir, .. }
                | DiskOp::Rename { dir, .. }
                | DiskOp::Unlink { dir, .. }
                | DiskOp::SyncDir { dir } => *dir = to.handle,
                DiskOp::Sync { root, .. } => *root = to.root,
                // These plans only change and close files that they have opened.
                DiskOp::Write { .. }
                | DiskOp::Truncate { .. }
                | DiskOp::SetModified { .. }
                | DiskOp::Close { .. } => {}
                DiskOp::MakeDir { .. }
                | DiskOp::OpenDir { .. }
                | DiskOp::CloseDir { .. }
                | DiskOp::RemoveDir { .. }
                | DiskOp::List { .. }
                | DiskOp::WriteSynced { .. }
                | DiskOp::Read { .. }
                | DiskOp::Allocate { .. }
                | DiskOp::SyncFileSystem { .. } => {
                    unreachable!("a held log has no maintenance in progress: {op:?}")
                }
            }
        }
    }
}
