//! When a controller may, and must, fence a broker before its session has expired.
//!
//! The model collects the evidence from the node's connects, heartbeats and closed connections. At
//! each result of a probe it decides whether the fence is forbidden or required. It leaves the
//! choice to the node only within the drift of its clock, or after a heartbeat that had to wait.

use std::collections::BTreeMap;

use trialog_base::config::{broker_key, topic_key};
use trialog_base::io::{Component, ConnectError, Effect, Input, Token};
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_wire::ids::ConnId;
use trialog_wire::wire::BrokerHeartbeatRequest;

use super::metadata::{Metadata, topic_config};
use super::{Context, Suspicion, suspect_if_overdue, suspect_unless};

const PROBE_INTERVAL: u64 = 100 * MILLISECOND;
const UNREACHED_INTERVAL: u64 = 5 * SECOND;
const WRONG_FENCE_BACKOFF: u64 = 600 * SECOND;

/// The decision about an early fence. Of several, the smallest holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EarlyFence {
    Forbidden(&'static str),
    Allowed,
    Required,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Probes {
    brokers: BTreeMap<i32, Evidence>,
    /// The latest decisions since the controller was last idle.
    decisions: BTreeMap<i32, EarlyFence>,
}

#[derive(Clone, Debug, Default)]
struct Evidence {
    broker_epoch: i64,
    is_unfenced: bool,
    left_at: u64,
    fenced_early_at: Option<u64>,
    heartbeats: Heartbeats,
    in_flight: Option<Token>,
    is_reached: bool,
    /// The starts of the last probe, and of the last one that was accepted.
    started_at: u64,
    reached_at: u64,
    /// When the controller became active, or later lost the connection of the heartbeats.
    suspected_at: Option<u64>,
    /// Refused probes in a row, and when the last probe ended.
    rejected: u32,
    probed_at: Option<u64>,
    /// Since when the active controller has had a reason to probe.
    needs_probe_since: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Heartbeats {
    #[default]
    Disconnected,
    /// The controller may or may not have handled the latest one.
    Unknown,
    Connected {
        conn: ConnId,
        at: u64,
    },
}

impl Probes {
    pub fn heartbeat_received(&mut self, request: &BrokerHeartbeatRequest) {
        if let Some(broker) = self.sender(request) {
            broker.heartbeats = Heartbeats::Unknown;
        }
    }

    pub fn heartbeat_accepted(
        &mut self,
        now: u64,
        request: &BrokerHeartbeatRequest,
        conn: ConnId,
        at: u64,
    ) {
        match self.sender(request) {
            Some(broker) if at == now => {
                broker.heartbeats = Heartbeats::Connected { conn, at };
                broker.rejected = 0;
            }
            Some(broker) => broker.heartbeats = Heartbeats::Unknown,
            None => {}
        }
    }

    /// `idle` is the metadata of an active controller that has nothing to write.
    pub fn input_received(&mut self, cx: Context<'_>, input: &Input, idle: Option<&Metadata>) {
        if let Input::Connected { token, .. } = input {
            self.probe_ended(cx, *token, None, idle);
        } else if let Input::ConnectFailed { token, reason } = input {
            self.probe_ended(cx, *token, Some(*reason), idle);
        } else if let Input::Closed { conn: closed, .. } = input {
            for broker in self.brokers.values_mut() {
                if matches!(broker.heartbeats, Heartbeats::Connected { conn, .. } if conn == *closed)
                {
                    broker.heartbeats = Heartbeats::Disconnected;
                    broker.suspected_at = Some(cx.now);
                }
            }
        }
    }

    /// Follows the registrations and the new probes, and checks that none is early or missing.
    pub fn stepped(&mut self, cx: Context<'_>, suspicion: &mut Suspicion, effects: &[Effect]) {
        if !cx.machine.roles().controller || !cx.machine.config().trialog_fast_failover_enable() {
            return;
        }
        let controller = cx.node.controller();
        let registrations = &controller.image().brokers;
        self.brokers.retain(|id, known| {
            registrations
                .get(id)
                .is_some_and(|broker| broker.broker_epoch == known.broker_epoch)
        });
        for (id, registration) in registrations.iter() {
            let broker = self.brokers.entry(*id).or_insert_with(|| Evidence {
                broker_epoch: registration.broker_epoch,
                left_at: cx.now,
                ..Evidence::default()
            });
            if std::mem::replace(&mut broker.is_unfenced, !registration.fenced)
                && registration.fenced
            {
                broker.left_at = cx.now;
                broker.is_reached = false;
                broker.reached_at = 0;
                broker.in_flight = None;
                broker.probed_at = None;
            }
            if controller.is_active() {
                broker.suspected_at.get_or_insert(cx.now);
            } else {
                broker.suspected_at = None;
                broker.heartbeats = Heartbeats::Disconnected;
                broker.rejected = 0;
            }
            for effect in effects {
                if let Effect::Connect {
                    token, host, port, ..
                } = effect
                    && token.component == Component::Monitor
                    && registration
                        .end_points
                        .iter()
                        .any(|at| at.host == host.as_str() && at.port == *port)
                {
                    suspect_unless!(
                        suspicion,
                        cx,
                        broker
                            .probed_at
                            .is_none_or(|at| cx.may_have_elapsed(at, PROBE_INTERVAL)),
                        BrokerSession,
                        "controller {} left broker {id} no time for a heartbeat between two probes",
                        cx.id
                    );
                    broker.in_flight = Some(*token);
                    broker.started_at = cx.now;
                }
            }
            broker.check_probed(cx, suspicion, *id);
        }
    }

    /// The controller writes the record that fences broker `id`.
    pub fn fenced(&mut self, now: u64, id: i32) -> EarlyFence {
        let decision = self.decisions.remove(&id);
        if decision >= Some(EarlyFence::Allowed) {
            self.brokers
                .entry(id)
                .and_modify(|broker| broker.fenced_early_at = Some(now));
        }
        decision.unwrap_or(EarlyFence::Forbidden("no probe has failed"))
    }

    /// The controller has resigned, perhaps between a decision and its record.
    pub fn resigned(&mut self, now: u64) {
        while let Some(id) = self.decisions.keys().next().copied() {
            self.fenced(now, id);
        }
    }

    /// The controller has written all that it has decided.
    pub fn check_idle(&mut self, cx: Context<'_>, suspicion: &mut Suspicion) {
        while let Some((id, decision)) = self.decisions.pop_first() {
            suspect_unless!(
                suspicion,
                cx,
                decision != EarlyFence::Required,
                BrokerSession,
                "controller {} has not fenced broker {id}, which refuses connections",
                cx.id
            );
        }
    }

    fn sender(&mut self, request: &BrokerHeartbeatRequest) -> Option<&mut Evidence> {
        let broker = self.brokers.get_mut(&request.broker_id)?;
        (broker.broker_epoch == request.broker_epoch && !request.want_fence).then_some(broker)
    }

    fn probe_ended(
        &mut self,
        cx: Context<'_>,
        token: Token,
        error: Option<ConnectError>,
        idle: Option<&Metadata>,
    ) {
        let mut brokers = self.brokers.iter_mut();
        let Some((&id, broker)) = brokers.find(|(_, broker)| broker.in_flight == Some(token))
        else {
            return;
        };
        broker.in_flight = None;
        broker.probed_at = Some(cx.now);
        if error.is_none() {
            broker.is_reached = true;
            broker.reached_at = broker.started_at;
        }
        let counts = error == Some(ConnectError::ConnectionRefused)
            && !matches!(broker.heartbeats, Heartbeats::Connected { .. });
        broker.rejected = if counts { broker.rejected + 1 } else { 0 };
        if let Some(metadata) = idle {
            self.decisions.insert(id, self.decide(cx, metadata, id));
        }
    }

    fn decide(&self, cx: Context<'_>, metadata: &Metadata, id: i32) -> EarlyFence {
        use EarlyFence::{Allowed, Forbidden, Required};
        let broker = &self.brokers[&id];
        let mut decision = match broker.heartbeats {
            Heartbeats::Connected { .. } => return Forbidden("it sends heartbeats"),
            _ if !broker.is_reached => return Forbidden("no probe has ever reached it"),
            _ if broker.rejected < 2 => return Forbidden("it has not refused two probes in a row"),
            _ if risks_unclean_election(cx, metadata, id) => {
                return Forbidden("an unclean election may follow");
            }
            Heartbeats::Unknown => Allowed,
            Heartbeats::Disconnected => Required,
        };
        let by_age = |start: u64, period: u64, before, after| {
            if !cx.may_have_elapsed(start, period) {
                before
            } else if cx.now > start + period + period / 1000 {
                after
            } else {
                Allowed
            }
        };
        if let Some(at) = broker.fenced_early_at {
            let repeated = Forbidden("its last early fence was wrong");
            decision = decision.min(by_age(at, WRONG_FENCE_BACKOFF, repeated, Required));
        }
        let session = cx.duration(broker_key::BROKER_SESSION_TIMEOUT_MS);
        for (other_id, other) in self.brokers.iter().filter(|(other, _)| **other != id) {
            let silent = Forbidden("another broker is silent too");
            decision = decision.min(match other.heartbeats {
                _ if !other.is_unfenced || *other_id == cx.id => Required,
                Heartbeats::Connected { at, .. }
                    if Some(at.max(other.reached_at)) < broker.suspected_at =>
                {
                    Forbidden("another broker may have lost power before")
                }
                Heartbeats::Connected { at, .. } => by_age(at, session / 2, Required, silent),
                Heartbeats::Unknown => Allowed,
                Heartbeats::Disconnected => silent,
            });
            let mut partitions = metadata.partitions.values();
            if partitions
                .any(|state| state.replicas.contains(other_id) && !state.isr.contains(other_id))
            {
                let second = Forbidden("another broker has just left, and is not back in sync");
                decision = decision.min(by_age(other.left_at, session, second, Required));
            }
        }
        decision
    }
}

impl Evidence {
    fn check_probed(&mut self, cx: Context<'_>, suspicion: &mut Suspicion, id: i32) {
        let needs_probe = cx.node.controller().is_active()
            && id != cx.id
            && self.is_unfenced
            && self.in_flight.is_none()
            && (!self.is_reached || self.heartbeats == Heartbeats::Disconnected);
        if !needs_probe {
            self.needs_probe_since = None;
            return;
        }
        let since = *self.needs_probe_since.get_or_insert(cx.now);
        let interval = if self.is_reached {
            PROBE_INTERVAL
        } else {
            UNREACHED_INTERVAL
        };
        suspect_if_overdue!(
            suspicion,
            cx,
            cx.timer(since + interval),
            BrokerSession,
            "controller {} does not probe broker {id}",
            cx.id
        );
    }
}

fn risks_unclean_election(cx: Context<'_>, metadata: &Metadata, broker: i32) -> bool {
    let property = topic_key::UNCLEAN_LEADER_ELECTION_ENABLE.name;
    metadata.partitions.iter().any(|(id, state)| {
        state.isr.contains(&broker)
            && state.replicas.iter().any(|id| !state.isr.contains(id))
            && topic_config(cx, &metadata.configs, &metadata.name(id.0), property)
                .is_some_and(|flag| flag.eq_ignore_ascii_case("true"))
    })
}
