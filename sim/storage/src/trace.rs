//! The failure trace of the storage world. It costs nothing until it is enabled for the second run of a failing seed.

use std::collections::BTreeMap;

use trialog_base::decision::Decision;
use trialog_base::io::{DiskError, DiskOp};
use trialog_sim_base::disk::{self, OpId};
use trialog_sim_trace::Note;
use trialog_wire::ids::{DirId, FileId};

/// Without all disk operations, a trace still shows this many changes before each crash.
const CHANGES_BEFORE_CRASH: usize = 8;

#[derive(Clone, Debug, Default)]
pub struct Trace {
    is_enabled: bool,
    shows_disk: bool,
    /// Each line, and whether it is a disk operation that is not shown.
    lines: Vec<(Note, bool)>,
    dirs: BTreeMap<DirId, String>,
    files: BTreeMap<FileId, String>,
    in_flight: BTreeMap<OpId, String>,
}

impl Trace {
    pub fn enable(&mut self, shows_disk: bool) {
        (self.is_enabled, self.shows_disk) = (true, shows_disk);
    }

    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub fn note(&mut self, line: impl FnOnce() -> String) {
        if self.is_enabled {
            self.push(line(), false);
        }
    }

    pub fn on_decision(&mut self, decision: Decision) {
        let note = Note::decision(String::new(), 1, decision);
        self.lines.push((note, false));
    }

    /// Describes the target of an operation, if the trace is enabled.
    pub fn target(&mut self, op: &DiskOp) -> Option<String> {
        if !self.is_enabled {
            return None;
        }
        let path = |dir: &DirId| {
            self.dirs
                .get(dir)
                .cloned()
                .unwrap_or(format!("/d{}", dir.0))
        };
        let path_of = |file: &FileId| self.files.get(file).cloned().unwrap_or_default();
        let text = match op {
            DiskOp::MakeDir {
                parent: dir, name, ..
            }
            | DiskOp::OpenDir {
                parent: dir, name, ..
            }
            | DiskOp::RemoveDir { parent: dir, name }
            | DiskOp::Create { dir, name, .. }
            | DiskOp::Open { dir, name, .. }
            | DiskOp::Unlink { dir, name } => format!("{}/{name}", path(dir)),
            DiskOp::CloseDir { dir }
            | DiskOp::List { dir, .. }
            | DiskOp::SyncDir { dir }
            | DiskOp::SyncFileSystem { root: dir, .. } => path(dir),
            DiskOp::Rename { dir, from, to } => format!("{}/{from} to {to}", path(dir)),
            DiskOp::Write { file, at, data } | DiskOp::WriteSynced { file, at, data } => {
                format!("{} at {at}, {} bytes", path_of(file), data.len())
            }
            DiskOp::Truncate { file, len } | DiskOp::Allocate { file, len } => {
                format!("{} to {len} bytes", path_of(file))
            }
            DiskOp::Close { file }
            | DiskOp::Read { file, .. }
            | DiskOp::SetModified { file, .. } => path_of(file),
            DiskOp::Sync { files, .. } => Vec::from_iter(files.iter().map(path_of)).join(", "),
        };
        if let DiskOp::MakeDir { dir, .. } | DiskOp::OpenDir { dir, .. } = op {
            self.dirs.insert(*dir, text.clone());
        } else if let DiskOp::Create { file, .. } | DiskOp::Open { file, .. } = op {
            self.files.insert(*file, text.clone());
        }
        Some(text)
    }

    pub fn on_issued(&mut self, id: OpId, kind: &str, target: Option<String>) {
        if let Some(target) = target.filter(|_| disk::is_change(kind)) {
            self.in_flight.insert(id, format!("{kind} {target}"));
        }
    }

    pub fn on_completed(&mut self, id: OpId, error: Option<&DiskError>) {
        if let Some(op) = self.in_flight.remove(&id) {
            let result = error.map(|error| format!(": {error}")).unwrap_or_default();
            let is_hidden = !self.shows_disk && error != Some(&DiskError::Failed);
            self.push(format!("    {op}{result}"), is_hidden);
        }
    }

    pub fn on_crash(&mut self, description: impl FnOnce() -> String) {
        for (_, is_hidden) in self.lines.iter_mut().rev().take(CHANGES_BEFORE_CRASH) {
            *is_hidden = false;
        }
        self.note(description);
        for op in std::mem::take(&mut self.in_flight).into_values() {
            self.note(|| format!("    in flight: {op}"));
        }
    }

    pub fn into_notes(self) -> Vec<Note> {
        let shown = self.lines.into_iter().filter(|(_, is_hidden)| !is_hidden);
        shown.map(|(line, _)| line).collect()
    }

    fn push(&mut self, line: String, is_hidden: bool) {
        let note = Note::text(String::new(), line, None);
        self.lines.push((note, is_hidden));
    }
}
