//! Runs a bucket's requests to S3 or Azure on the store's threads, with timeouts for a slow link.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use tokio::runtime::{Builder, Runtime};
use trialog_base::object::ObjectOp;
use trialog_wire::wire::Parts;

use super::Store;
use crate::cloud::Cloud;
use crate::failure::Failure;
use crate::{Creation, Page, Service, THREAD_NAME};

/// For a request without data, and for each pause in a read.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// For one page, which may be large.
const LIST_TIMEOUT: Duration = Duration::from_secs(2 * 60);
/// Bounds even a transfer that makes progress.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2 * 3600);
/// The library does not report the progress of a write, so its timeout follows from this rate. TCP
/// detects a dead link much sooner.
const WRITE_BYTES_PER_SECOND_MIN: u64 = 32 << 10;

/// Shared by all buckets. Dropping a runtime would wait for requests that hang.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name(THREAD_NAME)
        .enable_all()
        .build()
});

pub struct BlockingCloud {
    cloud: Arc<Cloud>,
    runtime: &'static Runtime,
}

impl BlockingCloud {
    /// `location` is `BUCKET/PREFIX`.
    pub fn open(
        service: Service,
        location: &str,
        settings: &BTreeMap<String, String>,
    ) -> Result<BlockingCloud, String> {
        let cloud = Arc::new(Cloud::new(service, location, settings, TRANSFER_TIMEOUT)?);
        let runtime = LazyLock::force(&RUNTIME)
            .as_ref()
            .map_err(|error| format!("cannot start the threads of the store's client: {error}"))?;
        Ok(BlockingCloud { cloud, runtime })
    }

    /// The request does not run on the calling thread, where a panic would end the process.
    fn wait<T: Send + 'static>(
        &self,
        timeout: Duration,
        request: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Result<T, Failure> {
        let (sender, receiver) = mpsc::channel();
        self.runtime.spawn(async move {
            let result = tokio::time::timeout(timeout, request).await;
            let _ = sender.send(result);
        });
        receiver
            .recv()
            .map_err(|_| Failure::other("the store's client panicked"))?
            .map_err(|_| Failure::timed_out(timeout))?
    }
}

impl Store for BlockingCloud {
    fn run(&self, key: Path, op: ObjectOp) -> Result<(), Failure> {
        let cloud = self.cloud.clone();
        self.wait(RESPONSE_TIMEOUT, async move { cloud.run(&key, op).await })
            .map(drop)
    }

    fn put(&self, key: Path, data: Parts) -> Result<(), Failure> {
        let cloud = self.cloud.clone();
        self.wait(write_timeout(&data), async move {
            cloud.run(&key, ObjectOp::Put(data)).await.map(drop)
        })
    }

    fn put_new(&self, key: Path, data: Parts) -> Result<Creation, Failure> {
        let cloud = self.cloud.clone();
        self.wait(write_timeout(&data), async move {
            cloud.put_new(&key, &data).await
        })
    }

    fn get(&self, key: Path, range: Range<u64>) -> Result<Bytes, Failure> {
        let cloud = self.cloud.clone();
        self.wait(TRANSFER_TIMEOUT, async move {
            cloud.read(&key, range, RESPONSE_TIMEOUT).await
        })
    }

    fn list(&self, folder: Path, token: Option<String>) -> Result<Page, Failure> {
        let cloud = self.cloud.clone();
        self.wait(
            LIST_TIMEOUT,
            async move { cloud.list(&folder, token).await },
        )
    }
}

fn write_timeout(data: &Parts) -> Duration {
    RESPONSE_TIMEOUT + Duration::from_secs(data.len() as u64 / WRITE_BYTES_PER_SECOND_MIN)
}
