//! The addresses that a node publishes, and whether it listens on them.

use std::net::{IpAddr, ToSocketAddrs};

use trialog_base::config::Config;
use trialog_base::io::ListenerBoot;
use trialog_client::address;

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
