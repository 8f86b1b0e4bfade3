//! The ring of a log directory's journal files.
//!
//! A file is *spare*, then *current*, then *full*. Once the segments have its batches, it gets a new header and is spare again. The ring
//! grows on demand, up to the journal's capacity. While rounds are small, a new file is filled with zeros first, so that they
//! allocate no blocks.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use trialog_base::io::{Cx, Name};
use trialog_base::rng::Purpose;
use trialog_wire::ids::FileId;

use crate::disk::{DirectoryPlan, Folder, Io, Stage, Step};
use crate::format::journal;
use crate::format::names::name;
use crate::instrumentation::Mark;

/// The size of one write of zeros. A round may have to wait for it.
const ZEROS_BYTES: usize = 256 << 10;
/// Rounds of this average size gain less from the zeros than those cost.
const LARGE_ROUND_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug)]
pub struct JournalFiles {
    root: Folder,
    /// The number of the first file since startup.
    incarnation: u64,
    last_number: u64,
    pub(super) current: Option<JournalFile>,
    /// The oldest first.
    full: VecDeque<JournalFile>,
    /// The sum of the lengths of `full`.
    full_bytes: u64,
    /// The files whose header is being written, by number.
    preparing: BTreeMap<u64, JournalFile>,
    spare: VecDeque<JournalFile>,
    /// The ring needs another file, but the disk is full.
    is_overflowing: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct JournalFile {
    number: u64,
    pub(super) file: FileId,
    pub(super) salt: u64,
    /// The position of the next record.
    pub(super) position: u64,
    /// The number of records in this use.
    records: u64,
    /// The highest position of all uses. A file grows with its last record, and while no spare file is ready.
    len: u64,
}

impl JournalFile {
    pub(super) fn add_record(&mut self, len: u64) {
        self.position += len;
        self.records += 1;
        self.len = self.len.max(self.position);
    }
}

impl JournalFiles {
    pub(super) fn new(root: Folder) -> JournalFiles {
        JournalFiles {
            root,
            incarnation: 0,
            last_number: 0,
            current: None,
            full: VecDeque::new(),
            full_bytes: 0,
            preparing: BTreeMap::new(),
            spare: VecDeque::new(),
            is_overflowing: false,
        }
    }

    /// The stages that create the first file, with a number above `inherited`. It is not filled with zeros, which would delay startup.
    pub(super) fn create_first(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        inherited: u64,
    ) -> Vec<Stage> {
        (self.last_number, self.incarnation) = (inherited, inherited + 1);
        self.create(cx, io, 0)
    }

    pub(super) fn use_first(&mut self) {
        self.current = self.preparing.remove(&self.incarnation);
    }

    fn create(&mut self, cx: &mut Cx<'_>, io: &mut Io, zeroed_len: usize) -> Vec<Stage> {
        self.last_number += 1;
        let (number, file, block) = (
            self.last_number,
            io.ops.new_file(),
            io.config.journal_block(),
        );
        let mut stages = vec![
            vec![self.root.create(file_name(number), file)],
            self.write_header(cx, io, number, file, 0),
        ];
        let end = zeroed_len.next_multiple_of(block);
        let zeros = Bytes::from(vec![0; end.min(ZEROS_BYTES)]);
        for at in (journal::header_len(block)..end).step_by(ZEROS_BYTES) {
            stages.push(vec![Step::write_synced(
                file,
                at as u64,
                zeros.slice(..ZEROS_BYTES.min(end - at)),
            )]);
        }
        stages.push(self.root.sync(cx.mutants));
        stages
    }

    /// The stage that starts a new use of a file, which voids its records.
    fn write_header(
        &mut self,
        cx: &Cx<'_>,
        io: &mut Io,
        number: u64,
        file: FileId,
        len: u64,
    ) -> Stage {
        let salt =
            u128::from_be_bytes(cx.rng.bits(Purpose::JournalSalt, number, io.ops.new_id())) as u64;
        let header = journal::encode_header(self.incarnation, salt, io.config.journal_block());
        let position = header.len() as u64;
        self.preparing.insert(
            number,
            JournalFile {
                number,
                file,
                salt,
                position,
                records: 0,
                len,
            },
        );
        vec![Step::write_synced(file, 0, header)]
    }

    /// A file finds no space only during shutdown, which removes it.
    pub fn on_prepared(&mut self, number: u64, succeeded: bool) {
        self.spare
            .extend(self.preparing.remove(&number).filter(|_| succeeded));
    }

    pub(super) fn is_preparing(&self) -> bool {
        self.current.is_some() && !self.preparing.is_empty()
    }

    /// Whether the journal may take more batches. It always takes marks.
    pub(super) fn has_space(&self, io: &Io) -> bool {
        self.current
            .is_some_and(|current| self.full_bytes + current.position < io.journal_bytes())
    }

    pub(super) fn is_overflowing(&self) -> bool {
        self.is_overflowing
    }

    /// The number of full files, and their size.
    pub(super) fn full(&self) -> (usize, u64) {
        (self.full.len(), self.full_bytes)
    }

    /// Call between rounds. Switches to a spare file if the current one is full, and creates one in time.
    pub(super) fn advance(&mut self, cx: &mut Cx<'_>, io: &mut Io, has_disk_space: bool) {
        let Some(current) = &mut self.current else {
            return;
        };
        let file_bytes = io.config.journal_file_bytes;
        // A file that has grown is used nearly to its end. The margin keeps it from growing in every use.
        if current.position >= file_bytes.max(current.len.saturating_sub(file_bytes))
            && let Some(next) = self.spare.pop_front()
        {
            self.full_bytes += current.len;
            self.full.push_back(std::mem::replace(current, next));
            cx.out.mark(Mark::FrontierRotated);
        }
        let needs_spare =
            current.position > file_bytes / 4 && self.spare.is_empty() && self.preparing.is_empty();
        self.is_overflowing = needs_spare && !has_disk_space;
        // Even a full disk gets a second file. With only one, the marks would use up the reserve.
        let may_grow = self.full.is_empty()
            || (has_disk_space && self.full_bytes + file_bytes < io.journal_bytes());
        if needs_spare && may_grow && !io.stopping {
            let has_small_rounds = current.position < current.records * LARGE_ROUND_BYTES;
            let stages = self.create(
                cx,
                io,
                if has_disk_space && has_small_rounds {
                    file_bytes as usize
                } else {
                    0
                },
            );
            io.run_for_directory(
                cx,
                self.root.dir,
                stages,
                DirectoryPlan::JournalFileReady(self.last_number),
            );
        }
    }

    /// Makes the oldest `count` full files spare. Recovery must not need them any more.
    pub(super) fn recycle(&mut self, cx: &mut Cx<'_>, io: &mut Io, count: usize) {
        for old in Vec::from_iter(self.full.drain(..count)) {
            self.full_bytes -= old.len;
            let stage = self.write_header(cx, io, old.number, old.file, old.len);
            io.run_for_directory(
                cx,
                self.root.dir,
                [stage],
                DirectoryPlan::JournalFileReady(old.number),
            );
            cx.out.mark(Mark::JournalFileRecycled);
        }
    }

    /// The stages that close and unlink all files.
    pub(super) fn remove_all(&mut self) -> [Stage; 2] {
        let open = self
            .full
            .drain(..)
            .chain(self.spare.drain(..))
            .chain(self.current.take());
        [
            open.map(|open| Step::close(open.file)).collect(),
            self.root
                .unlink_all((self.incarnation..=self.last_number).map(file_name)),
        ]
    }
}

pub(super) fn file_name(number: u64) -> Name {
    name(journal::name(number))
}
