//! `trialog cluster`: grows, shrinks and repairs a cluster. Uses only Kafka's admin APIs, so it works with Apache Kafka, too.
//!
//! `rebalance`, `drain` and `reassign` read a `snapshot`, let the `planner` place the replicas, show the `plan`, and `execute` it under a `throttle`.

mod balance;
mod check;
mod check_store;
mod config;
mod delete_strays;
mod elect;
mod execute;
mod features;
mod log_dirs;
mod move_replica;
mod moves;
mod nodes;
mod obstacles;
mod plan;
mod progress;
mod rebind_store;
mod snapshot;
mod store_request;
mod throttle;
mod wait;

use trialog_terminal::exit::Failure;

use crate::options::Options;

/// The arguments of `trialog cluster`.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Spread replicas and leaders evenly over the racks and brokers, with the fewest moves.
    Rebalance(moves::Rebalance),
    /// Move all replicas off brokers, so that they can be removed.
    Drain(moves::Drain),
    /// Move one partition to the given brokers.
    Reassign(moves::Reassign),
    /// Show the moves of self-healing, or pause it. Trialog only.
    Balance(balance::Args),
    /// Move replicas to another log directory of their broker.
    ///
    /// The broker property replica.alter.log.dirs.io.max.bytes.per.second limits the rate. An interrupted command leaves the moves running.
    MoveReplica(move_replica::Args),
    /// Return leadership to the preferred replicas, or bring offline partitions back with --unclean.
    Elect(elect::Args),
    /// Show the size and the free space of each log directory.
    LogDirs(log_dirs::Args),
    /// Delete the stray logs that earlier releases have left on a broker. Trialog only.
    DeleteStrays(delete_strays::Args),
    /// Show the feature levels, such as metadata.version, or change them.
    Features(features::Args),
    /// Make a running controller a voter of the metadata quorum.
    AddController(nodes::AddController),
    /// Remove a voter from the metadata quorum.
    RemoveController(nodes::Node),
    /// Turn a static quorum (controller.quorum.voters) into one whose voters can change. This cannot be undone.
    UpgradeQuorum,
    /// Make the cluster forget a node that is drained and stopped.
    Unregister(nodes::Node),
    /// Wait up to --timeout until a broker is running, and is in the ISR of each of its partitions that has a leader.
    Wait(wait::Args),
    /// Show or change the dynamic properties of all brokers, or of one.
    Config(config::Args),
    /// Make the object store of one broker the store of the cluster, after a move or a restore. Trialog only.
    RebindStore(rebind_store::Args),
    /// Check that the object store of a broker has every remote segment. Trialog only.
    CheckStore(check_store::Args),
    /// List what blocks a migration from Apache Kafka or an upgrade to this release, and the commands that clear it.
    Check(check::Args),
}

/// Runs a `cluster` subcommand.
pub fn run(Args { command, options }: &Args) -> Result<(), Failure> {
    match command {
        Command::Rebalance(args) => moves::rebalance(args, options),
        Command::Drain(args) => moves::drain(args, options),
        Command::Reassign(args) => moves::reassign(args, options),
        Command::Balance(args) => balance::run(args, options),
        Command::MoveReplica(args) => move_replica::run(args, options),
        Command::Elect(args) => elect::run(args, options),
        Command::LogDirs(args) => log_dirs::run(args, options),
        Command::DeleteStrays(args) => delete_strays::run(args, options),
        Command::Features(args) => features::run(args, options),
        Command::AddController(args) => nodes::add_controller(args, options),
        Command::RemoveController(node) => nodes::remove_controller(node, options),
        Command::Wait(args) => wait::run(args, options),
        Command::UpgradeQuorum => nodes::upgrade_quorum(options),
        Command::Unregister(node) => nodes::unregister(node, options),
        Command::Config(args) => config::run(args, options),
        Command::RebindStore(args) => rebind_store::run(args, options),
        Command::CheckStore(args) => check_store::run(args, options),
        Command::Check(args) => check::run(args, options),
    }
}
