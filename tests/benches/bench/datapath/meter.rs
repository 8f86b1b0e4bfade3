//! Measures the CPU time and memory that brokers use during one round.

use std::time::Instant;

use trialog_tests::broker::Broker;

use crate::generator::{self, Load, Route, Workload};

/// The named figures of one round.
pub type Sample = Vec<(&'static str, f64)>;

pub struct Meter<'a> {
    brokers: Vec<&'a Broker>,
    broker_seconds: f64,
    jit_seconds: f64,
    machine_seconds: f64,
    step_time: [f64; 2],
}

/// Measures one run of the generator.
pub fn round(
    brokers: &[&Broker],
    routes: &[Route],
    workload: Workload,
    topic: &str,
    load: Load,
) -> Sample {
    // Three replicas reach the time limit before they have written twice the limit in bytes.
    let written = workload
        .acks
        .map_or(0, |_| load.bytes * brokers.len().min(2) as u64);
    let (meter, started) = (Meter::start(brokers, written), Instant::now());
    let (bytes, _) = generator::run(routes, workload, topic, load);
    let mut sample = vec![("MB/s", bytes as f64 / 1e6 / started.elapsed().as_secs_f64())];
    sample.extend(meter.finish(bytes));
    sample
}

impl<'a> Meter<'a> {
    /// The round will add up to `page_cache_bytes` to the page cache.
    pub fn start(brokers: &[&'a Broker], page_cache_bytes: u64) -> Meter<'a> {
        // The writeback of earlier rounds must not compete with this one.
        rustix::fs::sync();
        // Socket buffers and the broker take some of the warm pages.
        generator::warm_memory(page_cache_bytes * 3 / 2);
        for broker in brokers {
            std::fs::write(format!("/proc/{}/clear_refs", broker.pid()), "5")
                .expect("the peak RSS is reset");
        }
        Meter::read(brokers)
    }

    pub fn finish(self, bytes: u64) -> Sample {
        let (end, gigabytes) = (Meter::read(&self.brokers), bytes as f64 / 1e9);
        let peak = self
            .brokers
            .iter()
            .map(|broker| broker.peak_resident_bytes())
            .max();
        let [step, process] = [0, 1].map(|index| end.step_time[index] - self.step_time[index]);
        let jit = (end.jit_seconds - self.jit_seconds).max(0.0);
        vec![
            (
                "broker CPU s/GB",
                (end.broker_seconds - self.broker_seconds - jit) / gigabytes,
            ),
            (
                "JIT CPU s/GB, not counted above",
                if end.jit_seconds > 0.0 {
                    jit / gigabytes
                } else {
                    f64::NAN
                },
            ),
            (
                "machine CPU s/GB",
                (end.machine_seconds - self.machine_seconds) / gigabytes,
            ),
            ("% of broker CPU in step", 100.0 * step / process),
            ("peak RSS MB", peak.unwrap_or(0) as f64 / 1e6),
        ]
    }

    fn read(brokers: &[&'a Broker]) -> Meter<'a> {
        Meter {
            brokers: brokers.to_vec(),
            broker_seconds: brokers.iter().map(|broker| broker.cpu_seconds()).sum(),
            jit_seconds: brokers.iter().map(|broker| jit_seconds(broker)).sum(),
            machine_seconds: machine_seconds(),
            step_time: step_time(brokers[0]),
        }
    }
}

/// The CPU time of a JVM's compiler threads. It falls towards zero as the JVM warms up.
fn jit_seconds(broker: &Broker) -> f64 {
    let threads =
        std::fs::read_dir(format!("/proc/{}/task", broker.pid())).expect("the broker runs");
    let ticks = threads.flatten().filter_map(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).ok()?;
        let user_and_system = stat
            .split_once("CompilerThre)")?
            .1
            .split_whitespace()
            .skip(11)
            .take(2);
        user_and_system
            .map(|field| field.parse::<f64>().ok())
            .sum::<Option<f64>>()
    });
    ticks.sum::<f64>() / rustix::param::clock_ticks_per_second() as f64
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
