//! The writes, voter changes and faults of a run. Every fault ends by itself.

use std::time::Duration;

use trialog_base::time::Instant;
use trialog_quorum::{Quorum, ReplicaKey, state_file};
use trialog_sim_base::choice::Draws;
use trialog_sim_harness::Checked;
use trialog_wire::ids::Offset;

use crate::corruption::Corruption;
use crate::process::record;
use crate::setup::{FETCH_TIMEOUT, node_id, voter};
use crate::world::World;

/// No fault lasts longer.
pub const FAULT_MAX: Duration = Duration::from_secs(8);

/// The length of a diverged tail that may reach beyond the next leader's snapshot.
const TAIL_BATCHES: usize = 16;

/// It gets the node to act on.
type Action = fn(&mut World, usize) -> Checked;

/// See [`trialog_sim_harness::enabled_actions`].
pub const TABLE: &[(Action, usize, u64)] = &[
    (|world, _| world.append(), 12, 1),
    (World::change_voters, 8, 2),
    (World::replace_leader, 3, 2),
    (World::resign, 2, 2),
    (World::lose_power, 2, 2),
    (World::lose_all_power, 1, 4),
    (World::isolate, 2, 2),
    (World::block_link, 3, 2),
    (World::split, 1, 2),
    (World::reset_connections, 1, 2),
    (World::pause, 2, 3),
    (World::stall_disk, 2, 2),
    (World::delete_state, 2, 4),
    (World::forget_vote, 1, 4),
    (World::replace_disk, 2, 4),
    (World::miss_removals, 2, 3),
    (World::forget_vote_for_unlisted, 4, 2),
    (World::return_to_deposed_leader, 1, 4),
    (World::kill, 2, 2),
    (World::reject_connections, 2, 3),
    (World::corrupt_responses, 3, 6),
    (World::fail_snapshot_writes, 3, 6),
    (World::send_invalid_request, 4, 8),
    (World::interrupt_truncation, 2, 4),
    (World::forget_records, 4, 3),
    (World::renumber_inodes, 2, 4),
];

impl World {
    /// Takes some steps, often up to a change of a node's role, and then one of `actions`.
    pub fn act(&mut self, actions: &[Action]) -> Checked {
        let draws = &mut self.runtime.draws;
        let (action, any) = (draws.pick(actions), draws.index(self.nodes.len()));
        let (goal, target) = (draws.below(4), draws.below(3));
        let steps = draws.pick(&[0, 1, 3, 8, 20, 50]);
        let before = self.last_change;
        match goal {
            0 => self.run_until(FAULT_MAX / 4, |world| world.last_change != before)?,
            1 => self.run_until(FAULT_MAX, |world| world.leaders().next().is_some())?,
            _ => true,
        };
        let last_step = self.steps + steps;
        self.run_until(FAULT_MAX, |world| world.steps >= last_step)?;
        let node = match target {
            0 => self.last_change.0,
            1 => self.any_leader().unwrap_or(any),
            _ => any,
        };
        action(self, node)
    }

    /// Every active controller writes a batch, also one that is deposed and does not know it.
    pub fn append(&mut self) -> Checked {
        let active = self.leaders().filter(|(_, process)| process.is_active());
        for node in Vec::from_iter(active.map(|(node, _)| node)) {
            let draws = &mut self.runtime.draws;
            let records = vec![record(draws.between(1, 1 << 32) as i64); draws.pick(&[1, 1, 3])];
            let (id, end) = (node_id(node), self.disks[node].end());
            self.runtime
                .note(format_args!("node {id} appends at {end}"));
            self.call(node, |process, cx, log| {
                process.quorum.append(cx, log, &records);
            })?;
        }
        Ok(())
    }

    /// Blocks both directions between `node` and each of `others`.
    pub fn block(&mut self, node: usize, others: impl IntoIterator<Item = usize>, until: Instant) {
        for other in others {
            self.network.block(node, other, until);
            self.network.block(other, node, until);
        }
    }

    /// Whether a node still has the disk of this voter, and has not lost its metadata log.
    pub fn has_disk(&self, voter: ReplicaKey) -> bool {
        let disk = &self.disks[voter.id.0 as usize - 1];
        let is_emptied = self.setup.is_dynamic && self.has_lost_files && disk.files.is_empty();
        voter.matches(disk.key()) && !is_emptied
    }

    pub fn any_leader(&mut self) -> Option<usize> {
        let leaders = Vec::from_iter(self.leaders().map(|(node, _)| node));
        self.runtime.draws.choose(leaders)
    }

    /// Draws and returns the end of a fault, and adds the fault to the trace.
    fn begin_fault(&mut self, node: usize, fault: &str) -> Instant {
        let draws = &mut self.runtime.draws;
        let max_ms = FAULT_MAX.as_millis() as u64 / draws.pick(&[1, 2, 3, 10, 100]);
        let ms = draws.between(1, max_ms);
        self.runtime
            .note(format_args!("node {} {fault} for {ms} ms", node_id(node)));
        self.runtime.now() + Duration::from_millis(ms)
    }

    /// Upgrades a static quorum. In a dynamic one, adds or removes the node.
    fn change_voters(&mut self, node: usize) -> Checked {
        let Some(leader) = self.any_leader() else {
            return Ok(());
        };
        let quorum = self.quorum(leader).expect("a leader runs");
        if quorum.kraft_version() == 0 {
            return self.upgrade(leader);
        }
        let (id, leader_id) = (node_id(node), node_id(leader));
        if let Some(key) = quorum.voters().get(id).map(|voter| voter.key) {
            let others = Vec::from_iter(quorum.voters().keys().filter(|other| *other != key));
            let usable = others.iter().filter(|other| self.has_disk(**other)).count();
            if usable > others.len() / 2 && (usable > 2 || self.runtime.draws.one_in(3)) {
                self.runtime.note(format_args!(
                    "node {leader_id} is requested to remove voter {id}"
                ));
                self.call(leader, |process, cx, log| {
                    drop(process.quorum.remove_voter(cx, log, key))
                })?;
            }
        } else if node < self.setup.controllers {
            let voter = voter(self.disks[node].key());
            self.runtime.note(format_args!(
                "node {leader_id} is requested to add voter {id}"
            ));
            self.call(leader, |process, cx, _| {
                drop(process.quorum.add_voter(cx, voter))
            })?;
        }
        Ok(())
    }

    fn upgrade(&mut self, leader: usize) -> Checked {
        let active = self.nodes[leader]
            .process
            .as_ref()
            .filter(|process| process.is_active());
        if let Some(Ok(voters)) = active.map(|process| process.quorum.upgraded_voters())
            && self.runtime.draws.one_in(8)
        {
            self.runtime.note(format_args!(
                "node {} upgrades kraft.version",
                node_id(leader)
            ));
            self.call(leader, |process, cx, log| {
                process.quorum.upgrade(cx, log, &voters);
            })?;
        }
        Ok(())
    }

    fn resign(&mut self, _: usize) -> Checked {
        let Some(leader) = self.any_leader() else {
            return Ok(());
        };
        self.runtime
            .note(format_args!("node {} resigns", node_id(leader)));
        self.call(leader, |process, cx, _| process.quorum.resign(cx))
    }

    pub fn lose_power(&mut self, node: usize) -> Checked {
        let until = self.begin_fault(node, "loses power");
        self.crash(node, until);
        Ok(())
    }

    fn kill(&mut self, node: usize) -> Checked {
        let until = self.begin_fault(node, "is killed");
        self.disconnect_clients(node);
        self.crash(node, until);
        Ok(())
    }

    fn reject_connections(&mut self, node: usize) -> Checked {
        let until = self.begin_fault(node, "is behind a firewall that rejects");
        for other in 0..self.nodes.len() {
            self.network.reject(other, node, until);
        }
        self.disconnect_clients(node);
        Ok(())
    }

    fn lose_all_power(&mut self, _: usize) -> Checked {
        (0..self.nodes.len()).try_for_each(|node| self.lose_power(node))
    }

    fn isolate(&mut self, node: usize) -> Checked {
        let until = self.begin_fault(node, "is isolated");
        self.block(node, 0..self.nodes.len(), until);
        self.append()
    }

    /// Isolates a leader with uncommitted records until it has a successor, and disturbs that one too.
    fn replace_leader(&mut self, node: usize) -> Checked {
        let Some(old) = self.any_leader() else {
            return Ok(());
        };
        let until = self.begin_fault(old, "is isolated");
        self.block(old, 0..self.nodes.len(), until);
        self.runtime.note(format_args!(
            "  from node {}, it is for one fetch timeout",
            node_id(node)
        ));
        self.block(old, [node], self.runtime.now() + FETCH_TIMEOUT * 11 / 10);
        self.append()?;
        self.change_voters(node)?;
        let successor = |world: &World| {
            world
                .leaders()
                .map(|(node, _)| node)
                .find(|new| *new != old)
        };
        self.run_until(2 * FETCH_TIMEOUT, |world| successor(world).is_some())?;
        let Some(new) = successor(self) else {
            return Ok(());
        };
        match self.runtime.draws.below(4) {
            0 => self.stall_disk(old),
            1 => self.change_voters(node),
            2 => self.isolate(new),
            _ => {
                self.pause(new)?;
                self.forget_vote(node)
            }
        }
    }

    /// An isolated leader writes a long tail, while its successor may trim the common records. It
    /// loses power while it truncates that tail, or replaces its log by a snapshot.
    fn interrupt_truncation(&mut self, _: usize) -> Checked {
        let Some(old) = self.any_leader() else {
            return Ok(());
        };
        self.runtime.note(format_args!(
            "node {} is isolated for three fetch timeouts",
            node_id(old)
        ));
        let until = self.runtime.now() + 3 * FETCH_TIMEOUT;
        self.block(old, 0..self.nodes.len(), until);
        let common_end = self.disks[old].end();
        for _ in 0..TAIL_BATCHES {
            self.append()?;
        }
        let has_successor = |world: &World| {
            world
                .leaders()
                .any(|(new, process)| new != old && process.is_active())
        };
        if !self.run_until(2 * FETCH_TIMEOUT, has_successor)? {
            return Ok(());
        }
        let is_trimmed = |world: &World| {
            world
                .leaders()
                .any(|(new, _)| world.disks[new].start() > common_end)
        };
        for _ in 0..TAIL_BATCHES {
            self.append()?;
            if self.run_until(FETCH_TIMEOUT / 20, is_trimmed)? {
                break;
            }
        }
        if self.run_until(FAULT_MAX, |world| {
            world.disks[old].pending_truncations() > 0
        })? {
            self.lose_power(old)?;
        }
        Ok(())
    }

    pub fn other_than(&mut self, node: usize) -> usize {
        (node + 1 + self.runtime.draws.index(self.nodes.len() - 1)) % self.nodes.len()
    }

    fn block_link(&mut self, node: usize) -> Checked {
        let other = self.other_than(node);
        let until = self.begin_fault(node, &format!("cannot send to node {}", node_id(other)));
        self.network.block(node, other, until);
        Ok(())
    }

    fn split(&mut self, node: usize) -> Checked {
        let pair = [node, self.other_than(node)];
        let until = self.begin_fault(
            node,
            &format!("and node {} reach only each other", node_id(pair[1])),
        );
        for other in (0..self.nodes.len()).filter(|other| !pair.contains(other)) {
            self.block(other, pair, until);
        }
        self.append()
    }

    fn reset_connections(&mut self, node: usize) -> Checked {
        self.runtime.note(format_args!(
            "the connections to node {} are reset",
            node_id(node)
        ));
        self.disconnect_clients(node);
        Ok(())
    }

    fn corrupt_responses(&mut self, node: usize) -> Checked {
        let node = self.any_leader().unwrap_or(node);
        let until = self.begin_fault(node, "sends corrupt records");
        let draws = Draws::new(self.runtime.draws.word(), "corruption", 0);
        if let Some(process) = &mut self.nodes[node].process {
            process.server.corruption = Some(Corruption { until, draws });
        }
        self.append()
    }

    fn pause(&mut self, node: usize) -> Checked {
        // A shorter pause would let new frames overtake those that wait.
        if self.nodes[node].paused_until <= self.runtime.now() {
            self.nodes[node].paused_until = self.begin_fault(node, "is paused");
        }
        Ok(())
    }

    fn stall_disk(&mut self, node: usize) -> Checked {
        self.nodes[node].disk_stalled_until = self.begin_fault(node, "has a stalled disk");
        Ok(())
    }

    fn fail_snapshot_writes(&mut self, node: usize) -> Checked {
        self.nodes[node].snapshots_fail_until =
            self.begin_fault(node, "has no space for snapshots");
        self.append()
    }

    /// A start script deletes `quorum-state`.
    fn delete_state(&mut self, node: usize) -> Checked {
        self.lose_power(node)?;
        self.runtime
            .note(format_args!("node {} loses quorum-state", node_id(node)));
        self.disks[node].files.remove(state_file::FILE_NAME);
        Ok(())
    }

    /// Once in a run, a node loses both records of its vote.
    fn forget_vote(&mut self, node: usize) -> Checked {
        // With an empty log, the disk would look like a new one.
        let has_records = self.quorum(node).is_some() && self.disks[node].synced() > Offset(0);
        if has_records && !self.has_lost_files {
            self.has_lost_files = true;
            self.crash(node, self.runtime.now());
            self.runtime.note(format_args!(
                "node {} loses power, quorum-state and trialog-vote",
                node_id(node)
            ));
            self.disks[node].files.remove(state_file::FILE_NAME);
            self.disks[node].files.remove(state_file::COPY_NAME);
        }
        Ok(())
    }

    /// A voter is isolated while all but one of the others are removed, or the last one removes
    /// itself. It then forgets its vote.
    fn miss_removals(&mut self, node: usize) -> Checked {
        let Some(leader) = self.any_leader().filter(|leader| *leader != node) else {
            return Ok(());
        };
        let quorum = self.quorum(leader).expect("a leader runs");
        let mut others = Vec::from_iter(quorum.voters().keys());
        let is_voter = quorum.voters().contains_id(node_id(node));
        if self.has_lost_files || quorum.kraft_version() == 0 || !is_voter {
            return Ok(());
        }
        others.retain(|key| key.id != node_id(node) && key.id != node_id(leader));
        let becomes_only_voter = others.is_empty() || self.runtime.draws.one_in(2);
        if becomes_only_voter {
            self.remove_voters(leader, others)?;
            self.run_until(FETCH_TIMEOUT / 4, |_| false)?;
            others = vec![self.disks[leader].key()];
        }
        self.runtime.note(format_args!(
            "node {} misses the removal of other voters",
            node_id(node)
        ));
        // The leader resigns within this time.
        let isolation = 2 * FETCH_TIMEOUT;
        self.block(node, 0..self.nodes.len(), self.runtime.now() + isolation);
        self.append()?;
        self.remove_voters(leader, others)?;
        if becomes_only_voter {
            self.forget_vote_for_removed(node, leader)
        } else {
            self.forget_vote(node)
        }
    }

    /// `node` elects the removed `leader` again, and forgets that vote before or after it has
    /// fetched the removal.
    fn forget_vote_for_removed(&mut self, node: usize, leader: usize) -> Checked {
        let has_leader = |world: &World| world.leaders().next().is_some();
        self.run_until(FAULT_MAX, |world| !has_leader(world))?;
        if self.runtime.draws.one_in(3) {
            self.run_until(2 * FAULT_MAX, has_leader)?;
            self.forget_vote(node)?;
            // The response that reports the commit of the removal is lost.
            self.run_until(FAULT_MAX, |world| !has_leader(world))?;
            return self.reset_connections(leader);
        }
        self.run_until(2 * FAULT_MAX, |world| {
            let log = &world.disks[node];
            world.quorum(node).is_some_and(Quorum::is_alone) && log.synced() == log.end()
        })?;
        self.forget_vote(node)
    }

    /// A follower misses the addition of a third voter, elects it, and forgets that vote.
    fn forget_vote_for_unlisted(&mut self, _: usize) -> Checked {
        let Some(leader) = self.any_leader() else {
            return Ok(());
        };
        let voters = self.quorum(leader).expect("a leader runs").voters();
        let followers = (0..self.nodes.len())
            .filter(|other| *other != leader && voters.contains_id(node_id(*other)));
        let followers = Vec::from_iter(followers);
        let Some(node) = self.runtime.draws.choose(followers) else {
            return Ok(());
        };
        if !self.has_lost_files && self.runtime.draws.one_in(2) {
            self.remove_third_voter(node)?;
        }
        let Some(leader) = self.any_leader().filter(|leader| *leader != node) else {
            return Ok(());
        };
        let voters = self.quorum(leader).expect("a leader runs").voters();
        let added = (0..self.setup.controllers).find(|other| !voters.contains_id(node_id(*other)));
        let is_possible =
            voters.len() == 2 && voters.contains_id(node_id(node)) && !self.has_lost_files;
        let Some(added) = added.filter(|_| is_possible) else {
            return Ok(());
        };
        self.runtime.note(format_args!(
            "node {} misses the addition of voter {}",
            node_id(node),
            node_id(added)
        ));
        if !self.runtime.draws.one_in(3) {
            return self.elect_unlisted_behind_firewall(node, leader, added);
        }
        let until = self.runtime.now() + 3 * FETCH_TIMEOUT;
        self.block(node, [leader], until);
        self.change_voters(added)?;
        self.run_until(FETCH_TIMEOUT / 4, |_| false)?;
        self.block(leader, 0..self.nodes.len(), until);
        if self.run_until(2 * FETCH_TIMEOUT, |world| {
            world.leaders().any(|(other, _)| other == added)
        })? {
            self.block(added, 0..self.nodes.len(), self.runtime.now() + FAULT_MAX);
            self.forget_vote(node)?;
            self.run_until(FAULT_MAX, |world| {
                world.leaders().any(|(other, _)| other == leader)
            })?;
        }
        Ok(())
    }

    /// Rejected connections replace the `leader` at once. So it has not resigned yet, and has
    /// records to commit, when `node` returns to it without the vote for `added`.
    fn elect_unlisted_behind_firewall(
        &mut self,
        node: usize,
        leader: usize,
        added: usize,
    ) -> Checked {
        let until = self.runtime.now() + FAULT_MAX;
        self.reject_between(leader, node, until);
        self.change_voters(added)?;
        self.run_until(FETCH_TIMEOUT / 4, |_| false)?;
        for other in (0..self.nodes.len()).filter(|other| *other != leader) {
            self.reject_between(leader, other, until);
        }
        if self.run_until(FETCH_TIMEOUT, |world| {
            world.leaders().any(|(other, _)| other == added)
        })? {
            self.block(
                added,
                0..self.nodes.len(),
                self.runtime.now() + 2 * FETCH_TIMEOUT,
            );
            self.forget_vote(node)?;
            self.reject_between(leader, node, self.runtime.now());
            self.append()?;
            self.run_until(FETCH_TIMEOUT, |_| false)?;
            // Only the new leader can then get the vote of `node`.
            self.block(leader, 0..self.nodes.len(), self.runtime.now() + FAULT_MAX);
            self.run_until(FAULT_MAX, |_| false)?;
        }
        Ok(())
    }

    fn reject_between(&mut self, one: usize, other: usize, until: Instant) {
        for (from, to) in [(one, other), (other, one)] {
            self.network.reject(from, to, until);
            self.disconnect_clients(to);
        }
    }

    /// Reduces a dynamic quorum of three to its leader and `node`.
    fn remove_third_voter(&mut self, node: usize) -> Checked {
        let Some(leader) = self.any_leader().filter(|leader| *leader != node) else {
            return Ok(());
        };
        let quorum = self.quorum(leader).expect("a leader runs");
        let (pair, others): (Vec<_>, Vec<_>) = (quorum.voters().keys())
            .partition(|key| [node_id(node), node_id(leader)].contains(&key.id));
        let usable = pair.iter().filter(|key| self.has_disk(**key)).count();
        if quorum.kraft_version() > 0 && usable == 2 && others.len() == 1 {
            self.remove_voters(leader, others)?;
            self.run_until(FETCH_TIMEOUT / 4, |_| false)?;
        }
        Ok(())
    }

    /// `node` helps to replace a leader, forgets that vote, and can then reach only the old leader.
    fn return_to_deposed_leader(&mut self, node: usize) -> Checked {
        let Some(old) = self
            .any_leader()
            .filter(|old| *old != node && !self.has_lost_files)
        else {
            return Ok(());
        };
        self.runtime.note(format_args!(
            "node {} is isolated, from node {} only until an election",
            node_id(old),
            node_id(node)
        ));
        let until = self.runtime.now() + 2 * FETCH_TIMEOUT;
        self.block(old, 0..self.nodes.len(), until);
        self.block(old, [node], self.runtime.now() + FETCH_TIMEOUT * 11 / 10);
        self.append()?;
        let has_successor =
            |world: &World| world.leaders().any(|(new, _)| new != old && new != node);
        if self.run_until(FETCH_TIMEOUT * 11 / 10, has_successor)? {
            self.block(
                node,
                (0..self.nodes.len()).filter(|other| *other != old),
                until,
            );
            self.forget_vote(node)?;
            self.run_until(FETCH_TIMEOUT / 2, |_| false)?;
        }
        Ok(())
    }

    fn remove_voters(&mut self, leader: usize, voters: Vec<ReplicaKey>) -> Checked {
        for key in voters {
            self.run_until(FETCH_TIMEOUT / 4, |_| false)?;
            self.call(leader, |process, cx, log| {
                drop(process.quorum.remove_voter(cx, log, key))
            })?;
        }
        Ok(())
    }
}
