//! Measures how long the run's threads wait for a core, and how much CPU time they get. The run
//! decides from these samples whether it was starved.
//!
//! Linux counts the wait of each thread. Elsewhere, and for time in which the whole machine or
//! container stood still, the cluster's late wake-ups show the delay.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rustix::process::{Pid, getpid};
use trialog_chaos::{CpuSample, ThreadTimes};
use trialog_net::machine;

use super::process_tree::{ProcessTree, Reach};
use super::procfs;

const SAMPLE_TIME: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct CpuMeter {
    /// `None` until the first sample begins.
    last: Option<Reading>,
    /// The longest time since then by which the cluster has overslept.
    late: Duration,
}

/// The totals of this process and its descendants.
struct Reading {
    at: Instant,
    used: Duration,
    threads: BTreeMap<i32, ThreadTimes>,
}

impl CpuMeter {
    pub fn on_late(&mut self, time: Duration) {
        self.late = self.late.max(time);
    }

    /// Returns a sample about once a second, from the first call on.
    pub fn sample(&mut self) -> Option<CpuSample> {
        let last = self.last.as_ref();
        if last.is_some_and(|last| last.at.elapsed() < SAMPLE_TIME) {
            return None;
        }
        let late = std::mem::take(&mut self.late);
        let before = self.last.replace(Reading::of(getpid()))?;
        let now = self.last.as_ref()?;
        let threads = now.threads.iter().map(|(id, times)| {
            let earlier = before.threads.get(id).copied().unwrap_or_default();
            ThreadTimes {
                ran: times.ran.saturating_sub(earlier.ran),
                waited: times.waited.saturating_sub(earlier.waited),
                waits: times.waits.saturating_sub(earlier.waits),
            }
        });
        Some(CpuSample {
            elapsed: (now.at - before.at).as_nanos() as u64,
            cores: machine::cores() as u64,
            used: now.used.saturating_sub(before.used).as_nanos() as u64,
            overslept: late.as_nanos() as u64,
            threads: threads.collect(),
        })
    }
}

impl Reading {
    fn of(root: Pid) -> Reading {
        let all = procfs::processes().unwrap_or_default();
        let mut processes = ProcessTree::new(Reach::Descendants, root, root).members(&all);
        processes.retain(|process| process.id != root);
        processes.extend(all.iter().find(|process| process.id == root));
        Reading {
            used: processes.iter().map(|process| process.cpu_time).sum(),
            threads: processes
                .iter()
                .flat_map(|process| process.threads())
                .collect(),
            at: Instant::now(),
        }
    }
}
