//! A `HOST:PORT` to listen on, from the command line.

use std::fmt;

/// A host name or IP address, and a port. Port 0 picks a free one.
#[derive(Clone)]
pub struct Endpoint {
    /// An IPv6 address has no brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl std::str::FromStr for Endpoint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Endpoint, Self::Err> {
        const EXPECTED: &str =
            "expected HOST:PORT, such as 127.0.0.1:9404, or 0.0.0.0:9404 for all interfaces";
        let address = match text.split_once("://") {
            None => text,
            Some((prefix, address))
                if prefix.eq_ignore_ascii_case("http")
                    || prefix.eq_ignore_ascii_case("PLAINTEXT") =>
            {
                address.trim_end_matches('/')
            }
            Some(_) => return Err("expected HOST:PORT: this endpoint has neither TLS nor SASL"),
        };
        let (host, port) = address
            .rsplit_once(':')
            .filter(|(host, _)| !host.is_empty())
            .ok_or(EXPECTED)?;
        Ok(Endpoint {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().map_err(|_| EXPECTED)?,
        })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::address(&self.host, self.port))
    }
}
