//! Locks log directories, and reads and replaces the metadata log of a stopped node.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use rustix::fs::{CWD, FlockOperation, RenameFlags, fcntl_lock, renameat_with};
use rustix::io::Errno;
use trialog_core::format::FormatFile;
use trialog_core::format::recovery::MetadataCopy;
use trialog_quorum::{QuorumState, SnapshotId, state_file};
use trialog_wire::ids::Offset;

use crate::exit::Failure;
use crate::format::{META_PROPERTIES, sync_directory, write_all};

/// The directory of the metadata log in its log directory.
pub const METADATA_LOG: &str = "__cluster_metadata-0";
const LOCK: &str = ".lock";

/// Takes the lock that a running Trialog or Apache Kafka node holds on its log directory, until the file is dropped.
pub fn lock(dir: &Path) -> Result<File, Failure> {
    let path = dir.join(LOCK);
    let is_new = !path.exists();
    let file = File::options().create(true).append(true).open(&path);
    let file = file.map_err(|error| lock_failure(dir, error))?;
    if is_new {
        inherit_owner(dir, &path).map_err(|error| lock_failure(dir, error))?;
    }
    take_lock(dir, file, FlockOperation::NonBlockingLockExclusive)
}

/// Keeps a node out of a directory that may be read-only. A copy may have no lock file.
pub fn lock_for_reading(dir: &Path) -> Result<Option<File>, Failure> {
    match File::open(dir.join(LOCK)) {
        Ok(file) => take_lock(dir, file, FlockOperation::NonBlockingLockShared).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(lock_failure(dir, error)),
    }
}

fn take_lock(dir: &Path, file: File, operation: FlockOperation) -> Result<File, Failure> {
    match fcntl_lock(&file, operation) {
        Ok(()) => {
            let file = file.into();
            let since = std::time::Instant::now();
            trialog_net::disk::await_earlier_writes(dir, &file, since, crate::exit::say)
                .map_err(Failure::failed)?;
            Ok(file.into())
        }
        Err(Errno::AGAIN | Errno::ACCESS) => Err(Failure::failed(format_args!(
            "a running node holds the lock of {}. Stop it first.",
            dir.display()
        ))),
        Err(errno) => Err(lock_failure(dir, errno.into())),
    }
}

fn lock_failure(dir: &Path, error: io::Error) -> Failure {
    Failure::failed(format_args!("cannot lock {}: {error}.", dir.display()))
}

/// Replays the metadata log of a log directory from its newest intact snapshot. Also returns a warning for each part that is dropped.
pub fn read(dir: &Path) -> Result<(MetadataCopy, Vec<String>), String> {
    let log = dir.join(METADATA_LOG);
    let (snapshots, segments) = list(&log).map_err(|error| error.to_string())?;
    let content = |name: &str| {
        let bytes = fs::read(log.join(name));
        bytes
            .map(Bytes::from)
            .map_err(|error| format!("{name} cannot be read: {error}"))
    };
    let (mut copy, mut warnings) = (MetadataCopy::default(), Vec::new());
    for id in snapshots.iter().rev() {
        let name = id.file_name();
        match MetadataCopy::from_snapshot(*id, &content(&name)?) {
            Ok(intact) => {
                copy = intact;
                break;
            }
            Err(why) => warnings.push(format!("the snapshot {name} is skipped: {why}")),
        }
    }
    let first = segments
        .partition_point(|base| *base <= copy.end)
        .saturating_sub(1);
    for base in &segments[first..] {
        copy.replay_segment(&content(&format!("{:020}.log", base.0))?)?;
    }
    warnings.extend(copy.damage.clone());
    if copy.image.metadata_version() == 0 {
        warnings.push("it holds no metadata".to_owned());
        return Err(warnings.join("; "));
    }
    Ok((copy, warnings))
}

/// The greatest offset and epoch that the file names and `quorum-state` show, even if the log is unreadable.
pub fn greatest_position(dir: &Path) -> SnapshotId {
    let log = dir.join(METADATA_LOG);
    let (snapshots, segments) = list(&log).unwrap_or_default();
    let mut greatest = snapshots.last().copied().unwrap_or(SnapshotId::BOOTSTRAP);
    greatest.end = segments.into_iter().fold(greatest.end, Offset::max);
    let text = fs::read_to_string(log.join(state_file::FILE_NAME)).unwrap_or_default();
    if let Ok(state) = QuorumState::parse(&text) {
        greatest.epoch = greatest.epoch.max(state.epoch);
    }
    greatest
}

/// The snapshots, and the base offsets of the segments, in ascending order.
fn list(log: &Path) -> io::Result<(Vec<SnapshotId>, Vec<Offset>)> {
    let (mut snapshots, mut segments) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(log)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        snapshots.extend(SnapshotId::from_file_name(&name));
        let base = name
            .strip_suffix(".log")
            .filter(|digits| digits.len() == 20);
        segments.extend(base.and_then(|digits| digits.parse().ok()).map(Offset));
    }
    snapshots.sort_unstable();
    segments.sort_unstable();
    Ok((snapshots, segments))
}

/// Where the old metadata log is kept. Trialog and Apache Kafka neither serve nor delete a directory whose name ends in `-stray`.
pub fn backup_path(dir: &Path, now_ms: i64) -> PathBuf {
    dir.join(format!("{METADATA_LOG}.recovery-{now_ms}-stray"))
}

/// Writes the new metadata log at `backup`, and exchanges it with the old one. After a crash the node has one of the two, complete.
pub fn install(dir: &Path, files: &[FormatFile], backup: &Path) -> Result<(), Failure> {
    let log = dir.join(METADATA_LOG);
    let staged = fs::create_dir(backup).and_then(|()| {
        write_all(backup, files)?;
        for file in files {
            let path = backup.join(file.name.as_str());
            inherit_owner(dir, &path)?;
            File::open(path)?.sync_all()?;
        }
        inherit_owner(dir, backup)?;
        sync_directory(backup)?;
        sync_directory(dir)
    });
    staged.map_err(|error| {
        Failure::failed(format_args!(
            "cannot write {}: {error}. The metadata log is unchanged. Check the permissions and the free disk space, and run the command again.",
            backup.display()
        ))
    })?;
    let exchanged = match log.exists() {
        true => {
            renameat_with(CWD, backup, CWD, &log, RenameFlags::EXCHANGE).map_err(io::Error::from)
        }
        false => fs::rename(backup, &log),
    };
    exchanged.map_err(|error| {
        Failure::failed(format_args!(
            "cannot exchange the two metadata logs: {error}. To complete the recovery by hand, move {} out of the log directory, and give {} its name.",
            log.display(),
            backup.display()
        ))
    })?;
    sync_rename(dir)
}

/// Renames the metadata log to `backup`.
pub fn set_aside(dir: &Path, backup: &Path) -> Result<(), Failure> {
    let log = dir.join(METADATA_LOG);
    fs::rename(&log, backup).map_err(|error| {
        Failure::failed(format_args!("cannot rename {}: {error}.", log.display()))
    })?;
    sync_rename(dir)
}

fn sync_rename(dir: &Path) -> Result<(), Failure> {
    sync_directory(dir).map_err(|error| {
        Failure::failed(format_args!(
            "cannot sync {}: {error}. Repair the disk, and run the command again.",
            dir.display()
        ))
    })
}

/// If root runs the command, gives `path` to the owner of the log directory's files. The node could not open it otherwise.
pub fn inherit_owner(dir: &Path, path: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let model = fs::metadata(dir.join(META_PROPERTIES))?;
    chown(path, Some(model.uid()), Some(model.gid()))
}
