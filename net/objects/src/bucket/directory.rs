//! A directory as a bucket. It runs on the calling thread, so a mount that hangs blocks the caller.
//!
//! Each write has a temporary file of its own. A writer removes abandoned ones from the folders
//! that it writes to or lists. It never searches other folders, which may not be Trialog's.

use std::collections::BTreeMap;
use std::fs::{self, DirEntry, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use object_store::path::Path as Key;
use trialog_base::object::ObjectOp;
use trialog_wire::wire::Parts;

use super::{Access, Store};
use crate::directory::{
    create_below, in_root, is_unique_staging_name, read_within, run_in_root, sync_directories,
    unique_staging_path, write,
};
use crate::failure::Failure;
use crate::{Creation, Page};

/// A temporary file that has not changed for this long is removed. If its writer is still running,
/// that write fails.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

pub struct BlockingDirectory {
    root: PathBuf,
    access: Access,
    /// When each folder was last searched for abandoned files.
    swept_at: Mutex<BTreeMap<PathBuf, Instant>>,
}

impl BlockingDirectory {
    pub fn open(path: &str, access: Access) -> Result<BlockingDirectory, String> {
        if access == Access::Write {
            create_root(Path::new(path)).map_err(|error| match error.kind() {
                ErrorKind::NotFound => {
                    format!("the parent of {path} does not exist. Create or mount it")
                }
                _ => format!("cannot create the directory {path}: {error}"),
            })?;
        }
        let root = fs::canonicalize(path)
            .map_err(|error| format!("cannot open the directory {path}: {error}"))?;
        if !root.is_dir() {
            return Err(format!("{path} is not a directory"));
        }
        Ok(BlockingDirectory {
            root,
            access,
            swept_at: Mutex::default(),
        })
    }

    /// Writes a temporary file, which `publish` gives the object's path.
    fn stage<T>(
        &self,
        key: &Key,
        data: &Parts,
        publish: impl FnOnce(&Path, &Path) -> io::Result<T>,
    ) -> Result<T, Failure> {
        let root = self.root.as_path();
        let path = root.join(key.as_ref());
        let folder = path.parent().unwrap_or(root);
        // Abandoned files may take up the space that this write needs.
        self.sweep(folder);
        in_root(root, || {
            create_below(root, folder)?;
            let staged = unique_staging_path(&path);
            // A backup has the records and the ACLs of a cluster.
            let file = File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&staged)?;
            let written = write(&file, 0, data);
            let result = written.and_then(|()| publish(&staged, &path));
            // After a rename it is gone already. If it stays, a sweep removes it.
            let _ = fs::remove_file(&staged);
            let published = result?;
            // Even an object that existed may come from an attempt that ended before this sync.
            sync_directories(root, folder)?;
            Ok(published)
        })
    }

    /// Removes abandoned files. A failure only leaves them for the next sweep.
    fn sweep(&self, folder: &Path) {
        if self.access == Access::Read {
            return;
        }
        let mut swept_at = self.swept_at.lock().unwrap_or_else(PoisonError::into_inner);
        swept_at.retain(|_, at| at.elapsed() < ABANDONED_AFTER);
        if swept_at.contains_key(folder) {
            return;
        }
        swept_at.insert(folder.to_owned(), Instant::now());
        drop(swept_at);
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        for entry in entries.filter(is_abandoned) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

impl Store for BlockingDirectory {
    fn run(&self, key: Key, op: ObjectOp) -> Result<(), Failure> {
        run_in_root(&self.root, &self.root.join(key.as_ref()), op).map(drop)
    }

    fn put(&self, key: Key, data: Parts) -> Result<(), Failure> {
        self.stage(&key, &data, |staged, path| fs::rename(staged, path))
    }

    fn put_new(&self, key: Key, data: Parts) -> Result<Creation, Failure> {
        self.stage(&key, &data, publish_new)
    }

    fn get(&self, key: Key, range: Range<u64>) -> Result<Bytes, Failure> {
        in_root(&self.root, || {
            let file = File::open(self.root.join(key.as_ref()))?;
            read_within(&file, file.metadata()?.len(), range)
        })
    }

    fn list(&self, folder: Key, _: Option<String>) -> Result<Page, Failure> {
        let folder = self.root.join(folder.as_ref());
        self.sweep(&folder);
        let names = in_root(&self.root, || file_names(&folder))?;
        Ok(Page::Names { names, next: None })
    }
}

fn create_root(root: &Path) -> io::Result<()> {
    match fs::create_dir(root) {
        Ok(()) => File::open(root.join(".."))?.sync_all(),
        Err(_) if root.exists() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Unlike an exclusive rename, a hard link works on NFS and on every Unix.
fn publish_new(staged: &Path, path: &Path) -> io::Result<Creation> {
    match fs::hard_link(staged, path) {
        Ok(()) => Ok(Creation::Created),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(Creation::Exists),
        Err(error) => Err(io::Error::new(
            error.kind(),
            format!("cannot create a hard link: {error}"),
        )),
    }
}

fn file_names(folder: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        other => other?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        if !entry.file_type().is_ok_and(|kind| kind.is_dir())
            && let Ok(name) = entry.file_name().into_string()
        {
            names.push(name);
        }
    }
    Ok(names)
}

fn is_abandoned(entry: &DirEntry) -> bool {
    let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
    is_unique_staging_name(&entry.file_name().to_string_lossy())
        && age().is_some_and(|age| age >= ABANDONED_AFTER)
}
