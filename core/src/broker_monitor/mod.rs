//! Notices that the process of a broker is gone, and has the controller fence it at once.
//!
//! The kernel closes the connections of a dead process, and refuses new ones. So the active
//! controller suspects each broker whose heartbeats have no open connection, and probes it: it
//! connects to the broker's listener, sends nothing, and closes. A new controller suspects every
//! broker until its first heartbeat. Standby controllers probe each broker once, for rule 1.
//!
//! A firewall or a restarting proxy refuses connections too (Ceph tracker 78385), so all of this
//! must hold. Otherwise the session timeout decides.
//!
//! 1. This node has reached the address since the broker was last unfenced.
//! 2. Two probes in a row are refused, without a heartbeat in between.
//! 3. All other unfenced brokers send heartbeats, and each has sent one or accepted a probe since the
//!    suspicion began. Otherwise the fault may be this node's, or the ISR could shrink to a broker
//!    that is dead too.
//! 4. Every other broker that has left within a session timeout is back in sync. If brokers die one
//!    after the other, only the last would stay electable.
//! 5. This node has not recently fenced the same incarnation early, which was evidently wrong.

mod failovers;
mod watch;

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::event::FailoverReason;
use trialog_base::io::{CloseWhy, Component, ConnectError, Cx, Effect, Token, Wake};
use trialog_base::mutate;
use trialog_base::peer::PeerInput;
use trialog_base::pending::Pending;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_controller::Controller;
use trialog_metadata::Image;
use trialog_wire::BrokerHeartbeatRequest;
use trialog_wire::ids::{ConnId, NodeId};

use crate::instrumentation::Mutant;
use failovers::Failovers;
use watch::Watch;

#[derive(Clone, Debug)]
pub struct BrokerMonitor {
    pub failovers: Failovers,
    node: NodeId,
    is_enabled: bool,
    /// `inter.broker.listener.name`.
    listener: String,
    /// `socket.connection.setup.timeout.ms`, which must cover a slow DNS lookup.
    timeout: Duration,
    /// Every registered broker in the controller's image.
    watches: BTreeMap<NodeId, Watch>,
    probes: Pending<NodeId>,
    /// The connections of probes, until the driver has closed them.
    closing: Vec<ConnId>,
    /// The metadata is current, so its addresses may be probed.
    may_probe: bool,
}

impl BrokerMonitor {
    pub fn new(config: &Config) -> BrokerMonitor {
        let timeout_ms = config.socket_connection_setup_timeout_ms();
        BrokerMonitor {
            failovers: Failovers::default(),
            node: NodeId(config.node_id()),
            is_enabled: config.roles().controller && config.trialog_fast_failover_enable(),
            listener: config.inter_broker_listener(),
            timeout: Duration::from_millis(timeout_ms.clamp(1, i32::MAX.into()).unsigned_abs()),
            watches: BTreeMap::new(),
            probes: Pending::new(Component::Monitor),
            closing: Vec::new(),
            may_probe: false,
        }
    }

    /// Follows the controller's brokers, and starts the probes that are due.
    pub fn poll(&mut self, cx: &mut Cx, controller: &Controller, has_current_metadata: bool) {
        if !self.is_enabled {
            return;
        }
        self.may_probe = has_current_metadata;
        let (now, brokers) = (cx.now.mono, &controller.image().brokers);
        self.watches.retain(|id, _| brokers.contains_key(&id.0));
        for broker in brokers.values() {
            let watch = self
                .watches
                .entry(NodeId(broker.broker_id))
                .or_insert_with(|| Watch::new(now, broker));
            watch.follow(cx, broker, controller.is_active());
        }
        let suspected_at = self.latest_suspicion();
        for ((id, watch), broker) in self.watches.iter_mut().zip(brokers.values()) {
            if *id != self.node
                && self.may_probe
                && watch.next_probe(suspected_at).is_some_and(|at| at <= now)
            {
                watch.probe(cx, broker, &self.listener, self.timeout, || {
                    self.probes.wait(*id)
                });
            }
        }
    }

    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let suspected_at = self.latest_suspicion();
        let remote = self
            .watches
            .iter()
            .filter(|(id, _)| self.may_probe && **id != self.node);
        Some((
            remote
                .filter_map(|(_, watch)| watch.next_probe(suspected_at))
                .min()?,
            Wake::Broker,
        ))
    }

    /// The controller has accepted a heartbeat on a connection that is still open.
    pub fn on_heartbeat(&mut self, cx: &mut Cx, conn: ConnId, request: &BrokerHeartbeatRequest) {
        // The next incarnation sends `want_fence` in the name of a dead one.
        if !request.want_fence
            && let Some(watch) = self.watches.get_mut(&NodeId(request.broker_id))
        {
            watch.on_heartbeat(cx, conn);
            cx.wake(Trigger::Monitor);
        }
    }

    /// An inbound connection has closed.
    pub fn on_disconnect(&mut self, cx: &mut Cx, conn: ConnId) {
        for watch in self.watches.values_mut() {
            watch.on_disconnect(cx, conn);
        }
    }

    /// Whether a probe opened the connection.
    pub fn has(&self, conn: ConnId) -> bool {
        self.closing.contains(&conn)
    }

    pub fn on_input(&mut self, cx: &mut Cx, controller: &mut Controller, input: &PeerInput) {
        match *input {
            PeerInput::Connected(token, conn) => {
                self.closing.push(conn);
                cx.out.push(Effect::Close {
                    conn,
                    why: CloseWhy::Done,
                });
                self.on_probed(cx, controller, token, Ok(()));
            }
            PeerInput::ConnectFailed(token, error) => {
                self.on_probed(cx, controller, token, Err(error))
            }
            PeerInput::Closed(conn) => self.closing.retain(|other| *other != conn),
            PeerInput::Frame(..) | PeerInput::Sasl(..) => {}
        }
    }

    fn on_probed(
        &mut self,
        cx: &mut Cx,
        controller: &mut Controller,
        token: Token,
        result: Result<(), ConnectError>,
    ) {
        cx.wake(Trigger::Monitor);
        if let Some(id) = self.probes.complete(token, cx.mutants)
            && let Some(watch) = self.watches.get_mut(&id)
            && let Some(since) = watch.on_probed(cx, token, result)
            && self.is_only_failure(cx, controller, id, since)
            && controller.may_fence_early(id, cx.mutants)
        {
            controller.fence_early(id, cx.now.mono, cx.mutants);
            self.watches
                .entry(id)
                .and_modify(|watch| watch.on_fenced_early(cx.now.mono));
            self.failovers
                .begin(id, FailoverReason::ConnectionRefused, since);
            cx.wake(Trigger::Controller);
        }
    }

    /// The time since which rule 3 needs evidence of the other brokers.
    fn latest_suspicion(&self) -> Option<Instant> {
        self.watches
            .values()
            .filter_map(Watch::rejecting_since)
            .max()
    }

    /// Rules 3 and 4.
    fn is_only_failure(
        &self,
        cx: &mut Cx,
        controller: &Controller,
        dead: NodeId,
        since: Instant,
    ) -> bool {
        let (now, session) = (cx.now.mono, controller.session_timeout());
        let mut others = self.watches.iter().filter(|(id, _)| **id != dead);
        let is_any_silent = others
            .clone()
            .any(|(id, watch)| *id != self.node && watch.is_silent(cx, session / 2, since));
        mutate!(cx.mutants, Mutant::FenceAmongSilentBrokers => let is_any_silent = false);
        if is_any_silent {
            return false;
        }
        let is_any_recovering = others.any(|(id, watch)| {
            now.since(watch.left_at()) < session && !is_in_sync(controller.image(), *id)
        });
        mutate!(cx.mutants, Mutant::FenceSecondBrokerEarly => let is_any_recovering = false);
        !is_any_recovering
    }
}

fn is_in_sync(image: &Image, NodeId(broker): NodeId) -> bool {
    let mut partitions = image.topics.partitions_after(None);
    partitions.all(|(.., partition)| {
        partition.isr.contains(&broker) || !partition.replicas.contains(&broker)
    })
}
