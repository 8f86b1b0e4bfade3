//! The CPU time of this machine and of this process, from `/proc`.

use trialog_platform::read_proc;

/// Linux's `USER_HZ`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Busy seconds, summed over all cores.
#[derive(Clone, Copy)]
pub struct CpuTime {
    pub machine: f64,
    pub process: f64,
}

impl CpuTime {
    /// `None` without `/proc`.
    pub fn read() -> Option<CpuTime> {
        let process = read_proc("self/stat")?;
        Some(CpuTime {
            // User, nice, system, irq and softirq.
            machine: seconds(&read_proc("stat")?, &[1, 2, 3, 6, 7])?,
            // User and system.
            process: seconds(process.rsplit_once(')')?.1, &[11, 12])?,
        })
    }

    pub fn elapsed(self) -> Option<CpuTime> {
        CpuTime::read().map(|now| CpuTime {
            machine: now.machine - self.machine,
            process: now.process - self.process,
        })
    }
}

fn seconds(text: &str, fields: &[usize]) -> Option<f64> {
    let ticks = |index: &usize| text.split_whitespace().nth(*index)?.parse::<f64>().ok();
    Some(fields.iter().map(ticks).sum::<Option<f64>>()? / TICKS_PER_SECOND)
}
