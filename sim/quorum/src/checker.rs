//! Raft's safety properties, checked after every step against the disks of all nodes.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_quorum::{
    Checkpoint, Content, Quorum, QuorumState, ReplicaKey, SnapshotId, VoterSet, state_file,
};
use trialog_sim_harness::{Checked, Invariant, require};
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};

use crate::log::{Batch, MemoryLog, content_of};
use crate::process::{Image, Process, sum_of};

#[derive(Debug)]
struct Committed {
    batch: Batch,
    /// The epoch of the leader that committed it.
    epoch: LeaderEpoch,
    /// The image and the voters after it.
    sum: i64,
    voters: Vec<ReplicaKey>,
}

#[derive(Debug)]
struct Leadership {
    leader: NodeId,
    voters: Vec<NodeId>,
    /// The voters may change once the log is committed up to here.
    settled_at: Offset,
}

#[derive(Debug, Default)]
pub struct Checker {
    initial_voters: Vec<ReplicaKey>,
    committed: Vec<Committed>,
    leaderships: BTreeMap<LeaderEpoch, Leadership>,
    votes: BTreeMap<(LeaderEpoch, ReplicaKey), NodeId>,
    /// Each running node's log is compared up to this high watermark.
    high_watermarks: BTreeMap<NodeId, Offset>,
    /// The epoch that each node led after its previous step. One step can commit and then resign.
    led_epochs: BTreeMap<NodeId, LeaderEpoch>,
}

impl Checker {
    pub fn new(initial_voters: Vec<ReplicaKey>) -> Checker {
        Checker {
            initial_voters,
            ..Checker::default()
        }
    }

    pub fn elections(&self) -> u64 {
        self.leaderships.len() as u64
    }

    pub fn committed_batches(&self) -> u64 {
        self.committed.len() as u64
    }

    pub fn on_crash(&mut self, node: NodeId) {
        self.high_watermarks.remove(&node);
        self.led_epochs.remove(&node);
    }

    /// A response that grants a vote leaves the node of `log`.
    pub fn on_vote(&mut self, log: &MemoryLog, epoch: LeaderEpoch, candidate: NodeId) -> Checked {
        let file = log.files.get(state_file::FILE_NAME);
        let state = file.and_then(|file| QuorumState::parse(&String::from_utf8_lossy(file)).ok());
        self.count_vote(log.key(), epoch, candidate)?;
        require!(
            state.is_some_and(
                |state| state.epoch > epoch || (state.epoch, state.voted) == (epoch, candidate)
            ),
            Unsynced,
            "node {} votes for node {candidate} in epoch {epoch}, but quorum-state lacks that vote",
            log.key().id
        );
        Ok(())
    }

    /// A node writes a file. A snapshot must have the voters at its offset.
    pub fn on_write(&self, node: NodeId, name: &str, file: &Bytes) -> Checked {
        let Some(id) = SnapshotId::from_file_name(name).filter(|id| id.end <= self.end()) else {
            return Ok(());
        };
        let snapshot = Checkpoint::decode(file).map_err(|why| (Invariant::Damaged, why))?;
        if let Some(voters) = snapshot.voters.as_ref().map(VoterSet::from) {
            require!(
                voters.keys().eq(self.voters_at(id.end).iter().copied()),
                VoterSet,
                "node {node} writes a snapshot at offset {} with the voters of another offset: {voters}",
                id.end
            );
        }
        Ok(())
    }

    /// A node in `epoch` starts a disk operation. It must keep each committed record that it has, in
    /// its log or in a durable snapshot.
    pub fn on_operation(&self, log: &MemoryLog, operation: u64, epoch: LeaderEpoch) -> Checked {
        let node = log.key().id;
        if let Some(end) = log.truncated_by(operation) {
            // A later leader may commit a record without this node, whose own leader lacks it.
            let later = self.committed.iter().rev();
            let mut removed = later.take_while(|entry| entry.batch.end > end);
            let lost = removed.find(|entry| entry.epoch <= epoch && log.has(&entry.batch));
            if let Some(Committed { batch, epoch, .. }) = lost {
                let message = format!(
                    "node {node} truncates its log to offset {end}, although its record at offset {} was committed in epoch {epoch}",
                    batch.base
                );
                return Err((Invariant::Lost, message));
            }
        }
        require!(
            !log.is_deletion(operation) || log.pending_start() <= log.snapshot_end(),
            Lost,
            "node {node} keeps its log only from offset {} on, but its durable snapshots only up to offset {}",
            log.pending_start(),
            log.snapshot_end()
        );
        Ok(())
    }

    /// Checks the node of `log` after its step. `disks` includes those that were replaced.
    pub fn on_step(&mut self, process: &Process, log: &MemoryLog, disks: &[MemoryLog]) -> Checked {
        // The quorum cannot distinguish the completions of two truncations.
        require!(
            log.pending_truncations() <= 1,
            Boundary,
            "node {} truncates its log again before the last truncation has ended",
            log.key().id
        );
        if process.is_restoring() {
            return self.check_image(process);
        }
        if !process.is_ready() {
            return Ok(());
        }
        let quorum = &process.quorum;
        self.check_voters(quorum, log)?;
        if quorum.is_leading() {
            self.check_election(quorum, log)?;
            self.check_voter_change(quorum)?;
        }
        self.check_high_watermark(quorum, log, disks)?;
        if quorum.is_leading() {
            self.led_epochs.insert(log.key().id, quorum.epoch());
        } else {
            self.led_epochs.remove(&log.key().id);
        }
        self.check_image(process)
    }

    fn end(&self) -> Offset {
        self.committed
            .last()
            .map_or(Offset(0), |last| last.batch.end)
    }

    /// The last committed batch below `end`.
    fn before(&self, end: Offset) -> Option<&Committed> {
        self.committed[..self
            .committed
            .partition_point(|entry| entry.batch.end <= end)]
            .last()
    }

    fn voters_at(&self, end: Offset) -> &[ReplicaKey] {
        self.before(end)
            .map_or(&self.initial_voters, |entry| &entry.voters)
    }

    fn sum_at(&self, end: Offset) -> i64 {
        self.before(end).map_or(0, |entry| entry.sum)
    }

    fn count_vote(&mut self, voter: ReplicaKey, epoch: LeaderEpoch, candidate: NodeId) -> Checked {
        let first = *self.votes.entry((epoch, voter)).or_insert(candidate);
        require!(
            first == candidate,
            Fencing,
            "node {} votes for node {candidate} in epoch {epoch}, after it voted for node {first}",
            voter.id
        );
        Ok(())
    }

    fn check_voters(&self, quorum: &Quorum, log: &MemoryLog) -> Checked {
        let mut batches = log.batches_from(log.start()).iter().rev();
        let expected = batches.find_map(|batch| batch.voters.as_deref());
        let expected = expected.unwrap_or_else(|| self.voters_at(log.start()));
        // A node that was formatted without voters learns them from the log.
        let is_new = log.end() == Offset(0) && quorum.voters().is_empty();
        require!(
            is_new || quorum.voters().keys().eq(expected.iter().copied()),
            VoterSet,
            "node {} uses voters that are not the last ones in its log: {}",
            log.key().id,
            quorum.voters()
        );
        Ok(())
    }

    fn check_election(&mut self, quorum: &Quorum, log: &MemoryLog) -> Checked {
        let (node, epoch) = (log.key().id, quorum.epoch());
        if let Some(Leadership { leader, .. }) = self.leaderships.get(&epoch) {
            require!(
                *leader == node,
                LeaderEpoch,
                "nodes {leader} and {node} both lead epoch {epoch}"
            );
            return Ok(());
        }
        // The copy's first line has the format of `quorum-state`.
        let copy = log.files.get(state_file::COPY_NAME).and_then(|file| {
            QuorumState::parse(String::from_utf8_lossy(file).lines().next()?).ok()
        });
        require!(
            copy.is_none_or(|copy| copy.epoch == epoch),
            Unsynced,
            "node {node} leads epoch {epoch}, but its trialog-vote has another epoch"
        );
        self.count_vote(log.key(), epoch, node)?;
        let votes = self.votes.iter().filter(|((voted_in, voter), candidate)| {
            (*voted_in, **candidate) == (epoch, node) && quorum.voters().contains(*voter)
        });
        require!(
            votes.count() >= quorum.voters().majority(),
            Election,
            "node {node} leads epoch {epoch} without the votes of a majority"
        );
        if let Some(last) = self.committed.iter().rfind(|entry| entry.epoch < epoch) {
            require!(
                log.has(&last.batch),
                Lost,
                "node {node} leads epoch {epoch} without offset {}, which was committed in epoch {}",
                last.batch.base,
                last.epoch
            );
        }
        let leadership = Leadership {
            leader: node,
            voters: quorum.voters().ids(),
            settled_at: log.end(),
        };
        self.leaderships.insert(epoch, leadership);
        Ok(())
    }

    fn check_voter_change(&mut self, quorum: &Quorum) -> Checked {
        let voters = quorum.voters().ids();
        if let Some(leadership) = self.leaderships.get_mut(&quorum.epoch())
            && leadership.voters != voters
        {
            require!(
                quorum.high_watermark() >= leadership.settled_at,
                VoterSet,
                "node {} changes the voters before its election or its previous change is committed",
                leadership.leader
            );
            leadership.voters = voters;
            leadership.settled_at = quorum.next_offset();
        }
        Ok(())
    }

    fn check_high_watermark(
        &mut self,
        quorum: &Quorum,
        log: &MemoryLog,
        disks: &[MemoryLog],
    ) -> Checked {
        let (node, end) = (log.key().id, quorum.high_watermark());
        let previous = self.high_watermarks.insert(node, end).unwrap_or_default();
        require!(
            end >= previous,
            HighWatermarkRegressed,
            "the high watermark of node {node} falls from {previous} to {end}"
        );
        for batch in log
            .batches_from(previous)
            .iter()
            .take_while(|batch| batch.end <= end)
        {
            if batch.base == self.end() {
                self.commit(quorum, batch, disks)?;
            }
            require!(
                self.before(batch.end)
                    .is_some_and(|entry| entry.batch == *batch),
                InconsistentOffset,
                "node {node} takes offset {} of epoch {} for committed, but another batch is",
                batch.base,
                batch.epoch
            );
        }
        Ok(())
    }

    fn commit(&mut self, quorum: &Quorum, batch: &Batch, disks: &[MemoryLog]) -> Checked {
        let (node, offset) = (quorum.replica_key().id, batch.base);
        // One step can commit, and then enter the epoch of a Vote that has waited behind a Fetch.
        let led_epoch = self.led_epochs.get(&node).copied();
        let epoch = led_epoch.unwrap_or(quorum.epoch());
        // The log of the only voter is committed as soon as it is synced.
        require!(
            quorum.is_alone() || quorum.is_leading() || led_epoch.is_some(),
            InconsistentOffset,
            "node {node} takes offset {offset} for committed, but no leader has committed it"
        );
        require!(
            quorum.is_alone() || batch.end < quorum.high_watermark() || batch.epoch == epoch,
            LeaderEpoch,
            "node {node} commits offset {offset} of epoch {} before a record of its epoch {epoch}",
            batch.epoch
        );
        let replicas = quorum.voters().keys().filter(|voter| {
            disks
                .iter()
                .any(|disk| voter.matches(disk.key()) && disk.has_synced(batch))
        });
        require!(
            replicas.count() >= quorum.voters().majority(),
            Unsynced,
            "node {node} commits offset {offset}, which no majority of the voters has synced"
        );
        let added = match content_of(&batch.bytes) {
            Content::Records(records) => sum_of(&records),
            Content::Control(_) => 0,
        };
        self.committed.push(Committed {
            batch: batch.clone(),
            epoch,
            sum: self.sum_at(offset) + added,
            voters: batch
                .voters
                .as_deref()
                .unwrap_or(self.voters_at(offset))
                .to_vec(),
        });
        Ok(())
    }

    fn check_image(&self, process: &Process) -> Checked {
        let (quorum, Image { end, sum, .. }) = (&process.quorum, process.image());
        let (node, committed) = (quorum.replica_key().id, quorum.high_watermark());
        // The only voter replays its log before it commits it.
        require!(
            sum == self.sum_at(end) || (quorum.is_alone() && !process.is_active()),
            Replay,
            "the image of node {node} differs from the committed records below offset {end}"
        );
        let has_own_commit = || {
            self.before(committed)
                .is_some_and(|last| last.batch.epoch == quorum.epoch())
        };
        require!(
            !process.is_active() || (has_own_commit() && sum == self.sum_at(committed)),
            Replay,
            "the controller of node {node} is active before it has replayed all earlier epochs"
        );
        Ok(())
    }
}
