//! Detects a node that has lost its entire metadata log, and has no quorum to fetch it from.
//!
//! Such a node looks newly formatted. It would start a cluster without topics, users or ACLs, and
//! set all its partitions aside. The check precedes the start, which would create an empty log in
//! the place of the backup, and overwrite the checkpoint that shows the loss.

use std::fs;
use std::path::Path;

use trialog_base::config::Config;
use trialog_format::recovery::MetadataCopy;
use trialog_log::format::names::{LOG, METADATA_LOG, parse_log_name};
use trialog_quorum::SnapshotId;
use trialog_terminal::exit::Failure;

use crate::dump::files::{self, Listing};
use crate::dump::log_dir::LogDir;
use crate::format;

/// Fails with the cause and the remedies if the node has lost the metadata log. Changes nothing.
pub fn check(config: &Config) -> Result<(), Failure> {
    let dirs = Vec::from_iter(config.log_dirs().iter().map(Path::new));
    let log = dirs[config.metadata_log_dir()].join(METADATA_LOG);
    // Another directory may hang, so a normal start touches only this one.
    if may_have_records(dirs[config.metadata_log_dir()]) {
        return Ok(());
    }
    // The node itself reports a log in the wrong directory.
    if dirs.iter().any(|dir| may_have_records(dir)) || !is_alone(config, &log) {
        return Ok(());
    }
    let Some(evidence) = dirs.into_iter().find_map(evidence_of_use) else {
        return Ok(());
    };
    Err(Failure::failed(format_args!(
        "the metadata log {} is {}, but {evidence}. Without it the node would start a new cluster, with no topics, users or ACLs. Nothing was changed. \
         Put the directory back from a backup, and run `trialog recover --partitions`. \
         If the cluster has other controllers, list them in controller.quorum.bootstrap.servers, and run `trialog recover --join`. \
         If it has only other brokers, run `trialog recover --from DIR` with a copy of a broker's metadata. \
         If there is no copy, move all log directories away and format the node again: `trialog dump` still prints their records.",
        log.display(),
        if log.exists() { "empty" } else { "missing" },
    )))
}

/// Whether the metadata log in this log directory has records, or cannot be examined.
fn may_have_records(dir: &Path) -> bool {
    let log = match Listing::read(&dir.join(METADATA_LOG)) {
        Ok(log) => log,
        Err(error) => return error.kind() != std::io::ErrorKind::NotFound,
    };
    let segments = log.offsets(LOG).into_iter();
    let segments = segments.map(|base| log.file(base, LOG));
    let snapshots = log.snapshots().into_iter();
    let snapshots = snapshots.filter(|id| *id != SnapshotId::BOOTSTRAP);
    let mut files = segments.chain(snapshots.map(|id| log.path.join(id.file_name())));
    files.any(|path| !fs::metadata(path).is_ok_and(|file| file.len() == 0))
}

/// Whether the node would be the only voter, or knows no address of another one.
fn is_alone(config: &Config, log: &Path) -> bool {
    let id = SnapshotId::BOOTSTRAP;
    let snapshot = files::read(&log.join(id.file_name())).ok();
    let initial = snapshot.and_then(|content| MetadataCopy::from_snapshot(id, &content).ok());
    match initial.unwrap_or_default().voters.ids()[..] {
        [] => config.roles().controller && !format::has_other_nodes(config),
        [only] => only.0 == config.node_id(),
        _ => false,
    }
}

/// What shows that the node has had metadata. Both are written only after that is synced.
fn evidence_of_use(path: &Path) -> Option<String> {
    let dir = LogDir::read(Listing::read(path).ok()?, None);
    let mut logs = dir.directories().filter(|name| *name != METADATA_LOG);
    if let Some(name) = logs.find(|name| parse_log_name(name).is_some()) {
        return Some(format!("{} holds the partition {name}", path.display()));
    }
    let synced = dir.metadata_recovery_point()?;
    Some(format!("it was synced up to offset {synced}"))
}
