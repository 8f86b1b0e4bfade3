//! A controller's evidence about one incarnation of a broker: rules 1, 2 and 5 of the monitor.

use std::time::Duration;

use trialog_base::event::{Event, Level};
use trialog_base::io::{ConnectError, Cx, Effect, Token};
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_wire::RegisterBrokerRecord;
use trialog_wire::ids::ConnId;

use crate::instrumentation::Mutant;

/// The pause between the probes of a suspect. A live broker can send a heartbeat within it.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The longest pause between the probes of an address that has accepted none.
const PROBE_BACKOFF_MAX: Duration = Duration::from_secs(5);
/// After a wrong early fence, only its session timeout fences that incarnation for this long.
const WRONG_FENCE_BACKOFF: Duration = Duration::from_secs(600);

#[derive(Clone, Debug)]
pub(super) struct Watch {
    broker_epoch: i64,
    /// When this node saw the broker register or be fenced, or else first saw it.
    left_at: Instant,
    fenced_early_at: Option<Instant>,
    contact: Contact,
    /// `None` while the broker is fenced.
    probing: Option<Probing>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contact {
    /// This node is a standby, and gets no heartbeats.
    Standby,
    /// The last heartbeat, whose connection is open.
    Heartbeat { conn: ConnId, at: Instant },
    /// There is no such connection. The last `rejected` probes were refused.
    Suspect { since: Instant, rejected: u32 },
}

#[derive(Clone, Debug, Default)]
struct Probing {
    in_flight: Option<Token>,
    /// No probe starts earlier.
    next_at: Instant,
    started_at: Instant,
    /// The start of the last probe that was accepted.
    reached_at: Option<Instant>,
    /// The pause after the last failure, until the address is reached.
    backoff: Duration,
    has_logged_failure: bool,
}

impl Watch {
    pub fn new(now: Instant, broker: &RegisterBrokerRecord) -> Watch {
        Watch {
            broker_epoch: broker.broker_epoch,
            left_at: now,
            fenced_early_at: None,
            contact: Contact::Standby,
            probing: None,
        }
    }

    pub fn left_at(&self) -> Instant {
        self.left_at
    }

    /// Follows the broker's registration, and whether this node is the active controller.
    pub fn follow(&mut self, cx: &mut Cx, broker: &RegisterBrokerRecord, is_active: bool) {
        let now = cx.now.mono;
        if broker.broker_epoch != self.broker_epoch {
            *self = Watch::new(now, broker);
        }
        if !broker.fenced {
            self.probing.get_or_insert_default();
        } else if self.probing.take().is_some() {
            self.left_at = now;
        }
        if !is_active {
            self.contact = Contact::Standby;
        } else if self.contact == Contact::Standby {
            mutate!(cx.mutants, Mutant::AwaitSessionOfDeadController => return);
            self.suspect(now);
        }
    }

    pub fn on_heartbeat(&mut self, cx: &mut Cx, conn: ConnId) {
        mutate!(cx.mutants, Mutant::FenceDespiteHeartbeat
            if matches!(self.contact, Contact::Suspect { rejected: 1.., .. })
            => return);
        self.contact = Contact::Heartbeat {
            conn,
            at: cx.now.mono,
        };
    }

    pub fn on_disconnect(&mut self, cx: &mut Cx, closed: ConnId) {
        if matches!(self.contact, Contact::Heartbeat { conn, .. } if conn == closed) {
            self.suspect(cx.now.mono);
            cx.wake(Trigger::Monitor);
        }
    }

    pub fn on_fenced_early(&mut self, now: Instant) {
        self.fenced_early_at = Some(now);
    }

    /// The start of the suspicion, if the last probe was refused.
    pub fn rejecting_since(&self) -> Option<Instant> {
        match self.contact {
            Contact::Suspect {
                since,
                rejected: 1..,
            } if self.probing.is_some() => Some(since),
            Contact::Suspect { .. } | Contact::Heartbeat { .. } | Contact::Standby => None,
        }
    }

    /// Whether the broker is unfenced, but has no open connection with a heartbeat within `period`,
    /// or may have lost power before `suspected_at`.
    pub fn is_silent(&self, cx: &mut Cx, period: Duration, suspected_at: Instant) -> bool {
        let Some(probing) = &self.probing else {
            return false;
        };
        let Contact::Heartbeat { at, .. } = self.contact else {
            return true;
        };
        let is_outdated = probing.reached_at.max(Some(at)) < Some(suspected_at);
        let is_overdue = cx.now.mono.since(at) >= period;
        mutate!(cx.mutants, Mutant::TrustOldHeartbeat if !is_overdue => let is_outdated = false);
        is_overdue || is_outdated
    }

    /// `suspected_at` is set while any broker refuses probes.
    pub fn next_probe(&self, suspected_at: Option<Instant>) -> Option<Instant> {
        let probing = self.probing.as_ref()?;
        let is_needed = probing.reached_at.is_none()
            || match self.contact {
                Contact::Standby => false,
                Contact::Heartbeat { at, .. } => probing.reached_at.max(Some(at)) < suspected_at,
                Contact::Suspect { .. } => true,
            };
        (is_needed && probing.in_flight.is_none()).then_some(probing.next_at)
    }

    /// Probes `listener`. A separate controller may not know the brokers' listeners, and takes the first.
    pub fn probe(
        &mut self,
        cx: &mut Cx,
        broker: &RegisterBrokerRecord,
        listener: &str,
        timeout: Duration,
        new_token: impl FnOnce() -> Token,
    ) {
        let Some(probing) = &mut self.probing else {
            return;
        };
        let named = broker
            .end_points
            .iter()
            .find(|endpoint| endpoint.name == listener);
        let Some(endpoint) = named.or(broker.end_points.first()) else {
            probing.next_at = cx.now.mono + PROBE_BACKOFF_MAX;
            return;
        };
        let (host, port) = (endpoint.host.as_str().to_owned(), endpoint.port);
        probing.started_at = cx.now.mono;
        if probing.backoff == PROBE_BACKOFF_MAX
            && probing.reached_at.is_none()
            && matches!(self.contact, Contact::Heartbeat { .. })
            && !std::mem::replace(&mut probing.has_logged_failure, true)
        {
            let message = format!(
                "This controller cannot connect to broker {} at {host}:{port}, so a crash of that broker will take broker.session.timeout.ms to detect. Allow the connection, or set trialog.fast.failover.enable=false.",
                broker.broker_id
            );
            cx.out.event(Event::Note {
                level: Level::Info,
                message,
            });
        }
        let token = *probing.in_flight.insert(new_token());
        cx.out.push(Effect::Connect {
            token,
            host,
            port,
            timeout,
        });
    }

    /// Takes the result of a probe. If the process now counts as dead, returns when the suspicion began.
    pub fn on_probed(
        &mut self,
        cx: &mut Cx,
        token: Token,
        result: Result<(), ConnectError>,
    ) -> Option<Instant> {
        let (now, probing) = (cx.now.mono, self.probing.as_mut()?);
        probing.in_flight.take_if(|awaited| *awaited == token)?;
        if result.is_ok() {
            probing.reached_at = Some(probing.started_at);
        }
        let was_reached = probing.reached_at.is_some();
        mutate!(cx.mutants, Mutant::FenceUnreachedBroker => let was_reached = true);
        if !was_reached {
            probing.backoff = (probing.backoff * 2).clamp(PROBE_INTERVAL, PROBE_BACKOFF_MAX);
            probing.next_at = now + probing.backoff;
            return None;
        }
        probing.next_at = now + PROBE_INTERVAL;
        let Contact::Suspect { since, rejected } = &mut self.contact else {
            return None;
        };
        let is_rejected = result == Err(ConnectError::ConnectionRefused);
        mutate!(cx.mutants, Mutant::FenceOnDisconnect => let is_rejected = true);
        if !is_rejected {
            *rejected = 0;
            return None;
        }
        *rejected += 1;
        let was_wrong = self
            .fenced_early_at
            .is_some_and(|at| now.since(at) < WRONG_FENCE_BACKOFF);
        let is_confirmed = *rejected >= 2;
        mutate!(cx.mutants, Mutant::FenceAfterOneProbe => let is_confirmed = true);
        let is_dead = is_confirmed && !was_wrong;
        mutate!(cx.mutants, Mutant::RepeatWrongFence => let is_dead = is_confirmed);
        is_dead.then_some(*since)
    }

    fn suspect(&mut self, since: Instant) {
        self.contact = Contact::Suspect { since, rejected: 0 };
    }
}
