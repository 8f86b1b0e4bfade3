//! An S3-compatible server as the object store, through the library `object_store`.

mod bucket_requests;
mod connector;
mod panics;
mod responses;
mod settings;

use std::collections::BTreeMap;
use std::error::Error;
use std::iter::successors;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::{AmazonS3, Checksum};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutPayload};
use trialog_core::config::Config;
use trialog_core::object::{ObjectDone, ObjectError, ObjectOp};
use trialog_core::wire::Parts;

use super::failure::Failure;
use responses::Outcome;

/// S3 rejects smaller parts, except the last.
const PART_BYTES_MIN: i64 = 5 << 20;
/// Precedes the id of an upload that was created with checksums. No id from XML has this character.
const CHECKSUM_TAG: &str = "\0";

/// A bucket with Object Lock needs a checksum with each write, and some other servers reject one.
/// So writes have none until the server demands it.
pub struct S3 {
    plain: PrefixStore<AmazonS3>,
    with_checksums: PrefixStore<AmazonS3>,
    needs_checksums: AtomicBool,
}

impl S3 {
    /// `location` is `BUCKET/PREFIX`.
    pub fn open(config: &Config, location: &str) -> Result<S3, String> {
        if config.trialog_remote_part_bytes() < PART_BYTES_MIN {
            return Err(format!(
                "S3 needs a trialog.remote.part.bytes of at least {PART_BYTES_MIN}"
            ));
        }
        let timeout = Duration::from_millis(2 * config.trialog_remote_request_timeout_ms() as u64);
        S3::new(location, &BTreeMap::new(), timeout)
    }

    /// `settings` override the environment. No HTTP exchange outlasts `timeout`.
    pub fn new(
        location: &str,
        settings: &BTreeMap<String, String>,
        timeout: Duration,
    ) -> Result<S3, String> {
        // It fails only if a provider is installed already.
        #[allow(deprecated, reason = "the listeners use ring too")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        let plain = settings::client(bucket, settings, timeout, None)?;
        let with_checksums = settings::client(bucket, settings, timeout, Some(Checksum::SHA256))?;
        panics::install_hook();
        Ok(S3 {
            plain: PrefixStore::new(plain, prefix),
            with_checksums: PrefixStore::new(with_checksums, prefix),
            needs_checksums: AtomicBool::new(false),
        })
    }

    pub async fn run(&self, path: &Path, op: ObjectOp) -> Result<ObjectDone, Failure> {
        let send = || panics::catch(responses::observe(self.send(path, &op)));
        let (mut result, mut outcome) = send().await?;
        if let Some(rejected) = outcome.as_mut().filter(|outcome| outcome.needs_checksum) {
            self.needs_checksums.store(true, Ordering::Relaxed);
            if matches!(op, ObjectOp::PutPart { .. }) {
                // An upload keeps the algorithm of its creation, so the core has to start another.
                rejected.failure.error = ObjectError::NotFound;
            } else {
                (result, outcome) = send().await?;
            }
        }
        let error = match result {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let is_empty = outcome.as_ref().is_some_and(|outcome| outcome.is_empty);
        let failure = explain(&error, outcome);
        match op {
            ObjectOp::Get(range) if is_empty && range.start == 0 => {
                Ok(ObjectDone::Read(Bytes::new()))
            }
            ObjectOp::Head if is_empty => Ok(ObjectDone::Size(0)),
            ObjectOp::Delete if failure.error == ObjectError::NotFound => Ok(ObjectDone::Done),
            _ => Err(failure),
        }
    }

    async fn send(&self, path: &Path, op: &ObjectOp) -> object_store::Result<ObjectDone> {
        let (store, tag) = self.writer();
        match op {
            ObjectOp::Get(range) => {
                return store
                    .get_range(path, range.clone())
                    .await
                    .map(ObjectDone::Read);
            }
            ObjectOp::Head => return self.size(path).await.map(ObjectDone::Size),
            ObjectOp::CreateUpload => {
                let upload = store.create_multipart(path).await?;
                return Ok(ObjectDone::Id(format!("{tag}{upload}")));
            }
            ObjectOp::PutPart {
                upload,
                index,
                data,
                ..
            } => {
                let (store, upload) = self.creator_of(upload);
                let part = store.put_part(path, &upload, *index as usize, payload(data));
                return Ok(ObjectDone::Id(part.await?.content_id));
            }
            ObjectOp::Put(data) => _ = store.put(path, payload(data)).await?,
            ObjectOp::CompleteUpload { upload, parts } => {
                let (store, upload) = self.creator_of(upload);
                let parts = parts
                    .iter()
                    .cloned()
                    .map(|content_id| PartId { content_id });
                store
                    .complete_multipart(path, &upload, parts.collect())
                    .await?;
            }
            ObjectOp::AbortUpload { upload } => {
                let (store, upload) = self.creator_of(upload);
                store.abort_multipart(path, &upload).await?;
            }
            ObjectOp::Delete => store.delete(path).await?,
        }
        Ok(ObjectDone::Done)
    }

    /// The client for a new write, and the tag of its uploads.
    fn writer(&self) -> (&PrefixStore<AmazonS3>, &'static str) {
        if self.needs_checksums.load(Ordering::Relaxed) {
            (&self.with_checksums, CHECKSUM_TAG)
        } else {
            (&self.plain, "")
        }
    }

    /// The client that has created an upload, and the server's id of it.
    fn creator_of(&self, upload: &str) -> (&PrefixStore<AmazonS3>, String) {
        match upload.strip_prefix(CHECKSUM_TAG) {
            Some(id) => (&self.with_checksums, id.to_owned()),
            None => (&self.plain, upload.to_owned()),
        }
    }

    /// Reads the first byte. The response to a HEAD has no error code, so a missing bucket would
    /// look like a lost object.
    async fn size(&self, path: &Path) -> object_store::Result<u64> {
        let options = GetOptions::new().with_range(Some(0..1));
        let response = self.plain.get_opts(path, options).await?;
        let size = response.meta.size;
        // An unread body would close the connection.
        response.bytes().await?;
        Ok(size)
    }
}

fn payload(data: &Parts) -> PutPayload {
    PutPayload::from_iter(data.slices().iter().cloned())
}

/// Describes the library's `error` by the call's last HTTP exchange.
fn explain(error: &object_store::Error, outcome: Option<Outcome>) -> Failure {
    let Some(Outcome { mut failure, .. }) = outcome else {
        return Failure::other(
            "it could not be signed. Check the source of the credentials, and its token file",
        );
    };
    if causes(error).any(|cause| cause.is::<reqwest::Error>()) {
        failure.cause += &format!(": {}", root_cause(error));
    }
    failure
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    successors(Some(error), |&error| error.source())
}

/// The text of the system, the resolver or TLS. The errors around it may quote a URL.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    causes(error).last().unwrap_or(error).to_string()
}
