//! Reports what a fetch returns, waits for and skips, as decisions.
//!
//! Each report tests once whether decisions are collected, however many partitions the fetch has.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_partition::fetch::session::FetchContext;
use trialog_partition::fetch::{FetchKey, FetchPosition, TopicRef};
use trialog_partition::{LocalLogs, Partition};
use trialog_wire::ids::{NodeId, Offset, PartitionIndex};
use trialog_wire::{ErrorCode, FetchRequest};

use super::reader::Reader;
use super::request::PendingFetch;
use super::slot::Slot;
use crate::api::context::RequestContext;

impl PendingFetch {
    /// Reports the result of each partition, just before the response.
    #[inline]
    pub(super) fn report_results(&self, cx: &mut Cx, logs: &LocalLogs) {
        if cx.out.decisions.is_enabled() {
            for slot in &self.slots {
                self.report_result(cx, logs, slot);
            }
        }
    }

    #[cold]
    fn report_result(&self, cx: &mut Cx, logs: &LocalLogs, slot: &Slot) {
        let result = &slot.result;
        let Some(partition) = partition_of(logs, slot).filter(|_| result.error == ErrorCode::NONE)
        else {
            return;
        };
        let unread_bytes = slot.unread_bytes(logs, self.reader);
        let (action, reason) = if result.preferred_replica.is_some() {
            (
                "redirects a fetch",
                "another replica is in the client's rack",
            )
        } else if result.diverging.is_some() {
            ("reports a diverging epoch", "the fetcher's log differs")
        } else if slot.is_held {
            ("withholds records", "the leader's throttle has no credit")
        } else if slot.is_shortened {
            ("shortens a fetch response", "its memory is spent")
        } else if !result.records.is_empty() {
            ("returns records", "the fetcher may read them")
        } else if result.more || unread_bytes > 0 {
            ("omits readable records", "its read has returned none")
        } else {
            ("returns no records", "the fetcher has all that it may read")
        };
        let has_records = !result.records.is_empty() || result.more || unread_bytes > 0;
        let offset = result.position.offset;
        let committed = partition.high_watermark();
        decision!(
            cx.out,
            Subject::partition(&partition.topic, partition.index),
            action,
            reason,
            connection = self.ctx.conn.0,
            follower = self.follower(),
            offset,
            bytes = has_records.then_some(result.records.len()),
            has_more = has_records.then_some(result.more),
            max_bytes = has_records.then_some(self.max_bytes),
            partition_max_bytes = has_records.then_some(result.position.max_bytes),
            budget = has_records.then(|| self.memory.budget.name()),
            grant = self.memory.grant,
            high_watermark = committed,
            reported_high_watermark = Some(result.high_watermark).filter(|sent| *sent != committed),
            last_stable_offset = (self.reader.reads_committed_only())
                .then(|| logs.store.last_stable_offset(partition.log, committed)),
            preferred_replica = result.preferred_replica,
            waited_ms = cx.now.mono.since(self.ctx.received_at)
        );
    }

    /// Reports a decision about the entire fetch. `changed_partitions` counts those of its session
    /// that have changed and are not in the fetch.
    #[inline]
    pub(super) fn report(
        &self,
        cx: &mut Cx,
        logs: &LocalLogs,
        (action, reason): (&'static str, &'static str),
        changed_partitions: impl Fn() -> usize,
    ) {
        decision!(
            cx.out,
            Subject::Connection(self.ctx.conn),
            action,
            reason,
            follower = self.follower(),
            partitions = Vec::from_iter(self.slots.iter().filter_map(|slot| {
                let partition = partition_of(logs, slot)?;
                Some(format!("{}-{}", partition.topic, partition.index))
            })),
            changed_partitions = Some(changed_partitions()).filter(|count| *count > 0),
            counted_bytes = self.slots.iter().map(|slot| slot.readable).sum::<u64>(),
            readable_bytes = (self.slots.iter())
                .map(|slot| slot.unread_bytes(logs, self.reader))
                .fold(0, u64::saturating_add),
            min_bytes = self.min_bytes,
            max_wait_ms = self.poll_deadline.since(self.ctx.received_at),
            waited_ms = cx.now.mono.since(self.ctx.received_at)
        );
    }

    fn follower(&self) -> Option<NodeId> {
        match self.reader {
            Reader::Follower(id, ..) => Some(id),
            Reader::Consumer { .. } => None,
        }
    }
}

/// Reports the partitions that `request` lists, and that its session has not made `due`.
#[inline]
pub(super) fn report_skipped(
    cx: &mut Cx,
    logs: &LocalLogs,
    (ctx, request): (&RequestContext, &FetchRequest),
    session: FetchContext,
    due: &[(FetchKey, FetchPosition)],
) {
    if !cx.out.decisions.is_enabled() || session.session().is_none() {
        return;
    }
    for topic in &request.topics {
        let id = logs.image.topics.id(&topic.topic).unwrap_or(topic.topic_id);
        let keys = [TopicRef::Id(id), TopicRef::Name(topic.topic.clone())];
        for listed in &topic.partitions {
            let index = PartitionIndex(listed.partition);
            let is_due =
                |(key, _): &(FetchKey, _)| key.partition == index && keys.contains(&key.topic);
            if !due.iter().any(is_due)
                && let Some(partition) = logs.partitions.find(id, index)
            {
                let (offset, committed) = (Offset(listed.fetch_offset), partition.high_watermark());
                decision!(
                    cx.out,
                    Subject::records(&partition.topic, index, offset..committed),
                    if offset < committed {
                        "skips a partition with new records"
                    } else {
                        "skips a partition at its end"
                    },
                    "its fetch session does not have it due",
                    connection = ctx.conn.0,
                    offset,
                    high_watermark = committed
                );
            }
        }
    }
}

fn partition_of<'a>(logs: &'a LocalLogs, slot: &Slot) -> Option<&'a Partition> {
    logs.partitions.of(slot.log?)
}
