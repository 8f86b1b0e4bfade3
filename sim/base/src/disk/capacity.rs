//! A finite disk that is well filled, whatever the workload writes.
//!
//! A fixed size would make every busy run end on a full disk. So each log directory is as large as
//! an operator would have made it: the live logs of the machine's fullest one have never taken more
//! than a given percentage of it. Only *surplus* logs can then fill it, which are strays, set-aside
//! logs and the copies of moves between log directories.
//!
//! For example, at 70 % a directory whose logs have taken up to 700 kB has 1,000 kB. If a repair
//! sets all those logs aside, the disk is full once it has copied 300 kB.
//!
//! The files at the top of a log directory, such as the journal, have space of their own. The
//! node gets no `Input::DiskUsage`, so it learns of the limit only from a failed write.

use std::collections::BTreeMap;

use trialog_core::io::{DiskError, DiskOp};
use trialog_core::log::format::names::{FUTURE_SUFFIX, STRAY_SUFFIX};

use super::{Disk, ENTRY_BYTES, InodeId};

#[derive(Clone, Debug, Default)]
pub(super) struct Capacity {
    /// `None` for a disk without a limit.
    usage_percent: Option<u64>,
    /// The most bytes that the live logs of any log directory have taken.
    peak_live_bytes: u64,
    /// The log directories in which the last attempt to add bytes has failed.
    shortages: BTreeMap<usize, Usage>,
}

/// The bytes of one log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Those of the logs that are in use, or about to be deleted.
    pub live_bytes: u64,
    /// Those of each surplus log, by its folder.
    pub surplus: BTreeMap<String, u64>,
}

impl Usage {
    /// The bytes of all surplus logs.
    #[must_use]
    pub fn surplus_bytes(&self) -> u64 {
        self.surplus.values().sum()
    }
}

impl Disk {
    /// Makes the disk finite. Its live logs fill up to `percent` of it.
    pub fn set_usage_percent(&mut self, percent: u8) {
        self.capacity.usage_percent = Some(percent.into());
    }

    /// The log directories that have run out of space, each with its usage at that time.
    #[must_use]
    pub fn shortages(&self) -> &BTreeMap<usize, Usage> {
        &self.capacity.shortages
    }

    /// The bytes of the logs in a log directory.
    #[must_use]
    pub fn usage(&self, root: usize) -> Usage {
        let mut usage = Usage::default();
        for (name, inode) in self.top_entries(root) {
            let Some(folder) = self.dir(*inode) else {
                continue;
            };
            let bytes: u64 = folder.now.values().map(|file| self.taken_by(*file)).sum();
            let name = name.as_str();
            if name.ends_with(STRAY_SUFFIX) || name.ends_with(FUTURE_SUFFIX) {
                usage.surplus.insert(name.to_owned(), bytes);
            } else {
                usage.live_bytes += bytes;
            }
        }
        usage
    }

    /// Rejects an operation for whose bytes a finite disk has no space.
    pub(super) fn check_capacity(&mut self, op: &DiskOp) -> Result<(), DiskError> {
        let Some(percent) = self.capacity.usage_percent else {
            return Ok(());
        };
        let Some((root, bytes)) = self.growth_of_log(op) else {
            return Ok(());
        };
        let usage = self.usage(root);
        let peak = &mut self.capacity.peak_live_bytes;
        *peak = usage.live_bytes.max(*peak);
        let needed = usage.live_bytes + usage.surplus_bytes() + bytes;
        if usage.surplus.is_empty() || needed <= (*peak + bytes) * 100 / percent {
            self.capacity.shortages.remove(&root);
            return Ok(());
        }
        self.capacity.shortages.insert(root, usage);
        Err(DiskError::Full)
    }

    /// The log directory and the bytes that an operation adds to the folder of a log.
    fn growth_of_log(&self, op: &DiskOp) -> Option<(usize, u64)> {
        let target = self.target_of(op)?;
        let end = if let DiskOp::Write { at, data, .. } | DiskOp::WriteSynced { at, data, .. } = op
        {
            ENTRY_BYTES + at + data.len() as u64
        } else if let DiskOp::Allocate { len, .. } = op {
            ENTRY_BYTES + len
        } else if let DiskOp::Create { .. } = op {
            2 * ENTRY_BYTES
        } else {
            return None;
        };
        let (root, bytes) = (
            self.root_of_inode(target),
            end.saturating_sub(self.taken_by(target)),
        );
        (bytes > 0 && !self.is_outside_logs(root, target)).then_some((root, bytes))
    }

    fn is_outside_logs(&self, root: usize, inode: InodeId) -> bool {
        let is_top_file =
            self.file(inode).is_some() && self.top_entries(root).any(|(_, other)| *other == inode);
        is_top_file || self.roots.contains(&inode) || self.volume.has(inode)
    }
}
