//! Evicts the offsets that Kafka would have expired, when a new group or member needs their space.
//!
//! Each expiry check lists the groups that have such offsets, so a request at a limit scans nothing.

use std::collections::BTreeSet;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{Event, Level};
use trialog_base::mutate;
use trialog_wire::Str;

use super::super::{CoordinatorContext, Groups};
use super::expiry::{Retention, RetentionStart, follows_topics};
use super::{Offsets, key};
use crate::instrumentation::Mutant;

/// Groups, each after the time since 1970 from which its offsets are unused. A group may have been
/// used or deleted since it was listed.
pub(super) type Evictable = BTreeSet<(i64, Str)>;

impl Offsets {
    pub(crate) fn oldest_evictable_ms(&self) -> Option<i64> {
        self.evictable.first().map(|(since_ms, _)| *since_ms)
    }
}

impl Groups {
    /// Lists the evictable groups of a partition that was just loaded. Its first expiry check is an
    /// interval away, and the previous coordinator has kept them.
    pub(crate) fn find_evictable(&mut self, ctx: &mut CoordinatorContext) {
        if !follows_topics(ctx.config) {
            return;
        }
        let retention = Retention::of(ctx);
        let groups = self.groups.keys().filter_map(|name| {
            let times = self.overdue(name, retention).map(|(.., since_ms)| since_ms);
            Some((times.max()?, name.clone()))
        });
        let evictable = Evictable::from_iter(groups);
        mutate!(ctx.mutants, Mutant::ForgetEvictableAtLoad if !evictable.is_empty() => return);
        self.offsets.evictable = evictable;
    }

    pub(crate) fn evict_oldest_group(&mut self, ctx: &mut CoordinatorContext) {
        if let Some((_, name)) = self.offsets.evictable.pop_first() {
            self.evict(ctx, &name);
        }
    }

    /// Deletes the overdue offsets of a group, and the group if nothing else is left of it.
    pub(super) fn evict(&mut self, ctx: &mut CoordinatorContext, name: &Str) {
        let overdue = self.overdue(name, Retention::of(ctx));
        let partitions = Vec::from_iter(overdue.map(|(topic, index, _)| (topic.clone(), index)));
        mutate!(ctx.mutants, Mutant::EvictRecentOffsets
            => let partitions = self.offsets.partitions(name));
        if partitions.is_empty() {
            return;
        }
        decision!(
            ctx.out,
            Subject::Group(name.clone()),
            "evicts offsets",
            "a limit is reached, and Kafka would have expired them",
            count = partitions.len()
        );
        ctx.out.event(Event::Note {
            level: Level::Info,
            message: format!(
                "evicted {} offsets of the group {name:?}, which it has not used for seven days: the coordinator has reached a limit",
                partitions.len()
            ),
        });
        for (topic, partition) in partitions {
            self.offsets
                .put_tombstone(ctx, key(name, &topic, partition));
        }
        self.delete_if_unused(ctx, name);
    }

    /// The offsets of a group that have expired by Kafka's rule, each with its topic, its partition
    /// and the start of its retention.
    fn overdue<'a>(
        &'a self,
        name: &'a Str,
        retention: Retention,
    ) -> impl Iterator<Item = (&'a Str, i32, i64)> {
        let group = self.groups.get(name);
        let topics = self.offsets.committed.group(name).into_iter().flatten();
        let unread = topics.filter_map(move |(topic, partitions)| {
            let is_read = group.is_some_and(|group| group.is_subscribed_to(topic));
            let start = RetentionStart::of(group).filter(|_| !is_read)?;
            Some((topic, partitions, start))
        });
        unread.flat_map(move |(topic, partitions, start)| {
            let expired = partitions.iter().filter(move |(index, committed)| {
                start.has_expired(committed, retention)
                    && !self.offsets.has_open_transaction(name, topic, **index)
            });
            expired.map(move |(index, committed)| (topic, *index, start.time_ms(committed)))
        })
    }
}
