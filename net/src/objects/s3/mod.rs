//! An S3-compatible server as the object store, through the library `object_store`.

mod connector;
mod panics;
mod responses;
mod settings;

use std::error::Error;
use std::iter::successors;

use bytes::Bytes;
use object_store::aws::AmazonS3;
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

pub struct S3(PrefixStore<AmazonS3>);

impl S3 {
    /// `location` is `BUCKET/PREFIX`.
    pub fn open(config: &Config, location: &str) -> Result<S3, String> {
        if config.trialog_remote_part_bytes() < PART_BYTES_MIN {
            return Err(format!(
                "S3 needs a trialog.remote.part.bytes of at least {PART_BYTES_MIN}"
            ));
        }
        // It fails only if a provider is installed already.
        #[allow(deprecated, reason = "the listeners use ring too")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        let client = settings::client(config, bucket)?;
        panics::install_hook();
        Ok(S3(PrefixStore::new(client, prefix)))
    }

    pub async fn run(&self, path: &Path, op: ObjectOp) -> Result<ObjectDone, Failure> {
        let (result, outcome) = panics::catch(responses::observe(self.send(path, &op))).await?;
        let error = match result {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let Some(Outcome {
            mut failure,
            is_empty,
        }) = outcome
        else {
            return Err(Failure::other(
                "it could not be signed. Check the source of the credentials, and its token file",
            ));
        };
        match op {
            ObjectOp::Get(range) if is_empty && range.start == 0 => {
                Ok(ObjectDone::Read(Bytes::new()))
            }
            ObjectOp::Head if is_empty => Ok(ObjectDone::Size(0)),
            ObjectOp::Delete if failure.error == ObjectError::NotFound => Ok(ObjectDone::Done),
            _ => {
                if causes(&error).any(|cause| cause.is::<reqwest::Error>()) {
                    failure.cause += &format!(": {}", root_cause(&error));
                }
                Err(failure)
            }
        }
    }

    async fn send(&self, path: &Path, op: &ObjectOp) -> object_store::Result<ObjectDone> {
        let store = &self.0;
        let payload = |data: &Parts| PutPayload::from_iter(data.slices().iter().cloned());
        match op {
            ObjectOp::Get(range) => {
                return store
                    .get_range(path, range.clone())
                    .await
                    .map(ObjectDone::Read);
            }
            ObjectOp::Head => return self.size(path).await.map(ObjectDone::Size),
            ObjectOp::CreateUpload => {
                return store.create_multipart(path).await.map(ObjectDone::Id);
            }
            ObjectOp::PutPart {
                upload,
                index,
                data,
                ..
            } => {
                let part = store.put_part(path, upload, *index as usize, payload(data));
                return Ok(ObjectDone::Id(part.await?.content_id));
            }
            ObjectOp::Put(data) => _ = store.put(path, payload(data)).await?,
            ObjectOp::CompleteUpload { upload, parts } => {
                let parts = parts
                    .iter()
                    .cloned()
                    .map(|content_id| PartId { content_id });
                store
                    .complete_multipart(path, upload, parts.collect())
                    .await?;
            }
            ObjectOp::AbortUpload { upload } => store.abort_multipart(path, upload).await?,
            ObjectOp::Delete => store.delete(path).await?,
        }
        Ok(ObjectDone::Done)
    }

    /// Reads the first byte. The response to a HEAD has no error code, so a missing bucket would
    /// look like a lost object.
    async fn size(&self, path: &Path) -> object_store::Result<u64> {
        let options = GetOptions::new().with_range(Some(0..1));
        let response = self.0.get_opts(path, options).await?;
        let size = response.meta.size;
        // An unread body would close the connection.
        response.bytes().await?;
        Ok(size)
    }
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    successors(Some(error), |&error| error.source())
}

/// The text of the system, the resolver or TLS. The errors around it may quote a URL.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    causes(error).last().unwrap_or(error).to_string()
}
