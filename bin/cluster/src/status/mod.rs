//! `trialog status`: a cluster at a glance, and what to do where something is wrong.
//!
//! Uses only the client protocol, so it works with Apache Kafka, too. Changes nothing.

mod balance;
mod clocks;
mod cluster;
mod coordinators;
mod disks;
mod importing;
mod memory;
mod mixed;
mod omissions;
mod outages;
mod quorum;
mod replicas;
mod replication;
mod show;
mod stalled;
mod strays;
mod tiered;
mod transactions;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, SystemTime};

use trialog_client::balance::Settings;
use trialog_client::offsets::epoch_ms;
use trialog_client::{Client, Connection, Connector, Error, Software, membership};
use trialog_extension::Report;
use trialog_extension::balance::State;
use trialog_extension::report::clock::ClockReport;
use trialog_extension::report::disk::{Disk, DiskReport};
use trialog_extension::report::hidden::HiddenReport;
use trialog_extension::report::memory::{BudgetReport, LimitReport, MemoryReport};
use trialog_extension::report::omission::OmissionReport;
use trialog_extension::report::replica::{ConcernReport, ReplicaReport};
use trialog_extension::report::stray::StrayReport;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::plain;
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::describe_log_dirs_response::DescribeLogDirsResult;
use trialog_wire::wire::metadata_response::MetadataResponseTopic;
use trialog_wire::wire::{
    ApiKey, DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest,
    DescribeLogDirsRequest, ErrorCode, MetadataRequest, MetadataResponse, Str,
    describe_quorum_response,
};

use crate::imports::{self, Sources};
use crate::options::{self, Bootstrap};
use crate::state_topics;
use balance::Balance;
use cluster::Cluster;
use quorum::NoQuorum;
use replication::OverriddenMinIsr;

/// The timeout of each request.
const TIMEOUT: Duration = Duration::from_secs(4);
/// A broker that does not respond to ApiVersions within this time is unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// `ConfigResource.Type.TOPIC`.
const TOPIC: i8 = 2;
const DENIED: &str =
    "denied the request: `trialog status` needs an ACL that allows describe on the cluster";
const LOST_QUORUM_ADVICE: &str = "Start the controllers that are down: the quorum needs a majority of its voters. If a majority has lost its disks, or all voters have new addresses, stop every node and run `trialog recover`. Each node's log says which voters are missing.";
const MIN_IN_SYNC: &str = "min.insync.replicas";

/// The arguments of `trialog status`.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Print one JSON object, which also lists every topic.
    #[arg(long)]
    json: bool,
}

/// Prints the status of the cluster. Fails if it has a problem.
pub fn run(args: &Args) -> Result<(), Failure> {
    let (servers, connector) = args.bootstrap.load()?;
    let responses = query_any(&servers, &connector).or_else(|failure| {
        let through = |server: &String| stalled::query_through(server, &connector);
        servers.iter().find_map(through).ok_or(failure)
    })?;
    let probes = probe_brokers(&responses);
    let outages = outages::find(&responses, &probes);
    let (hidden, view_failure) = match view::count_hidden(&responses, &probes) {
        Ok(hidden) => (hidden, None),
        Err(error) => (HiddenReport::default(), Some(error)),
    };
    let transactions = transactions::find(&responses, &probes, hidden.topics);
    let mut cluster = Cluster::of(&responses, &probes, &hidden, outages, transactions);
    tiered::check(&mut cluster, &responses, &probes);
    memory::check(&mut cluster, &probes);
    disks::check(&mut cluster, &probes);
    clocks::check(&mut cluster, &probes);
    replicas::check(&mut cluster, &probes);
    replication::check(&mut cluster, &responses, &probes);
    coordinators::check(&mut cluster, &responses, &probes);
    strays::check(&mut cluster, &probes);
    omissions::check(&mut cluster, &probes);
    importing::check(&mut cluster, &responses, &probes);
    cluster.balance =
        Balance::of(&responses, &probes, epoch_ms(SystemTime::now())).unwrap_or_default();
    cluster.problems.extend(cluster.balance.problem());
    view::check(&mut cluster, &responses, &probes, view_failure.as_ref());
    match args.json {
        true => exit::print(show::json(&cluster)?)?,
        false => exit::print(trialog_terminal::layout::fitted(show::text(&cluster)))?,
    }
    match cluster.problems.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed("")),
    }
}

/// The part of the status that is about self-healing.
pub(crate) fn read_balance(
    servers: &[String],
    connector: &Arc<Connector>,
) -> Result<Balance, Failure> {
    let responses = query_any(servers, connector)?;
    let probes = probe_brokers(&responses);
    Balance::of(&responses, &probes, epoch_ms(SystemTime::now())).ok_or_else(|| {
        Failure::failed("no reachable broker has self-healing, which needs Trialog, and DescribeConfigs on the cluster. See `trialog status`.")
    })
}

/// What each broker reports about itself, or why it is unreachable, by broker id.
type Probes = BTreeMap<i32, Result<Probe, String>>;

pub(crate) struct Probe {
    /// Empty if the broker does not describe its log directories.
    log_dirs: Vec<DescribeLogDirsResult>,
    /// `None` if the broker has not responded to the request that identifies its software.
    software: Option<Software>,
    hidden: Option<HiddenReport>,
    /// The user lacks DescribeConfigs on the cluster, which most of the reports below need.
    is_denied_reports: bool,
    /// Empty if the broker does not report its memory budgets.
    budgets: Vec<BudgetReport>,
    limits: Vec<LimitReport>,
    /// The usage that counts towards `trialog.max.replicas`, and the value of that limit.
    replica_usage: Option<(usize, usize)>,
    disks: Vec<Disk>,
    clock: Option<ClockReport>,
    concerns: Vec<ConcernReport>,
    strays: StrayReport,
    omissions: Vec<String>,
    min_isr: Option<OverriddenMinIsr>,
    state_topics: state_topics::Settings,
    balance: Option<Settings>,
    imports: Option<Sources>,
    suspensions: Vec<trialog_extension::entry::Suspension>,
}

/// One broker's description of its cluster.
pub(crate) struct Responses {
    /// For further connections.
    connector: Arc<Connector>,
    metadata: MetadataResponse,
    cluster: DescribeClusterResponse,
    /// The active controller's description of the metadata log, or why it is unavailable.
    quorum: Result<describe_quorum_response::PartitionData, NoQuorum>,
    /// The APIs in [`view::OPTIONAL_APIS`] that the broker does not serve.
    unserved: Vec<ApiKey>,
    /// `min.insync.replicas` of the state topics, and of the topics that lack a replica.
    min_in_sync: BTreeMap<Str, usize>,
    /// The state of self-healing just after `metadata`, if a partition lacks a replica.
    balance_state: State,
}

/// Queries all servers at once, and takes the first that knows the active controller: others may be down, or isolated from it.
fn query_any(servers: &[String], connector: &Arc<Connector>) -> Result<Responses, Failure> {
    let (sender, receiver) = mpsc::channel();
    for server in servers {
        let (sender, server, connector) = (sender.clone(), server.clone(), Arc::clone(connector));
        // The receiver is gone if another server was faster.
        thread::spawn(move || drop(sender.send((Responses::of(&server, connector), server))));
    }
    drop(sender);
    let mut is_any_silent = false;
    let (mut without_quorum, mut rejected, mut reasons) = (None, None, Vec::new());
    for (responses, server) in receiver {
        match responses {
            Ok(responses) if !responses.lacks_controller() => return Ok(responses),
            Ok(responses) => without_quorum = Some(responses),
            Err(error) if error.is_retriable => {
                is_any_silent |= is_silent(&error.message);
                reasons.push(error.of(server).message);
            }
            Err(error) => rejected = Some(error.of(server)),
        }
    }
    if let (None, Some(error)) = (&without_quorum, rejected) {
        return Err(error.into());
    }
    let cause = format!("cannot get the cluster status: {}", reasons.join("; "));
    let message = if is_any_silent {
        format!(
            "{}. A node is also silent while it starts, and while it has found no metadata quorum. {LOST_QUORUM_ADVICE}",
            plain(&cause)
        )
    } else {
        options::with_address_advice(&cause, "--bootstrap-server")
    };
    without_quorum.ok_or(Failure { code: 2, message })
}

/// Did the node accept the connection, and then send nothing? A broker does so until it has registered with the active controller.
fn is_silent(failure: &str) -> bool {
    failure.starts_with("does not respond")
}

/// Contacts every broker. The controller may not have noticed yet that one is down, and its advertised address may be wrong.
fn probe_brokers(responses: &Responses) -> Probes {
    thread::scope(|scope| {
        let probes = responses.cluster.brokers.iter().map(|broker| {
            let address = cluster::address(broker);
            (
                broker.broker_id,
                scope.spawn(move || probe(&address, Some(broker.broker_id), &responses.connector)),
            )
        });
        let probes: Vec<_> = probes.collect();
        let results = probes.into_iter();
        results
            .filter_map(|(id, probe)| Some((id, probe.join().ok()?)))
            .collect()
    })
}

fn report<R: Report>(broker: &mut Connection, id: Option<i32>) -> Option<R> {
    R::read(&broker.call(&R::request(id?)).ok()?)
}

/// Reads the reports only if the `id` of the broker is known.
fn probe(address: &str, id: Option<i32>, connector: &Arc<Connector>) -> Result<Probe, String> {
    let opened = Connection::open(address, connector, PROBE_TIMEOUT);
    let mut broker = opened.map_err(|error| error.message)?;
    let response = broker.call(&DescribeLogDirsRequest {
        topics: Some(Vec::new()),
        ..Default::default()
    });
    let software = id.and_then(|id| broker.software(id).ok());
    // After a timeout, each further request would wait as long.
    let is_responsive = response.is_ok() || broker.version(ApiKey::DescribeLogDirs).is_none();
    let id = id.filter(|_| is_responsive);
    let state_topics = id.map(|id| state_topics::Settings::read(&mut broker, id));
    let id = id.filter(|_| software != Some(Software::Kafka));
    let hidden = id.and_then(|id| trialog_client::view::totals(&mut broker, id).ok()?);
    let clock = report(&mut broker, id);
    let DiskReport(disks) = report(&mut broker, id).unwrap_or_default();
    let memory = id.and_then(|id| broker.call(&MemoryReport::request(id)).ok());
    let ReplicaReport(concerns) = report(&mut broker, id).unwrap_or_default();
    let strays = report(&mut broker, id).unwrap_or_default();
    let OmissionReport(omissions) = report(&mut broker, id).unwrap_or_default();
    let min_isr = id.and_then(|id| broker.call(&OverriddenMinIsr::request(id)).ok());
    let MemoryReport {
        budgets,
        limits,
        replicas: replica_usage,
    } = memory
        .as_ref()
        .and_then(MemoryReport::read)
        .unwrap_or_default();
    let is_denied_reports = (memory.iter().flat_map(|response| &response.results))
        .any(|result| result.error_code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    // The budgets show that the broker runs Trialog, and that the user may
    // describe properties.
    let id = id.filter(|_| !budgets.is_empty());
    let balance = id
        .and_then(|id| {
            broker
                .call(&trialog_client::balance::request(Some(id)))
                .ok()
        })
        .and_then(|response| trialog_client::balance::read(&response).ok());
    let properties = id.and_then(|_| broker.call(&imports::request()).ok());
    let imports = properties
        .as_ref()
        .and_then(|response| imports::parse(response).ok());
    let suspensions =
        properties.and_then(|response| importing::suspensions(&mut broker, &response));
    Ok(Probe {
        log_dirs: response
            .map(|response| response.results)
            .unwrap_or_default(),
        software,
        hidden,
        is_denied_reports,
        budgets,
        limits,
        replica_usage,
        disks,
        clock,
        concerns,
        strays,
        omissions,
        min_isr: min_isr.as_ref().and_then(OverriddenMinIsr::read),
        state_topics: state_topics.unwrap_or_default(),
        balance,
        imports,
        suspensions: suspensions.unwrap_or_default(),
    })
}

impl Responses {
    fn of(server: &str, connector: Arc<Connector>) -> Result<Responses, Error> {
        let mut client = Connection::open(server, &connector, TIMEOUT)?;
        let responses =
            Responses::query(&mut client, connector).map_err(|cause| client.error(cause))?;
        match &responses.quorum {
            Err(NoQuorum::Denied) => Err(Error::fatal(format_args!(
                "{DENIED} for {}",
                responses.connector.user()
            ))),
            Ok(_) | Err(_) => Ok(responses),
        }
    }

    /// Whether the cluster should have an active controller, and this broker has found none.
    fn lacks_controller(&self) -> bool {
        !matches!(self.quorum, Ok(_) | Err(NoQuorum::Unserved))
    }

    /// Runs `operation` without retries, on a client of the brokers that `probes` have reached.
    fn with_client<T>(
        &self,
        probes: &Probes,
        operation: impl FnOnce(&mut Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let brokers = self.cluster.brokers.iter();
        let reached = brokers.filter(|it| probes.get(&it.broker_id).is_some_and(Result::is_ok));
        let servers = reached.map(cluster::address).collect();
        // A client gives each request a third of its timeout.
        Client::connect(servers, Arc::clone(&self.connector), 3 * TIMEOUT)?.once(operation)
    }

    fn query(client: &mut Connection, connector: Arc<Connector>) -> Result<Responses, String> {
        let metadata = client.call(&MetadataRequest {
            topics: None,
            allow_auto_topic_creation: false,
            ..Default::default()
        })?;
        check_error(metadata.error_code)?;
        // At once, because a move leaves the state soon after its end.
        let balance_state = balance_state(client, &metadata)?;
        let cluster = describe_cluster(client, &metadata)?;
        let min_in_sync = min_in_sync(client, &metadata)?;
        // Last, because it may never get a response.
        let quorum = quorum::describe(client);
        let optional = view::OPTIONAL_APIS.into_iter().map(|(api, _)| api);
        Ok(Responses {
            connector,
            metadata,
            cluster,
            quorum,
            unserved: optional
                .filter(|api| client.version(*api).is_none())
                .collect(),
            min_in_sync,
            balance_state,
        })
    }
}

fn describe_cluster(
    broker: &mut Connection,
    metadata: &MetadataResponse,
) -> Result<DescribeClusterResponse, String> {
    let Some(version) = broker.version(ApiKey::DescribeCluster) else {
        return Ok(DescribeClusterResponse {
            cluster_id: metadata.cluster_id.clone().unwrap_or_default(),
            brokers: membership::live_brokers(metadata),
            ..Default::default()
        });
    };
    let cluster = broker.call(&DescribeClusterRequest {
        // Before Kafka 4.0 brokers do not list fenced brokers.
        include_fenced_brokers: version >= 2,
        ..Default::default()
    })?;
    check_error(cluster.error_code)?;
    Ok(cluster)
}

fn check_error(code: ErrorCode) -> Result<(), String> {
    match code {
        ErrorCode::NONE => Ok(()),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Err(DENIED.to_owned()),
        code => Err(format!("returned {code}")),
    }
}

fn lacks_replica(topic: &MetadataResponseTopic) -> bool {
    let mut partitions = topic.partitions.iter();
    partitions.any(|partition| partition.isr_nodes.len() < partition.replica_nodes.len())
}

/// Empty without the right to describe the cluster's properties.
fn balance_state(broker: &mut Connection, metadata: &MetadataResponse) -> Result<State, String> {
    let is_served = broker.version(ApiKey::DescribeConfigs).is_some();
    if !is_served || !metadata.topics.iter().any(lacks_replica) {
        return Ok(State::default());
    }
    let response = broker.call(&trialog_client::balance::request(None))?;
    Ok(trialog_client::balance::read(&response)
        .unwrap_or_default()
        .state)
}

/// How many replicas must be in sync for acks=all, for each state topic and each topic that lacks some.
fn min_in_sync(
    client: &mut Connection,
    metadata: &MetadataResponse,
) -> Result<BTreeMap<Str, usize>, String> {
    let topics = metadata.topics.iter().filter(|topic| {
        lacks_replica(topic) || topic.name.as_deref().is_some_and(state_topics::contains)
    });
    let names: BTreeSet<&Str> = topics.filter_map(|topic| topic.name.as_ref()).collect();
    if names.is_empty() || client.version(ApiKey::DescribeConfigs).is_none() {
        return Ok(BTreeMap::new());
    }
    let resources = names.into_iter().map(|name| DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: name.clone(),
        configuration_keys: Some(vec![MIN_IN_SYNC.into()]),
        ..Default::default()
    });
    let response = client.call(&DescribeConfigsRequest {
        resources: resources.collect(),
        ..Default::default()
    })?;
    let values = response.results.into_iter().filter_map(|topic| {
        let mut configs = topic.configs.into_iter();
        let value = configs.find(|config| config.name.as_str() == MIN_IN_SYNC)?;
        Some((topic.resource_name, value.value?.as_str().parse().ok()?))
    });
    Ok(values.collect())
}
