//! `overlapping-uploads`: two replicas roll at different offsets, and each hands the leadership to
//! the other once it has uploaded a segment. The next upload then begins within the previous one.
//!
//! The topic has no clients, and keeps its local segments. Their deletion would soon move the local
//! start past an overlap, and hide what a replica makes of it.

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::MachineId;
use trialog_sim_env::{Signal, newest};
use trialog_sim_machine::machine_of;
use trialog_sim_trace::Injection;
use trialog_wire::ids::Offset;

use super::diverged_uploads::{Property, create_topic, produce, view};
use super::preferred_leader::{is_reassigning, request_leader};
use super::{Active, Done, Targeted};
use crate::world::host::Env;

const TOPIC: &str = "overlapping-uploads";
/// Each replica draws its own jitter for each segment.
const PROPERTIES: &[Property] = &[
    ("segment.ms", "800"),
    ("segment.jitter.ms", "800"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("local.retention.ms", "-2"),
    ("local.retention.bytes", "-2"),
];
const WRITE_INTERVAL: u64 = 100 * MILLISECOND;
const CREATION_INTERVAL: u64 = 300 * MILLISECOND;
/// The writes wait while this many records have no copy. They fill more than two segments.
const BACKLOG_MAX: i64 = 25;
/// Both replicas may have rolled at the end of one upload, but seldom at each.
const HANDOVERS: u8 = 3;
const TIMEOUT: u64 = 10 * SECOND;

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Until the leader has copies beyond `from`, which is unknown at first.
    Uploading { from: Option<Offset> },
    /// Until the broker `target` leads. The copies end at `copied_end`.
    HandingOver { target: i32, copied_end: Offset },
}

#[derive(Clone, Debug)]
struct OverlappingUploads {
    stage: Stage,
    handovers: u8,
    next_request: u64,
    deadline: u64,
}

pub fn arm(env: &mut Env, fault: Active) {
    if env.machines[0].config().remote_log_storage_system_enable() {
        let state = OverlappingUploads {
            stage: Stage::Uploading { from: None },
            handovers: 0,
            next_request: env.now,
            deadline: env.now + TIMEOUT,
        };
        super::arm(env, fault, state);
    }
}

impl Targeted for OverlappingUploads {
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
        let Some(topic) = newest(&env.machines)?.topics.by_name(TOPIC) else {
            self.next_request = env.now + CREATION_INTERVAL;
            create_topic(env, TOPIC, PROPERTIES);
            return None;
        };
        self.next_request = env.now + WRITE_INTERVAL;
        let (topic_id, state) = (topic.id, topic.partitions.get(&0)?.clone());
        let leader = machine_of(state.leader.0)?;
        let (end, copied_end) = view(env, TOPIC, leader).map(|log| (log.end, log.copied_end))?;
        if end.0 - copied_end.0 < BACKLOG_MAX {
            let value = vec![0; fault.draws.between(50, 150) as usize];
            produce(env, leader, (topic_id, 0), 1, value.into());
        }
        match self.stage {
            Stage::Uploading { from: None } => {
                let from = Some(copied_end);
                self.stage = Stage::Uploading { from };
            }
            Stage::Uploading { from: Some(from) } if copied_end <= from => {}
            Stage::Uploading { .. } if self.handovers == HANDOVERS => return Some(Done),
            Stage::Uploading { .. } => {
                let target = *state.isr.iter().find(|id| **id != state.leader.0)?;
                env.emit_fault(leader, || Injection::Begin {
                    fault: fault.name(),
                });
                self.stage = Stage::HandingOver { target, copied_end };
            }
            Stage::HandingOver {
                target,
                copied_end: before,
            } if state.leader.0 == target => {
                env.count(fault.name());
                self.handovers += 1;
                let from = Some(copied_end.max(before));
                self.stage = Stage::Uploading { from };
            }
            Stage::HandingOver { .. } if is_reassigning(&state) => {}
            Stage::HandingOver { target, .. } => {
                request_leader(env, leader, (TOPIC, 0), state.replicas, target);
            }
        }
        None
    }
}
