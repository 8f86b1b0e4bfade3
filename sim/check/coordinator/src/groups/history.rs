//! The state of the model after each batch of one offsets partition, whichever node appended it.
//!
//! A coordinator that loads a log must continue from the state after its last batch. A read must show the state at the high watermark.

use std::collections::BTreeMap;

use trialog_wire::ids::{LeaderEpoch, Offset, ProducerId};
use trialog_wire::wire::Str;

use super::group::Group;

pub(super) type Groups = BTreeMap<Str, Group>;

/// Identifies one state of the partition; `None` is the empty log.
pub(super) type Version = Option<usize>;

#[derive(Clone, Debug)]
struct Batch {
    previous: Version,
    epoch: LeaderEpoch,
    end: Offset,
    /// The groups that may differ from the previous version.
    changed: Vec<(Str, Group)>,
}

/// A tree of batches: a truncated log continues on another branch.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    batches: Vec<Batch>,
}

impl History {
    pub(super) fn append(
        &mut self,
        previous: Version,
        epoch: LeaderEpoch,
        end: Offset,
        changed: Vec<(Str, Group)>,
    ) -> Version {
        self.batches.push(Batch {
            previous,
            epoch,
            end,
            changed,
        });
        Some(self.batches.len() - 1)
    }

    /// Changes groups without a new batch in the log. The new version keeps the epoch and end of `version`, so that [`History::find`]
    /// returns it for that log.
    pub(super) fn amend(&mut self, version: Version, changed: Vec<(Str, Group)>) -> Version {
        let Batch { epoch, end, .. } = self.batches[version?];
        self.append(version, epoch, end, changed)
    }

    /// Appends the marker of a transaction.
    pub(super) fn append_marker(
        &mut self,
        previous: Version,
        (epoch, end): (LeaderEpoch, Offset),
        producer: ProducerId,
        commit: bool,
    ) -> Version {
        let mut changed = Vec::new();
        for (name, group) in self.groups(previous) {
            if group
                .pending
                .iter()
                .any(|offset| offset.producer == producer)
            {
                let mut group = group.clone();
                group.end_transaction(producer, commit);
                changed.push((name.clone(), group));
            }
        }
        self.append(previous, epoch, end, changed)
    }

    /// The version of a log whose last batch has this epoch and end. After a lost append the newest such batch counts.
    pub(super) fn find(&self, epoch: LeaderEpoch, end: Offset) -> Option<Version> {
        if end == Offset(0) {
            return Some(None);
        }
        // A log whose records are all deleted no longer knows the epoch of its last batch.
        let matches = |batch: &Batch| {
            batch.end == end && (batch.epoch == epoch || epoch == LeaderEpoch::NONE)
        };
        self.batches.iter().rposition(matches).map(Some)
    }

    /// The last ancestor of `version` that ends at or below `offset`.
    pub(super) fn rewind(&self, version: Version, offset: Offset) -> Version {
        self.ancestors(version)
            .find(|index| self.batches[*index].end <= offset)
    }

    pub(super) fn groups(&self, version: Version) -> BTreeMap<&Str, &Group> {
        let mut groups = BTreeMap::new();
        for (name, group) in self
            .ancestors(version)
            .flat_map(|index| &self.batches[index].changed)
        {
            groups.entry(name).or_insert(group);
        }
        groups
    }

    fn ancestors(&self, version: Version) -> impl Iterator<Item = usize> {
        std::iter::successors(version, |index| self.batches[*index].previous)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_of_a_later_epoch_continues_from_the_amended_version() {
        let group = |was_compacted_away| {
            let group = Group {
                was_compacted_away,
                ..Group::default()
            };
            vec![(Str::from("g"), group)]
        };
        let mut history = History::default();
        let loaded = history.append(None, LeaderEpoch(2), Offset(5), group(false));
        history.amend(loaded, group(true));
        let previous = history.find(LeaderEpoch(2), Offset(5)).expect("a version");
        let marker = (LeaderEpoch(3), Offset(6));
        let version = history.append_marker(previous, marker, ProducerId(1), true);
        assert!(history.groups(version)[&Str::from("g")].was_compacted_away);
    }
}
