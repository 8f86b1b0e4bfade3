//! The ring of a log directory's journal files.
//!
//! A file is *spare*, then *current*, then *full*. Once the segments have its batches, it gets a new header and is spare again. The ring
//! grows on demand, up to the journal's capacity, and gives back the spare files that it no longer needs. While rounds are small, a new
//! file is filled with zeros first, so that they allocate no blocks.
//!
//! The [manifest](super::manifest) brackets each use. For example, file 3 is created with its full
//! length, is then listed, and only then takes batches. To give it back, the ring first waits for a
//! manifest without it. So after any crash a listed file exists, and one that is missing or short
//! was damaged. Batches never go beyond the listed length: a file that lost such a tail would look
//! like one that had never grown.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use trialog_base::collect::map_of;
use trialog_base::io::{Cx, DiskOp, Name};
use trialog_base::rng::Purpose;
use trialog_base::{invariant, mutate};
use trialog_wire::ids::{FileId, Lsn};

use super::discard::{Discard, Permit};
use crate::disk::{DirectoryPlan, Folder, Io, Stage, Step};
use crate::format::journal;
use crate::format::journal_marker::JournalId;
use crate::format::manifest::{ListedFile, ListedJournal};
use crate::format::names::name;
use crate::instrumentation::{Mark, Mutant};

/// The size of one write of zeros. A round may have to wait for it.
const ZEROS_BYTES: usize = 256 << 10;
/// Rounds of this average size gain less from the zeros than those cost.
const LARGE_ROUND_BYTES: u64 = 64 << 10;
/// The ring gives back the spare files that it has not needed for this many calls of
/// [`JournalFiles::shrink`].
const SHRINK_PERIOD: u8 = 10;
/// A new file needs several syncs, which on a busy disk take longer than a load needs to fill one.
/// So the ring keeps a file ready for every two full ones, up to this many.
const FILES_AHEAD_MAX: usize = 16;
/// A file that has grown to this many times the normal size is given back too.
const OVERSIZE_FACTOR: u64 = 3;

#[derive(Clone, Debug)]
pub struct JournalFiles {
    root: Folder,
    pub(super) id: JournalId,
    /// The number of headers that were written.
    uses: u64,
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
    /// Files without needed records. They are removed once a manifest omits them.
    discarded: Vec<JournalFile>,
    /// The manifest needs a write.
    has_changed: bool,
    /// The ring needs another file, but the disk is full.
    is_overflowing: bool,
    /// The calls of `shrink` in this period, and the fewest spare files during it.
    period: (u8, usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct JournalFile {
    pub(super) number: u64,
    pub(super) file: FileId,
    pub(super) salt: u64,
    /// The position of the next record.
    pub(super) position: u64,
    /// The position of the last record in this use.
    pub(super) last_record: Option<u64>,
    last_round: Lsn,
    /// The number of records in this use.
    records: u64,
    /// Its durable length. Records without batches extend a file while no spare one is ready.
    pub(super) len: u64,
    /// Its length in a durable manifest that has it with this salt.
    pub(super) listed_len: Option<u64>,
    outcome: Outcome,
}

/// What happens to a file once the segments have its batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Reuse,
    /// It is too large, and is given back.
    Discard,
    /// Another process has damaged it. It takes no more batches, and is removed.
    Replace,
}

impl JournalFile {
    pub(super) fn add_record(&mut self, round: Lsn, len: u64) {
        self.last_record = Some(self.position);
        self.last_round = round;
        self.position += len;
        self.records += 1;
        self.len = self.len.max(self.position);
    }
}

impl JournalFiles {
    pub(super) fn new(root: Folder) -> JournalFiles {
        JournalFiles {
            root,
            id: JournalId::default(),
            uses: 0,
            incarnation: 0,
            last_number: 0,
            current: None,
            full: VecDeque::new(),
            full_bytes: 0,
            preparing: BTreeMap::new(),
            spare: VecDeque::new(),
            discarded: Vec::new(),
            has_changed: false,
            is_overflowing: false,
            period: (0, 0),
        }
    }

    /// The stages that create the first file, with a number above `inherited`. It is not filled with zeros, which would delay startup.
    pub(super) fn create_first(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        inherited: u64,
    ) -> Vec<Stage> {
        self.last_number = inherited;
        self.incarnation = inherited + 1;
        let key = self.incarnation ^ cx.now.wall.0.unsigned_abs() << 16;
        let random = cx.rng.bits(Purpose::JournalSalt, key, io.ops.new_id());
        self.id = JournalId(u128::from_be_bytes(random) as u64);
        self.create(cx, io, Fill::Sparse)
    }

    pub(super) fn use_first(&mut self) {
        self.current = self.preparing.remove(&self.incarnation);
    }

    fn create(&mut self, cx: &mut Cx<'_>, io: &mut Io, fill: Fill) -> Vec<Stage> {
        self.last_number += 1;
        let (number, file) = (self.last_number, io.ops.new_file());
        let block = io.config.journal_block();
        let len = io.space(self.root.dir).journal_file_bytes;
        let len = len.next_multiple_of(block as u64);
        let header = self.start_use(io, number, file, len);
        let mut stages = vec![vec![self.root.create(file_name(number), file)]];
        match fill {
            Fill::Sparse => stages.extend([
                vec![Step::new(DiskOp::Truncate { file, len })],
                vec![Step::write(file, 0, header)],
                vec![self.root.sync_files(vec![file])],
            ]),
            Fill::Zeros => {
                stages.push(vec![Step::write_synced(file, 0, header)]);
                let end = len as usize;
                let zeros = Bytes::from(vec![0; end.min(ZEROS_BYTES)]);
                for at in (journal::header_len(block)..end).step_by(ZEROS_BYTES) {
                    let zeros = zeros.slice(..ZEROS_BYTES.min(end - at));
                    stages.push(vec![Step::write_synced(file, at as u64, zeros)]);
                }
            }
        }
        stages.push(self.root.sync(cx.mutants));
        stages
    }

    /// Returns the header that starts a new use of a file, which voids its records.
    fn start_use(&mut self, io: &Io, number: u64, file: FileId, len: u64) -> Vec<u8> {
        let salt = self.id.salt(self.uses);
        self.uses += 1;
        let header = journal::encode_header(self.incarnation, salt, io.config.journal_block());
        self.preparing.insert(
            number,
            JournalFile {
                number,
                file,
                salt,
                position: header.len() as u64,
                last_record: None,
                last_round: Lsn(0),
                records: 0,
                len,
                listed_len: None,
                outcome: Outcome::Reuse,
            },
        );
        header
    }

    /// A file finds no space only during shutdown, which removes it.
    pub fn on_prepared(&mut self, number: u64, succeeded: bool) {
        self.spare
            .extend(self.preparing.remove(&number).filter(|_| succeeded));
        // While enough files are ready, those of a cycle share one manifest.
        let ready = self.spare.iter().filter(|file| file.listed_len.is_some());
        self.has_changed |= self.preparing.is_empty() || ready.count() < FILES_AHEAD_MAX;
    }

    pub(super) fn is_preparing(&self) -> bool {
        self.current.is_some() && !self.preparing.is_empty()
    }

    /// The greatest length of the next record, if it has batches. The journal always takes marks.
    pub(super) fn record_limit(&self, io: &Io) -> u64 {
        let current = self.current.filter(|current| {
            current.outcome != Outcome::Replace
                && self.full_bytes + current.position < io.space(self.root.dir).journal_bytes
        });
        let limit = current.and_then(|file| file.listed_len?.checked_sub(file.position));
        limit.unwrap_or(0)
    }

    /// A file with less space than this is full, so that a log's batches seldom find too little.
    pub(super) fn margin(&self, io: &Io) -> u64 {
        let record = io.config.journal_bypass_bytes + 2 * io.config.journal_block() as u64;
        record.min(io.space(self.root.dir).journal_file_bytes / 4)
    }

    /// Whether the full files are to be freed before the timer expires.
    pub(super) fn needs_writeback(&self, io: &Io) -> bool {
        self.is_writeback_urgent(io) || self.full_bytes >= io.space(self.root.dir).journal_bytes / 2
    }

    /// Whether they must be freed as fast as the disk allows.
    pub(super) fn is_writeback_urgent(&self, io: &Io) -> bool {
        !self.full.is_empty()
            && (self.is_overflowing
                || self.full_bytes >= io.space(self.root.dir).journal_bytes / 4 * 3
                || self
                    .full
                    .iter()
                    .any(|file| file.outcome == Outcome::Replace))
    }

    pub(super) fn full_files(&self) -> usize {
        self.full.len()
    }

    /// The files that have or may get records.
    pub(super) fn in_use(&self) -> impl Iterator<Item = JournalFile> {
        let files = self.full.iter().chain(&self.current).chain(&self.spare);
        files.copied()
    }

    /// Whether the current file is to be given up before it is full.
    pub(super) fn must_switch(&self) -> bool {
        self.current
            .is_some_and(|file| file.outcome != Outcome::Reuse)
    }

    /// Whether the ring has files to give back or to replace.
    pub(super) fn has_surplus(&self) -> bool {
        self.spare.len() > 1 || self.must_switch()
    }

    /// Whether a damaged file is still listed.
    pub(super) fn has_damage(&self) -> bool {
        let mut files = self.in_use().chain(self.discarded.iter().copied());
        files.any(|file| file.outcome == Outcome::Replace)
    }

    /// Call between rounds. Switches to a spare file if the current one is full, and creates one in time.
    pub(super) fn advance(&mut self, cx: &mut Cx<'_>, io: &mut Io, has_disk_space: bool) {
        let margin = self.margin(io);
        let Some(current) = &mut self.current else {
            return;
        };
        let space = io.space(self.root.dir);
        let file_bytes = space.journal_file_bytes;
        let is_full = current.position + margin > current.len;
        if (is_full || current.outcome != Outcome::Reuse)
            && let Some(next) = self.spare.pop_front_if(|next| next.listed_len.is_some())
        {
            self.full_bytes += current.len;
            self.full.push_back(std::mem::replace(current, next));
            let surplus = (self.spare.len() + 1).saturating_sub(files_ahead(self.full.len()));
            self.period.1 = self.period.1.min(surplus);
            cx.out.mark(Mark::FrontierRotated);
        }
        let ahead = self.spare.len() + self.preparing.len();
        let is_used = current.position > file_bytes / 4 || current.outcome != Outcome::Reuse;
        self.is_overflowing = is_used && ahead == 0 && !has_disk_space;
        // Even a full disk gets a second file. With only one, the marks would use up the reserve.
        let bytes = self.full_bytes + (1 + ahead as u64) * file_bytes;
        let may_grow = self.full.is_empty() || (has_disk_space && bytes < space.journal_bytes);
        if is_used
            && ahead < files_ahead(self.full.len())
            && may_grow
            && io.is_running(self.root.dir)
        {
            let has_small_rounds = current.position < current.records * LARGE_ROUND_BYTES;
            let fill = if has_disk_space && has_small_rounds && current.outcome == Outcome::Reuse {
                Fill::Zeros
            } else {
                Fill::Sparse
            };
            let stages = self.create(cx, io, fill);
            let plan = DirectoryPlan::JournalFileReady(self.last_number);
            io.run_for_directory(cx, self.root.dir, stages, plan);
        }
    }

    /// Frees the full files of the permit. Recovery must need no record up to round `synced`.
    pub(super) fn recycle(&mut self, cx: &mut Cx<'_>, io: &mut Io, synced: Lsn, permit: Permit) {
        let Discard::FullFiles { count, .. } = permit.redeem() else {
            panic!("the permit is not for full journal files");
        };
        for old in Vec::from_iter(self.full.drain(..count)) {
            invariant!(
                cx.mutants,
                old.last_round <= synced,
                "{}: freeing journal file {} with round {}, but the segments have only round {}",
                io.path(self.root.dir),
                old.number,
                old.last_round.0,
                synced.0
            );
            self.full_bytes -= old.len;
            if old.outcome != Outcome::Reuse {
                self.discard(cx, io, old);
                continue;
            }
            let header = self.start_use(io, old.number, old.file, old.len);
            let stages = [vec![Step::write_synced(old.file, 0, header)]];
            let plan = DirectoryPlan::JournalFileReady(old.number);
            io.run_for_directory(cx, self.root.dir, stages, plan);
            cx.out.mark(Mark::JournalFileRecycled);
        }
    }

    /// Call each second. Gives back the spare files that the load has not needed lately, and at
    /// once those that no longer fit the disk. One stays.
    pub(super) fn shrink(&mut self, cx: &mut Cx<'_>, io: &mut Io, has_disk_space: bool) {
        let space = io.space(self.root.dir);
        self.period.0 += 1;
        let has_period_ended = self.period.0 >= SHRINK_PERIOD;
        let mut unneeded = if has_period_ended { self.period.1 } else { 0 };
        let mut bytes: u64 = self.in_use().map(|file| file.len).sum();
        while self.spare.len() > 1
            && (unneeded > 1
                || !has_disk_space
                || bytes > space.journal_bytes + space.journal_file_bytes)
            && let Some(file) = self.spare.pop_back()
        {
            unneeded = unneeded.saturating_sub(1);
            bytes -= file.len;
            self.discard(cx, io, file);
        }
        if has_period_ended {
            self.period = (0, self.spare.len());
            let is_oversize = |file: &mut JournalFile| {
                file.outcome == Outcome::Reuse
                    && file.len > OVERSIZE_FACTOR * space.journal_file_bytes
            };
            if let Some(file) = self.spare.pop_back_if(is_oversize) {
                self.discard(cx, io, file);
            }
            if let Some(current) = &mut self.current
                && is_oversize(current)
            {
                current.outcome = Outcome::Discard;
            }
        }
    }

    /// Gives up a file that another process has damaged. Returns false if that is known, or if the
    /// node itself has changed the file since it was `checked`.
    pub(super) fn replace(&mut self, cx: &mut Cx<'_>, io: &mut Io, checked: JournalFile) -> bool {
        let files = self.full.iter_mut().chain(&mut self.current);
        let mut files = files.chain(&mut self.spare);
        let Some(file) =
            files.find(|file| file.salt == checked.salt && file.outcome != Outcome::Replace)
        else {
            return false;
        };
        file.outcome = Outcome::Replace;
        let index = self.spare.iter().position(|file| file.salt == checked.salt);
        if let Some(file) = index.and_then(|index| self.spare.remove(index)) {
            self.discard(cx, io, file);
        }
        true
    }

    fn discard(&mut self, cx: &mut Cx<'_>, io: &mut Io, file: JournalFile) {
        mutate!(cx.mutants, Mutant::RemoveListedJournalFile
            => io.ops.detach(cx, self.root.unlink(file_name(file.number)).op));
        self.discarded.push(file);
        self.has_changed = true;
    }

    /// Has the manifest record how far the files are used.
    pub(super) fn note_progress(&mut self) {
        self.has_changed = true;
    }

    pub(super) fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// The journal's entry for a manifest that is written now.
    pub(super) fn start_listing(&mut self) -> ListedJournal {
        self.has_changed = false;
        let files = self.in_use().map(|file| ListedFile {
            number: file.number,
            salt: file.salt,
            len: file.len,
            end: file.position,
        });
        ListedJournal {
            id: self.id,
            numbers: self.incarnation..=self.last_number,
            files: files.collect(),
        }
    }

    /// A manifest with these files is durable. Removes the discarded files that it omits.
    pub(super) fn on_listed(&mut self, cx: &mut Cx<'_>, io: &mut Io, listed: &[ListedFile]) {
        let listed = map_of(listed.iter().map(|file| (file.number, file)));
        for file in self.current.iter_mut().chain(&mut self.spare) {
            if let Some(entry) = listed.get(&file.number).filter(|it| it.salt == file.salt) {
                file.listed_len = Some(entry.len);
            }
        }
        let is_omitted = |file: &mut JournalFile| !listed.contains_key(&file.number);
        for file in Vec::from_iter(self.discarded.extract_if(.., is_omitted)) {
            invariant!(
                cx.mutants,
                self.in_use().all(|used| used.number != file.number),
                "{}: removing journal file {} while it is in use",
                io.path(self.root.dir),
                file.number
            );
            io.ops.close(cx, file.file);
            let unlink = self.root.unlink(file_name(file.number));
            io.ops.detach(cx, unlink.op);
            cx.out.mark(Mark::JournalFileRemoved);
        }
    }

    /// The stages that close and unlink all files.
    pub(super) fn remove_all(&mut self, permit: Permit) -> [Stage; 2] {
        assert_eq!(permit.redeem(), Discard::Journal);
        let open = self
            .full
            .drain(..)
            .chain(self.spare.drain(..))
            .chain(self.discarded.drain(..))
            .chain(self.current.take());
        [
            open.map(|open| Step::close(open.file)).collect(),
            self.root
                .unlink_all((self.incarnation..=self.last_number).map(file_name)),
        ]
    }
}

/// How a new file gets its length.
#[derive(Clone, Copy)]
enum Fill {
    Sparse,
    Zeros,
}

/// The files to keep ready beside so many `full` ones.
fn files_ahead(full: usize) -> usize {
    (1 + full / 2).min(FILES_AHEAD_MAX)
}

pub(super) fn file_name(number: u64) -> Name {
    name(journal::name(number))
}
