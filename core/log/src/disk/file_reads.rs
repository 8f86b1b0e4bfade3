//! Reads small files or parts of them, in bounded chunks.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use trialog_base::io::{Cx, DiskDone, DiskError, DiskOp, Name};
use trialog_wire::ids::FileId;

use super::operations::Operations;
use super::step::Folder;
use super::waiter::{DiskResult, FileUse, Waiter};

/// Bytes per read or write of a small file.
pub(super) const CHUNK: u32 = 1 << 20;

/// The contents of a file, or `Ok(None)` if it does not exist.
pub type FileResult = Result<Option<Bytes>, FileError>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileError {
    Disk(DiskError),
    /// Holds the size of the file.
    TooLarge(u64),
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FileError::Disk(error) => error.fmt(f),
            FileError::TooLarge(len) => write!(f, "the file is too large ({len} bytes)"),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct FileReads(BTreeMap<u64, FileRead>);

#[derive(Clone, Debug)]
struct FileRead {
    dir: usize,
    file: FileId,
    part: Range<u64>,
    /// The bytes that the file has in `part`. Known once the file is open.
    len: Option<u64>,
    content: BytesMut,
    purpose: FileUse,
}

impl FileReads {
    pub(super) fn start(
        &mut self,
        cx: &mut Cx<'_>,
        ops: &mut Operations,
        folder: Folder,
        name: Name,
        part: Range<u64>,
        purpose: FileUse,
    ) {
        let (id, file) = (ops.new_id(), ops.new_file());
        ops.issue_using(cx, purpose.log(), Waiter::File(id), folder.open(name, file));
        let read = FileRead {
            dir: folder.dir,
            file,
            part,
            len: None,
            content: BytesMut::new(),
            purpose,
        };
        self.0.insert(id, read);
    }

    pub(super) fn on_disk(
        &mut self,
        cx: &mut Cx<'_>,
        ops: &mut Operations,
        id: u64,
        result: DiskResult,
        len_max: u64,
    ) -> Option<(usize, FileUse, FileResult)> {
        let read = self.0.get_mut(&id)?;
        let Some(result) = read.absorb(result, len_max) else {
            let at = read.part.start + read.content.len() as u64;
            let op = DiskOp::Read {
                file: read.file,
                at,
                len: (read.part.end - at).min(CHUNK.into()) as u32,
                is_direct: false,
            };
            ops.issue_using(cx, read.purpose.log(), Waiter::File(id), op);
            return None;
        };
        let read = self.0.remove(&id)?;
        if read.len.is_some() {
            ops.close(cx, read.file);
        }
        Some((read.dir, read.purpose, result))
    }
}

impl FileRead {
    /// Returns `None` if there is more to read.
    fn absorb(&mut self, result: DiskResult, len_max: u64) -> Option<FileResult> {
        match result {
            Ok(DiskDone::Opened { len }) => {
                let len = len.min(self.part.end).saturating_sub(self.part.start);
                self.len = Some(len);
                if len > len_max {
                    return Some(Err(FileError::TooLarge(len)));
                }
            }
            // The file has shrunk since it was opened.
            Ok(DiskDone::Read(chunk)) if chunk.is_empty() => {
                self.len = Some(self.content.len() as u64)
            }
            Ok(DiskDone::Read(chunk)) => self.content.extend_from_slice(&chunk),
            Ok(_) => return Some(Err(FileError::Disk(DiskError::Failed))),
            Err(DiskError::NotFound) => return Some(Ok(None)),
            Err(error) => return Some(Err(FileError::Disk(error))),
        }
        (self.content.len() as u64 >= self.len?).then(|| Ok(Some(self.content.split().freeze())))
    }
}
