//! S3 or Azure Blob Storage as the object store, through the library `object_store`. The two differ
//! only in their settings ([`s3`], [`azure`]) and in their error codes ([`responses`]).

mod azure;
mod bucket_requests;
mod connector;
mod panics;
mod responses;
mod routing;
mod s3;
mod service;
mod variables;

use std::collections::BTreeMap;
use std::error::Error;
use std::iter::successors;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::Checksum;
use object_store::list::PaginatedListStore;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig};
use trialog_base::config::Config;
use trialog_base::object::{ObjectDone, ObjectError, ObjectOp};
use trialog_wire::wire::Parts;

use super::failure::Failure;
use responses::Outcome;
pub use service::Service;

/// Precedes the id of an upload that was created with checksums. No id from XML has this character.
const CHECKSUM_TAG: &str = "\0";

/// A prefix in a bucket of S3, or in a container of Azure.
pub struct Cloud {
    prefix: Path,
    plain: Box<dyn Client>,
    /// Only for S3. A bucket with Object Lock needs a checksum with each write, and some other
    /// servers reject one. So writes have none until the server demands it.
    with_checksums: Option<Box<dyn Client>>,
    needs_checksums: AtomicBool,
}

/// The library's client of either service. It takes paths that include the prefix.
trait Client: ObjectStore + MultipartStore + PaginatedListStore {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore> Client for T {}

impl Cloud {
    /// `location` is `BUCKET/PREFIX`.
    pub fn open(config: &Config, service: Service, location: &str) -> Result<Cloud, String> {
        let part_bytes_min = service.part_bytes_min();
        if config.trialog_remote_part_bytes() < part_bytes_min {
            return Err(format!(
                "{service} needs a trialog.remote.part.bytes of at least {part_bytes_min}"
            ));
        }
        let timeout = Duration::from_millis(2 * config.trialog_remote_request_timeout_ms() as u64);
        Cloud::new(service, location, &BTreeMap::new(), timeout)
    }

    /// `settings` override the environment. No HTTP exchange outlasts `timeout`.
    pub fn new(
        service: Service,
        location: &str,
        settings: &BTreeMap<String, String>,
        timeout: Duration,
    ) -> Result<Cloud, String> {
        if location.contains(['@', '?', ':']) {
            return Err(format!(
                "the URL must be {}. Pass the endpoint and the credentials in the {}* environment variables",
                service.url_form(),
                service.variable_prefix()
            ));
        }
        // It fails only if a provider is installed already.
        #[allow(deprecated, reason = "the listeners use ring too")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        let (plain, with_checksums): (Box<dyn Client>, Option<Box<dyn Client>>) = match service {
            Service::S3 => {
                let client = |checksum| s3::client(bucket, settings, timeout, checksum);
                let plain = Box::new(client(None)?);
                (plain, Some(Box::new(client(Some(Checksum::SHA256))?)))
            }
            Service::Azure => (Box::new(azure::client(bucket, settings, timeout)?), None),
        };
        panics::install_hook();
        Ok(Cloud {
            prefix: Path::from(prefix),
            plain,
            with_checksums,
            needs_checksums: AtomicBool::new(false),
        })
    }

    pub async fn run(&self, key: &Path, op: ObjectOp) -> Result<ObjectDone, Failure> {
        let path = self.path_of(key);
        let send = || panics::catch(responses::observe(self.send(&path, &op)));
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

    fn path_of(&self, key: &Path) -> Path {
        self.prefix.parts().chain(key.parts()).collect()
    }

    /// The client for a new write, and the tag of its uploads.
    fn writer(&self) -> (&dyn Client, &'static str) {
        match self.with_checksums.as_deref() {
            Some(client) if self.needs_checksums.load(Ordering::Relaxed) => (client, CHECKSUM_TAG),
            _ => (&*self.plain, ""),
        }
    }

    /// The client that has created an upload, and the server's id of it.
    fn creator_of(&self, upload: &str) -> (&dyn Client, String) {
        let tagged = upload.strip_prefix(CHECKSUM_TAG);
        match self.with_checksums.as_deref().zip(tagged) {
            Some((client, id)) => (client, id.to_owned()),
            None => (&*self.plain, upload.to_owned()),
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

/// The callers decide when to retry.
fn no_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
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
