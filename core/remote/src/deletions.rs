//! Deletes remote segments: commits DELETE_SEGMENT_STARTED, waits for late writes, removes the objects, and commits DELETE_SEGMENT_FINISHED.
//!
//! Nothing fences the records of a former leader. So a segment is deleted only for a reason that stays true: it is below a log start, other
//! segments have its records, or its topic is deleted. A step that fails is repeated at the next periodic check.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use trialog_base::object::ObjectOp;
use trialog_wire::ids::{LogId, PartitionIndex, Uuid};

use crate::catalog::{Catalog, PartitionKey, RemoteLog};
use crate::context::{Completion, Context, Ticket};
use crate::instrumentation::{Mark, Mutant};
use crate::layout::ObjectNames;
use crate::segment::{Segment, State};

/// An uploader's catalog may be one request timeout old, and its write may land three later.
const DELAY_TIMEOUTS: u32 = 4;

/// The deletions that one check of a partition starts. Their records share a batch.
const BATCH_MAX: usize = 1000;

/// The limit on queued segments, and on remembered topics.
const BACKLOG_MAX: usize = 10_000;

#[derive(Clone, Debug, Default)]
pub struct Deletions {
    queued: BTreeSet<(PartitionKey, Uuid)>,
    /// The request in flight, and the objects that remain.
    running: BTreeMap<(PartitionKey, Uuid), (Ticket, Vec<String>)>,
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
        let (view, epochs, epoch) = (
            ctx.logs.store.view(log)?,
            ctx.logs.store.epochs(log)?,
            ctx.leader_epoch(log)?,
        );
        let (remote, key) = (catalog.of(&view)?, (view.topic_id, view.partition));
        let obsolete = select(remote, |segment| {
            // Its COPY_SEGMENT_FINISHED may be in flight, and replicas may rely on that. So an abandoned copy stays until it is redundant.
            let from = segment.start.max(view.durable_start);
            let mut is_redundant = || {
                remote.has_finished_duplicate(segment)
                    || segment.agrees_until(epochs, from) == segment.end
                        && remote.copied_end(epochs, from..view.end, ctx.cx.mutants) >= segment.end
            };
            segment.last_epoch() <= epoch
                && (segment.end <= view.durable_start || (!segment.is_finished() && is_redundant()))
        });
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
            if partition.is_some_and(|partition| partition.leads())
                && !ctx.cx.mutants.has(Mutant::KeepObjectsOfDeletedTopic)
            {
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
        if !obsolete.is_empty() {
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
            let is_due = ctx.now().since(segment.since) >= ctx.timeout() * DELAY_TIMEOUTS
                || ctx.cx.mutants.has(Mutant::DeleteBeforeLateWrites);
            if is_due
                && self.queued.len() < BACKLOG_MAX
                && !self.running.contains_key(&(key, segment.id))
            {
                self.queued.insert((key, segment.id));
            }
        }
    }

    pub fn poll(&mut self, ctx: &mut Context, catalog: &Catalog) {
        self.running
            .retain(|(key, id), (ticket, objects)| match ctx.take(*ticket) {
                None => true,
                Some(Completion::Object(Ok(_))) if let Some(object) = objects.pop() => {
                    *ticket = ctx.request(object, ObjectOp::Delete);
                    true
                }
                Some(Completion::Object(Ok(_))) if let Some(remote) = catalog.logs.get(key) => {
                    ctx.cx.out.mark(Mark::RemoteSegmentDeleted);
                    let record = ctx
                        .author(&remote.topic, *key)
                        .changed(*id, State::DeleteFinished);
                    ctx.write(remote.shard, &[record]);
                    false
                }
                Some(_) => false,
            });
        while self.running.len()
            < ctx
                .logs
                .config
                .remote_log_manager_expiration_thread_pool_size() as usize
            && let Some((key, id)) = self.queued.pop_first()
        {
            if let Some(remote) = catalog.logs.get(&key)
                && let Some(segment) = remote.segment(id)
            {
                let names = ObjectNames::new(&remote.topic, key, segment);
                let ticket = ctx.request(names.manifest(), ObjectOp::Delete);
                self.running
                    .insert((key, id), (ticket, vec![names.log(), names.indexes()]));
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
