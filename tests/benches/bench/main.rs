//! How fast Trialog is, in one table, beside Apache Kafka where both do the same: `tests/bench [PART…]`.
//!
//! Each part measures and returns its lines. Nothing here passes or fails: a person reads the figures.
#![cfg(not(madsim))]

mod disk;
mod driven;
mod groups;
mod lives;
mod replicas;
mod requests;
mod steps;
mod traffic;
mod wire;

use trialog_net::allocator::{self, Allocator};

/// The allocator of the binary, whose steps are measured here.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// One figure, and Apache Kafka's where there is one.
pub struct Line {
    what: String,
    unit: &'static str,
    ours: f64,
    kafka: Option<f64>,
}

impl Line {
    /// A figure of Trialog's alone.
    pub fn new(what: impl Into<String>, unit: &'static str, ours: f64) -> Line {
        Line {
            what: what.into(),
            unit,
            ours,
            kafka: None,
        }
    }

    /// The same beside what Apache Kafka takes.
    pub fn beside(what: impl Into<String>, unit: &'static str, ours: f64, kafka: f64) -> Line {
        Line {
            kafka: Some(kafka),
            ..Line::new(what, unit, ours)
        }
    }
}

const PARTS: [(&str, fn() -> Vec<Line>); 8] = [
    ("traffic", traffic::measure),
    ("replicas-produce", replicas::measure_produce),
    ("replicas-failover", replicas::measure_failover),
    ("lives", lives::measure),
    ("groups", groups::measure),
    ("requests", requests::measure),
    ("steps", steps::measure),
    ("wire", wire::measure),
];

/// An argument selects the part of that name, or a family of parts such as `replicas`.
fn selects(argument: &str, name: &str) -> bool {
    name == argument || name.split('-').next() == Some(argument)
}

fn main() {
    allocator::refuse_huge_pages();
    // cargo adds a flag of its own.
    let chosen: Vec<String> = std::env::args()
        .skip(1)
        .filter(|argument| !argument.starts_with("--"))
        .collect();
    let names = PARTS.map(|(name, _)| name);
    if let Some(unknown) = chosen
        .iter()
        .find(|part| !names.iter().any(|name| selects(part, name)))
    {
        eprintln!(
            "unknown part {unknown}; expected one of {}",
            names.join(", ")
        );
        std::process::exit(64);
    }
    let mut lines = Vec::new();
    for (name, measure) in PARTS {
        if chosen.is_empty() || chosen.iter().any(|part| selects(part, name)) {
            eprintln!("Measuring {name}");
            lines.extend(measure());
        }
    }
    println!("{:60} {:>10} {:>12}", "", "Trialog", "Apache Kafka");
    for line in lines {
        let what = format!("{}, {}", line.what, line.unit);
        let kafka = line.kafka.map(|kafka| format!("{kafka:.2}"));
        println!(
            "{what:60} {:>10.2} {:>12}",
            line.ours,
            kafka.unwrap_or_default()
        );
    }
}
