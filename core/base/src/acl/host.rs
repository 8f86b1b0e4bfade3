//! The host of an ACL: every address, one address, or a range in CIDR notation.

use core::net::IpAddr;

use super::WILDCARD;

/// The order of the variants lets the index scan wildcards and ranges, and look up addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Host {
    Any,
    /// A network and the length of its prefix in bits.
    Range(IpAddr, u32),
    /// Text that no client matches, such as a host name.
    Unmatched,
    Address(IpAddr),
}

impl Host {
    pub fn parse(text: &str) -> Host {
        match text.parse() {
            _ if text == WILDCARD => Host::Any,
            Ok(address) if text == java_text(address) => Host::Address(address),
            _ => range(text).unwrap_or(Host::Unmatched),
        }
    }

    pub fn matches(self, client: Option<IpAddr>) -> bool {
        match (self, client) {
            (Host::Any, _) => true,
            (Host::Address(address), Some(client)) => address == client,
            (Host::Range(IpAddr::V4(network), bits), Some(IpAddr::V4(client))) => {
                (network.to_bits() ^ client.to_bits()).leading_zeros() >= bits
            }
            (Host::Range(IpAddr::V6(network), bits), Some(IpAddr::V6(client))) => {
                (network.to_bits() ^ client.to_bits()).leading_zeros() >= bits
            }
            _ => false,
        }
    }
}

/// Parses a client's address. It drops an IPv6 zone, and unwraps an IPv4 address that a dual-stack socket reports as IPv6.
#[must_use]
pub fn client_address(text: &str) -> Option<IpAddr> {
    let address: IpAddr = text.split('%').next()?.parse().ok()?;
    Some(address.to_canonical())
}

/// True for an IPv4 or IPv6 range in CIDR notation.
#[must_use]
pub fn is_valid_range(text: &str) -> bool {
    range(text).is_some()
}

fn range(text: &str) -> Option<Host> {
    let (network, bits) = text.split_once('/')?;
    let network: IpAddr = network.parse().ok()?;
    let bits = bits.parse().ok().filter(|_| !bits.starts_with('+'))?;
    let bits_max = if network.is_ipv4() { 32 } else { 128 };
    (bits <= bits_max).then_some(Host::Range(network, bits))
}

/// Kafka compares a host with the client's address as text, and Java writes all eight groups of an IPv6 address.
#[must_use]
pub fn java_text(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address
            .segments()
            .map(|group| format!("{group:x}"))
            .join(":"),
    }
}
