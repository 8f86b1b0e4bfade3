//! Carries out the requests of tiered storage on its own threads, against a directory or an S3-compatible store. It never retries.

mod directory;

use std::sync::Arc;
use std::task::{Context, Poll};

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, Error, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig};
use tokio::runtime::{Builder, Handle};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use trialog_core::config::Config;
use trialog_core::io::{Input, Token};
use trialog_core::object::{ObjectDone, ObjectError, ObjectOp, ObjectRequest, ObjectResult};
use trialog_core::wire::Parts;

use directory::Directory;

/// S3 rejects smaller parts, except the last.
const S3_PART_BYTES_MIN: i64 = 5 << 20;

/// The client of the object store. The default has none, for a node without tiered storage.
#[derive(Default)]
pub struct Objects(Option<Client>);

struct Client {
    store: Arc<Store>,
    runtime: Handle,
    sender: UnboundedSender<Input>,
    results: UnboundedReceiver<Input>,
}

enum Store {
    Directory(Directory),
    S3(PrefixStore<AmazonS3>),
}

impl Objects {
    /// Prepares the client for `trialog.remote.url`. It sends no request, so a node starts while S3 is down.
    ///
    /// # Errors
    /// The message for the operator.
    pub fn start(config: &Config, cores: usize) -> Result<Objects, String> {
        let Some(url) = config
            .trialog_remote_url()
            .filter(|_| config.roles().broker)
        else {
            return Ok(Objects(None));
        };
        let store = match url.strip_prefix("file://") {
            Some(path) => Directory::open(path, config.log_dirs()).map(Store::Directory),
            None => open_s3(config, url.trim_start_matches("s3://")).map(Store::S3),
        };
        let store = Arc::new(
            store.map_err(|cause| format!("cannot use trialog.remote.url={url}: {cause}."))?,
        );
        let runtime = Builder::new_multi_thread()
            .worker_threads((cores / 4).clamp(1, 4))
            .max_blocking_threads(16)
            .thread_name("trialog-objects")
            .enable_all()
            .build();
        let runtime = runtime
            .map_err(|error| format!("cannot start the threads of tiered storage: {error}."))?;
        let (sender, results) = unbounded_channel();
        // Dropping a runtime would wait for requests that hang.
        Ok(Objects(Some(Client {
            store,
            runtime: Box::leak(Box::new(runtime)).handle().clone(),
            sender,
            results,
        })))
    }

    pub(crate) fn submit(&self, token: Token, request: ObjectRequest) {
        let client = self
            .0
            .as_ref()
            .expect("a broker with tiered storage has a store");
        let (store, sender) = (client.store.clone(), client.sender.clone());
        client.runtime.spawn(async move {
            let result = tokio::time::timeout(request.timeout, store.run(request))
                .await
                .unwrap_or(Err(ObjectError::TimedOut));
            // The driver may have ended.
            let _ = sender.send(Input::Object { token, result });
        });
    }

    /// Appends the results to `done`, or wakes `cx` when there are some.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, done: &mut Vec<Input>) -> Poll<()> {
        self.0.as_mut().map_or(Poll::Pending, |client| {
            client.results.poll_recv_many(cx, done, 64).map(drop)
        })
    }
}

impl Store {
    async fn run(&self, request: ObjectRequest) -> ObjectResult {
        // It rejects `..`. A key has a topic name, which may come from any writer of the metadata topic.
        let path = Path::parse(&request.key).map_err(|_| ObjectError::Failed)?;
        match self {
            Store::Directory(directory) => directory.run(&path, request.op).await,
            Store::S3(store) => run_in_cloud(store, &path, request.op)
                .await
                .map_err(classify),
        }
    }
}

fn open_s3(config: &Config, location: &str) -> Result<PrefixStore<AmazonS3>, String> {
    if config.trialog_remote_part_bytes() < S3_PART_BYTES_MIN {
        return Err(format!(
            "S3 needs a trialog.remote.part.bytes of at least {S3_PART_BYTES_MIN}"
        ));
    }
    // It fails only if a provider is installed already.
    #[allow(deprecated, reason = "the listeners use ring too")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
    let builder = AmazonS3Builder::from_env();
    // The client would panic at its first request.
    let endpoints = [AmazonS3ConfigKey::Endpoint, AmazonS3ConfigKey::S3Endpoint]
        .map(|key| builder.get_config_value(&key));
    if endpoints.iter().flatten().any(|url| {
        !url.parse::<hyper::Uri>()
            .is_ok_and(|url| url.scheme().is_some())
    }) {
        return Err("AWS_ENDPOINT_URL must be a URL with a scheme and a host".to_owned());
    }
    let store = builder
        .with_bucket_name(bucket)
        .with_retry(RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        })
        .with_config(
            AmazonS3ConfigKey::Client(ClientConfigKey::Timeout),
            format!("{}ms", 2 * config.trialog_remote_request_timeout_ms()),
        )
        .with_disable_bulk_delete(true)
        .build();
    Ok(PrefixStore::new(
        store.map_err(|error| error.to_string())?,
        prefix,
    ))
}

async fn run_in_cloud(
    store: &(impl ObjectStore + MultipartStore),
    path: &Path,
    op: ObjectOp,
) -> Result<ObjectDone, Error> {
    let payload = |data: Parts| PutPayload::from_iter(data.slices().iter().cloned());
    match op {
        ObjectOp::Get(range) => return store.get_range(path, range).await.map(ObjectDone::Read),
        ObjectOp::Head => return Ok(ObjectDone::Size(store.head(path).await?.size)),
        ObjectOp::CreateUpload => return store.create_multipart(path).await.map(ObjectDone::Id),
        ObjectOp::PutPart {
            upload,
            index,
            data,
            ..
        } => {
            return Ok(ObjectDone::Id(
                store
                    .put_part(path, &upload, index as usize, payload(data))
                    .await?
                    .content_id,
            ));
        }
        ObjectOp::Put(data) => _ = store.put(path, payload(data)).await?,
        ObjectOp::CompleteUpload { upload, parts } => {
            let parts = parts.into_iter().map(|content_id| PartId { content_id });
            store
                .complete_multipart(path, &upload, parts.collect())
                .await?;
        }
        ObjectOp::AbortUpload { upload } => store.abort_multipart(path, &upload).await?,
        ObjectOp::Delete => match store.delete(path).await {
            Err(Error::NotFound { .. }) => {}
            other => other?,
        },
    }
    Ok(ObjectDone::Done)
}

fn classify(error: Error) -> ObjectError {
    match error {
        Error::NotFound { .. } => ObjectError::NotFound,
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => ObjectError::Denied,
        _ => ObjectError::Failed,
    }
}
