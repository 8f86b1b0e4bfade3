//! The admin client. It owns the connection and the pacing, and has one request in flight at most.
//!
//! A [`Workload`] chooses the requests and checks their responses. A plan runs each workload in a
//! client of its own, so a request that hangs does not delay the other workloads.

pub mod properties;
pub mod quotas;
pub mod replication;
mod topics;

use std::fmt::Debug;

use bytes::Bytes;
use trialog_sim_base::net::ToClient;
use trialog_sim_check::Checker;

use crate::session::{Session, SessionEvent};
use crate::{Client, Cx, Profile};
pub use topics::{Aim, EXTRA_TOPICS, NewTopic, Settings, TaskKind, Topics};

/// What an admin does.
pub trait Workload: Clone + Debug + Send + 'static {
    /// The client's name in messages.
    const NAME: &'static str;
    /// Identifies a request in flight.
    type Tag: Clone + Debug + Send;

    /// Sends the next request, or connects to the broker that it needs.
    fn send_next(&mut self, cx: &mut Cx<'_>, sender: &mut Sender<Self::Tag>);

    /// Checks a response.
    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        sender: &mut Sender<Self::Tag>,
        tag: Self::Tag,
        version: i16,
        frame: Bytes,
    );

    /// The request in flight gets no response, but may still take effect.
    fn on_lost(&mut self, _cx: &Cx<'_>) {}

    /// The client's process has restarted.
    fn on_restart(&mut self, _cx: &Cx<'_>, _sender: &mut Sender<Self::Tag>) {}

    /// Called once, when the faults have ended.
    fn wind_down(&mut self) {}

    /// After the faults have ended: whether it has more requests to send.
    fn has_requests(&self) -> bool {
        true
    }

    /// After the faults have ended: the work that the run must still wait for.
    fn outstanding(&self) -> Option<String> {
        None
    }
}

/// The part of an admin that its workload sends through.
#[derive(Clone, Debug)]
pub struct Sender<T> {
    session: Session<T>,
    /// [`Workload::send_next`] is not called before this time.
    next_at: u64,
    /// The faults have ended.
    is_winding_down: bool,
}

impl<T> Sender<T> {
    /// Pauses for `mean` nanoseconds, give or take a half. `kind` is as in [`Cx::below`].
    fn pause_around(&mut self, cx: &mut Cx<'_>, mean: u64, kind: u64) {
        self.next_at = cx.now + mean / 2 + cx.below(mean + 1, kind);
    }
}

/// An admin client that runs the workload `W`.
#[derive(Clone, Debug)]
pub struct Admin<W: Workload> {
    sender: Sender<W::Tag>,
    workload: W,
}

impl<W: Workload> Admin<W> {
    /// An admin that starts at once.
    #[must_use]
    pub fn new(connection: Profile, workload: W) -> Admin<W> {
        let sender = Sender {
            session: Session::new(connection),
            next_at: 0,
            is_winding_down: false,
        };
        Admin { sender, workload }
    }
}

impl<W: Workload> Client for Admin<W> {
    fn name(&self) -> String {
        W::NAME.to_owned()
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        let Admin { sender, workload } = self;
        for event in sender.session.on_event(cx, event) {
            match event {
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => workload.on_response(cx, sender, tag, version, frame),
                SessionEvent::Lost(tags) if !tags.is_empty() => workload.on_lost(cx),
                SessionEvent::Lost(_) | SessionEvent::Up => {}
            }
        }
        if sender.session.is_free() && sender.next_at <= cx.now {
            workload.send_next(cx, sender);
        }
    }

    fn next_wake(&self) -> u64 {
        let has_requests = !self.sender.is_winding_down || self.workload.has_requests();
        if self.sender.session.is_free() && has_requests {
            self.sender.next_at
        } else {
            self.sender.session.next_wake()
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        let session = &mut self.sender.session;
        if session.is_up() && session.in_flight() > 0 {
            self.workload.on_lost(cx);
        }
        session.restart(cx);
        self.workload.on_restart(cx, &mut self.sender);
    }

    fn wind_down(&mut self, now: u64) {
        if !self.sender.is_winding_down {
            self.sender.is_winding_down = true;
            self.sender.next_at = now;
            self.workload.wind_down();
        }
    }

    fn is_done(&self, _checker: &Checker) -> bool {
        self.workload.outstanding().is_none()
    }

    fn describe_wait(&self) -> String {
        let is_up = self.sender.session.is_up();
        let work = self.workload.outstanding().unwrap_or_default();
        format!("connected: {is_up}, still to do: {work}")
    }
}
