//! `trialog cluster wait`: waits until a restarted broker has caught up, so that the next one can be stopped.

use trialog_client::view::{self, Scope};
use trialog_client::{Client, Error, balance};
use trialog_terminal::exit::Failure;

use crate::options::Options;

/// The arguments of `trialog cluster wait`.
#[derive(clap::Args)]
pub struct Args {
    /// The id of the broker.
    #[arg(value_name = "ID", env = "KAFKA_NODE_ID", value_parser = clap::value_parser!(i32).range(0..))]
    broker: i32,
}

/// Fails if the broker is not in sync within `--timeout`.
pub fn run(args: &Args, options: &Options) -> Result<(), Failure> {
    let id = args.broker;
    options.connect()?.retry(|client| check(client, id))?;
    let result = serde_json::json!({ "broker": id, "in_sync": true });
    options.print(&result, |_| format!("Broker {id} is in sync."))
}

fn check(client: &mut Client, id: i32) -> Result<(), Error> {
    let metadata = client.metadata(None, false)?;
    if !metadata.brokers.iter().any(|broker| broker.node_id == id) {
        return Err(Error::retriable(format_args!("broker {id} is not running")));
    }
    // A partition without a leader may be waiting for a broker that restarts after this one.
    let mut behind = Vec::new();
    for topic in &metadata.topics {
        let lagging = topic
            .partitions
            .iter()
            .filter(|partition| partition.leader_id >= 0 && partition.replica_nodes.contains(&id))
            .filter(|partition| !partition.isr_nodes.contains(&id));
        behind.extend(lagging.map(|partition| (topic.topic_id, partition)));
    }
    // Self-healing may add replicas to a new broker for hours, and no commit depends on them yet.
    if !behind.is_empty()
        && let Ok(settings) = balance::of_cluster(client)
    {
        behind.retain(|(topic_id, partition)| {
            balance::target_of(&settings.state, *topic_id, partition) != Some(id)
        });
    }
    // The search for hidden replicas can be costly, so it comes last.
    let count = match behind.len() {
        0 => view::count_hidden(client, Scope::Broker(id))?.on(id).behind,
        visible => visible,
    };
    match count {
        0 => Ok(()),
        count => Err(Error::retriable(format_args!(
            "broker {id} is out of sync in {count} of its partitions"
        ))),
    }
}
