//! `trialog transaction`: lists transactions, and ends those that `trialog status` reports.

use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde_json::json;
use trialog_client::offsets::epoch_ms;
use trialog_client::transactions::{self, OPEN_STATES};
use trialog_client::{Client, TopicPartition, view};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{counted, joined, or_dash, plain, table};
use trialog_wire::wire::Str;
use trialog_wire::wire::describe_transactions_response::TransactionState;

use crate::options::{Options, name};

const STATE_TOPIC: Str = Str::from_static("__transaction_state");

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
    /// List the transactional ids and their transactions. `trialog status` finds the hanging ones, which no coordinator knows.
    List {
        /// Only transactions that have begun and are not complete.
        #[arg(long)]
        open: bool,
    },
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

#[derive(Serialize)]
struct Transaction {
    transactional_id: String,
    state: String,
    coordinator: i32,
    producer_id: i64,
    producer_epoch: i16,
    timeout_ms: i32,
    /// Set while the transaction is open.
    start_time_ms: Option<i64>,
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    topic: String,
    partition: i32,
}

/// Runs a `transaction` subcommand.
pub fn run(Args { command, options }: &Args) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    match command {
        Command::List { open } => {
            let states = if *open { &OPEN_STATES[..] } else { &[] };
            let listed = client.retry(|client| transactions::list(client, states))?;
            warn_of_offline_coordinators(client);
            warn_of_hidden_ids(client);
            let listed = Vec::from_iter(listed.into_values().map(Transaction::new));
            options.print(&listed, |listed| {
                let header = [
                    "transactional id",
                    "state",
                    "open for",
                    "timeout",
                    "producer id",
                    "coordinator",
                    "partitions",
                ];
                table(header, listed.iter().map(Transaction::row))
            })
        }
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

/// An empty list would otherwise look like proof that no transaction is open.
fn warn_of_hidden_ids(client: &mut Client) {
    let hidden = view::hidden_transactional_ids(client).unwrap_or_default();
    if !hidden.is_empty() {
        exit::say(format_args!(
            "the list may be incomplete: the user may not describe the transactional ids that match '{}'.",
            plain(&hidden.join("|"))
        ));
    }
}

/// No broker lists the ids of a partition that has no leader.
fn warn_of_offline_coordinators(client: &mut Client) {
    let partitions = client
        .find_topic(&STATE_TOPIC)
        .into_iter()
        .flatten()
        .flat_map(|topic| topic.partitions);
    let offline = partitions
        .filter(|partition| partition.leader_id < 0)
        .count();
    if offline > 0 {
        exit::say(format_args!(
            "the list may be incomplete: {STATE_TOPIC} has {} without a leader. See `trialog status`.",
            counted(offline, "partition")
        ));
    }
}

impl Transaction {
    fn new((coordinator, state): (i32, TransactionState)) -> Transaction {
        let is_open = OPEN_STATES.contains(&state.transaction_state.as_str());
        let partitions = state.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|&partition| Partition {
                topic: topic.topic.to_string(),
                partition,
            })
        });
        Transaction {
            transactional_id: state.transactional_id.to_string(),
            state: state.transaction_state.to_string(),
            coordinator,
            producer_id: state.producer_id,
            producer_epoch: state.producer_epoch,
            timeout_ms: state.transaction_timeout_ms,
            start_time_ms: Some(state.transaction_start_time_ms)
                .filter(|time| is_open && *time >= 0),
            partitions: partitions.collect(),
        }
    }

    fn row(&self) -> [String; 7] {
        let duration =
            |ms: i64| humantime::format_duration(Duration::from_millis(ms.max(0).unsigned_abs()));
        let age_ms = self
            .start_time_ms
            .map(|start| epoch_ms(SystemTime::now()).saturating_sub(start));
        let partitions = self
            .partitions
            .iter()
            .map(|name| format!("{}-{}", name.topic, name.partition));
        [
            self.transactional_id.clone(),
            self.state.clone(),
            or_dash(age_ms.map(|ms| duration(ms / 1000 * 1000))),
            duration(self.timeout_ms.into()).to_string(),
            self.producer_id.to_string(),
            self.coordinator.to_string(),
            joined(&Vec::from_iter(partitions)),
        ]
    }
}

fn offset(text: &str) -> Result<i64, &'static str> {
    trialog_client::offsets::parse_number(text).ok_or("expected an offset, without a sign")
}
