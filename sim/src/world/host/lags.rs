//! Finds the followers that have a backlog, and measures whether it falls.
//!
//! A follower trails if it has fetched records since the previous sample, but still lacks some that
//! its leader had then. One that is stuck does not trail, so it excuses nothing.

use std::collections::BTreeMap;

use trialog_sim_base::clock::SECOND;
use trialog_sim_env::newest;
use trialog_sim_machine::{Machine, machine_of};
use trialog_sim_model::ledger::{Backlog, Obligation};
use trialog_wire::ids::{PartitionIndex, Uuid};

const INTERVAL: u64 = SECOND;
/// With a trailing follower in this many samples, the load may exceed what it can fetch.
const OVERLOADED_SAMPLES: u32 = 3;

/// A topic id, a partition index and a node id.
type Follower = (Uuid, i32, i32);

#[derive(Clone, Debug, Default)]
pub struct Lags {
    next_sample_at: u64,
    /// The end of each follower's log at the last sample, and that of its leader's.
    ends: BTreeMap<Follower, (i64, i64)>,
    /// The lag of each follower that has trailed since the last reset.
    backlogs: BTreeMap<Follower, Backlog>,
    trailing_samples: u32,
}

impl Lags {
    /// Takes a sample if one is due.
    pub fn sample(&mut self, machines: &[Machine], now: u64) {
        if now < self.next_sample_at || machines.len() == 1 {
            return;
        }
        self.next_sample_at = now + INTERVAL;
        let before = std::mem::replace(&mut self.ends, log_ends(machines));
        let mut any_trails = false;
        for (follower, (end, leader_end)) in &self.ends {
            let lag = (leader_end - end).max(0).unsigned_abs();
            if let Some((from, target)) = before.get(follower)
                && from < end
                && end < target
            {
                any_trails = true;
                self.backlogs.entry(*follower).or_insert(Backlog::new(lag));
            }
            if let Some(backlog) = self.backlogs.get_mut(follower) {
                backlog.observe(lag, now);
            }
        }
        self.trailing_samples += u32::from(any_trails);
    }

    /// Forgets the backlogs, because the load changes.
    pub fn reset(&mut self) {
        self.backlogs.clear();
        self.trailing_samples = 0;
    }

    /// Whether followers have kept trailing since the last reset.
    pub fn is_overloaded(&self) -> bool {
        self.trailing_samples >= OVERLOADED_SAMPLES
    }

    /// Excuses `obligation` for as long as a backlog falls.
    pub fn excuse(&self, obligation: Obligation) -> Obligation {
        let fell_at = self.backlogs.values().map(Backlog::fell_at).max();
        obligation.excused_until(fell_at.unwrap_or(0), "a follower's falling backlog")
    }
}

fn log_ends(machines: &[Machine]) -> BTreeMap<Follower, (i64, i64)> {
    let mut ends = BTreeMap::new();
    let image = newest(machines).into_iter();
    for (topic, index, partition) in image.flat_map(|image| image.topics.partitions_after(None)) {
        let end_on = |node: i32| {
            let store = machines.get(machine_of(node)?)?.node()?.store();
            let log = store.view(store.find(topic, PartitionIndex(index))?)?;
            log.health.is_online().then_some(log.end.0)
        };
        let leader_end = end_on(partition.leader.0);
        for &node in partition.replicas.iter() {
            if let Some(pair) = end_on(node).zip(leader_end) {
                ends.insert((topic, index, node), pair);
            }
        }
    }
    ends
}
