//! Decides whether a run was *starved*: other work on the machine kept it from the CPU.
//!
//! The application's timeouts then expire without a fault, so the load can stand in for an outage.
//! An application that saturates the cores by itself does so in every run, and is not starved.

use trialog_sim_base::clock::MILLISECOND;

/// A longer delay within one sample can make a timeout of a second expire.
const DELAY_MAX: u64 = 500 * MILLISECOND;
/// A thread that sleeps between its tasks notices no wait for a core up to this length.
const HARMLESS_WAIT: u64 = 10 * MILLISECOND;

/// What the driver has measured over about a second. Times are in nanoseconds.
#[derive(Clone, Debug, Default)]
pub struct CpuSample {
    /// The length of the sample.
    pub elapsed: u64,
    /// The number of cores.
    pub cores: u64,
    /// The CPU time of the cluster and the application.
    pub used: u64,
    /// The longest time by which the cluster has overslept.
    pub overslept: u64,
    /// The threads of the cluster and the application.
    pub threads: Vec<ThreadTimes>,
}

/// The time that one thread has spent with and without a core, in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThreadTimes {
    /// On a core.
    pub ran: u64,
    /// Ready to run, but without a core.
    pub waited: u64,
    /// The number of those waits.
    pub waits: u64,
}

/// The samples of one run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Starvation {
    /// The longest delay that other work has caused within one sample.
    delay_max: u64,
}

impl Starvation {
    /// Other work has caused the same share of the delay as it may have had of the cores.
    pub fn add(&mut self, sample: &CpuSample) {
        let delays = sample
            .threads
            .iter()
            .map(|thread| thread.delay(sample.elapsed));
        let delay = u128::from(delays.fold(sample.overslept, u64::max));
        let capacity = u128::from(sample.elapsed) * u128::from(sample.cores);
        let others = capacity.saturating_sub(sample.used.into());
        let delay = (delay * others).checked_div(capacity).unwrap_or(0);
        self.delay_max = self.delay_max.max(delay as u64);
    }

    /// The longest such delay, if the run was starved.
    pub fn delay(self) -> Option<u64> {
        (self.delay_max > DELAY_MAX).then_some(self.delay_max)
    }
}

impl ThreadTimes {
    /// Short waits add up only for a thread that hardly ever catches up with its work.
    fn delay(&self, elapsed: u64) -> u64 {
        if self.ran + self.waited >= elapsed / 20 * 19 {
            self.waited
        } else {
            self.waited.saturating_sub(self.waits * HARMLESS_WAIT)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_wait_behind_other_work_is_starvation() {
        for (case, [ran, waited, waits, overslept, used], expected) in [
            ("idle", [50, 10, 400, 1, 100], None),
            ("many short waits", [50, 700, 200, 9, 100], None),
            ("one long wait", [50, 810, 1, 0, 200], Some(720)),
            ("always behind", [100, 900, 200, 0, 200], Some(810)),
            ("frozen machine", [50, 0, 400, 900, 200], Some(810)),
            ("own busy threads", [100, 900, 40, 600, 1950], None),
        ] {
            let thread = ThreadTimes {
                ran: ran * MILLISECOND,
                waited: waited * MILLISECOND,
                waits,
            };
            let mut starvation = Starvation::default();
            starvation.add(&CpuSample {
                elapsed: 1000 * MILLISECOND,
                cores: 2,
                used: used * MILLISECOND,
                overslept: overslept * MILLISECOND,
                threads: vec![thread],
            });
            starvation.add(&CpuSample::default());
            let delay = starvation.delay().map(|delay| delay / MILLISECOND);
            assert_eq!(delay, expected, "{case}");
        }
    }
}
