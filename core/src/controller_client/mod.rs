//! A broker's client for the active controller, whether that runs in this node or in another.
//!
//! Every request gets exactly one reply. A response to a change arrives only after the change is committed. After a failure the change
//! may or may not take effect, and the sender decides whether to retry.

mod local;
mod standby;
mod writer;

use std::collections::VecDeque;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::io::{Component, Cx};
use trialog_base::peer::{PeerRequest, PeerResponse, Peers, SetupTimeout};
use trialog_base::trigger::Trigger;
use trialog_controller::Controller;
use trialog_quorum::Quorum;
use trialog_wire::Request;
use trialog_wire::ids::{NodeId, Offset};

use local::LocalCalls;

pub use standby::StandbyRegistration;
pub use writer::MetadataWriter;

/// One channel to the controller. `T` tags each request, and returns with its reply.
///
/// The controller serves a connection in order, so heartbeats and forwarded requests each get a client of their own, as in Kafka.
#[derive(Clone, Debug)]
pub struct ControllerClient<T> {
    /// The connection to a remote controller.
    pub peers: Peers<T>,
    /// Wakes the task that polls this client.
    trigger: Trigger,
    node: NodeId,
    /// The active controller, as of the last [`ControllerClient::locate`].
    active: Option<NodeId>,
    /// Requests with their timeouts, which the next [`ControllerClient::poll`] sends.
    unsent: Vec<(T, PeerRequest, Duration)>,
    local: LocalCalls<T>,
    /// The replies that did not come through `peers`.
    replies: VecDeque<(T, Reply)>,
}

/// The controller's response, or the lack of one.
#[derive(Clone, Debug)]
pub struct Reply(Option<PeerResponse>);

impl Reply {
    /// The response to a request of type `R`; `None` if the request failed.
    pub fn decode<R: Request>(&self) -> Option<R::Response> {
        self.0.as_ref()?.read::<R>()
    }
}

impl<T> ControllerClient<T> {
    /// `owner` marks the tokens of its connection attempts.
    pub fn new(config: &Config, owner: Component) -> ControllerClient<T> {
        let node = NodeId(config.node_id());
        ControllerClient {
            peers: Peers::new(owner, format!("broker-{node}"), SetupTimeout::of(config))
                .with_login(config.channel_mechanism(owner.channel())),
            trigger: owner.trigger(),
            node,
            active: None,
            unsent: Vec::new(),
            local: LocalCalls::new(),
            replies: VecDeque::new(),
        }
    }

    /// The id of the node that this client runs in.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The active controller, if one is known.
    pub fn active(&self) -> Option<NodeId> {
        self.active
    }

    /// Follows the quorum's leader, and fails the requests that were sent to another node.
    pub fn locate(&mut self, cx: &mut Cx, quorum: &Quorum, controller: &Controller) {
        let active = match controller.is_active() {
            true => Some(self.node),
            false => quorum.leader().filter(|leader| *leader != self.node),
        };
        if std::mem::replace(&mut self.active, active) == active {
            return;
        }
        cx.wake(self.trigger);
        if let Some(active) = active {
            self.peers.keep_only(cx, active);
        }
    }

    /// Queues a request. The timeout applies to the network: a local controller either commits or resigns.
    pub fn send(
        &mut self,
        cx: &mut Cx,
        tag: T,
        request: impl Into<PeerRequest>,
        timeout: Duration,
    ) {
        cx.wake(self.trigger);
        self.unsent.push((tag, request.into(), timeout));
    }

    /// Sends the queued requests, and releases the local responses that the image at `committed` covers.
    pub fn poll(&mut self, cx: &mut Cx, writer: &mut MetadataWriter, committed: Offset) {
        for (tag, request, timeout) in self.unsent.drain(..) {
            match self.active {
                None => self.replies.push_back((tag, Reply(None))),
                Some(active) if active == self.node => self.local.push(tag, request),
                Some(active) => {
                    if let Some((host, port)) = writer.quorum.address(active) {
                        self.peers.set_address(cx, active, host, port);
                    }
                    self.peers.send(cx, active, request, timeout, tag);
                }
            }
        }
        let has_run = self.local.poll(cx, writer, committed, |tag, response| {
            self.replies.push_back((tag, Reply(response)))
        });
        if has_run {
            cx.wake(Trigger::Controller);
        }
        if !self.replies.is_empty() || self.peers.has_replies() {
            cx.wake(self.trigger);
        }
    }

    pub fn next_reply(&mut self) -> Option<(T, Reply)> {
        self.replies.pop_front().or_else(|| {
            let reply = self.peers.next_reply()?;
            Some((reply.waiter, Reply(reply.outcome.ok())))
        })
    }

    /// The local controller has resigned. Its uncommitted records may be lost, so their requests fail.
    pub fn on_resigned(&mut self) {
        self.replies
            .extend(self.local.abort().map(|tag| (tag, Reply(None))));
    }
}
