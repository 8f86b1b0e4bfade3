//! `trialog topic delete-records`: raises the log start offsets of a topic's partitions.

use std::time::SystemTime;

use serde::Serialize;
use trialog_client::offsets::{self, Isolation, Position};
use trialog_client::{Client, Offsets, TopicPartition, deletion};
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{counted, plain, table};
use trialog_wire::wire::Str;

use super::topic::reject_internal;
use crate::options::{Options, name};

/// The arguments of `trialog topic delete-records`.
#[derive(clap::Args)]
pub struct Args {
    #[arg(value_parser = name)]
    topic: Str,
    /// The first record to keep: an offset, end (keep none), -N (keep the last N), +N (delete the first N), or a time such as @2026-01-01T00:00:00Z or @-24h.
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    before: Position,
    /// Only these partitions. Repeatable. Default: all.
    #[arg(short, long, value_delimiter = ',')]
    partition: Vec<i32>,
    /// Show the new start offsets, and delete nothing.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct Report {
    topic: String,
    dry_run: bool,
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    partition: i32,
    previous_start_offset: i64,
    start_offset: i64,
    end_offset: i64,
}

/// Deletes the records, and prints the old and new start offsets.
pub fn run(client: &mut Client, args: &Args, options: &Options) -> Result<(), Failure> {
    reject_internal(&client.topic(&args.topic)?, "deleting its records")?;
    let partitions = client.partitions(std::slice::from_ref(&args.topic), &args.partition)?;
    let mut resolve = |position| {
        offsets::resolve(
            client,
            &partitions,
            position,
            &Offsets::new(),
            Isolation::ReadUncommitted,
        )
    };
    let (previous, mut starts) = (resolve(Position::Start)?, resolve(args.before)?);
    let ends = resolve(Position::End)?;
    check_position(args, &previous, &ends)?;
    if !args.dry_run {
        starts = deletion::delete_records(client, &starts)?;
    }
    let row = |name: &TopicPartition| Partition {
        partition: name.index,
        previous_start_offset: previous[name],
        start_offset: starts[name],
        end_offset: ends[name],
    };
    let report = Report {
        topic: args.topic.to_string(),
        dry_run: args.dry_run,
        partitions: partitions.iter().map(row).collect(),
    };
    options.print(&report, Report::text)
}

/// Other commands clamp a position to the end of each partition. Here that would turn a mistake into the loss of all records.
fn check_position(args: &Args, starts: &Offsets, ends: &Offsets) -> Result<(), Failure> {
    let beyond_end = match args.before {
        Position::Offset(_) if args.partition.is_empty() && ends.len() > 1 => {
            return Err(Failure::usage(
                "each partition has its own offsets, so an offset needs --partition.",
            ));
        }
        Position::Time(ms) if ms > offsets::epoch_ms(SystemTime::now()) => {
            return Err(Failure::usage(
                "that time is in the future; one without a zone is UTC. To delete all records, pass --before end.",
            ));
        }
        Position::Offset(offset) => ends.iter().find(|(_, end)| offset > **end),
        Position::Ahead(count) => ends
            .iter()
            .find(|(key, end)| count > end.saturating_sub(starts[*key])),
        Position::Start | Position::End | Position::BeforeEnd(_) | Position::Time(_) => None,
    };
    match beyond_end {
        None => Ok(()),
        Some((partition, end)) => Err(Failure::failed(format_args!(
            "nothing was deleted: {} ends at offset {end}. To delete all its records, pass --before end.",
            plain(&partition.to_string())
        ))),
    }
}

impl Report {
    fn text(&self) -> String {
        let rows = self.partitions.iter().map(|row| {
            [
                row.partition.to_string(),
                row.previous_start_offset.to_string(),
                row.start_offset.to_string(),
                row.end_offset.to_string(),
            ]
        });
        let changed = self
            .partitions
            .iter()
            .filter(|row| row.start_offset > row.previous_start_offset);
        let verb = if self.dry_run {
            "Would delete"
        } else {
            "Deleted"
        };
        let summary = match changed.count() {
            0 => "No record is before that position.".to_owned(),
            count => format!(
                "{verb} records in {} of {}.",
                counted(count, "partition"),
                plain(&self.topic)
            ),
        };
        table(["partition", "old start", "new start", "end"], rows) + "\n\n" + &summary
    }
}
