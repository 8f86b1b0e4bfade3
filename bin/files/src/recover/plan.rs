//! Describes a recovery to the operator: its steps, the possible data loss and the next steps. Also checks that the cluster is stopped.

use std::collections::BTreeMap;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use trialog_base::config::Config;
use trialog_client::address;
use trialog_format::recovery::MetadataCopy;
use trialog_metadata::Partition;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{counted, joined, plain};

use crate::metadata_log::METADATA_LOG;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// So many partitions are named; the others are counted.
const NAMED_MAX: usize = 10;
/// The end of the year 9999, after which a time cannot be printed.
const TIMESTAMP_MAX_MS: i64 = 253_402_300_799_000;

/// How new a copy is, so that the operator can compare the nodes.
pub fn describe_copy(dir: &Path, copy: &MetadataCopy, warnings: &[String]) -> String {
    let written = Duration::from_millis(
        copy.last_timestamp
            .clamp(0, TIMESTAMP_MAX_MS)
            .unsigned_abs(),
    );
    let voters = match copy.voters.is_empty() {
        true => "static".to_owned(),
        false => joined(&copy.voters.ids()),
    };
    let mut text = format!(
        "Metadata log: {}\nLast record:  epoch {}, offset {}, written {}\nVoters:       {voters}\nBrokers:      {}\nTopics:       {}",
        dir.join(METADATA_LOG).display(),
        copy.epoch,
        copy.end.previous(),
        humantime::format_rfc3339_seconds(UNIX_EPOCH + written),
        joined(&Vec::from_iter(copy.image.brokers.keys())),
        copy.image.topics.len(),
    );
    for warning in warnings {
        text += &format!("\nWarning: {}.", plain(warning));
    }
    text
}

/// The changes of a recovery, and its losses.
pub fn describe_recovery(config: &Config, copy: &MetadataCopy, backup: &Path) -> String {
    let id = config.node_id();
    let mut text = format!("\nNode {id} becomes the only voter, with this metadata.");
    if copy.voters.is_empty() && !copy.stays_static(config) {
        text += " The quorum becomes dynamic (kraft.version 1).";
    }
    text += &format!(
        "\nIts current metadata log is kept as {}.\n\nWhat may be lost:\n\
         - Every metadata change after that record: topics, partitions, configs, ACLs, users and quotas. Deleted ones come back.\n  \
         Run `trialog recover --dry-run` on every node that kept its disk, and use the copy with the highest epoch, then the highest offset.\n\
         - The records of partitions that were reassigned after that record. They return to their earlier brokers, which may have no log any more;\n  \
         the later brokers keep their logs as *-stray.\n\
         - The records that only the lost disks held.",
        backup.display()
    );
    if !config.roles().broker {
        return text;
    }
    let is_electable =
        |partition: &Partition| partition.isr.contains(&id) || partition.elr.contains(&id);
    let lagging = partitions(copy, |partition| {
        partition.replicas.contains(&id) && !is_electable(partition)
    });
    let absent = partitions(copy, |partition| !partition.replicas.contains(&id));
    for (names, problem) in [
        (lagging, "is not in sync for"),
        (absent, "has no replica of"),
    ] {
        if !names.is_empty() {
            let mut named = plain(&names[..names.len().min(NAMED_MAX)].join(", "));
            if names.len() > NAMED_MAX {
                named += &format!(" and {} more", names.len() - NAMED_MAX);
            }
            text += &format!(
                "\n  Broker {id} {problem} {}: {named}.",
                counted(names.len(), "partition")
            );
        }
    }
    text
}

fn partitions(copy: &MetadataCopy, matches: impl Fn(&Partition) -> bool) -> Vec<String> {
    let mut names = Vec::new();
    for topic in copy.image.topics.iter() {
        let found = topic
            .partitions
            .iter()
            .filter(|(_, partition)| matches(partition));
        names.extend(found.map(|(index, _)| format!("{}-{index}", topic.name)));
    }
    names
}

/// The operator's steps after a recovery.
pub fn next_steps(config: &Config, copy: &MetadataCopy) -> String {
    let id = config.node_id();
    let voters = match copy.stays_static(config) {
        true => "The quorum stays static.",
        false => "Run `trialog cluster add-controller ID` for each other controller.",
    };
    format!(
        "\nRecovered: node {id} is the only voter. Next:\n\
         1. Start node {id}. The other nodes need its address in controller.quorum.bootstrap.servers or controller.quorum.voters.\n\
         2. On every other node that kept its disk, run `trialog recover --join` before you start it. Never recover a second node.\n\
         3. Format each new disk with the cluster's id and --no-initial-controllers, and start its node.\n\
         4. {voters}\n\
         5. Run `trialog status`. A partition stays offline if all its in-sync replicas are lost. To continue without their records, run\n   \
         `trialog topic alter TOPIC -X unclean.leader.election.enable=true`, and remove that property when all replicas are in sync."
    )
}

/// The changes of `--join`, and its losses.
pub fn describe_join(id: i32, backup: &Path) -> String {
    format!(
        "\nNode {id} gives up this metadata, and fetches that of the recovered quorum. Continue only after `trialog recover` on another node:\n\
         a voter of a working quorum must keep its log. The log is kept as {}.\n\n\
         What may be lost:\n\
         - The metadata changes that the recovered quorum lacks. The logs of topics that it does not know, or assigns to other brokers, are renamed to *-stray.",
        backup.display()
    )
}

/// Fails if another node accepts connections. Its quorum may be working, and a recovery would then split the cluster.
pub fn require_stopped_nodes(config: &Config, copy: &MetadataCopy) -> Result<(), Failure> {
    let nodes = other_nodes(config, copy);
    let running = thread::scope(|scope| {
        let probes = nodes.iter().map(|(address, name)| {
            scope
                .spawn(move || accepts_connections(address).then(|| format!("{name} at {address}")))
        });
        let probes = Vec::from_iter(probes);
        Vec::from_iter(
            probes
                .into_iter()
                .filter_map(|probe| probe.join().ok().flatten()),
        )
    });
    if running.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format_args!(
        "nothing was changed, because other nodes are running: {}. Stop every node first. If these addresses belong to a proxy or another program, pass --ignore-running.",
        plain(&running.join(", "))
    )))
}

/// The names of the other nodes by address, from the properties and from the metadata.
fn other_nodes(config: &Config, copy: &MetadataCopy) -> BTreeMap<String, String> {
    let servers = config.bootstrap_servers().into_iter();
    let mut nodes = BTreeMap::from_iter(
        servers.map(|(host, port)| (address(&host, port), "a controller".to_owned())),
    );
    let mut add = |id: i32, host: &str, port: u16| {
        if id != config.node_id() {
            nodes.insert(address(host, port), format!("node {id}"));
        }
    };
    for voter in config.voters() {
        add(voter.id, &voter.host, voter.port);
    }
    for voter in copy.voters.iter() {
        let mut listeners = config.controller_listener_names().iter();
        if let Some((host, port)) = listeners.find_map(|name| voter.endpoints.get(name)) {
            add(voter.key.id.0, host, *port);
        }
    }
    for (id, broker) in &copy.image.brokers {
        if let Some(endpoint) = broker.end_points.first() {
            add(*id, endpoint.host.as_str(), endpoint.port);
        }
    }
    nodes
}

/// Whether a program listens at a node's address.
pub fn accepts_connections(address: &str) -> bool {
    let mut resolved = address.to_socket_addrs().into_iter().flatten();
    resolved.any(|resolved| TcpStream::connect_timeout(&resolved, CONNECT_TIMEOUT).is_ok())
}
