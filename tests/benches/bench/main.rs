//! How fast Trialog is, in one table, beside Apache Kafka where both do the same: `tests/chore bench [PART…]`.
//!
//! Each part measures and returns its lines. A person reads the figures; only a few have a limit.
#![cfg(not(madsim))]

mod acls;
mod chart;
mod client_state;
mod commands;
mod compaction;
mod datapath;
mod disk;
mod driven;
mod generator;
mod groups;
mod healing;
mod meter;
mod metrics;
mod replicas;
mod requests;
mod round_trips;
mod simulation;
mod startup;
mod steps;
mod tls;
mod traffic;
mod transactions;
mod transfer;
mod wire;

use trialog_platform::allocator::{self, Allocator};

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

const PARTS: [(&str, fn() -> Vec<Line>); 19] = [
    ("traffic", traffic::measure),
    ("replicas-failover", replicas::measure_failover),
    ("client-state", client_state::measure),
    ("commands", commands::measure),
    ("compaction", compaction::measure),
    ("startup", startup::measure),
    ("groups", groups::measure),
    ("transactions-single", transactions::measure_single),
    ("transactions-replicated", transactions::measure_replicated),
    ("tls-traffic", tls::measure_traffic),
    ("tls-logins", tls::measure_logins),
    ("metrics", metrics::measure),
    ("healing", healing::measure),
    ("acls", acls::measure),
    ("requests", requests::measure),
    ("round-trips", round_trips::measure),
    ("simulation", simulation::measure),
    ("steps", steps::measure),
    ("wire", wire::measure),
];

/// An argument selects the part of that name, or a family of parts such as `tls`.
fn selects(argument: &str, name: &str) -> bool {
    name == argument || name.split('-').next() == Some(argument)
}

#[derive(clap::Parser)]
#[command(bin_name = "tests/chore bench")]
struct Arguments {
    /// The parts to run (default: all). `tests/chore bench --help` lists them.
    parts: Vec<String>,
    /// Cargo passes this flag.
    #[arg(long = "bench", hide = true)]
    _bench: bool,
    #[command(flatten)]
    datapath: datapath::Settings,
}

fn main() {
    allocator::disable_huge_pages();
    let Arguments {
        parts: chosen,
        datapath,
        ..
    } = clap::Parser::parse();
    if chosen == ["chart"] {
        return chart::draw();
    }
    let mut names = vec!["datapath", "transfer", "week"];
    names.extend(PARTS.map(|(name, _)| name));
    let is_chosen = |name| chosen.is_empty() || chosen.iter().any(|part| selects(part, name));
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
        if is_chosen(name) {
            eprintln!("Measuring {name}");
            lines.extend(measure());
        }
    }
    if is_chosen("transfer") {
        eprintln!("Measuring transfer");
        lines.extend(transfer::measure(&datapath));
    }
    if is_chosen("week") {
        eprintln!("Measuring week");
        lines.extend(transfer::measure_week(&datapath));
    }
    if !lines.is_empty() {
        print(lines);
    }
    if is_chosen("datapath") && !datapath::run(&datapath) {
        std::process::exit(1);
    }
}

fn print(lines: Vec<Line>) {
    println!("{:60} {:>10} {:>12}", "", "Trialog", "Apache Kafka");
    for line in lines {
        let what = format!("{}, {}", line.what, line.unit);
        let kafka = line.kafka.map(|kafka| format!("{kafka:.3}"));
        println!(
            "{what:60} {:>10.3} {:>12}",
            line.ours,
            kafka.unwrap_or_default()
        );
    }
}
