//! Rejects `--standalone` if a bootstrap server already has a quorum of that cluster, or belongs to
//! another one. Without `-t`, each node gets a random id, so the latter is the usual mistake.
//!
//! A server that is silent, or cannot be logged in to, proves nothing. The node repeats the check at
//! its first start, where it also meets the nodes that were formatted at the same time.

use std::net::TcpStream;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use trialog_base::config::Config;
use trialog_client::{Connection, Connector, address};
use trialog_terminal::exit::Failure;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::{ErrorCode, FetchRequest};

/// The wait for all servers together to accept a connection, including the lookups of their names.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The wait for the servers that have accepted one.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The progress of the request to one server.
enum Progress {
    Accepted,
    /// The server has responded, or has failed to.
    Done(String, Option<Conflict>),
}

/// Why a server rules out a new quorum.
enum Conflict {
    /// It has seen an election of this cluster.
    Quorum,
    OtherCluster,
}

/// Fails if a bootstrap server has a quorum, or another cluster id.
pub fn require_none(config: &Config, cluster_id: &str) -> Result<(), Failure> {
    let Some((server, conflict)) = find(config, cluster_id) else {
        return Ok(());
    };
    let (problem, alternative) = match conflict {
        Conflict::Quorum => (
            format!("already has a quorum of cluster {cluster_id}"),
            "If the cluster's only voter is lost, see `trialog recover --help`.",
        ),
        Conflict::OtherCluster => (
            "already belongs to a cluster".to_owned(),
            "`trialog status` shows that id, and so does meta.properties of its nodes. For a separate cluster, remove that server from controller.quorum.bootstrap.servers.",
        ),
    };
    Err(Failure::failed(format_args!(
        "the controller at {server} {problem}, so --standalone would start a second one. Only the first node of a cluster takes that flag. Format this node with --no-initial-controllers and -t with the cluster's id, and start it. Then `trialog cluster add-controller {}` makes it a voter. {alternative}",
        config.node_id()
    )))
}

/// The address of the first server with a conflict.
fn find(config: &Config, cluster_id: &str) -> Option<(String, Conflict)> {
    // A machine may get its certificates only after it is formatted.
    let connector = Arc::new(Connector::of_node(config).ok()?);
    let (sender, receiver) = mpsc::channel();
    for (host, port) in config.bootstrap_servers() {
        let (sender, connector) = (sender.clone(), Arc::clone(&connector));
        let (server, request) = (address(&host, port), request(cluster_id));
        thread::spawn(move || {
            TcpStream::connect(&server).ok()?;
            sender.send(Progress::Accepted).ok()?;
            let conflict = query(&server, &connector, &request);
            sender.send(Progress::Done(server, conflict)).ok()
        });
    }
    drop(sender);
    let started = Instant::now();
    let mut in_flight = 0;
    loop {
        let timeout = if in_flight > 0 {
            RESPONSE_TIMEOUT
        } else {
            CONNECT_TIMEOUT
        };
        let left = timeout.saturating_sub(started.elapsed());
        match receiver.recv_timeout(left).ok()? {
            Progress::Accepted => in_flight += 1,
            Progress::Done(server, Some(conflict)) => return Some((server, conflict)),
            Progress::Done(..) => in_flight -= 1,
        }
    }
}

/// Every controller rejects a fetch in epoch 0, and names its epoch if it is of this cluster.
fn request(cluster_id: &str) -> FetchRequest {
    FetchRequest {
        cluster_id: Some(cluster_id.to_owned().into()),
        session_epoch: -1,
        topics: vec![FetchTopic {
            topic: "__cluster_metadata".into(),
            topic_id: Uuid::METADATA_TOPIC,
            partitions: vec![FetchPartition {
                current_leader_epoch: 0,
                last_fetched_epoch: 0,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn query(server: &str, connector: &Arc<Connector>, request: &FetchRequest) -> Option<Conflict> {
    let mut connection = Connection::open(server, connector, RESPONSE_TIMEOUT).ok()?;
    let response = connection.call(request).ok()?;
    if response.error_code == ErrorCode::INCONSISTENT_CLUSTER_ID {
        return Some(Conflict::OtherCluster);
    }
    let partition = response.responses.first()?.partitions.first()?;
    (partition.current_leader.leader_epoch > 0).then_some(Conflict::Quorum)
}
