//! `trialog group config`: shows and changes the properties of a group.

use trialog_client::Client;
use trialog_client::configs::{self, Changes, Operation};
use trialog_client::properties::Override;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{or_dash, plain, table};
use trialog_wire::wire::Str;

use crate::options::{Options, name};

/// The arguments of `trialog group config`.
#[derive(clap::Args)]
pub struct Args {
    #[arg(value_parser = name)]
    group: Str,
    /// Set a property, such as share.auto.offset.reset=earliest. Repeatable.
    #[arg(short = 'X', long, value_name = "NAME=VALUE")]
    config: Vec<Override>,
    /// Remove a property. Repeatable.
    #[arg(long, value_name = "NAME")]
    delete_config: Vec<String>,
}

/// Applies the changes, and prints the properties that the group sets.
pub fn run(client: &mut Client, args: &Args, options: &Options) -> Result<(), Failure> {
    let mut changes = Changes::from_iter(
        args.delete_config
            .iter()
            .map(|name| (name.clone(), Operation::Delete)),
    );
    for config in &args.config {
        if let Some(Operation::Delete) = changes.insert(
            config.name().to_owned(),
            Operation::Set(config.value().to_owned()),
        ) {
            return Err(Failure::usage(format!(
                "{} is both set and deleted.",
                plain(config.name())
            )));
        }
    }
    if !changes.is_empty() {
        configs::alter_group(client, &args.group, &changes)?;
    }
    options.print(&configs::of_group(client, &args.group)?, |configs| {
        table(
            ["property", "value"],
            configs
                .iter()
                .map(|(name, value)| [name.clone(), or_dash(value.as_ref())]),
        )
    })
}
