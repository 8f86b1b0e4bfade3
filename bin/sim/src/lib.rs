//! `trialog sim`: chaos runs, their replay, scripted scenarios, and the bank of known bugs.
//!
//! Owns threads, progress and wall time of the runs; a run itself is data from `trialog_sim`. stdout carries results only.
#![forbid(unsafe_code)]

mod faults;
mod merge;
mod mutants;
mod replay;
mod report;
mod risk;
mod run;
mod script;
mod shrink;
mod small_worlds;
mod soak;
mod summary;

use clap::Subcommand;
use trialog_seeds::{printable_lines, small_world};
use trialog_terminal::exit::Failure;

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
    Storage(small_worlds::Args),
    /// Run the disk scheduler alone, over a device that has limits and stalls.
    Scheduler(small_worlds::Args),
    /// Run the metadata quorum alone, with a fault every few steps.
    Quorum(small_worlds::Args),
    /// Run the replicas of one topic and their controller, with a fault every few steps.
    Replication(small_worlds::Args),
    /// Run the group coordinator alone, with stale requests and frequent failovers.
    Groups(small_worlds::Args),
    /// Run the transaction coordinator alone, with competing producers and frequent failovers.
    Transactions(small_worlds::Args),
    /// Run backups, expiries and restores against a source and a store that misbehave.
    Backup(small_worlds::Args),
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
