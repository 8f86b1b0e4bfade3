//! Interprets the listing of a log's directory: finds the segments, and the leftovers of interrupted operations.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::{Entry, Name};
use trialog_base::time::WallMs;
use trialog_wire::ids::{Offset, Uuid};

use crate::format::checksum_marker::ChecksumMarker;
use crate::format::index::{EntryCounts, OFFSET_ENTRY, TIME_ENTRY};
use crate::format::journal_marker::{self, JournalId};
use crate::format::length_marker::LengthMarker;
use crate::format::names::{
    LEFTOVER_SUFFIXES, LOG, OFFSET_INDEX, PRODUCER_SNAPSHOT, TAIL_FILE_PREFIX, TIME_INDEX,
    TRANSACTION_INDEX, file_name, name, parse_file_name, parse_topic_marker,
};
use crate::format::{compacted, gaps, recovery_snapshot, truncation};
use crate::partition::segment::Segment;

#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) segments: Vec<Segment>,
    pub(super) producer_snapshots: BTreeSet<Offset>,
    /// Metadata snapshots, including incomplete ones. The quorum owns these files.
    pub(super) metadata_snapshots: Vec<Name>,
    pub(super) topic_marker: Option<Uuid>,
    pub(super) journal_markers: Vec<JournalId>,
    pub(super) length_markers: Vec<LengthMarker>,
    checksums: Vec<ChecksumMarker>,
    pub(super) recovery_snapshot_len: Option<u64>,
    /// The recovery snapshot is newer than the active segment, so it probably covers all of it. Only
    /// speed depends on this estimate.
    pub(super) is_snapshot_current: bool,
    /// The entries in the index files of the last segment.
    pub(super) active_entries: EntryCounts,
    /// The small files that a log need not have, if it has them.
    pub(super) optional_files: Vec<&'static str>,
    /// The first segment that has batches, but no offset index.
    pub(super) first_unindexed: Option<Offset>,
    /// The missing segments that have left their length marker and their offset index.
    pub(super) orphan_indexes: BTreeSet<Offset>,
    pub(super) tail_file: Option<Name>,
    pub(super) unlink: Vec<Name>,
}

impl Listing {
    pub(super) fn new(entries: &[Entry], now: WallMs) -> Listing {
        let mut listing = Listing::default();
        let files = listing.remove_leftovers(entries);
        listing.recovery_snapshot_len = files.get(recovery_snapshot::FILE).map(|file| file.len);
        listing.optional_files = vec![truncation::FILE, gaps::FILE, compacted::FILE];
        listing
            .optional_files
            .retain(|file| files.contains_key(file));
        for (text, entry) in &files {
            if text.starts_with(TAIL_FILE_PREFIX) {
                listing.tail_file = Some(entry.name.clone());
            }
            let Some((offset, suffix)) = parse_file_name(text) else {
                continue;
            };
            let len_of = |suffix| {
                files
                    .get(file_name(offset, suffix).as_str())
                    .map(|file| file.len)
            };
            match suffix {
                LOG => {
                    if len_of(OFFSET_INDEX).is_none() && entry.len > 0 {
                        listing.first_unindexed.get_or_insert(offset);
                    }
                    // The time index of a rolled segment has at least its maximum timestamp.
                    let has_indexes = len_of(OFFSET_INDEX)
                        .is_some_and(|len| len % OFFSET_ENTRY as u64 == 0)
                        && len_of(TIME_INDEX).is_some_and(|len| {
                            len % TIME_ENTRY as u64 == 0 && (len > 0 || entry.len == 0)
                        });
                    let count = |suffix, entry: usize| {
                        u32::try_from(len_of(suffix).unwrap_or(0) / entry as u64)
                            .unwrap_or(u32::MAX)
                    };
                    listing.active_entries = EntryCounts {
                        offsets: count(OFFSET_INDEX, OFFSET_ENTRY),
                        times: count(TIME_INDEX, TIME_ENTRY),
                    };
                    listing.segments.push(Segment {
                        size: u32::try_from(entry.len).unwrap_or(u32::MAX),

                        sealed: has_indexes,
                        has_aborted: len_of(TRANSACTION_INDEX).is_some(),
                        index: None,
                        max: None,
                        producer_max: None,
                        modified: entry.modified.unwrap_or(now),
                        ..Segment::new(offset, now)
                    });
                }
                PRODUCER_SNAPSHOT => {
                    listing.producer_snapshots.insert(offset);
                }
                OFFSET_INDEX if len_of(LOG).is_none() && listing.has_length_marker(offset) => {
                    listing.orphan_indexes.insert(offset);
                }
                OFFSET_INDEX | TIME_INDEX | TRANSACTION_INDEX if len_of(LOG).is_none() => {
                    listing.unlink.push(name(*text));
                }
                _ => {}
            }
        }
        let written = files
            .get(recovery_snapshot::FILE)
            .and_then(|file| file.modified);
        listing.is_snapshot_current =
            (listing.segments.last()).is_some_and(|active| Some(active.modified) <= written);
        for marker in std::mem::take(&mut listing.checksums) {
            let segments = &mut listing.segments;
            match segments.binary_search_by_key(&marker.base, |segment| segment.base) {
                Ok(index) => {
                    segments[index].has_aborted = true;
                    segments[index].checksums.push(marker);
                }
                Err(_) => listing.unlink.push(marker.name()),
            }
        }
        listing
    }

    fn has_length_marker(&self, base: Offset) -> bool {
        self.length_markers.iter().any(|marker| marker.base == base)
    }

    /// Returns the files that remain. Interrupted swaps have already been recovered.
    fn remove_leftovers<'a>(&mut self, entries: &'a [Entry]) -> BTreeMap<&'a str, &'a Entry> {
        let mut files = BTreeMap::new();
        for entry in entries.iter().filter(|entry| !entry.dir) {
            let text = entry.name.as_str();
            self.topic_marker = parse_topic_marker(text).or(self.topic_marker);
            if let Some(journal) = journal_marker::parse(text) {
                self.journal_markers.push(journal);
            } else if let Some(marker) = LengthMarker::parse(text) {
                self.length_markers.push(marker);
            } else if let Some(marker) = ChecksumMarker::parse(text) {
                self.checksums.push(marker);
            } else if text.contains(".checkpoint") {
                self.metadata_snapshots.push(entry.name.clone());
            } else if LEFTOVER_SUFFIXES
                .iter()
                .any(|suffix| text.ends_with(suffix))
            {
                self.unlink.push(entry.name.clone());
            } else {
                files.insert(text, entry);
            }
        }
        files
    }
}
