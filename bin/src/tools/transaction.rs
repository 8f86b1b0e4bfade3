//! `trialog transaction`: ends the transactions that `trialog status` reports.

use serde_json::json;
use trialog_core::wire::Str;

use super::options::{Options, name};
use crate::client::{TopicPartition, transactions};
use crate::exit::Failure;
use crate::output::plain;

/// The arguments of `trialog transaction`.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Abort the open transaction of a transactional id in all its partitions. Its producer fails, and must restart.
    Fence {
        #[arg(value_parser = name)]
        transactional_id: Str,
    },
    /// Abort a hanging transaction in one partition. Use it only if no coordinator knows the transaction, or a commit becomes partial.
    Abort {
        #[arg(value_parser = name)]
        topic: Str,
        /// The partition of the topic.
        #[arg(short, long)]
        partition: i32,
        /// The offset of the transaction's first record.
        #[arg(long, value_name = "OFFSET", value_parser = offset)]
        start_offset: i64,
    },
}

/// Runs a `transaction` subcommand.
pub fn run(Args { command, options }: &Args) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    match command {
        Command::Fence { transactional_id } => {
            transactions::fence(client, transactional_id)?;
            options.print(&json!({ "fenced": transactional_id.as_str() }), |_| {
                format!("Fenced the producer of {}.", plain(transactional_id))
            })
        }
        Command::Abort {
            topic,
            partition,
            start_offset,
        } => {
            client.topic(topic)?;
            let partition = TopicPartition::new(topic, *partition);
            transactions::abort_in_partition(client, &partition, *start_offset)?;
            let aborted = json!({ "topic": topic.as_str(), "partition": partition.index, "start_offset": start_offset });
            options.print(&json!({ "aborted": aborted }), |_| {
                plain(&format!(
                    "Aborted the transaction at offset {start_offset} of {partition}."
                ))
            })
        }
    }
}

fn offset(text: &str) -> Result<i64, &'static str> {
    crate::client::offsets::parse_number(text).ok_or("expected an offset, without a sign")
}
