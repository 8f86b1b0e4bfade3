//! Drives a [`Healer`] as the node does. Time passes, and replicas catch up, only on request.

use std::time::Duration;

use trialog_base::collect::set_of;
use trialog_base::event::{BalanceEvent, Event, MoveStage};
use trialog_base::io::{Cx, Effect, Effects};
use trialog_base::time::Now;
use trialog_base::work;
use trialog_extension::balance::{Move, Obstacle};
use trialog_wire::AlterPartitionRequest;
use trialog_wire::alter_partition_request::{PartitionData, TopicData};

use crate::tests::configs::alteration;
use crate::tests::*;

/// `trialog.balance.delay.ms`.
pub(super) const DELAY: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_millis(100);

pub(super) struct Fixture {
    pub world: World,
    /// The stage of each move event so far.
    pub stages: Vec<MoveStage>,
    healer: Healer,
    now: Now,
    /// The replay of the batches whose commit the healer has seen, and their number.
    notified: Image,
    notified_batches: usize,
}

impl Fixture {
    /// Brokers from 1 up, one for each letter of `racks`.
    pub fn new(enabled: &str, racks: &str) -> Fixture {
        let delay = DELAY.as_millis().to_string();
        let mut cluster = Fixture {
            world: World::started(&[("trialog.balance.delay.ms", delay.as_str())]),
            stages: Vec::new(),
            healer: Healer::default(),
            now: Now::default(),
            notified: Image::default(),
            notified_batches: 0,
        };
        for (rack, id) in racks.chars().zip(1..) {
            cluster.join(id, rack);
        }
        cluster.set(&Resource::all_brokers(), "trialog.balance", enabled);
        cluster
    }

    pub fn set(&mut self, resource: &Resource, name: &str, value: &str) {
        let change = alteration(
            resource.kind,
            &resource.name,
            &[(name, Operation::Set, value)],
        );
        self.world.alter(&change).expect("a valid property");
    }

    pub fn join(&mut self, id: i32, rack: char) {
        let unique = id as u8 + 110;
        let registration = Registration {
            node_id: NodeId(id),
            rack: Some(rack.to_string()),
            log_dirs: vec![Uuid([unique; 16])],
            ..me(unique)
        };
        self.world.controller.register(registration, true);
        self.unfence(id);
    }

    pub fn unfence(&mut self, id: i32) {
        self.world.controller.unfence(NodeId(id));
        self.world.settle();
        self.healer.note_unfenced(&self.world.controller);
    }

    /// Fences brokers, and runs beyond the delay.
    pub fn kill(&mut self, ids: &[i32]) {
        self.world.fence(ids);
        self.run_for(2 * DELAY);
    }

    /// The next controller has only the metadata.
    pub fn fail_over(&mut self) {
        let world = &mut self.world;
        world
            .controller
            .deactivate(&world.committed, &mut Mutants::default());
        world.controller.activate(&me(1), &[]);
        world.settle();
        self.healer = Healer::default();
    }

    pub fn run_for(&mut self, time: Duration) {
        let end = self.now.mono + time;
        self.notify();
        while self.now.mono < end {
            while let Some(records) = self.resume() {
                self.world.append(records);
                self.notify();
            }
            self.now.mono = self.now.mono + TICK;
            self.now.wall.0 += TICK.as_millis() as i64;
        }
    }

    /// Each leader adds the replicas of all active brokers to its ISR.
    pub fn catch_up(&mut self) {
        let image = self.world.committed.clone();
        for (topic_id, partition_index, partition) in image.topics.partitions_after(None) {
            let mut new_isr = partition.replicas.clone();
            new_isr.retain(|id| image.is_active(*id));
            if partition.leader == NodeId::NONE || new_isr.len() == partition.isr.len() {
                continue;
            }
            let proposal = PartitionData {
                partition_index,
                leader_epoch: partition.leader_epoch.0,
                partition_epoch: partition.partition_epoch,
                new_isr,
                ..Default::default()
            };
            let request = AlterPartitionRequest {
                broker_id: partition.leader.0,
                broker_epoch: image.broker_epoch(partition.leader),
                topics: vec![TopicData {
                    topic_id,
                    partitions: vec![proposal],
                    ..Default::default()
                }],
                ..Default::default()
            };
            let controller = &mut self.world.controller;
            let outcome = controller.alter_partition(&request, &mut Mutants::default());
            assert!(!outcome.records.is_empty(), "{:?}", outcome.response);
            self.world.append(outcome.records);
        }
    }

    /// Completes moves until the controller has written nothing for longer than the delay.
    pub fn converge(&mut self) {
        for _ in 0..50 {
            let batches = self.world.log.len();
            self.catch_up();
            self.run_for(2 * DELAY);
            if self.world.log.len() == batches {
                self.world.check();
                return;
            }
        }
        panic!(
            "the moves never end: {}",
            self.world.committed.balance_state()
        );
    }

    pub fn running(&self) -> Vec<Move> {
        let running = self.world.committed.balance_state().running;
        running.into_iter().map(|each| each.step).collect()
    }

    pub fn obstacles(&self) -> Vec<Obstacle> {
        let waiting = self.world.committed.balance_state().waiting;
        waiting.iter().map(|group| group.obstacle).collect()
    }

    /// The replicas of each partition.
    pub fn assignment(&self) -> Vec<Vec<i32>> {
        let partitions = self.world.committed.topics.partitions_after(None);
        partitions
            .map(|(_, _, partition)| partition.replicas.clone())
            .collect()
    }

    pub fn count_replicas(&self, id: i32) -> usize {
        self.assignment()
            .iter()
            .filter(|replicas| replicas.contains(&id))
            .count()
    }

    pub fn count_racks(&self, replicas: &[i32]) -> usize {
        set_of(
            replicas
                .iter()
                .map(|id| &self.world.committed.brokers[id].rack),
        )
        .len()
    }

    /// Each throttle as `RESOURCE SIDE VALUE`.
    pub fn throttles(&self) -> Vec<String> {
        let mut throttles = Vec::new();
        for (resource, properties) in &self.world.committed.configs {
            for (name, value) in properties {
                if let Some((side, _)) = name.split_once(".replication.throttled.") {
                    throttles.push(format!("{} {side} {value}", resource.name));
                }
            }
        }
        throttles.sort();
        throttles
    }

    /// Runs the chunk that is due, and its job.
    fn resume(&mut self) -> Option<Vec<VersionedRecord>> {
        let mut out = Effects::default();
        let mut mutants = Mutants::default();
        let mut cx = Cx::new(self.now, &mut out, &self.world.rng, &mut mutants);
        let records = self.healer.resume(&mut cx, &mut self.world.controller)?;
        if let Some(Effect::Work { token, job }) = cx.out.effects.pop() {
            self.healer.on_worked(&mut cx, token, work::run(job));
        }
        for event in out.events {
            if let Event::Balance(event) = event
                && let BalanceEvent::Move { stage, .. } = *event
            {
                self.stages.push(stage);
            }
        }
        Some(records)
    }

    fn notify(&mut self) {
        for batch in &self.world.log[self.notified_batches..] {
            let mut delta = Delta::default();
            let last = Offset(self.notified.offset.0 + batch.len() as i64);
            self.notified
                .replay(
                    last,
                    LeaderEpoch(1),
                    batch.clone(),
                    &mut delta,
                    &mut Mutants::default(),
                )
                .expect("our own log");
            self.healer
                .on_committed(self.now.mono, &self.notified, &delta);
        }
        self.notified_batches = self.world.log.len();
    }
}
