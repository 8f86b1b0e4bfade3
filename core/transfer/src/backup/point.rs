//! The state of a backup, which each point stores. Times are in ms since the epoch.
//!
//! A topic has two parts. Its histories say how far the copy is, and its *cut* says what a restore
//! gives it. A topic that lags keeps its last cut, so the newest point has every topic's last one.
//! Cuts and group offsets are ordered by the numbers of their surveys, which no clock disturbs.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::access::Access;
use super::format::{Document, HistoryId, Index};
use super::purges::{Ages, Retention};
use super::timeline::Timeline;
use super::transactions::Ledger;
use crate::Cursor;
use crate::groups::Groups;
use crate::io::{Found, TopicPartition, Unusable};
use crate::topic::{Listing, Topic};

/// For each history, the offsets that must stay readable.
pub type Needs = BTreeMap<HistoryId, Range<i64>>;
/// The log starts of each topic's partitions.
pub type Starts = BTreeMap<String, Vec<i64>>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Point {
    /// Counts from 1.
    pub number: u64,
    /// Random, and the same in all points of a backup.
    pub backup_id: String,
    pub cluster_id: String,
    /// Tells the cluster from one that is formatted again with its id. `None` until it reports one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding_id: Option<String>,
    /// The point has no record from after this time.
    pub written_ms: i64,
    /// The newest point in which all topics have the same cut.
    pub last_complete: Option<u64>,
    /// The point `last_complete` has all records from before this time.
    pub covers_ms: Option<i64>,
    pub topics: BTreeMap<String, SavedTopic>,
    /// The newest group offsets that are safe with every topic, and when they were read.
    pub groups: Groups,
    pub groups_ms: Option<i64>,
    /// The log starts that were read with the group offsets. It is safe to raise the group offsets
    /// up to these starts.
    #[serde(default)]
    pub groups_starts: Starts,
    pub access: Access,
    /// The newest of the topics whose records only earlier points have, oldest first.
    pub ended: Vec<Ended>,
    /// The number of histories that the backup has started.
    pub histories: u64,
    pub index: Index,
    /// The indexes that have the point's extents, oldest first. In version 1, all existing indexes
    /// belong to the chain.
    pub chain: Option<Vec<Link>>,
    /// The number of surveys that the backup has begun.
    #[serde(default)]
    pub surveys: u64,
    /// The newest point with a new cut. Other points only let a backup that is behind continue.
    pub last_cut: Option<Shared>,
    /// Group offsets that are safe only with some topics.
    pub newer_groups: Option<Reading>,
    #[serde(default)]
    pub clock_steps: Vec<ClockStep>,
    #[serde(default)]
    pub scrubbed: Scrubbed,
    /// The time by which it expires.
    pub timeline: Option<Timeline>,
    /// The earlier points that this point does not build on, because they were corrupt. Such a
    /// point may become readable again, for example from a versioned bucket.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned: Vec<u64>,
}

/// The cut of the topics that do not lag.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Shared {
    pub point: u64,
    pub survey: u64,
    pub time_ms: i64,
    pub splits: Vec<Split>,
    /// Why the group offsets or the ACLs are those of an earlier point.
    pub omission: Option<String>,
    /// The patterns of selected topics that the user may not describe.
    #[serde(default)]
    pub hidden: Vec<String>,
    /// The patterns of selected groups that the user may not describe. The point is still complete:
    /// its records do not depend on them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hidden_groups: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SavedTopic {
    pub topic: Topic,
    /// By index.
    pub partitions: Vec<SavedPartition>,
    pub cut: Option<TopicCut>,
    /// The cut has the outputs of the group offsets that this survey or an earlier one has read.
    #[serde(default)]
    pub groups_survey: u64,
    /// Why the topic lacks the shared cut, or holds back group offsets.
    pub lag: Option<String>,
    pub retention: Option<Retention>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SavedPartition {
    /// The source's log start, or less while a topic lags. Within a history, it never falls.
    pub start: i64,
    pub history: History,
    /// A new copy of the partition, which replaces `history` once it has caught up.
    pub successor: Option<History>,
    /// The last offsets that the source deleted before they were copied.
    pub hole: Option<Range<i64>>,
}

/// One continuous copy of a partition. Each of its extents begins where the previous one ends.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct History {
    pub id: HistoryId,
    /// No earlier index has an extent of this history.
    pub first_point: u64,
    pub started_ms: i64,
    /// The history has all records from before this time.
    pub covers_ms: Option<i64>,
    pub cursor: Cursor,
    /// The size of its extents, now and when it first caught up.
    pub bytes: u64,
    pub initial_bytes: u64,
    /// The history has skipped offsets up to this one, which the source had deleted.
    #[serde(default)]
    pub start: i64,
    #[serde(default)]
    pub ledger: Ledger,
    #[serde(default)]
    pub ages: Ages,
    /// The history lacks an extent that cannot be repaired, so it needs a successor.
    #[serde(default)]
    pub is_damaged: bool,
    /// Earlier surveys may have seen another log.
    #[serde(default)]
    pub first_survey: u64,
    /// A fetch after this survey has found that the leader of this epoch continues the copy.
    #[serde(skip)]
    pub confirmed: Option<(u64, i32)>,
}

/// What a restore gives a topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopicCut {
    pub topic: Topic,
    pub survey: u64,
    /// The cut has all records from before this time.
    pub covers_ms: i64,
    pub partitions: Vec<PartitionCut>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionCut {
    pub history: HistoryId,
    pub offsets: Range<i64>,
    /// The offsets of the commit markers that become aborts, because other partitions lack theirs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked: Vec<i64>,
}

/// The group offsets of the source after `time_ms`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reading {
    pub survey: u64,
    pub time_ms: i64,
    pub groups: Groups,
    /// The log starts and high watermarks that were read after the group offsets, by topic.
    pub offsets: BTreeMap<String, Vec<Range<i64>>>,
}

/// An index, and how often its extents were merged.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Link(pub u64, pub u8);

/// The point before this one has a much later time.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClockStep {
    pub point: u64,
    pub previous_ms: i64,
    /// That time came from a clock that had jumped ahead.
    #[serde(default)]
    pub was_ahead: bool,
}

/// The pack that a scrub has read last, and when.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Scrubbed {
    pub pack: String,
    pub time_ms: Option<i64>,
}

/// A topic that has lost its records at the source.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Ended {
    /// Its name.
    pub topic: String,
    /// What happened. It completes "the topic was".
    pub cause: String,
    /// When the backup noticed that, in ms since the epoch.
    pub time_ms: i64,
    /// The last point from before that a restore can use.
    pub last_point: u64,
}

/// A producer whose transaction may be committed in some of these partitions, and aborted in others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Split {
    /// Its id at the source.
    pub producer_id: i64,
    /// As `TOPIC-INDEX`.
    pub partitions: Vec<String>,
}

impl Document for Point {
    const FOLDER: &str = "points";

    fn checked(mut self) -> Found<Point> {
        // A backup continues these counters, which must never repeat a value.
        if self.number.max(self.histories).max(self.surveys) > u64::MAX / 2 {
            return Err(Unusable::damaged("a counter is out of range"));
        }
        let is_consistent = |saved: &SavedTopic| {
            let has_all = |topic: &Topic, len| usize::try_from(topic.partitions) == Ok(len);
            let is_valid = |cut: &PartitionCut| (0..=cut.offsets.end).contains(&cut.offsets.start);
            has_all(&saved.topic, saved.partitions.len())
                && saved.cut.as_ref().is_none_or(|cut| {
                    has_all(&cut.topic, cut.partitions.len()) && cut.partitions.iter().all(is_valid)
                })
        };
        if !self.topics.values().all(is_consistent) {
            return Err(Unusable::damaged("it contradicts itself"));
        }
        self.index = std::mem::take(&mut self.index).checked()?;
        if self.chain.is_none() {
            self.upgrade();
        }
        Ok(self)
    }
}

impl Point {
    /// Whether a cluster with this founding id and these topics is the backup's. If so, it keeps
    /// the id.
    ///
    /// A backup that began before its cluster reported an id has only its topics to go by. It takes
    /// a cluster that has an id, but none of these topics, for a new one.
    pub(super) fn accept_founding_id(&mut self, found: &str, listing: &Listing) -> bool {
        if let Some(known) = &self.founding_id {
            return known == found;
        }
        let remains = |(name, saved): (&String, &SavedTopic)| {
            let listed = listing.topics.get(name);
            listed.is_some_and(|topic| topic.id == saved.topic.id)
                || listing.problems.contains_key(name)
        };
        let is_same = found.is_empty() || self.topics.is_empty() || self.topics.iter().any(remains);
        self.founding_id = is_same.then(|| found.to_owned());
        is_same
    }

    pub fn is_complete(&self) -> bool {
        self.last_complete == Some(self.number)
    }

    /// The number of the newest point with a new cut.
    pub fn last_cut_point(&self) -> Option<u64> {
        self.last_cut.as_ref().map(|shared| shared.point)
    }

    pub fn has_cut(&self) -> bool {
        self.last_cut_point() == Some(self.number)
    }

    /// The survey of the shared cut, or 0.
    pub fn cut_survey(&self) -> u64 {
        self.last_cut.as_ref().map_or(0, |shared| shared.survey)
    }

    /// Each partition, with its topic's name and its index.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, i32, &SavedPartition)> {
        self.topics.iter().flat_map(|(name, saved)| {
            let partitions = (0..).zip(&saved.partitions);
            partitions.map(|(index, partition)| (name.as_str(), index, partition))
        })
    }

    pub fn partition_mut(&mut self, partition: &TopicPartition) -> Option<&mut SavedPartition> {
        let saved = self.topics.get_mut(partition.topic.as_str())?;
        saved
            .partitions
            .get_mut(usize::try_from(partition.index).ok()?)
    }

    /// What a restore gives each topic. A point without a new cut has whatever was copied.
    pub fn contents(&self) -> BTreeMap<String, TopicCut> {
        let contents = self.topics.iter().filter_map(|(name, saved)| {
            let cut = if self.has_cut() {
                saved.cut.clone()
            } else {
                saved.copied(self.written_ms)
            };
            Some((name.clone(), cut?))
        });
        contents.collect()
    }

    /// What a restore of this point needs, or of a later one. No later point needs lower offsets.
    pub fn needs(&self) -> Needs {
        let mut needs = Needs::new();
        for (_, _, saved) in self.partitions() {
            for history in [&saved.history].into_iter().chain(&saved.successor) {
                let start = saved.start.max(history.start);
                needs.insert(history.id, start..history.cursor.end());
            }
        }
        let cuts = self.topics.values().filter_map(|saved| saved.cut.as_ref());
        for cut in cuts.flat_map(|cut| &cut.partitions) {
            let offsets = needs.entry(cut.history).or_insert(cut.offsets.clone());
            offsets.start = offsets.start.min(cut.offsets.start);
        }
        needs
    }

    /// In version 1, a complete point ends wherever its copy does.
    fn upgrade(&mut self) {
        let time_ms = self.covers_ms.unwrap_or(self.written_ms);
        self.last_cut = self.last_complete.map(|point| Shared {
            point,
            time_ms,
            ..Shared::default()
        });
        let is_complete = self.is_complete();
        for (name, saved) in &mut self.topics {
            // Version 1 has no other log starts, so an idle group below these starts has lost no
            // input.
            let starts = saved.partitions.iter().map(SavedPartition::first_offset);
            self.groups_starts.insert(name.clone(), starts.collect());
            saved.cut = saved.copied(time_ms).filter(|_| is_complete);
            for SavedPartition {
                history, successor, ..
            } in &mut saved.partitions
            {
                for history in [history].into_iter().chain(successor) {
                    let cursor = &mut history.cursor;
                    let open = std::mem::take(&mut cursor.open_transactions);
                    history.ledger = Ledger::of_version_1(open, cursor.end());
                    if history.bytes > 0 {
                        cursor.resume_exposure(history.started_ms, history.covers_ms);
                    }
                }
            }
        }
    }
}

impl Reading {
    pub fn starts(&self) -> Starts {
        let topics = self.offsets.iter().map(|(name, partitions)| {
            let starts = partitions.iter().map(|offsets| offsets.start);
            (name.clone(), starts.collect())
        });
        topics.collect()
    }
}

impl Split {
    /// The topics of its partitions.
    pub(super) fn topics(&self) -> impl Iterator<Item = &str> {
        let partitions = self.partitions.iter();
        partitions.filter_map(|partition| Some(partition.rsplit_once('-')?.0))
    }
}

impl SavedTopic {
    /// Everything that is copied of the topic. `None` if the source has never described the topic.
    pub fn copied(&self, covers_ms: i64) -> Option<TopicCut> {
        let partitions = self.partitions.iter().map(|saved| {
            let end = saved.history.cursor.end().max(0);
            PartitionCut {
                history: saved.history.id,
                offsets: saved.first_offset().clamp(0, end)..end,
                revoked: Vec::new(),
            }
        });
        (!self.partitions.is_empty()).then(|| TopicCut {
            topic: self.topic.clone(),
            survey: 0,
            covers_ms,
            partitions: partitions.collect(),
        })
    }
}

impl SavedPartition {
    /// The log start of the partition's next cut.
    pub fn first_offset(&self) -> i64 {
        self.start.max(self.history.start)
    }
}

/// The log start of a partition, or 0 if it is unknown.
pub fn start_of(starts: &Starts, partition: &TopicPartition) -> i64 {
    let starts = starts.get(partition.topic.as_str());
    let start = starts.and_then(|starts| starts.get(partition.index as usize));
    start.copied().unwrap_or(0)
}
