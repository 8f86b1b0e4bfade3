//! `trialog cluster config`: shows and changes the broker properties that are stored in the cluster's metadata.

use trialog_base::config::dynamic::RATES;
use trialog_base::config::{Config, units, unknown};
use trialog_client::Client;
use trialog_client::configs::{self, Changes, Operation};
use trialog_client::properties::Override;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{plain, table};

use crate::options::Options;

/// Properties that only clients have. In other commands `-X` sets them; here it would store them, and brokers accept unknown names.
const CLIENT_ONLY: [&str; 9] = [
    "bootstrap.servers",
    "client.id",
    "metadata.broker.list",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.password",
    "sasl.username",
    "security.protocol",
    "ssl.ca.location",
];

/// The arguments of `trialog cluster config`.
#[derive(clap::Args)]
pub struct Args {
    /// The properties of this broker, which must be running. Default: the defaults of all brokers.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    broker: Option<i32>,
    /// Set a property, such as min.insync.replicas=2. Repeatable.
    #[arg(short = 'X', long, value_name = "NAME=VALUE")]
    config: Vec<Override>,
    /// Remove a property. Repeatable.
    #[arg(long, value_name = "NAME")]
    delete_config: Vec<String>,
}

/// Applies the changes, and prints the resulting properties.
pub fn run(args: &Args, options: &Options) -> Result<(), Failure> {
    let mut names = args.config.iter().map(Override::name);
    if let Some(name) = names.find(|name| CLIENT_ONLY.contains(name)) {
        return Err(Failure::usage(format_args!(
            "{name} is a client property, and here -X sets broker properties. Pass it with --command-property."
        )));
    }
    let client = &mut options.connect()?;
    let not_live = || Failure::failed("that broker is not running. See `trialog status`.");
    let mut current = configs::of_broker(client, args.broker)?.ok_or_else(not_live)?;
    let mut changes = Changes::new();
    for config in &args.config {
        // The cluster stores only the number, and the command waits until it reads that back.
        let operation = Operation::Set(units::without_unit(config.name(), config.value()));
        changes.insert(config.name().to_owned(), operation);
    }
    for name in &args.delete_config {
        if let Some(Operation::Set(_)) = changes.insert(name.clone(), Operation::Delete) {
            let name = plain(name);
            return Err(Failure::usage(format!("{name} is both set and deleted.")));
        }
        // Brokers accept the deletion of a misspelled property.
        if !current.contains_key(name) {
            return Err(Failure::failed(format!("{} is not set.", plain(name))));
        }
    }
    let warnings = check_names(client, args)?;
    if !changes.is_empty() {
        if !configs::alter_broker(client, args.broker, &changes)? {
            return Err(not_live());
        }
        current = configs::of_broker(client, args.broker)?.ok_or_else(not_live)?;
    }
    warnings.into_iter().for_each(exit::say);
    options.print(&current, |configs| {
        let rows = configs.iter().map(|(name, value)| {
            let value = value.as_deref().unwrap_or("(hidden)");
            [name.clone(), value.to_owned()]
        });
        table(["property", "value"], rows)
    })
}

/// Brokers store any name, because a plugin may read it. So an unknown name is an error only if it
/// resembles a known one. Returns a warning for each of the others.
fn check_names(client: &mut Client, args: &Args) -> Result<Vec<String>, Failure> {
    let mut warnings = Vec::new();
    for name in args.config.iter().map(Override::name) {
        // Another release of Kafka or Trialog has properties that this one lacks.
        if is_known(name) || configs::broker_knows(client, args.broker, name)? {
            continue;
        }
        let shown = plain(name);
        if let Some(advice) = advice(name) {
            return Err(Failure::usage(format_args!(
                "nothing was changed, because {shown} is an unknown property: {advice}"
            )));
        }
        warnings.push(format!(
            "the unknown property {shown} is stored, but only a plugin can use it. Remove it with --delete-config."
        ));
    }
    Ok(warnings)
}

fn is_known(name: &str) -> bool {
    let without_listener = name
        .strip_prefix("listener.name.")
        .and_then(|rest| rest.split_once('.'));
    RATES.contains(&name)
        || !Config::is_unknown(name)
        || without_listener.is_some_and(|(_, property)| !Config::is_unknown(property))
}

/// The advice that a node gives for `name` in its file, such as `did you mean log.dirs?`.
fn advice(name: &str) -> Option<String> {
    let warning = unknown::warning(name);
    let (_, advice) = warning.rsplit_once(" is ignored: ")?;
    Some(plain(advice))
}
