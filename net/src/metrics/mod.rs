//! Prometheus metrics and health checks over HTTP.
//!
//! The node's thread only counts events and reads gauges in short chunks. Encoding, `/proc`, `statvfs` and HTTP run on other threads.

mod catalog;
mod counters;
mod encoder;
mod routes;
mod scraper;
mod system;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use trialog_base::config::Config;
use trialog_core::node::Node;

use crate::driver::Hooks;
use crate::listen::{Families, bind_address};
use counters::SharedCounters;
use scraper::Scraper;

/// The most file descriptors that the server uses: its connections, listener and runtime, and one file of `/proc`.
pub const DESCRIPTORS: usize = crate::http::CONNECTIONS_MAX + 8;

/// Serves `/metrics`, `/livez` and `/readyz` at `address` for the node that runs with `hooks`. Returns the bound address.
///
/// # Errors
/// If the address cannot be bound, or the thread cannot be started.
pub fn serve(
    address: (&str, u16),
    config: &Config,
    hooks: &mut Hooks<Node>,
) -> io::Result<SocketAddr> {
    let (listener, bound) = bind(address)?;
    let counters = SharedCounters::default();
    let (sender, receiver) = tokio::sync::mpsc::channel(1);
    routes::spawn(
        listener,
        routes::Source::Node(Scraper::new(config.clone(), counters.clone(), sender)),
    )?;
    hooks.observer = Some(Box::new(counters));
    hooks.inspections = Some(receiver);
    Ok(bound)
}

/// Serves `/metrics` at `address` until the process exits, and returns the bound address.
/// `render` returns OpenMetrics text for each scrape, with or without the final `# EOF`.
///
/// # Errors
/// If the address cannot be bound, or the thread cannot be started.
pub fn serve_text(
    address: (&str, u16),
    render: impl Fn() -> String + Send + Sync + 'static,
) -> io::Result<SocketAddr> {
    let (listener, bound) = bind(address)?;
    routes::spawn(listener, routes::Source::Text(Arc::new(render)))?;
    Ok(bound)
}

/// Also returns the bound address, in which a wildcard keeps its notation.
fn bind((host, port): (&str, u16)) -> io::Result<(TcpListener, SocketAddr)> {
    let listener = bind_address(host, port, Families::Both)?;
    let bound = listener.local_addr()?;
    let ip = host.parse().unwrap_or(bound.ip());
    Ok((listener, SocketAddr::new(ip, bound.port())))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpStream;

    use super::*;

    fn get(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).expect("a connection");
        write!(stream, "GET {path} HTTP/1.1\r\nHost: test\r\n\r\n").expect("a request");
        io::read_to_string(stream).expect("a response")
    }

    #[test]
    fn a_command_serves_its_text_as_open_metrics() {
        for text in ["lag 1", "lag 1\n", "lag 1\n# EOF\n"] {
            let address = serve_text(("127.0.0.1", 0), move || text.to_owned()).expect("a port");
            let response = get(address, "/metrics");
            assert!(response.contains("openmetrics-text"), "{response}");
            assert!(response.ends_with("\r\n\r\nlag 1\n# EOF\n"), "{response}");
            assert!(get(address, "/readyz").starts_with("HTTP/1.1 404"));
        }
    }
}
