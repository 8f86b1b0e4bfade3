//! The state of a run, its event loop, and the questions that actions have about the cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::io::{CloseReason, Input};
use trialog_log::LogView;
use trialog_partition::Partition;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::names::topic_name;
use trialog_sim_base::net::{Link, MachineId, Net};
use trialog_sim_check_cluster::stray_deletions::StrayDeletions;
use trialog_sim_env::inject::Injector;
use trialog_sim_env::newest;
use trialog_sim_harness::{Plan, Report};
use trialog_sim_machine::{machine_of, node_id};
use trialog_sim_model::topics::TopicRules;
use trialog_sim_model::voters::VoterHistory;
use trialog_wire::ids::PartitionIndex;
use trialog_wire::wire::Str;

use crate::client::Client;
use crate::healing::LastingFaults;
use crate::host::{Env, Observer};
use crate::import::{Importer, Imports};
use crate::setup::{Setup, Workload};

#[derive(Debug)]
pub struct World {
    pub env: Env,
    pub setup: Setup,
    pub client: Client,
    pub lasting: LastingFaults,
    pub importers: [Importer; 2],
    /// The batches that an importer has sent last.
    pub last_import: Option<Bytes>,
    pub topic: Str,
    /// The random stream of the current action.
    pub draws: Draws,
    /// The partition that the current action concerns.
    pub partition: i32,
}

pub fn topic_partition(index: i32) -> TopicPartition {
    TopicPartition { topic: 0, index }
}

impl World {
    pub fn new(plan: &Plan, workload: Workload) -> World {
        let mut draws = Draws::new(plan.seed, "setup", 0);
        let setup = Setup::draw(plan.seed, workload, &mut draws);
        let mut machines = setup
            .cluster
            .build(plan.seed, &setup.properties, plan.mutant);
        if let Some(metadata) = setup.old_logs.metadata {
            metadata.install(&mut machines);
        }
        let mut net = Net::new(trialog_sim_machine::names(machines.len()), Vec::new());
        // The check for lost wake-ups is expensive in a short run, in which most steps are rare.
        let is_checked = draws.one_in(16);
        for (index, machine) in machines.iter_mut().enumerate() {
            machine.is_checked = is_checked;
            for other in 0..index {
                let link = Link {
                    latency: draws.pick(&[100_000, 500_000, 3_000_000]),
                    per_kib: 100,
                    split_per_million: 0,
                    buffer: 1 << 20,
                };
                net.join([other, index], link);
            }
        }
        let (mut host, topic) = (Observer::default(), topic_name(0));
        host.imports = (workload == Workload::Import).then(|| Imports::new(plan.seed));
        host.model.set_strictness(plan.strictness);
        host.model.voters = VoterHistory::new(&machines);
        host.model.topics.creating(
            0,
            &topic,
            setup.partitions,
            TopicRules::of(&setup.topic_configs),
        );
        World {
            env: Env::new(
                plan.seed,
                machines,
                net,
                host,
                vec![
                    Box::new(Injector::default()),
                    Box::new(StrayDeletions::default()),
                ],
            ),
            setup,
            client: Client::default(),
            lasting: LastingFaults::default(),
            importers: Default::default(),
            last_import: None,
            topic: topic.into(),
            draws,
            partition: 0,
        }
    }

    pub fn is_violated(&self) -> bool {
        self.env.host.model.violation().is_some()
    }

    /// Runs until `find` has a result. `None` after `timeout` nanoseconds, or after a violation.
    pub fn run_to<T>(&mut self, timeout: u64, find: impl Fn(&World) -> Option<T>) -> Option<T> {
        let deadline = self.env.now + timeout;
        while !self.is_violated() {
            if let Some((machine, conn)) = self.env.host.finished.pop_first() {
                let reason = CloseReason::PeerClosed;
                self.env.step_node(machine, Input::Closed { conn, reason });
            } else if let Some(imports) = &mut self.env.host.imports
                && let Some(reply) = imports.replies.pop_front()
            {
                self.on_reply(&reply);
            } else if let Some(found) = find(self) {
                return Some(found);
            } else if self.env.now >= deadline || !self.env.advance() {
                break;
            }
        }
        None
    }

    pub fn run_until(&mut self, timeout: u64, is_done: impl Fn(&World) -> bool) -> Option<()> {
        self.run_to(timeout, |world| is_done(world).then_some(()))
    }

    pub fn run_for(&mut self, duration: u64) {
        self.run_until(duration, |_| false);
    }

    /// The partition in the newest metadata.
    pub fn state(&self) -> Option<&trialog_metadata::Partition> {
        let topic = newest(&self.env.machines)?.topics.by_name(&self.topic)?;
        topic.partitions.get(&self.partition)
    }

    pub fn replica(&self, machine: MachineId) -> Option<&Partition> {
        let mut replicas = self.env.machines[machine].node()?.partitions().iter();
        replicas.find(|replica| {
            replica.index == PartitionIndex(self.partition) && replica.topic == self.topic
        })
    }

    pub fn log(&self, machine: MachineId) -> Option<LogView<'_>> {
        self.env.machines[machine]
            .node()?
            .store()
            .view(self.replica(machine)?.log)
    }

    /// Whether the broker acts as the leader, perhaps as a deposed one.
    pub fn leads(&self, machine: MachineId) -> bool {
        self.replica(machine)
            .is_some_and(|replica| replica.usable(None).is_ok())
    }

    /// The leader in the newest metadata, once it acts as one.
    pub fn leader(&self) -> Option<MachineId> {
        machine_of(self.state()?.leader.0).filter(|leader| self.leads(*leader))
    }

    /// In the order of the assignment, which is that of elections.
    pub fn followers(&self) -> Vec<MachineId> {
        let ids = self
            .state()
            .into_iter()
            .flat_map(|state| state.replicas.iter().filter(|id| **id != state.leader.0));
        ids.filter_map(|id| machine_of(*id)).collect()
    }

    /// The ids of the brokers that have not died for good.
    pub fn live_brokers(&self) -> impl Iterator<Item = i32> {
        (0..self.env.brokers)
            .map(node_id)
            .filter(move |id| !self.is_dead(*id))
    }

    pub fn report(&self, last_action: u16) -> Report {
        let env = &self.env;
        let partitions = newest(&env.machines)
            .into_iter()
            .flat_map(|image| image.topics.partitions_after(None));
        let epochs = partitions.map(|(.., state)| u64::from(state.leader_epoch.0.unsigned_abs()));
        let promoted = self.imports().filter(|imports| imports.is_promoted);
        let imported = promoted.map_or(0, |imports| imports.source.batches.len());
        Report {
            hash: env.hash(),
            last_action,
            operations: env.host.model.operations(),
            counts: BTreeMap::from([
                ("steps", env.queue.popped()),
                ("leader_epochs", epochs.sum()),
                ("balance_moves", env.host.balance_moves),
                ("imported_batches", imported as u64),
            ]),
            marks: env.marks.clone(),
            mattered: env
                .machines
                .iter()
                .map(|machine| machine.mutants().mattered())
                .sum(),
            violation: env.host.model.violation().cloned(),
            suspicion: env.host.model.suspicion().cloned(),
        }
    }
}
