//! A finite disk that is well filled, whatever the workload writes.
//!
//! A fixed size would make every busy run end on a full disk. So each log directory is as large as
//! an operator would have made it: the live logs of the machine's fullest one have never taken more
//! than a given percentage of it, and it grows with the workload. Only *surplus* logs can take its
//! free space, which are strays, set-aside logs and the copies of moves between log directories. So
//! only the copies of repairs and of those moves can fill it.
//!
//! For example, at 70 % a directory whose logs have taken up to 700 kB has 1,000 kB. If a repair
//! sets all those logs aside, the disk is full once it has copied 300 kB.
//!
//! The files at the top of a log directory, such as the journal, have space of their own.

use std::collections::BTreeMap;

use trialog_base::io::{DiskError, DiskOp};
use trialog_log_format::names::{FUTURE_SUFFIX, STRAY_SUFFIX};

use super::{Disk, ENTRY_BYTES, InodeId};

const REPAIRING: &str = ".repairing-";
/// A write fails only so far beyond the reported size. A node's margin is a part of its disk, and
/// that of a simulated one is smaller than a batch.
const SLACK_BYTES: u64 = 32 << 10;

#[derive(Clone, Debug, Default)]
pub(super) struct Capacity {
    /// `None` for a disk without a limit.
    usage_percent: Option<u64>,
    /// The most bytes that the live logs of any log directory have taken.
    peak_live_bytes: u64,
    /// For each log directory: what the workload has added while a repair has kept its live logs below that peak.
    workload_bytes: BTreeMap<usize, u64>,
    /// The log directories in which the last attempt to add bytes has failed.
    shortages: BTreeMap<usize, Usage>,
}

impl Capacity {
    pub(super) fn is_finite(&self) -> bool {
        self.usage_percent.is_some()
    }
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

/// The space of the file system that holds a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Its size.
    pub total_bytes: u64,
    /// Its free space.
    pub usable_bytes: u64,
}

impl Disk {
    /// Makes the disk finite, or unlimited again. Its live logs fill up to `percent` of it.
    pub fn set_usage_percent(&mut self, percent: Option<u8>) {
        self.capacity.usage_percent = percent.map(u64::from);
        if percent.is_none() {
            self.capacity.shortages.clear();
        }
    }

    /// The size and the free space of a log directory; `None` if it has no limit.
    #[must_use]
    pub fn space(&self, root: usize) -> Option<Space> {
        let usage = self.usage(root);
        let total_bytes = self.total_bytes(root, &usage)?;
        Some(Space {
            total_bytes,
            usable_bytes: total_bytes.saturating_sub(usage.live_bytes + usage.surplus_bytes()),
        })
    }

    fn total_bytes(&self, root: usize, usage: &Usage) -> Option<u64> {
        let peak = usage.live_bytes.max(self.capacity.peak_live_bytes);
        let workload = self.capacity.workload_bytes.get(&root).unwrap_or(&0);
        Some(peak * 100 / self.capacity.usage_percent? + workload)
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
        if self.capacity.usage_percent.is_none() {
            return Ok(());
        }
        let Some((root, target, bytes)) = self.growth_of_log(op) else {
            return Ok(());
        };
        let usage = self.usage(root);
        let is_copy = self.is_copy(root, target, &usage);
        let total = self.total_bytes(root, &usage).unwrap_or(u64::MAX);
        let capacity = &mut self.capacity;
        if usage.live_bytes >= capacity.peak_live_bytes {
            capacity.peak_live_bytes = usage.live_bytes;
        } else if !is_copy {
            *capacity.workload_bytes.entry(root).or_default() += bytes;
        }
        if !usage.surplus.keys().any(|name| name.contains(REPAIRING)) {
            capacity.workload_bytes.remove(&root);
        }
        if !is_copy {
            return Ok(());
        }
        if usage.live_bytes + usage.surplus_bytes() + bytes <= total + SLACK_BYTES {
            capacity.shortages.remove(&root);
            return Ok(());
        }
        capacity.shortages.insert(root, usage);
        Err(DiskError::Full)
    }

    /// Whether a folder, or that of a file, is the destination of a repair or a move.
    fn is_copy(&self, root: usize, target: InodeId, usage: &Usage) -> bool {
        let is_repaired = |log: &str| {
            let mut others = usage
                .surplus
                .keys()
                .filter_map(|name| name.strip_prefix(log));
            others.any(|tag| tag.starts_with(REPAIRING))
        };
        self.top_entries(root).any(|(name, inode)| {
            let mut files = self
                .dir(*inode)
                .into_iter()
                .flat_map(|folder| folder.now.values());
            (name.as_str().ends_with(FUTURE_SUFFIX) || is_repaired(name.as_str()))
                && (*inode == target || files.any(|file| *file == target))
        })
    }

    /// The log directory, the target and the bytes of an operation that adds to the folder of a log.
    fn growth_of_log(&self, op: &DiskOp) -> Option<(usize, InodeId, u64)> {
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
        (bytes > 0 && !self.is_outside_logs(root, target)).then_some((root, target, bytes))
    }

    fn is_outside_logs(&self, root: usize, inode: InodeId) -> bool {
        let is_top_file =
            self.file(inode).is_some() && self.top_entries(root).any(|(_, other)| *other == inode);
        is_top_file || self.roots.contains(&inode) || self.volume.has(inode)
    }
}
