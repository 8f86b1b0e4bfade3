//! `trialog dump --verify`: checks a log directory or a partition, and reports every fault.

mod findings;
mod indexes;
mod partition;
mod report;
mod sequence;
mod snapshot;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use trialog_log::format::checkpoint::{META_PROPERTIES, decode_meta_properties};
use trialog_log::format::names::{METADATA_LOG, parse_log_name};
use trialog_quorum::checkpoint::BOOTSTRAP_FILE_NAME;
use trialog_terminal::exit::Failure;

use super::files::{self, Listing, unreadable};
use super::log_dir::LogDir;
use super::value::Output;
use super::{node, not_a_log};
use crate::metadata_log;
pub use report::Kind;
use report::Report;

pub fn run(
    paths: &[PathBuf],
    journal_dir: Option<&Path>,
    output: &mut Output,
) -> Result<(), Failure> {
    let mut report = Report::new(Some(output));
    let (mut dirs, mut partitions) = (Vec::new(), Vec::new());
    for path in paths {
        if !path.is_dir() {
            return Err(not_a_log(path));
        }
        let listing = Listing::read(path).map_err(|error| unreadable(path, &error))?;
        if LogDir::exists_at(path) {
            dirs.push(LogDir::read(listing, journal_dir));
        } else if listing.is_partition() {
            partitions.push(listing);
        } else {
            return Err(not_a_log(path));
        }
    }
    let node = |dir: &LogDir| (dir.meta.cluster_id.clone(), dir.meta.node_id);
    dirs.sort_by_key(node);
    for dirs in dirs.chunk_by(|one, next| node(one) == node(next)) {
        for dir in dirs {
            log_directory(dir, dirs, &mut report);
            vanished_logs(dir, dirs, &mut report);
            vanished_metadata_log(dir, dirs, &mut report);
        }
    }
    for listing in &partitions {
        let parent = LogDir::of_partition(&listing.path, journal_dir);
        parent.iter().for_each(|dir| shared_files(dir, &mut report));
        partition::verify(listing, parent.as_ref(), parent.as_slice(), &mut report);
    }
    report.finish()
}

/// The first fault of each kind in a log of `dir`. `dirs` are all log directories of the node.
pub fn faults(log: &Listing, dir: &LogDir, dirs: &[LogDir]) -> BTreeMap<Kind, String> {
    let mut report = Report::new(None);
    partition::verify(log, Some(dir), dirs, &mut report);
    report.first_faults
}

fn vanished_logs(dir: &LogDir, dirs: &[LogDir], report: &mut Report<'_>) {
    if node::vanished(dir, dirs, None).is_empty() {
        return;
    }
    // A manifest still lists the logs that another release has deleted.
    let metadata = (dirs.iter()).find_map(|dir| metadata_log::read(&dir.listing.path).ok());
    let image = metadata.as_ref().map(|(copy, _)| &copy.image);
    let (kind, reason) = match image {
        Some(_) => (
            Kind::Corruption,
            "it was deleted, or moved to a log directory that is not named",
        ),
        None => (
            Kind::Damage,
            "only the node's metadata log shows whether its topic still exists",
        ),
    };
    for log in node::vanished(dir, dirs, image) {
        let message = format!("the directory of the partition is missing: {reason}");
        report.fault(kind, &log.path, 0, &message);
    }
}

fn vanished_metadata_log(dir: &LogDir, dirs: &[LogDir], report: &mut Report<'_>) {
    // The prefix also matches a log that `trialog recover --join` has set aside.
    let mut names = dirs.iter().flat_map(|dir| &dir.listing.names);
    if let Some(synced) = dir.metadata_recovery_point()
        && !names.any(|name| name.starts_with(METADATA_LOG))
    {
        let message = format!("the metadata log is missing. It was synced up to offset {synced}");
        report.fault(
            Kind::Corruption,
            &dir.listing.path.join(METADATA_LOG),
            0,
            &message,
        );
    }
}

fn log_directory(dir: &LogDir, dirs: &[LogDir], report: &mut Report<'_>) {
    let meta = dir.listing.path.join(META_PROPERTIES);
    match files::read(&meta).map(|content| decode_meta_properties(&content)) {
        Ok(Ok(_)) => {}
        Ok(Err(cause)) => report.fault(Kind::Corruption, &meta, 0, &cause),
        Err(error) => report.unreadable(&meta, 0, &error),
    }
    shared_files(dir, report);
    if dir.listing.names.contains(BOOTSTRAP_FILE_NAME) {
        snapshot::verify(&dir.listing.path.join(BOOTSTRAP_FILE_NAME), report);
    }
    for name in dir.directories() {
        let path = dir.listing.path.join(name);
        if parse_log_name(name).is_none() {
            report.note(&path, "skipped, because the node does not serve it");
            continue;
        }
        match Listing::read(&path) {
            Ok(listing) => partition::verify(&listing, Some(dir), dirs, report),
            Err(error) => report.unreadable(&path, 0, &error),
        }
    }
}

fn shared_files(dir: &LogDir, report: &mut Report<'_>) {
    for defect in &dir.journal.unreadable {
        report.fault(Kind::Corruption, &dir.listing.path, 0, defect);
    }
    for (name, position, cause) in &dir.defects {
        report.fault(
            Kind::Checkpoint,
            &dir.listing.path.join(name),
            *position,
            cause,
        );
    }
}
