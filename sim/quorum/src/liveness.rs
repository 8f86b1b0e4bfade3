//! The end of a run: the quorum must recover, keep a healthy leader, and replace a dead or
//! isolated one.

use std::time::Duration;

use trialog_base::time::Instant;
use trialog_quorum::Quorum;
use trialog_sim_harness::{Checked, Invariant, require};

use crate::actions::FAULT_MAX;
use crate::setup::{FETCH_TIMEOUT, node_id};
use crate::world::World;

/// The time for an election and a commit on all nodes, without faults.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time from the death of a leader until all nodes know its successor.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// The duration of a short network fault.
const GLITCH: Duration = Duration::from_millis(300);

impl World {
    pub fn check_liveness(&mut self) -> Checked {
        self.runtime.note(format_args!("no further faults begin"));
        self.is_fault_free = true;
        self.run_until(2 * FAULT_MAX, |_| false)?;
        let mut nodes = Vec::from_iter(0..self.nodes.len());
        let leader = self.commit_on(&nodes)?;
        let quorum = self.quorum(leader).expect("a leader runs");
        let usable = quorum.voters().keys().filter(|voter| self.has_disk(*voter));
        if usable.count() <= quorum.voters().majority() {
            return Ok(());
        }
        self.check_stability(leader)?;
        if self.runtime.draws.one_in(2) {
            let leader = self.commit_on(&nodes)?;
            self.check_wrong_suspicion(leader)?;
            let leader = self.commit_on(&nodes)?;
            self.check_fast_failover(leader)?;
            nodes.remove(leader);
            return self.commit_on(&nodes).map(drop);
        }
        self.runtime.note(format_args!(
            "node {} is isolated for good",
            node_id(leader)
        ));
        nodes.remove(leader);
        self.block(leader, nodes.clone(), Instant(u64::MAX / 2));
        self.commit_on(&nodes).map(drop)
    }

    /// Requires that one of `nodes` becomes the only leader, and that all of them apply a new record.
    /// Returns that leader.
    fn commit_on(&mut self, nodes: &[usize]) -> Checked<usize> {
        let deadline = self.runtime.now() + RECOVERY_TIMEOUT;
        let (mut problem, mut last_leader) = (String::new(), None);
        while self.runtime.now() < deadline {
            let before = self.checker.committed_batches();
            self.append()?;
            self.run_until(FETCH_TIMEOUT, |_| false)?;
            let leaders = Vec::from_iter(self.leaders());
            last_leader = leaders.first().map(|(node, _)| *node).or(last_leader);
            problem = match leaders[..] {
                [] => "there is no leader".to_owned(),
                [(leader, process)] if self.checker.committed_batches() > before => {
                    let lags = |node: &&usize| {
                        self.nodes[**node].process.as_ref().is_none_or(|other| {
                            other.image() != process.image()
                                || other.quorum.high_watermark() != process.quorum.next_offset()
                        })
                    };
                    match nodes.iter().find(lags) {
                        Some(node) => format!("node {} has not caught up", node_id(*node)),
                        None => return Ok(leader),
                    }
                }
                [_] => "the leader commits nothing".to_owned(),
                _ => "a deposed leader has not resigned".to_owned(),
            };
        }
        let seconds = RECOVERY_TIMEOUT.as_secs();
        let wait = last_leader.and_then(|leader| self.describe_wait(nodes, leader));
        let wait = wait.map_or(String::new(), |wait| format!("; {wait}"));
        Err((
            Invariant::Progress,
            format!("{problem} after {seconds} s with a healthy majority{wait}"),
        ))
    }

    /// Names the first of `nodes` whose log differs from that of the last leader.
    fn describe_wait(&self, nodes: &[usize], leader: usize) -> Option<String> {
        let of_leader = &self.disks[leader];
        nodes.iter().find_map(|node| {
            let log = &self.disks[*node];
            let mut batches = log.batches_from(log.start()).iter();
            let difference = match batches.find(|batch| !of_leader.has(batch)) {
                Some(batch) => format!("diverges at offset {}", batch.base),
                None if log.end() < of_leader.end() => format!("ends at offset {}", log.end()),
                None => return None,
            };
            Some(format!(
                "node {} waits for records of the last leader, node {}, but its log {difference}",
                node_id(*node),
                node_id(leader)
            ))
        })
    }

    /// Neither resets nor a firewall before one node cause an election, and that node soon follows again.
    fn check_wrong_suspicion(&mut self, leader: usize) -> Checked {
        let other = (leader + 1) % self.nodes.len();
        let (id, other_id) = (node_id(leader), node_id(other));
        self.runtime.note(format_args!(
            "the connections to node {id} are reset, and a firewall briefly rejects node {other_id}"
        ));
        self.network
            .reject(other, leader, self.runtime.now() + GLITCH);
        self.disconnect_clients(leader);
        let is_deposed = |world: &World| world.leaders().all(|(node, _)| node != leader);
        require!(
            !self.run_until(FETCH_TIMEOUT, is_deposed)?,
            Election,
            "node {id} stops leading, although it refused only node {other_id}"
        );
        require!(
            self.quorum(other).and_then(Quorum::leader) == Some(id),
            Progress,
            "node {other_id} does not follow node {id}, which it reaches again"
        );
        Ok(())
    }

    /// One quick election replaces a dead leader, even if one node lags and notices late.
    fn check_fast_failover(&mut self, leader: usize) -> Checked {
        let id = node_id(leader);
        let epoch = self.quorum(leader).expect("a leader runs").epoch();
        if self.runtime.draws.one_in(2) {
            let other = (leader + 1) % self.nodes.len();
            self.block(leader, [other], self.runtime.now() + GLITCH);
            // The response with the first batch still arrives.
            for _ in 0..2 {
                self.append()?;
                self.run_until(GLITCH / 20, |_| false)?;
            }
        }
        self.runtime
            .note(format_args!("node {id} is killed for good"));
        self.disconnect_clients(leader);
        self.crash(leader, Instant(u64::MAX / 2));
        let is_replaced = |world: &World| {
            let mut running = (0..world.nodes.len()).filter_map(|node| world.quorum(node));
            running.all(|quorum| quorum.leader().is_some() && quorum.epoch().0 == epoch.0 + 1)
        };
        require!(
            self.run_until(FAILOVER_TIMEOUT, is_replaced)?,
            Progress,
            "not all nodes know a leader of the next epoch a second after the death of node {id}"
        );
        Ok(())
    }

    /// KIP-996: one node that cannot reach the leader causes no election.
    fn check_stability(&mut self, leader: usize) -> Checked {
        let other = (leader + 1) % self.nodes.len();
        let (id, other_id) = (node_id(leader), node_id(other));
        self.runtime.note(format_args!(
            "the link between nodes {id} and {other_id} fails for a while"
        ));
        self.block(leader, [other], self.runtime.now() + 2 * FETCH_TIMEOUT);
        let is_deposed = |world: &World| world.leaders().all(|(node, _)| node != leader);
        require!(
            !self.run_until(3 * FETCH_TIMEOUT, is_deposed)?,
            Election,
            "node {id} stops leading, although only node {other_id} could not reach it"
        );
        Ok(())
    }
}
