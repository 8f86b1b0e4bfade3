//! The latency of a light load, alone and beside a consumer that reads from the disk.

use super::settings::Settings;
use super::table::Tables;
use super::target::Target;

const COLUMNS: &str = "Beside | Broker | p50 ms | p99 ms | Reader's MB/s";
/// About 500 records a second, each in a request of its own.
pub const LIGHT_LOAD: &str = "--producers 1 --batch-size 1KiB --rate 535kB";
const COLD_MEGABYTES: u64 = 8_000;
/// The reader does not reach the topic's end in this time, unless it exceeds 1.6 GB/s.
const COLD_SECONDS: f64 = 4.0;
/// A virtual machine's host may stall the disk while it takes back the memory that an eviction has freed.
const EVICTION_PAUSE_SECONDS: f64 = 6.0;

pub fn table(settings: &Settings, tables: &mut Tables, targets: &mut [Target]) {
    tables.begin("Latency at a light load", COLUMNS);
    tables.compare("Nothing", targets, |target| {
        let topic = target.topic(1);
        let flags = format!("{LIGHT_LOAD} {}", settings.durations(1.0, 30.0));
        settings.medians(|| {
            rustix::fs::sync();
            let [p50, p99] = target.perf(&topic, &flags).latencies_ms();
            vec![p50, p99, f64::NAN]
        })
    });
    tables.compare("Cold reads", targets, |target| {
        let (live, cold) = (target.topic(1), target.create_topic(4));
        let megabytes = settings.scaled(COLD_MEGABYTES);
        let fill = "--batch-size 64KiB --fetchers 0 --warm-up 0s --duration 1h --size";
        target.perf(&cold, &format!("{fill} {megabytes}MB"));
        let figures = settings.medians(|| beside_cold_reads(settings, target, &live, &cold));
        target.delete_topic(&cold);
        figures
    });
}

fn beside_cold_reads(settings: &Settings, target: &Target, live: &str, cold: &str) -> Vec<f64> {
    rustix::fs::sync();
    target.evict(cold);
    std::thread::sleep(settings.duration(EVICTION_PAUSE_SECONDS));
    let read_flags = format!(
        "--read-only --duration {}ms",
        settings.duration(COLD_SECONDS + 1.0).as_millis()
    );
    let light_flags = format!("{LIGHT_LOAD} {}", settings.durations(0.5, COLD_SECONDS));
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| target.perf(cold, &read_flags));
        let [p50, p99] = target.perf(live, &light_flags).latencies_ms();
        let read = reader.join().expect("the reader runs");
        vec![p50, p99, read.mb_per_second()]
    })
}
