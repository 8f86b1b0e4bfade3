//! Prepares the nodes of `trialog dev -n 3`: the properties, ports and directory of each.
//!
//! The result is written to `node1.properties` and so on, beside the directories. `trialog start` can run a node from such a file, too.

use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use trialog_client::Endpoint;
use trialog_files::properties::{self, Properties};
use trialog_files::{format, meta_properties};
use trialog_terminal::exit::Failure;

use super::node::Node;
use super::{Args, HOST, PORT};

/// Properties that `-n` does not accept from the command line: it sets them for each node, so that the nodes find each other.
const PER_NODE: &[&str] = &[
    "advertised.listeners",
    "broker.id",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "listeners",
    "node.id",
    "process.roles",
];

/// Quicker than Kafka's defaults, which are for many nodes and members far from each other: a dead node is noticed after two seconds.
const QUICK: &[(&str, &str)] = &[
    ("broker.heartbeat.interval.ms", "200"),
    ("broker.session.timeout.ms", "2000"),
    ("controller.quorum.election.backoff.max.ms", "200"),
    ("controller.quorum.election.timeout.ms", "300"),
    ("controller.quorum.fetch.timeout.ms", "1000"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("trialog.leader.verification.timeout.ms", "2000"),
];

/// More are no cluster that fits on one machine.
pub const NODES_MAX: u16 = 9;

/// The line by which a node's file shows that `trialog dev add` created it.
const BROKER_ONLY: &str = "process.roles=broker";

/// A cluster that can be started, and can grow.
pub struct Plan<'a> {
    pub cluster_id: String,
    /// The directory that holds the directories of all nodes.
    pub base: PathBuf,
    /// The same, if it goes at exit.
    pub temporary: Option<TempDir>,
    args: &'a Args,
    /// The properties that all nodes share.
    common: Properties,
    /// The nodes from 1 to this id are brokers and controllers. Those with higher ids are only brokers.
    pub controllers: u16,
    /// The client port of node 1. The other controllers' client ports follow, then their controller ports, then the added brokers' ports.
    first_port: u16,
    /// Held while the cluster exists: see [`reserve_ports`].
    _reservations: Vec<UdpSocket>,
    /// The lowest client port and metrics port that the next added broker may take.
    next_port: u16,
    next_metrics_port: u16,
    /// The metrics endpoints of the nodes so far; empty without `--metrics`.
    pub metrics: Vec<Endpoint>,
}

impl<'a> Plan<'a> {
    /// Prepares a cluster of `count` controllers, as the command line and the environment request.
    ///
    /// # Errors
    /// If the arguments or the configuration are invalid. No node has started by then.
    pub fn of(args: &'a Args, count: u16) -> Result<Plan<'a>, Failure> {
        if let Some(flag) = args
            .overrides
            .iter()
            .find(|flag| PER_NODE.contains(&flag.name()))
        {
            return Err(Failure::usage(format_args!(
                "each node of a cluster has its own {}: leave out -X {flag}. --host and --port say where clients connect.",
                flag.name()
            )));
        }
        let mut overrides = super::flag_overrides(None, None, args.data.as_deref())?;
        overrides.extend(args.overrides.iter().cloned());
        let quick = super::owned(QUICK.iter().copied());
        let environment = super::environment::below(args, properties::variables());
        let mut common = Properties::from(quick).under(environment, &overrides);
        common.retain(|name| !PER_NODE.contains(&name));
        let temporary = super::ensure_log_dir(&mut common)?;
        let base = base(&mut common)?;
        let cluster_id = cluster_id(&base, count)?;
        let metrics = metrics_endpoints(args, count)?;
        let host = args.host.as_deref().unwrap_or(HOST);
        let (first_port, reservations) = free_ports(host, args.port.unwrap_or(PORT), count)?;
        Ok(Plan {
            cluster_id,
            base,
            temporary,
            args,
            common,
            controllers: count,
            first_port,
            _reservations: reservations,
            next_port: first_port + 2 * count,
            next_metrics_port: metrics.last().map_or(0, |last| last.port.saturating_add(1)),
            metrics,
        })
    }

    /// The controllers, and the brokers that were added in earlier runs, in the order of their ids.
    pub fn nodes(&mut self) -> Result<Vec<Node>, Failure> {
        let exists = |id: &u16| *id <= self.controllers || file_of(&self.base, *id).exists();
        let ids = Vec::from_iter((1..=NODES_MAX).filter(exists));
        ids.into_iter().map(|id| self.node(id)).collect()
    }

    /// Prepares a node, and writes its properties beside its directory. That file also records an added broker for later runs.
    pub fn node(&mut self, id: u16) -> Result<Node, Failure> {
        let args = self.args;
        let host = args.host.as_deref().unwrap_or(HOST);
        let before_controller_ports = self.first_port + self.controllers - 1;
        let controller_port = |id: u16| before_controller_ports + id;
        let voters =
            (1..=self.controllers).map(|id| format!("{id}@{HOST}:{}", controller_port(id)));
        let voters = voters.collect::<Vec<_>>().join(",");
        let is_controller = id <= self.controllers;
        let port = match is_controller {
            true => self.first_port + id - 1,
            false => take_port(host, &mut self.next_port)?,
        };
        let address = format!("{}:{port}", super::bracketed(host));
        let (roles, listeners) = match is_controller {
            true => (
                "broker,controller",
                super::listeners(host, port, controller_port(id)),
            ),
            false => ("broker", format!("PLAINTEXT://{address}")),
        };
        let mut arguments = args.options.of_node(id);
        // The running nodes keep their shares when a broker is added.
        arguments.push(format!("--memory-shared-by={}", self.controllers.max(id)).into());
        if let Some(Endpoint { host, .. }) = &args.options.metrics {
            let index = match is_controller {
                true => usize::from(id - 1),
                false => {
                    let port = take_port(host, &mut self.next_metrics_port)?;
                    let host = host.clone();
                    self.metrics.push(Endpoint { host, port });
                    self.metrics.len() - 1
                }
            };
            arguments.push(format!("--metrics={}", self.metrics[index]).into());
        }
        let dir = self.base.join(format!("node{id}")).display().to_string();
        let mut properties = self.common.clone();
        for (name, value) in [
            ("process.roles", roles),
            ("node.id", &id.to_string()),
            ("listeners", &listeners),
            ("controller.listener.names", "CONTROLLER"),
            (super::VOTERS, &voters),
            ("log.dirs", &dir),
        ] {
            properties.set(name, value);
        }
        if args.binds_all() {
            super::bind_all(&mut properties, port);
        }
        let config = properties.check()?;
        let file = file_of(&self.base, id);
        std::fs::create_dir_all(&self.base)
            .and_then(|()| std::fs::write(&file, properties.text()))
            .map_err(|error| {
                let file = file.display();
                Failure::failed(format_args!(
                    "cannot write {file}: {error}. Name a writable directory with --data."
                ))
            })?;
        Ok(Node::new(id, address, file, config, arguments))
    }
}

/// The first free port from `next` on. Advances `next` past it.
fn take_port(host: &str, next: &mut u16) -> Result<u16, Failure> {
    let mut ports = (*next..u16::MAX).take(100);
    let port = ports.find(|port| TcpListener::bind((host, *port)).is_ok());
    let port = port.ok_or_else(|| {
        Failure::failed(format_args!("found no free port on {host} from {next} on."))
    })?;
    *next = port + 1;
    Ok(port)
}

/// The directory that holds the directories of all nodes.
fn base(properties: &mut Properties) -> Result<PathBuf, Failure> {
    let base = properties.get("log.dirs").or(properties.get("log.dir"));
    let base = base.unwrap_or_default().to_owned();
    properties.retain(|name| !["log.dirs", "log.dir"].contains(&name));
    if base.contains(',') {
        return Err(Failure::usage(format_args!(
            "a cluster keeps its data in one directory, not in {base}: name it with --data."
        )));
    }
    std::path::absolute(&base).map_err(|error| {
        Failure::usage(format_args!(
            "{base} is not a directory: {error}. Name one with --data."
        ))
    })
}

fn file_of(base: &Path, id: u16) -> PathBuf {
    base.join(format!("node{id}.properties"))
}

/// The `-n` of the cluster whose data is in a directory, if there is one. Added brokers do not count.
pub fn nodes_in(base: &Path) -> Option<u16> {
    (1..=NODES_MAX).rev().find(|id| {
        let text = std::fs::read_to_string(file_of(base, *id));
        text.is_ok_and(|text| !text.lines().any(|line| line == BROKER_ONLY))
    })
}

/// The id of the cluster whose data is there, or a new one.
fn cluster_id(base: &Path, count: u16) -> Result<String, Failure> {
    let held = match nodes_in(base) {
        _ if meta_properties::is_formatted(base) => Some("one node: leave out -n".to_owned()),
        Some(held) if held != count => Some(format!("{held} nodes: start it with -n {held}")),
        _ => None,
    };
    if let Some(held) = held {
        return Err(Failure::usage(format_args!(
            "{} holds the data of {held}, or name another directory with --data.",
            base.display()
        )));
    }
    let mut dirs = (1..=count).map(|id| base.join(format!("node{id}")));
    Ok(dirs
        .find_map(|dir| meta_properties::cluster_of(&dir))
        .unwrap_or_else(format::random_id))
}

/// Consecutive ports from that of `--metrics`.
fn metrics_endpoints(args: &Args, count: u16) -> Result<Vec<Endpoint>, Failure> {
    let Some(Endpoint { host, port }) = &args.options.metrics else {
        return Ok(Vec::new());
    };
    let is_free = |first: &u16| {
        (*first..first + count).all(|port| TcpListener::bind((host.as_str(), port)).is_ok())
    };
    let first = match *port {
        // This range does not overlap that of `free_ports`.
        0 => (0..100)
            .map(|_| rand::random_range(15_000..19_000))
            .find(is_free),
        port => port.checked_add(count - 1).map(|_| port),
    };
    let first = first.ok_or_else(|| {
        Failure::usage(format_args!(
            "--metrics needs {count} consecutive free ports on {host}."
        ))
    })?;
    Ok((0..count)
        .map(|index| Endpoint {
            host: host.clone(),
            port: first + index,
        })
        .collect())
}

/// Binds the UDP ports with these numbers, as locks among clusters with `--port 0`. The TCP ports
/// are free before a node starts and while it is down, so another cluster could pick them.
fn reserve_ports(ports: std::ops::Range<u16>) -> Option<Vec<UdpSocket>> {
    ports
        .map(|port| UdpSocket::bind((HOST, port)).ok())
        .collect()
}

/// The first of the consecutive free ports that the nodes need: the client ports, then the controller ports.
/// Ports that it picks at random come with their reservations.
fn free_ports(host: &str, requested: u16, count: u16) -> Result<(u16, Vec<UdpSocket>), Failure> {
    let taken = |first: u16| {
        (0..2 * count).find_map(|nth| {
            let host = if nth < count { host } else { HOST };
            let port = first + nth;
            let error = TcpListener::bind((host, port)).err()?;
            Some(format!("{host}:{port} cannot be opened: {error}"))
        })
    };
    if requested == 0 {
        // Below those that the system gives to clients, who would take them while a node is down.
        let mut tries = (0..1000).map(|_| rand::random_range(20_000..32_000));
        return tries
            .find_map(|first: u16| {
                let reservations = reserve_ports(first..first + 2 * count)?;
                taken(first).is_none().then_some((first, reservations))
            })
            .ok_or_else(|| Failure::failed("found no free ports. Set the first one with --port."));
    }
    if requested > u16::MAX - 2 * count {
        return Err(Failure::usage(format_args!(
            "--port {requested} leaves no ports for the others."
        )));
    }
    match taken(requested) {
        None => Ok((requested, Vec::new())),
        Some(why) => Err(Failure::failed(format_args!(
            "{why}. The cluster needs {} ports starting at {requested}: choose others with --port, or --port 0 for free ones.",
            2 * count
        ))),
    }
}
