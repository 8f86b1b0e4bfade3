//! When the active controller may, and must, fence or unfence a broker (KIP-631).

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::broker_key;
use trialog_base::time::Instant;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{
    BrokerHeartbeatRequest, BrokerRegistrationChangeRecord, BrokerRegistrationRequest,
    RegisterBrokerRecord,
};

use super::metadata::Metadata;
use super::probes::{EarlyFence, Probes};
use super::{Checked, Context, Suspicion, ensure, suspect_if_overdue, suspect_unless};

/// The registrations and heartbeats that one node has received from brokers.
#[derive(Clone, Debug, Default)]
pub(super) struct Sessions {
    pub probes: Probes,
    /// By broker id and broker epoch.
    sessions: BTreeMap<(i32, i64), Session>,
    /// The previous broker epoch of each incarnation that has requested a registration and not got it from this node.
    registrations: BTreeMap<(i32, Uuid), i64>,
    /// When this node last became the active controller, which gives every broker a full session.
    activated_at: u64,
    /// The voters that this process's first election has waited for in vain. Unlike in Kafka, their
    /// brokers get no second wait, but still a full session since the start of the process.
    absent_voters: BTreeSet<i32>,
    /// `broker.session.timeout.ms`, in nanoseconds.
    timeout: u64,
}

#[derive(Clone, Debug, Default)]
struct Session {
    /// The controller last renewed the session between these two times.
    renewed_min: u64,
    renewed_max: u64,
    /// The session expired before its last renewal, and the controller has not been idle since.
    has_lapsed: bool,
    /// When the session was last renewed before an early fence.
    reserved_since: Option<u64>,
    wants_fence: bool,
    wants_unfence: bool,
    wants_shutdown: bool,
    offline_dirs: BTreeSet<Uuid>,
}

impl Sessions {
    pub fn activate(&mut self, cx: Context<'_>) {
        let quorum = cx.node.quorum();
        let mut voters = quorum.voters().ids();
        voters
            .retain(|id| self.activated_at == 0 && quorum.absent_since(Instant(0), *id).is_some());
        self.absent_voters = voters.into_iter().map(|id| id.0).collect();
        self.activated_at = cx.now;
        self.timeout = cx.duration(broker_key::BROKER_SESSION_TIMEOUT_MS);
    }

    /// The earliest start of the first session that this controller has given to broker `id`.
    fn granted_at(&self, cx: Context<'_>, id: i32) -> u64 {
        if self.absent_voters.contains(&id) {
            cx.machine.started_at
        } else {
            self.activated_at
        }
    }

    pub fn registration_received(&mut self, now: u64, request: &BrokerRegistrationRequest) {
        let id = request.broker_id;
        self.registrations
            .insert((id, request.incarnation_id), request.previous_broker_epoch);
        for (_, session) in self.sessions.range_mut((id, 0)..(id, i64::MAX)) {
            session.renewed_max = now;
        }
    }

    /// The sender was a clone, so its request says nothing about the registered broker.
    pub fn duplicate_rejected(&mut self, request: &BrokerRegistrationRequest) {
        self.registrations
            .remove(&(request.broker_id, request.incarnation_id));
    }

    pub fn heartbeat_received(&mut self, now: u64, request: &BrokerHeartbeatRequest) {
        let session = self
            .sessions
            .entry((request.broker_id, request.broker_epoch))
            .or_default();
        session.renewed_max = now;
        session.wants_fence |= request.want_fence;
        session.reserved_since.take_if(|_| request.want_fence);
        session.wants_shutdown |= request.want_shut_down;
        session.wants_unfence |= !request.want_fence
            && !request.want_shut_down
            && request.current_metadata_offset >= request.broker_epoch;
        session.offline_dirs.extend(&request.offline_log_dirs);
    }

    pub fn heartbeat_accepted(
        &mut self,
        cx: Context<'_>,
        request: &BrokerHeartbeatRequest,
        received_at: u64,
    ) {
        let granted_at = self.granted_at(cx, request.broker_id);
        self.heartbeat_received(cx.now, request);
        let session = self
            .sessions
            .entry((request.broker_id, request.broker_epoch))
            .or_default();
        session.has_lapsed |=
            cx.may_have_elapsed(session.renewed_min.max(granted_at), self.timeout);
        session.renewed_min = session.renewed_min.max(received_at);
    }

    /// Clears the `want_fence` that a broker sent during its startup. Call it only while the controller is idle and the broker unfenced.
    pub fn confirm_unfenced(&mut self, request: &BrokerHeartbeatRequest) {
        if let Some(session) = self
            .sessions
            .get_mut(&(request.broker_id, request.broker_epoch))
        {
            session.wants_fence = request.want_fence;
        }
    }

    /// The controller registers `new` in place of `old`. Returns whether the broker is known to have claimed a clean shutdown.
    pub fn registered(
        &mut self,
        old: Option<&RegisterBrokerRecord>,
        new: &RegisterBrokerRecord,
    ) -> bool {
        let claimed = self
            .registrations
            .remove(&(new.broker_id, new.incarnation_id));
        old.is_some_and(|old| claimed == Some(old.broker_epoch))
    }

    pub fn check_change(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        broker: &RegisterBrokerRecord,
        change: &BrokerRegistrationChangeRecord,
    ) -> Checked {
        let id = broker.broker_id;
        let granted_at = self.granted_at(cx, id);
        let session = self.sessions.entry((id, broker.broker_epoch)).or_default();
        // The broker in the controller's own process sends no requests and needs no session.
        let is_local = id == cx.id;
        let is_leaving = session.wants_shutdown || (is_local && cx.may_step_down());
        if change.fenced > 0 {
            let renewed = session.renewed_min.max(granted_at);
            let has_expired =
                !is_local && (session.has_lapsed || cx.may_have_elapsed(renewed, self.timeout));
            let has_restarted = (is_local && !cx.node.is_ready())
                || self.registrations.keys().any(|(other, incarnation)| {
                    *other == id && *incarnation != broker.incarnation_id
                });
            match self.probes.fenced(cx.now, id) {
                EarlyFence::Required => {
                    session.reserved_since = (!session.wants_fence).then_some(renewed)
                }
                EarlyFence::Allowed => {}
                EarlyFence::Forbidden(obstacle) => {
                    suspect_unless!(
                        suspicion,
                        cx,
                        has_expired || has_restarted || is_leaving || session.wants_fence,
                        BrokerSession,
                        "controller {} fenced broker {id} only {} ms after its session was renewed, although {obstacle}",
                        cx.id,
                        cx.ms_since(renewed)
                    );
                }
            }
        }
        if change.fenced < 0 {
            ensure!(
                is_local || session.wants_unfence,
                BrokerSession,
                "controller {} unfenced broker {id} before it was caught up and ready",
                cx.id
            );
        }
        ensure!(
            change.in_controlled_shutdown <= 0 || is_leaving,
            BrokerSession,
            "controller {} began a controlled shutdown that broker {id} did not request",
            cx.id
        );
        if !(change.log_dirs.is_empty() || is_local && cx.may_step_down()) {
            ensure!(
                broker
                    .log_dirs
                    .iter()
                    .all(|dir| change.log_dirs.contains(dir) || session.offline_dirs.contains(dir)),
                BrokerSession,
                "controller {} removed a healthy log directory of broker {id}",
                cx.id
            );
        }
        Ok(())
    }

    /// Whether this controller has fenced the broker early, and its session would still last.
    pub fn reserves_id(&self, cx: Context<'_>, broker: &RegisterBrokerRecord) -> bool {
        let session = self.sessions.get(&(broker.broker_id, broker.broker_epoch));
        let since = session.and_then(|session| session.reserved_since);
        since.is_some_and(|at| at >= self.activated_at && !cx.may_have_elapsed(at, self.timeout))
    }

    /// Checks that expired sessions are fenced. The controller has had nothing to write since `idle_since`.
    pub fn check_idle(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        metadata: &Metadata,
        idle_since: u64,
    ) {
        self.probes.check_idle(cx, suspicion);
        for (id, broker) in metadata
            .brokers
            .iter()
            .filter(|(id, broker)| !broker.fenced && **id != cx.id)
        {
            let session = self.sessions.entry((*id, broker.broker_epoch)).or_default();
            session.has_lapsed = false;
            // A new controller starts the sessions when it is first idle.
            if session.renewed_max < self.activated_at {
                session.renewed_max = cx.now;
            }
            // Heartbeats may have waited for the end of a pause.
            let renewed = session.renewed_max.max(cx.machine.paused_until);
            let fencing = cx
                .timer(renewed.saturating_add(self.timeout))
                .excused_until(idle_since, "other writes of the controller");
            suspect_if_overdue!(
                suspicion,
                cx,
                fencing,
                BrokerSession,
                "controller {} has not fenced broker {id} after {} ms without a heartbeat",
                cx.id,
                cx.ms_since(session.renewed_max)
            );
        }
    }
}
