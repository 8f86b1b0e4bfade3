//! Redacts disk reads and writes by the kind of their file.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::io::{DiskOp, Parts, Token};
use trialog_log::format::{journal, journal_link};
use trialog_partition::follower::TAIL_FILE_PREFIX;
use trialog_wire::ids::{DirId, FileId};
use trialog_wire::wire::batch::HEADER_LEN;

use super::mask::{Mask, zeros};
use super::{Fragment, Source, metadata};

#[derive(Default)]
pub(super) struct Files {
    metadata_dirs: BTreeSet<DirId>,
    open: BTreeMap<FileId, File>,
    in_flight: BTreeMap<Token, Operation>,
}

/// The details of an operation that are needed to redact its completion.
#[derive(Clone, Copy)]
pub(super) enum Operation {
    Open(FileId),
    Read { file: File, position: u64 },
    Other,
}

#[derive(Clone, Copy)]
pub(super) struct File {
    kind: Kind,
    /// Its length when it was opened.
    len: u64,
}

#[derive(Clone, Copy)]
enum Kind {
    Segment,
    MetadataSegment,
    /// The core reads all of the file before it looks at any of it.
    ReadFully(Source),
    /// Indexes, checkpoints and other files without record contents.
    Public,
}

impl Files {
    pub(super) fn submitted(&mut self, token: Token, op: &DiskOp, keep_payloads: bool) {
        match op {
            DiskOp::MakeDir { name, dir, .. } | DiskOp::OpenDir { name, dir, .. } => {
                if name.as_str() == "__cluster_metadata-0" {
                    self.metadata_dirs.insert(*dir);
                }
            }
            DiskOp::Create { dir, name, file } | DiskOp::Open { dir, name, file } => {
                let kind = self.kind(*dir, name.as_str(), *file, keep_payloads);
                self.open.insert(*file, File { kind, len: 0 });
                self.in_flight.insert(token, Operation::Open(*file));
            }
            DiskOp::CloseDir { dir } => _ = self.metadata_dirs.remove(dir),
            DiskOp::Close { file } => _ = self.open.remove(file),
            DiskOp::Read { file, at, .. } => {
                if let Some(&file) = self.open.get(file) {
                    let position = *at;
                    self.in_flight
                        .insert(token, Operation::Read { file, position });
                }
            }
            DiskOp::RemoveDir { .. }
            | DiskOp::List { .. }
            | DiskOp::Rename { .. }
            | DiskOp::Unlink { .. }
            | DiskOp::SyncDir { .. }
            | DiskOp::Write { .. }
            | DiskOp::WriteSynced { .. }
            | DiskOp::Truncate { .. }
            | DiskOp::Allocate { .. }
            | DiskOp::SetModified { .. }
            | DiskOp::Sync { .. }
            | DiskOp::SyncFileSystem { .. } => {}
        }
    }

    pub(super) fn complete(&mut self, token: Token, succeeded: bool) -> Operation {
        let operation = self.in_flight.remove(&token).unwrap_or(Operation::Other);
        if let (Operation::Open(file), false) = (operation, succeeded) {
            self.open.remove(&file);
        }
        operation
    }

    pub(super) fn opened(&mut self, operation: Operation, len: u64) {
        if let Operation::Open(file) = operation {
            self.open.entry(file).and_modify(|file| file.len = len);
        }
    }

    pub(super) fn written(&self, file: FileId, data: &Parts, keep_payloads: bool) -> Bytes {
        match self.open.get(&file).map(|file| file.kind) {
            Some(Kind::Public) => data.to_bytes(),
            Some(Kind::Segment) if keep_payloads => data.to_bytes(),
            Some(Kind::MetadataSegment) => metadata::redact(&data.to_bytes()),
            Some(Kind::Segment | Kind::ReadFully(_)) | None => Bytes::new(),
        }
    }

    /// Suffixes such as `.swap` and `.tmp` may follow the extension.
    fn kind(&self, dir: DirId, name: &str, file: FileId, keep_payloads: bool) -> Kind {
        if name.contains(".log") && self.metadata_dirs.contains(&dir) {
            Kind::MetadataSegment
        } else if name.contains(".log") || name.starts_with(TAIL_FILE_PREFIX) {
            Kind::Segment
        } else if name.contains(".checkpoint") {
            Kind::ReadFully(Source::Snapshot(file))
        } else if name.starts_with("trialog-frontier-") {
            Kind::ReadFully(Source::Frontier(file))
        } else if name.starts_with(journal::NAME_PREFIX) && name != journal_link::FILE {
            Kind::ReadFully(Source::Journal {
                file,
                keep_payloads,
            })
        } else {
            Kind::Public
        }
    }
}

impl Operation {
    pub(super) fn redact_read(
        self,
        bytes: &Bytes,
        keep_payloads: bool,
    ) -> (Bytes, Option<Fragment>) {
        let Operation::Read { file, position } = self else {
            return (zeros(bytes.len()), None);
        };
        let mut fragment = None;
        let redacted = match file.kind {
            Kind::Public => bytes.clone(),
            Kind::Segment if keep_payloads => bytes.clone(),
            // The log reads a segment's first timestamp without a job.
            Kind::Segment | Kind::MetadataSegment if position == 0 && bytes.len() <= HEADER_LEN => {
                let mut mask = Mask::new(bytes);
                mask.keep_first_header(bytes);
                mask.finish()
            }
            Kind::Segment => zeros(bytes.len()),
            Kind::MetadataSegment => metadata::redact(bytes),
            // A running node reads back the salts of its journal.
            Kind::ReadFully(Source::Journal { .. }) if bytes.len() == journal::PROBE_LEN => {
                journal::redact_probe(bytes)
            }
            Kind::ReadFully(source) => {
                fragment = Some(Fragment {
                    source,
                    position,
                    file_len: file.len,
                    content: bytes.clone(),
                    range: 0..bytes.len(),
                });
                zeros(bytes.len())
            }
        };
        (redacted, fragment)
    }
}
