//! Tracks the file `trialog-gaps`. It must be durable before the log gets a gap, or recovery would truncate synced records after the gap.

use trialog_wire::ids::Offset;

#[derive(Clone, Copy, Debug, Default)]
pub struct Gaps {
    /// A batch with a base offset up to this one may follow a gap.
    pub limit: Offset,
    is_writing: bool,
}

impl Gaps {
    /// Returns false if a write is already in progress.
    pub fn start_write(&mut self) -> bool {
        !std::mem::replace(&mut self.is_writing, true)
    }

    /// The write has ended. `limit` is `None` if it failed.
    pub fn on_written(&mut self, limit: Option<Offset>) {
        self.is_writing = false;
        self.limit = self.limit.max(limit.unwrap_or_default());
    }
}
