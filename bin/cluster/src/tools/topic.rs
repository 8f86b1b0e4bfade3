//! `trialog topic`: creates, lists, describes, alters, copies and deletes topics.

use serde::Serialize;
use trialog_client::admin::{self, Configs};
use trialog_client::offsets::{self, EARLIEST, LATEST};
use trialog_client::properties::Override;
use trialog_client::{Client, partitions_of};
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{counted, joined, or_dash, plain, table};
use trialog_wire::wire::Str;
use trialog_wire::wire::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use trialog_wire::wire::metadata_response::MetadataResponseTopic;

use super::{copy, delete_records};
use crate::imports::{self, Import};
use crate::options::{Options, name};
use crate::stopped_brokers;

/// The arguments of `trialog topic`.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Create topics.
    Create(Create),
    /// List the topics.
    List {
        /// Include internal topics, such as __consumer_offsets.
        #[arg(long)]
        internal: bool,
    },
    /// Show the properties of topics, and the replicas and offsets of their partitions.
    Describe {
        #[arg(required = true, value_name = "TOPIC", value_parser = name)]
        topics: Vec<Str>,
        /// Include the properties that the topic inherits from the broker.
        #[arg(long)]
        all_configs: bool,
    },
    /// Change a topic's properties, or add partitions.
    Alter(Alter),
    /// Copy the committed records of a topic into another. Run it again to resume, or to copy newer ones.
    Copy(copy::Args),
    /// Delete topics and all their records.
    Delete {
        #[arg(required = true, value_name = "TOPIC", value_parser = name)]
        topics: Vec<Str>,
        /// Skip the topics that do not exist.
        #[arg(long)]
        if_exists: bool,
    },
    /// Delete the records before a position, on all replicas. This cannot be undone.
    DeleteRecords(delete_records::Args),
}

#[derive(clap::Args)]
struct Create {
    #[arg(required = true, value_name = "TOPIC", value_parser = name)]
    topics: Vec<Str>,
    /// Number of partitions. Default: the cluster's num.partitions.
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replicas of each partition. Default: the cluster's default.replication.factor, or else its brokers, up to 3.
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Set a topic property, such as retention.ms=3600000. Repeatable.
    #[arg(short = 'X', long, value_name = "NAME=VALUE")]
    config: Vec<Override>,
    /// Keep the topics that exist as they are.
    #[arg(long)]
    if_not_exists: bool,
}

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
struct Alter {
    #[arg(value_parser = name)]
    topic: Str,
    /// Raise the number of partitions to COUNT. Keys then map to different partitions.
    #[arg(short, long, group = "change", value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Set a topic property. Repeatable.
    #[arg(short = 'X', long, group = "change", value_name = "NAME=VALUE")]
    config: Vec<Override>,
    /// Return a property to its default. Repeatable.
    #[arg(long, group = "change", value_name = "NAME")]
    delete_config: Vec<String>,
}

#[derive(Serialize)]
struct Summary {
    name: String,
    partitions: usize,
    replication_factor: usize,
}

#[derive(Serialize)]
struct Deletion {
    deleted: bool,
    name: String,
}

#[derive(Serialize)]
struct Description {
    name: String,
    id: String,
    /// Set while the topic rejects writes, if the user may describe the cluster's properties.
    #[serde(skip_serializing_if = "Option::is_none")]
    import: Option<Import>,
    configs: Configs,
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    partition: i32,
    leader: Option<i32>,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    start_offset: Option<i64>,
    end_offset: Option<i64>,
}

/// Runs a `topic` subcommand.
pub fn run(Args { command, options }: &Args) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    match command {
        Command::Create(args) => {
            for topic in &args.topics {
                if client.find_topic(topic)?.is_some() && !args.if_not_exists {
                    return Err(already_exists(topic));
                }
            }
            options.print_each(&args.topics, "\n", |topic| {
                let is_new = create(client, topic, args)?;
                let found = client.topic(topic)?;
                if is_new {
                    stopped_brokers::warn_of_new_topic(client, &found);
                }
                let verb = if is_new {
                    "Created"
                } else {
                    "Kept the existing"
                };
                let summary = Summary::of(&found);
                Ok((summary.sentence(verb), summary))
            })
        }
        Command::List { internal } => {
            let topics = client.retry(|client| client.metadata(None, false))?.topics;
            let topics: Vec<Summary> = topics
                .iter()
                .filter(|topic| *internal || !topic.is_internal)
                .map(Summary::of)
                .collect();
            options.print(&topics, |topics| {
                table(
                    ["topic", "partitions", "replicas"],
                    topics.iter().map(Summary::row),
                )
            })
        }
        Command::Describe {
            topics,
            all_configs,
        } => {
            for topic in topics {
                require_topic(client, topic)?;
            }
            let sources = import_sources(client);
            options.print_each(topics, "\n\n", |topic| {
                let description = describe(client, topic, *all_configs, &sources)?;
                Ok((description.text(), description))
            })
        }
        Command::Alter(args) => {
            alter(client, args)?;
            options.print(&Summary::of(&client.topic(&args.topic)?), |topic| {
                topic.sentence("Altered")
            })
        }
        Command::Delete { topics, if_exists } => {
            for topic in topics {
                is_deletable(client, topic, *if_exists)?;
            }
            options.print_each(topics, "\n", |topic| {
                let deleted = is_deletable(client, topic, *if_exists)?;
                let text = if deleted {
                    admin::delete_topic(client, topic)?;
                    format!("Deleted topic {}.", plain(topic))
                } else {
                    format!("Topic {} does not exist.", plain(topic))
                };
                let name = topic.to_string();
                Ok((text, Deletion { deleted, name }))
            })
        }
        Command::Copy(args) => copy::run(client, args, options),
        Command::DeleteRecords(args) => delete_records::run(client, args, options),
    }
}

/// Returns false if the topic does not exist and `if_exists` allows that.
fn is_deletable(client: &mut Client, topic: &Str, if_exists: bool) -> Result<bool, Failure> {
    match client.find_topic(topic)? {
        Some(found) => reject_internal(&found, "deleting it").map(|()| true),
        None if if_exists => Ok(false),
        None => Err(Failure::failed(format_args!(
            "topic {} does not exist. See `trialog topic list`.",
            plain(topic)
        ))),
    }
}

fn already_exists(topic: &Str) -> Failure {
    Failure::failed(format_args!(
        "topic {} already exists. Change it with `trialog topic alter`, or pass --if-not-exists.",
        plain(topic)
    ))
}

/// Returns whether the topic is new.
fn create(client: &mut Client, name: &Str, args: &Create) -> Result<bool, Failure> {
    let configs = args.config.iter().map(|config| CreatableTopicConfig {
        name: config.name().to_owned().into(),
        value: Some(config.value().to_owned().into()),
        ..Default::default()
    });
    let topic = CreatableTopic {
        name: name.clone(),
        num_partitions: args.partitions.unwrap_or(-1),
        replication_factor: args.replication_factor.unwrap_or(-1),
        configs: configs.collect(),
        ..Default::default()
    };
    match admin::create_topic(client, topic)? {
        false if !args.if_not_exists => Err(already_exists(name)),
        is_new => Ok(is_new),
    }
}

fn alter(client: &mut Client, args: &Alter) -> Result<(), Failure> {
    let topic = &args.topic;
    let found = client.topic(topic)?;
    let current = found.partitions.len() as i32;
    let requested = args.partitions.unwrap_or(current);
    if requested > current {
        reject_internal(&found, "adding partitions")?;
    }
    if requested < current {
        return Err(Failure::failed(format_args!(
            "topic {} has {current} partitions, and partitions cannot be removed.",
            plain(topic)
        )));
    }
    let mut changes: Configs = args
        .config
        .iter()
        .map(|config| (config.name().to_owned(), Some(config.value().to_owned())))
        .collect();
    for name in &args.delete_config {
        // Brokers accept the deletion of a misspelled property.
        if !admin::topic_configs(client, topic, true)?.contains_key(name) {
            return Err(Failure::failed(format_args!(
                "{} is not a topic property.",
                plain(name)
            )));
        }
        if let Some(Some(_)) = changes.insert(name.clone(), None) {
            return Err(Failure::usage(format_args!(
                "{} is both set and deleted.",
                plain(name)
            )));
        }
    }
    // Properties first: they are the more likely to be rejected, and new partitions cannot be undone.
    if !changes.is_empty() {
        admin::alter_configs(client, topic, &changes)?;
    }
    if requested > current {
        admin::add_partitions(client, topic, requested)?;
    }
    Ok(())
}

/// Brokers allow these changes. A coordinator finds its records by a hash modulo the partition count, so that count must not change.
pub(super) fn reject_internal(topic: &MetadataResponseTopic, change: &str) -> Result<(), Failure> {
    if !topic.is_internal {
        return Ok(());
    }
    Err(Failure::failed(format_args!(
        "topic {} is internal: {change} would lose the state of groups or transactions, such as committed offsets.",
        plain(topic.name.as_deref().unwrap_or_default())
    )))
}

/// The imports that the broker enforces. A user who may describe only topics sees none.
fn import_sources(client: &mut Client) -> imports::Sources {
    let mut sources = imports::read(client).unwrap_or_default();
    sources.retain(|_, source| source.is_some());
    sources
}

/// The usual advice for a missing topic is to create it, but a marked one would reject writes.
fn require_topic(client: &mut Client, name: &Str) -> Result<(), Failure> {
    if client.find_topic(name)?.is_some() {
        return Ok(());
    }
    let Some(source) = import_sources(client).remove(name.as_str()) else {
        return client.topic(name).map(drop).map_err(Failure::from);
    };
    let import = Import {
        topic: name.to_string(),
        source,
        exists: false,
    };
    Err(Failure::failed(plain(&format!(
        "topic {name} does not exist, but an import has marked its name, so a new one would reject writes. {}",
        import.note().advice()
    ))))
}

fn describe(
    client: &mut Client,
    name: &Str,
    all_configs: bool,
    sources: &imports::Sources,
) -> Result<Description, Failure> {
    let topic = client.topic(name)?;
    let keys = partitions_of(&topic);
    let starts = offsets::list_available(client, &keys, EARLIEST);
    let ends = offsets::list_available(client, &keys, LATEST);
    let partitions = topic
        .partitions
        .into_iter()
        .zip(&keys)
        .map(|(partition, key)| Partition {
            partition: key.index,
            leader: (partition.leader_id >= 0).then_some(partition.leader_id),
            replicas: partition.replica_nodes,
            isr: partition.isr_nodes,
            start_offset: starts.get(key).copied(),
            end_offset: ends.get(key).copied(),
        });
    Ok(Description {
        name: name.to_string(),
        id: topic.topic_id.to_string(),
        import: sources.get(name.as_str()).map(|source| Import {
            topic: name.to_string(),
            source: source.clone(),
            exists: true,
        }),
        configs: admin::topic_configs(client, name, all_configs)?,
        partitions: partitions.collect(),
    })
}

impl Summary {
    fn of(topic: &MetadataResponseTopic) -> Summary {
        Summary {
            name: topic.name.as_deref().unwrap_or_default().to_owned(),
            partitions: topic.partitions.len(),
            replication_factor: topic
                .partitions
                .first()
                .map_or(0, |partition| partition.replica_nodes.len()),
        }
    }

    fn row(&self) -> [String; 3] {
        [
            self.name.clone(),
            self.partitions.to_string(),
            self.replication_factor.to_string(),
        ]
    }

    fn sentence(&self, verb: &str) -> String {
        format!(
            "{verb} topic {}: {}, replication factor {}.",
            plain(&self.name),
            counted(self.partitions, "partition"),
            self.replication_factor
        )
    }
}

impl Description {
    fn text(&self) -> String {
        let mut text = format!("Topic: {}\nId: {}\n", plain(&self.name), self.id);
        for (name, value) in &self.configs {
            text += &format!(
                "  {}={}\n",
                plain(name),
                plain(value.as_deref().unwrap_or_default())
            );
        }
        if let Some(note) = self.import.as_ref().map(Import::note) {
            text += &format!("\n{}\n  {}\n", plain(&note.what), plain(&note.advice()));
        }
        let rows = self.partitions.iter().map(|row| {
            [
                row.partition.to_string(),
                or_dash(row.leader),
                joined(&row.replicas),
                joined(&row.isr),
                or_dash(row.start_offset),
                or_dash(row.end_offset),
            ]
        });
        text + "\n"
            + &table(
                ["partition", "leader", "replicas", "ISR", "start", "end"],
                rows,
            )
    }
}
