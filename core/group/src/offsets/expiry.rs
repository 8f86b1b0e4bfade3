//! Deletes expired offsets, offsets of deleted topics, and groups that are left without members and offsets.
//!
//! One scan does all of this. It runs in chunks, so that each step is short however many offsets there are.
//!
//! Unless `offsets.retention.minutes` is set, an offset stays for at least the retention of its
//! topic, and then until it is below the log start. Otherwise a group that pauses would skip
//! records that still exist.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Bound;
use std::time::Duration;

use trialog_base::config::{Config, broker_key, topic_key};
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::mutate;
use trialog_base::time::{ExpiryTime, Instant};
use trialog_metadata::{Image, Resource};
use trialog_wire::Str;

use super::super::{CoordinatorContext, Group, Groups, Timer};
use super::eviction::Evictable;
use super::{Committed, NO_EXPIRY, Offsets, key, log_start};
use crate::instrumentation::{Mark, Mutant};

/// How many offsets, topics and groups one step examines.
const CHUNK_SIZE: usize = 1000;

/// The pending cleanup work and its schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cleanup {
    /// The time of the next expiry check; `None` until the partition has loaded.
    next_check: Option<Instant>,
    /// Deleted topics that wait for the next scan; see [`Scan::deleted`].
    deleted: BTreeMap<Str, u64>,
    scan: Option<Scan>,
}

impl Cleanup {
    /// The unfinished scan, or else a new one for the work that is due, which may be none.
    fn take_scan(&mut self, now: Instant, interval: Duration) -> Scan {
        let next = now + interval;
        let next_check = self.next_check.get_or_insert(next);
        self.scan.take().unwrap_or_else(|| {
            let expire = *next_check <= now;
            if expire {
                *next_check = next;
            }
            Scan {
                expire,
                deleted: mem::take(&mut self.deleted),
                cursor: Cursor::default(),
                evictable: Evictable::default(),
            }
        })
    }

    /// When to scan again: at once if work remains, or else at the next expiry check.
    fn next_step(&self, now: Instant) -> Instant {
        let is_idle = self.scan.is_none() && self.deleted.is_empty();
        self.next_check.filter(|_| is_idle).unwrap_or(now)
    }
}

/// A scan of all groups and their offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Scan {
    /// Whether this scan expires offsets and deletes unused groups.
    expire: bool,
    /// The deleted topics, each with the sequence number of the last offset record before its deletion. Later offsets belong to a new topic of
    /// the same name, and are kept.
    deleted: BTreeMap<Str, u64>,
    cursor: Cursor,
    /// The groups so far with offsets that Kafka would have expired.
    evictable: Evictable,
}

/// The progress of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Cursor {
    /// This group and all before it are done.
    After(Option<Str>),
    /// All groups before this one are done, and so are its offsets up to and including this topic and partition.
    Within(Str, (Str, i32)),
}

impl Default for Cursor {
    fn default() -> Cursor {
        Cursor::After(None)
    }
}

/// The result of scanning one group.
#[derive(Default)]
struct Found {
    /// The topics and partitions whose offsets must be deleted.
    to_delete: Vec<(Str, i32)>,
    /// The topics and partitions whose offset's time is up, each with the start of its retention.
    /// The log start decides whether the offset is deleted.
    outlived: Vec<(Str, i32, i64)>,
    /// The last topic and partition that were scanned, if there may be more.
    resume_after: Option<(Str, i32)>,
    /// The latest start of retention among the kept offsets that Kafka would have expired.
    evictable_since_ms: Option<i64>,
}

/// When the retention period of a group's offsets starts. Kafka's `OffsetExpirationCondition`.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum RetentionStart {
    /// At each offset's commit.
    Commit,
    /// When the group became empty, in milliseconds since 1970.
    Empty(i64),
}

impl RetentionStart {
    /// `None`: no offset of the group expires now.
    pub(super) fn of(group: Option<&Group>) -> Option<RetentionStart> {
        let Some(Group::Classic(group)) = group else {
            return Some(RetentionStart::Commit);
        };
        match (group.protocol_type(), group.state()) {
            ("", _) | ("consumer", "Stable") => Some(RetentionStart::Commit),
            (_, "Empty") => {
                // Old record versions do not store when the group became empty.
                let since = group.current_state_timestamp();
                Some(since.map_or(RetentionStart::Commit, RetentionStart::Empty))
            }
            // Members that are about to rejoin need their offsets (KAFKA-13636).
            _ => None,
        }
    }

    /// In milliseconds since 1970.
    pub(super) fn time_ms(self, committed: &Committed) -> i64 {
        match self {
            RetentionStart::Commit => committed.commit_timestamp,
            RetentionStart::Empty(since) => since,
        }
    }

    pub(super) fn has_expired(self, committed: &Committed, retention: Retention) -> bool {
        if committed.expire_timestamp != NO_EXPIRY {
            return retention.now.ms() >= committed.expire_timestamp;
        }
        retention.now.written_age_ms(self.time_ms(committed)) >= retention.retention_ms
    }
}

/// The current time and the retention period.
#[derive(Clone, Copy)]
pub(super) struct Retention {
    now: ExpiryTime,
    retention_ms: i64,
}

impl Retention {
    /// Kafka's retention, which is the same for all topics.
    pub(super) fn of(ctx: &CoordinatorContext) -> Retention {
        Retention {
            now: ctx.expiry,
            retention_ms: ctx.config.offsets_retention_minutes() * 60_000,
        }
    }

    fn at_least(self, retention_ms: i64) -> Retention {
        Retention {
            retention_ms: self.retention_ms.max(retention_ms),
            ..self
        }
    }
}

/// Whether offsets stay as long as the records of their topics.
pub(super) fn follows_topics(config: &Config) -> bool {
    (config.explicit(broker_key::OFFSETS_RETENTION_MINUTES)).is_none()
}

/// The time for which `topic` keeps its offsets from expiring.
fn topic_retention_ms(config: &Config, image: &Image, topic: &Str) -> i64 {
    if !follows_topics(config) || image.topics.id(topic).is_none() {
        return 0;
    }
    let overrides = image.config(&Resource::topic(topic.clone()));
    let deletes = match overrides.get(topic_key::CLEANUP_POLICY.name) {
        Some(policies) => policies.split(',').any(|policy| policy.trim() == "delete"),
        None => (config.log_cleanup_policy().iter()).any(|policy| policy == "delete"),
    };
    let retention_ms = config.topic_value(topic_key::RETENTION_MS, overrides);
    if deletes && retention_ms >= 0 {
        retention_ms
    } else {
        i64::MAX
    }
}

/// The deletion rule for a group's offsets in one topic.
#[derive(Clone, Copy)]
struct Rule {
    /// If the topic was deleted: the sequence number of the last offset record before that.
    deleted: Option<u64>,
    /// When the retention period starts; `None` if the offsets do not expire now.
    start: Option<RetentionStart>,
    topic_retention_ms: i64,
}

impl Rule {
    fn keeps_all(self) -> bool {
        self.deleted.is_none() && self.start.is_none()
    }

    fn is_deleted(self, committed: &Committed) -> bool {
        self.deleted.is_some_and(|last| committed.sequence <= last)
    }

    fn has_expired(self, committed: &Committed, retention: Retention) -> bool {
        self.start
            .is_some_and(|start| start.has_expired(committed, retention))
    }
}

impl Groups {
    /// Runs one chunk of the cleanup scan, and schedules the next chunk or check.
    ///
    /// The first call, after the partition has loaded, only schedules: this gives clients one check interval to reconnect.
    pub(crate) fn expire_offsets(&mut self, ctx: &mut CoordinatorContext) {
        let now = ctx.now.mono;
        let interval = ctx.config.offsets_retention_check_interval_ms();
        let interval = Duration::from_millis(interval.unsigned_abs());
        let mut scan = self.offsets.cleanup.take_scan(now, interval);
        let has_work = scan.expire || !scan.deleted.is_empty();
        // Smaller chunks share a step, because the simulator's model expires all groups at once.
        let chunks = CHUNK_SIZE / ctx.chunks.items(CHUNK_SIZE);
        if has_work && !(0..chunks).any(|_| self.scan(ctx, &mut scan)) {
            self.offsets.cleanup.scan = Some(scan);
        } else if scan.expire {
            self.offsets.evictable = scan.evictable;
        }
        let due = self.offsets.cleanup.next_step(now);
        self.timers.set(Timer::ExpireOffsets, due);
    }

    /// Scans one chunk. Returns true if the scan is complete.
    fn scan(&mut self, ctx: &mut CoordinatorContext, scan: &mut Scan) -> bool {
        let retention = Retention::of(ctx);
        let mut budget = ctx.chunks.items(CHUNK_SIZE);
        while budget > 0 {
            let (name, after) = match mem::take(&mut scan.cursor) {
                Cursor::Within(group, after) => (group, Some(after)),
                Cursor::After(last) => match self.next_name(last.as_ref()) {
                    Some(next) => (next.clone(), None),
                    None => return true,
                },
            };
            let group = self.groups.get(&name);
            let start = RetentionStart::of(group).filter(|_| scan.expire);
            mutate!(ctx.mutants, Mutant::ExpireWhileRebalancing if scan.expire && start.is_none()
                => let start = Some(RetentionStart::Commit));
            mutate!(ctx.mutants, Mutant::ExpireFromLastCommit if start.is_some()
                => let start = Some(RetentionStart::Commit));
            let start = |topic: &Str| {
                let start = start?;
                let is_read = group.is_some_and(|group| group.is_subscribed_to(topic));
                mutate!(ctx.mutants, Mutant::ExpireRepartitionOffsets
                    if matches!(group, Some(Group::Streams(group))
                        if group.is_repartition_topic(topic))
                    => let is_read = false);
                (!is_read).then(|| (start, topic_retention_ms(ctx.config, ctx.image, topic)))
            };
            let mut found =
                self.offsets
                    .scan_group((retention, start), scan, &name, after, &mut budget);
            self.offsets.compare_with_log_starts(ctx, &name, &mut found);
            mutate!(ctx.mutants, Mutant::ExpireOffsetsBeforeRecords
                if found.evictable_since_ms.is_some()
                => self.evict(ctx, &name));
            let group = self.groups.get(&name);
            if let Some(since_ms) = found.evictable_since_ms {
                scan.evictable.insert((since_ms, name.clone()));
            }
            if scan.deleted.is_empty() && !found.to_delete.is_empty() {
                ctx.mark(Mark::OffsetsExpired);
            }
            for (topic, partition) in found.to_delete {
                decision!(
                    ctx.out,
                    Subject::Group(name.clone()),
                    "deletes an offset",
                    if scan.deleted.contains_key(&topic) {
                        "its topic is deleted"
                    } else {
                        "it has expired"
                    },
                    partition = format!("{topic}-{partition}"),
                    commit_age_ms = self
                        .offsets
                        .committed
                        .get(&name, &topic, partition)
                        .map(|offset| retention.now.written_age_ms(offset.commit_timestamp)),
                    empty_for_ms = match RetentionStart::of(group) {
                        Some(RetentionStart::Empty(ms)) => Some(retention.now.written_age_ms(ms)),
                        Some(RetentionStart::Commit) | None => None,
                    },
                    retention_ms = retention.retention_ms,
                    topic_retention_ms = topic_retention_ms(ctx.config, ctx.image, &topic),
                    has_members = group.is_some_and(|group| !group.is_empty()),
                    subscribed = group.is_some_and(|group| group.is_subscribed_to(&topic))
                );
                self.offsets
                    .put_tombstone(ctx, key(&name, &topic, partition));
            }
            scan.cursor = match found.resume_after {
                Some(after) => Cursor::Within(name, after),
                None => {
                    if scan.expire {
                        self.delete_if_unused(ctx, &name);
                    }
                    Cursor::After(Some(name))
                }
            };
        }
        false
    }

    /// Deletes the group if it has no members and no offsets.
    pub(super) fn delete_if_unused(&mut self, ctx: &mut CoordinatorContext, name: &Str) {
        let is_empty = self.groups.get(name).is_some_and(Group::is_empty);
        if is_empty && !self.offsets.has_group(name) {
            decision!(
                ctx.out,
                Subject::Group(name.clone()),
                "deletes the group",
                "it has neither members nor offsets"
            );
            self.delete_records(ctx, name);
        }
    }

    /// The first group after `after`, with members or offsets.
    fn next_name(&self, after: Option<&Str>) -> Option<&Str> {
        let bound = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut groups = self.groups.range::<Str, _>((bound, Bound::Unbounded));
        let next_group = groups.next().map(|(name, _)| name);
        next_group
            .into_iter()
            .chain(self.offsets.next_group(after))
            .min()
    }
}

impl Offsets {
    /// Makes the next scan delete all offsets of these deleted topics.
    pub(crate) fn forget_topics(&mut self, removed: &[Str]) {
        let last = self.replayed;
        let removed = removed.iter().map(|name| (name.detached(), last));
        self.cleanup.deleted.extend(removed);
    }

    /// Scans a group's offsets after `after` until the budget is spent. `start` gives the start of a topic's retention period and
    /// its [`topic_retention_ms`], or `None` if its offsets do not expire.
    fn scan_group(
        &self,
        (retention, mut start): (Retention, impl FnMut(&Str) -> Option<(RetentionStart, i64)>),
        scan: &Scan,
        name: &Str,
        after: Option<(Str, i32)>,
        budget: &mut usize,
    ) -> Found {
        let mut found = Found::default();
        if after.is_none() {
            found.to_delete = self.pending_in_deleted(scan, name);
        }
        let rule = |topic: &Str| {
            let (start, topic_retention_ms) = start(topic).unzip();
            Rule {
                deleted: scan.deleted.get(topic).copied(),
                start,
                topic_retention_ms: topic_retention_ms.unwrap_or(0),
            }
        };
        let mut seen = 0;
        for (topic, index, committed, rule) in self
            .group_offsets_after(name, after.as_ref(), rule)
            .take(*budget)
        {
            let is_open = || self.has_open_transaction(name, topic, index);
            let is_due = rule.has_expired(committed, retention) && !is_open();
            let extended = retention.at_least(rule.topic_retention_ms);
            if rule.is_deleted(committed) {
                found.to_delete.push((topic.clone(), index));
            } else if is_due && let Some(start) = rule.start {
                let since_ms = start.time_ms(committed);
                if rule.has_expired(committed, extended) {
                    found.outlived.push((topic.clone(), index, since_ms));
                } else {
                    found.evictable_since_ms = found.evictable_since_ms.max(Some(since_ms));
                }
            }
            seen += 1;
            if seen == *budget {
                found.resume_after = Some((topic.clone(), index));
            }
        }
        // The group itself costs one unit.
        *budget = budget.saturating_sub(seen + 1);
        found
    }

    /// Decides for each of the outlived offsets of the group `name` whether it is deleted.
    fn compare_with_log_starts(&self, ctx: &mut CoordinatorContext, name: &Str, found: &mut Found) {
        for (topic, index, since_ms) in mem::take(&mut found.outlived) {
            let committed = self.committed.get(name, &topic, index);
            if committed.is_some_and(|committed| log_start::keeps(ctx, &topic, index, committed)) {
                found.evictable_since_ms = found.evictable_since_ms.max(Some(since_ms));
            } else {
                found.to_delete.push((topic, index));
            }
        }
    }

    /// A group's offsets after `after`, each with the rule for its topic. A topic whose offsets are
    /// all kept yields only one offset.
    fn group_offsets_after<'a>(
        &'a self,
        name: &Str,
        after: Option<&'a (Str, i32)>,
        mut rule: impl FnMut(&Str) -> Rule + 'a,
    ) -> impl Iterator<Item = (&'a Str, i32, &'a Committed, Rule)> {
        let topics = self.committed.group(name).into_iter();
        let from = after.map_or(Bound::Unbounded, |(topic, _)| Bound::Included(topic));
        let topics = topics.flat_map(move |all| all.range::<Str, _>((from, Bound::Unbounded)));
        topics.flat_map(move |(topic, partitions)| {
            let rule = rule(topic);
            let start = match after {
                Some((same, index)) if same == topic => Bound::Excluded(*index),
                Some(_) | None => Bound::Unbounded,
            };
            let max = if rule.keeps_all() { 1 } else { usize::MAX };
            let partitions = partitions.range((start, Bound::Unbounded)).take(max);
            partitions.map(move |(index, committed)| (topic, *index, committed, rule))
        })
    }

    /// The partitions of deleted topics that have only pending transactional offsets. These must not appear when the transaction commits.
    fn pending_in_deleted(&self, scan: &Scan, name: &Str) -> Vec<(Str, i32)> {
        let topics = self.pending.group(name).into_iter().flatten();
        let topics = topics.filter_map(|(topic, partitions)| {
            let last = *scan.deleted.get(topic)?;
            let partitions = partitions.iter().filter(move |(index, pending)| {
                pending.values().any(|offset| offset.sequence <= last)
                    && !self.has_committed(name, topic, **index)
            });
            Some(partitions.map(|(index, _)| (topic.clone(), *index)))
        });
        topics.flatten().collect()
    }
}
