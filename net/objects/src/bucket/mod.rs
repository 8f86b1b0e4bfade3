//! A blocking client of an object store, for commands. It never retries.
//!
//! An object appears completely or not at all. After a write has failed with
//! [`ErrorKind::Failed`], its outcome is unknown, and it may still take effect.

mod cloud;
mod directory;
mod listing;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use object_store::path::Path;
use trialog_base::object::{ObjectError, ObjectOp};
use trialog_wire::wire::Parts;

use super::failure::Failure;
use super::{Creation, Page, Service};
use cloud::BlockingCloud;
use directory::BlockingDirectory;
pub use listing::Listing;

/// A prefix in an S3 bucket or an Azure container, or a directory. Several threads may use it at once.
#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn Store>,
    access: Access,
}

/// What a [`Bucket`] may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It changes nothing, so a directory may be mounted read-only. Writes are denied.
    Read,
    /// It also writes and deletes objects, and removes abandoned temporary files.
    Write,
}

/// A failed request.
#[derive(Debug)]
pub struct BucketError {
    /// What the caller can act on.
    pub kind: ErrorKind,
    /// A clause for the user. It names neither the key nor any credentials.
    pub cause: String,
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// [`Bucket::get`] found no object.
    NotFound,
    /// [`Bucket::put_new`] found an object.
    Exists,
    /// [`Bucket::put_new`] needs conditional writes, which the store lacks.
    Unsupported,
    /// The credentials, the permissions or the [`Access`] do not allow it.
    Denied,
    /// Anything else, such as a timeout, or a missing bucket or directory.
    Failed,
}

impl Bucket {
    /// Opens `s3://BUCKET[/PREFIX]`, `az://CONTAINER[/PREFIX]`, `file:///PATH` or a plain path. It
    /// sends no request. Call it after the process has set its panic hook.
    ///
    /// `settings` override the `AWS_*` or `AZURE_*` environment variables, and are named after them:
    /// `endpoint`, `allow.http` and so on. With [`Access::Write`], a missing directory is created,
    /// but not its parents, which may be a mount that is down.
    ///
    /// # Errors
    /// A clause for the user. It does not quote the URL, which may hold credentials by mistake.
    pub fn open(
        url: &str,
        settings: &BTreeMap<String, String>,
        access: Access,
    ) -> Result<Bucket, String> {
        if let Some((service, location)) = Service::of(url) {
            let store = Arc::new(BlockingCloud::open(service, location, settings)?);
            return Ok(Bucket { store, access });
        }
        let root = match url.split_once("://") {
            Some(("file", path)) if path.starts_with('/') => path,
            None if !url.is_empty() => url,
            _ => {
                return Err(
                    "the URL must be s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, file:///DIRECTORY or a path".to_owned(),
                );
            }
        };
        if let Some(name) = settings.keys().next() {
            return Err(format!("a directory has no settings. Remove `{name}`"));
        }
        let store = Arc::new(BlockingDirectory::open(root, access)?);
        Ok(Bucket { store, access })
    }

    /// Writes or replaces an object, atomically and durably.
    ///
    /// # Errors
    /// If the store fails or denies it.
    pub fn put(&self, key: &str, data: Parts) -> Result<(), BucketError> {
        self.check_writable()?;
        self.store.put(parse_key(key)?, data).map_err(error_of)
    }

    /// Like [`Bucket::put`], but replaces no object. Of several writers, at most one succeeds.
    ///
    /// # Errors
    /// [`ErrorKind::Exists`] if there is one, which may come from the caller's own failed attempt.
    pub fn put_new(&self, key: &str, data: Parts) -> Result<(), BucketError> {
        self.check_writable()?;
        let creation = self.store.put_new(parse_key(key)?, data);
        match creation.map_err(error_of)? {
            Creation::Created => Ok(()),
            Creation::Unsupported => Err(BucketError::new(
                ErrorKind::Unsupported,
                "the store has no conditional writes",
            )),
            Creation::Exists => Err(BucketError::new(
                ErrorKind::Exists,
                "the object exists already",
            )),
        }
    }

    /// Reads the part of `range` that the object has, which may be none.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] only if the store works and has no such object.
    pub fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        let key = parse_key(key)?;
        // Servers parse positions as signed numbers, and HTTP has no empty range.
        let range = range.start..range.end.min(i64::MAX as u64);
        let result = if range.is_empty() {
            self.store.run(key, ObjectOp::Head).map(|()| Bytes::new())
        } else {
            self.store.get(key, range)
        };
        result.map_err(|failure| match failure.error {
            ObjectError::NotFound => {
                BucketError::new(ErrorKind::NotFound, "the object does not exist")
            }
            _ => error_of(failure),
        })
    }

    /// Whether the object exists.
    ///
    /// # Errors
    /// If the store fails or denies it.
    pub fn exists(&self, key: &str) -> Result<bool, BucketError> {
        match self.store.run(parse_key(key)?, ObjectOp::Head) {
            Ok(()) => Ok(true),
            Err(failure) if failure.error == ObjectError::NotFound => Ok(false),
            Err(failure) => Err(error_of(failure)),
        }
    }

    /// Starts to list the objects directly in `folder`, without its subfolders. A missing folder is
    /// empty, and `""` is the root.
    #[must_use]
    pub fn list(&self, folder: &str) -> Listing {
        Listing::new(self.clone(), folder)
    }

    /// Removes the object if it exists.
    ///
    /// # Errors
    /// If the store fails or denies it.
    pub fn delete(&self, key: &str) -> Result<(), BucketError> {
        self.check_writable()?;
        self.store
            .run(parse_key(key)?, ObjectOp::Delete)
            .map_err(error_of)
    }

    fn check_writable(&self) -> Result<(), BucketError> {
        match self.access {
            Access::Read => Err(BucketError::new(
                ErrorKind::Denied,
                "the store is open only for reading",
            )),
            Access::Write => Ok(()),
        }
    }
}

impl BucketError {
    fn new(kind: ErrorKind, cause: impl Into<String>) -> BucketError {
        BucketError {
            kind,
            cause: cause.into(),
        }
    }
}

impl fmt::Display for BucketError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause)
    }
}

impl std::error::Error for BucketError {}

trait Store: Send + Sync {
    /// Runs an operation that transfers no data, as tiered storage does.
    fn run(&self, key: Path, op: ObjectOp) -> Result<(), Failure>;
    fn put(&self, key: Path, data: Parts) -> Result<(), Failure>;
    fn put_new(&self, key: Path, data: Parts) -> Result<Creation, Failure>;
    /// `range` is not empty.
    fn get(&self, key: Path, range: Range<u64>) -> Result<Bytes, Failure>;
    /// The first page has no token.
    fn list(&self, folder: Path, token: Option<String>) -> Result<Page, Failure>;
}

/// A key may come from a stored object, so it must not leave the root or name a temporary file.
fn parse_key(key: &str) -> Result<Path, BucketError> {
    Path::parse(key)
        .ok()
        .filter(|path| {
            path.filename()
                .is_some_and(|name| !name.ends_with(".upload"))
        })
        .ok_or_else(|| BucketError::new(ErrorKind::Failed, "the key is invalid"))
}

/// Only a read can show that an object is missing, so this never returns [`ErrorKind::NotFound`].
fn error_of(failure: Failure) -> BucketError {
    let kind = match failure.error {
        ObjectError::Denied => ErrorKind::Denied,
        ObjectError::NotFound | ObjectError::TimedOut | ObjectError::Failed => ErrorKind::Failed,
    };
    BucketError::new(kind, failure.cause)
}
