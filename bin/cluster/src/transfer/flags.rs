//! The flags that several of these commands have.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_client::properties::Override;
use trialog_controller::check_topic_name;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::plain;
use trialog_transfer::{Pattern, Placement, Selection};

use crate::options;

/// The common options without those of a cluster, because some commands only use a backup.
#[derive(clap::Args)]
#[command(next_help_heading = "Common options")]
pub struct Common {
    /// How long to retry an operation, for example during a leader change.
    #[arg(long, global = true, value_name = "DURATION", default_value = "30s", value_parser = options::timeout)]
    pub timeout: Duration,
    /// Print JSON. A command that runs until it is stopped prints one event a line.
    #[arg(long, global = true)]
    pub json: bool,
}

#[derive(clap::Args)]
pub struct GroupFlags {
    /// Copy only the offsets of the groups whose entire id matches this regular expression.
    /// Repeatable. Default: all groups.
    #[arg(long, value_name = "PATTERN")]
    groups: Vec<Pattern>,
    /// Leave out the groups that match. Repeatable.
    #[arg(long, value_name = "PATTERN")]
    exclude_groups: Vec<Pattern>,
}

#[derive(clap::Args)]
pub struct PlacementFlags {
    /// Replicas of each new partition. Default: as in the original topic, or the cluster's default
    /// if that is more, but at most the number of brokers.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Set a property of the topics, such as min.insync.replicas=2. It replaces the original one.
    /// Repeatable.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<Override>,
}

impl GroupFlags {
    pub fn selection(&self) -> Selection {
        selection(&self.groups, &self.exclude_groups)
    }
}

impl PlacementFlags {
    pub fn placement(&self) -> Result<Placement, Failure> {
        let placement = Placement {
            replication_factor: self.replication_factor,
            properties: by_name("--set", &self.set)?,
        };
        placement
            .check()
            .map_err(|error| Failure::usage(format_args!("--set {}.", plain(&error.message))))?;
        Ok(placement)
    }
}

pub fn selection(include: &[Pattern], exclude: &[Pattern]) -> Selection {
    Selection {
        include: include.to_vec(),
        exclude: exclude.to_vec(),
    }
}

/// The values of a repeated `flag NAME=VALUE`.
pub fn by_name(flag: &str, pairs: &[Override]) -> Result<BTreeMap<String, String>, Failure> {
    let mut values = BTreeMap::new();
    for pair in pairs {
        let previous = values.insert(pair.name().to_owned(), pair.value().to_owned());
        if previous.is_some() {
            return Err(Failure::usage(format_args!(
                "{flag} {} is given twice. Remove one.",
                plain(pair.name())
            )));
        }
    }
    Ok(values)
}

pub fn topic_name(text: &str) -> Result<String, &'static str> {
    check_topic_name(text)
        .map(|()| text.to_owned())
        .map_err(|_| "expected the name of one topic: 1 to 249 of the characters a-z A-Z 0-9 . _ -")
}
