//! `trialog cluster move-replica`: moves replicas to another log directory of their broker, and waits for the end.

use std::path::Path;
use std::time::{Duration, Instant};

use indicatif::DecimalBytes;
use serde_json::json;
use trialog_client::{Client, TopicPartition, log_dirs};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::plain;
use trialog_wire::wire::describe_log_dirs_response::DescribeLogDirsResult;
use trialog_wire::wire::{ErrorCode, Str};

use super::log_dirs::{brokers, state};
use super::plan::named;
use crate::options::{Options, name};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// The arguments of `trialog cluster move-replica`.
#[derive(clap::Args)]
pub struct Args {
    #[arg(value_parser = name)]
    topic: Str,
    /// Only these partitions. Repeatable. Default: all that the broker has.
    #[arg(short, long, value_delimiter = ',')]
    partition: Vec<i32>,
    /// The broker that has the replicas.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    broker: i32,
    /// The destination, as `trialog cluster log-dirs` shows it. A replica's current directory cancels its move.
    #[arg(long, value_name = "PATH")]
    log_dir: String,
    /// Start the moves, and do not wait for them.
    #[arg(long)]
    no_wait: bool,
}

/// Runs `trialog cluster move-replica`.
pub fn run(args: &Args, options: &Options) -> Result<(), Failure> {
    let (client, id) = (&mut options.connect()?, args.broker);
    let mut partitions = client.partitions(std::slice::from_ref(&args.topic), &args.partition)?;
    let address = brokers(client, &[id])?.remove(&id).unwrap_or_default();
    let dirs = client.retry(|client| log_dirs::describe(client, &address, Some(&partitions)))?;
    let path = destination(&dirs, args)?;
    let sizes = log_dirs::sizes(&dirs);
    let absent = Vec::from_iter(partitions.extract_if(.., |name| !sizes.contains_key(name)));
    if partitions.is_empty() || !(absent.is_empty() || args.partition.is_empty()) {
        return Err(Failure::failed(format_args!(
            "broker {id} has no online replica of {}. `trialog cluster reassign` moves a partition to other brokers.",
            plain(&named(&absent))
        )));
    }
    client.retry(|client| log_dirs::start_moves(client, &address, &partitions, &path))?;
    if !args.no_wait {
        wait(client, &address, &partitions, &path)?;
    }
    let result = json!({
        "topic": args.topic.as_str(),
        "partitions": Vec::from_iter(partitions.iter().map(|name| name.index)),
        "broker": id,
        "log_dir": path.as_str(),
        "waited": !args.no_wait,
    });
    let verb = if args.no_wait {
        "Started to move"
    } else {
        "Moved"
    };
    options.print(&result, |_| {
        plain(&format!(
            "{verb} {} to {path} on broker {id}.",
            named(&partitions)
        ))
    })
}

/// The broker's own spelling of `--log-dir`.
fn destination(dirs: &[DescribeLogDirsResult], args: &Args) -> Result<Str, Failure> {
    let (id, path) = (args.broker, &args.log_dir);
    let problem = match dirs
        .iter()
        .find(|dir| Path::new(dir.log_dir.as_str()) == Path::new(path))
    {
        Some(dir) if dir.error_code == ErrorCode::NONE => return Ok(dir.log_dir.clone()),
        Some(dir) => format!("log directory {path} on broker {id} is {}.", state(dir)),
        None => {
            let paths = Vec::from_iter(dirs.iter().map(|dir| dir.log_dir.as_str()));
            format!(
                "broker {id} has no log directory {path}. It has {}.",
                paths.join(", ")
            )
        }
    };
    Err(Failure::failed(plain(&problem)))
}

/// A move may take any time. It has failed if the broker shows no future replica for the client's timeout.
fn wait(
    client: &mut Client,
    address: &str,
    partitions: &[TopicPartition],
    path: &Str,
) -> Result<(), Failure> {
    let (mut active_at, mut printed_at) = (Instant::now(), Instant::now());
    loop {
        let dirs = client.retry(|client| log_dirs::describe(client, address, Some(partitions)))?;
        let (target, others): (Vec<_>, Vec<_>) =
            dirs.into_iter().partition(|dir| dir.log_dir == *path);
        let arrived = log_dirs::sizes(&target);
        let pending = Vec::from_iter(partitions.iter().filter(|name| !arrived.contains_key(name)));
        if pending.is_empty() {
            return Ok(());
        }
        let logs = target
            .iter()
            .flat_map(|dir| &dir.topics)
            .flat_map(|topic| &topic.partitions);
        let futures = logs.filter(|log| log.is_future_key);
        let copied = futures
            .map(|log| u64::try_from(log.partition_size).unwrap_or(0))
            .reduce(u64::saturating_add);
        if let Some(copied) = copied {
            active_at = Instant::now();
            if printed_at.elapsed() >= LINE_INTERVAL {
                printed_at = active_at;
                let total = log_dirs::sizes(&others)
                    .into_values()
                    .fold(0, u64::saturating_add);
                exit::say(format_args!(
                    "{} of {} copied.",
                    DecimalBytes(copied),
                    DecimalBytes(total)
                ));
            }
        } else if active_at.elapsed() >= client.timeout() {
            return Err(Failure::failed(plain(&format!(
                "the move of {} to {path} has failed, or another client has cancelled it. See the broker's log.",
                named(&pending)
            ))));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
