//! `diverged-uploads`: a follower is down while its leader uploads segments and deletes older ones. It then wins an unclean election, and
//! reuses the offsets. The object store has two histories, and lacks the new leader's log start.
//!
//! The fault writes to a topic of its own, so the checkers of clients need no exemption for the lost records.

use bytes::Bytes;
use trialog_log::LogView;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::message;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::text::Nanos;
use trialog_sim_env::inject::inject_after;
use trialog_sim_env::inject::network::block;
use trialog_sim_env::{Signal, newest};
use trialog_sim_machine::{machine_of, node_id};
use trialog_sim_trace::{Direction, Injection};
use trialog_wire::ids::{Offset, PartitionIndex, Uuid};
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::{Request, Str};

use super::{Active, Done, Targeted};
use crate::plan::PlannedFault;
use crate::world::actors::api_probes::ApiProbes;
use crate::world::host::Env;

const TOPIC: &str = "diverged-uploads";
const WRITE_INTERVAL: u64 = 400 * MILLISECOND;
const DOWNTIME: u64 = 4 * SECOND;
/// The properties of a topic whose replicas can diverge, and then depend on the remote tier.
pub(super) const DIVERGING: &[Property] = &[
    ("local.retention.bytes", "1"),
    ("unclean.leader.election.enable", "true"),
];

pub(super) type Property = (&'static str, &'static str);

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Until the follower has remote records.
    Replicating,
    /// Until the follower is back. The leader deletes the records below `start`.
    Diverging {
        follower: MachineId,
        start: Offset,
        until: u64,
    },
    /// The former follower leads.
    Overwriting { until: u64 },
}

#[derive(Clone, Debug)]
struct DivergedUploads {
    stage: Stage,
    next_write: u64,
}

pub fn arm(env: &mut Env, fault: Active) {
    if env.machines[0].config().remote_log_storage_system_enable()
        && create_topic(env, TOPIC, DIVERGING) == Some(true)
    {
        super::arm(
            env,
            fault,
            DivergedUploads {
                stage: Stage::Replicating,
                next_write: 0,
            },
        );
    }
}

/// Requests a tiered topic with two replicas, tiny segments and these further `properties`.
pub(super) fn create_topic(
    env: &mut Env,
    topic: &'static str,
    properties: &[Property],
) -> Option<bool> {
    // The blocked link must not keep the metadata from a replica.
    let (controller, _) = env
        .active_controller()
        .filter(|(_, node)| node.image().topics.id(topic).is_none())?;
    let mut brokers = (0..env.brokers).filter(|at| *at != controller);
    let replicas = [brokers.next()?, brokers.next()?];
    let configs = [
        ("remote.storage.enable", "true"),
        ("cleanup.policy", "delete"),
        ("internal.segment.bytes", "1200"),
        ("min.insync.replicas", "1"),
    ];
    let configs = configs.iter().chain(properties).map(|&(name, value)| {
        message!(create_topics_request::CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into())
        })
    });
    let assignments = vec![message!(
        create_topics_request::CreatableReplicaAssignment {
            broker_ids: replicas.map(node_id).into()
        }
    )];
    let topics = vec![message!(create_topics_request::CreatableTopic {
        name: topic.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments,
        configs: configs.collect()
    })];
    Some(send(
        env,
        replicas[0],
        &message!(CreateTopicsRequest { topics }),
    ))
}

impl Targeted for DivergedUploads {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        _: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        (matches!(signal, Signal::Stepped) && self.next_write <= env.now).then_some(())?;
        self.next_write = env.now + WRITE_INTERVAL;
        let topic = newest(&env.machines)?.topics.by_name(TOPIC)?;
        let (topic_id, state) = (topic.id, topic.partitions.get(&0)?.clone());
        let leader = machine_of(state.leader.0)?;
        let value = vec![0; fault.draws.between(200, 500) as usize];
        produce(env, leader, (topic_id, 0), 1, value.into());
        match self.stage {
            Stage::Replicating => {
                let follower = machine_of(*state.isr.iter().find(|id| **id != state.leader.0)?)?;
                let start = view(env, TOPIC, follower)
                    .filter(|view| view.log_start < view.start)?
                    .start;
                env.emit_fault(follower, || Injection::Begin {
                    fault: fault.name(),
                });
                stop(env, fault, follower, DOWNTIME);
                block(
                    env,
                    leader,
                    follower,
                    Direction::Outgoing,
                    DOWNTIME + 2 * SECOND,
                );
                self.stage = Stage::Diverging {
                    follower,
                    start,
                    until: env.now + DOWNTIME,
                };
            }
            Stage::Diverging { start, until, .. } if env.now < until => {
                delete_records(env, leader, start)
            }
            Stage::Diverging { follower, .. } if state.isr.contains(&node_id(follower)) => {
                self.stage = Stage::Replicating
            }
            Stage::Diverging { .. } => {
                stop(env, fault, leader, DOWNTIME);
                env.count(fault.name());
                self.stage = Stage::Overwriting {
                    until: env.now + 3 * DOWNTIME,
                };
            }
            Stage::Overwriting { until } => return (until <= env.now).then_some(Done),
        }
        None
    }
}

/// Sends one record to a partition. Returns false if its leader is unavailable.
pub(super) fn produce(
    env: &mut Env,
    leader: MachineId,
    (topic_id, index): (Uuid, i32),
    acks: i16,
    value: Bytes,
) -> bool {
    let record = RecordToWrite {
        timestamp: env.machines[leader].times(env.now).0.wall.0,
        value: Some(value),
        ..RecordToWrite::default()
    };
    let partition_data = vec![message!(produce_request::PartitionProduceData {
        index,
        records: Some(encode_batch(BatchOptions::default(), &[record]))
    })];
    let topic_data = vec![message!(produce_request::TopicProduceData {
        topic_id,
        partition_data
    })];
    send(
        env,
        leader,
        &message!(ProduceRequest {
            acks,
            timeout_ms: 1000,
            topic_data
        }),
    )
}

pub(super) fn view<'a>(env: &'a Env, topic: &str, machine: MachineId) -> Option<LogView<'a>> {
    let node = env.machines[machine].node()?;
    node.store().view(
        node.store()
            .find(node.image().topics.id(topic)?, PartitionIndex(0))?,
    )
}

pub(super) fn stop(env: &mut Env, fault: &mut Active, machine: MachineId, downtime: u64) {
    inject_after(
        env,
        0,
        PlannedFault {
            duration: Some(Nanos(downtime)),
            ..fault.step(Fault::CleanRestart, machine)
        },
    );
}

fn delete_records(env: &mut Env, leader: MachineId, Offset(offset): Offset) {
    let partitions = vec![message!(delete_records_request::DeleteRecordsPartition {
        offset
    })];
    let topics = vec![message!(delete_records_request::DeleteRecordsTopic {
        name: Str::from(TOPIC),
        partitions
    })];
    send(env, leader, &message!(DeleteRecordsRequest { topics }));
}

pub(super) fn send(env: &mut Env, machine: MachineId, request: &impl Request) -> bool {
    env.with(|probes: &mut ApiProbes, env| probes.send_unchecked(env, machine, request))
}
