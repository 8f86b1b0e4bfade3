//! librdkafka's idempotent producer, with records of 1,000 bytes.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Instant;

use super::device::with_final_sync;
use super::table::Sample;
use super::target::Target;
use crate::meter::Usage;

const RECORD_BYTES: usize = 1_000;

pub fn idempotent_kcat(target: &Target, topic: &str) -> (Sample, Usage) {
    let mut kcat = Command::new("kcat");
    kcat.args(["-P", "-t", topic, "-b", &target.bootstrap()]);
    kcat.args(["-X", "enable.idempotence=true", "-X", "batch.size=16384"]);
    let lines = random_lines();
    let duration = target.settings.duration(target.run_seconds());
    let (meter, started) = (target.meter(), Instant::now());
    let mut kcat = kcat.stdin(Stdio::piped()).spawn().expect("kcat starts");
    let mut input = kcat.stdin.take().expect("a pipe");
    let mut bytes = 0;
    while started.elapsed() < duration && bytes < target.bytes_max() {
        input.write_all(&lines).expect("kcat reads its input");
        bytes += lines.len() as u64;
    }
    drop(input);
    assert!(kcat.wait().expect("our child").success(), "kcat has failed");
    let seconds = started.elapsed().as_secs_f64();
    let usage = meter.finish(bytes);
    let megabytes = bytes as f64 / 1e6;
    let rate = with_final_sync(megabytes, megabytes / seconds);
    (Sample::of([("MB/s", rate)]), usage)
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
