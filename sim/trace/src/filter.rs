//! Selects events by node, partition, group and time.

use std::ops::RangeInclusive;

use crate::event::{Event, Rank};

/// An event must satisfy every field. An empty list allows everything.
#[derive(Clone, Debug)]
pub struct Filter {
    /// Node ids.
    pub nodes: Vec<i32>,
    /// Partitions, as `topic-index`.
    pub partitions: Vec<String>,
    /// Group ids.
    pub groups: Vec<String>,
    /// Nanoseconds since the start.
    pub time: RangeInclusive<u64>,
    /// The lowest rank.
    pub detail: Rank,
}

impl Filter {
    /// Faults, restarts and the violation belong to every partition and group; metadata changes belong to every node.
    #[must_use]
    pub fn matches(&self, event: &Event) -> bool {
        self.time.contains(&event.at_ns)
            && event.rank() >= self.detail
            && self.has_subject_of(event)
    }

    fn has_subject_of(&self, event: &Event) -> bool {
        let is_global = event.node.is_none() && event.rank() == Rank::Change;
        (is_global || allows(&self.nodes, |node| event.involves(*node)))
            && (event.is_context()
                || (allows(&self.partitions, |partition| event.concerns(partition))
                    && allows(&self.groups, |group| event.group.as_ref() == Some(group))))
    }
}

pub fn allows<T>(selected: &[T], matches: impl Fn(&T) -> bool) -> bool {
    selected.is_empty() || selected.iter().any(matches)
}
