//! Opens a connection to another node: resolves its name, races its addresses much as RFC 8305 describes, and starts TLS.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout};
use trialog_base::io::ConnectError;

use crate::conn::{self, Socket};
use crate::events::ConnectionWarning;
use crate::socket::SocketOptions;
use crate::tls::{self, Endpoint};

/// The head start of each address over the next one.
const ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// A silent address gets a new SYN at this interval.
const SYN_INTERVAL: Duration = Duration::from_secs(1);
/// A longer lookup is reported: it delays every failover.
const SLOW_LOOKUP: Duration = Duration::from_secs(2);

/// Connects within `limit`, the lookup and the TLS handshake included. Calls `warn` with what the operator should fix.
pub(crate) async fn connect(
    (host, port): (&str, u16),
    limit: Duration,
    options: SocketOptions,
    endpoint: Option<Endpoint>,
    warn: impl Fn(ConnectionWarning, String),
) -> Result<Socket, ConnectError> {
    let started = Instant::now();
    let mut stream = connect_tcp(host, port, limit, |line| {
        warn(ConnectionWarning::Unreachable, line)
    })
    .await?;
    options.apply_to_outgoing(&stream);
    let Some(endpoint) = endpoint else {
        return Ok(Socket {
            stream,
            tls: None,
            small_buffer_bytes: None,
        });
    };
    conn::prepare(&stream);
    let remaining = limit.saturating_sub(started.elapsed());
    let (reason, kind, cause) = match timeout(remaining, endpoint.connect(&mut stream, host)).await
    {
        Ok(Ok(state)) => {
            return Ok(Socket {
                small_buffer_bytes: None,
                stream,
                tls: Some(state),
            });
        }
        Ok(Err(error)) => match tls::warning_for(&error) {
            Some(kind) => (ConnectError::Tls, kind, error.to_string()),
            None => (
                ConnectError::Tls,
                ConnectionWarning::TlsProtocol,
                "it closed the connection. Check that its listener uses TLS, too".to_owned(),
            ),
        },
        Err(_) => (
            ConnectError::TimedOut,
            ConnectionWarning::TlsTimeout,
            format!("it did not respond within {} ms", limit.as_millis()),
        ),
    };
    warn(
        kind,
        format!("The TLS handshake with the node at {host}:{port} failed: {cause}."),
    );
    Err(reason)
}

async fn connect_tcp(
    host: &str,
    port: u16,
    limit: Duration,
    mut warn: impl FnMut(String),
) -> Result<TcpStream, ConnectError> {
    let started = Instant::now();
    let limit_ms = limit.as_millis();
    let addresses: Vec<SocketAddr> = match timeout(limit, lookup_host((host, port))).await {
        Ok(Ok(addresses)) => addresses.collect(),
        Ok(Err(error)) => {
            warn(format!(
                "Cannot resolve the host name {host}: {error}. Check DNS, controller.quorum.voters and advertised.listeners."
            ));
            return Err(ConnectError::Unresolved);
        }
        Err(_) => {
            warn(format!(
                "The DNS lookup of {host} timed out after {limit_ms} ms. Check the name servers, or raise socket.connection.setup.timeout.ms."
            ));
            return Err(ConnectError::TimedOut);
        }
    };
    let lookup = started.elapsed();
    if lookup >= SLOW_LOOKUP {
        let lookup_ms = lookup.as_millis();
        warn(format!(
            "The DNS lookup of {host} took {lookup_ms} ms, which delays failovers. Check that every name server in /etc/resolv.conf responds."
        ));
    }
    let connected = timeout(limit.saturating_sub(lookup), race(&addresses)).await;
    let error = match connected {
        Ok(Ok(stream)) => return Ok(stream),
        Ok(Err(error)) => error,
        Err(_) => io::ErrorKind::TimedOut.into(),
    };
    let reason = match error.kind() {
        // Routine while a node restarts.
        io::ErrorKind::ConnectionRefused => return Err(ConnectError::ConnectionRefused),
        io::ErrorKind::TimedOut => ConnectError::TimedOut,
        _ => ConnectError::Other,
    };
    warn(format!(
        "Cannot connect to the node at {host}:{port}: {error}. Check that its machine is up and that no firewall blocks the port."
    ));
    Err(reason)
}

/// The first connection that any address accepts, or an error. A refusal suggests a dead process, so
/// it never hides the error of an address behind which one may still run.
async fn race(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut untried = addresses.iter().copied();
    let mut attempts = FuturesUnordered::new();
    let mut worst: io::Error = io::ErrorKind::AddrNotAvailable.into();
    let rank = |error: &io::Error| match error.kind() {
        // This machine lacks the address family, as with `localhost` without IPv6.
        io::ErrorKind::AddrNotAvailable | io::ErrorKind::NetworkUnreachable => 0,
        _ if error.raw_os_error() == Some(libc::EAFNOSUPPORT) => 0,
        io::ErrorKind::ConnectionRefused => 1,
        _ => 2,
    };
    loop {
        attempts.extend(untried.next().map(connect_to));
        tokio::select! {
            biased;
            finished = attempts.next() => match finished {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => worst = std::cmp::max_by_key(worst, error, rank),
                None => return Err(worst),
            },
            () = sleep(ADDRESS_DELAY), if untried.len() > 0 => {}
        }
    }
}

/// The kernel doubles its pause between SYNs, so one socket would notice a returning host up to 16 s late. Short-lived sockets cover
/// that case, and the first socket covers a link whose round trip is longer than their lifetime.
async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    let probes = async {
        sleep(SYN_INTERVAL).await;
        loop {
            if let Ok(result) = timeout(SYN_INTERVAL, TcpStream::connect(address)).await {
                return result;
            }
        }
    };
    tokio::select! {
        biased;
        result = TcpStream::connect(address) => result,
        result = probes => result,
    }
}

/// Makes the kernel close the connection two minutes after its peer vanished, and keeps it alive in NAT tables.
#[cfg(not(madsim))]
pub(crate) fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    use rustix::net::sockopt;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(60))?;
    sockopt::set_tcp_keepintvl(stream, Duration::from_secs(10))?;
    Ok(sockopt::set_tcp_keepcnt(stream, 6)?)
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket};

    fn bound() -> (SocketAddr, TcpSocket) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        (socket.local_addr().unwrap(), socket)
    }

    #[tokio::test]
    async fn silent_and_closed_addresses_do_not_hide_a_working_one() {
        // A listener with a full backlog drops SYNs.
        let (silent, socket) = bound();
        let _listener = socket.listen(0).unwrap();
        let _queued = TcpStream::connect(silent).await.unwrap();
        let (closed, _socket) = bound();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let working = listener.local_addr().unwrap();

        let addresses = [silent, closed, working];
        let raced = timeout(Duration::from_secs(20), race(&addresses)).await;
        let stream = raced.unwrap().unwrap();
        assert_eq!(stream.peer_addr().unwrap(), working);
        enable_keepalive(&stream).unwrap();
        assert_eq!(rustix::net::sockopt::socket_keepalive(&stream), Ok(true));

        let error = race(&[closed]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
