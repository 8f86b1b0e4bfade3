//! Opens a stray and lists its files.

use trialog_base::io::{Cx, DiskDone, DiskError, DiskOp, DiskPriority, Entry, Name};
use trialog_base::time::WallMs;
use trialog_wire::ids::Offset;

use super::types::Stray;
use crate::disk::{DiskResult, Folder, Io, StrayOp, Waiter};
use crate::format::names::{LOG, SWAP, TAIL_FILE_PREFIX, parse_file_name};

/// Ends the name of a tail file that is being written.
pub(super) const TEMPORARY: &str = ".tmp";

#[derive(Clone, Debug)]
pub(in crate::store) struct Listing {
    pub folder: Folder,
    /// The name under which the stray is opened.
    pub name: Name,
    /// No directory has that name.
    pub is_missing: bool,
    op: StrayOp,
    is_open: bool,
    listed: Listed,
}

#[derive(Clone, Debug, Default)]
pub(in crate::store) struct Listed {
    /// The bytes of all files.
    pub bytes: u64,
    /// Oldest first.
    pub segments: Vec<SegmentFile>,
    pub tail_files: Vec<Name>,
    /// It has a tail file, or a directory that the broker did not create.
    pub has_other_records: bool,
}

#[derive(Clone, Debug)]
pub(in crate::store) struct SegmentFile {
    pub name: Name,
    pub base: Offset,
    pub len: u64,
    pub modified: Option<WallMs>,
    /// An interrupted compaction has left it. It may overlap others, or have replaced them.
    pub is_swap: bool,
}

impl Listing {
    pub fn start(cx: &mut Cx<'_>, io: &mut Io, stray: &Stray, op: StrayOp) -> Listing {
        let listing = Listing {
            folder: io.new_folder(stray.dir),
            name: stray.name.clone(),
            is_missing: false,
            op,
            is_open: false,
            listed: Listed::default(),
        };
        listing.issue(cx, io, listing.folder.open_as(stray.name.clone()));
        listing
    }

    /// Issues an operation of the listing's owner. A repair may wait for it, so it is not background work.
    pub fn issue(&self, cx: &mut Cx<'_>, io: &mut Io, op: DiskOp) {
        let waiter = Waiter::Stray(self.op);
        io.ops.issue_as(cx, DiskPriority::Bulk, None, waiter, op);
    }

    /// `None` while another operation is in flight.
    pub fn on_disk(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        result: DiskResult,
    ) -> Option<Result<Listed, DiskError>> {
        let after = match result {
            Err(error) => {
                self.is_missing = error == DiskError::NotFound;
                return Some(Err(error));
            }
            Ok(DiskDone::Listed { entries, more }) => {
                let last = entries.last().map(|entry| entry.name.clone());
                entries.into_iter().for_each(|entry| self.listed.add(entry));
                if !more || last.is_none() {
                    return Some(Ok(std::mem::take(&mut self.listed)));
                }
                last
            }
            Ok(_) => {
                self.is_open = true;
                None
            }
        };
        if !io.is_running(self.folder.dir) {
            return Some(Err(DiskError::Failed));
        }
        self.issue(cx, io, self.folder.list(after));
        None
    }

    pub fn close(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if std::mem::take(&mut self.is_open) {
            io.ops.detach(cx, self.folder.close());
        }
    }
}

impl Listed {
    fn add(&mut self, entry: Entry) {
        self.bytes = self.bytes.saturating_add(entry.len);
        let text = entry.name.as_str();
        if entry.dir {
            self.has_other_records = true;
        } else if text.starts_with(TAIL_FILE_PREFIX) && !text.ends_with(TEMPORARY) {
            self.has_other_records = true;
            self.tail_files.push(entry.name);
        } else if let Some((base, suffix)) = parse_file_name(text)
            && let Some(stage @ ("" | SWAP)) = suffix.strip_prefix(LOG)
        {
            self.segments.push(SegmentFile {
                base,
                len: entry.len,
                modified: entry.modified,
                is_swap: stage == SWAP,
                name: entry.name,
            });
        }
    }
}
