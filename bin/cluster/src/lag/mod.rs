//! How far a group is behind, for `trialog group` and `trialog top`.
//!
//! A partition without a commit is not up to date: its lag counts from the log start.

mod backlog;
mod stuck;

use std::collections::{BTreeMap, BTreeSet};

use trialog_client::groups::{self, Description};
use trialog_client::{Client, Offsets, Result, TopicPartition, partitions_of, share_groups};
use trialog_wire::wire::{MetadataResponse, Str};

pub use backlog::{Backlog, Lookahead, Readable};
pub use stuck::{NO_COMMIT_CAVEAT, StuckAfter, is_without_commit, stalled};

/// How far a group has come.
pub struct Progress {
    /// For a share group, its start offsets.
    pub committed: Offsets,
    /// A share group completes records out of order, so only the brokers know its lag.
    pub share_lags: Option<Offsets>,
    /// The partitions of its members.
    pub assigned: BTreeSet<TopicPartition>,
    /// The partitions that it reads.
    pub partitions: BTreeSet<TopicPartition>,
    /// Its members subscribe to topics, and so read all their partitions.
    subscribes: bool,
}

/// The partitions of each topic.
pub struct Topics(BTreeMap<Str, Vec<TopicPartition>>);

impl Progress {
    /// Reads the offsets of a group. `description` is needed only if it has members.
    pub fn read(
        client: &mut Client,
        id: &Str,
        protocol_type: &str,
        description: Option<&Description>,
    ) -> Result<Progress> {
        let members = description.iter().flat_map(|group| &group.members);
        let assigned = BTreeSet::from_iter(members.flat_map(|member| member.partitions.clone()));
        let (committed, share_lags) = if protocol_type == share_groups::TYPE {
            let (starts, lags) = share_groups::offsets(client, id)?;
            (starts, Some(lags))
        } else {
            (groups::committed(client, id, false)?, None)
        };
        Ok(Progress {
            partitions: committed.keys().chain(&assigned).cloned().collect(),
            committed,
            share_lags,
            assigned,
            subscribes: matches!(protocol_type, "consumer" | "streams"),
        })
    }

    /// Adds the other partitions of its topics. Assignments do not show them during a rebalance, or
    /// once a stuck member has been evicted.
    pub fn complete(&mut self, topics: &Topics) {
        if self.subscribes {
            let names = BTreeSet::from_iter(self.partitions.iter().map(|key| key.topic.clone()));
            let all = names.iter().filter_map(|name| topics.0.get(name));
            self.partitions.extend(all.flatten().cloned());
        }
    }

    /// The partitions that it reads and has no commit in.
    pub fn uncommitted(&self) -> impl Iterator<Item = &TopicPartition> {
        let partitions = self.partitions.iter();
        partitions.filter(|key| self.share_lags.is_none() && !self.committed.contains_key(key))
    }

    /// The offsets after its commit, or after the log start if it has none.
    pub fn lag(&self, partition: &TopicPartition, starts: &Offsets, ends: &Offsets) -> Option<i64> {
        if let Some(lags) = &self.share_lags {
            return lags.get(partition).copied();
        }
        let position = self.committed.get(partition).or(starts.get(partition))?;
        Some(ends.get(partition)?.saturating_sub(*position).max(0))
    }

    /// The sum of `lag`. `None` if the group has no partitions, or the lag of one is unknown.
    pub fn total(&self, lag: impl FnMut(&TopicPartition) -> Option<i64>) -> Option<i64> {
        // The start offset of a share group is chosen by its first fetch.
        let counts =
            |key: &&TopicPartition| self.share_lags.is_none() || self.committed.contains_key(key);
        let lags = self.partitions.iter().filter(counts).map(lag);
        lags.reduce(|total, lag| Some(total?.saturating_add(lag?)))?
    }
}

impl Topics {
    pub fn of(metadata: &MetadataResponse) -> Topics {
        let topics = metadata.topics.iter();
        Topics(BTreeMap::from_iter(topics.filter_map(|topic| {
            Some((topic.name.clone()?, partitions_of(topic)))
        })))
    }

    /// Looks up the topics of `groups`, and creates none.
    pub fn read<'a>(
        client: &mut Client,
        groups: impl Iterator<Item = &'a Progress>,
    ) -> Result<Topics> {
        let partitions = groups.flat_map(|group| &group.partitions);
        let names = BTreeSet::from_iter(partitions.map(|key| key.topic.clone()));
        let names = Vec::from_iter(names);
        let metadata = client.retry(|client| client.metadata(Some(&names), false))?;
        Ok(Topics::of(&metadata))
    }
}

/// `partitions` in order, each once.
pub fn distinct<'a>(partitions: impl Iterator<Item = &'a TopicPartition>) -> Vec<TopicPartition> {
    let partitions = BTreeSet::from_iter(partitions);
    partitions.into_iter().cloned().collect()
}
