//! A directory as the object store.
//!
//! The file store of `object_store` cannot repeat a part, and a crash leaves its temporary files for ever. So writes go to `KEY.upload`, which
//! the deletion of the key removes too. All writes of a key have the same bytes, so attempts can share that file.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use object_store::ObjectStoreExt;
use object_store::local::LocalFileSystem;
use trialog_core::config::tiering::METADATA_TOPIC;
use trialog_core::object::{ObjectDone, ObjectError, ObjectOp, ObjectResult};
use trialog_core::wire::Parts;

pub struct Directory {
    root: PathBuf,
    files: LocalFileSystem,
    /// The keys that a thread is changing. It outlasts its timeout on a mount that hangs, and must not overlap the retry.
    busy: Arc<Mutex<BTreeSet<PathBuf>>>,
}

impl Directory {
    /// Creates `root` only for a node that has never used tiered storage. Later, a missing one may be a mount that is down, and that
    /// would hide the objects written meanwhile.
    pub fn open(root: &str, log_dirs: &[String]) -> Result<Directory, String> {
        let mut entries = log_dirs.iter().flat_map(fs::read_dir).flatten().flatten();
        if !entries.any(|entry| {
            entry
                .file_name()
                .to_string_lossy()
                .starts_with(METADATA_TOPIC)
        }) {
            fs::create_dir_all(root).map_err(|error| error.to_string())?;
        }
        let root = fs::canonicalize(root).unwrap_or_else(|error| {
            tracing::warn!(
                "The object store {root} counts as down until it is mounted or created: {error}."
            );
            root.into()
        });
        Ok(Directory {
            root,
            busy: Arc::default(),
            files: LocalFileSystem::new(),
        })
    }

    pub async fn run(&self, key: &object_store::path::Path, op: ObjectOp) -> ObjectResult {
        let (root, path) = (self.root.clone(), self.root.join(key.as_ref()));
        if let ObjectOp::Get(range) = op {
            let location = object_store::path::Path::from_absolute_path(path)
                .map_err(|_| ObjectError::Failed)?;
            return self
                .files
                .get_range(&location, range)
                .await
                .map(ObjectDone::Read)
                .map_err(super::classify);
        }

        let busy = self.busy.clone();
        if !busy
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(path.clone())
        {
            return Err(ObjectError::Failed);
        }
        let result = tokio::task::spawn_blocking(move || {
            let result = change(&root, &path, op);
            busy.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .remove(&path);
            result
        })
        .await;
        result
            .map_err(|_| ObjectError::Failed)?
            .map_err(|error| match error.kind() {
                ErrorKind::NotFound => ObjectError::NotFound,
                ErrorKind::PermissionDenied => ObjectError::Denied,
                _ => ObjectError::Failed,
            })
    }
}

fn change(root: &Path, path: &Path, op: ObjectOp) -> io::Result<ObjectDone> {
    // A root that is gone is an outage. It must neither be created again nor look empty.
    fs::metadata(root)?;
    let (staged, parent) = (
        path.with_added_extension("upload"),
        path.parent().unwrap_or(root),
    );
    let create = || {
        fs::create_dir_all(parent)?;
        File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&staged)
    };
    let publish = || {
        fs::rename(&staged, path)?;
        parent
            .ancestors()
            .take_while(|dir| dir.starts_with(root))
            .try_for_each(|dir| File::open(dir)?.sync_all())
    };
    let id = ObjectDone::Id(String::new());
    match op {
        ObjectOp::CreateUpload => return create().map(|_| id),
        ObjectOp::PutPart { at, data, .. } => {
            return write(&File::options().write(true).open(&staged)?, at, &data).map(|()| id);
        }
        ObjectOp::Put(data) => {
            write(&create()?, 0, &data)?;
            publish()?;
        }
        ObjectOp::CompleteUpload { .. } => publish()?,
        // The next attempt may be using the file already.
        ObjectOp::AbortUpload { .. } => {}
        ObjectOp::Delete => {
            let results = [
                fs::remove_file(&staged),
                fs::remove_file(path),
                File::open(parent).and_then(|dir| dir.sync_all()),
            ];
            if let Some(error) = results
                .into_iter()
                .filter_map(Result::err)
                .find(|error| error.kind() != ErrorKind::NotFound)
            {
                return Err(error);
            }
        }
        ObjectOp::Head => return Ok(ObjectDone::Size(fs::metadata(path)?.len())),
        ObjectOp::Get(_) => unreachable!("a read changes nothing"),
    }
    Ok(ObjectDone::Done)
}

fn write(file: &File, mut at: u64, data: &Parts) -> io::Result<()> {
    for slice in data.slices() {
        file.write_all_at(slice, at)?;
        at += slice.len() as u64;
    }
    file.sync_data()
}
