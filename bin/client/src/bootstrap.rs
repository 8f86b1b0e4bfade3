//! Bootstrap addresses as people copy them from `listeners`: `HOST:PORT`, or `NAME://HOST:PORT`.
//!
//! A prefix can raise the security protocol, and never lowers it.

/// A value of `security.protocol`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Protocol {
    pub has_tls: bool,
    pub has_sasl: bool,
}

impl Protocol {
    /// Ignores case.
    pub fn parse(name: &str) -> Option<Protocol> {
        let protocol = Protocol::suggested_by(name);
        name.eq_ignore_ascii_case(protocol.name())
            .then_some(protocol)
    }

    /// The protocol for `addresses`: the `configured` one, or else the one that their prefixes name.
    ///
    /// Fails if a prefix suggests TLS or SASL that the protocol lacks.
    pub fn select(configured: Option<Protocol>, addresses: &[String]) -> Result<Protocol, String> {
        let prefixes = || addresses.iter().filter_map(|address| split(address).0);
        let named = prefixes().filter_map(Protocol::parse);
        let protocol = configured.unwrap_or(named.fold(Protocol::default(), Protocol::union));
        for prefix in prefixes() {
            let needed = protocol.union(Protocol::suggested_by(prefix));
            if needed != protocol {
                return Err(format!(
                    "an address begins with {prefix}://, but security.protocol is {}. Set security.protocol={} in --command-config, or remove the prefix",
                    protocol.name(),
                    needed.name()
                ));
            }
        }
        Ok(protocol)
    }

    pub fn name(self) -> &'static str {
        match (self.has_tls, self.has_sasl) {
            (false, false) => "PLAINTEXT",
            (true, false) => "SSL",
            (false, true) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }

    /// The protocol that a listener with this name suggests.
    fn suggested_by(name: &str) -> Protocol {
        let name = name.to_ascii_uppercase();
        Protocol {
            has_tls: ["SSL", "TLS", "HTTPS"]
                .iter()
                .any(|word| name.contains(word)),
            has_sasl: name.contains("SASL"),
        }
    }

    fn union(self, other: Protocol) -> Protocol {
        Protocol {
            has_tls: self.has_tls || other.has_tls,
            has_sasl: self.has_sasl || other.has_sasl,
        }
    }
}

/// The prefix of an address, and its `HOST:PORT`.
pub fn split(address: &str) -> (Option<&str>, &str) {
    match address.trim().split_once("://") {
        Some((prefix, rest)) => (Some(prefix), rest.trim_end_matches('/')),
        None => (None, address.trim()),
    }
}

/// As in Java, `:9092` is a port of this machine.
pub fn with_host(address: &str) -> String {
    match address.rsplit_once(':') {
        Some(("", port)) => format!("localhost:{port}"),
        _ => address.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_never_gets_less_security_than_it_suggests() {
        for (configured, addresses, expected) in [
            ("", "a:1", Some("PLAINTEXT")),
            ("", "INTERNAL://a:1", Some("PLAINTEXT")),
            ("", "ssl://a:1", Some("SSL")),
            ("", "PLAINTEXT://a:1, SASL_SSL://b:1", Some("SASL_SSL")),
            ("", "CLIENT_TLS://a:1", None),
            ("", "SASL://a:1", None),
            ("SASL_SSL", "PLAINTEXT://a:1,SSL://b:1", Some("SASL_SSL")),
            ("PLAINTEXT", "SSL://a:1", None),
            ("SASL_PLAINTEXT", "SASL_SSL://a:1", None),
        ] {
            let list = Vec::from_iter(addresses.split(',').map(str::to_owned));
            let selected = Protocol::select(Protocol::parse(configured), &list);
            assert_eq!(selected.ok().map(Protocol::name), expected, "{addresses}");
        }
    }
}
