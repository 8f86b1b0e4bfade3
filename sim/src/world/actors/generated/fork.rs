//! A clone of a running node and its disk, without a network. Its clock stands still, and its disk and jobs take no time.
//!
//! If it leads the quorum, the other voters seem to fetch its metadata at once. Its partitions have no followers.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use trialog_base::io::{CloseReason, DiskOp, Effect, Effects, Input, Wake};
use trialog_base::time::Now;
use trialog_base::work;
use trialog_core::node::Node;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::message;
use trialog_sim_base::users::NODE_USER;
use trialog_sim_check::authorization::User;
use trialog_sim_client::guest::{USERS, frame_of};
use trialog_sim_machine::Machine;
use trialog_sim_machine::voter_set::Replica;
use trialog_wire::ids::{ConnId, ListenerId, Offset, Uuid};

pub(super) const SUPER_USER: User = User {
    name: NODE_USER,
    ..USERS[0]
};
/// Above the ids of the connections that the node already has.
const FIRST_CONN: u64 = 1 << 60;
/// A fork that is still busy after this many steps is abandoned.
const STEPS_MAX: usize = 300;

pub(super) struct Fork<'a> {
    pub node: Node,
    disk: Cow<'a, Disk>,
    now: Now,
    connections: u64,
    /// The connection of the latest request.
    client: Option<ConnId>,
    /// The controller listener is the second one.
    has_broker_listener: bool,
    /// The other voters; none if they would have to log in.
    followers: Vec<Replica>,
}

/// The result of a request.
#[derive(Default)]
pub(super) struct Outcome {
    /// Without its length prefix. There is none if the connection was closed, or if the request waits for a timer or another node.
    pub response: Option<Bytes>,
    /// The node has written to a file, or appended to the metadata log.
    pub has_written: bool,
}

/// The reason why a fork takes no more requests.
pub(super) enum End {
    /// The node has halted, or does not become idle.
    Unusable,
    /// The node has panicked, or broken the disk contract.
    Failed(String),
}

impl<'a> Fork<'a> {
    pub fn new(machine: &'a Machine, now: u64, followers: Vec<Replica>) -> Option<Fork<'a>> {
        Some(Fork {
            node: machine.node()?.clone(),
            disk: Cow::Borrowed(&machine.disk),
            now: machine.clock.now(now),
            connections: 0,
            client: None,
            has_broker_listener: machine.roles().broker,
            followers,
        })
    }

    /// Runs the work that is due, so that later effects are those of a request.
    pub fn settle(&mut self) -> Result<(), End> {
        self.run([], &mut Outcome::default())?;
        self.commit(&mut Outcome::default())
    }

    /// Checks the node's own invariants.
    pub fn check(&self) -> Result<(), End> {
        guard(|| self.node.check())
    }

    /// Sends a request on a new connection.
    pub fn request(
        &mut self,
        user: User,
        is_for_controller: bool,
        frame: Bytes,
    ) -> Result<Outcome, End> {
        let (mut outcome, end) = (Outcome::default(), self.node.quorum().next_offset());
        let conn = self.next_conn();
        self.client = Some(conn);
        self.run(
            self.inputs(conn, user, is_for_controller, frame),
            &mut outcome,
        )?;
        if self.node.quorum().next_offset() != end {
            outcome.has_written = true;
            self.commit(&mut outcome)?;
        }
        self.run([closed(conn)], &mut Outcome::default())?;
        self.commit(&mut Outcome::default())?;
        Ok(outcome)
    }

    /// Fetches the metadata log as each other voter, until all of it is committed or nothing changes.
    fn commit(&mut self, outcome: &mut Outcome) -> Result<(), End> {
        let mut previous = None;
        loop {
            let quorum = self.node.quorum();
            let (epoch, committed, end) = (
                quorum.epoch().0,
                quorum.high_watermark(),
                quorum.next_offset(),
            );
            if !quorum.is_leading()
                || committed == end
                || previous.replace(committed) == Some(committed)
            {
                return Ok(());
            }
            for follower in self.followers.clone() {
                let conn = self.next_conn();
                let inputs =
                    self.inputs(conn, SUPER_USER, true, metadata_fetch(follower, epoch, end));
                self.run(inputs.into_iter().chain([closed(conn)]), outcome)?;
            }
        }
    }

    fn next_conn(&mut self) -> ConnId {
        self.connections += 1;
        ConnId(FIRST_CONN + self.connections)
    }

    fn inputs(
        &self,
        conn: ConnId,
        user: User,
        is_for_controller: bool,
        frame: Bytes,
    ) -> [Input; 3] {
        let listener = ListenerId(u16::from(is_for_controller && self.has_broker_listener));
        let (peer, principal) = (user.peer(), user.name.to_owned());
        [
            Input::Opened {
                conn,
                listener,
                peer,
            },
            Input::Certified { conn, principal },
            Input::Frame { conn, frame },
        ]
    }

    fn run(
        &mut self,
        inputs: impl IntoIterator<Item = Input>,
        outcome: &mut Outcome,
    ) -> Result<(), End> {
        let (mut inputs, mut out) = (VecDeque::from_iter(inputs), Effects::default());
        for _ in 0..STEPS_MAX {
            let is_due = |(at, why)| at <= self.now.mono || why == Wake::Continue;
            let wakeup = || {
                self.node
                    .next_wakeup()
                    .is_some_and(is_due)
                    .then_some(Input::Wakeup)
            };
            let Some(input) = inputs.pop_front().or_else(wakeup) else {
                return Ok(());
            };
            guard(|| self.node.step(self.now, input, &mut out))?;
            out.events.clear();
            for effect in out.effects.drain(..) {
                inputs.extend(self.carry_out(effect, outcome)?);
            }
        }
        Err(End::Unusable)
    }

    fn carry_out(&mut self, effect: Effect, outcome: &mut Outcome) -> Result<Option<Input>, End> {
        Ok(match effect {
            Effect::Send { conn, parts } => {
                if Some(conn) == self.client {
                    outcome.response = Some(parts.to_bytes().slice(size_of::<u32>()..));
                }
                None
            }
            Effect::Disk { token, op, .. } => {
                outcome.has_written |=
                    matches!(op, DiskOp::Write { .. } | DiskOp::WriteSynced { .. });
                let disk = self.disk.to_mut();
                let op = disk.submit(op).map_err(End::Failed)?;
                let result = disk.complete(op);
                Some(Input::Disk { token, result })
            }
            Effect::Work { token, job } => {
                let result = guard(|| work::run(job))?;
                Some(Input::Worked { token, result })
            }
            Effect::Halt { .. } => return Err(End::Unusable),
            Effect::Close { .. }
            | Effect::Connect { .. }
            | Effect::FrameLimit { .. }
            | Effect::Pause { .. }
            | Effect::Resume { .. }
            | Effect::Spill { .. }
            | Effect::Object { .. }
            | Effect::Sasl { .. } => None,
        })
    }
}

fn closed(conn: ConnId) -> Input {
    let reason = CloseReason::PeerClosed;
    Input::Closed { conn, reason }
}

/// The fetch of a voter that has all records below `end`.
fn metadata_fetch(voter: Replica, epoch: i32, end: Offset) -> Bytes {
    let partitions = vec![message!(fetch_request::FetchPartition {
        current_leader_epoch: epoch,
        last_fetched_epoch: epoch,
        fetch_offset: end.0,
        replica_directory_id: voter.directory,
    })];
    frame_of(&message!(FetchRequest {
        replica_state: message!(fetch_request::ReplicaState {
            replica_id: voter.id
        }),
        topics: vec![message!(fetch_request::FetchTopic {
            topic_id: Uuid::METADATA_TOPIC,
            partitions
        })],
    }))
}

fn guard<T>(run: impl FnOnce() -> T) -> Result<T, End> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        End::Failed(format!("a panic: {}", text.unwrap_or("no message")))
    })
}
