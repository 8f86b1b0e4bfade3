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
use std::net::SocketAddr;
use std::sync::Arc;

use trialog_base::config::Config;
use trialog_core::node::Node;

use crate::driver::Hooks;
use counters::SharedCounters;
use scraper::Scraper;

/// The most file descriptors that the server uses: its connections, listener and runtime, and one file of `/proc`.
pub const DESCRIPTORS: usize = trialog_http::CONNECTIONS_MAX + 8;

/// Serves `/metrics`, `/livez` and `/readyz` at `address` for the node that runs with `hooks`. Returns the bound address.
///
/// # Errors
/// If the address cannot be bound, or the thread cannot be started.
pub fn serve(
    address: (&str, u16),
    config: &Config,
    hooks: &mut Hooks<Node>,
) -> io::Result<SocketAddr> {
    let counters = SharedCounters::default();
    let (sender, receiver) = tokio::sync::mpsc::channel(1);
    let scraper = Arc::new(Scraper::new(config.clone(), counters.clone(), sender));
    let bound = trialog_http::metrics::serve(address, move |path| {
        let scraper = Arc::clone(&scraper);
        async move { routes::respond(&path, &scraper).await }
    })?;
    hooks.observer = Some(Box::new(counters));
    hooks.inspections = Some(receiver);
    Ok(bound)
}
