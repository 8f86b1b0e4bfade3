//! Carries out the requests of tiered storage on its own threads, against a directory, S3 or Azure Blob Storage.
//! It never retries. Commands use the same stores through [`bucket`].
#![forbid(unsafe_code)]

pub mod bucket;
mod cloud;
mod directory;
mod failure;

use std::sync::Arc;
use std::task::{Context, Poll};

use object_store::path::Path;
use tokio::runtime::{Builder, Handle};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use trialog_base::config::Config;
use trialog_base::io::{Input, Token};
use trialog_base::object::{ObjectDone, ObjectOp, ObjectRequest};

use cloud::Cloud;
pub use cloud::Service;
use directory::Directory;
use failure::{Failure, FailureLog};

const THREAD_NAME: &str = "trialog-objects";

/// The client of the object store. The default has none, for a node without tiered storage.
#[derive(Default)]
pub struct Objects(Option<Client>);

struct Client {
    store: Arc<Store>,
    failures: Arc<FailureLog>,
    runtime: Handle,
    sender: UnboundedSender<Input>,
    results: UnboundedReceiver<Input>,
}

enum Store {
    Directory(Directory),
    Cloud(Cloud),
}

/// The result of a write that replaces no object.
#[derive(Clone, Copy)]
enum Creation {
    Created,
    Exists,
    /// The store cannot do that, and has written nothing.
    Unsupported,
}

/// The response to one request of a listing.
enum Page {
    Names {
        names: Vec<String>,
        /// The token of the next page, if there is one.
        next: Option<String>,
    },
    /// The store no longer accepts the token of this page.
    TokenRejected(Failure),
}

impl Objects {
    /// Prepares the client for `trialog.remote.url`. It sends no request, so a node starts while the store is down.
    /// Call it after the process has set its panic hook.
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
        let store = match Service::of(url) {
            Some((service, location)) => Cloud::open(config, service, location).map(Store::Cloud),
            None => {
                let path = url.strip_prefix("file://").expect("the URL was checked");
                Directory::open(path, config.log_dirs()).map(Store::Directory)
            }
        };
        let store = Arc::new(
            store.map_err(|cause| format!("cannot use trialog.remote.url={url}: {cause}."))?,
        );
        let runtime = Builder::new_multi_thread()
            .worker_threads((cores / 4).clamp(1, 4))
            .max_blocking_threads(16)
            .thread_name(THREAD_NAME)
            .enable_all()
            .build();
        let runtime = runtime
            .map_err(|error| format!("cannot start the threads of tiered storage: {error}."))?;
        let (sender, results) = unbounded_channel();
        // Dropping a runtime would wait for requests that hang.
        Ok(Objects(Some(Client {
            store,
            failures: Arc::default(),
            runtime: Box::leak(Box::new(runtime)).handle().clone(),
            sender,
            results,
        })))
    }

    /// Starts a request. [`Objects::poll`] returns its result.
    pub fn submit(&self, token: Token, request: ObjectRequest) {
        let client = self
            .0
            .as_ref()
            .expect("a broker with tiered storage has a store");
        let (store, sender) = (client.store.clone(), client.sender.clone());
        let failures = client.failures.clone();
        client.runtime.spawn(async move {
            let ObjectRequest { key, op, timeout } = request;
            let (operation, _) = op.summary();
            let result = tokio::time::timeout(timeout, store.run(&key, op))
                .await
                .map_err(|_| Failure::timed_out(timeout))
                .flatten()
                .inspect_err(|failure| failures.report(operation, &key, failure))
                .map_err(|failure| failure.error);
            // The driver may have ended.
            let _ = sender.send(Input::Object { token, result });
        });
    }

    /// Appends the results to `done`, or wakes `cx` when there are some.
    pub fn poll(&mut self, cx: &mut Context<'_>, done: &mut Vec<Input>) -> Poll<()> {
        self.0.as_mut().map_or(Poll::Pending, |client| {
            client.results.poll_recv_many(cx, done, 64).map(drop)
        })
    }
}

impl Store {
    async fn run(&self, key: &str, op: ObjectOp) -> Result<ObjectDone, Failure> {
        // It rejects `..`. A key has a topic name, which may come from any writer of the metadata topic.
        let path = Path::parse(key).map_err(|_| Failure::other("the key is invalid"))?;
        match self {
            Store::Directory(directory) => directory.run(&path, op).await,
            Store::Cloud(cloud) => cloud.run(&path, op).await,
        }
    }
}
