//! Finds the batches that a crashed node's journal has for a partition, by the rules of recovery (`core/log/src/partition/recovery/replay.rs`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use trialog_wire::ids::{Offset, Uuid};

use trialog_base::mutant::Mutants;
use trialog_log::format::frontier::{self, Prover};
use trialog_log::format::journal::{self, Digest, Entry};
use trialog_log::format::journal_check::{Found, JournalCheck};
use trialog_log::format::journal_link::{self, JournalLink};
use trialog_log::format::journal_summary::{JournalSummary, JournaledLog};
use trialog_log::format::manifest::Manifest;
use trialog_log::format::names::METADATA_TOPIC;
use trialog_log::format::truncation::{self, TruncationFile};
use trialog_wire::wire::batch;

use super::files::{self, Listing};

/// The journal of a log directory, with the frontier files of earlier releases.
#[derive(Clone, Default)]
pub struct Journal {
    summary: JournalSummary,
    /// The path of each journal file, by number.
    pub files: BTreeMap<u64, PathBuf>,
    /// The comparison of the files with the manifest.
    pub check: JournalCheck,
    /// The files for which a node takes the directory offline, each with the cause.
    pub unreadable: Vec<String>,
}

impl Journal {
    /// `journal_dir` replaces the `trialog.journal.dir` of the last start. `id` is that of `dir`.
    pub fn read(
        dir: &Listing,
        id: Option<Uuid>,
        journal_dir: Option<&Path>,
        manifest: Manifest,
        evidence: Found,
    ) -> Journal {
        let mut found = Journal {
            files: journal_files(dir),
            ..Journal::default()
        };
        let has_link = found.files.remove(&journal_link::NUMBER).is_some();
        if has_link || (found.files.is_empty() && evidence.is_locked && journal_dir.is_some()) {
            match linked_files(&dir.path, id, journal_dir) {
                Ok(files) => found.files = files,
                Err(_) if evidence.is_clean => {}
                Err(cause) => found
                    .unreadable
                    .push(format!("{}: {cause}", journal_link::FILE)),
            }
        }
        // As in recovery, a clean shutdown makes the journal obsolete.
        for (number, path) in found.files.iter().filter(|_| !evidence.is_clean) {
            match files::read(path) {
                // The check below reports the file's damage.
                Ok(content) => drop(found.summary.add_file(
                    *number,
                    &content,
                    &mut Mutants::default(),
                )),
                Err(error) => found
                    .unreadable
                    .push(format!("{}: {error}", files::name(path))),
            }
        }
        let frontiers = dir
            .names
            .iter()
            .filter(|name| !evidence.is_clean && frontier::number(name).is_some());
        let frontiers = Vec::from_iter(
            frontiers.filter_map(|name| frontier::decode(files::read(&dir.path.join(name)).ok()?)),
        );
        found.unreadable.extend(found.summary.unreadable.take());
        found.check = JournalCheck::new(manifest, &found.summary, evidence);
        found.summary.add_frontier(
            Prover::new(frontiers)
                .next_chunk(usize::MAX)
                .unwrap_or_default(),
        );
        found
    }

    /// The salts in the headers of the files.
    pub fn salts(&self) -> Vec<u64> {
        let files = self.summary.found_files().into_values();
        files.filter_map(|file| file.salt).collect()
    }

    /// The state of the log in `path`, with only the entries that recovery would replay.
    pub fn of_log(&self, path: &Path, recovery_point: Option<Offset>) -> Option<JournaledLog> {
        let (topic, index) = files::partition_of(path)?;
        let topic_id = match topic.as_str() {
            METADATA_TOPIC => Uuid::METADATA_TOPIC,
            _ => files::topic_id(path)?,
        };
        let mut log = self.summary.get((topic_id, index))?;
        let truncation = files::read(&path.join(truncation::FILE)).ok();
        let truncation = truncation
            .and_then(TruncationFile::decode)
            .unwrap_or_default();
        let synced = truncation.synced.max(recovery_point.unwrap_or_default());
        log.entries.retain(|(entry, batches)| {
            log.truncations == truncation.truncations
                && entry.log.end > synced
                && is_intact(entry, batches)
        });
        Some(log)
    }
}

fn journal_files(dir: &Listing) -> BTreeMap<u64, PathBuf> {
    let names = dir.names.iter();
    names
        .filter_map(|name| Some((journal::number(name)?, dir.path.join(name))))
        .collect()
}

/// The files on another volume, by the rules of `core/log/src/directory/journal_search.rs`.
fn linked_files(
    dir: &Path,
    id: Option<Uuid>,
    journal_dir: Option<&Path>,
) -> Result<BTreeMap<u64, PathBuf>, String> {
    let link = files::read(&dir.join(journal_link::FILE)).unwrap_or_default();
    let link = JournalLink::decode(&link);
    let folder = match (&link, journal_dir) {
        (Some(link), None) => PathBuf::from(&link.path),
        (Some(link), Some(volume)) => volume.join(link.folder()),
        (None, Some(volume)) => volume.join(journal_link::folder_name(id, 0)),
        (None, None) => {
            return Err(
                "it is damaged. Pass --journal-dir to `dump`, or set trialog.journal.dir"
                    .to_owned(),
            );
        }
    };
    let path = folder.display().to_string();
    let listing = Listing::read(&folder).map_err(|error| {
        let remedy = journal_link::remedy(&path);
        format!("the journal {path} cannot be listed: {error}. {remedy}")
    })?;
    let mut files = journal_files(&listing);
    let last = files.keys().next_back().copied().unwrap_or(0);
    let link = link.unwrap_or_else(|| JournalLink::to_series_of(path, last));
    files.retain(|number, _| link.covers(*number));
    Ok(files)
}

/// Whether `batches` are those of the entry.
pub fn is_intact(entry: &Entry, batches: &Bytes) -> bool {
    let (mut len, mut digest) = (0, Digest::default());
    for batch in batch::batches(batches)
        .map_while(Result::ok)
        .take_while(|batch| batch.crc_holds())
    {
        len += batch.bytes.len();
        digest.add(
            batch.header.base_offset,
            batch.header.leader_epoch,
            batch.header.crc,
        );
    }
    len == entry.len as usize && digest == entry.digest
}
