//! Estimates the CPU time spent inside `step`, which more cores cannot reduce. `TRIALOG_LOG=info,step_time=trace` turns it on.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use trialog_base::time::Instant;

/// Reading the CPU clock is a system call, so only one step in this many is timed. A prime avoids the rhythm of a workload.
const SAMPLE_INTERVAL: u32 = 101;
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct StepTime {
    enabled: bool,
    skipped: u32,
    total: Duration,
    report_at: Instant,
}

impl StepTime {
    pub(super) fn new() -> StepTime {
        StepTime {
            enabled: tracing::enabled!(target: "step_time", tracing::Level::TRACE),
            skipped: 0,
            total: Duration::ZERO,
            report_at: Instant(0),
        }
    }

    pub(super) fn measure(&mut self, now: Instant, step: impl FnOnce()) {
        self.skipped += u32::from(self.enabled);
        if self.skipped < SAMPLE_INTERVAL {
            return step();
        }
        self.skipped = 0;
        // The last two readings measure the cost of a reading.
        let before = cpu_time(ClockId::ThreadCPUTime);
        step();
        let [after, again] = [ClockId::ThreadCPUTime; 2].map(cpu_time);
        self.total += (after - before).saturating_sub(again - after) * SAMPLE_INTERVAL;
        if now >= self.report_at {
            self.report_at = now + REPORT_INTERVAL;
            let step_us = self.total.as_micros();
            let process_us = cpu_time(ClockId::ProcessCPUTime).as_micros();
            tracing::trace!(target: "step_time", step_us, process_us, "CPU time since the start.");
        }
    }
}

fn cpu_time(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}
