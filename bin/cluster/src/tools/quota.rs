//! `trialog quota`: lists, sets and deletes client quotas.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Serialize;
use serde_json::Value;
use trialog_base::config::units::bytes_per_second;
use trialog_client::quotas::{self, Entity, Quotas};
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{plain, table};
use trialog_wire::wire::Str;

use crate::options::{Options, name};

const KEYS: [&str; 5] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
];

/// The arguments of `trialog quota`.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List all quotas, or those whose entity has the given parts.
    List(EntityFlags),
    /// Set quotas of a user, a client id, both together, or an IP address. Its other quotas stay.
    Set {
        /// producer_byte_rate or consumer_byte_rate (such as 500kB or 1MiB), request_percentage or controller_mutation_rate. For an IP address: connection_creation_rate.
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = quota)]
        quotas: Vec<(Str, f64)>,
        #[command(flatten)]
        entity: EntityFlags,
    },
    /// Delete quotas of a user, a client id, both together, or an IP address.
    Delete {
        /// Default: all quotas of the entity.
        #[arg(value_name = "KEY", value_parser = key)]
        keys: Vec<Str>,
        #[command(flatten)]
        entity: EntityFlags,
    },
}

#[derive(clap::Args)]
struct EntityFlags {
    /// A user: `alice`, or `User:alice`.
    #[arg(long, value_name = "NAME", value_parser = user)]
    user: Option<Str>,
    /// Each user that has no quota of its own.
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// A client.id.
    #[arg(long, value_name = "ID", value_parser = name)]
    client_id: Option<Str>,
    /// Each client id that has no quota of its own.
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// An IP address.
    #[arg(long, value_name = "ADDRESS", value_parser = name, conflicts_with_all = ["user", "default_user", "client_id", "default_client_id"])]
    ip: Option<Str>,
    /// Each IP address that has no quota of its own.
    #[arg(long, conflicts_with_all = ["user", "default_user", "client_id", "default_client_id", "ip"])]
    default_ip: bool,
}

/// An entity and some of its quotas. A null name is the default entity.
#[derive(Serialize)]
struct Entry {
    entity: BTreeMap<String, Option<String>>,
    quotas: BTreeMap<String, Value>,
}

/// Runs a `quota` subcommand.
pub fn run(Args { command, options }: &Args) -> Result<(), Failure> {
    match command {
        Command::List(filter) => list(&filter.entity(), options),
        Command::Set { quotas, entity } => set(&entity.required()?, quotas, options),
        Command::Delete { keys, entity } => delete(&entity.required()?, keys, options),
    }
}

fn list(filter: &Entity, options: &Options) -> Result<(), Failure> {
    let mut all = quotas::list(&mut options.connect()?)?;
    all.retain(|entity, _| {
        filter
            .iter()
            .all(|(part, name)| entity.get(part) == Some(name))
    });
    let entries = Vec::from_iter(
        all.iter()
            .map(|(entity, quotas)| Entry::new(entity, quotas)),
    );
    options.print(&entries, |entries| {
        let rows = entries.iter().flat_map(|entry| {
            let quotas = entry.quotas.iter();
            quotas.map(|(key, value)| [entry.subject(), key.clone(), value.to_string()])
        });
        table(["entity", "quota", "value"], rows)
    })
}

fn set(entity: &Entity, values: &[(Str, f64)], options: &Options) -> Result<(), Failure> {
    let quotas = Quotas::from_iter(values.iter().cloned());
    if quotas.len() < values.len() {
        return Err(Failure::usage("a quota is given twice."));
    }
    // Apache Kafka stores a host name, which then matches no client.
    if let Some(Some(ip)) = entity.get(&Str::from("ip"))
        && ip.parse::<IpAddr>().is_err()
    {
        return Err(Failure::usage(format_args!(
            "{} is not an IP address.",
            plain(ip)
        )));
    }
    let changes = quotas
        .iter()
        .map(|(key, value)| (key.clone(), Some(*value)));
    quotas::alter(&mut options.connect()?, entity, &changes.collect())?;
    options.print(&Entry::new(entity, &quotas), |entry| entry.sentence("Set"))
}

fn delete(entity: &Entity, keys: &[Str], options: &Options) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    let mut quotas = quotas::list(client)?.remove(entity).unwrap_or_default();
    // Brokers accept the deletion of a quota that is not set.
    let missing = keys.iter().find(|key| !quotas.contains_key(*key));
    if missing.is_some() || quotas.is_empty() {
        return Err(Failure::failed(format_args!(
            "{} has no {}. See `trialog quota list`.",
            plain(&Entry::new(entity, &quotas).subject()),
            missing.map_or("quotas", Str::as_str)
        )));
    }
    quotas.retain(|key, _| keys.is_empty() || keys.contains(key));
    let changes = quotas.keys().map(|key| (key.clone(), None));
    quotas::alter(client, entity, &changes.collect())?;
    options.print(&Entry::new(entity, &quotas), |entry| {
        entry.sentence("Deleted")
    })
}

impl EntityFlags {
    fn entity(&self) -> Entity {
        let parts = [
            ("user", &self.user, self.default_user),
            ("client-id", &self.client_id, self.default_client_id),
            ("ip", &self.ip, self.default_ip),
        ];
        let given = parts
            .into_iter()
            .filter(|(_, name, is_default)| name.is_some() || *is_default);
        given
            .map(|(part, name, _)| (part.into(), name.clone()))
            .collect()
    }

    fn required(&self) -> Result<Entity, Failure> {
        Some(self.entity())
            .filter(|entity| !entity.is_empty())
            .ok_or_else(|| {
                Failure::usage(
                    "name an entity with --user, --client-id, --ip, or their --default-… flags.",
                )
            })
    }
}

impl Entry {
    fn new(entity: &Entity, quotas: &Quotas) -> Entry {
        let parts = entity
            .iter()
            .map(|(part, name)| (part.replace('-', "_"), name.as_ref().map(Str::to_string)));
        let number = |value: f64| match value.to_string().parse::<u64>() {
            Ok(integer) => Value::from(integer),
            Err(_) => Value::from(value),
        };
        Entry {
            entity: parts.collect(),
            quotas: quotas
                .iter()
                .map(|(key, value)| (key.to_string(), number(*value)))
                .collect(),
        }
    }

    /// `user alice, default client id`.
    fn subject(&self) -> String {
        let parts =
            self.entity
                .iter()
                .rev()
                .map(|(part, name)| match (part.replace('_', " "), name) {
                    (part, Some(name)) => format!("{part} {name}"),
                    (part, None) => format!("default {part}"),
                });
        Vec::from_iter(parts).join(", ")
    }

    fn sentence(&self, verb: &str) -> String {
        let quotas = Vec::from_iter(
            self.quotas
                .iter()
                .map(|(key, value)| format!("{key}={value}")),
        );
        plain(&format!(
            "{verb} {} for {}.",
            quotas.join(", "),
            self.subject()
        ))
    }
}

/// A quota for `User:alice` would be stored, and never apply.
fn user(text: &str) -> Result<Str, String> {
    name(text.strip_prefix("User:").unwrap_or(text))
}

fn key(text: &str) -> Result<Str, String> {
    let known = KEYS.into_iter().find(|key| *key == text);
    known
        .map(Str::from)
        .ok_or_else(|| format!("expected one of {}", KEYS.join(", ")))
}

fn quota(text: &str) -> Result<(Str, f64), String> {
    let (name, value) = text
        .split_once('=')
        .ok_or("expected KEY=VALUE, such as producer_byte_rate=1MiB")?;
    let name = key(name)?;
    let value = if name.ends_with("_byte_rate") {
        bytes_per_second(value).ok_or("expected bytes a second, such as 1048576, 500kB or 1MiB")?
            as f64
    } else {
        let number = value.parse::<f64>().ok();
        number
            .filter(|number| number.is_finite() && *number > 0.0)
            .ok_or("expected a positive number")?
    };
    Ok((name, value))
}
