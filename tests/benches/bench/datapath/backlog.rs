//! Consumers that read the same backlog from the page cache.

use std::time::Instant;

use super::table::Sample;
use super::target::Target;
use crate::meter::Usage;

const MEGABYTES: u64 = 1_000;

pub fn run(target: &Target, topic: &str) -> (Sample, Usage) {
    let megabytes = target.settings.scaled(MEGABYTES);
    target.fill(topic, megabytes);
    let read = |consumers: u64| {
        let (meter, started) = (target.meter(), Instant::now());
        std::thread::scope(|scope| {
            for _ in 0..consumers {
                scope.spawn(|| target.perf(topic, "--read-only --duration 1h"));
            }
        });
        let usage = meter.finish(consumers * megabytes * 1_000_000);
        (started.elapsed().as_secs_f64(), usage)
    };
    // The first read opens the files, and warms up a JVM.
    read(1);
    let ((one_seconds, one), (four_seconds, four)) = (read(1), read(4));
    let figures = [
        ("One consumer, s", one_seconds),
        ("One consumer, CPU s/GB", one.broker_cpu),
        ("Four consumers, s", four_seconds),
        ("Four consumers, CPU s/GB", four.broker_cpu),
    ];
    (Sample::of(figures), four)
}
