//! Reads metrics endpoints over HTTP.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::broker::{Broker, Kind, Setup, free_port};

/// Sends a GET request. Returns the status and body, or `None` if the server does not respond.
pub fn get(address: &str, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream
        .set_read_timeout(Some(Duration::from_secs(120)))
        .ok()?;
    stream
        .write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())
        .ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

/// The status of a GET request.
pub fn status(address: &str, path: &str) -> Option<u16> {
    get(address, path).map(|(status, _)| status)
}

/// A single node with a metrics endpoint.
pub struct MonitoredNode {
    /// The process.
    pub broker: Broker,
    /// The endpoint's address.
    pub address: String,
    _home: tempfile::TempDir,
}

impl MonitoredNode {
    /// Formats and starts the node.
    pub fn start() -> MonitoredNode {
        let home = tempfile::tempdir().expect("a directory");
        let address = format!("127.0.0.1:{}", free_port());
        let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"))
            .with("offsets.topic.num.partitions", "2")
            .with_arguments(&["--metrics", &address]);
        setup.format();
        MonitoredNode {
            broker: setup.start(),
            address,
            _home: home,
        }
    }

    /// The body of `/metrics`.
    pub fn scrape(&self) -> String {
        let (status, body) = get(&self.address, "/metrics").expect("a response");
        assert_eq!(status, 200, "{body}");
        body
    }
}
