//! The producers of Java and of librdkafka, with records of 1,000 bytes.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Instant;

use trialog_tests::broker;

use super::device::with_final_sync;
use super::loads::RUN_SECONDS;
use super::table::Sample;
use super::target::Target;
use crate::meter::Usage;

const RECORD_BYTES: usize = 1_000;
/// `ProducerPerformance` takes a count, and no duration.
const JAVA_RECORDS_PER_SECOND: f64 = 50_000.0;

pub fn java_producer(target: &Target, topic: &str) -> (Sample, Usage) {
    let seconds = target.settings.duration(RUN_SECONDS).as_secs_f64();
    let records = (seconds * JAVA_RECORDS_PER_SECOND).ceil();
    let flags = format!(
        "org.apache.kafka.tools.ProducerPerformance --topic {topic} --num-records {records} --record-size {RECORD_BYTES} --throughput -1 --bootstrap-server {}",
        target.bootstrap()
    );
    let mut java = Command::new("java");
    java.args(["-Xmx512m", "-cp"])
        .arg(broker::kafka_jars().join("*"));
    let meter = target.meter();
    let output = broker::run(java.args(flags.split(' ')), target.settings.timeout(600.0));
    let bytes = records * RECORD_BYTES as f64;
    let usage = meter.finish(bytes as u64);
    let rate = output
        .lines()
        .last()
        .and_then(|line| line.split(' ').nth(3));
    let rate = rate.and_then(|rate| rate.parse::<f64>().ok());
    let records_per_second = rate.unwrap_or_else(|| panic!("no rate in: {output}"));
    (sample(bytes, records / records_per_second), usage)
}

pub fn kcat(target: &Target, topic: &str, properties: &[&str]) -> (Sample, Usage) {
    let mut kcat = Command::new("kcat");
    kcat.args(["-P", "-t", topic, "-b", &target.bootstrap()]);
    kcat.args(properties.iter().flat_map(|property| ["-X", property]));
    let lines = random_lines();
    let duration = target.settings.duration(RUN_SECONDS);
    let (meter, started) = (target.meter(), Instant::now());
    let mut kcat = kcat.stdin(Stdio::piped()).spawn().expect("kcat starts");
    let mut input = kcat.stdin.take().expect("a pipe");
    let mut bytes = 0;
    while started.elapsed() < duration && bytes < target.bytes_max(RUN_SECONDS) {
        input.write_all(&lines).expect("kcat reads its input");
        bytes += lines.len() as u64;
    }
    drop(input);
    assert!(kcat.wait().expect("our child").success(), "kcat has failed");
    let seconds = started.elapsed().as_secs_f64();
    let usage = meter.finish(bytes);
    (sample(bytes as f64, seconds), usage)
}

fn sample(bytes: f64, seconds: f64) -> Sample {
    let megabytes = bytes / 1e6;
    Sample::of([("MB/s", with_final_sync(megabytes, megabytes / seconds))])
}

/// A virtual disk may compress, so the records are random.
fn random_lines() -> Vec<u8> {
    let byte = |index: usize| match trialog_base::rng::keyed(0, 0, [index as u64]) as u8 {
        _ if (index + 1).is_multiple_of(RECORD_BYTES) => b'\n',
        b'\n' => b' ',
        random => random,
    };
    (0..1_000 * RECORD_BYTES).map(byte).collect()
}
