//! Follows the disk operations of one node: names the log and file behind each id, and pairs results with their operations.

use std::collections::BTreeMap;

use trialog_base::io::{DiskOp, Name, Token};
use trialog_log::format::names::{parse_file_name, parse_log_name};
use trialog_wire::ids::{DirId, FileId};

#[derive(Clone, Debug, Default)]
pub struct Files {
    /// The parent and name of each open directory below a log directory.
    dirs: BTreeMap<DirId, (DirId, Name)>,
    files: BTreeMap<FileId, (DirId, Name)>,
    in_flight: BTreeMap<Token, DiskOp>,
}

/// A file of a log that is named after an offset.
#[derive(Clone, Copy, Debug)]
pub struct SegmentFile<'a> {
    /// The partition, as `topic-index`.
    pub log: &'a str,
    pub base: i64,
    /// Such as `.log` or `.index.swap`.
    pub suffix: &'a str,
}

impl Files {
    pub fn issued(&mut self, token: Token, op: &DiskOp) {
        if let DiskOp::MakeDir { parent, name, dir } | DiskOp::OpenDir { parent, name, dir } = op {
            self.dirs.insert(*dir, (*parent, name.clone()));
        } else if let DiskOp::Create { dir, name, file } | DiskOp::Open { dir, name, file } = op {
            self.files.insert(*file, (*dir, name.clone()));
        }
        self.in_flight.insert(token, op.clone());
    }

    /// Returns the operation if it has succeeded.
    pub fn completed(&mut self, token: Token, succeeded: bool) -> Option<DiskOp> {
        let op = self.in_flight.remove(&token).filter(|_| succeeded)?;
        if let DiskOp::Close { file } = &op {
            self.files.remove(file);
        } else if let DiskOp::CloseDir { dir } = &op {
            self.dirs.remove(dir);
        } else if let DiskOp::Rename { dir, from, to } = &op {
            // A move or a deletion renames a directory that is open.
            for (parent, name) in self.dirs.values_mut() {
                if parent == dir && name == from {
                    name.clone_from(to);
                }
            }
        }
        Some(op)
    }

    /// The partition whose log is in this directory.
    pub fn log(&self, dir: DirId) -> Option<&str> {
        let name = self.dirs.get(&dir)?.1.as_str();
        parse_log_name(name).map(|_| name)
    }

    pub fn named<'a>(&'a self, dir: DirId, name: &'a Name) -> Option<SegmentFile<'a>> {
        let (base, suffix) = parse_file_name(name.as_str())?;
        Some(SegmentFile {
            log: self.log(dir)?,
            base: base.0,
            suffix,
        })
    }

    pub fn opened(&self, file: FileId) -> Option<SegmentFile<'_>> {
        let (dir, name) = self.files.get(&file)?;
        self.named(*dir, name)
    }
}

impl SegmentFile<'_> {
    /// Whether it is the temporary file of this kind and stage, such as `.log` and `.cleaned`.
    pub fn is_staged(&self, kind: &str, stage: &str) -> bool {
        self.suffix.strip_suffix(stage) == Some(kind)
    }
}
