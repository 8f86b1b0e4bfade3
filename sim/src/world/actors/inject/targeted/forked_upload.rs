//! `forked-upload`: a follower stops in the middle of a segment, which its leader fills and uploads.
//! It then wins an unclean election, and fills that segment with other records. The remote segment
//! begins in the log's history and ends in a lost one.
//!
//! Unlike [`diverged_uploads`](super::diverged_uploads), each stage ends as soon as it has had its
//! effect, so that the fault fits into a tiny seed. It too has a topic without clients.

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::network::block;
use trialog_sim_env::{Signal, newest};
use trialog_sim_machine::{machine_of, node_id};
use trialog_sim_trace::{Direction, Injection};
use trialog_wire::ids::{Offset, PartitionIndex};

use super::diverged_uploads::{DIVERGING, create_topic, produce, stop, view};
use super::{Active, Done, Targeted};
use crate::world::host::Env;

const TOPIC: &str = "forked-upload";
const WRITE_INTERVAL: u64 = 80 * MILLISECOND;
const CREATION_INTERVAL: u64 = 300 * MILLISECOND;
/// The restart only has to remove the follower from the ISR.
const FOLLOWER_DOWNTIME: u64 = 100 * MILLISECOND;
/// How long the follower cannot fetch. It exceeds the interval of uploads.
const BLOCKED: u64 = 3 * SECOND;
const LEADER_DOWNTIME: u64 = 1500 * MILLISECOND;
const SHARED_RECORDS: i64 = 8;
/// The follower stops while the active segment has fewer records. A segment takes at least six.
const SHARED_OF_SEGMENT: i64 = 3;
/// The new leader passes the end of the forked segment with this many records.
const NEW_RECORDS: i64 = 15;
const TIMEOUT: u64 = 20 * SECOND;

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Until both replicas have records. A wait for the first upload would take too long.
    Replicating,
    /// Until the leader has uploaded the offset `fork`, which the follower lacks.
    Uploading { follower: MachineId, fork: Offset },
    /// Until the former follower leads, and has reused the offsets from `fork` on.
    Overwriting { follower: MachineId, fork: Offset },
}

#[derive(Clone, Debug)]
struct ForkedUpload {
    stage: Stage,
    next_request: u64,
    deadline: u64,
}

pub fn arm(env: &mut Env, fault: Active) {
    if env.machines[0].config().remote_log_storage_system_enable() {
        let state = ForkedUpload {
            stage: Stage::Replicating,
            next_request: env.now,
            deadline: env.now + TIMEOUT,
        };
        super::arm(env, fault, state);
    }
}

impl Targeted for ForkedUpload {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        _: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        (matches!(signal, Signal::Stepped) && self.next_request <= env.now).then_some(())?;
        if env.now > self.deadline {
            return Some(Done);
        }
        let image = newest(&env.machines)?;
        let Some(topic) = image.topics.by_name(TOPIC) else {
            self.next_request = env.now + CREATION_INTERVAL;
            create_topic(env, TOPIC, DIVERGING);
            return None;
        };
        self.next_request = env.now + WRITE_INTERVAL;
        let (topic_id, state) = (topic.id, topic.partitions.get(&0)?.clone());
        let all_are_active = state.replicas.iter().all(|id| image.is_active(*id));
        let leader = machine_of(state.leader.0)?;
        let (end, copied_end) = view(env, TOPIC, leader).map(|log| (log.end, log.copied_end))?;
        let value = vec![0; fault.draws.between(60, 120) as usize];
        produce(env, leader, (topic_id, 0), 1, value.into());
        match self.stage {
            Stage::Replicating if end.0 >= SHARED_RECORDS && has_just_rolled(env, leader, end)? => {
                let follower = machine_of(*state.isr.iter().find(|id| **id != state.leader.0)?)?;
                env.emit_fault(follower, || Injection::Begin {
                    fault: fault.name(),
                });
                stop(env, fault, follower, FOLLOWER_DOWNTIME);
                block(env, leader, follower, Direction::Outgoing, BLOCKED);
                self.stage = Stage::Uploading {
                    follower,
                    fork: end,
                };
            }
            Stage::Uploading { follower, fork } if copied_end > fork && all_are_active => {
                if leader == follower || state.isr.contains(&node_id(follower)) {
                    self.stage = Stage::Replicating;
                } else {
                    stop(env, fault, leader, LEADER_DOWNTIME);
                    self.stage = Stage::Overwriting { follower, fork };
                }
            }
            Stage::Overwriting { follower, fork } if leader == follower => {
                (end.0 >= fork.0 + NEW_RECORDS).then_some(())?;
                env.count(fault.name());
                return Some(Done);
            }
            Stage::Replicating | Stage::Uploading { .. } | Stage::Overwriting { .. } => {}
        }
        None
    }
}

fn has_just_rolled(env: &Env, leader: MachineId, end: Offset) -> Option<bool> {
    let node = env.machines[leader].node()?;
    let topic = node.image().topics.id(TOPIC)?;
    let log = node.store().find(topic, PartitionIndex(0))?;
    let recent = Offset(end.0 - SHARED_OF_SEGMENT);
    Some(node.store().closed_segment(log, recent).is_some())
}
