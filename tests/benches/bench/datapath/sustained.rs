//! Saturating loads that last long enough for the disk to get every byte, also from the page cache
//! and from the journal.

use trialog_tests::broker::Kind;

use super::comparison::with_final_sync;
use super::device::{self, Syncs};
use super::settings::Settings;
use super::table::Tables;
use super::target::{Listener, Target};
use crate::generator::quantile;

const COLUMNS: &str = "Partitions | Load | Broker | MB/s | Slowest run | Bytes written for each byte \
    | Machine CPU s/GB | Broker CPU s/GB | JIT CPU s/GB | % in `step` | Peak RSS MB";
const RUN_SECONDS: f64 = 30.0;
const DISK_SECONDS: f64 = 10.0;
const WARM_UP_SECONDS: f64 = 10.0;
const WARM_UPS_MAX: usize = 6;
/// Kafka is warm when its JIT compiler takes at most this part of the broker's CPU time.
const JIT_PART_MAX: f64 = 0.05;

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// Batches of 16 KiB.
    Large,
    /// Batches of 1 KiB.
    Small,
    /// Large batches over TLS.
    Tls,
    /// JSON events, 64 KiB in a batch before compression.
    Zstd,
    Lz4,
    Gzip,
}

/// The partitions and the load of each row.
pub const ONE_REPLICA: &[(u64, Load)] = &[
    (12, Load::Large),
    (100, Load::Large),
    (1_000, Load::Large),
    (1_000, Load::Small),
    (100, Load::Tls),
    (100, Load::Zstd),
    (100, Load::Lz4),
    (100, Load::Gzip),
];
pub const THREE_REPLICAS: &[(u64, Load)] = &[(100, Load::Large)];

struct Sample {
    mb_per_second: f64,
    write_amplification: f64,
    usage: crate::meter::Usage,
}

pub fn disk(settings: &Settings, tables: &mut Tables) {
    tables.begin("The disk", "Direct writes of 4 MiB | MB/s");
    for (label, syncs) in [
        ("One sync at the end", Syncs::AtEnd),
        ("A sync after each write", Syncs::EachWrite),
    ] {
        let duration = settings.duration(DISK_SECONDS);
        tables.row(label, || {
            settings.medians(|| vec![device::mb_per_second(duration, syncs)])
        });
    }
}

pub fn table(
    settings: &Settings,
    tables: &mut Tables,
    targets: &mut [Target],
    title: &str,
    rows: &[(u64, Load)],
) {
    tables.begin(title, COLUMNS);
    for &(partitions, load) in rows
        .iter()
        .filter(|(partitions, load)| settings.selects_row(*partitions, *load))
    {
        let partitions = settings.scaled(partitions);
        let label = format!("{partitions} | {}", load.label());
        let mut samples = Vec::new();
        let rows = Vec::from_iter((0..targets.len()).map(|index| {
            tables.row(&format!("{label} | {:?}", targets[index].kind()), || {
                if index == 0 {
                    samples = alternate(settings, targets, partitions, load);
                }
                figures(&samples[index])
            })
        }));
        if samples.iter().flatten().any(Sample::is_cold) {
            println!("| {label} | no ratio: Kafka was not warm |");
        } else {
            tables.ratio(&format!("{label} | ratio"), &rows);
        }
    }
}

/// The samples of each target. They take turns, because a virtual machine's speed drifts.
fn alternate(
    settings: &Settings,
    targets: &mut [Target],
    partitions: u64,
    load: Load,
) -> Vec<Vec<Sample>> {
    Target::prepare_all(targets);
    let sample = |target, seconds| Sample::new(settings, target, partitions, load, seconds);
    for kafka in targets.iter().filter(|target| target.kind() == Kind::Kafka) {
        for _ in 0..WARM_UPS_MAX {
            if !sample(kafka, WARM_UP_SECONDS).is_cold() {
                break;
            }
        }
    }
    let mut samples = Vec::from_iter(targets.iter().map(|_| Vec::new()));
    for _ in 0..settings.runs() {
        for (target, samples) in targets.iter().zip(&mut samples) {
            samples.push(sample(target, RUN_SECONDS));
        }
    }
    samples
}

fn figures(samples: &[Sample]) -> Vec<f64> {
    let of = |part, figure: fn(&Sample) -> f64| {
        quantile(&Vec::from_iter(samples.iter().map(figure)), part)
    };
    vec![
        of(0.5, |sample| sample.mb_per_second),
        of(0.0, |sample| sample.mb_per_second),
        of(0.5, |sample| sample.write_amplification),
        of(0.5, |sample| sample.usage.machine_cpu),
        of(0.5, |sample| sample.usage.broker_cpu),
        of(0.5, |sample| sample.usage.jit_cpu),
        of(0.5, |sample| sample.usage.step_percent),
        of(0.5, |sample| sample.usage.peak_rss_mb),
    ]
}

impl Load {
    fn label(self) -> &'static str {
        match self {
            Load::Large => "16 KiB",
            Load::Small => "1 KiB",
            Load::Tls => "16 KiB, TLS",
            Load::Zstd => "JSON, zstd",
            Load::Lz4 => "JSON, lz4",
            Load::Gzip => "JSON, gzip",
        }
    }

    fn flags(self) -> &'static str {
        match self {
            Load::Large | Load::Tls => "--batch-size 16KiB",
            Load::Small => "--batch-size 1KiB",
            Load::Zstd => "--batch-size 64KiB --compression zstd",
            Load::Lz4 => "--batch-size 64KiB --compression lz4",
            Load::Gzip => "--batch-size 64KiB --compression gzip",
        }
    }
}

impl Sample {
    /// Each run has a topic of its own, because the disk may not hold two.
    fn new(
        settings: &Settings,
        target: &Target,
        partitions: u64,
        load: Load,
        seconds: f64,
    ) -> Sample {
        let topic = target.create_topic(partitions);
        let listener = if load == Load::Tls {
            Listener::Tls
        } else {
            Listener::Plaintext
        };
        let flags = format!("{} {}", load.flags(), settings.durations(0.0, seconds));
        target.settle();
        let before = device::written_bytes();
        let run = target.perf_on(listener, &topic, &flags);
        let mb_per_second = with_final_sync(run.produced_bytes() / 1e6, run.mb_per_second());
        let written = device::written_bytes() - before;
        target.delete_topic(&topic);
        Sample {
            mb_per_second,
            write_amplification: written / run.stored_bytes(),
            usage: run.usage,
        }
    }

    fn is_cold(&self) -> bool {
        self.usage.jit_cpu > JIT_PART_MAX * self.usage.broker_cpu
    }
}
