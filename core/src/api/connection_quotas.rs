//! Connection limits per address, per listener and in total, like Kafka's `ConnectionQuotas`.
//!
//! Broker and controller listeners count separately. A connection above `max.connections` stays unread until another one ends, where Kafka
//! would leave it unaccepted. At most `socket.listen.backlog.size` wait on each listener. A dedicated inter-broker listener is exempt from
//! the total: its connection displaces the client that has been idle longest. `max.connection.creation.rate` makes connections wait in the
//! same way, with the same exemption.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_base::config::connections::address;
use trialog_base::config::quotas::QuotaKind;
use trialog_base::io::CloseWhy;
use trialog_base::time::Instant;
use trialog_extension::client_id::is_any_fetcher;
use trialog_quota::{Bucket, Limit, Rate};
use trialog_wire::ids::ListenerId;
use trialog_wire::{Reader, RequestHeader};

/// The purpose of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListenerRole {
    /// Clients.
    Client,
    /// Clients and other brokers: the node's only broker listener.
    Shared,
    /// Other brokers, on a listener that is not the clients'.
    InterBroker,
    /// Controllers.
    Controller,
}

impl ListenerRole {
    /// The role of each listener, in the order of `listeners`.
    #[must_use]
    pub fn all(config: &Config) -> Vec<ListenerRole> {
        let names = config.listeners().iter().map(|listener| &listener.name);
        let broker_listeners = names
            .clone()
            .filter(|name| !config.is_controller_listener(name))
            .count();
        let inter_broker = config.inter_broker_listener();
        let role = |name: &String| {
            if config.is_controller_listener(name) {
                ListenerRole::Controller
            } else if broker_listeners == 1 {
                ListenerRole::Shared
            } else if *name == inter_broker {
                ListenerRole::InterBroker
            } else {
                ListenerRole::Client
            }
        };
        names.map(role).collect()
    }
}

/// Does the request carry the client id of a replica fetcher, Trialog's or Kafka's? This is a hint, not authentication.
#[must_use]
pub fn is_from_replica_fetcher(frame: &Bytes) -> bool {
    let header = RequestHeader::decode(&mut Reader::new(frame.clone()));
    let client_id = header.ok().and_then(|header| header.client_id);
    client_id.is_some_and(|id| is_any_fetcher(&id))
}

/// The decision on a new connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It stays.
    Accepted,
    /// It is accepted, and another one must close.
    Displaces,
    /// It is closed.
    Rejected(CloseWhy),
}

/// The counts and their limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionQuotas {
    /// `max.connections`.
    total_max: u32,
    /// `listener.name.NAME.max.connections`, in the order of `listeners`; `max.connections` where it is not set.
    listener_max: Vec<u32>,
    /// `socket.listen.backlog.size`.
    backlog_max: usize,
    /// `max.connections.per.ip`.
    per_ip_max: u32,
    /// `max.connections.per.ip.overrides`.
    overrides: BTreeMap<String, u32>,
    /// In the order of `listeners`.
    roles: Vec<ListenerRole>,
    /// By whether it is a controller's, and address.
    per_ip: BTreeMap<(bool, String), u32>,
    /// In the order of `listeners`.
    listener_counts: Vec<u32>,
    /// Brokers', controllers'.
    totals: [u32; 2],
    /// `max.connection.creation.rate` of all listeners, with the usage of brokers' and of controllers'.
    total_rate: Option<Limit>,
    total_buckets: [Bucket; 2],
    /// In the order of `listeners`.
    listener_rates: Vec<ListenerRate>,
}

/// The new connections of one listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ListenerRate {
    limit: Option<Limit>,
    bucket: Bucket,
    /// The listener admits no connection before this time.
    delayed_until: Option<Instant>,
}

impl ConnectionQuotas {
    /// No connection yet.
    #[must_use]
    pub fn new(config: &Config) -> ConnectionQuotas {
        let number = |value: i64| u32::try_from(value).unwrap_or(u32::MAX);
        let configured = config.listeners().iter();
        let limit = |listener| {
            let rate = Rate::per_second(config.connection_creation_rate(listener)?);
            let window = config.quota_window(QuotaKind::Connection);
            Some(Limit { rate, window })
        };
        let listener_rates = configured.clone().map(|listener| ListenerRate {
            limit: limit(Some(listener)),
            bucket: Bucket::default(),
            delayed_until: None,
        });
        ConnectionQuotas {
            total_rate: limit(None),
            total_buckets: Default::default(),
            listener_rates: listener_rates.collect(),
            total_max: number(config.max_connections()),
            listener_max: configured
                .clone()
                .map(|listener| config.listener_connections_max(listener))
                .collect(),
            backlog_max: number(config.socket_listen_backlog_size()) as usize,
            per_ip_max: number(config.max_connections_per_ip()),
            overrides: config.max_connections_overrides().clone(),
            listener_counts: vec![0; configured.len()],
            roles: ListenerRole::all(config),
            per_ip: BTreeMap::new(),
            totals: [0, 0],
        }
    }

    /// Applies new limits and keeps the counts.
    pub fn reconfigure(&mut self, config: &Config) {
        let new = ConnectionQuotas::new(config);
        self.total_max = new.total_max;
        self.listener_max = new.listener_max;
        self.per_ip_max = new.per_ip_max;
        self.overrides = new.overrides;
        self.total_rate = new.total_rate;
        for (current, new) in self.listener_rates.iter_mut().zip(new.listener_rates) {
            current.limit = new.limit;
        }
    }

    /// Charges an admitted connection to the creation rates. Returns how long the next one on its listener has to wait.
    pub(super) fn charge_rates(&mut self, now: Instant, listener: ListenerId) -> Duration {
        let role = self.role(listener);
        let Some(listener_rate) = self.listener_rates.get_mut(usize::from(listener.0)) else {
            return Duration::ZERO;
        };
        let total = &mut self.total_buckets[usize::from(role == ListenerRole::Controller)];
        let total_rate = self
            .total_rate
            .filter(|_| role != ListenerRole::InterBroker);
        let delays = [
            (listener_rate.limit, &mut listener_rate.bucket),
            (total_rate, total),
        ]
        .map(|(limit, bucket)| limit.map_or(Duration::ZERO, |limit| bucket.charge(now, limit, 1)));
        let delay = delays[0].max(delays[1]);
        listener_rate.delayed_until = (!delay.is_zero()).then(|| now + delay);
        delay
    }

    /// Ends the listeners' delays that are over. True if there were any.
    pub(super) fn end_delays(&mut self, now: Instant) -> bool {
        let mut has_ended = false;
        for rate in &mut self.listener_rates {
            has_ended |= rate.delayed_until.take_if(|end| *end <= now).is_some();
        }
        has_ended
    }

    pub(super) fn next_delay_end(&self) -> Option<Instant> {
        let rates = self.listener_rates.iter();
        rates.filter_map(|rate| rate.delayed_until).min()
    }

    fn is_delayed(&self, listener: ListenerId) -> bool {
        let rate = self.listener_rates.get(usize::from(listener.0));
        rate.is_some_and(|rate| rate.delayed_until.is_some())
    }

    pub(super) fn listener_counts(&self) -> &[u32] {
        &self.listener_counts
    }

    pub(super) fn is_controller(&self, listener: ListenerId) -> bool {
        self.role(listener) == ListenerRole::Controller
    }

    fn role(&self, listener: ListenerId) -> ListenerRole {
        let role = self.roles.get(usize::from(listener.0));
        role.copied().unwrap_or(ListenerRole::Client)
    }

    /// True if a connection on `listener` may be closed in favour of an inter-broker one.
    #[must_use]
    pub fn is_displaceable(&self, listener: ListenerId) -> bool {
        matches!(
            self.role(listener),
            ListenerRole::Client | ListenerRole::Shared
        )
    }

    /// True if the limits allow one more connection on `listener`.
    #[must_use]
    pub fn has_capacity(&self, listener: ListenerId) -> bool {
        let here = self.listener_counts.get(usize::from(listener.0));
        if here.is_some_and(|here| *here >= self.listener_max(listener))
            || self.is_delayed(listener)
        {
            return false;
        }
        match self.role(listener) {
            ListenerRole::InterBroker => true,
            ListenerRole::Client | ListenerRole::Shared => self.totals[0] < self.total_max,
            ListenerRole::Controller => self.totals[1] < self.total_max,
        }
    }

    /// How many may wait at a listener.
    #[must_use]
    pub fn backlog_max(&self) -> usize {
        self.backlog_max
    }

    fn listener_max(&self, listener: ListenerId) -> u32 {
        let most = self.listener_max.get(usize::from(listener.0));
        most.copied().unwrap_or(u32::MAX)
    }

    /// Counts a new connection. Even a rejected one counts until it has closed.
    pub fn opened(&mut self, listener: ListenerId, peer: &str) -> Admission {
        let role = self.role(listener);
        let controller = role == ListenerRole::Controller;
        let of = address(host(peer));
        let most = self.overrides.get(&of).copied();
        let most = most.unwrap_or(self.per_ip_max);
        let here = self.per_ip.entry((controller, of.clone())).or_default();
        *here += 1;
        let too_many_here = *here > most;
        if let Some(count) = self.listener_counts.get_mut(usize::from(listener.0)) {
            *count += 1;
        }
        let total = &mut self.totals[usize::from(controller)];
        *total += 1;
        if too_many_here {
            let (of, limit) = (Some(of), most);
            return Admission::Rejected(CloseWhy::TooManyConnections { of, limit });
        }
        if *total > self.total_max {
            return Admission::Displaces;
        }
        Admission::Accepted
    }

    /// Why a connection at `listener` is closed when there are too many.
    #[must_use]
    pub fn too_many(&self, listener: ListenerId) -> CloseWhy {
        if self.is_delayed(listener) {
            return CloseWhy::ConnectionRate { of_address: false };
        }
        CloseWhy::TooManyConnections {
            of: None,
            limit: self.total_max.min(self.listener_max(listener)),
        }
    }

    /// A connection that [`ConnectionQuotas::opened`] has counted is gone.
    pub fn closed(&mut self, listener: ListenerId, peer: &str) {
        let controller = self.role(listener) == ListenerRole::Controller;
        let total = &mut self.totals[usize::from(controller)];
        *total = total.saturating_sub(1);
        if let Some(count) = self.listener_counts.get_mut(usize::from(listener.0)) {
            *count = count.saturating_sub(1);
        }
        let of = (controller, address(host(peer)));
        if let Some(count) = self.per_ip.get_mut(&of) {
            *count -= 1;
            if *count == 0 {
                self.per_ip.remove(&of);
            }
        }
    }

    /// How many are counted.
    #[must_use]
    pub fn len(&self) -> usize {
        self.totals.iter().map(|total| *total as usize).sum()
    }

    /// True if none is.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The host of `host:port` or `[host]:port`; a bare IPv6 address has no port.
fn host(peer: &str) -> &str {
    if peer.parse::<IpAddr>().is_ok() {
        return peer;
    }
    let host = peer.rsplit_once(':').map_or(peer, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quotas(properties: &[(&str, &str)]) -> ConnectionQuotas {
        ConnectionQuotas::new(&Config::single(1, &["/a"], properties).expect("valid"))
    }

    fn rejected(of: Option<&str>, limit: u32) -> Admission {
        let of = of.map(str::to_owned);
        Admission::Rejected(CloseWhy::TooManyConnections { of, limit })
    }

    const CLIENTS: ListenerId = ListenerId(0);
    const CONTROLLERS: ListenerId = ListenerId(1);

    #[test]
    fn an_address_has_the_default_limit_or_its_override() {
        let mut quotas = quotas(&[
            ("max.connections.per.ip", "1"),
            ("max.connections.per.ip.overrides", "10.0.0.2:2,::1:0"),
        ]);
        assert_eq!(quotas.opened(CLIENTS, "10.0.0.1:5"), Admission::Accepted);
        let second = quotas.opened(CLIENTS, "10.0.0.1:6");
        assert_eq!(second, rejected(Some("10.0.0.1"), 1));
        // Controllers count apart.
        assert_eq!(
            quotas.opened(CONTROLLERS, "10.0.0.1:7"),
            Admission::Accepted
        );
        for port in [5, 6] {
            let peer = format!("[::ffff:10.0.0.2]:{port}");
            assert_eq!(quotas.opened(CLIENTS, &peer), Admission::Accepted);
        }
        assert_eq!(quotas.opened(CLIENTS, "[::1]:5"), rejected(Some("::1"), 0));
        // Both must close before another is accepted.
        quotas.closed(CLIENTS, "10.0.0.1:6");
        assert_ne!(quotas.opened(CLIENTS, "10.0.0.1:8"), Admission::Accepted);
        quotas.closed(CLIENTS, "10.0.0.1:8");
        quotas.closed(CLIENTS, "10.0.0.1:5");
        assert_eq!(quotas.opened(CLIENTS, "10.0.0.1:9"), Admission::Accepted);
    }

    #[test]
    fn hosts_are_parsed_with_and_without_a_port() {
        for (peer, of) in [
            ("10.0.0.1:5", "10.0.0.1"),
            ("10.0.0.1", "10.0.0.1"),
            ("[2001:db8::5]:5", "2001:db8::5"),
            ("2001:db8::5", "2001:db8::5"),
            ("::ffff:10.0.0.1", "10.0.0.1"),
            ("[::ffff:10.0.0.1]:5", "10.0.0.1"),
        ] {
            assert_eq!(address(host(peer)), of);
        }
    }

    #[test]
    fn there_is_a_limit_in_all_and_other_brokers_displace_clients() {
        let mut one = quotas(&[("max.connections", "1")]);
        assert!(one.has_capacity(CLIENTS));
        assert_eq!(one.opened(CLIENTS, "a:1"), Admission::Accepted);
        assert!(!one.has_capacity(CLIENTS) && one.has_capacity(CONTROLLERS));
        assert_eq!(one.opened(CONTROLLERS, "c:1"), Admission::Accepted);
        assert_eq!(one.len(), 2);
        one.closed(CLIENTS, "a:1");
        assert!(one.has_capacity(CLIENTS));
        let brokers = ListenerId(1);
        let mut two = quotas(&[("max.connections", "1"), LISTENERS, PROTOCOLS, INTER_BROKER]);
        assert_eq!(two.opened(CLIENTS, "a:1"), Admission::Accepted);
        assert!(two.has_capacity(brokers));
        assert_eq!(two.opened(brokers, "b:1"), Admission::Displaces);
        assert!(two.is_displaceable(CLIENTS) && !two.is_displaceable(brokers));
        // The total limit is also the default for each listener.
        assert!(!two.has_capacity(brokers));
    }

    const LISTENERS: (&str, &str) = (
        "listeners",
        "PLAINTEXT://a:1,BROKERS://a:2,CONTROLLER://a:3",
    );
    const PROTOCOLS: (&str, &str) = (
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,BROKERS:PLAINTEXT,CONTROLLER:PLAINTEXT",
    );
    const INTER_BROKER: (&str, &str) = ("inter.broker.listener.name", "BROKERS");

    #[test]
    fn a_listener_has_a_separate_limit() {
        let mut quotas = quotas(&[
            LISTENERS,
            PROTOCOLS,
            INTER_BROKER,
            ("max.connections", "3"),
            ("listener.name.plaintext.max.connections", "1"),
            ("listener.name.brokers.max.connections", "2"),
        ]);
        let brokers = ListenerId(1);
        assert_eq!(quotas.opened(CLIENTS, "a:1"), Admission::Accepted);
        assert!(!quotas.has_capacity(CLIENTS));
        for port in ["b:1", "b:2"] {
            assert!(quotas.has_capacity(brokers));
            assert_eq!(quotas.opened(brokers, port), Admission::Accepted);
        }
        assert!(!quotas.has_capacity(brokers));
        let limit = 2;
        let why = CloseWhy::TooManyConnections { of: None, limit };
        assert_eq!(quotas.too_many(brokers), why);
        quotas.closed(brokers, "b:1");
        assert!(quotas.has_capacity(brokers));
    }
}
