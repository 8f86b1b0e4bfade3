//! `trialog cluster features`: shows, raises and lowers the feature levels.

use std::collections::BTreeSet;

use serde::Serialize;
use trialog_client::features::{self, Direction, Features, Levels};
use trialog_metadata::features::{METADATA_VERSION, METADATA_VERSION_MIN};
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{plain, table};
use trialog_wire::wire::Str;

use crate::options::{Options, name};

/// Kafka's names for the levels of `metadata.version`, from [`METADATA_VERSION_MIN`] on.
const RELEASES: [&str; 27] = [
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2",
    "3.7-IV0", "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0",
    "4.0-IV1", "4.0-IV2", "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0",
    "4.4-IV0", "4.4-IV1", "4.4-IV2",
];

/// The arguments of `trialog cluster features`.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Raise feature levels. Nodes that lack a level can no longer join, and most levels of metadata.version cannot be lowered again.
    Upgrade(Update),
    /// Lower feature levels. Level 0 turns a feature off. The controller rejects a downgrade that would lose metadata.
    Downgrade(Update),
}

#[derive(clap::Args)]
struct Update {
    /// A feature and its new level, such as transaction.version=2. metadata.version also takes a release, such as 4.1 or 4.1-IV1. Repeatable.
    #[arg(long, required = true, value_name = "NAME=LEVEL", value_parser = feature_level)]
    feature: Vec<(Str, i16)>,
    /// Let the controller check the change, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct Feature {
    name: String,
    level: i16,
    /// The range of the broker that responded.
    supported_min: i16,
    supported_max: i16,
}

#[derive(Serialize)]
struct Report {
    dry_run: bool,
    features: Vec<Change>,
}

#[derive(Serialize)]
struct Change {
    name: String,
    previous_level: i16,
    level: i16,
}

/// Runs `trialog cluster features`.
pub fn run(args: &Args, options: &Options) -> Result<(), Failure> {
    match &args.command {
        None => show(options),
        Some(Command::Upgrade(args)) => update(args, Direction::Upgrade, options),
        Some(Command::Downgrade(args)) => update(args, Direction::Downgrade, options),
    }
}

fn show(options: &Options) -> Result<(), Failure> {
    let current = options.connect()?.retry(features::describe)?;
    let features = Vec::from_iter(names(&current).into_iter().map(|name| {
        let (supported_min, supported_max) =
            current.supported.get(name).copied().unwrap_or_default();
        Feature {
            name: name.to_string(),
            level: current.level(name),
            supported_min,
            supported_max,
        }
    }));
    options.print(&features, |features| {
        let rows = features.iter().map(|feature| {
            let text = |level| level_text(&feature.name, level);
            let range = format!(
                "{} to {}",
                text(feature.supported_min),
                text(feature.supported_max)
            );
            [feature.name.clone(), text(feature.level), range]
        });
        table(["feature", "level", "supported"], rows)
    })
}

fn update(args: &Update, direction: Direction, options: &Options) -> Result<(), Failure> {
    let levels = Levels::from_iter(args.feature.iter().cloned());
    if levels.len() < args.feature.len() {
        return Err(Failure::usage("a feature is given twice."));
    }
    let client = &mut options.connect()?;
    let current = client.retry(features::describe)?;
    let mut changes = Vec::new();
    for (name, &level) in &levels {
        // Controllers accept level 0 for a misspelled feature.
        if !names(&current).contains(name) {
            return Err(Failure::failed(format_args!(
                "the cluster has no feature {}. See `trialog cluster features`.",
                plain(name)
            )));
        }
        let previous_level = current.level(name);
        let (is_opposite, opposite) = match direction {
            Direction::Upgrade => (level < previous_level, "downgrade"),
            Direction::Downgrade => (level > previous_level, "upgrade"),
        };
        if is_opposite {
            return Err(Failure::failed(format_args!(
                "{} is at level {previous_level}, so level {level} needs `trialog cluster features {opposite}`.",
                plain(name)
            )));
        }
        changes.push(Change {
            name: name.to_string(),
            previous_level,
            level,
        });
    }
    features::update(client, &levels, direction, args.dry_run)?;
    let report = Report {
        dry_run: args.dry_run,
        features: changes,
    };
    options.print(&report, Report::text)
}

impl Report {
    fn text(&self) -> String {
        let verb = if self.dry_run {
            "Would change"
        } else {
            "Changed"
        };
        let lines = self.features.iter().map(|change| {
            let [from, to] =
                [change.previous_level, change.level].map(|level| level_text(&change.name, level));
            match from == to {
                true => format!("{} is already at level {to}.", plain(&change.name)),
                false => format!("{verb} {} from {from} to {to}.", plain(&change.name)),
            }
        });
        Vec::from_iter(lines).join("\n")
    }
}

fn names(features: &Features) -> BTreeSet<&Str> {
    features
        .supported
        .keys()
        .chain(features.finalized.keys())
        .collect()
}

fn releases() -> impl Iterator<Item = (i16, &'static str)> {
    (METADATA_VERSION_MIN..).zip(RELEASES)
}

/// `2`, or `27 (4.1-IV1)` for `metadata.version`.
fn level_text(feature: &str, level: i16) -> String {
    match releases().find(|(known, _)| feature == METADATA_VERSION && *known == level) {
        Some((_, release)) => format!("{level} ({release})"),
        None => level.to_string(),
    }
}

/// A release without `-IV` stands for its last level.
fn feature_level(text: &str) -> Result<(Str, i16), String> {
    let (feature, level) = text.split_once('=').ok_or("expected NAME=LEVEL")?;
    let matching = releases().filter(|(_, release)| {
        feature == METADATA_VERSION
            && (*release == level || release.split('-').next() == Some(level))
    });
    let number = level.parse().ok().filter(|number| *number >= 0);
    let level = number.or(matching.last().map(|(level, _)| level));
    let level =
        level.ok_or("expected a level such as 2, or for metadata.version a release such as 4.1")?;
    Ok((name(feature)?, level))
}

#[cfg(test)]
mod tests {
    use trialog_metadata::features::{DIRECTORIES_FROM, METADATA_VERSION_MAX};

    use super::*;

    #[test]
    fn every_metadata_version_has_a_release_name() {
        assert_eq!(
            releases().last().map(|(level, _)| level),
            Some(METADATA_VERSION_MAX)
        );
        let level = |text| feature_level(text).ok().map(|(_, level)| level);
        assert_eq!(level("metadata.version=3.7-IV2"), Some(DIRECTORIES_FROM));
        assert_eq!(level("metadata.version=4.0"), Some(25));
        assert_eq!(level("metadata.version=25"), Some(25));
        for invalid in [
            "group.version=4.0",
            "group.version=-1",
            "metadata.version=4.",
            "=1",
            "a",
        ] {
            assert_eq!(level(invalid), None, "{invalid}");
        }
    }
}
