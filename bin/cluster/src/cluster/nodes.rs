//! Adds and removes the voters of the metadata quorum (KIP-853), and unregisters nodes. It rejects a change that would lose the quorum or a replica.

use serde_json::json;
use trialog_client::Endpoint;
use trialog_client::membership::SILENT_MS;
use trialog_client::membership::{self, Quorum};
use trialog_client::view::{self, Scope};
use trialog_client::{Client, Error, TopicPartition, address, reassignments};
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{counted, joined, plain};
use trialog_wire::wire::ApiKey;
use trialog_wire::wire::add_raft_voter_request::Listener;
use trialog_wire::wire::describe_quorum_response::ReplicaState;

use super::balance;
use super::plan::named;
use crate::options::Options;
use crate::stopped_brokers::has_only_unstarted;

/// A node of the cluster.
#[derive(clap::Args)]
pub struct Node {
    /// Its node.id.
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    id: i32,
}

/// The arguments of `trialog cluster add-controller`.
#[derive(clap::Args)]
pub struct AddController {
    #[command(flatten)]
    node: Node,
    /// Where the other nodes reach its controller listener. Repeatable. Default: what it has registered with the active controller.
    #[arg(long, value_name = "NAME://HOST:PORT", value_parser = listener)]
    endpoint: Vec<Listener>,
}

/// Runs `trialog cluster add-controller`. Succeeds if the node already is a voter.
pub fn add_controller(args: &AddController, options: &Options) -> Result<(), Failure> {
    let (client, id) = (&mut options.connect()?, args.node.id);
    let Some((observer, endpoints)) = client.retry(|client| candidate(client, args))? else {
        return report(client, options, false, &format!("Node {id} already votes."));
    };
    membership::add_voter(client, &observer, endpoints)?;
    report(client, options, true, &format!("Added controller {id}."))
}

/// Runs `trialog cluster remove-controller`.
pub fn remove_controller(&Node { id }: &Node, options: &Options) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    let voter = client.retry(|client| removable(&dynamic_quorum(client)?, id))?;
    membership::remove_voter(client, &voter)?;
    report(client, options, true, &format!("Removed controller {id}."))
}

/// Runs `trialog cluster upgrade-quorum`. Succeeds if the quorum already is dynamic.
pub fn upgrade_quorum(options: &Options) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    let is_static = client.retry(membership::quorum)?.is_static();
    if is_static {
        membership::upgrade_quorum(client)?;
    }
    report(client, options, is_static, "The quorum is dynamic.")
}

/// Runs `trialog cluster unregister`.
pub fn unregister(&Node { id }: &Node, options: &Options) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    let replicas = replicas_on(client, id)?;
    if !replicas.is_empty() && !has_only_unstarted(client, id, replicas.len()) {
        return Err(Failure::failed(format_args!(
            "broker {id} still has {}: {}. Run `trialog cluster drain {id}` first. Name all brokers that are gone for good there, and add --lower-replication-factor if too few remain.",
            counted(replicas.len(), "replica"),
            plain(&named(&replicas))
        )));
    }
    client.retry(|client| require_stopped(client, id))?;
    let is_voter = client.retry(membership::quorum)?.voter(id).is_some();
    let broker = membership::unregister_broker(client, id)?;
    balance::end_exclusion(client, id);
    let controller = !is_voter && membership::unregister_controller(client, id)?;
    let hint = match is_voter {
        true => format!(" It is still a voter: see `trialog cluster remove-controller {id}`."),
        false => String::new(),
    };
    if !broker && !controller {
        return Err(Failure::failed(format_args!(
            "broker {id} is not registered.{hint}"
        )));
    }
    let dropped = await_dropped(client, id, &replicas)?;
    let mut result = json!({ "id": id, "broker": broker, "controller": controller });
    if !replicas.is_empty() {
        result["dropped_replicas"] = replicas.len().into();
    }
    options.print(&json!({ "unregistered": result }), |_| {
        format!("Unregistered node {id}.{dropped}{hint}")
    })
}

/// Confirms that the controller has dropped the unstarted `replicas` of a broker, and returns the
/// sentence that says so. A controller of Kafka or of an earlier release drops none.
fn await_dropped(
    client: &mut Client,
    id: i32,
    replicas: &[TopicPartition],
) -> Result<String, Failure> {
    if replicas.is_empty() {
        return Ok(String::new());
    }
    let is_gone = |assignments: &reassignments::Assignments| {
        let mut partitions = assignments.values();
        partitions.all(|partition| !partition.replica_nodes.contains(&id))
    };
    reassignments::await_assignments(client, &is_gone);
    if !is_gone(&client.retry(reassignments::assignments)?) {
        return Err(Failure::failed(format_args!(
            "broker {id} is unregistered, but the active controller has kept replicas on it. Run `trialog cluster drain {id}`."
        )));
    }
    Ok(format!(
        " Dropped {} that had never been in sync: {}.",
        counted(replicas.len(), "replica"),
        plain(&named(replicas))
    ))
}

/// The partitions that have a replica on a broker. Fails if ACLs hide one.
pub fn replicas_on(client: &mut Client, id: i32) -> Result<Vec<TopicPartition>, Error> {
    view::require_complete(client, Scope::Broker(id))?;
    let mut assignments = client.retry(reassignments::assignments)?;
    assignments.retain(|_, partition| partition.replica_nodes.contains(&id));
    Ok(assignments.into_keys().collect())
}

fn dynamic_quorum(client: &mut Client) -> Result<Quorum, Error> {
    let quorum = membership::quorum(client)?;
    match quorum.is_static() {
        true => Err(Error::fatal(
            "the quorum is static, so its voters cannot change. Run `trialog cluster upgrade-quorum` first",
        )),
        false => Ok(quorum),
    }
}

/// The observer to add, with its endpoints. Returns `None` if the node already votes.
fn candidate(
    client: &mut Client,
    args: &AddController,
) -> Result<Option<(ReplicaState, Vec<Listener>)>, Error> {
    let (quorum, id) = (dynamic_quorum(client)?, args.node.id);
    // After a disk replacement, the leader lists the node once for each directory id.
    let replicas = quorum.observers.iter().chain(&quorum.voters);
    let replicas = replicas.filter(|replica| replica.replica_id == id);
    let Some(newest) = replicas.max_by_key(|replica| replica.last_fetch_timestamp) else {
        return Err(Error::retriable(format_args!(
            "node {id} does not fetch the metadata log. Start it with the controller role and controller.quorum.bootstrap.servers"
        )));
    };
    if let Some(voter) = quorum.voter(id) {
        return match voter.replica_directory_id == newest.replica_directory_id {
            true => Ok(None),
            false => Err(Error::fatal(format_args!(
                "node {id} is still a voter with its previous disk. Run `trialog cluster remove-controller {id}` first"
            ))),
        };
    }
    let mut endpoints = args.endpoint.clone();
    if endpoints.is_empty() {
        endpoints =
            membership::controller_endpoints(client, &quorum, id).map_err(|mut error| {
                error.message +=
                    ". If the controller listeners are closed to this client, pass --endpoint";
                error
            })?;
    }
    match endpoints.is_empty() {
        true => Err(Error::retriable(format_args!(
            "node {id} has not registered as a controller. Check its process.roles, or pass --endpoint"
        ))),
        false => Ok(Some((newest.clone(), endpoints))),
    }
}

/// Voter `id`, if the others can form a majority without it. The leader itself does not check that.
fn removable(quorum: &Quorum, id: i32) -> Result<ReplicaState, Error> {
    let Some(voter) = quorum.voter(id) else {
        let voters = joined(&voter_ids(quorum));
        return Err(Error::fatal(format_args!(
            "node {id} is not a voter. The voters are {voters}"
        )));
    };
    let others = Vec::from_iter(quorum.voters.iter().filter(|other| other.replica_id != id));
    if others.is_empty() {
        return Err(Error::fatal(format_args!("node {id} is the only voter")));
    }
    let leader = quorum.voter(quorum.leader);
    let now_ms = leader.map_or(i64::MAX, |leader| leader.last_fetch_timestamp);
    let silent = others
        .iter()
        .filter(|other| now_ms.saturating_sub(other.last_fetch_timestamp) >= SILENT_MS);
    let silent = Vec::from_iter(silent.map(|other| other.replica_id));
    if silent.len() * 2 >= others.len() {
        return Err(Error::retriable(format_args!(
            "the quorum would have no majority without node {id}. First start or remove the voters that are down: {}",
            joined(&silent)
        )));
    }
    Ok(voter.clone())
}

/// A running broker would register again. The controller fences a stopped one within its session timeout.
fn require_stopped(client: &mut Client, id: i32) -> Result<(), Error> {
    let mut brokers = membership::registered_brokers(client)?.into_iter();
    let Some(broker) = brokers.find(|broker| broker.broker_id == id && !broker.is_fenced) else {
        return Ok(());
    };
    let message = format!("broker {id} is running. Stop it first");
    match client.supports(&address(&broker.host, broker.port), ApiKey::Metadata) {
        Ok(_) => Err(Error::fatal(message)),
        Err(_) => Err(Error::retriable(message)),
    }
}

/// Prints `sentence` and the voters.
fn report(
    client: &mut Client,
    options: &Options,
    changed: bool,
    sentence: &str,
) -> Result<(), Failure> {
    let voters = voter_ids(&client.retry(membership::quorum)?);
    options.print(&json!({ "changed": changed, "voters": voters }), |_| {
        format!("{sentence} Voters: {}.", joined(&voters))
    })
}

fn voter_ids(quorum: &Quorum) -> Vec<i32> {
    let mut ids = Vec::from_iter(quorum.voters.iter().map(|voter| voter.replica_id));
    ids.sort_unstable();
    ids
}

fn listener(text: &str) -> Result<Listener, &'static str> {
    const EXPECTED: &str = "expected NAME://HOST:PORT, such as CONTROLLER://node2:9093";
    let (name, address) = text.split_once("://").ok_or(EXPECTED)?;
    match address.parse() {
        Ok(Endpoint { host, port }) if port > 0 && !name.is_empty() => Ok(Listener {
            name: name.to_uppercase().into(),
            host: host.into(),
            port,
            ..Default::default()
        }),
        _ => Err(EXPECTED),
    }
}
