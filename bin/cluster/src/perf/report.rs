//! The result of a measurement, as text and JSON.

use trialog_terminal::output::{counted, plain};

use super::load::Outcome;
use super::phase::Tally;

/// A fixed rate counts as sustained from this fraction on. The last batch's latency always lowers the result a little.
const SUSTAINED: f64 = 0.95;

/// A field is null if the run did not measure it.
#[derive(serde::Serialize)]
pub struct Report {
    topic: String,
    partitions: usize,
    replication_factor: usize,
    produced: Option<Throughput>,
    consumed: Option<Throughput>,
    rate_sustained: Option<bool>,
    latency_ms: Option<Latency>,
    cpu_seconds_per_gb: Option<CpuCost>,
}

#[derive(serde::Serialize)]
struct Throughput {
    records: u64,
    bytes: u64,
    seconds: f64,
    mb_per_second: f64,
}

#[derive(serde::Serialize)]
struct Latency {
    p50: f64,
    p99: f64,
    max: f64,
}

#[derive(serde::Serialize)]
struct CpuCost {
    machine: f64,
    generator: f64,
}

impl Report {
    pub fn new(
        topic: &str,
        partitions: usize,
        replication_factor: usize,
        rate: Option<u64>,
        outcome: &Outcome,
    ) -> Report {
        let produced = outcome.produced.as_ref().map(Throughput::of);
        let consumed = outcome.consumed.as_ref().map(Throughput::of);
        let total = produced.as_ref().or(consumed.as_ref());
        let gigabytes = total.map_or(0.0, |total| total.bytes as f64 / 1e9);
        Report {
            topic: topic.to_owned(),
            partitions,
            replication_factor,
            rate_sustained: rate
                .zip(total)
                .map(|(rate, total)| total.mb_per_second * 1e6 >= rate as f64 * SUSTAINED),
            latency_ms: outcome.consumed.as_ref().and_then(Latency::of),
            cpu_seconds_per_gb: outcome.cpu.filter(|_| gigabytes > 0.0).map(|cpu| CpuCost {
                machine: cpu.machine / gigabytes,
                generator: cpu.process / gigabytes,
            }),
            produced,
            consumed,
        }
    }

    pub fn text(&self) -> String {
        let mut lines = vec![format!(
            "Topic:       {}, {}, {}",
            plain(&self.topic),
            counted(self.partitions, "partition"),
            counted(self.replication_factor, "replica")
        )];
        for (label, side) in [("Produced:", &self.produced), ("Consumed:", &self.consumed)] {
            lines.extend(side.as_ref().map(|side| {
                format!(
                    "{label:13}{:.2} MB/s, {} in {:.2} s",
                    side.mb_per_second,
                    counted(side.records as usize, "record"),
                    side.seconds
                )
            }));
        }
        if let Some(Latency { p50, p99, max }) = self.latency_ms {
            lines.push(format!(
                "End to end:  p50 {p50:.2} ms, p99 {p99:.2} ms, max {max:.2} ms"
            ));
        }
        if let Some(CpuCost { machine, generator }) = self.cpu_seconds_per_gb {
            lines.push(format!("CPU:         {machine:.2} s/GB on this machine, {generator:.2} of them in this command"));
        }
        if self.rate_sustained == Some(false) {
            lines.push(
                "The producers fell behind --rate, so the latencies include their backlog."
                    .to_owned(),
            );
        }
        lines.join("\n")
    }
}

impl Throughput {
    fn of(tally: &Tally) -> Throughput {
        let seconds = tally.elapsed.as_secs_f64();
        Throughput {
            records: tally.records,
            bytes: tally.bytes,
            seconds,
            mb_per_second: tally.bytes as f64 / 1e6 / seconds.max(f64::EPSILON),
        }
    }
}

impl Latency {
    fn of(tally: &Tally) -> Option<Latency> {
        Some(Latency {
            p50: tally.latencies.percentile_ms(50)?,
            p99: tally.latencies.percentile_ms(99)?,
            max: tally.latencies.percentile_ms(100)?,
        })
    }
}
