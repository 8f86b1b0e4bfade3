//! Removes the directories of deleted logs, a page of files at a time.

use std::collections::BTreeMap;

use trialog_base::event::Level;
use trialog_base::io::{Cx, DiskDone, DiskError, DiskOp, Name};
use trialog_base::rng::Purpose;

use crate::disk::{DiskResult, Folder, Io, Waiter};
use crate::format::names::{DELETE_SUFFIX, retired_log_name};

#[derive(Clone, Debug, Default)]
pub struct Removals(BTreeMap<u64, Removal>);

#[derive(Clone, Debug)]
struct Removal {
    folder: Folder,
    name: Name,
    phase: Phase,
    in_flight: usize,
    /// After an error, the rest is left to the next startup.
    error: Option<DiskError>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Opening,
    Listing,
    Unlinking,
    Removing,
}

impl Removals {
    /// Registers a directory, and returns the id for [`start`](Removals::start).
    pub fn add(&mut self, io: &mut Io, folder: Folder, name: Name) -> u64 {
        let id = io.ops.new_id();
        self.0.insert(
            id,
            Removal {
                folder,
                name,
                phase: Phase::Opening,
                in_flight: 1,
                error: None,
            },
        );
        id
    }

    /// The log directory of a removal in progress.
    pub fn dir(&self, id: u64) -> Option<usize> {
        Some(self.0.get(&id)?.folder.dir)
    }

    pub fn remove_now(&mut self, cx: &mut Cx<'_>, io: &mut Io, dir: usize, name: Name) {
        let folder = io.new_folder(dir);
        let id = self.add(io, folder, name);
        self.start(cx, io, id);
    }

    /// Removes a directory with a tagged name. It is renamed to `-delete` first, so that a crash leaves no part of it under its old name.
    pub fn discard(&mut self, cx: &mut Cx<'_>, io: &mut Io, dir: usize, name: Name) {
        if !io.is_running(dir) {
            return;
        }
        let (log_name, _) = name.as_str().rsplit_once('.').unwrap_or_default();
        let random = cx
            .rng
            .bits(Purpose::DeletedDirectory, u64::MAX, io.ops.new_id());
        let to = retired_log_name(log_name, random, DELETE_SUFFIX);
        let rename = io.volumes[dir].root.rename(name, to.clone());
        io.ops.detach(cx, rename.op);
        self.remove_now(cx, io, dir, to);
    }

    pub fn start(&mut self, cx: &mut Cx<'_>, io: &mut Io, id: u64) {
        if let Some(removal) = self
            .0
            .get(&id)
            .filter(|removal| io.is_running(removal.folder.dir))
        {
            io.ops.issue(
                cx,
                Waiter::Removal(id),
                removal.folder.open_as(removal.name.clone()),
            );
        } else {
            self.0.remove(&id);
        }
    }

    pub fn on_disk(&mut self, cx: &mut Cx<'_>, io: &mut Io, id: u64, result: DiskResult) {
        if self
            .0
            .get_mut(&id)
            .is_some_and(|removal| !removal.advance(cx, io, id, result))
        {
            self.0.remove(&id);
        }
    }
}

impl Removal {
    /// Returns false when the removal has ended.
    fn advance(&mut self, cx: &mut Cx<'_>, io: &mut Io, id: u64, result: DiskResult) -> bool {
        let folder = self.folder;
        if io.has_failed(folder.dir) {
            return false;
        }
        if let Err(error) = result
            && (self.phase, error) != (Phase::Unlinking, DiskError::NotFound)
        {
            self.error.get_or_insert(error);
        }
        self.in_flight -= 1;
        if self.in_flight > 0 {
            return true;
        }
        if let Some(error) = self.error.filter(|error| *error != DiskError::NotFound) {
            let message = format!(
                "{}/{} could not be removed: {error}. The next start retries",
                io.path(folder.dir),
                self.name
            );
            io.report(cx, Level::Warn, message);
        }
        let ops;
        (self.phase, ops) = match (self.phase, result) {
            (phase, _) if self.error.is_some() => (phase, Vec::new()),
            (Phase::Opening | Phase::Unlinking, _) => (Phase::Listing, vec![folder.list(None)]),
            (_, Ok(DiskDone::Listed { entries, .. })) if entries.is_empty() => (
                Phase::Removing,
                vec![DiskOp::RemoveDir {
                    parent: folder.root,
                    name: self.name.clone(),
                }],
            ),
            (_, Ok(DiskDone::Listed { entries, .. })) => {
                let files = entries.into_iter().filter(|entry| !entry.dir);
                (
                    Phase::Unlinking,
                    files.map(|entry| folder.unlink(entry.name).op).collect(),
                )
            }
            (phase, _) => (phase, Vec::new()),
        };
        self.in_flight = ops.len();
        for op in ops {
            io.ops.issue(cx, Waiter::Removal(id), op);
        }
        if self.in_flight == 0 && self.phase != Phase::Opening {
            io.ops.detach(cx, folder.close());
        }
        self.in_flight > 0
    }
}

#[cfg(test)]
impl Removals {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
