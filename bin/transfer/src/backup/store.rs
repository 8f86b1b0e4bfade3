//! Reads and writes the objects of a backup, with retries. Threads overlap the requests, each of
//! which waits for tens of milliseconds.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use trialog_objects::bucket::{Access, Bucket, BucketError, ErrorKind};
use trialog_transfer_core::io::{self, Error, Found, Result, Unusable};
use trialog_wire::wire::Parts;

use crate::Observer;
use crate::report::{OUTAGE_GRACE, Reporter, Reporting};

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
const UPLOADS_MAX: usize = 3;
const DELETIONS_MAX: usize = 16;
/// Older reads were announced by an operation that has failed.
const READS_MAX: usize = 64;

/// The location of a backup.
pub struct Store {
    requests: Requests,
    pub(crate) reporter: Reporter,
    reads: VecDeque<(String, Range<u64>, JoinHandle<Found<Bytes>>)>,
    uploads: VecDeque<JoinHandle<Result<()>>>,
}

#[derive(Clone)]
struct Requests {
    bucket: Bucket,
    timeout: Duration,
    /// A service retries everything but a read for ever: only one object may be unreadable.
    is_patient: bool,
    reporter: Reporter,
}

impl Store {
    /// See [`Bucket::open`].
    pub fn open(
        url: &str,
        settings: &BTreeMap<String, String>,
        access: Access,
        timeout: Duration,
        observer: &Arc<dyn Observer>,
    ) -> trialog_client::Result<Store> {
        Ok(Store::new(Requests {
            bucket: Bucket::open(url, settings, access).map_err(trialog_client::Error::fatal)?,
            timeout,
            is_patient: false,
            reporter: Reporter::new(observer),
        }))
    }

    fn new(requests: Requests) -> Store {
        Store {
            reporter: requests.reporter.clone(),
            requests,
            reads: VecDeque::new(),
            uploads: VecDeque::new(),
        }
    }

    /// The same location, for another thread.
    pub(super) fn duplicate(&self) -> Store {
        Store::new(Requests {
            is_patient: false,
            ..self.requests.clone()
        })
    }

    pub(super) fn retry_for_ever(&mut self) {
        self.requests.is_patient = true;
    }

    fn finish_uploads(&mut self, remaining: usize) -> Result<()> {
        let count = self.uploads.len().saturating_sub(remaining);
        self.uploads.drain(..count).try_for_each(join)
    }
}

impl Reporting for Store {
    fn reporter(&mut self) -> &mut Reporter {
        &mut self.reporter
    }
}

crate::report::impl_host!(Store);

impl io::Store for Store {
    fn list(&mut self, folder: &str) -> Result<Vec<String>> {
        // Each page has its own retries and its own timeout.
        let mut listing = self.requests.bucket.list(folder);
        loop {
            if let Some(names) = self.requests.run("list", folder, |_| listing.advance())? {
                return Ok(names);
            }
        }
    }

    fn exists(&mut self, key: &str) -> Result<bool> {
        self.requests.run("read", key, |bucket| bucket.exists(key))
    }

    fn prefetch(&mut self, key: &str, range: Range<u64>) {
        let (requests, owned, part) = (self.requests.clone(), key.to_owned(), range.clone());
        self.reads
            .drain(..self.reads.len().saturating_sub(READS_MAX));
        self.reads.push_back((
            key.to_owned(),
            range,
            thread::spawn(move || requests.read(&owned, &part)),
        ));
    }

    fn read(&mut self, key: &str, range: Range<u64>) -> Result<Found<Bytes>> {
        let started = self
            .reads
            .iter()
            .position(|(other, part, _)| other == key && *part == range);
        Ok(match started.and_then(|index| self.reads.remove(index)) {
            Some((_, _, read)) => join(read),
            None => self.requests.read(key, &range),
        })
    }

    fn put(&mut self, key: &str, data: Parts) -> Result<()> {
        self.requests.put(key, &data)
    }

    fn try_put(&mut self, key: &str, data: Parts) -> Result<()> {
        let put = |bucket: &Bucket| bucket.put(key, data.clone());
        let result = self.requests.retry("write", key, false, put);
        result.map_err(|error| Error {
            is_retriable: error.kind == ErrorKind::Failed,
            ..failed("write", key, &error)
        })
    }

    fn put_new(&mut self, key: &str, data: Bytes) -> Result<Bytes> {
        // Some stores ignore the condition. And an attempt that timed out may have succeeded.
        self.requests.run("write", key, |bucket| {
            if bucket.exists(key)? {
                return Ok(());
            }
            match bucket.put_new(key, data.clone().into()) {
                Err(error) if error.kind == ErrorKind::Exists => Ok(()),
                Err(error) if error.kind == ErrorKind::Unsupported => {
                    self.reporter.warn("the store has no conditional writes, so a second backup at this location can damage it unnoticed");
                    bucket.put(key, data.clone().into())
                }
                result => result,
            }
        })?;
        self.requests.run("read", key, |bucket| {
            bucket.get(key, 0..data.len() as u64 + 1)
        })
    }

    fn start_put(&mut self, key: String, data: Parts) -> Result<()> {
        let requests = self.requests.clone();
        self.uploads
            .push_back(thread::spawn(move || requests.put(&key, &data)));
        self.finish_uploads(UPLOADS_MAX)
    }

    fn finish_puts(&mut self) -> Result<()> {
        self.finish_uploads(0)
    }

    fn delete(&mut self, keys: Vec<String>) -> Result<()> {
        let requests = &self.requests;
        let delete = |key: &String| requests.run("delete", key, |bucket| bucket.delete(key));
        thread::scope(|scope| {
            let chunks = keys.chunks(keys.len().div_ceil(DELETIONS_MAX).max(1));
            let jobs = Vec::from_iter(
                chunks.map(|keys| scope.spawn(move || keys.iter().try_for_each(delete))),
            );
            jobs.into_iter()
                .try_for_each(|job| job.join().expect("a panic ends the process"))
        })
    }
}

impl Requests {
    fn read(&self, key: &str, range: &Range<u64>) -> Found<Bytes> {
        let result = self.retry("read", key, false, |bucket| bucket.get(key, range.clone()));
        result.map_err(|error| match error.kind {
            ErrorKind::NotFound => Unusable::Missing,
            _ => Unusable::Unreadable(error.cause),
        })
    }

    fn put(&self, key: &str, data: &Parts) -> Result<()> {
        self.run("write", key, |bucket| bucket.put(key, data.clone()))
    }

    fn run<T>(
        &self,
        verb: &str,
        key: &str,
        attempt: impl FnMut(&Bucket) -> std::result::Result<T, BucketError>,
    ) -> Result<T> {
        self.retry(verb, key, self.is_patient, attempt)
            .map_err(|error| failed(verb, key, &error))
    }

    fn retry<T>(
        &self,
        verb: &str,
        key: &str,
        is_patient: bool,
        mut attempt: impl FnMut(&Bucket) -> std::result::Result<T, BucketError>,
    ) -> std::result::Result<T, BucketError> {
        let (started, mut backoff) = (Instant::now(), BACKOFF_MIN);
        let mut first_failure = None;
        loop {
            let error = match attempt(&self.bucket) {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let is_retriable = error.kind == ErrorKind::Failed;
            // One attempt can take longer than the timeout, so that starts at the first failure.
            let failing_for = first_failure.get_or_insert_with(Instant::now).elapsed();
            if !is_patient && (!is_retriable || failing_for >= self.timeout) {
                return Err(error);
            }
            if !is_retriable || started.elapsed() >= OUTAGE_GRACE {
                self.reporter.warn(&format!(
                    "cannot {verb} {key} of the backup: {error}. Retrying"
                ));
            }
            thread::sleep(backoff);
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }
}

fn failed(verb: &str, key: &str, error: &BucketError) -> Error {
    Error::fatal(format_args!("cannot {verb} {key} of the backup: {error}"))
}

fn join<T>(job: JoinHandle<T>) -> T {
    job.join().expect("a panic ends the process")
}
