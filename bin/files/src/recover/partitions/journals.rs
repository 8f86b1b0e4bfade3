//! Collects all that the journal files still hold of some logs. Unlike a start, it also takes the
//! records behind a defect, and the batches that were already synced to segments that are now lost.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_log::format::LogKey;
use trialog_log::format::journal;
use trialog_log::format::journal_marker::JournalId;
use trialog_terminal::exit::Failure;
use trialog_wire::ids::Offset;
use trialog_wire::wire::batch::{self, BatchView};

use crate::dump::files::{self, unreadable};
use crate::dump::journal::is_intact;
use crate::dump::log_dir::LogDir;

/// Covers the earlier uses of a file whose journal is known only by the salt of a later use.
const EARLIER_USES_MAX: u64 = 1 << 32;

pub struct Journals {
    logs: BTreeMap<LogKey, Journaled>,
}

/// The journals' part of one log since its last truncation that they know.
#[derive(Default)]
pub struct Journaled {
    pub truncations: u32,
    /// The records below this offset were durable.
    pub durable: Offset,
    /// The intact batches by their base offsets.
    pub batches: BTreeMap<Offset, BatchView>,
}

impl Journals {
    pub fn read(dirs: &[LogDir], keys: &BTreeSet<LogKey>) -> Result<Journals, Failure> {
        let logs = keys.iter().map(|key| (*key, Journaled::default()));
        let mut journals = Journals {
            logs: logs.collect(),
        };
        // A clean shutdown makes the journal obsolete.
        for dir in dirs.iter().filter(|dir| !dir.is_clean && !keys.is_empty()) {
            let listed = dir.journal.check.manifest.journals.iter();
            let salts = dir.journal.salts().into_iter();
            let found = salts.map(|salt| JournalId(salt.wrapping_sub(EARLIER_USES_MAX)));
            let ids = Vec::from_iter(listed.map(|journal| journal.id).chain(found));
            let is_known = |salt| ids.iter().any(|id| id.use_of(salt).is_some());
            for path in dir.journal.files.values() {
                let content = files::read(path).map_err(|error| unreadable(path, &error))?;
                for record in journal::salvage(&content, is_known) {
                    journals.add(&record, &content);
                }
            }
        }
        Ok(journals)
    }

    /// `key` must be one of those that were read.
    pub fn of(&self, key: LogKey) -> &Journaled {
        &self.logs[&key]
    }

    fn add(&mut self, record: &journal::Record, content: &Bytes) {
        for mark in &record.table.marks {
            if let Some(log) = self.current(mark) {
                log.durable = log.durable.max(mark.end);
            }
        }
        for (entry, range) in record.entries() {
            let Some(log) = self.current(&entry.log) else {
                continue;
            };
            log.durable = log.durable.max(entry.start);
            // A copy, so that the other files' contents do not stay in memory.
            let batches = Bytes::copy_from_slice(content.get(range).unwrap_or_default());
            if is_intact(entry, &batches) {
                log.durable = log.durable.max(entry.log.end);
                let views = batch::batches(&batches).map_while(Result::ok);
                (log.batches).extend(views.map(|view| (view.header.base_offset, view)));
            }
        }
    }

    /// The log of a mark or entry, unless a later truncation has voided that.
    fn current(&mut self, end: &journal::LogEnd) -> Option<&mut Journaled> {
        let log = self.logs.get_mut(&end.key)?;
        if end.truncations > log.truncations {
            *log = Journaled {
                truncations: end.truncations,
                ..Journaled::default()
            };
        }
        (end.truncations == log.truncations).then_some(log)
    }
}
