//! Sends requests to other nodes, and holds them back while `quorum-state` is being written: the
//! file is synced before any message that depends on it leaves this node.

use std::time::Duration;

use trialog_base::invariant;
use trialog_base::io::Cx;
use trialog_base::peer::PeerRequest;
use trialog_log::ReadId;
use trialog_wire::ids::NodeId;

use super::state_writer::{HeldRequest, SaveProgress};
use super::{MetadataLog, Quorum, SentRequest};

impl Quorum {
    /// True while `quorum-state` is being written. Responses to other voters must wait for that.
    #[must_use]
    pub fn is_saving(&self) -> bool {
        self.state.is_saving()
    }

    /// Writes the current state to `quorum-state`.
    pub(super) fn save<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        if let Some(log) = self.log.id() {
            self.state.save(cx, store, log, &self.membership);
        }
    }

    /// A write of `quorum-state` or its copy is synced. The last one releases the waiting messages.
    pub(super) fn on_saved<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, write: ReadId) {
        let held = match self.state.on_synced(write) {
            SaveProgress::Pending => return,
            SaveProgress::Outdated => return self.save(cx, store),
            SaveProgress::Synced(held) => held,
        };
        let timeout = self.config.request_timeout;
        // A survey takes the epoch of a Vote request for its sender's current one.
        let current = self.state.epoch();
        let is_outdated = |sent: &SentRequest| matches!(sent, SentRequest::Vote { epoch, .. } if *epoch < current);
        self.peers.withdraw(is_outdated);
        for held in held {
            if !is_outdated(&held.waiter) {
                self.send(cx, held.to, held.request, timeout, held.waiter);
            }
        }
        self.open_epoch(cx, store);
        self.fetch_if_due(cx, store);
        self.take_replies(cx, store);
    }

    /// Sends a request to another node once `quorum-state` is synced.
    pub(super) fn send_when_saved(
        &mut self,
        cx: &mut Cx,
        to: NodeId,
        request: impl Into<PeerRequest>,
        waiter: SentRequest,
    ) {
        let request = request.into();
        if self.is_saving() {
            self.state.send_after_sync(HeldRequest {
                to,
                request,
                waiter,
            });
        } else {
            self.send(cx, to, request, self.config.request_timeout, waiter);
        }
    }

    /// Sends a request to the node's current address.
    pub(super) fn send(
        &mut self,
        cx: &mut Cx,
        to: NodeId,
        request: PeerRequest,
        timeout: Duration,
        waiter: SentRequest,
    ) {
        // A FetchSnapshot reports neither a vote nor progress.
        invariant!(
            cx.mutants,
            !self.is_saving() || matches!(waiter, SentRequest::Snapshot { .. }),
            "sending {waiter:?} to node {to} before quorum-state is synced"
        );
        if let Some((host, port)) = self.address(to) {
            let host = host.to_owned();
            self.peers.set_address(cx, to, &host, port);
        }
        self.peers.send(cx, to, request, timeout, waiter);
    }
}
