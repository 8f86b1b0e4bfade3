//! The times at which the environment has delayed one machine.

use std::ops::Range;

use trialog_sim_base::clock::SECOND;
use trialog_sim_machine::Machine;

/// A chain of operations takes at most this many typical latencies. One operation in 64 takes up to
/// 45 of them.
const CHAIN: u64 = 100;
/// A slow disk multiplies its latencies by this.
const SLOW_DISK: u64 = 20;
/// A node notices free space only when it retries a write, at this interval.
const FULL_DISK_RETRY: u64 = SECOND;

/// The cause of a delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delay {
    /// A disk operation, a job or the gap between two chunks of work takes its usual time.
    Latency,
    /// A fault makes one of these slow.
    Slowness,
    /// The process is paused.
    Pause,
    /// The node is down or starting, or its disk has failed or is stalled.
    Outage,
    /// One of its links is blocked or slow.
    Link,
    /// Its disk is full, and another process takes the space of the reserve.
    NoSpace,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Delays {
    slowness: Intervals,
    /// Slowness, pauses and outages.
    faults: Intervals,
    /// Those faults, and latency.
    all: Intervals,
    paused_until: u64,
    unreachable_until: u64,
    full_until: u64,
    /// The longest latency of one chain of operations.
    chain: u64,
}

/// A union of intervals, which are added in the order of their starts. Each is stored with the
/// total length of those before it.
#[derive(Clone, Debug, Default)]
struct Intervals(Vec<(Range<u64>, u64)>);

impl Delays {
    /// Records the faults that `machine`, one of so many `nodes`, has during `time`.
    pub fn sample(&mut self, machine: &Machine, nodes: usize, time: Range<u64>) {
        let pace = machine.pace;
        self.chain = CHAIN * (pace.disk + pace.sync + pace.work + pace.chunk);
        // A single node that stops waits for no other.
        let is_up = machine.serves() || (nodes == 1 && machine.runs() && machine.ready_at > 0);
        if !is_up || machine.has_disk_failure || machine.stall.is_some() {
            self.add(Delay::Outage, time.clone());
        }
        let mut add_until = |delay, until: u64| {
            if until > time.start {
                self.add(delay, time.start..until.min(time.end));
            }
        };
        add_until(Delay::Pause, machine.paused_until);
        add_until(Delay::Link, machine.unreachable_until);
        add_until(Delay::NoSpace, machine.contended_until);
    }

    pub fn add(&mut self, delay: Delay, time: Range<u64>) {
        match delay {
            Delay::Latency => self.all.add(&time),
            Delay::Slowness => {
                self.slowness.add(&time);
                self.add_fault(&time);
            }
            Delay::Pause => {
                self.paused_until = time.end;
                self.add_fault(&time);
            }
            Delay::Outage => self.add_fault(&time),
            Delay::Link => self.unreachable_until = time.end,
            Delay::NoSpace => self.full_until = time.end + FULL_DISK_RETRY,
        }
    }

    pub fn paused_until(&self) -> u64 {
        self.paused_until
    }

    pub fn full_until(&self) -> u64 {
        self.full_until
    }

    pub fn fault_free_since(&self) -> u64 {
        self.faults.end().max(self.unreachable_until)
    }

    /// How much of `time` the process or the disk had a fault.
    pub fn faults(&self, time: Range<u64>) -> u64 {
        self.faults.length_in(&time)
    }

    /// How much of `time` a slow operation was in flight, up to so many `chains` of them.
    pub fn slowness(&self, time: Range<u64>, chains: u64) -> u64 {
        let max = chains * SLOW_DISK * self.chain;
        self.slowness.length_in(&time).min(max)
    }

    /// How much of `time` only ordinary operations were in flight, up to so many `chains` of them.
    pub fn latency(&self, time: Range<u64>, chains: u64) -> u64 {
        (self.all.length_in(&time) - self.faults(time)).min(chains * self.chain)
    }

    fn add_fault(&mut self, time: &Range<u64>) {
        self.faults.add(time);
        self.all.add(time);
    }
}

impl Intervals {
    fn add(&mut self, time: &Range<u64>) {
        let length = match self.0.last_mut() {
            Some((last, _)) if time.start <= last.end => {
                last.end = last.end.max(time.end);
                return;
            }
            Some((last, before)) => *before + (last.end - last.start),
            None => 0,
        };
        self.0.push((time.clone(), length));
    }

    fn end(&self) -> u64 {
        self.0.last().map_or(0, |(last, _)| last.end)
    }

    fn length_in(&self, time: &Range<u64>) -> u64 {
        self.length_before(time.end) - self.length_before(time.start)
    }

    fn length_before(&self, time: u64) -> u64 {
        let count = self
            .0
            .partition_point(|(interval, _)| interval.start < time);
        let last = self.0[..count].last();
        last.map_or(0, |(last, before)| {
            before + (last.end.min(time) - last.start)
        })
    }
}
