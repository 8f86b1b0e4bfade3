//! Measures the CPU time and memory that brokers use during one round.

use std::path::Path;

use trialog_tests::broker::Broker;

pub struct Meter<'a> {
    brokers: Vec<&'a Broker>,
    idle_pids: &'a [u32],
    broker_seconds: f64,
    jit_seconds: f64,
    machine_seconds: f64,
    step_time: [f64; 2],
}

/// CPU times are in seconds per GB, or in ms per operation.
#[derive(Debug)]
pub struct Usage {
    /// Without the JIT compiler and the idle brokers.
    pub machine_cpu: f64,
    /// Without the JIT compiler.
    pub broker_cpu: f64,
    /// NaN for Trialog.
    pub jit_cpu: f64,
    /// The state machine's part of the first broker's CPU time. NaN for Kafka.
    pub step_percent: f64,
    /// Of the largest process, since its start or [`reset_peak_rss`].
    pub peak_rss_mb: f64,
}

impl Usage {
    /// Whether a JVM's compiler took more than a twentieth of the CPU time of the brokers.
    pub fn is_cold(&self) -> bool {
        self.jit_cpu > 0.05 * self.broker_cpu
    }
}

pub fn reset_peak_rss(brokers: &[&Broker]) {
    for broker in brokers {
        std::fs::write(format!("/proc/{}/clear_refs", broker.pid()), "5")
            .expect("the peak RSS is reset");
    }
}

impl<'a> Meter<'a> {
    /// `idle_pids` are brokers that wait for a later round.
    pub fn start(brokers: &[&'a Broker], idle_pids: &'a [u32]) -> Meter<'a> {
        let idle = idle_pids
            .iter()
            .filter_map(|pid| task_seconds(format!("/proc/{pid}").as_ref(), ")"));
        Meter {
            brokers: brokers.to_vec(),
            idle_pids,
            broker_seconds: brokers.iter().map(|broker| broker.cpu_seconds()).sum(),
            machine_seconds: machine_seconds() - idle.sum::<f64>(),
            jit_seconds: brokers.iter().map(|broker| jit_seconds(broker)).sum(),
            step_time: step_time(brokers[0]),
        }
    }

    pub fn finish(self, bytes: u64) -> Usage {
        self.finish_units(bytes as f64 / 1e9)
    }

    pub fn finish_operations(self, count: u32) -> Usage {
        self.finish_units(f64::from(count) / 1e3)
    }

    fn finish_units(self, units: f64) -> Usage {
        let end = Meter::start(&self.brokers, self.idle_pids);
        let peak = self
            .brokers
            .iter()
            .map(|broker| broker.peak_resident_bytes())
            .max();
        let [step, process] = [0, 1].map(|index| end.step_time[index] - self.step_time[index]);
        let jit = (end.jit_seconds - self.jit_seconds).max(0.0);
        Usage {
            machine_cpu: (end.machine_seconds - self.machine_seconds - jit) / units,
            broker_cpu: (end.broker_seconds - self.broker_seconds - jit) / units,
            jit_cpu: if end.jit_seconds > 0.0 {
                jit / units
            } else {
                f64::NAN
            },
            step_percent: 100.0 * step / process,
            peak_rss_mb: peak.unwrap_or(0) as f64 / 1e6,
        }
    }
}

/// The CPU time of a JVM's compiler threads. It falls towards zero as the JVM warms up.
fn jit_seconds(broker: &Broker) -> f64 {
    let threads =
        std::fs::read_dir(format!("/proc/{}/task", broker.pid())).expect("the broker runs");
    threads
        .flatten()
        .filter_map(|thread| task_seconds(&thread.path(), "CompilerThre)"))
        .sum()
}

/// The user and system time of a process or thread in `/proc`, if its name in parentheses ends with `name_end`.
pub fn task_seconds(task: &Path, name_end: &str) -> Option<f64> {
    let stat = std::fs::read_to_string(task.join("stat")).ok()?;
    let fields = stat
        .rsplit_once(name_end)?
        .1
        .split_whitespace()
        .skip(11)
        .take(2);
    let ticks: Option<f64> = fields.map(|field| field.parse::<f64>().ok()).sum();
    Some(ticks? / rustix::param::clock_ticks_per_second() as f64)
}

/// The busy time of all cores. It includes the generator and the kernel's writeback threads.
fn machine_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/stat").expect("/proc/stat");
    let ticks: Vec<f64> = stat
        .split_whitespace()
        .skip(1)
        .map_while(|field| field.parse().ok())
        .collect();
    // User, nice, system, irq and softirq.
    let busy: f64 = [0, 1, 2, 5, 6].map(|index| ticks[index]).iter().sum();
    busy / rustix::param::clock_ticks_per_second() as f64
}

/// The CPU time of the steps and of the process, as Trialog last logged them.
fn step_time(broker: &Broker) -> [f64; 2] {
    let log = broker.log_tail();
    let last = |field| {
        log.rsplit_once(field)?
            .1
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    };
    ["step_us=", "process_us="].map(|field| last(field).unwrap_or(f64::NAN))
}
