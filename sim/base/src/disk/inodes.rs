//! The files and directories of a simulated disk, each with its durable state and its unsynced changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use trialog_base::io::{DiskError, Name, Parts};
use trialog_base::time::WallMs;

use super::{InodeId, OpId, SECTOR, formats, journal, preconditions};

#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "most inodes are files")]
pub(super) enum Inode {
    Dir(Directory),
    File(File),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Directory {
    pub(super) now: BTreeMap<Name, InodeId>,
    pub(super) durable: BTreeMap<Name, InodeId>,
    /// Changes of entries since `durable`, oldest first; `None` is a removal.
    pub(super) changes: VecDeque<(Name, Option<InodeId>)>,
    /// How many changes are in `durable` already: `changes[0]` is number `settled`.
    pub(super) settled: u64,
    /// Operations on entries that were issued and have not taken effect, in the order of issue.
    pub(super) queue: VecDeque<OpId>,
}

impl Directory {
    pub(super) const EMPTY: Directory = Directory {
        now: BTreeMap::new(),
        durable: BTreeMap::new(),
        changes: VecDeque::new(),
        settled: 0,
        queue: VecDeque::new(),
    };

    pub(super) fn set(&mut self, name: &Name, inode: Option<InodeId>) {
        match inode {
            Some(inode) => self.now.insert(name.clone(), inode),
            None => self.now.remove(name),
        };
        self.changes.push_back((name.clone(), inode));
    }

    pub(super) fn settle(&mut self, upto: u64) {
        while self.settled < upto {
            let Some((name, inode)) = self.changes.pop_front() else {
                break;
            };
            match inode {
                Some(inode) => self.durable.insert(name, inode),
                None => self.durable.remove(&name),
            };
            self.settled += 1;
        }
    }

    pub(super) fn version(&self) -> u64 {
        self.settled + self.changes.len() as u64
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct File {
    /// Its directory, which no rename changes.
    pub(super) parent: InodeId,
    pub(super) cache: Vec<u8>,
    pub(super) durable: Vec<u8>,
    /// The changes since `durable`, in the order of completion.
    pub(super) dirty: VecDeque<Change>,
    /// How many changes are in `durable` already.
    pub(super) settled: u64,
    /// Bytes that are reserved for it.
    pub(super) allocated: u64,
    /// From this position on, the file is a hole that takes no space.
    pub(super) hole: Option<u64>,
    /// The file's [`role`], which keys its random choices.
    pub(super) role: String,
    /// A sync failed, so the cache holds data that no later sync writes to the medium.
    pub(super) has_dropped_writes: bool,
    /// Sectors that the medium cannot read any more.
    pub(super) unreadable: BTreeSet<u64>,
    /// The process reads this byte with a flipped bit. The checker sees the copy that an operator will put back.
    pub(super) flipped: Option<u64>,
    /// The page cache still has this byte as it was before its bit flipped. Only a direct read, and the checker, see the medium.
    pub(super) hidden_flip: Option<u64>,
    /// The length of `durable` before each of its last two changes, the older first.
    pub(super) former_lens: [usize; 2],
    pub(super) modified: Option<WallMs>,
    /// Its value at the last sync, which a power loss restores if it keeps none of the later writes.
    pub(super) synced_modified: Option<WallMs>,
    pub(super) journaled: journal::Journaled,
    pub(super) has_entries_for: journal::Segments,
    /// In a segment, the end of the batches that the journal has marked as synced.
    pub(super) marked: formats::Position,
    pub(super) marks: preconditions::Marks,
}

#[derive(Clone, Debug)]
pub(super) enum Change {
    Write {
        at: u64,
        data: Parts,
    },
    Truncate {
        len: u64,
    },
    /// A write that a failed sync dropped. Its pages stay in the cache, and no later sync writes them.
    Dropped {
        at: u64,
        len: u64,
    },
}

pub(super) fn index(at: u64) -> usize {
    usize::try_from(at).expect("simulated files fit in memory")
}

pub(super) fn overwrite(content: &mut Vec<u8>, at: u64, data: &[u8]) {
    let (from, to) = (index(at), index(at) + data.len());
    if content.len() < to {
        content.resize(to, 0);
    }
    content[from..to].copy_from_slice(data);
}

impl Change {
    pub(super) fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Change::Write { at, data } => {
                let mut at = *at;
                for slice in data.slices() {
                    overwrite(content, at, slice);
                    at += slice.len() as u64;
                }
            }
            Change::Truncate { len } => content.resize(index(*len), 0),
            Change::Dropped { at, len } => {
                let end = index(*at + *len);
                content.resize(content.len().max(end), 0);
            }
        }
    }
}

impl File {
    pub(super) fn change(&mut self, change: Change) {
        if let Change::Truncate { len } = change {
            self.journaled.on_truncated(index(len));
            if index(len) < self.marked.bytes {
                self.marked = formats::Position::default();
            }
            self.hole = Some(self.used_len()).filter(|used| *used < len);
        }
        if let (Change::Write { at, data }, Some(hole)) = (&change, &mut self.hole) {
            *hole = (*hole).max(at + data.len() as u64);
        }
        self.hidden_flip = None;
        change.apply(&mut self.cache);
        self.dirty.push_back(change);
    }

    pub(super) fn used_len(&self) -> u64 {
        self.hole.unwrap_or(u64::MAX).min(self.cache.len() as u64)
    }

    pub(super) fn settle(&mut self, upto: u64) {
        if self.settled < upto {
            self.former_lens = [self.former_lens[1], self.durable.len()];
        }
        while self.settled < upto {
            let Some(change) = self.dirty.pop_front() else {
                break;
            };
            change.apply(&mut self.durable);
            self.settled += 1;
        }
        self.synced_modified = self.modified;
        self.journaled.on_synced(&self.durable);
    }

    pub(super) fn version(&self) -> u64 {
        self.settled + self.dirty.len() as u64
    }

    /// A sync of the changes up to this version failed. The kernel marks their pages as clean.
    pub(super) fn drop_dirty(&mut self, upto: u64) {
        let many = index(upto.saturating_sub(self.settled));
        for change in self.dirty.iter_mut().take(many) {
            if let Change::Write { at, data } = change {
                let (at, len) = (*at, data.len() as u64);
                self.has_dropped_writes = true;
                *change = Change::Dropped { at, len };
            }
        }
    }

    pub(super) fn read(&self, at: u64, len: u64, is_direct: bool) -> Result<Bytes, DiskError> {
        let from = at.min(self.cache.len() as u64);
        let to = at.saturating_add(len).min(self.cache.len() as u64);
        let mut bad = self.unreadable.range(from / SECTOR..to.div_ceil(SECTOR));
        if from < to && bad.next().is_some() {
            return Err(DiskError::Failed);
        }
        let mut read = self.cache[index(from)..index(to)].to_vec();
        let flips = [self.flipped, self.hidden_flip.filter(|_| !is_direct)];
        for at in flips
            .into_iter()
            .flatten()
            .filter(|at| (from..to).contains(at))
        {
            read[index(at - from)] ^= 0x10;
        }
        Ok(read.into())
    }
}

/// The inodes that a sync covers, each up to a version.
pub(super) type Coverage = Vec<(InodeId, u64)>;
