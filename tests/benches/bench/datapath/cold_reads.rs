//! The latency of a light load beside a consumer that reads from the disk.

use super::loads::LIGHT_LOAD;
use super::table::Sample;
use super::target::Target;
use crate::meter::Usage;

const COLD_MEGABYTES: u64 = 8_000;
/// The reader does not reach the topic's end in this time, unless it exceeds 1.6 GB/s.
const COLD_SECONDS: f64 = 4.0;
/// A virtual machine's host may stall the disk while it takes back the memory that an eviction has freed.
const EVICTION_PAUSE_SECONDS: f64 = 6.0;

pub fn run(target: &Target, live: &str) -> (Sample, Usage) {
    let (settings, cold) = (target.settings, target.create_topic(4));
    let megabytes = settings.scaled(COLD_MEGABYTES);
    let fill = "--batch-size 64KiB --fetchers 0 --warm-up 0s --duration 1h --size";
    target.perf(&cold, &format!("{fill} {megabytes}MB"));
    rustix::fs::sync();
    target.evict(&cold);
    std::thread::sleep(settings.duration(EVICTION_PAUSE_SECONDS));
    let read_flags = format!(
        "--read-only --duration {}ms",
        settings.duration(COLD_SECONDS + 1.0).as_millis()
    );
    let light_flags = format!("{LIGHT_LOAD} {}", settings.durations(0.5, COLD_SECONDS));
    let (light, read) = std::thread::scope(|scope| {
        let reader = scope.spawn(|| target.perf(&cold, &read_flags));
        let light = target.perf(live, &light_flags);
        (light, reader.join().expect("the reader runs"))
    });
    target.delete_topic(&cold);
    let [p50, p99] = light.latencies_ms();
    let rate = read.mb_per_second();
    let figures = [("p50 ms", p50), ("p99 ms", p99), ("Reader's MB/s", rate)];
    (Sample::of(figures), light.usage)
}
