//! Interprets a cluster's responses: its nodes, its topics, its problems and their remedies.
//!
//! Pure: it sends no request and reads no clock. Times are the active controller's.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_client::balance::target_of;
use trialog_client::membership::SILENT_MS;
use trialog_client::{Software, TopicPartition};
use trialog_extension::report::hidden::HiddenReport;
use trialog_terminal::output::counted;
use trialog_wire::wire::ErrorCode;
use trialog_wire::wire::describe_cluster_response::DescribeClusterBroker;
use trialog_wire::wire::metadata_response::MetadataResponsePartition;

use super::balance::Balance;
use super::memory::MemoryBudget;
use super::outages::Outages;
use super::quorum::NoQuorum;
use super::transactions::{Blocking, Transactions};
use super::view::{self, HiddenTopics};
use super::{LOST_QUORUM_ADVICE, Probes, Responses, is_silent};
use crate::imports::Import;

/// So many partitions are named; the others are counted.
pub const NAMED_MAX: usize = 5;
const UNCLEAN_ADVICE: &str = " If the in-sync replicas are lost for good, `trialog cluster elect --unclean` elects others, and loses the records that they lack.";

/// A cluster, as people and programs see it.
#[derive(Serialize)]
pub struct Cluster {
    pub cluster_id: String,
    /// The node whose controller decides, if one does.
    pub active_controller: Option<i32>,
    pub nodes: Vec<Node>,
    pub topics: Vec<Topic>,
    /// The topics that `topics` omits. The nodes include their replicas.
    pub hidden: HiddenTopics,
    pub problems: Vec<Problem>,
    /// Shown like problems, but the cluster is healthy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Problem>,
    /// The checks that could not run, and why.
    pub unchecked: Vec<Problem>,
    /// Empty without the right to describe the cluster's properties.
    pub imports: Vec<Import>,
    pub blocking_transactions: Vec<Blocking>,
    pub balance: Balance,
    /// The reachable brokers that run Apache Kafka.
    pub kafka_brokers: Vec<i32>,
    #[serde(skip)]
    pub has_trialog_broker: bool,
}

#[derive(Default, Serialize)]
pub struct Node {
    pub id: i32,
    pub is_broker: bool,
    /// Whether the node has a vote in the metadata quorum.
    pub is_controller: bool,
    /// Where clients reach the node's broker.
    pub address: Option<String>,
    pub state: State,
    /// Partitions that the node leads.
    pub leads: usize,
    pub replicas: usize,
    pub replicas_in_sync: usize,
    /// How far the node's metadata log ends before the active controller's log, and how long ago
    /// the node was last caught up.
    pub metadata_lag_records: Option<i64>,
    pub metadata_lag_ms: Option<i64>,
    /// Log directories without usable space.
    pub full_log_dirs: Vec<String>,
    /// Log directories that failed.
    pub offline_log_dirs: Vec<String>,
    /// Log directories whose disk does not complete writes.
    pub stalled_log_dirs: Vec<String>,
    /// Empty if the node does not report its memory budgets.
    pub memory_budgets: Vec<MemoryBudget>,
}

impl Node {
    fn has_bad_disk(&self) -> bool {
        let bad = [
            &self.full_log_dirs,
            &self.offline_log_dirs,
            &self.stalled_log_dirs,
        ];
        bad.iter().any(|dirs| !dirs.is_empty())
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    #[default]
    Up,
    /// The node responds, but the active controller does not let it serve clients.
    Fenced,
    /// The node should serve clients, but does not serve this client.
    Unreachable,
    Down,
}

#[derive(Default, Serialize)]
pub struct Topic {
    pub name: String,
    pub partitions: usize,
    pub without_leader: usize,
    /// Partitions without a leader, or with one that cannot serve them.
    pub offline: usize,
    /// Partitions with a replica out of sync, other than one that self-healing is adding.
    pub under_replicated: usize,
    /// Partitions with fewer replicas in sync than `min.insync.replicas`.
    pub under_min_isr: usize,
}

#[derive(Serialize)]
pub struct Problem {
    pub what: String,
    pub to_do: String,
}

impl Cluster {
    /// Combines one broker's description with the probes of all brokers.
    pub fn of(
        responses: &Responses,
        probes: &Probes,
        hidden: &HiddenReport,
        outages: Outages,
        Transactions {
            blocking,
            unchecked,
        }: Transactions,
    ) -> Cluster {
        let mut nodes = nodes(responses, probes);
        view::count(&mut nodes, hidden);
        let mut faults = Faults::default();
        let known = responses.metadata.topics.iter();
        let mut topics: Vec<Topic> = known
            .filter_map(|topic| {
                let name = topic.name.as_ref()?;
                let min_isr = responses.min_in_sync.get(name).copied().unwrap_or(1);
                let mut summary = Topic {
                    name: name.to_string(),
                    ..Default::default()
                };
                for partition in &topic.partitions {
                    count(&mut nodes, partition);
                    let key = TopicPartition::new(name, partition.partition_index);
                    let is_unserved = outages.unserved.contains(&key);
                    let target = target_of(&responses.balance_state, topic.topic_id, partition);
                    faults.add(&mut summary, min_isr, partition, target, is_unserved);
                }
                Some(summary)
            })
            .collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        let mut problems = problems_of_nodes(responses, probes, &nodes);
        problems.extend(
            nodes
                .values()
                .flat_map(|node| problems_of_disks(responses, node)),
        );
        problems.extend(faults.problems(&nodes, &outages.explained));
        problems.extend(outages.problems);
        problems.extend(view::problem(hidden, &nodes));
        let hanging = blocking
            .iter()
            .filter(|open| open.transactional_id.is_none());
        problems.extend(hanging.map(Blocking::describe));
        let leader = responses.quorum.as_ref().map(|quorum| quorum.leader_id);
        let brokers_with = |software| {
            probes.iter().filter_map(move |(id, probe)| {
                (probe.as_ref().ok()?.software == Some(software)).then_some(*id)
            })
        };
        Cluster {
            cluster_id: responses.cluster.cluster_id.to_string(),
            active_controller: leader.ok(),
            nodes: nodes.into_values().collect(),
            topics,
            hidden: HiddenTopics::of(hidden),
            problems,
            notes: Vec::new(),
            unchecked,
            imports: Vec::new(),
            blocking_transactions: blocking,
            balance: Balance::default(),
            kafka_brokers: brokers_with(Software::Kafka).collect(),
            has_trialog_broker: brokers_with(Software::Trialog).next().is_some(),
        }
    }
}

/// Adds a partition to what its nodes have.
fn count(nodes: &mut BTreeMap<i32, Node>, partition: &MetadataResponsePartition) {
    for id in &partition.replica_nodes {
        let node = node(nodes, *id);
        node.is_broker = true;
        node.replicas += 1;
        node.replicas_in_sync += usize::from(partition.isr_nodes.contains(id));
        node.leads += usize::from(partition.leader_id == *id);
    }
}

/// Partitions with the same fault.
#[derive(Default)]
struct Faulty {
    names: Vec<String>,
    /// The nodes that could fix it.
    nodes: BTreeSet<i32>,
}

/// The partitions with problems. Each is reported once, under its worst problem.
#[derive(Default)]
struct Faults {
    leaderless: Faulty,
    /// Partitions that their leader does not serve.
    unserved: Faulty,
    under_min_isr: Faulty,
    under_replicated: Faulty,
    /// Replicas that a node cannot open, though it runs.
    offline: BTreeMap<i32, usize>,
}

impl Faults {
    /// `min_isr` replicas must be in sync for acks=all. Self-healing is adding one on `target`.
    fn add(
        &mut self,
        topic: &mut Topic,
        min_isr: usize,
        partition: &MetadataResponsePartition,
        target: Option<i32>,
        is_unserved: bool,
    ) {
        let (replicas, in_sync) = (&partition.replica_nodes, &partition.isr_nodes);
        let missing = replicas.iter().filter(|id| !in_sync.contains(id));
        let missing: Vec<i32> = missing.copied().collect();
        let is_under_replicated = missing.iter().any(|id| Some(*id) != target);
        let is_leaderless = partition.leader_id < 0;
        let is_under_min_isr = in_sync.len() < min_isr.min(replicas.len());
        topic.partitions += 1;
        topic.without_leader += usize::from(is_leaderless);
        topic.offline += usize::from(is_leaderless || is_unserved);
        topic.under_min_isr += usize::from(is_under_min_isr);
        topic.under_replicated += usize::from(is_under_replicated);
        let electable = if in_sync.is_empty() {
            replicas
        } else {
            in_sync
        };
        let leader = vec![partition.leader_id];
        let (faulty, nodes) = if is_leaderless {
            (&mut self.leaderless, electable)
        } else if is_unserved {
            (&mut self.unserved, &leader)
        } else if is_under_min_isr {
            (&mut self.under_min_isr, &missing)
        } else if is_under_replicated {
            (&mut self.under_replicated, &missing)
        } else {
            return;
        };
        let name = format!("{}-{}", topic.name, partition.partition_index);
        faulty.names.push(name);
        faulty.nodes.extend(nodes);
        for id in &partition.offline_replicas {
            *self.offline.entry(*id).or_default() += 1;
        }
    }

    /// The brokers `explained` have named the causes of their offline replicas.
    fn problems(self, nodes: &BTreeMap<i32, Node>, explained: &BTreeSet<i32>) -> Vec<Problem> {
        // These brokers have a problem for each replica, with its remedy.
        let described = explained | &self.unserved.nodes;
        let kinds = [
            (
                self.leaderless,
                "offline (no leader, so reads and writes fail)",
                UNCLEAN_ADVICE,
            ),
            (
                self.unserved,
                "offline (the leader cannot serve reads or writes)",
                "",
            ),
            (
                self.under_min_isr,
                "under min ISR (writes with acks=all fail)",
                "",
            ),
            (self.under_replicated, "under-replicated", ""),
        ];
        let kinds = kinds
            .into_iter()
            .filter(|(faulty, ..)| !faulty.names.is_empty());
        let of_partitions = kinds.map(|(faulty, fault, last_resort)| {
            let count = faulty.names.len();
            let mut named = faulty.names[..count.min(NAMED_MAX)].join(", ");
            if count > NAMED_MAX {
                named += &format!(" and {} more", count - NAMED_MAX);
            }
            Problem {
                what: format!(
                    "{} {} {fault}: {named}.",
                    counted(count, "partition"),
                    if count == 1 { "is" } else { "are" }
                ),
                to_do: bring_back(&faulty.nodes, nodes, &described) + last_resort,
            }
        });
        // A node that is down or has a bad disk is reported already.
        let is_healthy = |id: &i32| {
            nodes
                .get(id)
                .is_some_and(|node| node.state == State::Up && !node.has_bad_disk())
        };
        let offline = self
            .offline
            .into_iter()
            .filter(|(id, _)| is_healthy(id) && !explained.contains(id));
        let of_directories = offline.map(|(id, count)| Problem {
            what: format!("Broker {id} has {}.", counted(count, "offline replica")),
            to_do: "The broker's log names the damaged files and how to repair them.".to_owned(),
        });
        of_partitions.chain(of_directories).collect()
    }
}

/// Where clients reach a broker.
pub fn address(broker: &DescribeClusterBroker) -> String {
    trialog_client::address(&broker.host, broker.port)
}

/// The entry of the node `id`, which is added if it is missing.
pub fn node(nodes: &mut BTreeMap<i32, Node>, id: i32) -> &mut Node {
    nodes.entry(id).or_insert_with(|| Node {
        id,
        // Until a response shows otherwise.
        state: State::Down,
        ..Default::default()
    })
}

/// All nodes that the brokers and the active controller know.
fn nodes(responses: &Responses, probes: &Probes) -> BTreeMap<i32, Node> {
    let mut nodes = BTreeMap::new();
    for broker in &responses.cluster.brokers {
        let node = node(&mut nodes, broker.broker_id);
        node.is_broker = true;
        let probe = probes.get(&broker.broker_id);
        let is_reached = probe.is_none_or(Result::is_ok);
        for dir in probe
            .into_iter()
            .flatten()
            .flat_map(|probe| &probe.log_dirs)
        {
            if dir.error_code == ErrorCode::KAFKA_STORAGE_ERROR {
                node.offline_log_dirs.push(dir.log_dir.to_string());
            } else if dir.error_code == ErrorCode::REQUEST_TIMED_OUT {
                node.stalled_log_dirs.push(dir.log_dir.to_string());
            } else if dir.usable_bytes == 0 {
                node.full_log_dirs.push(dir.log_dir.to_string());
            }
        }
        node.state = match (broker.is_fenced, is_reached) {
            (false, true) => State::Up,
            (true, true) => State::Fenced,
            (false, false) => State::Unreachable,
            (true, false) => State::Down,
        };
        node.address = Some(address(broker));
    }
    let Ok(quorum) = &responses.quorum else {
        return nodes;
    };
    let mut voters = quorum.current_voters.iter();
    let Some(leader) = voters.find(|voter| voter.replica_id == quorum.leader_id) else {
        return nodes;
    };
    for voter in &quorum.current_voters {
        node(&mut nodes, voter.replica_id).is_controller = true;
    }
    // The leader lists a replaced disk for some minutes. The entry with the latest fetch comes last, and describes the node.
    let mut replicas = Vec::from_iter(quorum.current_voters.iter().chain(&quorum.observers));
    replicas.sort_by_key(|replica| replica.last_fetch_timestamp);
    for replica in replicas {
        // A broker that was unregistered is remembered as an observer for a while.
        let Some(node) = nodes.get_mut(&replica.replica_id) else {
            continue;
        };
        let lag = leader.log_end_offset.saturating_sub(replica.log_end_offset);
        node.metadata_lag_records = Some(lag.max(0));
        let since = |then: i64| {
            (then >= 0).then(|| leader.last_fetch_timestamp.saturating_sub(then).max(0))
        };
        node.metadata_lag_ms = since(replica.last_caught_up_timestamp);
        let has_fetched_recently =
            since(replica.last_fetch_timestamp).is_some_and(|ms| ms < SILENT_MS);
        if has_fetched_recently && !node.is_broker {
            node.state = State::Up;
        }
    }
    nodes
}

fn problems_of_nodes(
    responses: &Responses,
    probes: &Probes,
    nodes: &BTreeMap<i32, Node>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Err(NoQuorum::Stalled) = &responses.quorum {
        problems.push(Problem {
            what: "The partitions and the quorum are unknown: the only broker that responds has a stalled disk.".into(),
            to_do: "Fix that disk, or start another broker.".into(),
        });
    } else if let Err(NoQuorum::Failed(why)) = &responses.quorum {
        problems.push(Problem {
            what: format!(
                "No active controller was found: the queried broker {why}. The metadata quorum has no majority, so topics cannot be changed and partitions get no new leaders."
            ),
            to_do: LOST_QUORUM_ADVICE.into(),
        });
    }
    if let Ok(quorum) = &responses.quorum {
        for voter in &quorum.current_voters {
            let id = voter.replica_id;
            // Apache Kafka lists the previous disk as an observer for a while after the replacement.
            if quorum.observers.iter().any(|observer| {
                observer.replica_id == id
                    && observer.last_fetch_timestamp > voter.last_fetch_timestamp
            }) {
                problems.push(Problem {
                    what: format!("Controller {id} has a new metadata directory, so it does not vote."),
                    to_do: format!("Run `trialog cluster remove-controller {id}`, then `trialog cluster add-controller {id}`."),
                });
            }
        }
    }
    for node in nodes.values() {
        let id = node.id;
        let lag_ms = node.metadata_lag_ms.unwrap_or(0);
        let failure = probes.get(&id).and_then(|probe| probe.as_ref().err());
        let failure = failure.map_or("", String::as_str);
        let (what, to_do) = match node.state {
            // The stalled disk is the cause, and is reported with the other disks.
            State::Up | State::Fenced if !node.stalled_log_dirs.is_empty() => continue,
            State::Down | State::Unreachable
                if responses.lacks_controller() && is_silent(failure) =>
            {
                (
                    format!("Node {id} accepts connections, but has not joined the cluster."),
                    "It waits for the metadata quorum, or hangs. A voter with a new disk cannot vote. Check its log.",
                )
            }
            State::Down => (
                format!("Node {id} is down."),
                "Start it. If it exited on its own, the end of its log says why.",
            ),
            State::Fenced => (
                format!("Broker {id} is fenced: it leads no partitions."),
                "Wait if it is starting. Otherwise check its log, its disk and its connection to the active controller.",
            ),
            State::Unreachable => (
                format!(
                    "Broker {id} at {} {failure}.",
                    node.address.as_deref().unwrap_or("?"),
                ),
                "If it is down, start it. If it is running, check that its advertised.listeners are reachable from this machine.",
            ),
            State::Up if lag_ms > SILENT_MS => (
                format!("Node {id} is {} s behind the metadata log.", lag_ms / 1000),
                "Check its log, its load, its disk and its connection to the active controller.",
            ),
            State::Up => continue,
        };
        let to_do = to_do.to_owned();
        problems.push(Problem { what, to_do });
    }
    problems
}

fn problems_of_disks(responses: &Responses, node: &Node) -> impl Iterator<Item = Problem> {
    let id = node.id;
    let mut topics = responses.metadata.topics.iter();
    let remedy = if topics.any(|topic| topic.name.as_deref() == Some(METADATA_TOPIC)) {
        "Tiered topics free their space once the object store has their segments. Do not lower their retention.ms, which deletes remote records first. If the store works, free space on that disk, or lower local.retention.ms (retention.ms for other topics)"
    } else {
        // ACLs may hide the metadata topic.
        "Free space on that disk, or lower the retention of its topics, unless they are tiered"
    };
    let full = node.full_log_dirs.iter().map(move |path| Problem {
        what: format!("The disk of log directory {path} on broker {id} is full."),
        to_do: format!("{remedy}: `trialog cluster log-dirs --broker {id} --replicas` lists the largest. The broker then catches up without a restart."),
    });
    let offline = node.offline_log_dirs.iter().map(move |path| Problem {
        what: format!("Log directory {path} on broker {id} is offline."),
        to_do: "Find the I/O error in the broker's log, repair or replace the disk, then restart the broker.".to_owned(),
    });
    let hanging = node.stalled_log_dirs.iter().map(move |path| Problem {
        what: format!("Log directory {path} on broker {id} has stalled: its disk does not complete writes."),
        to_do: "Check that disk and its file system, which may be frozen. The broker catches up without a restart when the disk responds again.".to_owned(),
    });
    full.chain(offline).chain(hanging)
}

/// The next step that brings the replicas on the nodes `missing` back into their ISRs.
/// The offline replicas of the brokers `described` follow as problems of their own.
pub fn bring_back(
    missing: &BTreeSet<i32>,
    nodes: &BTreeMap<i32, Node>,
    described: &BTreeSet<i32>,
) -> String {
    let list = |matches: &dyn Fn(&Node) -> bool| {
        let ids = missing
            .iter()
            .filter(|id| nodes.get(id).is_some_and(matches));
        let ids: Vec<String> = ids.map(i32::to_string).collect();
        let plural = if ids.len() == 1 { "" } else { "s" };
        (!ids.is_empty()).then(|| format!("node{plural} {}", ids.join(", ")))
    };
    if let Some(down) = list(&|node| matches!(node.state, State::Down | State::Unreachable)) {
        format!("Start {down}.")
    } else if let Some(bad) = list(&Node::has_bad_disk) {
        format!("Fix the disk of {bad} as described above.")
    } else if let Some(offline) = list(&|node| described.contains(&node.id)) {
        format!("Bring the replicas of {offline} online as described below.")
    } else {
        let behind = list(&|_| true).unwrap_or_default();
        format!("Wait for {behind} to catch up. If this lasts, check the logs there.")
    }
}

#[cfg(test)]
mod tests {
    use trialog_extension::balance;
    use trialog_wire::ids::Uuid;

    use super::*;

    #[test]
    fn only_the_replica_that_self_healing_adds_may_be_out_of_sync() {
        let topic_id = Uuid([7; 16]);
        let state = balance::State::parse(&format!("move=new-brokers:{topic_id}:0:1,2:1,3:0"));
        // Returns the numbers of under-replicated partitions and of problems.
        let report = |replicas: &[i32], isr: &[i32], min_isr| {
            let partition = MetadataResponsePartition {
                leader_id: 1,
                replica_nodes: replicas.to_vec(),
                isr_nodes: isr.to_vec(),
                ..Default::default()
            };
            let mut topic = Topic::default();
            let mut faults = Faults::default();
            let target = target_of(&state, topic_id, &partition);
            faults.add(&mut topic, min_isr, &partition, target, false);
            let problems = faults.problems(&BTreeMap::new(), &BTreeSet::new());
            (topic.under_replicated, problems.len())
        };
        assert_eq!(report(&[1, 3, 2], &[1, 2], 2), (0, 0));
        assert_eq!(report(&[1, 3, 2], &[1, 2], 3), (0, 1), "writes fail");
        assert_eq!(report(&[1, 3, 2], &[1], 1), (1, 1), "the source lags");
        assert_eq!(report(&[1, 3], &[1], 1), (1, 1), "the move has ended");
    }
}
