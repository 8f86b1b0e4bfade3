//! The faults in which a voter's disk is replaced, formatted again, restored or only remounted.
//!
//! A run has at most one loss of a disk or of its vote files, because a quorum survives only one.

use trialog_quorum::{ReplicaKey, state_file};
use trialog_sim_harness::Checked;
use trialog_wire::ids::{Offset, Uuid};

use crate::actions::FAULT_MAX;
use crate::log::MemoryLog;
use crate::setup::{FETCH_TIMEOUT, node_id};
use crate::world::World;

impl World {
    /// One of three or more voters gets an empty disk with a new directory id.
    pub fn replace_disk(&mut self, node: usize) -> Checked {
        if self.voters_before_loss().is_some_and(|all| all.len() >= 3) {
            self.has_lost_files = true;
            self.lose_power(node)?;
            let empty = MemoryLog::new(ReplicaKey::new(node_id(node).0, Uuid([0x77; 16])));
            self.swap_disk(node, empty, "gets an empty disk");
        }
        Ok(())
    }

    /// A minority of the voters is down while the others commit, and then the power fails. `node`
    /// returns with its directory id, but without those records. The intact voters return late.
    pub fn forget_records(&mut self, node: usize) -> Checked {
        let key = self.disks[node].key();
        let voters = self.voters_before_loss().unwrap_or_default();
        if voters.len() < 2 || !voters.iter().any(|voter| voter.matches(key)) {
            return Ok(());
        }
        self.has_lost_files = true;
        let (disk, loss) = self.draw_outdated_disk(node, &voters);
        let mut others = Vec::from_iter(voters.iter().map(|voter| voter.id.0 as usize - 1));
        others.retain(|other| *other != node);
        let first = self.runtime.draws.index(others.len());
        others.rotate_left(first);
        let (lagging, intact) = others.split_at(others.len() / 2);
        for other in lagging {
            let id = node_id(*other);
            self.runtime.note(format_args!("node {id} goes down"));
            self.crash(*other, self.runtime.now() + 2 * FAULT_MAX);
        }
        // Often an election follows, so that the node forgets a vote too.
        self.run_until(FAULT_MAX, |world| {
            world.leaders().any(|(_, process)| process.is_active())
        })?;
        self.append()?;
        self.run_until(FETCH_TIMEOUT / 2, |_| false)?;
        let lateness = FAULT_MAX * self.runtime.draws.pick(&[0, 1, 2]);
        self.runtime.note(format_args!(
            "all voters lose power, and the intact ones return {} s late",
            lateness.as_secs()
        ));
        let now = self.runtime.now();
        for other in intact {
            self.crash(*other, now + lateness);
        }
        for other in lagging.iter().chain([&node]) {
            self.crash(*other, now);
        }
        self.swap_disk(node, disk, loss);
        self.run_until(lateness / 2, |_| false)?;
        if self.runtime.draws.one_in(3) {
            self.lose_power(node)?;
        }
        self.run_until(lateness / 2, |_| false).map(drop)
    }

    /// The node restarts on a file system without stable inode numbers.
    pub fn renumber_inodes(&mut self, node: usize) -> Checked {
        self.lose_power(node)?;
        self.runtime
            .note(format_args!("node {} gets new inodes", node_id(node)));
        self.disks[node].origin.fingerprint += 1;
        Ok(())
    }

    /// The disk with which a voter will return, and its description.
    ///
    /// A survey covers only the voters that the disk lists, as the manual says. So a list that lacks
    /// later voters is not drawn. Without any list, the other voters must be a majority.
    fn draw_outdated_disk(
        &mut self,
        node: usize,
        voters: &[ReplicaKey],
    ) -> (MemoryLog, &'static str) {
        let initial = self.setup.initial_voters();
        let is_listed = |voter: &ReplicaKey| initial.iter().any(|key| key.matches(*voter));
        match self.runtime.draws.below(3) {
            0 if voters.iter().all(is_listed) => (self.setup.format(node), "is formatted again"),
            1 if voters.len() >= 3 => {
                let empty = MemoryLog::new(self.disks[node].key());
                (empty, "loses its metadata log")
            }
            _ => (self.disks[node].backup(), "is restored from a backup"),
        }
    }

    /// The voters, if no files were lost yet, and all controllers agree on them and have records.
    fn voters_before_loss(&mut self) -> Option<Vec<ReplicaKey>> {
        let leader = self.any_leader().and_then(|leader| self.quorum(leader))?;
        let is_settled = (0..self.setup.controllers).all(|other| {
            self.disks[other].files.contains_key(state_file::COPY_NAME)
                && self.quorum(other).is_some_and(|quorum| {
                    // A deposed leader's uncommitted set may need this voter for a majority.
                    (quorum.epoch(), quorum.committed_voters()) == (leader.epoch(), leader.voters())
                        && quorum.voters() == leader.voters()
                        && quorum.high_watermark() > Offset(0)
                })
        });
        (is_settled && !self.has_lost_files).then(|| leader.voters().keys().collect())
    }

    /// Gives a node that is down another disk.
    fn swap_disk(&mut self, node: usize, disk: MemoryLog, loss: &str) {
        self.runtime
            .note(format_args!("node {} {loss}", node_id(node)));
        let old = std::mem::replace(&mut self.disks[node], disk);
        self.disks.push(old);
    }
}
