//! Opens the listeners of a node.

use std::fmt;
use std::io;

use tokio::net::TcpListener;
use trialog_base::config::binding::Listen;
use trialog_base::io::ListenerBoot;
#[cfg(not(madsim))]
use trialog_platform::wildcard::{Families, bind_address};

/// The address of a plaintext listener without a host.
const LOOPBACK: &str = "127.0.0.1";

/// A listener that could not be opened.
#[derive(Debug)]
pub struct ListenError {
    listen: Listen,
    cause: io::Error,
}

impl fmt::Display for ListenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Listen {
            name, host, port, ..
        } = &self.listen;
        write!(
            f,
            "cannot listen on {name}://{host}:{port}: {}. ",
            self.cause
        )?;
        f.write_str(match self.cause.kind() {
            io::ErrorKind::AddrInUse => {
                "Another process uses the port: stop it, or choose another port (0 picks a free one)"
            }
            io::ErrorKind::AddrNotAvailable => {
                "This machine does not have the address: correct it in `listeners`"
            }
            io::ErrorKind::PermissionDenied => {
                "Ports below 1024 need CAP_NET_BIND_SERVICE: grant it, or choose a higher port"
            }
            _ => "Correct the host and port in `listeners`",
        })
    }
}
impl std::error::Error for ListenError {}

/// Binds every listener in order. Logs a message for one without a configured address, or that is open to everyone.
pub async fn bind(
    listeners: &[Listen],
) -> Result<(Vec<TcpListener>, Vec<ListenerBoot>), ListenError> {
    let mut bound = Vec::new();
    let mut boots = Vec::new();
    for listen in listeners {
        let mut listen = listen.clone();
        if listen.host.is_empty() {
            listen.host = LOOPBACK.into();
            tracing::info!(
                "Listener {} has no host, so it binds to {LOOPBACK} only, because it has neither TLS nor SASL. To accept remote connections, pass --bind-all or set a host in `listeners`.",
                listen.name
            );
        }
        let (socket, port) = match open(&listen, listeners).await {
            Ok(opened) => opened,
            Err(cause) => return Err(ListenError { listen, cause }),
        };
        if is_loopback(&socket) || !listen.is_unprotected {
            tracing::info!("Listening on {}://{}:{port}.", listen.name, listen.host);
        } else {
            tracing::warn!(
                "Listener {}://{}:{port} is reachable from other machines, and there is no authentication: anyone who connects can read and write all topics. Require SASL or client certificates, or restrict the port to trusted hosts.",
                listen.name,
                listen.host
            );
        }
        bound.push(socket);
        boots.push(ListenerBoot {
            name: listen.name,
            host: listen.host,
            port,
        });
    }
    Ok((bound, boots))
}

#[cfg(not(madsim))]
async fn open(listen: &Listen, all: &[Listen]) -> io::Result<(TcpListener, u16)> {
    // The configuration lets two listeners share a port only if each has its own family.
    let mut others = all.iter().filter(|other| other.name != listen.name);
    let families = if listen.port != 0 && others.any(|other| other.port == listen.port) {
        Families::Own
    } else {
        Families::Both
    };
    let socket = bind_address(&listen.host, listen.port, families)?;
    let port = socket.local_addr()?.port();
    socket.set_nonblocking(true)?;
    Ok((TcpListener::from_std(socket)?, port))
}

/// The simulated network has only IPv4.
#[cfg(madsim)]
async fn open(listen: &Listen, _all: &[Listen]) -> io::Result<(TcpListener, u16)> {
    let socket = TcpListener::bind((listen.host.as_str(), listen.port)).await?;
    let port = socket.local_addr()?.port();
    Ok((socket, port))
}

fn is_loopback(socket: &TcpListener) -> bool {
    socket
        .local_addr()
        .is_ok_and(|addr| addr.ip().is_loopback())
}
