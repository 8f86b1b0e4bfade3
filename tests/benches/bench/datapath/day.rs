//! Some phases of the production day, which `tests/day` runs.

use std::process::Command;

use trialog_tests::broker::{self, root};

use super::settings::{Presence, Settings};
use super::table::{Column, Sample, Table};

const LABEL: &str = "3, local | A production day";
/// The name of each phase, and its line of the table.
const PHASES: [(&str, &str); 6] = [
    ("quiet", "p99 ms, base load"),
    ("lagging-consumers", "p99 ms, 40 lagging consumers"),
    ("reconnects", "p99 ms, 5,000 reconnects"),
    ("new-replica", "p99 ms, a new replica"),
    ("together", "p99 ms, many loads"),
    ("restart", "p99 ms, a rolling restart"),
];

pub fn add_rows(settings: &Settings, table: &mut Table) {
    if settings.selects(LABEL, Presence::OnRequest) {
        let columns = [Column::Trialog, Column::Kafka];
        table.add(LABEL, &columns, |column| run(settings, column));
    }
}

fn run(settings: &Settings, column: Column) -> Sample {
    let is_kafka = column == Column::Kafka;
    let mut day = Command::new(root().join("tests/chores/bench-day"));
    day.args(is_kafka.then_some("--kafka"));
    day.args(PHASES.map(|(phase, _)| phase));
    let (status, report, errors) = broker::finish(&mut day, settings.timeout(1_200.0));
    eprintln!("{report}{errors}");
    assert!(status.success() || is_kafka, "the day has failed");
    let figure = |phase, column| cell(&report, phase, column).unwrap_or(f64::NAN);
    let latencies = PHASES.map(|(phase, line)| (line, figure(phase, "End to end")));
    let peaks = PHASES.map(|(phase, _)| figure(phase, "Peak MiB"));
    let peak = ("Peak MiB", peaks.into_iter().fold(f64::NAN, f64::max));
    Sample {
        // Three JVMs do not get warm in this time.
        is_cold: is_kafka,
        ..Sample::of(latencies.into_iter().chain([peak]))
    }
}

fn cell(report: &str, phase: &str, column: &str) -> Option<f64> {
    let row = |name: &str| {
        let mut lines = report.lines();
        let line = lines.find(|line| line.starts_with(&format!("| {name} |")))?;
        Some(line.split('|').map(str::trim))
    };
    let index = row("Phase")?.position(|title| title == column)?;
    row(phase)?.nth(index)?.parse().ok()
}
