//! Replaces the directory of a damaged partition, so that an interruption loses nothing.
//!
//! 1. The new directory is written as `NAME.staging-stray`. Intact segments are hard links.
//! 2. The old one gets the list of lost offsets, and the two are exchanged.
//! 3. The old one loses its links to the intact segments, and becomes `NAME.recovery-TIME-stray`.
//!
//! A later run removes a staging directory without that list, and completes step 3 for one with it.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use trialog_log::format::checkpoint::{
    CLEAN_SHUTDOWN, LEADER_EPOCHS, PARTITION_METADATA, encode_partition_metadata,
};
use trialog_log::format::names::{
    LOG, METADATA_LOG, PRODUCER_SNAPSHOT, STRAY_SUFFIX, file_name, parse_log_name, tagged_name,
    topic_marker,
};
use trialog_log::format::{gaps, incarnations, journal_link, journal_marker, manifest, truncation};
use trialog_terminal::exit::Failure;

use super::Damaged;
use super::salvage::{Chunk, NewSegment};
use crate::dump::files::{self, Listing};
use crate::dump::log_dir::LogDir;
use crate::format::sync_directory;
use crate::recover::files::inherit_owner;
use crate::recover::now_ms;

/// The file in a kept directory that says which offsets were lost.
pub const REPORT: &str = "lost-offsets.txt";

/// The tag in the names of the directories that a run at this time keeps.
pub fn kept_tag(now_ms: i64) -> String {
    format!("recovery-{now_ms}")
}

/// Makes the next start treat the log directory as one that may have lost records: the broker then
/// claims no earlier incarnation, and rebuilds the producer state from the segments.
///
/// That costs the intact partitions their eligibility too, because a registration has one previous
/// epoch for the entire broker (KIP-966). A start that finds a corrupt log does the same.
pub fn prepare(dir: &LogDir) -> Result<(), Failure> {
    try_prepare(dir).map_err(|error| failure(&dir.listing.path, &error))
}

fn try_prepare(dir: &LogDir) -> io::Result<()> {
    let (root, names) = (&dir.listing.path, &dir.listing.names);
    let check = &dir.journal.check;
    // A start would give every log this marker, also a recovered one, unless the manifest shows
    // that the logs have it.
    if let Some(id) = check.unmarked {
        let logs = dir.directories().filter(|name| *name != METADATA_LOG);
        for log in logs.filter(|name| parse_log_name(name).is_some()) {
            write(root, &root.join(log).join(journal_marker::name(id)), &[])?;
            sync_directory(&root.join(log))?;
        }
        let temporary = root.join(format!("{}.tmp", manifest::FILE));
        write(root, &temporary, &check.manifest.encode())?;
        fs::rename(temporary, root.join(manifest::FILE))?;
    }
    // Without the clean shutdown marker, an obsolete journal would be replayed.
    for path in dir.journal.files.values().filter(|_| dir.is_clean) {
        fs::remove_file(path)?;
        sync_parent(path)?;
    }
    if dir.is_clean && names.contains(journal_link::FILE) {
        fs::remove_file(root.join(journal_link::FILE))?;
    }
    sync_directory(root)?;
    for name in [incarnations::FILE, CLEAN_SHUTDOWN] {
        if names.contains(name) {
            fs::remove_file(root.join(name))?;
        }
    }
    sync_directory(root)
}

/// Installs the recovered log, and keeps the old files with `report`.
pub fn replace(log: &Damaged, report: &str, now_ms: i64) -> Result<(), Failure> {
    try_replace(log, report, now_ms).map_err(|error| failure(&log.path, &error))
}

fn try_replace(log: &Damaged, report: &str, now_ms: i64) -> io::Result<()> {
    let root = log.path.parent().unwrap_or(Path::new("."));
    let (live, report) = (real_path(&log.path), format!("{report}\n"));
    let staging = beside(&live, &log.name, "staging");
    if staging.exists() {
        fs::remove_dir_all(&staging)?;
    }
    stage(root, log, &live, &staging)?;
    if live.exists() {
        write(root, &live.join(REPORT), report.as_bytes())?;
        sync_directory(&live)?;
        renameat_with(CWD, &staging, CWD, &live, RenameFlags::EXCHANGE)?;
        return keep(&live, &log.name, now_ms);
    }
    let kept = beside(&live, &log.name, &kept_tag(now_ms));
    fs::create_dir(&kept)?;
    inherit_owner(root, &kept)?;
    write(root, &kept.join(REPORT), report.as_bytes())?;
    sync_directory(&kept)?;
    sync_directory(root)?;
    fs::rename(&staging, &live)?;
    sync_directory(root)
}

/// Completes or undoes what an interrupted run has left of the logs in `dir`.
pub fn finish_interrupted(dir: &LogDir) -> Result<(), Failure> {
    for name in dir
        .directories()
        .filter(|name| parse_log_name(name).is_some())
    {
        let live = real_path(&dir.listing.path.join(name));
        let staging = beside(&live, name, "staging");
        let finished = if staging.join(REPORT).exists() {
            keep(&live, name, now_ms())
        } else if staging.exists() {
            fs::remove_dir_all(&staging)
        } else {
            continue;
        };
        finished.map_err(|error| failure(&staging, &error))?;
    }
    Ok(())
}

fn stage(root: &Path, log: &Damaged, live: &Path, staging: &Path) -> io::Result<()> {
    let (salvage, topic_id) = (&log.salvage, log.key.0);
    fs::create_dir(staging)?;
    inherit_owner(root, staging)?;
    for segment in &salvage.segments {
        let path = staging.join(file_name(segment.base, LOG).as_str());
        match &segment.same_as {
            Some(intact) => fs::hard_link(intact, &path)?,
            None => write_segment(segment, &path).and_then(|()| inherit_owner(root, &path))?,
        }
        // A killed node may have left its last writes in the page cache.
        File::open(path)?.sync_all()?;
    }
    // The later snapshots and all indexes may describe lost batches. The first snapshot has the
    // producers of the segments that are deleted or remote.
    let first = salvage.segments.first().map(|segment| segment.base);
    let snapshot = file_name(first.unwrap_or_default(), PRODUCER_SNAPSHOT);
    let marker = topic_marker(topic_id);
    for name in [snapshot.as_str(), marker.as_str(), gaps::FILE] {
        match files::read(&live.join(name)) {
            Ok(content) => write(root, &staging.join(name), &content)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    for (name, content) in [
        (PARTITION_METADATA, encode_partition_metadata(topic_id)),
        (LEADER_EPOCHS, salvage.epochs.encode()),
        (truncation::FILE, salvage.truncation.encode().into()),
    ] {
        write(root, &staging.join(name), &content)?;
    }
    sync_directory(staging)?;
    sync_parent(staging)
}

fn write_segment(segment: &NewSegment, path: &Path) -> io::Result<()> {
    let mut out = BufWriter::new(File::create(path)?);
    for chunk in &segment.chunks {
        match chunk {
            Chunk::Bytes(bytes) => out.write_all(bytes)?,
            Chunk::File(source, range) => {
                let (mut source, len) = (files::open(source)?, range.end - range.start);
                source.seek(SeekFrom::Start(range.start))?;
                if io::copy(&mut source.take(len), &mut out)? < len {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
        }
    }
    out.flush()
}

/// Step 3. A link would keep a segment's space after retention has deleted it.
fn keep(live: &Path, name: &str, now_ms: i64) -> io::Result<()> {
    sync_parent(live)?;
    let old = Listing::read(&beside(live, name, "staging"))?;
    for file in &old.names {
        let inode = |dir: &Path| fs::metadata(dir.join(file)).ok().map(|file| file.ino());
        if inode(live).is_some() && inode(live) == inode(&old.path) {
            fs::remove_file(old.path.join(file))?;
        }
    }
    fs::rename(&old.path, beside(live, name, &kept_tag(now_ms)))?;
    sync_parent(live)
}

/// A partition may be a link to another disk. Renames and hard links must stay on that one.
fn real_path(log: &Path) -> PathBuf {
    log.canonicalize().unwrap_or_else(|_| log.to_owned())
}

/// Trialog and Apache Kafka neither serve nor delete a directory whose name ends in `-stray`.
fn beside(live: &Path, name: &str, tag: &str) -> PathBuf {
    live.with_file_name(tagged_name(name, tag, STRAY_SUFFIX).as_str())
}

fn write(root: &Path, path: &Path, content: &[u8]) -> io::Result<()> {
    fs::write(path, content)?;
    inherit_owner(root, path)?;
    File::open(path)?.sync_all()
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), sync_directory)
}

fn failure(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format_args!(
        "cannot recover {}: {error}. No record was removed. Check the permissions and the free disk space, and run the command again.",
        path.display()
    ))
}
