//! The voter sets of the metadata quorum, and the rules for changing them (KIP-853; Ongaro's thesis, chapter 4).
//!
//! The model reads each voters record from the batches that a leader appends. It derives a node's voter set from the offsets and epochs
//! of that node's log, and never from the node's own history of voters.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use trialog_core::node::Node;
use trialog_quorum::checkpoint::CheckpointReader;
use trialog_quorum::{Content, Control, SnapshotId};
use trialog_sim_machine::Machine;
use trialog_sim_machine::voter_set::{Replica, VoterSet};
use trialog_wire::ids::{LeaderEpoch, Offset};
use trialog_wire::wire::VotersRecord;

use crate::image::METADATA_LOG;

/// A change of the voter set that an operator can request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// Adds a voter.
    Add(Replica),
    /// Removes a voter.
    Remove(Replica),
    /// From a static quorum to a dynamic one.
    Upgrade,
}

/// A voters record that some leader has appended.
#[derive(Clone, Debug)]
pub struct Record {
    /// Its offset in the metadata log.
    pub offset: Offset,
    /// The epoch of its leader.
    pub epoch: LeaderEpoch,
    /// The new voter set.
    pub voters: VoterSet,
    /// The host of each voter's first endpoint, by node id.
    pub hosts: BTreeMap<i32, String>,
    /// `None` if it has the same members as its predecessor.
    pub change: Option<Change>,
    /// The simulated time of its append.
    pub appended_at: u64,
    /// Its outcome so far.
    pub state: State,
}

/// The outcome of a voters record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It may still be committed.
    Pending,
    /// A majority has it.
    Committed {
        /// The simulated time of the commit.
        at: u64,
    },
    /// A later leader has committed without it. Some logs may still have it.
    Discarded,
}

/// Every voters record of a run.
#[derive(Clone, Debug, Default)]
pub struct VoterHistory {
    /// The voters that the cluster was formatted or configured with.
    initial: VoterSet,
    /// The epoch of the snapshot that the cluster starts from; 0 without one.
    initial_epoch: i32,
    /// In the order of their appends, which is also their order in any one log.
    records: Vec<Record>,
    /// The offset of each epoch's leader change record.
    epoch_starts: BTreeMap<LeaderEpoch, Offset>,
    /// The epoch and log end of each node that led after its last step.
    leaders: BTreeMap<i32, (LeaderEpoch, Offset)>,
    requested: BTreeSet<Change>,
}

impl Change {
    /// The single change that leads from `previous` to `next`.
    fn between(previous: &VoterSet, next: &VoterSet) -> Result<Option<Change>, &'static str> {
        if !next.is_dynamic() || next.0.is_empty() {
            return Err("a voter or a directory id is missing");
        }
        if !previous.is_dynamic() {
            let is_same = previous.len() == next.len()
                && previous.count(next.0.iter().copied()) == previous.len();
            return match is_same {
                true => Ok(Some(Change::Upgrade)),
                false => Err("an upgrade must keep the voters"),
            };
        }
        let added = next.0.difference(&previous.0).copied().map(Change::Add);
        let mut changes = added.chain(previous.0.difference(&next.0).copied().map(Change::Remove));
        match (changes.next(), changes.next()) {
            (Some(Change::Add(new)), None) if previous.get(new.id).is_some() => {
                Err("two voters have the same node id")
            }
            (change, None) => Ok(change),
            _ => Err("more than one voter differs"),
        }
    }
}

impl VoterHistory {
    /// Takes the first voter set from the machines of a new cluster.
    pub fn new(machines: &[Machine]) -> VoterHistory {
        let sets = machines.iter().map(Machine::initial_voters);
        let disks = machines.iter().map(|machine| &machine.disk);
        let files = disks.flat_map(|disk| disk.list(0, &[METADATA_LOG]).unwrap_or_default());
        let snapshots = files.filter_map(|name| SnapshotId::from_file_name(&name));
        VoterHistory {
            initial_epoch: snapshots.map(|id| id.epoch.0).max().unwrap_or(0),
            initial: sets
                .max_by_key(|set| set.len())
                .cloned()
                .unwrap_or_default(),
            ..VoterHistory::default()
        }
    }

    /// The last epoch of the quorum before the run.
    pub fn initial_epoch(&self) -> i32 {
        self.initial_epoch
    }

    /// An operator has requested this change.
    pub fn allow(&mut self, change: Change) {
        self.requested.insert(change);
    }

    /// Every voters record that a leader has appended.
    pub fn records(&self) -> &[Record] {
        &self.records
    }

    /// The latest committed record.
    pub fn last_committed(&self) -> Option<&Record> {
        self.records.iter().rfind(|record| record.is_committed())
    }

    /// The latest committed voter set.
    pub fn committed(&self) -> &VoterSet {
        self.last_committed()
            .map_or(&self.initial, |record| &record.voters)
    }

    /// The records that may still be committed.
    pub fn pending(&self) -> impl Iterator<Item = &Record> + Clone {
        self.records
            .iter()
            .filter(|record| record.state == State::Pending)
    }

    /// The committed set, and those that may still replace it.
    pub fn possible(&self) -> impl Iterator<Item = &VoterSet> + Clone {
        std::iter::once(self.committed()).chain(self.pending().map(|record| &record.voters))
    }

    /// The last voters record in the log or snapshot of the machine's node.
    pub fn record_in_force(&self, machine: &Machine) -> Option<&Record> {
        self.records_of(machine.node()?).next()
    }

    /// The voters that the machine's node must count. A set is in force from its append, not from its commit.
    pub fn in_force<'a>(&'a self, machine: &'a Machine) -> &'a VoterSet {
        self.record_in_force(machine)
            .map_or(machine.initial_voters(), |record| &record.voters)
    }

    /// The offset that had to be committed before the leader appended its latest change: the previous change, or its epoch's first record.
    pub fn prerequisite(&self, leader: &Node) -> Option<Offset> {
        let mut changes = self
            .records_of(leader)
            .filter(|record| record.change.is_some());
        let start = self.epoch_starts.get(&changes.next()?.epoch).copied();
        start.max(changes.next().map(|previous| previous.offset))
    }

    /// The node of `machine` has made a step. An error completes "node N …".
    pub fn stepped(&mut self, machine: &Machine, now: u64) -> Result<(), String> {
        let Some(node) = machine.node() else {
            return Ok(());
        };
        let (id, quorum, mut checked) = (machine.replica().id, node.quorum(), Ok(()));
        let led = self.leaders.remove(&id);
        if quorum.is_leading() {
            self.leaders
                .insert(id, (quorum.epoch(), quorum.next_offset()));
            checked = self.note_appends(machine, node, now);
        } else if let Some((epoch, end)) = led
            && let Some(offset) = quorum.voters_offset().filter(|offset| *offset >= end)
        {
            // It has appended a record and resigned in one step, which drops its uncommitted batches.
            let voters = quorum.voters().to_record();
            let change = Change::between(self.in_force(machine), &VoterSet::from(&voters));
            self.records.push(Record::new(
                &voters,
                (offset, epoch),
                change.unwrap_or_default(),
                now,
            ));
        }
        // A leader can also commit in the step in which it resigns.
        if (quorum.is_leading() || led.is_some()) && self.note_commits(node, now) {
            checked = checked.and_then(|()| self.check_snapshots(machine));
        }
        checked.and_then(|()| self.check_view(machine, node))
    }

    /// The records that a node has, newest first.
    fn records_of<'a, 'b>(
        &'a self,
        node: &'b Node,
    ) -> impl Iterator<Item = &'a Record> + use<'a, 'b> {
        self.records.iter().rev().filter(|record| {
            record.offset < node.quorum().next_offset()
                && match epoch_at(node, record.offset) {
                    // A snapshot has replaced that part of the log.
                    LeaderEpoch::NONE => record.is_committed(),
                    epoch => epoch == record.epoch,
                }
        })
    }

    fn note_appends(&mut self, machine: &Machine, node: &Node, now: u64) -> Result<(), String> {
        for batch in node.quorum().uncommitted() {
            let Content::Control(controls) = &batch.content else {
                continue;
            };
            for (offset, control) in (batch.base.0..).map(Offset).zip(controls) {
                let is_known =
                    |known: &Record| (known.offset, known.epoch) == (offset, batch.epoch);
                match control {
                    Control::LeaderChange(_) => {
                        self.epoch_starts.insert(batch.epoch, offset);
                    }
                    Control::Voters(record) if !self.records.iter().any(is_known) => {
                        let voters = VoterSet::from(record);
                        let before = self.in_force(machine);
                        let change = self.check_change(node, before, &voters).map_err(|why| {
                            format!("changed the voters from {before} to {voters} at offset {offset}, but {why}")
                        });
                        self.records.push(Record::new(
                            record,
                            (offset, batch.epoch),
                            change.clone().unwrap_or_default(),
                            now,
                        ));
                        change?;
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn check_change(
        &self,
        leader: &Node,
        before: &VoterSet,
        after: &VoterSet,
    ) -> Result<Option<Change>, &'static str> {
        let Some(change) = Change::between(before, after)? else {
            return Ok(None);
        };
        let high_watermark = leader.quorum().high_watermark();
        let previous = self
            .records_of(leader)
            .find(|record| record.change.is_some());
        let is_requested = change == Change::Upgrade
            || self.requested.contains(&change)
            || leader.config().controller_quorum_auto_join_enable();
        if !self.has_committed_epoch(leader) {
            Err("no record of its epoch is committed yet")
        } else if previous.is_some_and(|record| record.offset >= high_watermark) {
            Err("the previous change is not committed yet")
        } else if !is_requested {
            Err("nobody requested that")
        } else {
            Ok(Some(change))
        }
    }

    fn has_committed_epoch(&self, leader: &Node) -> bool {
        let quorum = leader.quorum();
        let start = self.epoch_starts.get(&quorum.epoch());
        start.is_some_and(|start| *start < quorum.high_watermark())
    }

    /// True if the leader has decided a pending record.
    fn note_commits(&mut self, leader: &Node, now: u64) -> bool {
        if self.pending().next().is_none() || !self.has_committed_epoch(leader) {
            return false;
        }
        let (quorum, mut has_decided) = (leader.quorum(), false);
        for record in &mut self.records {
            let is_decided = record.epoch < quorum.epoch()
                || record.epoch == quorum.epoch() && record.offset < quorum.high_watermark();
            if record.state == State::Pending && is_decided {
                has_decided = true;
                record.state = match epoch_at(leader, record.offset) == record.epoch {
                    true => State::Committed { at: now },
                    false => State::Discarded,
                };
            }
        }
        has_decided
    }

    /// A leader, and a follower that has caught up, use the last voter set of their log.
    fn check_view(&self, machine: &Machine, node: &Node) -> Result<(), String> {
        let quorum = node.quorum();
        if self.records.is_empty() || !(quorum.is_leading() || quorum.is_caught_up()) {
            return Ok(());
        }
        let log = quorum.log().and_then(|log| node.store().view(log));
        // The high watermark is below the log's start while the node loads a snapshot of its leader. It takes no part meanwhile.
        let is_stable = log.is_some_and(|log| {
            log.health.is_online()
                && log.end == quorum.next_offset()
                && log.start <= quorum.high_watermark()
        });
        if !is_stable {
            return Ok(());
        }
        let used = quorum.voters().keys().map(Replica::from);
        match (VoterSet(used.collect()), self.in_force(machine)) {
            (used, logged) if used != *logged => Err(format!(
                "uses the voters {used}, but the last ones in its log are {logged}"
            )),
            _ => Ok(()),
        }
    }

    /// A snapshot holds the voter set at its own offset.
    pub fn check_snapshots(&self, machine: &Machine) -> Result<(), String> {
        for name in machine.disk.list(0, &[METADATA_LOG]).unwrap_or_default() {
            let Some(id) = SnapshotId::from_file_name(&name).filter(|id| id.end > Offset(0)) else {
                continue;
            };
            let content = machine.disk.content(0, &[METADATA_LOG], &name);
            let mut reader =
                CheckpointReader::new(Bytes::copy_from_slice(content.unwrap_or_default()));
            // A fault may have corrupted the file.
            if !matches!(reader.resume(), Ok(Some(_))) {
                continue;
            }
            let mut records = self.records.iter();
            let expected = records.rfind(|record| record.is_committed() && record.offset < id.end);
            let expected = expected
                .map(|record| record.voters.clone())
                .unwrap_or_default();
            let stored = reader
                .head
                .voters
                .as_ref()
                .map(VoterSet::from)
                .unwrap_or_default();
            if stored != expected {
                return Err(format!(
                    "has the voters {stored} in {name}, but they were {expected} at that offset"
                ));
            }
        }
        Ok(())
    }
}

impl Record {
    fn new(
        record: &VotersRecord,
        (offset, epoch): (Offset, LeaderEpoch),
        change: Option<Change>,
        now: u64,
    ) -> Record {
        let hosts = record
            .voters
            .iter()
            .filter_map(|voter| Some((voter.voter_id, voter.endpoints.first()?.host.to_string())));
        Record {
            offset,
            epoch,
            voters: VoterSet::from(record),
            hosts: hosts.collect(),
            change,
            appended_at: now,
            state: State::Pending,
        }
    }

    /// Whether the record is committed.
    pub fn is_committed(&self) -> bool {
        matches!(self.state, State::Committed { .. })
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Add(replica) => write!(f, "the addition of voter {replica}"),
            Change::Remove(replica) => write!(f, "the removal of voter {replica}"),
            Change::Upgrade => f.write_str("the upgrade to a dynamic quorum"),
        }
    }
}

fn epoch_at(node: &Node, offset: Offset) -> LeaderEpoch {
    let log = node
        .quorum()
        .log()
        .filter(|_| offset < node.quorum().next_offset());
    log.map_or(LeaderEpoch::NONE, |log| node.store().epoch_at(log, offset))
}

#[cfg(test)]
mod tests {
    use trialog_wire::ids::Uuid;

    use super::*;

    /// Each pair is a node id and a disk; disk 0 stands for a static voter.
    fn set(voters: &[(i32, u8)]) -> VoterSet {
        let replica = |&(id, disk): &(i32, u8)| Replica {
            id,
            directory: Uuid([disk; 16]),
        };
        VoterSet(voters.iter().map(replica).collect())
    }

    #[test]
    fn a_new_disk_counts_only_in_a_static_quorum() {
        let present = set(&[(1, 1), (2, 9), (4, 1)]).0;
        let is_majority = |voters| set(voters).is_majority(present.iter().copied());
        assert!(is_majority(&[(1, 0), (2, 0), (3, 0)]));
        assert!(!is_majority(&[(1, 1), (2, 1), (3, 1)]));
        assert!(!is_majority(&[(1, 1), (3, 1)]), "half is no majority");
    }

    #[test]
    fn a_record_changes_at_most_one_voter() {
        let before = set(&[(1, 1), (2, 1)]);
        let change = |voters: &[(i32, u8)]| Change::between(&before, &set(voters));
        assert_eq!(change(&[(1, 1), (2, 1)]), Ok(None));
        assert!(matches!(
            change(&[(1, 1)]),
            Ok(Some(Change::Remove(Replica { id: 2, .. })))
        ));
        assert!(
            change(&[(1, 1), (2, 9)]).is_err(),
            "a replacement takes two changes"
        );
        assert!(change(&[(1, 1), (2, 1), (2, 9)]).is_err());
        let fixed = set(&[(1, 0), (2, 0)]);
        assert_eq!(Change::between(&fixed, &before), Ok(Some(Change::Upgrade)));
        assert!(Change::between(&fixed, &set(&[(1, 1)])).is_err());
    }
}
