//! Distinguishes the groups that process a topic from those that only observe it.
//!
//! A dashboard or a cache may read the same topic and never commit. Beside a group that commits,
//! such an *observer* owes no result, and delays the verdict only until it has read the input.

use std::collections::BTreeSet;

use trialog_base::collect::set_of;

use super::Evidence;
use crate::history::{ClientNo, Group, History, Located, Partition, ShareState};
use crate::rule::Sink;

pub struct Workers<'a> {
    history: &'a History,
    observers: BTreeSet<&'a str>,
}

/// Whether every group is done with every record outside the sinks. Until then, any of them may
/// still lead to a result, as from a retry topic or a later stage.
pub fn is_drained(evidence: &Evidence<'_>, sinks: &[Sink]) -> bool {
    let is_sink = |topic: &str| sinks.iter().any(|sink| sink.topic() == Some(topic));
    unsettled(evidence.history).all(|record| is_sink(&record.log.topic))
}

/// The number of due records that a group has yet to commit, if it commits at all.
pub fn uncommitted(evidence: &Evidence<'_>) -> usize {
    let history = evidence.history;
    let commits = |partition| {
        let reads = history.reads.partitions.get(&partition).into_iter();
        let mut groups = reads.flat_map(|reads| reads.groups.values());
        groups.any(|group| group.committed.is_some())
    };
    unsettled(history)
        .filter(|left| left.record.at <= evidence.cutoff && commits(left.partition))
        .count()
}

/// The records that a group of their topic may still process.
pub fn unsettled(history: &History) -> impl Iterator<Item = Located<'_>> {
    let topics = set_of(history.logs.existing().map(|(_, log)| log.topic.as_str()));
    topics.into_iter().flat_map(move |topic| {
        let workers = Workers::of_topic(history, topic);
        let has_groups = !workers.names(topic).is_empty();
        let records = history.logs.visible(topic).take_while(move |_| has_groups);
        records.filter(move |left| {
            !left.log.is_deleted() && !workers.have_settled(left.partition, left.record.offset)
        })
    })
}

impl<'a> Workers<'a> {
    /// Those of the rule's inputs. A group that works on one of them is no observer.
    pub fn of(evidence: &Evidence<'a>) -> Workers<'a> {
        let history = evidence.history;
        let mut observers = BTreeSet::new();
        let mut workers = Vec::new();
        for topic in evidence.rule.iter().flat_map(|rule| &rule.inputs().topics) {
            let of_topic = Workers::of_topic(history, topic);
            workers.extend(of_topic.names(topic));
            observers.extend(of_topic.observers);
        }
        observers.retain(|name| !workers.contains(name));
        Workers { history, observers }
    }

    pub fn of_topic(history: &'a History, topic: &str) -> Workers<'a> {
        let mut observers = BTreeSet::new();
        let mut committers = BTreeSet::new();
        for (partition, _) in history.logs.of_topic(topic) {
            let reads = history.reads.partitions.get(&partition).into_iter();
            for (name, group) in reads.flat_map(|reads| &reads.groups) {
                if group.commit_kinds.is_empty() && group.committed.is_none() {
                    observers.insert(name.as_str());
                } else {
                    committers.insert(name.as_str());
                }
            }
            let shares = history
                .shares
                .partitions
                .get(&partition)
                .into_iter()
                .flatten();
            committers.extend(shares.map(|(name, _)| name.as_str()));
        }
        observers.retain(|name| !committers.is_empty() && !committers.contains(name));
        Workers { history, observers }
    }

    pub fn observers(&self) -> impl Iterator<Item = &'a str> {
        self.observers.iter().copied()
    }

    /// The consumer groups of a partition, without the observers.
    pub fn groups(&self, partition: Partition) -> impl Iterator<Item = (&'a String, &'a Group)> {
        let reads = self.history.reads.partitions.get(&partition).into_iter();
        reads
            .flat_map(|reads| &reads.groups)
            .filter(|(name, _)| !self.observers.contains(name.as_str()))
    }

    /// The names of a topic's consumer and share groups, without the observers.
    pub fn names(&self, topic: &str) -> Vec<&'a str> {
        let mut names = BTreeSet::new();
        for (partition, _) in self.history.logs.of_topic(topic) {
            names.extend(self.groups(partition).map(|(name, _)| name.as_str()));
            let shares = self.history.shares.partitions.get(&partition).into_iter();
            names.extend(shares.flatten().map(|(name, _)| name.as_str()));
        }
        Vec::from_iter(names)
    }

    /// The clients of some groups. `None` if none of them has fetched, as when the application
    /// has no group, or commits through another client.
    pub fn readers(&self, partition: Partition, names: &[&str]) -> Option<BTreeSet<ClientNo>> {
        let readers = set_of(
            self.groups(partition)
                .filter(|(name, _)| names.contains(&name.as_str()))
                .flat_map(|(_, group)| group.readers.iter().copied()),
        );
        self.history
            .reads
            .partitions
            .get(&partition)?
            .reached(&readers)?;
        Some(readers)
    }

    /// Whether the client reads the partition for an observer.
    pub fn is_observer(&self, partition: Partition, client: ClientNo) -> bool {
        let groups = &self.history.reads.partitions[&partition].groups;
        self.observers()
            .filter_map(|name| groups.get(name))
            .any(|group| group.readers.contains(&client))
    }

    /// Whether the observers have received the record too. One of them may be the real worker, which
    /// keeps its offsets in a database.
    pub fn have_settled(&self, partition: Partition, offset: i64) -> bool {
        self.have_passed(partition, offset)
            && self
                .history
                .reads
                .partitions
                .get(&partition)
                .is_none_or(|reads| {
                    let mut groups = self.observers().filter_map(|name| reads.groups.get(name));
                    groups.all(|group| reads.reached(&group.readers).is_none_or(|end| end > offset))
                })
    }

    /// Whether every working group is done with a record, so that none will get it again.
    pub fn have_passed(&self, partition: Partition, offset: i64) -> bool {
        let history = self.history;
        let deleted = |name| history.deleted_offsets.get(&partition)?.get(name).copied();
        let shares = history
            .shares
            .partitions
            .get(&partition)
            .into_iter()
            .flat_map(|groups| groups.values());
        let by_shares = shares.map(|records| match records.get(&offset) {
            Some(record) => record.state != ShareState::Unfinished,
            None => records.keys().next().is_some_and(|first| *first > offset),
        });
        self.groups(partition)
            .map(|(name, group)| group.committed.or_else(|| deleted(name)) > Some(offset))
            .chain(by_shares)
            .reduce(|all, one| all && one)
            .unwrap_or(false)
    }
}
