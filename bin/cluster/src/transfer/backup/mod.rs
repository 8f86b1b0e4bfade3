//! `trialog backup`: writes a backup, and lists, verifies and expires its points.

mod expire;
mod list;
mod run;
mod verify;

use trialog_terminal::exit::Failure;

use super::flags::Common;

/// The arguments of `trialog backup`.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Back up records, topics, group offsets, ACLs and quotas, until the command is stopped.
    ///
    /// It continues the backup at the URL, if there is one. Give each cluster its own URL, and run
    /// one command for it.
    #[command(after_help = "Example: trialog backup run s3://backups/production -b broker:9092")]
    Run(run::Args),
    /// List the newest points. With --point or --at: those up to that one, and its topics.
    ///
    /// The exit code is 1 if a point cannot be read, or if there is none.
    #[command(after_help = "Example: trialog backup list s3://backups/production --at -2h")]
    List(list::Args),
    /// Read everything that a restore of a point would read, and check its checksums.
    ///
    /// The exit code is 1 if an object is missing or damaged.
    #[command(after_help = "Example: trialog backup verify s3://backups/production")]
    Verify(verify::Args),
    /// Delete old points, and the objects that only they need. A backup may run meanwhile.
    #[command(after_help = "Example: trialog backup expire s3://backups/production --keep 7d")]
    Expire(expire::Args),
}

/// Runs a `backup` subcommand.
pub fn run(Args { command, common }: &Args) -> Result<(), Failure> {
    match command {
        Command::Run(args) => run::run(args, common),
        Command::List(args) => list::run(args, common),
        Command::Verify(args) => verify::run(args, common),
        Command::Expire(args) => expire::run(args, common),
    }
}
