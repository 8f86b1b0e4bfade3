//! Chooses the addresses that a node binds, and checks them against the addresses that it publishes.

use std::net::{IpAddr, ToSocketAddrs};

use trialog_base::config::{Config, Listener, SecurityProtocol};
use trialog_base::io::ListenerBoot;
use trialog_client::address;
use trialog_net::listen::Listen;

const ALL_INTERFACES: &str = "0.0.0.0";

/// The sockets to bind. A listener without a host gets all interfaces if it has TLS or SASL or with `bind_all`, and loopback
/// otherwise.
pub fn to_bind(config: &Config, bind_all: bool) -> Vec<Listen> {
    let listens = config.listeners().iter().map(|listener| Listen {
        name: listener.name.clone(),
        host: match listener.host.as_str() {
            "" if bind_all || listener.protocol != SecurityProtocol::Plaintext => {
                ALL_INTERFACES.to_owned()
            }
            host => host.to_owned(),
        },
        port: listener.port,
        is_unprotected: is_unprotected(config, listener),
    });
    listens.collect()
}

fn is_unprotected(config: &Config, listener: &Listener) -> bool {
    !authenticates(config, listener) && config.authorizer_class_name().is_empty()
}

fn authenticates(config: &Config, listener: &Listener) -> bool {
    let client_auth = config.listener_property(&listener.name, "ssl.client.auth");
    let requires_certificate = listener.protocol.has_tls()
        && client_auth.is_some_and(|value| value.eq_ignore_ascii_case("required"));
    listener.protocol.has_sasl() || requires_certificate
}

/// Why the node must not start, if a client that lacks a credential could use a controller listener
/// instead. An authorizer does not help: it must grant the anonymous nodes everything.
pub fn open_controller(config: &Config, bind_all: bool) -> Option<String> {
    if config.trialog_allow_open_controller() {
        return None;
    }
    let hosts = to_bind(config, bind_all)
        .into_iter()
        .map(|listen| listen.host);
    let (controllers, clients): (Vec<_>, Vec<_>) = (config.listeners().iter().zip(hosts))
        .partition(|(listener, _)| config.is_controller_listener(&listener.name));
    let is_wildcard = |host: &str| host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    let mut open = (controllers.iter())
        .filter(|(listener, host)| !authenticates(config, listener) && !is_loopback(host));
    open.find_map(|(controller, host)| {
        let (client, _) = clients.iter().find(|(client, other)| {
            authenticates(config, client) && (other == host || is_wildcard(host) || is_wildcard(other))
        })?;
        Some(format!(
            "listener {} authenticates its clients, but anyone who reaches the controller listener {} on port {} can delete topics. \
             Give that listener SASL or client certificates. If a firewall guards it, add the line trialog.allow.open.controller=true",
            client.name, controller.name, controller.port
        ))
    })
}

/// Whether a socket for `host` accepts only local clients. One without a host does.
pub fn is_loopback(host: &str) -> bool {
    ["", "localhost"].contains(&host) || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// The bound listeners as the node should publish them. As in Kafka, the host name stands in for a wildcard address.
pub fn published(config: &Config, bound: &[ListenerBoot]) -> Vec<ListenerBoot> {
    let mut published = bound.to_vec();
    for listener in &mut published {
        let is_wildcard = listener
            .host
            .parse()
            .is_ok_and(|ip: IpAddr| ip.is_unspecified());
        // A static voter publishes its address in `controller.quorum.voters`.
        if is_wildcard
            && (config.voters().is_empty() || !config.is_controller_listener(&listener.name))
        {
            let system = rustix::system::uname();
            listener.host = system.nodename().to_str().unwrap_or("localhost").to_owned();
        }
    }
    published
}

/// Warns if the node does not listen on its voter or advertised address. Resolves names in the background.
pub fn warn_if_unreachable(config: &Config, bound: &[ListenerBoot]) {
    let (config, bound) = (config.clone(), bound.to_vec());
    std::thread::spawn(move || {
        for listener in &bound {
            if let Some(warning) = mismatch(&config, listener) {
                tracing::warn!("{warning}");
            }
        }
    });
}

fn mismatch(config: &Config, listener: &ListenerBoot) -> Option<String> {
    let ListenerBoot { name, host, port } = listener;
    let local = resolve(host);
    let accepts = |published: &str| {
        published.is_empty()
            || local.iter().any(IpAddr::is_unspecified)
            || resolve(published).iter().any(|ip| local.contains(ip))
    };
    let is_for_voters = config
        .controller_listener_names()
        .first()
        .is_some_and(|first| first.eq_ignore_ascii_case(name));
    let (property, published) = if is_for_voters {
        let voter = config
            .voters()
            .iter()
            .find(|voter| voter.id == config.node_id())?;
        // A sole voter never connects to itself, so it may bind any free port.
        if accepts(&voter.host) && (voter.port == *port || config.voters().len() == 1) {
            return None;
        }
        ("controller.quorum.voters", address(&voter.host, voter.port))
    } else {
        let advertised = config
            .advertised_listeners()
            .iter()
            .find(|advertised| advertised.name == *name)?;
        // NAT or a load balancer can forward to any address except loopback.
        if !local.iter().all(IpAddr::is_loopback) || accepts(&advertised.host) {
            return None;
        }
        (
            "advertised.listeners",
            address(&advertised.host, advertised.port),
        )
    };
    Some(format!(
        "Listener {name} is bound to {}, but {property} gives this node's address as {published}, where it does not listen. \
         Pass --bind-all (or set TRIALOG_BIND_ALL=true) to bind listeners without a host to all interfaces, or correct `listeners`.",
        address(host, port)
    ))
}

fn resolve(host: &str) -> Vec<IpAddr> {
    (host, 0)
        .to_socket_addrs()
        .into_iter()
        .flatten()
        .map(|address| address.ip())
        .collect()
}
