//! Deletes remote segments: commits DELETE_SEGMENT_STARTED, waits for late writes, removes the objects, and commits DELETE_SEGMENT_FINISHED.
//!
//! Nothing fences the records of a former leader. So a segment is deleted only for a reason that
//! stays true: it is below a log start, its topic is deleted, or it is `abandoned`. A step that
//! fails is repeated at the next periodic check.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::invariant;
use trialog_base::mutate;
use trialog_base::object::ObjectOp;
use trialog_base::time::Instant;
use trialog_wire::ids::{LogId, PartitionIndex, Uuid};

use crate::backoff::Backoff;
use crate::binding::Marker;
use crate::catalog::{Catalog, PartitionKey, RemoteLog};
use crate::context::{Context, Ticket};
use crate::instrumentation::{Mark, Mutant};
use crate::layout::ObjectNames;
use crate::segment::{Segment, State};

/// An uploader's catalog may be one request timeout old, and its write may land three later.
const DELAY_TIMEOUTS: u32 = 4;

/// The deletions that one check of a partition starts. Their records share a batch.
const BATCH_MAX: usize = 1000;

/// The limit on queued segments, and on remembered topics.
const BACKLOG_MAX: usize = 10_000;

#[derive(Clone, Debug)]
enum Stage {
    /// These objects follow.
    Deleting(Vec<String>),
    /// A deletion in another store succeeds too.
    ReadingMarker,
}

/// What the catalog had about a segment when it was queued. Later records cannot change this copy,
/// so no record can violate the assertion about it.
#[derive(Clone, Copy, Debug)]
struct Queued {
    state: State,
    since: Instant,
}

impl Queued {
    /// Whether its deletion is committed, and no write of its objects can still arrive.
    fn is_deletable(self, now: Instant, timeout: Duration) -> bool {
        self.state == State::DeleteStarted && self.since + timeout * DELAY_TIMEOUTS <= now
    }
}

#[derive(Clone, Debug, Default)]
pub struct Deletions {
    queued: BTreeMap<(PartitionKey, Uuid), Queued>,
    running: BTreeMap<(PartitionKey, Uuid), (Ticket, Stage)>,
    backoff: Backoff,
    /// No deletion starts before this time.
    retry_at: Instant,
    /// The topics whose deletion this node has seen. A topic that its metadata merely lacks may be new, or lost by accident.
    removed_topics: VecDeque<Uuid>,
}

impl Deletions {
    pub fn on_topic_removed(&mut self, topic: Uuid) {
        self.removed_topics.push_front(topic);
        self.removed_topics.truncate(BACKLOG_MAX);
    }

    /// Checks a partition that this broker leads, whether or not it is still tiered.
    pub fn review_led(&mut self, ctx: &mut Context, catalog: &Catalog, log: LogId) -> Option<()> {
        let (view, epoch) = (ctx.logs.store.view(log)?, ctx.leader_epoch(log)?);
        let (remote, key) = (catalog.of(&view)?, (view.topic_id, view.partition));
        let start = view.durable_start;
        mutate!(ctx.cx.mutants, Mutant::DeleteCopyBelowUnsyncedStart => let start = view.log_start);
        let obsolete = select(remote, |segment| {
            segment.last_epoch() <= epoch && segment.end <= start
        });
        for segment in obsolete.iter().filter_map(|id| remote.segment(*id)) {
            invariant!(
                ctx.cx.mutants,
                segment.end <= view.durable_start,
                "{}-{}: deleting the remote offsets below {}, but the durable log start is {}",
                view.topic,
                view.partition,
                segment.end,
                view.durable_start
            );
            decision!(
                ctx.cx.out,
                Subject::records(view.topic, view.partition, segment.start..segment.end),
                "marks a remote segment for deletion",
                "it is below the log start",
                id = segment.id,
                durable_log_start = view.durable_start
            );
        }
        self.delete(ctx, key, remote, &obsolete);
        Some(())
    }

    /// Checks a partition of an unknown topic. Any broker records the deletion, and the leader of its metadata partition carries it out.
    pub fn review_unknown(
        &mut self,
        ctx: &mut Context,
        metadata_topic: Uuid,
        key: PartitionKey,
        remote: &RemoteLog,
    ) {
        if remote.is_deleted {
            let partition = ctx
                .logs
                .partitions
                .find(metadata_topic, PartitionIndex(remote.shard as i32));
            if partition.is_some_and(|partition| partition.leads()) {
                mutate!(ctx.cx.mutants, Mutant::KeepObjectsOfDeletedTopic => return);
                invariant!(
                    ctx.cx.mutants,
                    ctx.logs.image.topics.by_id(key.0).is_none(),
                    "{}-{}: deleting all remote segments of a topic that exists",
                    remote.topic,
                    key.1
                );
                self.delete(ctx, key, remote, &select(remote, |_| true));
            }
        } else if self.removed_topics.contains(&key.0) {
            let record = ctx.author(&remote.topic, key).partition_deleted();
            ctx.write(remote.shard, &[record]);
        }
    }

    fn delete(
        &mut self,
        ctx: &mut Context,
        key: PartitionKey,
        remote: &RemoteLog,
        obsolete: &[Uuid],
    ) {
        // The next check finds the same segments.
        if !obsolete.is_empty() && !ctx.io.writer.has_backlog(remote.shard) {
            let author = ctx.author(&remote.topic, key);
            ctx.write(
                remote.shard,
                &Vec::from_iter(
                    obsolete
                        .iter()
                        .map(|id| author.changed(*id, State::DeleteStarted)),
                ),
            );
        }
        for segment in remote
            .segments()
            .filter(|segment| segment.state == State::DeleteStarted)
        {
            let is_due = ctx.now().since(segment.since) >= ctx.timeout() * DELAY_TIMEOUTS;
            if is_due
                && self.queued.len() < BACKLOG_MAX
                && !self.running.contains_key(&(key, segment.id))
            {
                let (state, since) = (segment.state, segment.since);
                self.queued
                    .insert((key, segment.id), Queued { state, since });
            }
        }
    }

    pub fn poll(&mut self, ctx: &mut Context, catalog: &Catalog) {
        self.running.retain(|(key, id), (ticket, stage)| {
            let Some(result) = ctx.take_object(*ticket) else {
                return true;
            };
            if result.is_err() {
                // Concurrent failures count once.
                if self.retry_at <= ctx.now() {
                    self.retry_at = self.backoff.after_failure(ctx);
                }
                return false;
            }
            self.backoff.reset();
            let Some(marker) = ctx.marker().filter(|_| ctx.may_delete()) else {
                return false;
            };
            let Stage::Deleting(objects) = stage else {
                if let Some(remote) = catalog.logs.get(key)
                    && Marker::is_found(ctx, &result)
                {
                    ctx.cx.out.mark(Mark::RemoteSegmentDeleted);
                    let author = ctx.author(&remote.topic, *key);
                    ctx.write(remote.shard, &[author.changed(*id, State::DeleteFinished)]);
                }
                return false;
            };
            if let Some(object) = objects.pop() {
                *ticket = ctx.request(object, ObjectOp::Delete);
            } else {
                *ticket = marker.read(ctx);
                *stage = Stage::ReadingMarker;
            }
            true
        });
        while self.running.len()
            < ctx
                .logs
                .config
                .remote_log_manager_expiration_thread_pool_size() as usize
            && ctx.may_delete()
            && ctx.has_reached(self.retry_at)
            && let Some(((key, id), queued)) = self.queued.pop_first()
        {
            if let Some(remote) = catalog.logs.get(&key)
                && let Some(segment) = remote.segment(id)
            {
                invariant!(
                    ctx.cx.mutants,
                    queued.is_deletable(ctx.now(), ctx.timeout()),
                    "{}-{}: deleting the objects of remote segment {id} while its deletion must still wait",
                    remote.topic,
                    key.1
                );
                let names = ObjectNames::new(&remote.topic, key, segment);
                decision!(
                    ctx.cx.out,
                    Subject::records(&remote.topic, key.1, segment.start..segment.end),
                    "deletes the objects of a remote segment",
                    "it is marked for deletion",
                    id,
                    marked_ms_ago = ctx.now().since(segment.since),
                    request_timeout_ms = ctx.timeout(),
                    topic_deleted = remote.is_deleted
                );
                let ticket = ctx.request(names.manifest(), ObjectOp::Delete);
                self.running.insert(
                    (key, id),
                    (ticket, Stage::Deleting(vec![names.log(), names.indexes()])),
                );
            }
        }
    }
}

fn select(remote: &RemoteLog, mut is_obsolete: impl FnMut(&Segment) -> bool) -> Vec<Uuid> {
    let obsolete = remote
        .segments()
        .filter(|segment| segment.state != State::DeleteStarted && is_obsolete(segment));
    obsolete.map(|segment| segment.id).take(BATCH_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_deletable_only_after_the_record_and_the_late_writes() {
        let (since, timeout) = (Instant(5), Duration::from_secs(1));
        let is_deletable = |state, waited_ms| {
            let now = since + Duration::from_millis(waited_ms);
            Queued { state, since }.is_deletable(now, timeout)
        };
        assert!(is_deletable(State::DeleteStarted, 4000));
        assert!(!is_deletable(State::DeleteStarted, 3999));
        assert!(!is_deletable(State::CopyFinished, 4000));
        assert!(!is_deletable(State::CopyStarted, 4000));
    }
}
