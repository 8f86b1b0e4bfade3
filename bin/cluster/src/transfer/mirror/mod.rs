//! `trialog mirror`: copies topics of another cluster into this one, with the same offsets.

mod promote;
mod run;
mod status;
mod verify;

use trialog_terminal::exit::Failure;

use super::cluster::Cluster;
use super::flags::Common;
use crate::options::Bootstrap;

/// The arguments of `trialog mirror`.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten, next_help_heading = "Common options")]
    bootstrap: Bootstrap,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Copy topics and their group offsets, and follow the source until the command is stopped.
    ///
    /// The source is only read. The topics here reject writes until they are promoted. After a
    /// restart, the command continues where they end.
    #[command(
        after_help = "Example: trialog mirror run --from kafka:9092 --topics 'orders|payments-.*' -b trialog:9092"
    )]
    Run(run::Args),
    /// Show the lag of the mirrored topics, and why any has stopped. No mirror needs to run.
    ///
    /// The exit code is 1 if a topic is stopped, or if the given source is unreachable.
    #[command(after_help = "Example: trialog mirror status --from kafka:9092 -b trialog:9092")]
    Status(status::Args),
    /// Compare every record of the mirrored topics with the source.
    ///
    /// In a compacted topic, each key's latest record counts. The exit code is 1 at a difference,
    /// or if a topic is stopped.
    #[command(after_help = "Example: trialog mirror verify --from kafka:9092 -b trialog:9092")]
    Verify(verify::Args),
    /// Copy what is left of topics and group offsets, and accept writes. This cannot be undone.
    ///
    /// Stop their producers first. Promote topics together if they share transactions, or belong to
    /// one Kafka Streams application. The exit code is 1 if the source still has writes.
    #[command(
        after_help = "Example: trialog mirror promote orders invoices --from kafka:9092 -b trialog:9092"
    )]
    Promote(promote::Args),
}

/// Runs a `mirror` subcommand.
pub fn run(
    Args {
        command,
        bootstrap,
        common,
    }: &Args,
) -> Result<(), Failure> {
    let target = &Cluster::load(bootstrap)?;
    match command {
        Command::Run(args) => run::run(args, target, common),
        Command::Status(args) => status::run(args, target, common),
        Command::Verify(args) => verify::run(args, target, common),
        Command::Promote(args) => promote::run(args, target, common),
    }
}
