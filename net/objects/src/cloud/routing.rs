//! Keeps the requests for local addresses away from any proxy.
//!
//! A machine's own sources of credentials have such addresses. A proxy would see the secret of the
//! request, and would respond with the credentials of its own machine.

use std::net::{IpAddr, Ipv6Addr};

use hyper::Uri;
use object_store::client::{HttpError, HttpRequest, HttpResponse, HttpService};

/// AWS serves its sources of credentials in `fd00:ec2::/32`.
const AWS_PREFIX: [u16; 2] = [0xfd00, 0xec2];

#[derive(Debug)]
pub struct Router {
    /// Uses the proxy of the settings or of the environment, if there is one.
    pub remote: reqwest::Client,
    pub local: reqwest::Client,
}

impl Router {
    pub async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let client = if is_local(request.uri()) {
            &self.local
        } else {
            &self.remote
        };
        client.call(request).await
    }
}

fn is_local(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default();
    let is_of_aws = |ip: Ipv6Addr| ip.segments().starts_with(&AWS_PREFIX);
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => ip.is_loopback() || ip.is_unicast_link_local() || is_of_aws(ip),
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_link_local_hosts_are_local() {
        let is_local = |host: &str| is_local(&format!("http://{host}:80/a").parse().unwrap());
        for host in [
            "LocalHost",
            "127.0.0.2",
            "169.254.0.1",
            "[::1]",
            "[fd00:ec2::1]",
        ] {
            assert!(is_local(host), "{host}");
        }
        for host in ["localhost.example", "10.0.0.1", "[fd00::1]"] {
            assert!(!is_local(host), "{host}");
        }
    }
}
