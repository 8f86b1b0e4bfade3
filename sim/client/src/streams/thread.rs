//! A stream thread: one member of the group. Like the Java client, it reports its tasks only after a change or a failure.

use trialog_group::streams::StatusCode;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::message;
use trialog_wire::wire::streams_group_describe_response::Member;
use trialog_wire::wire::streams_group_heartbeat_request::{TaskIds, Topology};
use trialog_wire::wire::{
    ErrorCode, OffsetCommitRequest, Str, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};

use super::{Application, one_in, operator};
use crate::Cx;

const REBALANCE_TIMEOUT_MS: i32 = 3000;

/// The active and the standby tasks.
type Assignment = [Vec<TaskIds>; 2];

#[derive(Clone, Debug, Default)]
pub(super) struct Thread {
    /// Empty until it joins.
    pub id: Str,
    pub instance: Option<Str>,
    pub epoch: i32,
    /// The time of its next request.
    pub next_at: u64,
    /// The codes in the last response.
    statuses: Vec<i8>,
    endpoint_epoch: i32,
    running: Assignment,
    /// An assignment that it has received, and when it will have applied it.
    pending: Option<(Assignment, u64)>,
    /// The coordinator knows `running`.
    is_reported: bool,
    /// A commit that later heartbeats overtake.
    delayed_commit: Option<OffsetCommitRequest>,
}

impl Thread {
    pub fn new(instance: Option<Str>, next_at: u64) -> Thread {
        Thread {
            instance,
            next_at,
            ..Thread::default()
        }
    }

    pub fn has_status(&self, code: StatusCode) -> bool {
        self.statuses.contains(&(code as i8))
    }

    /// Whether it is `member`, and runs that member's tasks.
    pub fn agrees_with(&self, member: &Member) -> bool {
        let assigned = [
            &member.assignment.active_tasks,
            &member.assignment.standby_tasks,
        ];
        member.member_id == self.id
            && self.running
                == assigned.map(|list| {
                    Vec::from_iter(
                        list.iter()
                            .map(|tasks| entry(&tasks.subtopology_id, &tasks.partitions)),
                    )
                })
    }

    pub fn join(
        &mut self,
        cx: &mut Cx<'_>,
        group_id: Str,
        topology: Topology,
        process: Str,
    ) -> StreamsGroupHeartbeatRequest {
        if self.id.is_empty() {
            let suffix = cx.below(1 << 32, 3);
            self.id = format!("thread-{}-{suffix:08x}", cx.me).into();
        }
        // Its state directory outlasts its membership.
        let stopped = std::mem::take(&mut self.running).concat();
        let offsets = stopped.iter().flat_map(|tasks| {
            tasks.partitions.iter().map(|partition| {
                message!(streams_group_heartbeat_request::TaskOffset {
                    subtopology_id: tasks.subtopology_id.clone(),
                    partition: *partition
                })
            })
        });
        (self.epoch, self.pending, self.is_reported) = (0, None, false);
        StreamsGroupHeartbeatRequest {
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            topology: Some(topology),
            user_endpoint: Some(message!(streams_group_heartbeat_request::Endpoint {
                host: process.clone(),
                port: 80
            })),
            process_id: Some(process),
            task_offsets: Some(offsets.collect()),
            ..self.heartbeat(cx.now, group_id)
        }
    }

    pub fn heartbeat(&mut self, now: u64, group_id: Str) -> StreamsGroupHeartbeatRequest {
        if let Some((assignment, _)) = self.pending.take_if(|(_, at)| *at <= now) {
            self.is_reported &= self.running == assignment;
            self.running = assignment;
        }
        // Only a successful response sets it again.
        let reports = !std::mem::take(&mut self.is_reported);
        let [active_tasks, standby_tasks] = self
            .running
            .each_ref()
            .map(|list| reports.then(|| list.clone()));
        message!(StreamsGroupHeartbeatRequest {
            group_id,
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance.clone(),
            endpoint_information_epoch: self.endpoint_epoch,
            active_tasks,
            standby_tasks,
            warmup_tasks: reports.then(Vec::new)
        })
    }

    /// Stops the thread for a while. A static member keeps its tasks, unless the application shuts down.
    pub fn leave(
        &mut self,
        cx: &mut Cx<'_>,
        group_id: Str,
        shutdown_application: bool,
    ) -> StreamsGroupHeartbeatRequest {
        let is_final = shutdown_application || self.has_status(StatusCode::ShutdownApplication);
        let member_epoch = if self.instance.is_some() && !is_final {
            -2
        } else {
            -1
        };
        let request = StreamsGroupHeartbeatRequest {
            member_epoch,
            shutdown_application,
            ..self.heartbeat(cx.now, group_id)
        };
        let pause = cx.below(2 * SECOND, 4) + u64::from(is_final) * SECOND;
        *self = Thread {
            delayed_commit: self.delayed_commit.take(),
            ..Thread::new(self.instance.take(), cx.now + pause)
        };
        request
    }

    /// Prepares a commit for some active tasks, and returns the one that it prepared before.
    pub fn commit(
        &mut self,
        cx: &mut Cx<'_>,
        application: &Application,
    ) -> Option<OffsetCommitRequest> {
        let [active, _] = &self.running;
        let tasks = active.get(cx.below(active.len() as u64 + 1, 5) as usize)?;
        let busy = tasks
            .partitions
            .iter()
            .copied()
            .filter(|partition| *partition != operator::IDLE_PARTITION);
        self.delayed_commit.replace(OffsetCommitRequest {
            member_id: self.id.clone(),
            generation_id_or_member_epoch: self.epoch,
            ..operator::commit(cx, application, &tasks.subtopology_id, busy)
        })
    }

    pub fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        response: StreamsGroupHeartbeatResponse,
        rarity: u64,
    ) {
        self.statuses = response
            .status
            .iter()
            .flatten()
            .map(|status| status.status_code)
            .collect();
        if response.error_code != ErrorCode::NONE {
            self.epoch = 0;
            return;
        }
        (self.epoch, self.endpoint_epoch, self.is_reported) = (
            response.member_epoch,
            response.endpoint_information_epoch,
            true,
        );
        if let (Some(active), Some(standby)) = (response.active_tasks, response.standby_tasks) {
            let assignment = [active, standby].map(|list| {
                Vec::from_iter(
                    list.iter()
                        .map(|tasks| entry(&tasks.subtopology_id, &tasks.partitions)),
                )
            });
            let delay_ms = if one_in(cx, rarity) {
                2 * REBALANCE_TIMEOUT_MS as u64
            } else {
                1000
            };
            let at = cx.now + cx.below(delay_ms, 6) * MILLISECOND;
            self.pending = Some((assignment, self.pending.take().map_or(at, |(_, at)| at)));
        }
    }
}

fn entry(subtopology: &Str, partitions: &[i32]) -> TaskIds {
    TaskIds {
        subtopology_id: subtopology.clone(),
        partitions: partitions.to_vec(),
        ..Default::default()
    }
}
