//! Merges the [journal files](super::journal) of a log directory, in any order, into the state of each log.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ids::{Lsn, Offset};

use super::frontier::Mark;
use super::journal::{self, Defect, Entry, LogEnd};
use crate::LogKey;
use crate::instrumentation::Mutant;

const DISCONTINUED: &str = "its last record is corrupt";

/// The files that have been read so far.
#[derive(Clone, Debug, Default)]
pub struct JournalSummary {
    logs: BTreeMap<LogKey, LogState>,
    /// By number.
    found: BTreeMap<u64, FoundFile>,
    /// The files with records, by salt.
    files: BTreeMap<u64, FileRounds>,
    /// By incarnation. Only this round can be torn.
    last_rounds: BTreeMap<u64, Lsn>,
    /// The first file that a later release has written, and its defect.
    pub unreadable: Option<String>,
}

/// The extent and the damage of a file.
#[derive(Clone, Debug)]
pub struct FoundFile {
    /// `None` if it has no header.
    pub salt: Option<u64>,
    pub len: u64,
    /// The position after the last record that can be used.
    pub end: u64,
    pub defect: Option<String>,
}

#[derive(Clone, Copy, Debug)]
struct FileRounds {
    number: u64,
    incarnation: u64,
    previous_salt: u64,
    first: Lsn,
    last: Lsn,
}

/// The marks and entries of a log's latest incarnation and truncation count.
#[derive(Clone, Debug, Default)]
struct LogState {
    incarnation: u64,
    truncations: u32,
    synced: Option<Offset>,
    /// By end offset, which is above `synced`.
    entries: BTreeMap<Offset, (Lsn, Entry, Bytes)>,
}

/// The state of one log according to the journal.
#[derive(Clone, Debug, Default)]
pub struct JournaledLog {
    /// The incarnation whose files have this state.
    pub incarnation: u64,
    /// A log with a higher count has been truncated since, which voids the other fields.
    pub truncations: u32,
    /// The segments were synced up to this offset.
    pub synced: Option<Offset>,
    /// The records below this offset were durable, so a log that ends earlier has lost some.
    pub durable: Offset,
    /// The entries above `synced` with their unverified batches, in order.
    pub entries: Vec<(Entry, Bytes)>,
}

impl JournalSummary {
    /// Adds the journal file with this number, up to its first defect. The error describes that.
    pub fn add_file(
        &mut self,
        number: u64,
        content: &Bytes,
        mutants: &mut Mutants,
    ) -> Result<(), String> {
        let (file, defect) = journal::decode_prefix(content);
        let found = FoundFile {
            salt: (file.end > 0).then_some(file.salt),
            len: content.len() as u64,
            end: file.end,
            defect: defect.map(|defect| defect.to_string()),
        };
        self.found.insert(number, found);
        self.add_records(number, &file, content, mutants);
        let Some(defect) = defect else {
            return Ok(());
        };
        let message = format!("{}: {defect}", journal::name(number));
        if matches!(defect, Defect::Version(_)) {
            self.unreadable.get_or_insert_with(|| message.clone());
        }
        Err(message)
    }

    fn add_records(
        &mut self,
        number: u64,
        file: &journal::File,
        content: &Bytes,
        mutants: &mut Mutants,
    ) {
        let Some((first, last)) = file.records.first().zip(file.records.last()) else {
            return;
        };
        let rounds = FileRounds {
            number,
            incarnation: file.incarnation,
            previous_salt: first.table.previous_salt,
            first: first.table.round,
            last: last.table.round,
        };
        self.files.insert(file.salt, rounds);
        let last_round = self.last_rounds.entry(file.incarnation).or_default();
        *last_round = rounds.last.max(*last_round);
        for record in &file.records {
            for mark in &record.table.marks {
                mutate!(mutants, Mutant::ReplayOverCleanedSegment => {
                    let log = self.update(file.incarnation, *mark);
                    if log.truncations == mark.truncations {
                        log.synced = log.synced.max(Some(mark.end));
                    }
                    continue;
                });
                self.add_mark(file.incarnation, *mark);
            }
            for (entry, range) in record.entries() {
                let log = self.update(file.incarnation, entry.log);
                let is_unsynced = log.synced < Some(entry.log.end);
                mutate!(mutants, Mutant::ReplayOverCleanedSegment => let is_unsynced = true);
                if (log.incarnation, log.truncations) == (file.incarnation, entry.log.truncations)
                    && is_unsynced
                {
                    let batches = content
                        .get(range)
                        .map_or_else(Bytes::new, |batches| content.slice_ref(batches));
                    log.entries
                        .insert(entry.log.end, (record.table.round, *entry, batches));
                }
            }
        }
    }

    /// Adds the marks of the frontier files, which precede all incarnations of the journal.
    pub fn add_frontier(&mut self, marks: BTreeMap<LogKey, Mark>) {
        for (
            key,
            Mark {
                truncations, end, ..
            },
        ) in marks
        {
            self.add_mark(
                0,
                LogEnd {
                    key,
                    truncations,
                    end,
                },
            );
        }
    }

    fn add_mark(&mut self, incarnation: u64, mark: LogEnd) {
        let log = self.update(incarnation, mark);
        if log.truncations == mark.truncations {
            log.synced = log.synced.max(Some(mark.end));
            while let Some(entry) = log
                .entries
                .first_entry()
                .filter(|entry| *entry.key() <= mark.end)
            {
                entry.remove();
            }
        }
    }

    /// Both a recovery and a truncation sync the log, so a later incarnation or count makes the earlier entries obsolete.
    fn update(&mut self, incarnation: u64, end: LogEnd) -> &mut LogState {
        let log = self.logs.entry(end.key).or_default();
        if (incarnation, end.truncations) > (log.incarnation, log.truncations) {
            *log = LogState {
                incarnation,
                truncations: end.truncations,
                synced: log.synced.filter(|_| log.truncations == end.truncations),
                entries: BTreeMap::new(),
            };
        }
        log
    }

    /// All files by number. Call after the last one.
    pub fn found_files(&self) -> BTreeMap<u64, FoundFile> {
        let mut files = self.found.clone();
        for number in self.discontinued_files() {
            if let Some(file) = files.get_mut(&number) {
                file.defect.get_or_insert_with(|| DISCONTINUED.to_owned());
            }
        }
        files
    }

    fn discontinued_files(&self) -> impl Iterator<Item = u64> {
        self.files.values().filter_map(|file| {
            let previous = self.files.get(&file.previous_salt)?;
            (previous.last.0.saturating_add(1) < file.first.0).then_some(previous.number)
        })
    }

    /// The state of a log, if the journal mentions it.
    pub fn get(&self, key: LogKey) -> Option<JournaledLog> {
        let log = self.logs.get(&key)?;
        let last_round = self.last_rounds.get(&log.incarnation);
        let durable = log.entries.values().next_back().map(|(round, entry, _)| {
            match Some(round) < last_round {
                true => entry.log.end,
                false => entry.start,
            }
        });
        Some(JournaledLog {
            incarnation: log.incarnation,
            truncations: log.truncations,
            synced: log.synced,
            durable: durable.max(log.synced).unwrap_or_default(),
            entries: log
                .entries
                .values()
                .map(|(_, entry, batches)| (*entry, batches.clone()))
                .collect(),
        })
    }

    /// Like [`get`](JournalSummary::get), and forgets the log.
    pub fn take(&mut self, key: LogKey) -> Option<JournaledLog> {
        let log = self.get(key);
        self.logs.remove(&key);
        log
    }

    /// The numbers of the files that have records of this incarnation.
    pub fn files_of(&self, incarnation: u64) -> impl Iterator<Item = u64> {
        self.files
            .values()
            .filter(move |file| file.incarnation == incarnation)
            .map(|file| file.number)
    }

    /// The logs that have not been taken.
    pub fn remaining(&self) -> impl Iterator<Item = (LogKey, JournaledLog)> {
        self.logs
            .keys()
            .filter_map(|key| Some((*key, self.get(*key)?)))
    }
}
