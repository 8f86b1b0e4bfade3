//! Selects the HTTP proxy for a URL by Java's system properties, as Kafka does.

use reqwest::Url;

use crate::security::java_options::JavaOptions;

/// Java adds these to `http.nonProxyHosts`, unless that is set and empty.
const LOOPBACK: &str = "localhost|127.*|[::1]|0.0.0.0|[::]";

/// The proxy's URL, or `None` for a direct connection.
pub fn select(options: &JavaOptions, url: &Url) -> Result<Option<Url>, String> {
    let scheme = url.scheme();
    let property = |name| {
        options
            .property(&format!("{scheme}.{name}"))
            .filter(|value| !value.is_empty())
    };
    let Some(host) = property("proxyHost").filter(|_| !is_exempt(options, url)) else {
        return Ok(None);
    };
    let port = property("proxyPort").unwrap_or(if scheme == "https" { "443" } else { "80" });
    let proxy = port.parse().ok().and_then(|port: u16| {
        let address = crate::address(host.trim_matches(['[', ']']), port);
        Url::parse(&format!("http://{address}")).ok()
    });
    let invalid = || format!("{scheme}.proxyHost or {scheme}.proxyPort in KAFKA_OPTS is invalid");
    proxy.map(Some).ok_or_else(invalid)
}

fn is_exempt(options: &JavaOptions, url: &Url) -> bool {
    let patterns = match options.property("http.nonProxyHosts") {
        Some("") => return false,
        listed => format!("{}|{LOOPBACK}", listed.unwrap_or_default()).to_ascii_lowercase(),
    };
    let host = url.host_str().unwrap_or_default();
    patterns.split('|').any(|pattern| {
        let text = pattern.trim_matches('*');
        match (pattern.starts_with('*'), pattern.ends_with('*')) {
            (true, true) => host.contains(text),
            (true, false) => host.ends_with(text),
            (false, true) => host.starts_with(text),
            (false, false) => host == text,
        }
    })
}
