//! The state of the disk after a process crash or a power loss.
//!
//! A process crash keeps the page cache. Each operation in flight takes effect or does not, and a write may be partial.
//!
//! A power loss keeps the durable image plus any subset of the unsynced writes, by 512-byte sector or 4 KiB page. A file gets one of the
//! lengths that it has had since its last sync, and each directory entry gets its durable state or a later one. As on Linux, the data of a
//! failed sync stays in the page cache, and no later sync writes it. A rename never loses or duplicates a durable entry, because no file system
//! does that.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use trialog_base::io::{DiskOp, Name};

use super::{Change, Directory, Disk, File, Inode, InodeId, OpId, SECTOR, index};
use crate::choice::{Choices, Subsystem};
use crate::hash::subject;

/// Counts the changes that a power loss undid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// Completed writes and truncations that were lost entirely.
    pub lost: u64,
    /// Writes that survived in part.
    pub torn: u64,
    /// Writes that survived although an earlier write to the file is incomplete.
    pub reordered: u64,
    /// Directory entries that are not as the process last saw them.
    pub entries: u64,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "power cut: {} writes lost, {} torn, {} reordered, {} directory changes undone",
            self.lost, self.torn, self.reordered, self.entries
        )
    }
}

/// How much unsynced data a power loss removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerLoss {
    /// Drawn at random for each file.
    Drawn,
    /// All of it.
    Lose,
    /// None of it.
    Keep,
}

/// Bytes of a page of the page cache.
const PAGE: u64 = 4096;

/// The effect of a power loss on one file's unsynced changes.
#[derive(Clone, Copy, Debug)]
enum WriteOutcome {
    Lose,
    Keep,
    /// This many changes survive, as if written back in order.
    InOrder(usize),
    /// Each unit of this many bytes survives or is lost independently.
    Scatter(u64),
}

impl Disk {
    /// Kills the process. Each operation in flight takes effect fully, in part, or not at all.
    pub fn crash(&mut self, choices: &mut Choices) {
        self.end_flight(choices, Subsystem::CrashLoss);
        self.forget_process();
        self.sweep();
    }

    /// Simulates a power loss. Unsynced changes are lost, kept, torn or reordered.
    pub fn power_cut(&mut self, choices: &mut Choices, severity: PowerLoss) -> Loss {
        self.end_flight(choices, Subsystem::PowerLoss);
        self.forget_process();
        let mut loss = Loss::default();
        let mut draw = |volume| match (
            severity,
            choices.below(8, Subsystem::PowerLoss, subject(volume)),
        ) {
            (PowerLoss::Drawn, 0) => PowerLoss::Lose,
            (PowerLoss::Drawn, 1) => PowerLoss::Keep,
            (severity, _) => severity,
        };
        let of_logs = draw("cut");
        let of_journal = self.volume.top.map(|_| draw("journal volume"));
        for (id, inode) in &mut self.inodes {
            let severity = of_journal
                .filter(|_| self.volume.has(*id))
                .unwrap_or(of_logs);
            match inode {
                Inode::File(file) => file.lose_power(choices, *id, severity, &mut loss),
                Inode::Dir(dir) => dir.lose_power(choices, *id, severity, &mut loss),
            }
        }
        self.sweep();
        loss
    }

    fn end_flight(&mut self, choices: &mut Choices, subsystem: Subsystem) {
        let flight: Vec<OpId> = self.flight.keys().copied().collect();
        for id in flight {
            let info = self.subject(id);
            let key = subject(&info.role) ^ subject(info.kind);
            let Some(flight) = self.flight.get(&id) else {
                continue;
            };
            let sync = matches!(
                flight.op,
                DiskOp::Sync { .. } | DiskOp::SyncDir { .. } | DiskOp::SyncFileSystem { .. }
            );
            match choices.below(3, subsystem, key) {
                // A sync whose completion was not reported guarantees nothing: its writes count as unsynced.
                0 if !sync => {
                    if let DiskOp::WriteSynced { file, at, data } = flight.op.clone() {
                        let _ = self.write(file, at, &data);
                    } else {
                        let _ = self.complete(id);
                    }
                }
                1 => {
                    if let DiskOp::Write { file, at, data }
                    | DiskOp::WriteSynced { file, at, data } = flight.op.clone()
                    {
                        let pages = (data.len() as u64).div_ceil(PAGE);
                        let edge = (at / PAGE + choices.below(pages + 1, subsystem, key)) * PAGE;
                        self.write_prefix(file, at, &data, edge.saturating_sub(at));
                    }
                }
                _ => {}
            }
        }
    }

    fn forget_process(&mut self) {
        self.flight.clear();
        self.files.clear();
        self.dirs.clear();
        for inode in self.inodes.values_mut() {
            if let Inode::Dir(dir) = inode {
                dir.queue.clear();
            }
        }
    }

    /// Drops inodes that no entry can lead to any more.
    fn sweep(&mut self) {
        let mut reached: BTreeSet<InodeId> = BTreeSet::new();
        let mut todo = self.roots.clone();
        todo.extend(self.volume.top);
        while let Some(inode) = todo.pop() {
            if reached.insert(inode)
                && let Some(dir) = self.dir(inode)
            {
                todo.extend(dir.now.values().chain(dir.durable.values()));
                todo.extend(dir.changes.iter().filter_map(|(_, inode)| *inode));
            }
        }
        self.inodes.retain(|inode, _| reached.contains(inode));
        self.inode_roots.retain(|inode, _| reached.contains(inode));
    }
}

impl File {
    fn lose_power(
        &mut self,
        choices: &mut Choices,
        id: InodeId,
        severity: PowerLoss,
        loss: &mut Loss,
    ) {
        self.hidden_flip = None;
        if std::mem::take(&mut self.has_dropped_writes) && self.dirty.is_empty() {
            self.cache.clone_from(&self.durable);
            loss.lost += 1;
        }
        if self.dirty.is_empty() {
            return;
        }
        let key = subject(&self.role) ^ id.rotate_left(32);
        let mut below = |bound: u64| choices.below(bound, Subsystem::PowerLoss, key);
        let outcome = match (severity, below(8)) {
            (PowerLoss::Lose, _) => WriteOutcome::Lose,
            (PowerLoss::Keep, _) => WriteOutcome::Keep,
            (_, 0 | 1) => WriteOutcome::Lose,
            (_, 2) => WriteOutcome::Keep,
            (_, 3) => WriteOutcome::InOrder(index(below(self.dirty.len() as u64 + 1))),
            (_, 4..=6) => WriteOutcome::Scatter(SECTOR),
            (_, _) => WriteOutcome::Scatter(PAGE),
        };
        if matches!(outcome, WriteOutcome::Lose) {
            self.modified = self.synced_modified.or(self.modified);
        }
        let sized = match outcome {
            WriteOutcome::Lose => 0,
            WriteOutcome::Keep => self.dirty.len(),
            WriteOutcome::InOrder(first) => first,
            WriteOutcome::Scatter(_) => index(below(self.dirty.len() as u64 + 1)),
        };
        let mut image = std::mem::take(&mut self.durable);
        let mut len = image.len() as u64;
        let mut intact_so_far = true;
        for (nth, change) in self.dirty.iter().enumerate() {
            match change {
                Change::Truncate { len: to } => {
                    if nth < sized {
                        image.resize(index(*to), 0);
                        len = *to;
                    } else {
                        loss.lost += 1;
                    }
                }
                Change::Dropped { at, len: dropped } => {
                    if nth < sized {
                        len = len.max(at + dropped);
                    }
                    loss.lost += 1;
                    intact_so_far = false;
                }
                Change::Write { at, data } => {
                    let end = at + data.len() as u64;
                    if nth < sized {
                        len = len.max(end);
                    }
                    let bytes = data.to_bytes();
                    let (mut kept, mut units) = (0_u64, 0_u64);
                    let step = match outcome {
                        WriteOutcome::Scatter(unit) => unit,
                        WriteOutcome::Lose | WriteOutcome::Keep | WriteOutcome::InOrder(_) => {
                            u64::MAX
                        }
                    };
                    let mut from = *at;
                    while from < end {
                        let to = (from / step + 1).saturating_mul(step).min(end);
                        let keep = match outcome {
                            WriteOutcome::Lose => false,
                            WriteOutcome::Keep => true,
                            WriteOutcome::InOrder(first) => nth < first,
                            WriteOutcome::Scatter(_) => below(2) == 0,
                        };
                        units += 1;
                        if keep {
                            kept += 1;
                            let chunk = &bytes[index(from - at)..index(to - at)];
                            super::overwrite(&mut image, from, chunk);
                        }
                        from = to;
                    }
                    // Bytes beyond the surviving length are lost, even if they reached the medium.
                    if nth >= sized && end > len {
                        kept = kept.min(units.saturating_sub(1));
                    }
                    loss.lost += u64::from(kept == 0);
                    loss.torn += u64::from(kept > 0 && kept < units);
                    loss.reordered += u64::from(kept > 0 && !intact_so_far);
                    intact_so_far &= kept == units;
                }
            }
        }
        image.resize(index(len), 0);
        self.settled += self.dirty.len() as u64;
        self.dirty.clear();
        self.cache.clone_from(&image);
        self.durable = image;
    }
}

impl Directory {
    fn lose_power(
        &mut self,
        choices: &mut Choices,
        id: InodeId,
        severity: PowerLoss,
        loss: &mut Loss,
    ) {
        if self.changes.is_empty() {
            return;
        }
        let key = subject("entries") ^ id.rotate_left(32);
        let mut below = |bound: u64| choices.below(bound, Subsystem::PowerLoss, key);
        let mode = match severity {
            PowerLoss::Lose => 0,
            PowerLoss::Keep => 1,
            PowerLoss::Drawn => below(4),
        };
        let mut histories: BTreeMap<Name, Vec<Option<InodeId>>> = BTreeMap::new();
        for (name, inode) in &self.changes {
            histories
                .entry(name.clone())
                .or_insert_with(|| vec![self.durable.get(name).copied()])
                .push(*inode);
        }
        let prefix = below(self.changes.len() as u64 + 1);
        let mut after = self.durable.clone();
        if mode == 2 {
            for (name, inode) in self.changes.iter().take(index(prefix)) {
                set(&mut after, name, *inode);
            }
        } else {
            for (name, states) in &histories {
                let state = match mode {
                    0 => 0,
                    1 => states.len() - 1,
                    _ => index(below(states.len() as u64)),
                };
                set(&mut after, name, states[state]);
            }
        }
        self.one_name_each(&mut after, &histories);
        loss.entries += histories
            .keys()
            .filter(|name| after.get(*name) != self.now.get(*name))
            .count() as u64;
        self.settled += self.changes.len() as u64;
        self.changes.clear();
        self.now.clone_from(&after);
        self.durable = after;
    }

    /// Renames are atomic: a durable inode that was renamed ends up with exactly one name.
    fn one_name_each(
        &self,
        after: &mut BTreeMap<Name, InodeId>,
        histories: &BTreeMap<Name, Vec<Option<InodeId>>>,
    ) {
        let newest = |inode: InodeId| {
            self.changes
                .iter()
                .rev()
                .find(|(_, changed)| *changed == Some(inode))
                .map(|(name, _)| name.clone())
        };
        let mut names: BTreeMap<InodeId, Vec<Name>> = BTreeMap::new();
        for (name, inode) in after.iter() {
            names.entry(*inode).or_default().push(name.clone());
        }
        for (inode, names) in names.iter().filter(|(_, names)| names.len() > 1) {
            let keep = newest(*inode)
                .filter(|name| names.contains(name))
                .unwrap_or_else(|| names[0].clone());
            for name in names.iter().filter(|name| **name != keep) {
                after.remove(name);
            }
        }
        let durable_before: Vec<(Name, InodeId)> = self
            .durable
            .iter()
            .filter(|(name, _)| histories.contains_key(*name))
            .map(|(name, inode)| (name.clone(), *inode))
            .collect();
        for (old_name, inode) in durable_before {
            let still_named = self.now.values().any(|named| *named == inode);
            let lost = !after.values().any(|named| *named == inode);
            if still_named && lost {
                let name = newest(inode).unwrap_or(old_name);
                after.insert(name, inode);
            }
        }
    }
}

fn set(entries: &mut BTreeMap<Name, InodeId>, name: &Name, inode: Option<InodeId>) {
    match inode {
        Some(inode) => entries.insert(name.clone(), inode),
        None => entries.remove(name),
    };
}
