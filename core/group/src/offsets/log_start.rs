//! Keeps an unused offset for as long as its group could resume there.
//!
//! Without its offset, a consumer starts where `auto.offset.reset` says, by default at the end. It
//! does the same at an offset below the log start, so only such an offset can expire without harm.
//! No age can replace that test. For example:
//!
//! 1. A weekly job reads a partition to its end, and commits the offset 500.
//! 2. Retention deletes all records. The log now starts and ends at 500.
//! 3. On the sixth day, 100 records arrive. The job runs half a day late, and must get them.
//!
//! Only the partition's leader knows the log start. So one expiry check requests it, and the next
//! one decides. That is safe, because a log start only grows while its leader stays.

use trialog_base::mutate;
use trialog_wire::Str;

use super::super::CoordinatorContext;
use super::expiry::follows_topics;
use super::{Committed, NO_EXPIRY};
use crate::instrumentation::Mutant;

/// Whether an offset stays although its time is up. If so, this requests the current log start.
pub(super) fn keeps(
    ctx: &mut CoordinatorContext,
    topic: &Str,
    index: i32,
    committed: &Committed,
) -> bool {
    if !follows_topics(ctx.config) || committed.expire_timestamp != NO_EXPIRY {
        return false;
    }
    let topic = ctx.image.topics.by_name(topic);
    let Some(topic) = topic.filter(|topic| committed.matches_topic(topic.id)) else {
        return false;
    };
    let Some(partition) = topic.partitions.get(&index) else {
        return false;
    };
    let reported = ctx.log_starts.get(&(topic.id, index));
    // Another leader may have a log that starts earlier, for example after the loss of a disk.
    let current = reported.filter(|start| start.leader_epoch == partition.leader_epoch);
    mutate!(ctx.mutants, Mutant::TrustLogStartOfFormerLeader if current.is_none()
        && reported.is_some_and(|start| committed.offset < start.offset.0)
        => let current = reported);
    let is_kept = current.is_none_or(|start| committed.offset >= start.offset.0);
    mutate!(ctx.mutants, Mutant::ExpireOffsetsByAgeAlone => let is_kept = false);
    mutate!(ctx.mutants, Mutant::ExpireOffsetAtLogStart
        if current.is_some_and(|start| committed.offset == start.offset.0)
        => let is_kept = false);
    if is_kept {
        ctx.requested_log_starts.push((topic.id, index));
    }
    is_kept
}
