//! A log's entries in the checkpoint files of its log directory.

use trialog_wire::ids::Offset;

use crate::format::checkpoint::CheckpointKind;

/// For each kind, the log's entry in the newest file, which may not be on disk yet.
#[derive(Clone, Copy, Debug, Default)]
pub struct Checkpointed([Option<Offset>; CheckpointKind::ALL.len()]);

impl Checkpointed {
    pub fn get(&self, kind: CheckpointKind) -> Option<Offset> {
        self.0[kind as usize]
    }

    pub fn or_zero(&self, kind: CheckpointKind) -> Offset {
        self.get(kind).unwrap_or_default()
    }

    pub fn set(&mut self, kind: CheckpointKind, offset: Option<Offset>) {
        self.0[kind as usize] = offset;
    }

    /// Makes every entry positive, so that it counts as stale once the log is deleted.
    pub(super) fn mark_stale(&mut self) {
        self.0 = self.0.map(|entry| entry.max(Some(Offset(1))));
    }

    /// Lowers the entries to fit a truncated log. Returns the files that must be rewritten.
    pub(super) fn limit(&mut self, start: Offset, end: Offset) -> Vec<CheckpointKind> {
        let mut stale = Vec::new();
        for kind in CheckpointKind::ALL {
            let limit = Some(if kind == CheckpointKind::StartOffsets {
                start
            } else {
                end
            });
            if self.get(kind) > limit {
                self.set(kind, limit);
                stale.push(kind);
            }
        }
        stale
    }
}
