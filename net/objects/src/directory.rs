//! A directory as the object store.
//!
//! The file store of `object_store` cannot repeat a part, and a crash leaves its temporary files for ever. So writes go to `KEY.upload`, which
//! the deletion of the key removes too. All multipart uploads of a key have the same bytes, so attempts
//! can share that file. A put never shares it: several brokers may overwrite a marker at once.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_base::object::{ObjectDone, ObjectError, ObjectOp};
use trialog_wire::wire::Parts;

use super::failure::Failure;

pub struct Directory {
    root: PathBuf,
    /// The keys that a thread is changing. It outlasts its timeout on a mount that hangs, and must not overlap the retry.
    busy: Arc<Mutex<BTreeSet<PathBuf>>>,
}

impl Directory {
    /// Creates `root` only for a node that has never used tiered storage. Later, a missing one may be a mount that is down, and that
    /// would hide the objects written meanwhile.
    pub fn open(root: &str, log_dirs: &[String]) -> Result<Directory, String> {
        let mut entries = log_dirs.iter().flat_map(fs::read_dir).flatten().flatten();
        // A log directory may hang, so they are listed only if that decides anything.
        if !Path::new(root).is_dir()
            && !entries.any(|entry| {
                entry
                    .file_name()
                    .to_string_lossy()
                    .starts_with(METADATA_TOPIC)
            })
        {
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
        })
    }

    pub async fn run(
        &self,
        key: &object_store::path::Path,
        op: ObjectOp,
    ) -> Result<ObjectDone, Failure> {
        let (root, path) = (self.root.clone(), self.root.join(key.as_ref()));
        let is_change = !matches!(op, ObjectOp::Get(_) | ObjectOp::Head);
        let busy = self.busy.clone();
        if is_change
            && !busy
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(path.clone())
        {
            return Err(Failure::other("an earlier write of the object still runs"));
        }
        let result = tokio::task::spawn_blocking(move || {
            let result = run_in_root(&root, &path, op);
            if is_change {
                busy.lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .remove(&path);
            }
            result
        });
        result
            .await
            .map_err(|error| Failure::other(error.to_string()))?
    }
}

pub fn run_in_root(root: &Path, path: &Path, op: ObjectOp) -> Result<ObjectDone, Failure> {
    in_root(root, || apply(root, path, op))
}

/// A root that is gone is an outage. It must neither be created again nor look empty, even if it
/// goes during the operation.
pub fn in_root<T>(root: &Path, operation: impl FnOnce() -> io::Result<T>) -> Result<T, Failure> {
    let check_root = || match fs::metadata(root) {
        Err(error) if error.kind() == ErrorKind::NotFound => Err(Failure::other(format!(
            "the directory {} does not exist. Check its mount",
            root.display()
        ))),
        other => other.map_err(classify),
    };
    check_root()?;
    let result = operation();
    check_root()?;
    result.map_err(classify)
}

fn classify(cause: io::Error) -> Failure {
    Failure {
        error: match cause.kind() {
            ErrorKind::NotFound => ObjectError::NotFound,
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => ObjectError::Denied,
            _ => ObjectError::Failed,
        },
        cause: cause.to_string(),
    }
}

fn apply(root: &Path, path: &Path, op: ObjectOp) -> io::Result<ObjectDone> {
    let (staged, parent) = (
        path.with_added_extension("upload"),
        path.parent().unwrap_or(root),
    );
    let create = || {
        create_below(root, parent)?;
        File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&staged)
    };
    let id = ObjectDone::Id(String::new());
    match op {
        ObjectOp::CreateUpload => return create().map(|_| id),
        ObjectOp::PutPart { at, data, .. } => {
            return write(&File::options().write(true).open(&staged)?, at, &data).map(|()| id);
        }
        ObjectOp::Put(data) => {
            create_below(root, parent)?;
            put(path, staged, &data)?;
            sync_directories(root, parent)?;
        }
        ObjectOp::CompleteUpload { .. } => {
            fs::rename(&staged, path)?;
            sync_directories(root, parent)?;
        }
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
        // NFS checks its cached attributes when a file is opened.
        ObjectOp::Head => return Ok(ObjectDone::Size(File::open(path)?.metadata()?.len())),
        ObjectOp::Get(range) => return read(path, range).map(ObjectDone::Read),
    }
    Ok(ObjectDone::Done)
}

/// Syncs `dir` and its ancestors, up to `root`.
pub fn sync_directories(root: &Path, dir: &Path) -> io::Result<()> {
    dir.ancestors()
        .take_while(|dir| dir.starts_with(root))
        .try_for_each(|dir| File::open(dir)?.sync_all())
}

/// Creates `dir` and its ancestors, but never `root`.
pub fn create_below(root: &Path, dir: &Path) -> io::Result<()> {
    if dir == root || dir.is_dir() {
        return Ok(());
    }
    create_below(root, dir.parent().unwrap_or(root))?;
    match fs::create_dir(dir) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

/// Replaces `path` with a file that only this call has written.
fn put(path: &Path, mut staged: PathBuf, data: &Parts) -> io::Result<()> {
    let file = match File::create_new(&staged) {
        // Another broker is writing the key, or has crashed while it did.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            staged = unique_staging_path(path);
            File::create_new(&staged)?
        }
        other => other?,
    };
    let result = write(&file, 0, data).and_then(|()| fs::rename(&staged, path));
    // If the file is gone, its name may belong to the next writer already.
    if result
        .as_ref()
        .is_err_and(|error| error.kind() != ErrorKind::NotFound)
    {
        let _ = fs::remove_file(&staged);
    }
    result
}

/// A temporary file for `path` that no other writer uses.
pub fn unique_staging_path(path: &Path) -> PathBuf {
    path.with_added_extension(format!("{:016x}.upload", rand::random::<u64>()))
}

/// Whether a file's name comes from [`unique_staging_path`].
pub fn is_unique_staging_name(name: &str) -> bool {
    name.strip_suffix(".upload")
        .and_then(|stem| stem.rsplit_once('.'))
        .is_some_and(|(_, id)| id.len() == 16 && id.chars().all(|c| c.is_ascii_hexdigit()))
}

fn read(path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    if range.start > 0 && range.start >= size {
        return Err(io::Error::other(
            "the object ends before the requested range",
        ));
    }
    read_within(&file, size, range)
}

/// Reads the part of `range` that a file of `size` bytes has.
pub fn read_within(file: &File, size: u64, range: Range<u64>) -> io::Result<Bytes> {
    let mut bytes = vec![0; range.end.min(size).saturating_sub(range.start) as usize];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes.into())
}

pub fn write(file: &File, mut at: u64, data: &Parts) -> io::Result<()> {
    for slice in data.slices() {
        file.write_all_at(slice, at)?;
        at += slice.len() as u64;
    }
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(root: &Path, op: ObjectOp) -> Result<ObjectDone, ObjectError> {
        run_in_root(root, &root.join("a/key"), op).map_err(|failure| failure.error)
    }

    fn put_of(bytes: &[u8]) -> ObjectOp {
        ObjectOp::Put(Bytes::copy_from_slice(bytes).into())
    }

    #[test]
    fn a_missing_root_is_an_outage() {
        let home = tempfile::tempdir().expect("a directory");
        let root = home.path().join("unmounted");
        for op in [
            put_of(b"a"),
            ObjectOp::Get(0..1),
            ObjectOp::Head,
            ObjectOp::Delete,
        ] {
            assert_eq!(run(&root, op), Err(ObjectError::Failed));
        }
        for op in [ObjectOp::Get(0..1), ObjectOp::Head] {
            assert_eq!(run(home.path(), op), Err(ObjectError::NotFound));
        }
    }

    #[test]
    fn a_read_ends_with_the_object() {
        let home = tempfile::tempdir().expect("a directory");
        let run = |op| run(home.path(), op);
        for text in ["abc", ""] {
            assert_eq!(run(put_of(text.as_bytes())), Ok(ObjectDone::Done));
            assert_eq!(run(ObjectOp::Head), Ok(ObjectDone::Size(text.len() as u64)));
            assert_eq!(run(ObjectOp::Get(0..9)), Ok(ObjectDone::Read(text.into())));
            assert_eq!(run(ObjectOp::Get(3..9)), Err(ObjectError::Failed));
        }
    }

    #[test]
    fn concurrent_puts_of_a_key_all_succeed_and_never_mix() {
        let home = tempfile::tempdir().expect("a directory");
        let root = home.path();
        let overwrite = |broker| {
            for _ in 0..20 {
                assert_eq!(run(root, put_of(&[broker; 9000])), Ok(ObjectDone::Done));
                let bytes = read(&root.join("a/key"), 0..9000).expect("the object");
                assert!(bytes == vec![bytes[0]; 9000]);
            }
        };
        std::thread::scope(|scope| {
            for broker in 1..=4 {
                scope.spawn(move || overwrite(broker));
            }
        });
        assert_eq!(fs::read_dir(root.join("a")).expect("a listing").count(), 1);
    }
}
