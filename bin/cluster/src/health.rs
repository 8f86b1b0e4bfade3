//! `trialog health`: requests a node's `/readyz` or `/livez`, for containers that have no shell and no HTTP client.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use trialog_client::Endpoint;
use trialog_terminal::exit::{self, Failure};

/// Longer than the 10 s that the endpoint waits for the event loop.
const TIMEOUT: Duration = Duration::from_secs(15);
const STATUS_LINE_BYTES_MAX: u64 = 256;

/// The arguments of `trialog health`.
#[derive(clap::Args)]
pub struct Args {
    /// The address that the node was given with --metrics.
    #[arg(
        long,
        value_name = "HOST:PORT",
        env = "TRIALOG_METRICS",
        default_value = "127.0.0.1:9404"
    )]
    metrics: Endpoint,
    /// Check only that the node responds, even if it does not serve clients yet.
    #[arg(long)]
    live: bool,
}

/// Every failed check exits with code 1, because container engines reserve code 2.
pub fn run(args: &Args) -> Result<(), Failure> {
    let (path, state) = match args.live {
        true => ("/livez", "live"),
        false => ("/readyz", "ready"),
    };
    let endpoint = reachable(&args.metrics);
    match status(&endpoint, path) {
        Ok(200) => exit::print(state),
        Ok(code) => Err(Failure::failed(format_args!(
            "the node at {endpoint} is not {state}: {path} returned HTTP status {code}. Check its log."
        ))),
        Err(error) => Err(Failure::failed(format_args!(
            "no health check responds at {endpoint}: {error}. Check that the node runs with this address in --metrics."
        ))),
    }
}

/// Replaces a wildcard address with loopback.
fn reachable(listener: &Endpoint) -> Endpoint {
    let host = match listener.host.as_str() {
        "0.0.0.0" | "::" => "127.0.0.1",
        host => host,
    };
    Endpoint {
        host: host.to_owned(),
        port: listener.port,
    }
}

/// The HTTP status of a GET request.
fn status(endpoint: &Endpoint, path: &str) -> io::Result<u16> {
    let mut connected = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in (endpoint.host.as_str(), endpoint.port).to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&address, TIMEOUT));
    }
    let mut socket = connected?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut line = Vec::new();
    BufReader::new(socket.take(STATUS_LINE_BYTES_MAX))
        .read_until(b'\n', &mut line)
        .map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
            _ => error,
        })?;
    String::from_utf8_lossy(&line)
        .strip_prefix("HTTP/")
        .and_then(|rest| rest.split(' ').nth(1)?.parse().ok())
        .ok_or_else(|| io::Error::other("the response is not HTTP"))
}
