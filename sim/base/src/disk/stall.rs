//! A disk that blocks operations until it resumes, and reports no error.

use super::{Disk, OpId};

/// The operations that block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    /// The device hangs, so only syncs block. Otherwise the file system is frozen: reads and syncs complete, and the rest blocks.
    pub blocks_syncs: bool,
    /// The log directory; `None`: all.
    pub root: Option<usize>,
}

impl Stall {
    /// Does it block this operation?
    #[must_use]
    pub fn blocks(self, disk: &Disk, id: OpId) -> bool {
        let kind = disk.subject(id).kind;
        kind != "read"
            && (kind.starts_with("sync") == self.blocks_syncs || disk.is_synced_write(id))
            && self.root.is_none_or(|root| disk.is_in(id, root))
    }
}
