//! `WriteSynced`: a write that becomes durable by itself, while the file's other unsynced writes stay at risk.

use trialog_base::io::{DiskDone, DiskError, DiskOp, Parts};
use trialog_wire::ids::FileId;

use super::{Change, Disk, File, OpId, SECTOR, index};

impl Disk {
    /// Whether an operation in flight is both a write and a sync. Its [kind](super::OpSubject::kind) is `sync`.
    #[must_use]
    pub fn is_synced_write(&self, id: OpId) -> bool {
        let flight = self.flight.get(&id);
        flight.is_some_and(|flight| matches!(flight.op, DiskOp::WriteSynced { .. }))
    }

    pub(super) fn write_synced(
        &mut self,
        file: FileId,
        at: u64,
        data: &Parts,
    ) -> Result<DiskDone, DiskError> {
        self.write(file, at, data)?;
        self.open_file(file)?.settle_last();
        Ok(DiskDone::Synced)
    }

    /// An odd `written` fails the write within that byte's sector. An even one fails the sync, after all bytes have reached the page cache.
    pub(super) fn fail_synced_write(&mut self, file: FileId, at: u64, data: &Parts, written: u64) {
        if written % 2 == 1 {
            let end = (at + written) / SECTOR * SECTOR;
            self.write_prefix(file, at, data, end.saturating_sub(at));
        } else if self.write(file, at, data).is_ok()
            && let Ok(target) = self.open_file(file)
        {
            target.drop_dirty(target.version());
        }
    }
}

impl File {
    /// Makes the latest change durable. The file's length is metadata, so earlier truncations become durable with it.
    fn settle_last(&mut self) {
        let is_truncation = |change: &Change| matches!(change, Change::Truncate { .. });
        if let Some(last) = self.dirty.iter().rposition(is_truncation) {
            self.settle(self.settled + last as u64 + 1);
        }
        let Some(last) = self.dirty.pop_back() else {
            return;
        };
        self.former_lens = [self.former_lens[1], self.durable.len()];
        last.apply(&mut self.durable);
        let Change::Write { at: start, data } = last else {
            return;
        };
        let end = start + data.len() as u64;
        // The writeback of an earlier write must not bring back the bytes that this one has replaced.
        for change in &mut self.dirty {
            if let Change::Write { at, data } = change {
                let (from, to) = (start.max(*at), end.min(*at + data.len() as u64));
                if from < to {
                    let mut bytes = data.to_bytes().to_vec();
                    bytes[index(from - *at)..index(to - *at)]
                        .copy_from_slice(&self.cache[index(from)..index(to)]);
                    *data = Parts::from(bytes);
                }
            }
        }
    }
}
