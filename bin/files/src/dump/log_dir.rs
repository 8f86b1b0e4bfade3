//! Reads the files at the top of a log directory: its identity, its checkpoints and its journal.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use rustix::process::{Flock, FlockType, fcntl_getlk};
use trialog_log::format::checkpoint::{
    CLEAN_SHUTDOWN, CheckpointKind, Key, META_PROPERTIES, MetaProperties, OffsetsReader,
    decode_meta_properties,
};
use trialog_log::format::frontier;
use trialog_log::format::journal_check::Found;
use trialog_log::format::journal_summary::JournaledLog;
use trialog_log::format::manifest::{self, Manifest};
use trialog_log::format::names::{METADATA_LOG, RESERVE, parse_log_name};
use trialog_wire::ids::Offset;

use super::files::{self, Listing};
use super::journal::Journal;

#[derive(Clone)]
pub struct LogDir {
    pub listing: Listing,
    /// Empty if `meta.properties` is unusable.
    pub meta: MetaProperties,
    /// The node shut down cleanly.
    pub is_clean: bool,
    /// Trialog, and not Apache Kafka, used the directory last and crashed.
    pub has_trialog_files: bool,
    pub journal: Journal,
    /// The entries of the intact checkpoints, by file name.
    checkpoints: BTreeMap<&'static str, BTreeMap<Key, Offset>>,
    /// The checkpoints and the manifest, if they cannot be used: name, byte and cause.
    pub defects: Vec<(&'static str, u64, String)>,
}

impl LogDir {
    pub fn exists_at(path: &Path) -> bool {
        let recovery_points = CheckpointKind::RecoveryPoints.file();
        path.join(META_PROPERTIES).exists() || path.join(recovery_points).exists()
    }

    /// `journal_dir` replaces the `trialog.journal.dir` of the last start.
    pub fn read(listing: Listing, journal_dir: Option<&Path>) -> LogDir {
        let is_clean = listing.names.contains(CLEAN_SHUTDOWN);
        let numbers = listing.names.iter();
        let numbers = Vec::from_iter(numbers.filter_map(|name| frontier::number(name)));
        let (mut checkpoints, mut defects) = (BTreeMap::new(), Vec::new());
        let content = |name: &str| files::read(&listing.path.join(name)).ok();
        let meta = content(META_PROPERTIES).and_then(|file| decode_meta_properties(&file).ok());
        let meta = meta.unwrap_or_default();
        let manifest = content(manifest::FILE).and_then(|file| Manifest::decode(&file));
        if manifest.is_none() && listing.names.contains(manifest::FILE) {
            let cause = "the file is malformed, or its checksum is wrong";
            defects.push((manifest::FILE, 0, cause.to_owned()));
        }
        let evidence = Found {
            is_clean,
            is_locked: meta.version.has_journal,
            has_reserve: listing.names.contains(RESERVE),
        };
        let manifest = manifest.unwrap_or_default();
        let generation_min = manifest.start_generation;
        let journal = Journal::read(&listing, meta.directory_id, journal_dir, manifest, evidence);
        for name in CheckpointKind::ALL.map(CheckpointKind::file) {
            if !listing.names.contains(name) {
                continue;
            }
            let content = files::read(&listing.path.join(name));
            let content = content.map_err(|error| (0, format!("the file cannot be read: {error}")));
            match content.and_then(|content| decode_checkpoint(&content, generation_min)) {
                Ok(entries) => drop(checkpoints.insert(name, entries)),
                Err((position, cause)) => defects.push((name, position, cause)),
            }
        }
        LogDir {
            listing,
            meta,
            is_clean,
            has_trialog_files: (!journal.files.is_empty() || !numbers.is_empty())
                && !numbers.contains(&frontier::AFTER_KAFKA),
            journal,
            checkpoints,
            defects,
        }
    }

    /// The log directory whose files describe this partition. They say nothing about one that was deleted or set aside.
    pub fn of_partition(partition: &Path, journal_dir: Option<&Path>) -> Option<LogDir> {
        // The partition may be a link to another disk, so the path is first tried as it was given.
        let candidates = [std::path::absolute(partition), partition.canonicalize()];
        candidates.into_iter().flatten().find_map(|path| {
            parse_log_name(files::name(&path))?;
            let parent = path.parent().filter(|parent| LogDir::exists_at(parent))?;
            Some(LogDir::read(Listing::read(parent).ok()?, journal_dir))
        })
    }

    /// See [`Journal::of_log`].
    pub fn journaled(&self, log: &Path) -> Option<JournaledLog> {
        self.journal.of_log(
            log,
            self.checkpoint(CheckpointKind::RecoveryPoints, &files::partition_of(log)?),
        )
    }

    pub fn checkpoint(&self, kind: CheckpointKind, partition: &Key) -> Option<Offset> {
        self.checkpoints.get(kind.file())?.get(partition).copied()
    }

    /// How far the metadata log was synced, if this directory has had records of it.
    pub fn metadata_recovery_point(&self) -> Option<Offset> {
        let point = self.checkpoint(
            CheckpointKind::RecoveryPoints,
            &parse_log_name(METADATA_LOG)?,
        );
        point.filter(|point| *point > Offset(0))
    }

    /// The names of the subdirectories.
    pub fn directories(&self) -> impl Iterator<Item = &String> {
        let names = self.listing.names.iter();
        names.filter(|name| self.listing.path.join(name).is_dir())
    }
}

/// The log directory at or above `path`, if a process holds its lock. The test takes no lock, so it cannot keep a node from starting.
pub fn running_node(path: &Path) -> Option<&Path> {
    let dir = path
        .ancestors()
        .take(3)
        .find(|dir| LogDir::exists_at(dir))?;
    let lock = files::open(&dir.join(".lock")).ok()?;
    let holder = fcntl_getlk(&lock, &Flock::from(FlockType::WriteLock));
    holder.ok()?.map(|_| dir)
}

/// The error holds the position of the first bad line, and the cause.
fn decode_checkpoint(
    content: &Bytes,
    generation_min: i64,
) -> Result<BTreeMap<Key, Offset>, (u64, String)> {
    let lines = || content.split_inclusive(|byte| *byte == b'\n');
    let defect = |line: usize, cause: &str| {
        let position = lines().take(line).map(|line| line.len() as u64).sum();
        (position, cause.to_owned())
    };
    let mut reader = OffsetsReader::new(content.clone())
        .ok_or_else(|| defect(0, "the version or the number of entries is invalid"))?;
    let has_wrong_checksum = reader.has_wrong_checksum();
    if !has_wrong_checksum
        && reader
            .generation()
            .is_some_and(|found| found < generation_min)
    {
        return Err(defect(0, "the file was replaced by an older version"));
    }
    let (mut entries, mut line) = (BTreeMap::new(), 2);
    loop {
        let (entry, has_more) = reader.next_chunk(1).ok_or_else(|| {
            defect(
                line,
                "the line is malformed, or the number of entries is wrong",
            )
        })?;
        entries.extend(entry);
        match has_more {
            true => line += 1,
            false if has_wrong_checksum => {
                return Err(defect(line, "the checksum does not match the entries"));
            }
            false => return Ok(entries),
        }
    }
}
