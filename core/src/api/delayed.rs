//! The one table of requests that wait. It follows Kafka's `DelayedOperation` and its purgatory.
//!
//! An operation watches [`Key`]s. The node reports [`Progress`] to the operations that watch it, and to no others. An operation leaves the
//! table by completing, expiring or being cancelled, and the table then removes its watches and its deadline.

use std::any::Any;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_log::{FoundTimestamp, ReadError, ReadId, Records};
use trialog_partition::{Partitions, Waiter, Watch};
use trialog_txn::verification::Rejections;
use trialog_wire::ids::{LogId, Offset, RequestId};

use super::env::Env;

/// The longest that a Produce or a topic creation waits for the log of a new partition. Kafka does not wait, so there a client that
/// writes to a new topic at once gets an error.
pub const NEW_LOG_TIMEOUT: Duration = Duration::from_secs(5);

/// A timeout from a request. A negative one counts as zero.
pub fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Something that an operation waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// An offset of a partition. It also fires when the partition fails, is removed or loses its leadership.
    Partition(LogId, Watch),
    /// The result of a disk read.
    Read(ReadId),
    /// A new log opens, fails or is deleted.
    LogOpened(LogId),
    /// The local partitions reflect all committed metadata.
    Assigned,
    /// The committed metadata includes this offset.
    Metadata(Offset),
    /// The metadata log has new records, a new high watermark or a new leader.
    MetadataLog,
    /// Any change of the metadata quorum.
    Quorum,
}

/// The reason why an operation is asked to try to complete.
pub enum Progress<'a> {
    /// One of the operation's keys has fired.
    Reached(Key),
    /// A partition has lost the appends from this offset on, for the given reason. The watches on them have ended.
    AppendsLost(LogId, Offset, &'a str),
    /// The writes in a full log directory wait until an operator frees space.
    WritesBlocked,
    /// The result of [`Key::Read`], for records.
    Read(ReadId, Result<Records, ReadError>),
    /// The result of [`Key::Read`], for a lookup by timestamp.
    Lookup(ReadId, Result<Option<FoundTimestamp>, ReadError>),
    /// The result of [`Key::Read`], for an entire file.
    File(Result<Option<Bytes>, String>),
    /// The result of the transaction verification that this request has started.
    Verified(&'a Rejections),
    /// The controller has resigned, so [`Key::Metadata`] may be reached without the expected records.
    Resigned,
    /// The operation has waited for the memory of its response, and is next in line now.
    Memory,
}

/// A request that waits. It is plain data, so a node can be cloned.
pub trait DelayedOperation: Any + Debug + Send + CloneOperation {
    /// Lists the keys that the operation watches now.
    fn for_each_key(&self, _visit: &mut dyn FnMut(Key)) {}

    /// Records `progress`. True if the wait is over.
    fn try_complete(&mut self, _cx: &mut Cx, _env: &mut Env, _progress: Progress) -> bool {
        true
    }

    /// Responds, or inserts the request's next stage. The operation has left the table.
    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations);

    /// As [`DelayedOperation::complete`], after the deadline has passed.
    fn expire(self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        self.complete(cx, env, delayed);
    }

    /// Whether a disconnect of its client cancels it. A write continues, as if only its response were lost.
    fn is_cancellable(&self) -> bool {
        false
    }

    /// Completes the request without a response. The table has cancelled its disk reads.
    fn cancel(self: Box<Self>, _cx: &mut Cx, _env: &mut Env) {
        unreachable!("{self:?} is cancellable, but does not implement cancel");
    }
}

/// Lets `#[derive(Clone)]` of an operation serve the table.
pub trait CloneOperation {
    fn clone_operation(&self) -> Box<dyn DelayedOperation>;
}

impl<T: DelayedOperation + Clone> CloneOperation for T {
    fn clone_operation(&self) -> Box<dyn DelayedOperation> {
        Box::new(self.clone())
    }
}

impl Clone for Box<dyn DelayedOperation> {
    fn clone(&self) -> Self {
        (**self).clone_operation()
    }
}

/// All delayed operations. A request has at most one.
#[derive(Clone, Debug, Default)]
pub struct DelayedOperations {
    operations: BTreeMap<RequestId, Waiting>,
    /// Exactly the deadlines in `operations`.
    deadlines: BTreeSet<(Instant, RequestId)>,
    /// The watched keys, except [`Key::Partition`], which each partition keeps itself.
    watchers: BTreeSet<(Key, RequestId)>,
}

#[derive(Clone, Debug)]
struct Waiting {
    operation: Box<dyn DelayedOperation>,
    deadline: Option<Instant>,
}

impl DelayedOperations {
    /// Adds an operation and watches its keys. The caller has checked that it cannot complete yet.
    pub fn insert(
        &mut self,
        cx: &mut Cx,
        partitions: &mut Partitions,
        id: RequestId,
        operation: Box<dyn DelayedOperation>,
        deadline: Option<Instant>,
    ) {
        operation.for_each_key(&mut |key| self.watch(partitions, key, id));
        self.insert_watching(cx, id, operation, deadline);
    }

    /// As [`DelayedOperations::insert`], for an operation whose keys are watched already.
    pub fn insert_watching(
        &mut self,
        cx: &mut Cx,
        id: RequestId,
        operation: Box<dyn DelayedOperation>,
        deadline: Option<Instant>,
    ) {
        if let Some(at) = deadline {
            self.deadlines.insert((at, id));
            cx.wake(Trigger::Requests);
        }
        let waiting = Waiting {
            operation,
            deadline,
        };
        let previous = self.operations.insert(id, waiting);
        assert!(previous.is_none(), "{id:?} already waits");
    }

    /// The operation of a request, if it is a `T`.
    pub fn get<T: DelayedOperation>(&self, id: RequestId) -> Option<&T> {
        let operation: &dyn Any = &*self.operations.get(&id)?.operation;
        operation.downcast_ref()
    }

    /// As [`DelayedOperations::get`]. A caller that changes the operation's keys must also watch or unwatch them.
    pub fn get_mut<T: DelayedOperation>(&mut self, id: RequestId) -> Option<&mut T> {
        let operation: &mut dyn Any = &mut *self.operations.get_mut(&id)?.operation;
        operation.downcast_mut()
    }

    /// Removes the operation of a request, if it is a `T`.
    pub fn take<T: DelayedOperation>(
        &mut self,
        cx: &mut Cx,
        partitions: &mut Partitions,
        id: RequestId,
    ) -> Option<Box<T>> {
        let is_expected = |operation: &mut dyn DelayedOperation| (operation as &dyn Any).is::<T>();
        let waiting = self.remove_if(id, is_expected)?;
        let operation: Box<dyn Any> = self.release(cx, partitions, id, waiting);
        operation.downcast().ok()
    }

    /// Replaces the deadline of an operation.
    pub fn set_deadline(&mut self, cx: &mut Cx, id: RequestId, deadline: Option<Instant>) {
        if let Some(waiting) = self.operations.get_mut(&id)
            && waiting.deadline != deadline
        {
            if let Some(at) = std::mem::replace(&mut waiting.deadline, deadline) {
                self.deadlines.remove(&(at, id));
            }
            self.deadlines.extend(deadline.map(|at| (at, id)));
            cx.wake(Trigger::Requests);
        }
    }

    pub fn watch(&mut self, partitions: &mut Partitions, key: Key, id: RequestId) {
        if let Key::Partition(log, watch) = key {
            if let Some(partition) = partitions.of_mut(log) {
                partition.watchers.insert(watch, Waiter::Request(id));
            }
        } else {
            self.watchers.insert((key, id));
        }
    }

    pub fn unwatch(&mut self, partitions: &mut Partitions, key: Key, id: RequestId) {
        if let Key::Partition(log, watch) = key {
            if let Some(partition) = partitions.of_mut(log) {
                partition.watchers.remove(watch, Waiter::Request(id));
            }
        } else {
            self.watchers.remove(&(key, id));
        }
    }

    /// Reports progress to one operation, and completes it if its wait is over.
    pub fn notify(&mut self, cx: &mut Cx, env: &mut Env, id: RequestId, progress: Progress) {
        self.notify_many(cx, env, id, [progress]);
    }

    /// As [`DelayedOperations::notify`], for each item of `progress` until the wait is over.
    pub fn notify_many<'a>(
        &mut self,
        cx: &mut Cx,
        env: &mut Env,
        id: RequestId,
        progress: impl IntoIterator<Item = Progress<'a>>,
    ) {
        let is_over = |operation: &mut dyn DelayedOperation| {
            let mut progress = progress.into_iter();
            progress.any(|progress| operation.try_complete(cx, env, progress))
        };
        if let Some(waiting) = self.remove_if(id, is_over) {
            self.release(cx, env.logs.partitions, id, waiting)
                .complete(cx, env, self);
        }
    }

    /// Reports progress to the watchers of a range of keys, in order of key and then of arrival.
    pub fn notify_all(
        &mut self,
        cx: &mut Cx,
        env: &mut Env,
        keys: RangeInclusive<Key>,
        progress: fn(Key) -> Progress<'static>,
    ) {
        for (key, id) in self.watchers_of(keys).collect::<Vec<_>>() {
            // An earlier watcher may have completed this operation, or moved it to its next stage.
            if self.watchers.contains(&(key, id)) {
                self.notify(cx, env, id, progress(key));
            }
        }
    }

    /// Reports progress to all operations of one type.
    pub fn notify_each<T: DelayedOperation>(
        &mut self,
        cx: &mut Cx,
        env: &mut Env,
        progress: fn() -> Progress<'static>,
    ) {
        let ids = self.operations.keys().copied();
        for id in Vec::from_iter(ids.filter(|id| self.get::<T>(*id).is_some())) {
            self.notify(cx, env, id, progress());
        }
    }

    /// Reports to the watchers of `key` that it has fired.
    pub fn fire(&mut self, cx: &mut Cx, env: &mut Env, key: Key) {
        self.notify_all(cx, env, key..=key, Progress::Reached);
    }

    /// Passes the result of a disk read to the operation that watches it.
    pub fn on_read(&mut self, cx: &mut Cx, env: &mut Env, read: ReadId, result: Progress) {
        let key = Key::Read(read);
        let watcher = self.watchers_of(key..=key).next();
        if let Some((_, id)) = watcher {
            self.watchers.remove(&(key, id));
            self.notify(cx, env, id, result);
        }
    }

    /// Expires the operations whose deadline has passed, earliest first.
    pub fn expire(&mut self, cx: &mut Cx, env: &mut Env) {
        while let Some(&(deadline, id)) = self.deadlines.first()
            && deadline <= cx.now.mono
        {
            let waiting = self.operations.remove(&id);
            let waiting = waiting.expect("a deadline has an operation");
            if cx.out.decisions.is_enabled() {
                (waiting.operation).for_each_key(&mut |key| report_timeout(cx, env, key));
            }
            self.release(cx, env.logs.partitions, id, waiting)
                .expire(cx, env, self);
        }
    }

    /// The client of a request has disconnected.
    pub fn cancel(&mut self, cx: &mut Cx, env: &mut Env, id: RequestId) {
        let Some(waiting) = self.remove_if(id, |operation| operation.is_cancellable()) else {
            return;
        };
        let operation = self.release(cx, env.logs.partitions, id, waiting);
        operation.for_each_key(&mut |key| {
            if let Key::Read(read) = key {
                env.logs.store.cancel_read(cx, read);
            }
        });
        operation.cancel(cx, env);
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Asserts that no watch or deadline has outlived its operation.
    pub fn check(&self) {
        let deadlines = self
            .operations
            .values()
            .filter_map(|waiting| waiting.deadline);
        assert_eq!(deadlines.count(), self.deadlines.len(), "deadlines");
        for (key, id) in &self.watchers {
            assert!(self.operations.contains_key(id), "{id:?} has left {key:?}");
        }
    }

    fn watchers_of(&self, keys: RangeInclusive<Key>) -> impl Iterator<Item = (Key, RequestId)> {
        let (first, last) = keys.into_inner();
        let watchers = (first, RequestId(0))..=(last, RequestId(u64::MAX));
        self.watchers.range(watchers).copied()
    }

    /// [`DelayedOperations::release`] must follow.
    fn remove_if(
        &mut self,
        id: RequestId,
        condition: impl FnOnce(&mut dyn DelayedOperation) -> bool,
    ) -> Option<Waiting> {
        let Entry::Occupied(mut entry) = self.operations.entry(id) else {
            return None;
        };
        condition(&mut *entry.get_mut().operation).then(|| entry.remove())
    }

    /// Removes the deadline and the watches of an operation that has left the table.
    fn release(
        &mut self,
        cx: &mut Cx,
        partitions: &mut Partitions,
        id: RequestId,
        waiting: Waiting,
    ) -> Box<dyn DelayedOperation> {
        if let Some(at) = waiting.deadline {
            self.deadlines.remove(&(at, id));
            cx.wake(Trigger::Requests);
        }
        let operation = waiting.operation;
        operation.for_each_key(&mut |key| self.unwatch(partitions, key, id));
        operation
    }
}

/// Reports that a request's deadline has passed before a partition has reached the offset of `key`.
#[cold]
fn report_timeout(cx: &mut Cx, env: &Env, key: Key) {
    let Key::Partition(log, watch) = key else {
        return;
    };
    let (reason, awaited) = match watch {
        Watch::Written(end) => ("its records are not written", end),
        Watch::Acknowledged(end) => ("its records are not synced", end),
        Watch::Committed(end) => ("its records are not committed", end),
        Watch::Deleted(start) => ("it still waits for the log start of a replica", start),
        // A fetch reports its own timeout.
        Watch::Writes | Watch::Commits => return,
    };
    if let Some((partition, view)) = env.logs.partitions.of(log).zip(env.logs.store.view(log)) {
        decision!(
            cx.out,
            Subject::partition(&partition.topic, partition.index),
            "reaches the deadline of a request",
            reason,
            awaited,
            log_start = view.log_start,
            high_watermark = partition.high_watermark(),
            synced = partition.acknowledged(),
            end = view.end,
            isr = partition.assignment().isr
        );
    }
}
