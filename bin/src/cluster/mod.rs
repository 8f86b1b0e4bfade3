//! `trialog cluster`: grows and shrinks a cluster. Uses only Kafka's admin APIs, so it works with Apache Kafka, too.
//!
//! `rebalance` and `drain` read a `snapshot`, let the `planner` place the replicas, show the `plan`, and `execute` it under a `throttle`.

mod balance;
mod check;
mod config;
mod execute;
mod moves;
mod nodes;
mod obstacles;
mod plan;
mod planner;
mod progress;
mod snapshot;
mod throttle;

use crate::exit::Failure;
use crate::tools::options::Options;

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
    /// Make a running controller a voter of the metadata quorum.
    AddController(nodes::AddController),
    /// Remove a voter from the metadata quorum.
    RemoveController(nodes::Node),
    /// Turn a static quorum (controller.quorum.voters) into one whose voters can change. This cannot be undone.
    UpgradeQuorum,
    /// Make the cluster forget a node that is drained and stopped.
    Unregister(nodes::Node),
    /// Show or change the dynamic properties of all brokers, or of one.
    Config(config::Args),
    /// List what blocks the migration of an Apache Kafka cluster to Trialog, and the commands that clear it.
    Check(check::Args),
}

/// Runs a `cluster` subcommand.
pub fn run(Args { command, options }: &Args) -> Result<(), Failure> {
    match command {
        Command::Rebalance(args) => moves::rebalance(args, options),
        Command::Drain(args) => moves::drain(args, options),
        Command::AddController(args) => nodes::add_controller(args, options),
        Command::RemoveController(node) => nodes::remove_controller(node, options),
        Command::UpgradeQuorum => nodes::upgrade_quorum(options),
        Command::Unregister(node) => nodes::unregister(node, options),
        Command::Config(args) => config::run(args, options),
        Command::Check(args) => check::run(args, options),
    }
}
