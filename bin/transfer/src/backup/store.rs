//! Reads and writes the objects of a backup, with retries.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trialog_client::{Error, Result};
use trialog_core::wire::Parts;
use trialog_net::objects::bucket::{Access, Bucket, BucketError, ErrorKind};

use super::format::{Document, Index, OBJECT_BYTES_MAX, Point};
use crate::Observer;
use crate::report::{Outage, Reporter};

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The location of a backup.
#[derive(Clone)]
pub struct Store {
    bucket: Bucket,
    /// How long a request is retried. `None` is for ever.
    timeout: Option<Duration>,
    reporter: Reporter,
}

/// An object, or a phrase that says why it is unusable, such as "is missing".
pub(crate) type Found<T> = std::result::Result<T, String>;

impl Store {
    /// See [`Bucket::open`].
    pub fn open(
        url: &str,
        settings: &BTreeMap<String, String>,
        access: Access,
        timeout: Duration,
        observer: &Arc<dyn Observer>,
    ) -> Result<Store> {
        Ok(Store {
            bucket: Bucket::open(url, settings, access).map_err(Error::fatal)?,
            timeout: Some(timeout),
            reporter: Reporter::new(observer),
        })
    }

    pub(crate) fn reporter(&self) -> Reporter {
        self.reporter.clone()
    }

    pub(super) fn without_timeout(self) -> Store {
        Store {
            timeout: None,
            ..self
        }
    }

    pub(super) fn list(&self, folder: &str) -> Result<Vec<String>> {
        self.retry("list", folder, || self.bucket.list(folder))
    }

    /// The numbers of the points or indexes, in order.
    pub(super) fn numbers<D: Document>(&self) -> Result<Vec<u64>> {
        let names = self.list(D::FOLDER)?;
        let numbers = names
            .iter()
            .filter(|name| name.len() == 12)
            .filter_map(|name| name.parse().ok());
        Ok(numbers.collect())
    }

    pub(super) fn read(&self, key: &str, range: Range<u64>) -> Result<Found<Bytes>> {
        self.retry("read", key, || match self.bucket.get(key, range.clone()) {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(Err("is missing".to_owned())),
            result => result.map(Ok),
        })
    }

    pub(super) fn document<D: Document>(&self, number: u64) -> Result<Found<D>> {
        Ok(self
            .read(&D::key(number), 0..OBJECT_BYTES_MAX)?
            .and_then(|object| D::decode(&object)))
    }

    pub(crate) fn point(&self, number: u64) -> Result<Point> {
        let is_consistent = |point: &Point| {
            let mut topics = point.topics.values();
            point.number == number
                && topics.all(|saved| {
                    usize::try_from(saved.topic.partitions) == Ok(saved.partitions.len())
                })
        };
        let why = match self.document::<Point>(number)? {
            Ok(point) if is_consistent(&point) => return Ok(point),
            Ok(_) => "is damaged: it contradicts its name or itself".to_owned(),
            Err(why) => why,
        };
        Err(Error::fatal(format_args!("{} {why}", Point::key(number))))
    }

    /// While its point exists, an index has a second copy there.
    pub(super) fn index(&self, number: u64, backup_id: &str) -> Result<Found<Index>> {
        let index = match self.document::<Index>(number)? {
            Err(why) => self
                .document::<Point>(number)?
                .map(|point| point.index)
                .map_err(|_| why),
            index => index,
        };
        Ok(index.and_then(|index| {
            let is_ours = index.backup_id == backup_id;
            is_ours
                .then_some(index)
                .ok_or_else(|| "belongs to another backup".to_owned())
        }))
    }

    pub(super) fn put(&self, key: &str, data: &Parts) -> Result<()> {
        self.retry("write", key, || self.bucket.put(key, data.clone()))
    }

    /// Writes a point, unless another process has written it, and then its index.
    pub(super) fn commit(&self, point: &Point) -> Result<()> {
        let exists = |key: &str| self.retry("read", key, || self.bucket.exists(key));
        let (key, object) = (Point::key(point.number), Bytes::from(point.encode()));
        // After a long pause of this process, another one's point of this number may have expired.
        let previous = Point::key(point.number - 1);
        if point.number > 1 && !exists(&previous)? {
            return Err(Error::fatal(format_args!(
                "{previous} has disappeared from the backup, so this process stops"
            )));
        }
        // Some stores ignore the condition. And an attempt that timed out may have succeeded.
        if !exists(&key)? {
            self.retry("write", &key, || {
                match self.bucket.put_new(&key, object.clone().into()) {
                    Err(error) if error.kind == ErrorKind::Exists => Ok(()),
                    result => result,
                }
            })?;
        }
        if self.read(&key, 0..OBJECT_BYTES_MAX)? != Ok(object) {
            return Err(Error::fatal(format_args!(
                "another process has written {key}, so this one stops. Run only one backup for each location"
            )));
        }
        self.put_index(point)
    }

    pub(super) fn put_index(&self, point: &Point) -> Result<()> {
        self.put(&Index::key(point.number), &point.index.encode().into())
    }

    /// Replaces a missing or damaged index by the copy in its point, before that expires.
    pub(super) fn repair_index(&self, number: u64) -> Result<()> {
        if self.document::<Index>(number)?.is_err()
            && let Ok(point) = self.document::<Point>(number)?
        {
            self.put_index(&point)?;
        }
        Ok(())
    }

    pub(super) fn delete(&self, key: &str) -> Result<()> {
        self.retry("delete", key, || self.bucket.delete(key))
    }

    fn retry<T>(
        &self,
        verb: &str,
        key: &str,
        attempt: impl Fn() -> std::result::Result<T, BucketError>,
    ) -> Result<T> {
        let (mut outage, mut backoff) = (Outage::new(self.timeout), BACKOFF_MIN);
        loop {
            let error = match attempt() {
                Ok(value) => return Ok(value),
                Err(error) => Error {
                    is_retriable: error.kind == ErrorKind::Failed,
                    ..Error::fatal(format_args!(
                        "cannot {verb} {key} of the backup: {}",
                        error.cause
                    ))
                },
            };
            outage.note(Err(error), &self.reporter)?;
            std::thread::sleep(backoff);
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }
}
