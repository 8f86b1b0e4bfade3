//! Broker registration, heartbeats and fencing. KIP-631.
//!
//! Owns the broker sessions. They are not in the metadata log, so a new controller gives every broker a full session timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::collect::set_of;
use trialog_base::config::{Listener, SecurityProtocol};
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_metadata::features;
use trialog_wire::ids::{NodeId, Offset};
use trialog_wire::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, ErrorCode,
    RegisterBrokerRecord,
};

use super::shutdown::ShutdownState;
use super::startup::Job;
use super::{Controller, Registration};
use crate::instrumentation::Mutant;

/// Directory ids below this number have special meanings, such as "lost".
const RESERVED_DIRECTORY_IDS: u128 = 100;

/// The session of each broker, by broker id.
pub(super) type Sessions = BTreeMap<i32, Session>;

/// The state from a broker's latest heartbeat or registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Session {
    /// When that request arrived.
    pub(super) last_contact: Instant,
    /// The metadata offset that the broker has reached; -1 if it has not reported one.
    pub(super) offset: Offset,
    pub(super) shutdown: ShutdownState,
}

impl Session {
    /// The session of a broker that is presumed alive at `last_contact`.
    fn new(last_contact: Instant) -> Session {
        Session {
            last_contact,
            offset: Offset(-1),
            shutdown: ShutdownState::NotRequested,
        }
    }
}

impl Controller {
    /// Registers a new incarnation of a broker. Queued jobs write the records. A repeated request of the registered incarnation only renews its
    /// session.
    ///
    /// # Errors
    /// The broker is incompatible with this cluster, or a live broker has its id.
    pub fn register_broker(
        &mut self,
        request: &BrokerRegistrationRequest,
        cluster_id: &str,
        now: Instant,
        mutants: &mut Mutants,
    ) -> Result<(), ErrorCode> {
        self.try_register_broker(request, cluster_id, now, mutants)
            .inspect_err(|error| self.report_rejected_registration(request, *error))
    }

    fn try_register_broker(
        &mut self,
        request: &BrokerRegistrationRequest,
        cluster_id: &str,
        now: Instant,
        mutants: &mut Mutants,
    ) -> Result<(), ErrorCode> {
        if request.cluster_id.as_str() != cluster_id {
            return Err(ErrorCode::INCONSISTENT_CLUSTER_ID);
        }
        if request.is_migrating_zk_broker {
            return Err(ErrorCode::BROKER_ID_NOT_REGISTERED);
        }
        self.check_directory_ids(request)?;
        self.check_features(request)?;
        let id = request.broker_id;
        let listener = |requested: &trialog_wire::broker_registration_request::Listener| {
            Some(Listener {
                name: requested.name.as_str().to_owned(),
                host: requested.host.as_str().to_owned(),
                port: requested.port,
                protocol: SecurityProtocol::of_id(requested.security_protocol)?,
            })
        };
        let listeners: Option<Vec<Listener>> = request.listeners.iter().map(listener).collect();
        let features = request.features.iter();
        let features = features.map(|feature| {
            let (min, max) = (feature.min_supported_version, feature.max_supported_version);
            (feature.name.clone(), min, max)
        });
        // KIP-966: a broker sends its previous epoch only if it has lost no records since.
        let known = self.image.brokers.get(&id);
        let claimed = request.previous_broker_epoch;
        let is_clean = known.is_some_and(|known| self.previous_epochs.is_proof(known, claimed));
        mutate!(mutants, Mutant::RequireLatestBrokerEpoch
            if known.is_some_and(|known| known.broker_epoch != claimed)
            => let is_clean = false);
        let registration = Registration {
            node_id: NodeId(id),
            incarnation: request.incarnation_id,
            broker_listeners: listeners.ok_or(ErrorCode::INVALID_REQUEST)?,
            controller_listeners: Vec::new(),
            rack: request.rack.as_ref().map(|rack| rack.as_str().to_owned()),
            log_dirs: request.log_dirs.clone(),
            features: features.collect(),
        };
        if let Some(known) = known {
            if known.incarnation_id == request.incarnation_id {
                self.sessions.insert(id, Session::new(now));
                return Ok(());
            }
            if !known.fenced && !self.is_restart(known, &registration, is_clean, mutants) {
                return Err(ErrorCode::DUPLICATE_BROKER_REGISTRATION);
            }
            let is_id_taken = self.is_reserved(known, now)
                && !self.is_restart(known, &registration, is_clean, mutants);
            mutate!(mutants, Mutant::AdmitCloneAfterEarlyFence => let is_id_taken = false);
            if is_id_taken {
                return Err(ErrorCode::DUPLICATE_BROKER_REGISTRATION);
            }
            let ended = self
                .end_incarnation(id, now)
                .ok_or(ErrorCode::NOT_CONTROLLER)?;
            if ended.iter().any(|other| *other != id) {
                self.fence(ended);
            }
        }
        self.sessions.insert(id, Session::new(now));
        decision!(
            self,
            Subject::Broker(NodeId(id)),
            if is_clean {
                "registers a broker as intact"
            } else {
                "registers a broker that may lack records"
            },
            "it has a new incarnation",
            claimed_epoch = request.previous_broker_epoch,
            known_epoch = self.broker_epoch(NodeId(id)),
            was_unfenced = self.image.is_unfenced(id),
            same_address =
                (self.image.brokers.get(&id)).map(|known| registration.has_addresses_of(known))
        );
        self.register(registration, is_clean);
        Ok(())
    }

    /// Each id must name one directory in the cluster (KIP-858). Unlike in Kafka the list may be
    /// empty, because a broker omits the directories that hold no partitions for now.
    fn check_directory_ids(&self, request: &BrokerRegistrationRequest) -> Result<(), ErrorCode> {
        if self.image.metadata_version() < features::DIRECTORIES_FROM {
            return Ok(());
        }
        let is_of_other_broker = |directory| {
            let brokers = self.image.brokers.values();
            let mut owners = brokers.filter(|broker| broker.log_dirs.contains(directory));
            // Earlier releases let brokers share an id, and those must still be able to restart.
            owners.clone().next().is_some()
                && owners.all(|owner| owner.broker_id != request.broker_id)
        };
        let mut seen = BTreeSet::new();
        let is_valid = request.log_dirs.iter().all(|directory| {
            u128::from_be_bytes(directory.0) >= RESERVED_DIRECTORY_IDS
                && seen.insert(directory)
                && !is_of_other_broker(directory)
        });
        is_valid
            .then_some(())
            .ok_or(ErrorCode::INVALID_REGISTRATION)
    }

    /// The broker must support every finalized feature level.
    fn check_features(&self, request: &BrokerRegistrationRequest) -> Result<(), ErrorCode> {
        let range = |name: &str| {
            let mut known = request.features.iter();
            let feature = known.find(|feature| feature.name.as_str() == name)?;
            Some(feature.min_supported_version..=feature.max_supported_version)
        };
        range(features::METADATA_VERSION).ok_or(ErrorCode::INVALID_REGISTRATION)?;
        let mut finalized = self.image.features.iter();
        let is_supported =
            finalized.all(|(name, level)| range(name).is_some_and(|range| range.contains(level)));
        is_supported
            .then_some(())
            .ok_or(ErrorCode::UNSUPPORTED_VERSION)
    }

    /// Is the process that registered as `known` gone, so that `new` need not wait for its session to expire? Two processes cannot hold the same
    /// log directory and the same address. A clone has the same directory ids, but another address. If it advertises the same address, it
    /// still cannot claim the previous epoch (`is_clean`).
    fn is_restart(
        &self,
        known: &RegisterBrokerRecord,
        new: &Registration,
        is_clean: bool,
        mutants: &mut Mutants,
    ) -> bool {
        if self.local_broker() == Some(known.broker_id) {
            return self
                .me
                .as_ref()
                .is_some_and(|me| me.incarnation == new.incarnation);
        }
        let shares_directory = known.log_dirs.iter().any(|dir| new.log_dirs.contains(dir));
        let is_same_node = shares_directory && new.has_addresses_of(known);
        mutate!(mutants, Mutant::AdmitClone => let is_same_node = shares_directory);
        mutate!(mutants, Mutant::AdmitCloneAtSameAddress if is_same_node => let is_clean = true);
        mutate!(mutants, Mutant::RejectProvenRestart if is_same_node => let is_clean = false);
        is_same_node && is_clean
    }

    /// Notes that the registered incarnation of broker `id` has ended. Returns the brokers to fence now; `None` if it is too soon.
    ///
    /// When all brokers fail at once and leave the ISR one by one, only the last stays electable, and that one may be dead or damaged. So a new
    /// controller waits until every broker has contacted it or the sessions of the missing ones have expired, and then fences them together.
    ///
    /// The time that its election has waited for a missing node counts too. Such a broker is fenced only here, with
    /// the others: fenced before all have made contact, it could leave a restored broker alone in the ISR.
    fn end_incarnation(&mut self, id: i32, now: Instant) -> Option<BTreeSet<i32>> {
        self.contacted.insert(id);
        self.restarted.insert(id, self.broker_epoch(NodeId(id)));
        let is_known =
            |other: &i32| self.contacted.contains(other) || Some(*other) == self.local_broker();
        let unfenced = self
            .image
            .brokers
            .iter()
            .filter(|(_, broker)| !broker.fenced);
        let mut missing = set_of(
            unfenced
                .map(|(other, _)| *other)
                .filter(|other| !is_known(other)),
        );
        let has_expired = |since: &Instant| now.since(*since) >= self.session_timeout();
        if !missing
            .iter()
            .all(|other| self.absent.get(other).is_some_and(has_expired))
        {
            return None;
        }
        missing.extend(self.take_restarted());
        Some(missing)
    }

    /// Unfenced brokers that are known to have restarted since they registered.
    pub(super) fn take_restarted(&mut self) -> BTreeSet<i32> {
        let restarted = std::mem::take(&mut self.restarted);
        let ended = self.image.brokers.iter().filter(|(id, known)| {
            let me = self.me.as_ref().filter(|me| me.node_id.0 == **id);
            let is_over = restarted.get(id) == Some(&known.broker_epoch)
                || me.is_some_and(|me| me.incarnation != known.incarnation_id);
            is_over && !known.fenced
        });
        ended.map(|(id, _)| *id).collect()
    }

    /// The epoch of the registration of `node`; -1 if there is none.
    #[must_use]
    pub fn broker_epoch(&self, node: NodeId) -> i64 {
        let broker = self.image.brokers.get(&node.0);
        broker.map_or(-1, |broker| broker.broker_epoch)
    }

    /// Handles a heartbeat: renews the session, and applies the broker's request to be fenced, unfenced or shut down.
    pub fn heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        now: Instant,
    ) -> BrokerHeartbeatResponse {
        let rejected = |error_code| BrokerHeartbeatResponse {
            error_code,
            ..Default::default()
        };
        let id = request.broker_id;
        let broker = self.image.brokers.get(&id);
        let Some(broker) = broker.filter(|known| known.broker_epoch == request.broker_epoch) else {
            self.report_stale_broker("rejects a heartbeat", NodeId(id), request.broker_epoch);
            return rejected(ErrorCode::STALE_BROKER_EPOCH);
        };
        let (fenced, dirs) = (broker.fenced, broker.log_dirs.clone());
        self.contacted.insert(id);
        let session = self.sessions.entry(id).or_insert(Session::new(now));
        (session.last_contact, session.offset) = (now, Offset(request.current_metadata_offset));
        let is_caught_up = request.current_metadata_offset >= broker.broker_epoch;
        if request
            .offline_log_dirs
            .iter()
            .any(|dir| dirs.contains(dir))
        {
            let online = dirs.iter().copied();
            let online = online
                .filter(|dir| !request.offline_log_dirs.contains(dir))
                .collect();
            self.lose_directories(NodeId(id), online);
        }
        // This comes before the unfencing, so that no replica is placed in between.
        self.note_cordons(request);
        if request.want_fence {
            self.reservations.remove(&id);
        }
        let wants = (request.want_fence, request.want_shut_down);
        let should_shut_down = match (fenced, wants) {
            (true, (_, true)) => true,
            (true, (false, false)) => {
                // The heartbeat of one incarnation must not unfence the next one.
                let replaces =
                    |job: &Job| matches!(job, Job::RegisterBroker(new) if new.node_id.0 == id);
                if is_caught_up && !self.jobs.iter().any(replaces) {
                    decision!(
                        self,
                        Subject::Broker(NodeId(id)),
                        "unfences a broker",
                        "it has applied its registration",
                        metadata_offset = request.current_metadata_offset,
                        broker_epoch = request.broker_epoch
                    );
                    self.unfence(NodeId(id));
                }
                false
            }
            (true, (true, false)) | (false, (false, false)) => false,
            // It has restarted and is still reading its logs, or its disk has stalled.
            (false, (true, false)) => {
                if let Some(ended) = self.end_incarnation(id, now) {
                    self.fence(ended);
                }
                false
            }
            (false, (true, true)) => {
                self.fence(set_of([id]));
                true
            }
            (false, (false, true)) => self.shut_down(id),
        };
        self.balance_if_due(now);
        BrokerHeartbeatResponse {
            is_caught_up,
            is_fenced: fenced,
            should_shut_down,
            ..Default::default()
        }
    }

    /// The broker in the process of this active controller, which needs no session.
    pub(super) fn local_broker(&self) -> Option<i32> {
        let me = self.me.as_ref().filter(|_| self.file.roles().broker);
        me.map(|me| me.node_id.0)
    }

    fn has_session(&self, id: i32, now: Instant) -> bool {
        let session = self.sessions.get(&id);
        session.is_some_and(|session| now.since(session.last_contact) < self.session_timeout())
    }

    /// `broker.session.timeout.ms`.
    #[must_use]
    pub fn session_timeout(&self) -> Duration {
        let ms = self.config.broker_session_timeout_ms();
        Duration::from_millis(u64::try_from(ms).unwrap_or(0))
    }

    /// Notes the brokers that were known to be silent before this controller became active.
    /// `absent_since` returns that time.
    pub fn note_absent_brokers(&mut self, absent_since: impl Fn(NodeId) -> Option<Instant>) {
        let ids = self.image.brokers.keys().copied();
        self.absent = ids
            .filter_map(|id| Some((id, absent_since(NodeId(id))?)))
            .collect();
    }

    /// Fences all brokers whose sessions have expired, in one change. This node's broker never expires.
    /// Returns each with the time of its last contact.
    pub fn expire_sessions(&mut self, now: Instant) -> Vec<(NodeId, Instant)> {
        if !self.is_active() || !self.jobs.is_empty() {
            return Vec::new();
        }
        let me = self.local_broker();
        let unfenced = self
            .image
            .brokers
            .iter()
            .filter(|(_, broker)| !broker.fenced);
        let others: Vec<i32> = unfenced
            .map(|(id, _)| *id)
            .filter(|id| Some(*id) != me)
            .collect();
        for id in &others {
            self.sessions.entry(*id).or_insert(Session::new(now));
        }
        let expired = others.into_iter().filter(|id| !self.has_session(*id, now));
        let mut expired: BTreeSet<i32> = set_of(expired);
        for id in &expired {
            decision!(
                self,
                Subject::Broker(NodeId(*id)),
                "fences a broker",
                "its session has expired",
                silent_ms = self
                    .sessions
                    .get(id)
                    .map(|session| now.since(session.last_contact)),
                session_timeout_ms = self.session_timeout()
            );
        }
        let last_contacts = Vec::from_iter(
            expired
                .iter()
                .map(|id| (NodeId(*id), self.sessions[id].last_contact)),
        );
        if !expired.is_empty() {
            expired.extend(self.take_restarted());
            self.fence(expired);
        }
        last_contacts
    }

    /// When [`Controller::expire_sessions`] is due: at once if an unfenced broker has no session yet, and else when the first one ends.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Instant> {
        if !self.is_active() || !self.jobs.is_empty() {
            return None;
        }
        let me = self.local_broker();
        let others = self
            .image
            .brokers
            .iter()
            .filter(|(id, broker)| !broker.fenced && Some(**id) != me);
        let expiry = |id| {
            self.sessions.get(id).map_or(Instant(0), |session| {
                session.last_contact + self.session_timeout()
            })
        };
        others.map(|(id, _)| expiry(id)).min()
    }
}

impl Registration {
    /// Does this broker advertise only hosts and ports of the registration `other`?
    #[must_use]
    pub fn has_addresses_of(&self, other: &RegisterBrokerRecord) -> bool {
        self.broker_listeners.iter().all(|listener| {
            let mut endpoints = other.end_points.iter();
            endpoints.any(|endpoint| {
                endpoint.host.as_str() == listener.host && endpoint.port == listener.port
            })
        })
    }

    /// The request with which this node registers as a broker.
    #[must_use]
    pub fn request(&self, cluster_id: &str) -> BrokerRegistrationRequest {
        use trialog_wire::broker_registration_request::{Feature, Listener};
        let listeners = self.broker_listeners.iter().map(|listener| Listener {
            name: listener.name.clone().into(),
            host: listener.host.clone().into(),
            port: listener.port,
            security_protocol: listener.protocol.id(),
            ..Default::default()
        });
        let features = self.features.iter().map(|(name, min, max)| Feature {
            name: name.clone(),
            min_supported_version: *min,
            max_supported_version: *max,
            ..Default::default()
        });
        BrokerRegistrationRequest {
            broker_id: self.node_id.0,
            cluster_id: cluster_id.to_owned().into(),
            incarnation_id: self.incarnation,
            listeners: listeners.collect(),
            features: features.collect(),
            rack: self.rack.clone().map(Into::into),
            log_dirs: self.log_dirs.clone(),
            ..Default::default()
        }
    }

    /// The features that this release supports, each with its minimum and maximum level.
    #[must_use]
    pub fn supported() -> Vec<(trialog_wire::Str, i16, i16)> {
        let supported = features::SUPPORTED.iter();
        supported
            .map(|feature| (feature.name.into(), feature.min, feature.max))
            .collect()
    }
}
