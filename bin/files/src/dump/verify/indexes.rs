//! Compares the indexes of a segment with its batches, in one pass over both. Reports the first fault of each file.

use std::io;
use std::path::PathBuf;

use trialog_log::format::transaction_index::Aborted;
use trialog_wire::ids::Offset;
use trialog_wire::wire::batch::{BatchHeader, NO_TIMESTAMP};

use super::report::{Kind, Report};
use crate::dump::files::Listing;
use crate::dump::indexes::{Entry, Index, OffsetEntry, TimeEntry};

/// How a control batch ends a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Abort {
    /// The log has records of the aborted transaction, so the index must list it.
    WithRecords,
    Empty,
}

pub struct Indexes {
    offsets: Cursor<OffsetEntry>,
    times: Cursor<TimeEntry>,
    aborted: Cursor<Aborted>,
    /// The offset after the previous batch.
    end: Offset,
    max_timestamp: i64,
}

impl Indexes {
    pub fn open(log: &Listing, base: Offset) -> Indexes {
        Indexes {
            offsets: Cursor::open(log, base, true),
            times: Cursor::open(log, base, true),
            aborted: Cursor::open(log, base, false),
            end: base,
            max_timestamp: NO_TIMESTAMP,
        }
    }

    pub fn batch(&mut self, position: u64, header: &BatchHeader, abort: Option<Abort>) {
        let (end, last) = (self.end, header.last_offset());
        self.end = header.next_offset();
        // Older Kafka releases index the last offset of an append at its first batch, so an entry may name a later offset.
        while let Some(entry) = self.offsets.next.filter(|entry| entry.position <= position) {
            let previous = self.offsets.previous;
            let is_valid = entry.position == position
                && entry.offset >= end
                && previous.is_none_or(|previous| previous.offset < entry.offset);
            self.offsets.advance_if(is_valid, || {
                format!(
                    "the entry maps offset {} to byte {} of the segment, \
                     which does not match its batches",
                    entry.offset, entry.position
                )
            });
        }
        self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
        let max = self.max_timestamp;
        while let Some(entry) = self.times.next.filter(|entry| entry.offset <= last) {
            self.times.advance_if(entry.timestamp == max, || {
                format!(
                    "the entry has timestamp {} for offset {}, \
                     but the greatest timestamp up to there is {max}",
                    entry.timestamp, entry.offset
                )
            });
        }
        // The node trusts a well-formed transaction index, so a wrong one is corruption.
        if let Some(entry) = self.aborted.next.filter(|entry| entry.last <= last) {
            let is_valid =
                abort.is_some() && (entry.last, entry.producer) == (last, header.producer_id);
            match is_valid {
                true => self.aborted.advance(),
                false => self.aborted.fail_as(
                    Kind::Corruption,
                    format!(
                        "the segment has no abort marker of producer {} at offset {}",
                        entry.producer, entry.last
                    ),
                ),
            }
        } else if abort == Some(Abort::WithRecords) {
            self.aborted.fail_as(Kind::Corruption, format!(
                "the transaction that was aborted at offset {last} is missing, so read_committed consumers would see its records"
            ));
        }
    }

    pub fn finish(mut self, is_active: bool, report: &mut Report<'_>) {
        if let Some(last) = self.offsets.previous.filter(|last| last.offset >= self.end) {
            self.offsets.fail(format!(
                "the last entry has offset {}, which is not in the segment",
                last.offset
            ));
        }
        let indexed = self
            .times
            .previous
            .map_or(NO_TIMESTAMP, |entry| entry.timestamp);
        // The last entry is added when the segment is closed. Kafka 4.4.0 can exit after its clean shutdown marker without closing the
        // metadata log, whose indexes then keep their preallocated size.
        let is_open = is_active
            && self
                .times
                .index
                .as_ref()
                .is_some_and(|index| index.is_preallocated);
        if !is_open && self.times.next.is_none() && indexed < self.max_timestamp {
            self.times.fail(format!(
                "the segment's greatest timestamp, {}, is missing",
                self.max_timestamp
            ));
        }
        self.offsets.finish(report);
        self.times.finish(report);
        self.aborted.finish(report);
    }
}

struct Cursor<E> {
    path: PathBuf,
    index: Option<Index<E>>,
    previous: Option<E>,
    /// The first entry that no batch has confirmed yet.
    next: Option<E>,
    fault: Option<(Kind, u64, String)>,
}

impl<E: Entry> Cursor<E> {
    fn open(log: &Listing, base: Offset, is_required: bool) -> Cursor<E> {
        let path = log.file(base, E::SUFFIX);
        let (index, fault) = match Index::open(&path, base) {
            Ok(index) => (Some(index), None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (
                None,
                is_required.then(|| (Kind::Index, 0, "the file is missing".to_owned())),
            ),
            Err(error) => (None, Some((Kind::Unreadable, 0, error.to_string()))),
        };
        let mut cursor = Cursor {
            path,
            index,
            previous: None,
            next: None,
            fault,
        };
        cursor.advance();
        cursor
    }

    fn advance_if(&mut self, is_valid: bool, message: impl FnOnce() -> String) {
        match is_valid {
            true => self.advance(),
            false => self.fail(message()),
        }
    }

    fn advance(&mut self) {
        self.previous = self.next.take();
        match self.index.as_mut().map(Index::next_entry) {
            Some(Ok(entry)) => self.next = entry,
            Some(Err(cause)) => self.fail(cause),
            None => {}
        }
    }

    fn fail(&mut self, message: String) {
        self.fail_as(Kind::Index, message);
    }

    fn fail_as(&mut self, kind: Kind, message: String) {
        let position = self.index.take().map_or(0, |index| index.position);
        self.fault.get_or_insert((kind, position, message));
        self.next = None;
    }

    fn finish(mut self, report: &mut Report<'_>) {
        if self.next.is_some() {
            self.fail("the entry points past the last batch of the segment".to_owned());
        }
        if let Some((kind, position, message)) = self.fault {
            report.fault(kind, &self.path, position, &message);
        }
    }
}
