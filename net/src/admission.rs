//! Divides the file descriptors for connections, so that clients cannot lock other nodes out.
//!
//! All connections share one pool. Controller, inter-broker and outgoing connections each have a reserve besides, which they use first.
//! `max.connections` and its relatives are separate limits, which the core enforces.

use std::collections::{BTreeSet, HashMap};

use trialog_core::api::connection_quotas::ListenerRole;
use trialog_wire::ids::{ConnId, ListenerId};

use crate::frame_memory::Traffic;

/// A listener accepts at most this many connections that the driver has not counted yet, so a flood cannot take the descriptors of files.
pub(crate) const ACCEPTED_MAX: usize = 16;
/// The number of reserves.
pub(crate) const RESERVES: usize = 3;

/// How many connections a node can hold.
#[derive(Clone, Debug, Default)]
pub struct ConnectionLimits {
    /// The size of the shared pool.
    pub shared: usize,
    /// The size of each reserve.
    pub reserve: usize,
    /// The role of each listener, in order. A missing one serves clients.
    pub listeners: Vec<ListenerRole>,
}

/// The category in which a connection is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    Client,
    Controller,
    InterBroker,
    Outgoing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Admit(Class),
    /// The pool is full, and the listener serves both clients and brokers. The connection may stay if its first request is a broker's.
    Probation {
        /// An older connection on probation that must be closed first.
        evict: Option<ConnId>,
    },
    Reject,
}

#[derive(Default)]
pub(crate) struct Admission {
    limits: ConnectionLimits,
    classes: HashMap<ConnId, Class>,
    /// Open connections by class.
    counts: [usize; 1 + RESERVES],
    /// These count as inter-broker connections. Ids ascend, so the first is the oldest.
    on_probation: BTreeSet<ConnId>,
}

impl Admission {
    pub(crate) fn new(limits: ConnectionLimits) -> Admission {
        Admission {
            limits,
            ..Admission::default()
        }
    }

    pub(crate) fn decide(&self, listener: ListenerId) -> Decision {
        let role = self.limits.listeners.get(usize::from(listener.0));
        let class = match role {
            Some(ListenerRole::Controller) => Class::Controller,
            Some(ListenerRole::InterBroker) => Class::InterBroker,
            Some(ListenerRole::Client | ListenerRole::Shared) | None => Class::Client,
        };
        let oldest = self.on_probation.first().copied();
        match role == Some(&ListenerRole::Shared) {
            _ if self.fits(class) => Decision::Admit(class),
            true if self.fits(Class::InterBroker) => Decision::Probation { evict: None },
            true if oldest.is_some() => Decision::Probation { evict: oldest },
            _ => Decision::Reject,
        }
    }

    /// What the connections of a listener send.
    pub(crate) fn traffic(&self, listener: ListenerId) -> Traffic {
        match self.limits.listeners.get(usize::from(listener.0)) {
            Some(ListenerRole::Controller) => Traffic::Controller,
            Some(ListenerRole::InterBroker | ListenerRole::Shared) => Traffic::ClientsAndFollowers,
            Some(ListenerRole::Client) | None => Traffic::Clients,
        }
    }

    pub(crate) fn opened(&mut self, conn: ConnId, class: Class) {
        self.classes.insert(conn, class);
        self.counts[class as usize] += 1;
    }

    pub(crate) fn start_probation(&mut self, conn: ConnId) {
        self.on_probation.insert(conn);
    }

    /// Returns whether the connection was on probation.
    pub(crate) fn end_probation(&mut self, conn: ConnId) -> bool {
        self.on_probation.remove(&conn)
    }

    pub(crate) fn closed(&mut self, conn: ConnId) {
        self.end_probation(conn);
        if let Some(class) = self.classes.remove(&conn) {
            self.counts[class as usize] -= 1;
        }
    }

    fn fits(&self, class: Class) -> bool {
        let [clients, reserved @ ..] = self.counts;
        let reserve = self.limits.reserve;
        let overflow: usize = reserved
            .iter()
            .map(|count| count.saturating_sub(reserve))
            .sum();
        clients + overflow < self.limits.shared
            || (class != Class::Client && self.counts[class as usize] < reserve)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full_of_clients(listeners: &[ListenerRole]) -> Admission {
        let mut admission = Admission::new(ConnectionLimits {
            shared: 1,
            reserve: 1,
            listeners: listeners.to_vec(),
        });
        admission.opened(ConnId(0), Class::Client);
        admission
    }

    #[test]
    fn each_reserve_is_separate_and_overflows_into_the_pool() {
        use ListenerRole::{Client, Controller, InterBroker};
        let mut admission = full_of_clients(&[Client, Controller, InterBroker]);
        assert_eq!(admission.decide(ListenerId(0)), Decision::Reject);
        for (index, class) in [(1, Class::Controller), (2, Class::InterBroker)] {
            assert_eq!(admission.decide(ListenerId(index)), Decision::Admit(class));
            admission.opened(ConnId(index.into()), class);
            assert_eq!(admission.decide(ListenerId(index)), Decision::Reject);
        }
        admission.closed(ConnId(0));
        assert_ne!(admission.decide(ListenerId(1)), Decision::Reject);
        admission.opened(ConnId(3), Class::Controller);
        assert_eq!(admission.decide(ListenerId(0)), Decision::Reject);
    }

    #[test]
    fn only_a_connection_on_probation_is_evicted() {
        let mut admission = full_of_clients(&[ListenerRole::Shared]);
        let (listener, conn) = (ListenerId(0), ConnId(1));
        assert_eq!(
            admission.decide(listener),
            Decision::Probation { evict: None }
        );
        admission.opened(conn, Class::InterBroker);
        admission.start_probation(conn);
        assert_eq!(
            admission.decide(listener),
            Decision::Probation { evict: Some(conn) }
        );
        assert!(admission.end_probation(conn));
        assert_eq!(admission.decide(listener), Decision::Reject);
    }
}
