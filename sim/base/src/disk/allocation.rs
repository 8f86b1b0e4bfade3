//! Space that a file takes without content: its allocation, and the zeros of a written reserve.
//!
//! Nothing reads the reserve, so the disk keeps only its size.

use trialog_base::io::{DiskDone, DiskError};
use trialog_log_format::names::RESERVE;
use trialog_wire::ids::FileId;

use super::Disk;

impl Disk {
    /// From now on the file system cannot allocate space without data, like NFS.
    pub fn disable_allocation(&mut self) {
        self.lacks_allocation = true;
    }

    pub(super) fn allocate(&mut self, file: FileId, len: u64) -> Result<DiskDone, DiskError> {
        // A finite disk reports less space than the reserve, which has space of its own there.
        if self.lacks_allocation && !self.capacity.is_finite() {
            return Err(DiskError::Unsupported);
        }
        self.grow_allocation(file, len)?;
        Ok(DiskDone::Done)
    }

    pub(super) fn is_reserve(&mut self, file: FileId) -> bool {
        self.open_file(file).is_ok_and(|file| file.role == RESERVE)
    }

    pub(super) fn grow_allocation(&mut self, file: FileId, len: u64) -> Result<(), DiskError> {
        let target = self.open_file(file)?;
        let has = target.allocated.max(target.cache.len() as u64);
        self.take_space(len.saturating_sub(has))?;
        self.open_file(file)?.allocated = has.max(len);
        Ok(())
    }

    pub(super) fn truncate_reserve(
        &mut self,
        file: FileId,
        len: u64,
    ) -> Result<DiskDone, DiskError> {
        let target = self.open_file(file)?;
        let freed = target.allocated.saturating_sub(len);
        target.allocated -= freed;
        self.release_space(freed);
        Ok(DiskDone::Done)
    }
}
