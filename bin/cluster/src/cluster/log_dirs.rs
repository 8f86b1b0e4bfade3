//! `trialog cluster log-dirs`: shows the size and the free space of each log directory, and the replicas in it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use indicatif::DecimalBytes;
use serde::Serialize;
use trialog_client::{Client, Error, address, log_dirs, membership};
use trialog_extension::Report;
use trialog_extension::report::stray::StrayReport;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{or_dash, plain, table};
use trialog_wire::wire::describe_log_dirs_response::DescribeLogDirsResult;
use trialog_wire::wire::{ErrorCode, Str};

use crate::options::{Options, name};

/// The arguments of `trialog cluster log-dirs`.
#[derive(clap::Args)]
pub struct Args {
    /// Only these brokers. Repeatable.
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    broker: Vec<i32>,
    /// Count and list only the replicas of these topics. Repeatable.
    #[arg(short, long, value_parser = name, value_delimiter = ',')]
    topic: Vec<Str>,
    /// List every replica, the largest first.
    #[arg(long)]
    replicas: bool,
}

#[derive(Serialize)]
struct LogDir {
    broker: i32,
    path: String,
    state: &'static str,
    /// The sum of `replicas`.
    bytes: u64,
    /// Of the stray and set-aside logs, if the broker reports them.
    stray_bytes: Option<u64>,
    /// Of the file system, if the broker reports them.
    usable_bytes: Option<u64>,
    total_bytes: Option<u64>,
    replicas: Vec<Replica>,
}

#[derive(Serialize)]
struct Replica {
    topic: String,
    partition: i32,
    bytes: u64,
    offset_lag: i64,
    /// The destination of a move between log directories.
    is_future: bool,
}

/// Prints the directories of the brokers that respond. Fails afterwards if one does not.
pub fn run(args: &Args, options: &Options) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    let partitions = client.partitions(&args.topic, &[])?;
    let partitions = (!args.topic.is_empty()).then_some(&partitions[..]);
    let (mut dirs, mut failures) = (Vec::new(), Vec::new());
    for (id, address) in brokers(client, &args.broker)? {
        // No retries: the other brokers matter most while one is down.
        let described = client.retry(|client| {
            log_dirs::describe(client, &address, partitions).map_err(|error| Error {
                is_retriable: false,
                ..error
            })
        });
        match described {
            Ok(results) => {
                let response = client.call(&address, &StrayReport::request(id)).ok();
                let strays = response.as_ref().and_then(StrayReport::read);
                dirs.extend(
                    results
                        .iter()
                        .map(|dir| LogDir::new(id, dir, strays.as_ref())),
                );
            }
            Err(error) => failures.push(format!("broker {id} is not shown: {}", error.message)),
        }
    }
    dirs.sort_by(|a, b| (a.broker, &a.path).cmp(&(b.broker, &b.path)));
    options.print(&dirs, |dirs| {
        match args.replicas || !args.topic.is_empty() {
            true => directory_table(dirs) + "\n\n" + &replica_table(dirs),
            false => directory_table(dirs),
        }
    })?;
    match failures.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(format_args!(
            "{}. See `trialog status`.",
            plain(&failures.join("; "))
        ))),
    }
}

/// The addresses of the `selected` brokers, or of all. A fenced broker may still describe its directories.
pub fn brokers(client: &mut Client, selected: &[i32]) -> Result<BTreeMap<i32, String>, Failure> {
    let registered = client.retry(membership::registered_brokers)?.into_iter();
    let mut brokers = BTreeMap::from_iter(
        registered.map(|broker| (broker.broker_id, address(&broker.host, broker.port))),
    );
    if let Some(id) = selected.iter().find(|id| !brokers.contains_key(id)) {
        return Err(Failure::failed(format_args!(
            "broker {id} is not registered. `trialog status` lists the brokers."
        )));
    }
    brokers.retain(|id, _| selected.is_empty() || selected.contains(id));
    Ok(brokers)
}

/// One word for the condition of a directory.
pub fn state(dir: &DescribeLogDirsResult) -> &'static str {
    match dir.error_code {
        ErrorCode::NONE if dir.usable_bytes == 0 => "full",
        ErrorCode::NONE if dir.is_cordoned => "cordoned",
        ErrorCode::NONE => "online",
        ErrorCode::REQUEST_TIMED_OUT => "stalled",
        _ => "offline",
    }
}

impl LogDir {
    fn new(broker: i32, dir: &DescribeLogDirsResult, strays: Option<&StrayReport>) -> LogDir {
        let mut replicas = Vec::new();
        for topic in &dir.topics {
            replicas.extend(topic.partitions.iter().map(|log| Replica {
                topic: topic.name.to_string(),
                partition: log.partition_index,
                bytes: u64::try_from(log.partition_size).unwrap_or(0),
                offset_lag: log.offset_lag,
                is_future: log.is_future_key,
            }));
        }
        replicas.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        LogDir {
            broker,
            path: dir.log_dir.to_string(),
            state: state(dir),
            bytes: replicas
                .iter()
                .map(|replica| replica.bytes)
                .fold(0, u64::saturating_add),
            stray_bytes: strays.map(|report| {
                let totals = report
                    .totals
                    .iter()
                    .filter(|total| total.log_dir == *dir.log_dir);
                totals.map(|total| total.bytes).fold(0, u64::saturating_add)
            }),
            usable_bytes: u64::try_from(dir.usable_bytes).ok(),
            total_bytes: u64::try_from(dir.total_bytes).ok(),
            replicas,
        }
    }
}

fn directory_table(dirs: &[LogDir]) -> String {
    let rows = dirs.iter().map(|dir| {
        [
            dir.broker.to_string(),
            dir.path.clone(),
            dir.state.to_owned(),
            dir.replicas.len().to_string(),
            DecimalBytes(dir.bytes).to_string(),
            or_dash(dir.usable_bytes.map(DecimalBytes)),
            or_dash(dir.total_bytes.map(DecimalBytes)),
            or_dash(dir.stray_bytes.map(DecimalBytes)),
        ]
    });
    table(
        [
            "broker",
            "directory",
            "state",
            "replicas",
            "size",
            "free",
            "capacity",
            "strays",
        ],
        rows,
    )
}

fn replica_table(dirs: &[LogDir]) -> String {
    let replicas = dirs
        .iter()
        .flat_map(|dir| dir.replicas.iter().map(move |replica| (dir, replica)));
    let mut replicas = Vec::from_iter(replicas);
    replicas.sort_by_key(|(_, replica)| Reverse(replica.bytes));
    let rows = replicas.into_iter().map(|(dir, replica)| {
        [
            format!("{}-{}", replica.topic, replica.partition),
            dir.broker.to_string(),
            dir.path.clone(),
            DecimalBytes(replica.bytes).to_string(),
            if replica.is_future { "moving here" } else { "" }.to_owned(),
        ]
    });
    table(["partition", "broker", "directory", "size", ""], rows)
}
