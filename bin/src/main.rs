//! `trialog`: the command tree, and the commands that run a node, `start` and `dev`.
//!
//! The other commands are in the packages beside this one. Exit codes: 0 good, 1 failed or
//! violated, 2 inconclusive, 64 usage, 70 a broken invariant of ours, 78 configuration.
#![forbid(unsafe_code)]

mod dev;
mod listeners;
mod logging;
mod permissions;
mod runtime;
mod security;
mod serve;
mod start;
mod usage;

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use trialog_cluster::{cluster, health, perf, status, tools, top, transfer};
use trialog_files::{dump, format, recover};
use trialog_platform as platform;
use trialog_platform::allocator::{self, Allocator};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::layout::HELP_COLUMNS;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// The exit codes that scripts may rely on.
const EXIT_CODES: &str = "Exit codes: 0 success, 1 failure or violation, 2 inconclusive or no broker responds, 64 usage error, 70 internal error, 78 configuration error";

/// A Kafka-compatible event log with a deterministic chaos simulator.
#[derive(Parser)]
#[command(version, arg_required_else_help = true, after_help = EXIT_CODES, max_term_width = HELP_COLUMNS)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node for development, or a whole cluster (-n 3): formats its data if needed, and prints how to reach it.
    Dev(dev::Args),
    /// Prepare the log directories of a node before its first start.
    Format(format::Args),
    /// Print a new cluster id, for `trialog format -t`.
    RandomUuid,
    /// Run a node from Kafka's server.properties, or from KAFKA_* environment variables.
    ///
    /// If CLUSTER_ID is set, the first start formats the log directories.
    Start(start::Args),
    /// Show the health of a cluster, and how to fix each problem. Works with Apache Kafka, too.
    ///
    /// Exit codes: 0 healthy, 1 problems found, 2 no broker responds.
    Status(status::Args),
    /// Watch the busiest clients, partitions and groups, with their throttling and lag. With Apache Kafka, it shows offsets and lag.
    ///
    /// It refreshes until you press q. Without a terminal, or with --json, it prints one sample.
    Top(top::Args),
    /// Check that one node is ready, through its --metrics address. This is the container image's health check.
    ///
    /// Exit codes: 0 ready, 1 not ready or no response.
    Health(health::Args),
    /// Recover a stopped node: make it the only voter of a lost metadata quorum, or accept the losses of its damaged partitions.
    ///
    /// For a cluster in which a majority of the voters has lost its disks, or all voters have new addresses. Stop every node, compare
    /// the surviving copies with --dry-run, and recover from the newest. Then run `trialog recover --join` on the other nodes that kept
    /// their disks.
    ///
    /// With --partitions: for a partition whose last replica has lost records, and for a restored copy of a running node.
    Recover(recover::Args),
    /// Print or verify the segments, metadata log and internal topics of a stopped node. Reads Apache Kafka's files, too.
    ///
    /// Exit codes: 0 intact, 1 faults found, 2 --verify found a running node.
    Dump(dump::Args),
    /// Operate a cluster: move replicas, elect leaders, add or remove nodes, and show disks and feature levels. Works with Apache Kafka, too.
    Cluster(cluster::Args),
    /// Copy topics from any Kafka with the same offsets, and switch over to this cluster.
    ///
    /// --from and --from-config describe the source. --bootstrap-server, --command-config and -X
    /// describe the Trialog cluster that gets the topics.
    Mirror(transfer::mirror::Args),
    /// Back up a cluster to S3, Azure or a directory, and manage the backup. Works with Apache Kafka, too.
    Backup(transfer::backup::Args),
    /// Restore a cluster or some topics from a backup, with the same offsets.
    ///
    /// It never overwrites a topic. In the backup, it writes only a hold that keeps its point from
    /// expiring, and a read-only store works without one. The topics reject writes until they are
    /// complete. After an interruption, the same command continues. The exit code is 1 if the
    /// backup is damaged.
    #[command(
        after_help = "Example: trialog restore s3://backups/production --at -15m --topic orders --as orders-before"
    )]
    Restore(transfer::restore::Args),
    /// Create, list, describe, alter and delete topics, and delete their oldest records.
    Topic(tools::topic::Args),
    /// List, describe, reset and delete consumer groups.
    Group(tools::group::Args),
    /// List transactions, and end one that blocks readers.
    Transaction(tools::transaction::Args),
    /// List, set and delete the SCRAM credentials of users.
    User(tools::user::Args),
    /// List, add and remove ACLs.
    Acl(tools::acl::Args),
    /// List, set and delete client quotas.
    Quota(tools::quota::Args),
    /// Write each line of stdin to a topic.
    Produce(tools::produce::Args),
    /// Print the records of topics, alone or in a consumer group.
    Consume(tools::consume::Args),
    /// Measure throughput, CPU cost and end-to-end latency, on a temporary topic. Works with Apache Kafka, too.
    ///
    /// Idempotent producers write with acks=all, while a consumer group reads and checks every batch. Without --rate, the load
    /// saturates the cluster.
    Perf(perf::Args),
    /// Print a completion script. For bash: source <(trialog completions bash)
    Completions { shell: clap_complete::Shell },
    /// Test your application against a failing cluster, and report the records that it loses or repeats.
    ///
    /// The brokers run in the simulator, on real ports and in real time. Exit codes: 0 passed, 1 findings, 2 inconclusive.
    #[cfg(feature = "simulator")]
    Chaos(Box<trialog_chaos_command::Args>),
    /// Run and replay deterministic chaos simulations.
    #[cfg(feature = "simulator")]
    #[command(subcommand)]
    Sim(trialog_sim_commands::Command),
    /// Not in this build. `cargo install --locked --path bin` builds the simulator.
    #[cfg(not(feature = "simulator"))]
    #[command(visible_alias = "chaos")]
    Sim {
        #[arg(allow_hyphen_values = true, hide = true)]
        _arguments: Vec<String>,
    },
}

fn main() -> ExitCode {
    let prepared = prepare_process();
    let cli = match usage::parse::<Cli>() {
        Ok(cli) => cli,
        Err(error) => return exit::usage(error),
    };
    let ended = prepared.and_then(|()| run(cli.command));
    logging::flush();
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure { code, message }) => {
            if !message.is_empty() {
                logging::fatal(&message);
            }
            ExitCode::from(code)
        }
    }
}

fn prepare_process() -> Result<(), Failure> {
    // The release script passes this flag only to the last crate, so `trialog_platform` cannot check it.
    if cfg!(target_feature = "crt-static") {
        platform::resolver::disable_modules();
    }
    let name = std::env::var_os("TRIALOG_PLATFORM").unwrap_or_default();
    match name.to_str() {
        Some("" | "native") => {}
        Some("portable") => platform::select_portable(),
        _ => {
            return Err(Failure::usage(format_args!(
                "TRIALOG_PLATFORM is {name:?}, but must be native or portable."
            )));
        }
    }
    allocator::disable_huge_pages();
    Ok(())
}

fn run(command: Command) -> Result<(), Failure> {
    if let Command::Dev(_) | Command::Format(_) | Command::Start(_) | Command::Recover(_) = command
    {
        permissions::restrict_new_files();
    }
    match command {
        Command::Dev(args) => dev::run(args),
        Command::Format(args) => format::run(&args),
        Command::RandomUuid => exit::print(format::random_id()),
        Command::Start(args) => start::run(&args),
        Command::Status(args) => status::run(&args),
        Command::Top(args) => top::run(&args),
        Command::Health(args) => health::run(&args),
        Command::Recover(args) => recover::run(&args),
        Command::Dump(args) => dump::run(&args),
        Command::Cluster(args) => cluster::run(&args),
        Command::Mirror(args) => transfer::mirror::run(&args),
        Command::Backup(args) => transfer::backup::run(&args),
        Command::Restore(args) => transfer::restore::run(&args),
        Command::Topic(args) => tools::topic::run(&args),
        Command::Group(args) => tools::group::run(&args),
        Command::Transaction(args) => tools::transaction::run(&args),
        Command::User(args) => tools::user::run(&args),
        Command::Acl(args) => tools::acl::run(&args),
        Command::Quota(args) => tools::quota::run(&args),
        Command::Produce(args) => tools::produce::run(&args),
        Command::Consume(args) => tools::consume::run(&args),
        Command::Perf(args) => perf::run(&args),
        Command::Completions { shell } => print_completions(shell),
        #[cfg(feature = "simulator")]
        Command::Chaos(args) => trialog_chaos_command::run(&args),
        #[cfg(feature = "simulator")]
        Command::Sim(command) => {
            trialog_terminal::profile::warn_if_slow();
            trialog_sim_commands::run(command)
        }
        #[cfg(not(feature = "simulator"))]
        Command::Sim { .. } => Err(Failure::usage(
            "this build has no simulator. Run `cargo install --locked --path bin` in the clone for an optimized one.",
        )),
    }
}

fn print_completions(shell: clap_complete::Shell) -> Result<(), Failure> {
    // The generator panics if a write fails, so it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "trialog", &mut script);
    exit::print(String::from_utf8_lossy(&script).trim_end())
}

#[cfg(all(test, not(feature = "simulator")))]
mod tests {
    use super::*;

    #[test]
    fn a_build_without_the_simulator_says_how_to_add_it() {
        for line in ["trialog sim replay 1", "trialog chaos --seed 1 -- kcat -P"] {
            let cli = Cli::try_parse_from(line.split(' ')).expect("valid arguments");
            let failure = run(cli.command).expect_err("no simulator");
            assert!(failure.message.contains("cargo install"), "{failure:?}");
        }
    }
}
