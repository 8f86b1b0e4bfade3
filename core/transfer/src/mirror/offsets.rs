//! Decides when a mirror copies group offsets, and which ones.
//!
//! A forced promotion can come at any time. So, as in a backup, an offset is copied only when the
//! target has the records and markers that its application wrote before it committed that offset.
//! The target's own offsets cannot show that, because the aborts of that promotion advance them too.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::mutate;

use super::Followed;
use crate::Mutant;
use crate::groups::{Commit, Group};
use crate::io::{Mutants, TopicPartition};

/// How far the mirror's topics are copied.
#[derive(Clone, Default)]
pub struct Coverage {
    /// The time that each import covers. `None` while it is stopped or in its first copy.
    times: BTreeMap<String, Option<i64>>,
    /// The topics that the target has, but does not import.
    ordinary: BTreeSet<String>,
    /// When the mirror last began to read the source's topics.
    reviewed_ms: i64,
}

/// Whether some group offsets can be copied.
#[derive(Debug, PartialEq, Eq)]
pub enum Gate {
    /// The target has their outputs.
    Open,
    /// This topic is about to have them.
    Wait(String),
    /// This topic may lack outputs for long. The offsets must be read again.
    Held(String),
}

/// The purpose of a pass over the groups.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The offsets are held. Only the missing ones are set, to the log start.
    Holding,
    /// The offsets follow the source.
    Mirroring,
    /// The last copy. Afterwards, no offset of the source may be missing.
    Promotion,
}

impl Coverage {
    /// The state after a review that began at `reviewed_ms`. The `failed` topics are not
    /// copied, although the source may have them.
    #[must_use]
    pub fn new(
        topics: &BTreeMap<String, Followed>,
        failed: Vec<String>,
        ordinary: BTreeSet<String>,
        reviewed_ms: i64,
    ) -> Coverage {
        let times = topics.iter().map(|(name, Followed { import, .. })| {
            (
                name.clone(),
                import.covers_ms.filter(|_| import.stop.is_none()),
            )
        });
        Coverage {
            times: times
                .chain(failed.into_iter().map(|name| (name, None)))
                .collect(),
            ordinary,
            reviewed_ms,
        }
    }

    /// Whether group offsets must wait for this topic of the source.
    #[must_use]
    pub fn is_mirrored(&self, topic: &str) -> bool {
        !self.ordinary.contains(topic)
    }

    /// Decides about offsets whose outputs all had their markers by `stable_ms`. The source has
    /// `listed` these topics, but an ACL may hide others that the target imports.
    pub fn gate(&self, listed: &[String], stable_ms: i64, mutants: &mut Mutants) -> Gate {
        let mut gate = Gate::Open;
        for name in listed.iter().chain(self.times.keys()) {
            mutate!(mutants, Mutant::MirrorOffsetsPastHiddenTopic if !listed.contains(name) => continue);
            let covers_ms = self.times.get(name).copied().flatten();
            mutate!(mutants, Mutant::MirrorOffsetsPastStoppedTopic if covers_ms.is_none() => continue);
            match covers_ms {
                Some(covers_ms) if covers_ms > stable_ms => {}
                None if self.reviewed_ms > stable_ms => return Gate::Held(name.clone()),
                Some(_) | None => gate = Gate::Wait(name.clone()),
            }
        }
        gate
    }
}

/// Takes those commits out of `group` that must not replace the `stored` ones, and returns them.
///
/// `reset` has the partitions in which the source's offset has really gone back. `has_moved` says
/// that the group has had members in the target.
pub fn leave_unwritten(
    group: &mut Group,
    stored: &Group,
    reset: &BTreeSet<TopicPartition>,
    has_moved: bool,
    stage: Stage,
) -> Vec<Commit> {
    let stored = stored.by_partition();
    let unwritten = group.commits.extract_if(.., |commit| {
        let partition = commit.topic_partition();
        match stored.get(&partition) {
            None => false,
            Some(_) if stage == Stage::Holding => true,
            // A consumer with a manual assignment is no member, but its commits have a leader epoch.
            Some(old) if commit.offset < old.offset => old.has_epoch || !reset.contains(&partition),
            Some(old) if commit.offset > old.offset => old.has_epoch && stage == Stage::Mirroring,
            // A promotion repeats the commit, which restarts `offsets.retention.minutes`.
            Some(old) => old.has_epoch || has_moved || stage == Stage::Mirroring,
        }
    });
    unwritten.collect()
}
