//! Decides how far a mirror's log starts follow the source.
//!
//! Suppose that a group's copied offset is held at 100, and Kafka Streams purges its input up to
//! 500. After a forced promotion, the group needs that input again. So the target gets only the log
//! starts that were read before the last copied group offsets.

use std::collections::{BTreeMap, BTreeSet};

use super::Followed;
use crate::groups::{Commit, Groups, INPUT_HOLD_MAX_MS};
use crate::io::Offsets;

/// The log starts of the source. Times are in ms since the start of the process.
#[derive(Default)]
pub struct LogStarts {
    /// Those of the last review.
    reviewed: Offsets,
    /// No copied group offset needs the input below these.
    safe: Offsets,
    /// When the offsets of all groups were last copied.
    copied_ms: i64,
}

impl LogStarts {
    /// The log starts to take before the group offsets are read.
    #[must_use]
    pub fn reviewed(&self) -> Offsets {
        self.reviewed.clone()
    }

    /// Takes the source's present `starts`, and returns those that the target may get.
    pub fn on_reviewed(
        &mut self,
        starts: &Offsets,
        topics: &BTreeMap<String, Followed>,
        uptime_ms: i64,
    ) -> Offsets {
        self.reviewed.clone_from(starts);
        self.safe
            .retain(|partition, _| topics.contains_key(partition.topic.as_str()));
        let mut starts = starts.clone();
        if uptime_ms.abs_diff(self.copied_ms) < INPUT_HOLD_MAX_MS {
            for (partition, start) in &mut starts {
                // A forced promotion names only the missing input that is below the log start.
                let topic = topics.get(partition.topic.as_str());
                let gap_end = topic.map_or(0, |topic| topic.gap_end(partition.index));
                let safe = self.safe.get(partition).copied().unwrap_or(0);
                *start = safe.max(gap_end).min(*start);
            }
        }
        starts
    }

    /// The group offsets that were read after `starts` are copied.
    pub fn on_copied(&mut self, starts: Offsets, uptime_ms: i64) {
        self.safe.extend(starts);
        self.copied_ms = uptime_ms;
    }

    /// These `groups` were read after `starts`. A partition without any of them is no input.
    pub fn on_groups_read(&mut self, starts: &Offsets, groups: &Groups) {
        let commits = groups.values().flat_map(|group| &group.commits);
        let inputs = BTreeSet::from_iter(commits.map(Commit::topic_partition));
        let mut others = starts.clone();
        others.retain(|partition, _| !inputs.contains(partition));
        self.safe.extend(others);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::{Group, Kind};
    use crate::import::Import;
    use crate::topic::{Topic, partition};

    #[test]
    fn the_input_of_held_offsets_stays_for_a_day() {
        const NAMES: [&str; 2] = ["input", "output"];
        let followed = || Followed::new(Topic::default(), Import::default());
        let topics = NAMES.map(|name| (name.to_owned(), followed())).into();
        let review = |starts: &mut LogStarts, start: i64, uptime_ms| {
            let source = NAMES.map(|name| (partition(name, 0), start)).into();
            Vec::from_iter(
                starts
                    .on_reviewed(&source, &topics, uptime_ms)
                    .into_values(),
            )
        };
        let group = Group {
            kind: Kind::Consumer,
            commits: vec![Commit {
                topic: "input".to_owned(),
                ..Commit::default()
            }],
            properties: [].into(),
        };
        let mut starts = LogStarts::default();
        assert_eq!(review(&mut starts, 100, 0), [0, 0]);
        starts.on_copied(starts.reviewed(), 1000);
        assert_eq!(review(&mut starts, 500, 2000), [100, 100]);
        starts.on_groups_read(&starts.reviewed(), &[("app".to_owned(), group)].into());
        assert_eq!(review(&mut starts, 500, 86_400_999), [100, 500]);
        assert_eq!(review(&mut starts, 500, 86_401_000), [500, 500]);
    }
}
