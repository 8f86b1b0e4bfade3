//! Locks log directories, and replaces the metadata log of a stopped node.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FlockOperation, RenameFlags, fcntl_lock, renameat_with};
use rustix::io::Errno;
use trialog_format::FormatFile;
use trialog_terminal::exit::Failure;

use crate::format::{sync_directory, write_all};
use crate::meta_properties::META_PROPERTIES;
use crate::metadata_log::METADATA_LOG;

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
            trialog_platform::earlier_writes::await_earlier_writes(
                dir,
                &file,
                since,
                trialog_terminal::exit::say,
            )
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
