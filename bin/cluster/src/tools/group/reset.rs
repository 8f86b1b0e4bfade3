//! `trialog group reset`: sets the committed offsets of a group that has no members.

use serde::Serialize;
use trialog_client::groups::{self, Generation};
use trialog_client::offsets::{self, Isolation, Position};
use trialog_client::{Client, Offsets, TopicPartition, share_groups};
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{or_dash, plain, table};
use trialog_wire::wire::Str;

use super::{distinct, require_no_members};
use crate::options::{Options, name};

/// The arguments of `trialog group reset`.
#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("target").required(true))]
pub struct Args {
    // Only one: in `--topic a b`, the second topic would become a group.
    #[arg(value_parser = name)]
    group: Str,
    /// The new position: start, end, an offset, +N (after the committed offset), -N (before the end), or @TIME (@2026-01-01T12:00:00Z, @-15m, or @ and epoch milliseconds).
    #[arg(
        long,
        group = "target",
        value_name = "POSITION",
        allow_negative_numbers = true
    )]
    to: Option<Position>,
    /// Move each committed offset by N: back if N is negative.
    #[arg(
        long,
        group = "target",
        value_name = "N",
        allow_negative_numbers = true
    )]
    shift_by: Option<i64>,
    /// Reset these topics, or some partitions of one, as in orders:0,2. Repeatable. Default: all partitions for which the group has an offset.
    #[arg(short, long, value_parser = selection)]
    topic: Vec<Selection>,
    /// Reset only these partitions of the topics.
    #[arg(short, long, value_delimiter = ',', requires = "topic")]
    partition: Vec<i32>,
    /// Create the group as a share group, if it does not exist.
    #[arg(long)]
    share: bool,
    /// Show the new offsets without committing them.
    #[arg(long)]
    dry_run: bool,
}

/// The value of one `--topic`.
#[derive(Clone)]
struct Selection {
    topics: Vec<Str>,
    /// Empty if the value names no partitions.
    partitions: Vec<i32>,
}

#[derive(Serialize)]
struct Change {
    topic: String,
    partition: i32,
    old_offset: Option<i64>,
    new_offset: i64,
}

/// Commits the new offsets, and prints them.
pub fn run(client: &mut Client, args: &Args, options: &Options) -> Result<(), Failure> {
    let (group, mut is_share) = (&args.group, args.share);
    if let Some(description) = groups::describe(client, group)? {
        is_share |= description.group_type == share_groups::TYPE;
        if !args.dry_run {
            require_no_members(group, &description)?;
        }
    }
    let (old, new) = plan(client, args, is_share)?;
    match is_share {
        _ if args.dry_run => {}
        true => share_groups::reset(client, group, &new)?,
        false => groups::commit(client, &Generation::none(group), &new)?,
    }
    let changes = Vec::from_iter(new.iter().map(|(key, offset)| Change {
        topic: key.topic.to_string(),
        partition: key.index,
        old_offset: old.get(key).copied(),
        new_offset: *offset,
    }));
    options.print(&changes, |changes| text(changes, args))
}

/// The partitions of `--topic` and `--partition`. Empty without them.
fn selected_partitions(client: &mut Client, args: &Args) -> Result<Vec<TopicPartition>, Failure> {
    let mut selected = Vec::new();
    for Selection { topics, partitions } in &args.topic {
        let indexes = match (&partitions[..], &args.partition[..]) {
            (indexes, []) | ([], indexes) => indexes,
            _ => {
                return Err(Failure::usage(
                    "select partitions either with --partition or with --topic TOPIC:PARTITIONS.",
                ));
            }
        };
        selected.extend(client.partitions(topics, indexes)?);
    }
    Ok(distinct(selected.iter()))
}

/// The group's offsets before and after the reset.
fn plan(client: &mut Client, args: &Args, is_share: bool) -> Result<(Offsets, Offsets), Failure> {
    let (group, selected) = (&args.group, selected_partitions(client, args)?);
    let old = match is_share {
        true => share_groups::offsets(client, group)?.0,
        false => groups::committed(client, group, false)?,
    };
    let partitions = match args.topic.is_empty() {
        true => distinct(old.keys()),
        false => selected,
    };
    if partitions.is_empty() {
        return Err(Failure::failed(format_args!(
            "group {} has no committed offsets. To create some, pass --topic.",
            plain(group)
        )));
    }
    let position = args.to.or(args.shift_by.map(Position::Ahead));
    let position = position.expect("clap requires --to or --shift-by");
    if let Position::Ahead(count) = position
        && let Some(partition) = partitions.iter().find(|key| !old.contains_key(key))
    {
        return Err(Failure::failed(plain(&format!(
            "{count:+} counts from the committed offset, and group {group} has none for {partition}. Pass an absolute position, or select other partitions with --partition."
        ))));
    }
    let new = offsets::resolve(
        client,
        &partitions,
        position,
        &old,
        Isolation::ReadUncommitted,
    )?;
    Ok((old, new))
}

fn text(changes: &[Change], args: &Args) -> String {
    let rows = changes.iter().map(|change| {
        [
            change.topic.clone(),
            change.partition.to_string(),
            or_dash(change.old_offset),
            change.new_offset.to_string(),
        ]
    });
    let offsets = table(["topic", "partition", "old", "new"], rows);
    match args.dry_run {
        true => format!("{offsets}\n\nDry run: nothing was changed."),
        false => format!("{offsets}\n\nCommitted the new offsets."),
    }
}

/// Parses `a,b` or `a:0,1`. No topic has a comma or a colon in its name.
fn selection(text: &str) -> Result<Selection, String> {
    let (topics, partitions) = match text.split_once(':') {
        Some((topics, list)) => (topics, list.split(',').map(str::parse::<i32>).collect()),
        None => (text, Ok(Vec::new())),
    };
    Ok(Selection {
        topics: topics.split(',').map(name).collect::<Result<_, _>>()?,
        partitions: partitions.map_err(|_| {
            "expected partition numbers after the colon, as in orders:0,2. Repeat --topic for another topic"
        })?,
    })
}
