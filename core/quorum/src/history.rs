//! The voter set and `kraft.version` at each offset of the metadata log (KIP-853).
//!
//! A set is in force from its append, not from its commit. A truncation restores the previous one.

use trialog_wire::ids::Offset;

use super::Control;
use super::checkpoint::{Head, SnapshotId};
use super::voters::VoterSet;

/// The quorum's configuration from one offset on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The last offset of the batch or snapshot that holds it. `None` if it comes from the properties or from formatting.
    pub offset: Option<Offset>,
    pub kraft_version: i16,
    pub voters: VoterSet,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct VoterHistory {
    /// In force before `changes`. It is never truncated.
    base: Entry,
    /// In log order.
    changes: Vec<Entry>,
}

impl VoterHistory {
    /// The history of a log without a snapshot.
    pub fn new(static_voters: VoterSet) -> VoterHistory {
        VoterHistory {
            base: Entry {
                offset: None,
                kraft_version: 0,
                voters: static_voters,
            },
            changes: Vec::new(),
        }
    }

    /// The history of a log that continues after a snapshot.
    pub fn from_snapshot(static_voters: VoterSet, id: SnapshotId, head: &Head) -> VoterHistory {
        let mut history = VoterHistory::new(static_voters);
        history.base.kraft_version = head.kraft_version;
        if let Some(record) = &head.voters {
            history.base.voters = record.into();
            history.base.offset = (id != SnapshotId::BOOTSTRAP).then(|| id.end.previous());
        }
        history
    }

    pub fn latest(&self) -> &Entry {
        self.changes.last().unwrap_or(&self.base)
    }

    /// The entry in force for a log that ends at `end`.
    pub fn at(&self, end: Offset) -> &Entry {
        let below = &self.changes[..self.count_below(end)];
        below.last().unwrap_or(&self.base)
    }

    /// The entry in force at `end`, and all later ones.
    pub fn since(&self, end: Offset) -> impl Iterator<Item = &Entry> {
        std::iter::once(self.at(end)).chain(&self.changes[self.count_below(end)..])
    }

    /// Records a control batch that was appended with its last record at `last`.
    pub fn append(&mut self, last: Offset, controls: &[Control]) {
        let (mut kraft_version, mut voters) = (None, None);
        for control in controls {
            match control {
                Control::KRaftVersion(record) => kraft_version = Some(record.kraft_version),
                Control::Voters(record) => voters = Some(VoterSet::from(record)),
                Control::LeaderChange(_)
                | Control::SnapshotHeader(_)
                | Control::SnapshotFooter(_)
                | Control::Unknown(_) => {}
            }
        }
        if kraft_version.is_some() || voters.is_some() {
            let previous = self.latest();
            self.changes.push(Entry {
                offset: Some(last),
                kraft_version: kraft_version.unwrap_or(previous.kraft_version),
                voters: voters.unwrap_or_else(|| previous.voters.clone()),
            });
        }
    }

    /// The log was truncated to end at `end`.
    pub fn truncate(&mut self, end: Offset) {
        self.changes.truncate(self.count_below(end));
    }

    /// Drops the entries that were superseded below `end`, which must be committed.
    pub fn compact(&mut self, end: Offset) {
        let count = self.count_below(end);
        if let Some(entry) = self.changes.drain(..count).next_back() {
            self.base = entry;
        }
    }

    fn count_below(&self, end: Offset) -> usize {
        self.changes
            .partition_point(|entry| entry.offset < Some(end))
    }
}

impl Entry {
    /// The head of a snapshot that ends while this entry is in force.
    pub fn to_head(&self, last_timestamp: i64) -> Head {
        Head {
            last_timestamp,
            kraft_version: self.kraft_version,
            voters: (self.kraft_version > 0).then(|| self.voters.to_record()),
        }
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::KRaftVersionRecord;
    use trialog_wire::ids::Uuid;

    use super::*;
    use crate::{ReplicaKey, Voter};

    fn voters(count: u8) -> VoterSet {
        let voter = |id: u8| Voter {
            key: ReplicaKey::new(id.into(), Uuid([id; 16])),
            endpoints: Default::default(),
            versions: (0, 1),
        };
        (1..=count).map(voter).collect()
    }

    #[test]
    fn a_set_counts_from_its_append_until_it_is_truncated() {
        let upgrade = Control::KRaftVersion(KRaftVersionRecord {
            kraft_version: 1,
            ..Default::default()
        });
        let set = |count| Control::Voters(voters(count).to_record());
        let mut history = VoterHistory::new(voters(1));
        history.append(Offset(5), &[upgrade, set(1)]);
        history.append(Offset(7), &[set(2)]);
        history.append(Offset(9), &[set(3)]);
        let summary = |entry: &Entry| (entry.kraft_version, entry.voters.len());
        let at = [5, 6, 7, 8, 10].map(|end| summary(history.at(Offset(end))));
        assert_eq!(at, [(0, 1), (1, 1), (1, 1), (1, 2), (1, 3)]);
        assert_eq!(history.at(Offset(5)).to_head(0).voters, None);

        history.compact(Offset(8));
        let remaining: Vec<_> = history.since(Offset(8)).map(summary).collect();
        assert_eq!(remaining, [(1, 2), (1, 3)]);
        history.truncate(Offset(9));
        assert_eq!(history.latest().voters, voters(2));
        assert_eq!(history.latest().offset, Some(Offset(7)));
    }
}
