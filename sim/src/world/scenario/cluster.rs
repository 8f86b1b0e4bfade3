//! The support for cluster scenarios: routing calls, isolating nodes, listing each replica's records, and waiting until the cluster is stable.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use trialog_base::config::broker_key;
use trialog_core::mark::Mark;
use trialog_core::mutant::Mutant;
use trialog_metadata::{Image, Partition};
use trialog_partition::Watch;
use trialog_partition::follower::TAIL_FILE_PREFIX;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::disk::PowerLoss;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::{ClientId, MachineId, Outcome};
use trialog_sim_client::caller::{Call, values};
use trialog_sim_env::inject::middlebox;
use trialog_sim_env::inject::network::{clog, way};
use trialog_sim_env::newest;
use trialog_sim_machine::{Identity, Machine};
use trialog_sim_trace::Direction;
use trialog_wire::ids::PartitionIndex;

use super::{Runner, caller};
use crate::plan::DynamicQuorum;
use crate::world::host::clients;

/// Links stay down until the scenario heals them.
const FOREVER: u64 = u64::MAX / 4;
/// The longest wait for a cluster to become stable, in nanoseconds.
const SETTLE_TIMEOUT: u64 = 300 * SECOND;
/// How many seeds are tried to make the first node the active controller.
const ELECTIONS: u64 = 50;
/// The longest wait for metadata to reach all nodes, in nanoseconds.
const PROPAGATION_TIMEOUT: u64 = 5 * SECOND;
/// The cluster has reacted to a dead broker or a lagging follower this long after the timeout.
const SLACK: u64 = 5 * SECOND;

impl Runner {
    /// A fault-free cluster whose first `controllers` nodes have that role, with these extra properties. Either all nodes serve and the first
    /// is the active controller, or all are `off`.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub(crate) fn with_controllers(
        mutant: Option<Mutant>,
        (nodes, controllers): (usize, usize),
        log_dirs: usize,
        dynamic_quorum: Option<DynamicQuorum>,
        properties: &BTreeMap<String, String>,
        off: bool,
    ) -> Result<(Runner, String), String> {
        let names = trialog_sim_machine::names(nodes);
        let identity = Identity {
            is_broker: true,
            index: 0,
            names: &names,
            controllers: 0..controllers,
            dynamic_quorum,
        };
        let config = |properties: &BTreeMap<String, String>| {
            let config = identity.config(properties, log_dirs);
            config.map_err(|errors| errors.to_string())
        };
        let base = config(&BTreeMap::new())?;
        let is_reserved = |name: &&String| {
            base.set().contains_key(*name)
                || name.ends_with("log.dir")
                || name.ends_with("log.dirs")
                || *name == "controller.quorum.voters"
        };
        if let Some(name) = properties.keys().find(is_reserved) {
            return Err(format!("{name} cannot be set in a scenario"));
        }
        config(properties)?;
        let all: Vec<MachineId> = (0..nodes).collect();
        let new_runner = |seed| {
            Runner::fault_free_with(
                mutant,
                log_dirs,
                (nodes, controllers),
                dynamic_quorum,
                properties,
                seed,
            )
        };
        if off {
            let mut runner = new_runner(0);
            runner.fault(&all, Fault::PowerCut, PowerLoss::Lose);
            return Ok((runner, format!("{nodes} nodes, all off")));
        }
        // The first candidate becomes the active controller, and the seed decides which node that is.
        let mut begun = (0..ELECTIONS).map(|seed| {
            let mut runner = new_runner(seed);
            let ready = runner.ready();
            let controller = runner.call(None, Call::Controller);
            (runner, ready, controller)
        });
        // A mutant may violate an invariant before any election ends. The output then shows that.
        let first = begun.find(|(_, ready, controller)| {
            controller == "controller 1" || ready.contains("VIOLATED")
        });
        let (runner, ready, _) = first.ok_or("node 1 does not become the active controller")?;
        Ok((runner, ready))
    }

    /// Simulated time.
    pub(crate) fn now(&self) -> u64 {
        self.env.now
    }

    /// The rare branches that the nodes have taken.
    pub(crate) fn marks(&self) -> impl Iterator<Item = Mark> {
        self.env.marks.keys().copied()
    }

    /// How many nodes there are.
    pub(crate) fn nodes(&self) -> usize {
        self.env.machines.len()
    }

    /// Waits until all nodes serve.
    fn ready(&mut self) -> String {
        let nodes = self.env.machines.len();
        self.until(|runner| {
            let ready = runner.env.machines.iter().all(Machine::serves);
            ready.then(|| format!("{nodes} nodes"))
        })
    }

    /// The node that a client with fresh metadata would call: the partition's leader, or else the first node with the newest metadata.
    pub(super) fn target_of(&self, call: &Call) -> Result<MachineId, String> {
        let Some((topic, index)) = call.partition() else {
            let all = 0..self.env.machines.len();
            let serve = all.filter(|machine| self.env.machines[*machine].serves());
            let known = |machine: &MachineId| {
                let node = self.env.machines[*machine].node();
                Reverse(node.map(|node| node.image().offset))
            };
            let any = serve.min_by_key(known);
            return any.ok_or_else(|| "no node serves".to_owned());
        };
        let partition =
            newest(&self.env.machines).and_then(|image| partition(image, topic, *index));
        let partition = partition.ok_or("UNKNOWN_TOPIC_OR_PARTITION")?;
        let leader = usize::try_from(partition.leader.0 - 1);
        leader.map_err(|_| "LEADER_NOT_AVAILABLE".to_owned())
    }

    /// Waits until all connected nodes have the current metadata, so that the next call is not served from a stale image.
    pub(super) fn await_metadata(&mut self) {
        let newest = newest(&self.env.machines).map(|image| image.offset);
        self.until_at_most(PROPAGATION_TIMEOUT, |runner| {
            let all = 0..runner.env.machines.len();
            let connected = all.filter(|machine| runner.is_connected(*machine));
            let mut nodes = connected.filter_map(|machine| runner.env.machines[machine].node());
            let all = nodes.all(|node| !node.is_ready() || Some(node.image().offset) >= newest);
            all.then(String::new)
        });
    }

    /// Does a node run, and is it linked to any other one?
    fn is_connected(&self, machine: MachineId) -> bool {
        let carries = |from, to| self.env.net.clogged_until(way(from, to)) <= self.env.now;
        let mut others = (0..self.env.machines.len()).filter(|other| *other != machine);
        self.env.machines[machine].paused_until <= self.env.now
            && others.any(|other| carries(machine, other) && carries(other, machine))
    }

    /// A caller makes its next call at the node of a machine.
    pub(super) fn send_to(&mut self, who: ClientId, machine: MachineId) -> Result<(), String> {
        let node = machine + 1;
        if !self.env.machines[machine].runs() {
            return Err(format!("node {node} is down"));
        }
        let ((), acts) = clients::with(&mut self.env, who, |client, cx| {
            caller(client).pin_to(cx, i32::try_from(node).unwrap_or(0));
        });
        clients::act(&mut self.env, who, acts, false);
        Ok(())
    }

    /// Whether a caller without a pending response was connected to one of these machines.
    pub(super) fn has_lost(&mut self, client: ClientId, machines: &[MachineId]) -> bool {
        machines.contains(&self.env.host.clients.slot(client).broker)
            && !self.caller(client).awaits_response()
    }

    /// Nothing passes between a machine and another one, or all others.
    pub(crate) fn isolate(&mut self, machine: MachineId, from: Option<MachineId>) -> String {
        let others = (0..self.env.machines.len()).filter(|other| *other != machine);
        let others = others.filter(|other| from.is_none_or(|from| from == *other));
        let ways = others.flat_map(|other| [(machine, other), (other, machine)]);
        clog(&mut self.env, &ways.collect::<Vec<_>>(), FOREVER);
        "cut off".to_owned()
    }

    /// A firewall resets a machine's connections with other nodes, and refuses new ones.
    pub(crate) fn reject(&mut self, machine: MachineId, direction: Direction) -> String {
        middlebox::reject(&mut self.env, machine, direction, FOREVER);
        "rejecting".to_owned()
    }

    /// A node leads a partition: it becomes the preferred leader, and is elected.
    pub(crate) fn lead(&mut self, (topic, index): (String, i32), node: i32) -> String {
        let image = newest(&self.env.machines);
        let known = image.and_then(|image| partition(image, &topic, index));
        let known = known.map(|partition| partition.replicas.clone());
        let mut replicas = known.unwrap_or_default();
        replicas.sort_by_key(|id| *id != node);
        let tp = (topic, index);
        let moved = self.call(
            None,
            Call::Move {
                tp: tp.clone(),
                replicas,
            },
        );
        match moved.as_str() {
            "moving" => self.call(None, Call::Elect { tp, unclean: false }),
            _ => moved,
        }
    }

    /// The running ones of these nodes get SIGTERM together.
    pub(crate) fn terminate(&mut self, machines: &[MachineId]) -> String {
        self.env.restarts = false;
        for machine in machines.iter().copied() {
            let host = &self.env.machines[machine];
            if host.runs() && !host.stopping {
                self.env.request_shutdown(machine);
            }
        }
        "stopping".to_owned()
    }

    /// Restores all links.
    pub(crate) fn heal(&mut self) -> String {
        for machine in &mut self.env.machines {
            machine.unreachable_until = machine.unreachable_until.min(self.env.now);
        }
        let mut out = Outcome::default();
        self.env.net.unclog(self.env.now, &mut out);
        self.env.deliver(out);
        "healed".to_owned()
    }

    /// A process stands still for a while.
    pub(crate) fn pause(&mut self, machine: MachineId, ms: u64) -> String {
        self.env.machines[machine].paused_until = self.env.now + ms * MILLISECOND;
        "paused".to_owned()
    }

    /// Sets a wall clock to `offset_ms` from the true time.
    pub(crate) fn set_clock(&mut self, machine: MachineId, offset_ms: i64) -> String {
        self.env.machines[machine].clock.set(offset_ms);
        self.env.host.checker.clock_is_set();
        "set".to_owned()
    }

    /// Sets a wall clock `ms` ahead of the true time, and moves the monotonic clock by as much.
    pub(crate) fn leap_clocks(&mut self, machine: MachineId, ms: u32) -> String {
        self.env.machines[machine].clock.leap(ms.into());
        self.env.host.checker.clock_leaps();
        self.set_clock(machine, ms.into())
    }

    /// Waits until brokers and partitions have been unchanged for longer than it takes to detect a dead broker or a lagging follower.
    pub(crate) fn settle(&mut self) -> String {
        let timeout = [
            broker_key::BROKER_SESSION_TIMEOUT_MS,
            broker_key::REPLICA_LAG_TIME_MAX_MS,
        ]
        .map(|key| self.env.machines[0].property(key));
        let timeout = timeout
            .into_iter()
            .max()
            .and_then(|ms| u64::try_from(ms).ok());
        let timeout = timeout.unwrap_or(0).saturating_mul(MILLISECOND);
        let quiet = timeout.min(SETTLE_TIMEOUT) + SLACK;
        let mut last = self.state();
        let mut since = self.env.now;
        let mut looked = self.env.now;
        let settled = self.until_at_most(SETTLE_TIMEOUT.max(quiet * 4), |runner| {
            if runner.env.now >= looked + 100 * MILLISECOND {
                looked = runner.env.now;
                let state = runner.state();
                if state != last {
                    (last, since) = (state, runner.env.now);
                }
            }
            (runner.env.now >= since + quiet).then(|| "settled".to_owned())
        });
        settled.unwrap_or_else(|| "it does not come to rest".to_owned())
    }

    /// The state that no longer changes in a stable cluster.
    fn state(&self) -> Vec<String> {
        let Some(image) = newest(&self.env.machines) else {
            return Vec::new();
        };
        let brokers = image.brokers.values();
        let brokers = brokers.map(|broker| format!("{broker:?}"));
        let partitions = image.topics.partitions_after(None);
        let partitions = partitions.map(|partition| format!("{partition:?}"));
        brokers.chain(partitions).collect()
    }

    /// Lists the records on each replica's disk, and whether its node considers itself the leader.
    pub(crate) fn replicas(&self, topic: &str, index: i32) -> String {
        let image = newest(&self.env.machines);
        let Some(partition) = image.and_then(|image| partition(image, topic, index)) else {
            return "UNKNOWN_TOPIC_OR_PARTITION".to_owned();
        };
        let id = image
            .and_then(|image| image.topics.id(topic))
            .unwrap_or_default();
        let mut replicas = partition.replicas.clone();
        replicas.sort_unstable();
        let lines = replicas.into_iter().map(|node| {
            let machine = usize::try_from(node - 1).unwrap_or(0);
            let machine = &self.env.machines[machine];
            let dir = format!("{topic}-{index}");
            let mut records = match held(machine, &dir, |name| name.ends_with(".log")) {
                records if records.is_empty() => "nothing".to_owned(),
                records => records.join(", "),
            };
            let tail = held(machine, &dir, |name| name.starts_with(TAIL_FILE_PREFIX));
            if !tail.is_empty() {
                records += &format!("; set aside {}", tail.join(", "));
            }
            let watermark = match machine.node() {
                None => "down".to_owned(),
                Some(node) => match node.partitions().find(id, PartitionIndex(index)) {
                    Some(replica) if replica.leads() => {
                        format!("leads, high watermark {}", replica.high_watermark().0)
                    }
                    Some(replica) if replica.is_verifying() => "elected, verifies".to_owned(),
                    Some(_) => "follows".to_owned(),
                    None => "no replica".to_owned(),
                },
            };
            format!("node {node}: {records}; {watermark}")
        });
        lines.collect::<Vec<_>>().join("\n")
    }

    /// Counts the followers that replicate a partition in a fetch session.
    pub(crate) fn sessions(&self, topic: &str, index: i32) -> String {
        let nodes = self.env.machines.iter().filter_map(Machine::node);
        let replicas = nodes.filter_map(|node| {
            let id = node.image().topics.id(topic)?;
            node.partitions().find(id, PartitionIndex(index))
        });
        let sessions = replicas.flat_map(|replica| replica.watchers.sessions(Watch::Writes));
        format!("{} followers have a session", sessions.count())
    }
}

fn partition<'a>(image: &'a Image, topic: &str, index: i32) -> Option<&'a Partition> {
    image.topics.by_name(topic)?.partitions.get(&index)
}

/// Offset and value of each record in the selected files of this directory.
fn held(machine: &Machine, dir: &str, is_selected: fn(&str) -> bool) -> Vec<String> {
    let disk = &machine.disk;
    let roots = 0..disk.roots();
    let segments = roots.flat_map(|root| {
        let mut logs = disk.list(root, &[dir]).unwrap_or_default();
        logs.retain(|name| is_selected(name));
        logs.into_iter().map(move |name| (root, name))
    });
    let records = segments.flat_map(|(root, name)| {
        let content = disk.content(root, &[dir], &name).unwrap_or_default();
        values(&bytes::Bytes::copy_from_slice(content), 0)
    });
    records.collect()
}
