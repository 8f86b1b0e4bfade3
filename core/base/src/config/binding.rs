//! Chooses the addresses that a node binds, and finds those that it must not leave open.

use std::net::IpAddr;

use super::{Config, Listener, SecurityProtocol};

const ALL_INTERFACES: &str = "0.0.0.0";

/// A listener as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listen {
    /// `PLAINTEXT`, `CONTROLLER`, …
    pub name: String,
    /// The name or address to bind. If it is empty, loopback is bound.
    pub host: String,
    /// Port; 0 takes a free one.
    pub port: u16,
    /// Clients need no credential, and no authorizer limits them.
    pub is_unprotected: bool,
}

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

/// Whether a socket for `host` accepts only local clients. A socket without a host does.
pub fn is_loopback(host: &str) -> bool {
    ["", "localhost"].contains(&host) || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
