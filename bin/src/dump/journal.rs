//! Finds the batches that a crashed node's journal has for a partition, by the rules of recovery (`core/log/src/partition/recovery/replay.rs`).

use std::path::Path;

use bytes::Bytes;
use trialog_core::ids::{Offset, Uuid};

use trialog_core::log::format::frontier::{self, Prover};
use trialog_core::log::format::journal::{self, Digest, Entry};
use trialog_core::log::format::journal_check::{Found, JournalCheck};
use trialog_core::log::format::journal_summary::{JournalSummary, JournaledLog};
use trialog_core::log::format::manifest::Manifest;
use trialog_core::log::format::names::METADATA_TOPIC;
use trialog_core::log::format::truncation::{self, TruncationFile};
use trialog_core::wire::batch;

use super::files::{self, Listing};

/// The journal of a log directory, with the frontier files of earlier releases.
#[derive(Clone, Default)]
pub struct Journal {
    summary: JournalSummary,
    /// The comparison of the files with the manifest.
    pub check: JournalCheck,
    /// The files for which a node takes the directory offline, each with the cause.
    pub unreadable: Vec<String>,
}

impl Journal {
    pub fn read(dir: &Listing, manifest: Manifest, evidence: Found) -> Journal {
        let (mut found, mut frontiers) = (Journal::default(), Vec::new());
        // As in recovery, a clean shutdown makes the journal obsolete.
        for name in dir.names.iter().filter(|_| !evidence.is_clean) {
            let content =
                || files::read(&dir.path.join(name)).map_err(|error| format!("{name}: {error}"));
            if let Some(number) = journal::number(name) {
                match content() {
                    // The check below reports the file's damage.
                    Ok(content) => drop(found.summary.add_file(number, &content)),
                    Err(cause) => found.unreadable.push(cause),
                }
            } else if frontier::number(name).is_some() {
                frontiers.extend(content().ok().and_then(frontier::decode));
            }
        }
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
