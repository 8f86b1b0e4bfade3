//! Runs `trialog perf`, and meters the brokers during its measured phase.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use trialog_tests::broker::{Broker, binary};

use crate::meter::{Meter, Usage};

/// The flags for a run that only writes one batch to each partition.
pub const TOUCH: &str = "--warm-up 0s --size 1";

pub struct Run {
    report: Value,
    pub usage: Usage,
    /// Until the measurement began. By then every partition had accepted a batch, and the consumer had read it.
    pub setup_time: Duration,
}

impl Run {
    /// `idle_pids` are other brokers on this machine. Panics if the command fails or times out.
    pub fn new(brokers: &[&Broker], idle_pids: &[u32], flags: &str, timeout: Duration) -> Run {
        Run::through(&brokers[0].bootstrap(), brokers, idle_pids, flags, timeout)
    }

    /// The same through the listener at `address`.
    pub fn through(
        address: &str,
        brokers: &[&Broker],
        idle_pids: &[u32],
        flags: &str,
        timeout: Duration,
    ) -> Run {
        let started = Instant::now();
        let (output, writer) = std::io::pipe().expect("a pipe");
        let mut child = Command::new("timeout")
            .args([
                "--foreground",
                "--signal=KILL",
                &timeout.as_secs().max(1).to_string(),
            ])
            .arg(binary())
            .args(["perf", "--json", "--timeout", "5m", "-b", address])
            .args(flags.split_whitespace())
            .stdin(Stdio::null())
            .stdout(writer.try_clone().expect("a pipe"))
            .stderr(writer)
            .spawn()
            .expect("trialog starts");
        let (mut measuring, mut run, mut messages) = (None, None, Vec::new());
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            if line == "trialog: measuring" {
                measuring = Some((started.elapsed(), Meter::start(brokers, idle_pids)));
            } else if let Ok(report) = serde_json::from_str::<Value>(&line)
                && let Some((setup_time, meter)) = measuring.take()
            {
                let bytes = |side: &str| report[side]["bytes"].as_u64();
                let usage = meter.finish(bytes("produced").or(bytes("consumed")).unwrap_or(0));
                eprintln!("        {flags}: {line} {usage:.2?}");
                run = Some(Run {
                    report,
                    usage,
                    setup_time,
                });
            } else {
                messages.push(line);
            }
        }
        let status = child.wait().expect("our child");
        run.unwrap_or_else(|| {
            panic!(
                "perf {flags}: {status} after {:.0?}: {messages:#?}",
                started.elapsed()
            )
        })
    }

    pub fn topic(&self) -> String {
        self.report["topic"].as_str().expect("a topic").to_owned()
    }

    /// Of the slower side: the producers or the consumer.
    pub fn mb_per_second(&self) -> f64 {
        let [produced, consumed] =
            ["produced", "consumed"].map(|side| self.figure(side, "mb_per_second"));
        produced.min(consumed)
    }

    pub fn records(&self) -> f64 {
        self.figure("produced", "records")
    }

    pub fn produced_bytes(&self) -> f64 {
        self.figure("produced", "bytes")
    }

    /// On all replicas together.
    pub fn stored_bytes(&self) -> f64 {
        self.produced_bytes() * self.report["replication_factor"].as_f64().expect("a count")
    }

    /// p50 and p99.
    pub fn latencies_ms(&self) -> [f64; 2] {
        ["p50", "p99"].map(|name| self.figure("latency_ms", name))
    }

    fn figure(&self, object: &str, name: &str) -> f64 {
        self.report[object][name].as_f64().unwrap_or(f64::NAN)
    }
}
