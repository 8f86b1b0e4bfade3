//! `trialog sim`: chaos runs, their replay, scripted scenarios, and the bank of known bugs.
//!
//! Owns threads, progress and wall time of the runs; a run itself is data from `trialog_sim`. stdout carries results only.

mod cause;
mod events;
mod faults;
mod merge;
mod mutants;
mod pool;
pub mod record;
mod recording;
mod replay;
mod report;
mod risk;
mod run;
pub mod saved_run;
mod script;
mod shrink;
mod small_world;
mod soak;
pub mod source;
mod summary;

use std::fmt::Display;
use std::str::FromStr;

use clap::Subcommand;
pub use summary::peak_memory;
use trialog_sim::clock::MILLISECOND;
use trialog_sim::trace::printable;
use trialog_sim::{NODES_MAX, Nanos, Verdict};

use crate::exit::{self, Failure};

/// The verbs below `sim`.
#[derive(Subcommand)]
pub enum Command {
    /// Run one simulation per seed: inject faults into the broker code and check invariants.
    Run(run::Args),
    /// Run fresh seeds of all worlds for hours, and save one shrunk failure for each cause.
    Soak(soak::Args),
    /// Show what a running cluster loses with each broker or rack, or compare configurations in the same incidents.
    ///
    /// Without files, it reads the cluster of --bootstrap-server, which may run Apache Kafka, and changes nothing there.
    ///
    /// Exit codes: 0 complete, even with a loss that the settings permit; 1 a violated invariant; 2 something was not tested, ACLs may
    /// hide something, or no broker responds.
    Risk(risk::Args),
    /// Run a seed or plan again with its event log, or re-execute a recording of a real node or of a chaos run.
    Replay(replay::Args),
    /// Write an offline HTML report of a seed or plan: a timeline of the nodes, their offsets and their messages.
    Report(report::Args),
    /// Remove faults, clients, topics and time from a failing run while the same invariant fails.
    Shrink(shrink::Args),
    /// Combine the results of several shards, and group their failures by invariant.
    Merge(merge::Args),
    /// List and explain the kinds of fault.
    Faults(faults::Args),
    /// Run scripted scenarios on a simulated node or cluster, and compare with their expected output.
    Script(script::Args),
    /// Enable known bugs (mutants) one at a time, and count the seeds needed to find each.
    Mutants(mutants::Args),
    /// Run the log store alone, and crash and recover it after every disk operation.
    Storage(small_world::Args),
    /// Run the disk scheduler alone, over a device that has limits and stalls.
    Scheduler(small_world::Args),
    /// Run the metadata quorum alone, with a fault every few steps.
    Quorum(small_world::Args),
    /// Run the replicas of one topic and their controller, with a fault every few steps.
    Replication(small_world::Args),
    /// Run the group coordinator alone, with stale requests and frequent failovers.
    Groups(small_world::Args),
    /// Run the transaction coordinator alone, with competing producers and frequent failovers.
    Transactions(small_world::Args),
    /// Run backups, expiries and restores against a source and a store that misbehave.
    Backup(small_world::Args),
}

/// Runs one of them.
pub fn run(command: Command) -> Result<(), Failure> {
    let outcome = match command {
        Command::Run(args) => run::run(&args),
        Command::Soak(args) => soak::run(&args),
        Command::Risk(args) => risk::run(&args),
        Command::Replay(args) => replay::run(&args),
        Command::Report(args) => report::run(&args),
        Command::Shrink(args) => shrink::run(&args),
        Command::Merge(args) => merge::run(&args),
        Command::Faults(args) => faults::run(&args),
        Command::Script(args) => script::run(&args),
        Command::Mutants(args) => mutants::run(&args),
        Command::Storage(args) => small_world::run(&trialog_sim_storage::WORLD, &args),
        Command::Scheduler(args) => small_world::run(&trialog_sim_scheduler::WORLD, &args),
        Command::Quorum(args) => small_world::run(&trialog_sim_quorum::WORLD, &args),
        Command::Replication(args) => small_world::run(&trialog_sim_replication::WORLD, &args),
        Command::Groups(args) => small_world::run(&trialog_sim_groups::WORLD, &args),
        Command::Transactions(args) => small_world::run(&trialog_sim_transactions::WORLD, &args),
        Command::Backup(args) => small_world::run(&trialog_sim_backup::WORLD, &args),
    };
    outcome.map_err(|Failure { code, message }| Failure {
        code,
        message: printable_lines(&message),
    })
}

/// [`exit::print`] for text that quotes a plan or a results file.
fn print(text: impl Display) -> Result<(), Failure> {
    exit::print(printable_lines(&text.to_string()))
}

/// [`exit::say`] for text that quotes a plan or a configuration.
pub fn warn(text: impl Display) {
    exit::say(printable(text.to_string()));
}

/// Ends a command that has printed this verdict.
pub fn exit_with(verdict: Verdict) -> Result<(), Failure> {
    let code = match verdict {
        Verdict::Passed => return Ok(()),
        Verdict::Violated => 1,
        Verdict::Inconclusive => 2,
    };
    Err(Failure {
        code,
        message: String::new(),
    })
}

/// Escapes all control characters but line feeds.
fn printable_lines(text: &str) -> String {
    Vec::from_iter(text.split('\n').map(|line| printable(line.to_owned()))).join("\n")
}

/// A length of simulated time in whole milliseconds, written as in a plan: `500ms`, `1.5s`, `2m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    ms: u64,
}

impl Span {
    pub fn nanos(self) -> u64 {
        self.ms * MILLISECOND
    }
}

impl FromStr for Span {
    type Err = String;
    fn from_str(text: &str) -> Result<Span, String> {
        let Nanos(nanos) = text.parse()?;
        match nanos > 0 && nanos.is_multiple_of(MILLISECOND) {
            true => Ok(Span {
                ms: nanos / MILLISECOND,
            }),
            false => Err("expected whole milliseconds, from 1ms to 24h".to_owned()),
        }
    }
}

/// Seeds from the first to the last, both included: `7..99`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    first: u64,
    last: u64,
}

impl Seeds {
    pub fn range(self) -> std::ops::RangeInclusive<u64> {
        self.first..=self.last
    }
}

impl FromStr for Seeds {
    type Err = String;
    fn from_str(text: &str) -> Result<Seeds, String> {
        let (first, last) = text
            .split_once("..")
            .ok_or_else(|| "expected an inclusive range, such as 1..20".to_owned())?;
        let number = |text: &str| {
            text.trim_start_matches('=')
                .parse::<u64>()
                .map_err(|_| format!("`{text}` is not a seed: expected a non-negative integer"))
        };
        let (first, last) = (number(first)?, number(last)?);
        match first <= last {
            true => Ok(Seeds { first, last }),
            false => Err(format!("{first} is above {last}")),
        }
    }
}

/// How many nodes a world may have.
pub fn nodes(text: &str) -> Result<usize, String> {
    let nodes = text
        .parse()
        .ok()
        .filter(|nodes| (1..=NODES_MAX).contains(nodes));
    nodes.ok_or_else(|| format!("a simulation has 1 to {NODES_MAX} nodes"))
}

fn again(replay: &str) -> String {
    printable(format!("  replay with: {replay}"))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn spans_and_seeds_are_read_as_people_write_them() {
        assert_eq!("60s".parse(), Ok(Span { ms: 60_000 }));
        assert_eq!("5ms".parse(), Ok(Span { ms: 5 }));
        assert_eq!("2m".parse(), Ok(Span { ms: 120_000 }));
        assert_eq!("1.5s".parse(), Ok(Span { ms: 1500 }));
        assert_eq!("1h".parse(), Ok(Span { ms: 3_600_000 }));
        for wrong in [
            "",
            "60",
            "s",
            "25h",
            "1500us",
            "0s",
            "99999999999999m",
            "-1s",
        ] {
            assert!(wrong.parse::<Span>().is_err(), "{wrong}");
        }
        assert_eq!("3..7".parse(), Ok(Seeds { first: 3, last: 7 }));
        for wrong in ["3", "7..3", "a..b", ".."] {
            assert!(wrong.parse::<Seeds>().is_err(), "{wrong}");
        }
    }
}
