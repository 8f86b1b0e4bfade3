//! One process of an application. Its threads share a connection to the coordinator, which has one request in flight.

use bytes::Bytes;
use trialog_group::streams::StatusCode::{
    IncorrectlyPartitionedTopics, MissingSourceTopics, ShutdownApplication,
};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::message;
use trialog_sim_base::net::ToClient;
use trialog_sim_base::text::plain;
use trialog_sim_check::Checker;
use trialog_wire::wire::streams_group_describe_response::DescribedGroup;
use trialog_wire::wire::{
    ErrorCode, FindCoordinatorRequest, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
};

use super::thread::Thread;
use super::{Application, Settings, one_in, operator};
use crate::lookup::{Coordinator, coordinator_node};
use crate::session::{Session, SessionEvent};
use crate::{Client, Cx};

const RETRY_BACKOFF: u64 = 300 * MILLISECOND;

#[derive(Clone, Copy, Debug)]
enum Tag {
    FindCoordinator,
    /// Of the thread with this index.
    Heartbeat(usize),
    Describe,
    /// Only the model looks at the response.
    Other,
}

/// The state machine.
#[derive(Clone, Debug)]
pub struct Instance {
    application: Application,
    settings: Settings,
    session: Session<Tag>,
    coordinator: Option<i32>,
    /// No request is sent before this time.
    resume_at: u64,
    threads: Vec<Thread>,
    /// Part of the process id, which changes when the state directory is lost.
    directories_lost: u32,
    /// The error of the last heartbeat.
    error: ErrorCode,
    is_winding_down: bool,
    is_done: bool,
}

impl Instance {
    /// An instance that has not joined yet.
    #[must_use]
    pub fn new(application: &Application, settings: &Settings) -> Instance {
        let instance_id = |index| {
            settings
                .is_static
                .then(|| format!("instance-{}-{index}", settings.id).into())
        };
        Instance {
            application: application.clone(),
            settings: settings.clone(),
            session: Session::new(settings.connection),
            coordinator: None,
            resume_at: 0,
            threads: (0..settings.threads)
                .map(|index| Thread::new(instance_id(index), 0))
                .collect(),
            directories_lost: 0,
            error: ErrorCode::NONE,
            is_winding_down: false,
            is_done: false,
        }
    }

    fn next_thread(&self) -> usize {
        (0..self.threads.len())
            .min_by_key(|index| self.threads[*index].next_at)
            .unwrap_or(0)
    }

    /// At another broker, because this one may be isolated.
    fn find_coordinator_again(&mut self, cx: &mut Cx<'_>) {
        (self.coordinator, self.resume_at) = (None, cx.now + cx.paced(RETRY_BACKOFF));
        self.session.restart(cx);
    }

    /// Sometimes sends a request before the heartbeat that is due. Returns false if it did not.
    fn send_other_request(&mut self, cx: &mut Cx<'_>) -> bool {
        let index = self.next_thread();
        let (thread, application, session) = (
            &mut self.threads[index],
            &self.application,
            &mut self.session,
        );
        if !self.is_done && one_in(cx, if self.is_winding_down { 2 } else { 20 }) {
            let request = message!(StreamsGroupDescribeRequest {
                group_ids: vec![application.group()]
            });
            session.request(cx, &request, Tag::Describe);
        } else if self.is_winding_down || cx.is_load_paused || one_in(cx, 2) {
            return false;
        } else if thread.epoch == 0 && self.settings.rarity > 0 {
            operator::intervene(cx, session, application, Tag::Other);
        } else if thread.has_status(IncorrectlyPartitionedTopics) && one_in(cx, 10) {
            operator::reset(cx, session, application, Tag::Other);
        } else if let Some(commit) = thread.commit(cx, application) {
            session.request_in(cx, 9, &commit, Tag::Other);
        } else if one_in(cx, 20) {
            let request = message!(StreamsGroupTopologyDescriptionUpdateRequest {
                group_id: application.group()
            });
            session.request(cx, &request, Tag::Other);
        }
        session.in_flight() > 0
    }

    fn send_heartbeat(&mut self, cx: &mut Cx<'_>) {
        let (index, interval) = (self.next_thread(), self.settings.interval);
        let rarity = if cx.is_load_paused {
            0
        } else {
            self.settings.rarity
        };
        let has_group = self.threads.iter().any(|thread| thread.epoch > 0);
        let (thread, group) = (&mut self.threads[index], self.application.group());
        thread.next_at = cx.now + interval.0 / 2 + cx.below(interval.0, 8);
        let (request, tag) = if thread.epoch == 0 {
            let topology = match one_in(cx, rarity.div_ceil(5)) {
                true => self.application.wrong_topology(cx, has_group),
                false => self.application.topology(),
            };
            let process = format!("process-{}-{}", cx.me, self.directories_lost);
            (
                thread.join(cx, group, topology, process.into()),
                Tag::Heartbeat(index),
            )
        } else if thread.has_status(ShutdownApplication) {
            (thread.leave(cx, group, false), Tag::Other)
        } else if one_in(cx, rarity) {
            self.directories_lost += u32::from(one_in(cx, 8));
            let is_fatal = one_in(cx, 6);
            (thread.leave(cx, group, is_fatal), Tag::Other)
        } else {
            let is_lost = one_in(cx, rarity.div_ceil(3));
            (
                thread.heartbeat(cx.now, group),
                if is_lost {
                    Tag::Other
                } else {
                    Tag::Heartbeat(index)
                },
            )
        };
        self.session.request(cx, &request, tag);
    }

    /// `None` if the coordinator is unknown or unavailable.
    fn on_response(&mut self, cx: &mut Cx<'_>, tag: Tag, version: i16, frame: Bytes) -> Option<()> {
        match tag {
            Tag::FindCoordinator => {
                let found = Session::<Tag>::decode::<FindCoordinatorRequest>(cx, version, frame)?;
                self.coordinator = Some(coordinator_node(&found).ok()?);
            }
            Tag::Heartbeat(index) => {
                let response =
                    Session::<Tag>::decode::<StreamsGroupHeartbeatRequest>(cx, version, frame)?;
                self.error = response.error_code;
                match self.error {
                    ErrorCode::NOT_COORDINATOR
                    | ErrorCode::COORDINATOR_NOT_AVAILABLE
                    | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => return None,
                    // A limit, or a group that a wrong topology has created, keeps the application out. The model has checked that.
                    ErrorCode::POLICY_VIOLATION
                    | ErrorCode::GROUP_MAX_SIZE_REACHED
                    | ErrorCode::INVALID_REQUEST => self.is_done |= self.is_winding_down,
                    _ => {}
                }
                self.threads[index].on_response(cx, response, self.settings.rarity);
            }
            Tag::Describe => {
                let response =
                    Session::<Tag>::decode::<StreamsGroupDescribeRequest>(cx, version, frame)?;
                self.is_done |=
                    self.is_winding_down && self.has_converged(response.groups.first()?);
            }
            Tag::Other => {}
        }
        Some(())
    }

    fn has_converged(&self, group: &DescribedGroup) -> bool {
        self.threads.iter().all(|thread| {
            let needs_operator = thread.has_status(IncorrectlyPartitionedTopics)
                || thread.has_status(MissingSourceTopics);
            (group.group_state == "Stable" || needs_operator)
                && group
                    .members
                    .iter()
                    .any(|member| thread.agrees_with(member))
        })
    }
}

impl Client for Instance {
    fn name(&self) -> String {
        format!(
            "instance {} of {}",
            self.settings.id,
            self.application.group()
        )
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for event in self.session.on_event(cx, event) {
            match event {
                SessionEvent::Up => {}
                SessionEvent::Lost(_) => self.coordinator = None,
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => {
                    if self.on_response(cx, tag, version, frame).is_none() {
                        self.find_coordinator_again(cx);
                    }
                }
            }
        }
        if !self.session.is_free() || cx.now < self.next_wake() {
            return;
        }
        let coordinator = self.coordinator;
        match coordinator {
            None => {
                let request = Coordinator::Group(self.application.group()).request(3);
                self.session
                    .request_in(cx, 3, &request, Tag::FindCoordinator);
            }
            Some(node) if cx.nodes > 1 && self.session.connect_to(cx, node) => {}
            Some(_) if self.send_other_request(cx) => {}
            Some(_) => self.send_heartbeat(cx),
        }
    }

    fn next_wake(&self) -> u64 {
        match self.session.is_free() {
            true => self.threads[self.next_thread()].next_at.max(self.resume_at),
            false => self.session.next_wake(),
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.find_coordinator_again(cx);
        for thread in &mut self.threads {
            *thread = Thread::new(thread.instance.take(), cx.now);
        }
    }

    fn wind_down(&mut self, _now: u64) {
        (self.is_winding_down, self.settings.rarity) = (true, 0);
    }

    fn is_done(&self, _checker: &Checker) -> bool {
        self.is_done
    }

    fn describe_wait(&self) -> String {
        let epochs = Vec::from_iter(self.threads.iter().map(|thread| thread.epoch));
        format!(
            "waits for a stable group, with the member epochs {} and the last result {}",
            plain(&epochs),
            self.error
        )
    }
}
