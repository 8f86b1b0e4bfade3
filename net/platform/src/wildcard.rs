//! Binds an address. As in Java, `0.0.0.0` and `::` both mean every address of every family that
//! the machine has, whatever `net.ipv6.bindv6only` says.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::net::{AddressFamily, SocketType, sockopt};

/// The address families that a wildcard stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Families {
    /// IPv4 and IPv6.
    Both,
    /// Only that of its notation, because another listener has the port in the other family.
    Own,
}

/// Listens on a name, an address or a wildcard.
///
/// # Errors
/// If the host does not resolve, or the address cannot be bound.
pub fn bind_address(host: &str, port: u16, families: Families) -> io::Result<TcpListener> {
    let Some(wildcard) = host.parse().ok().filter(IpAddr::is_unspecified) else {
        return TcpListener::bind((host, port));
    };
    let bind_ipv4 = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, port));
    if wildcard.is_ipv4() && families == Families::Own {
        return bind_ipv4();
    }
    match bind_ipv6(port, families) {
        Ok(listener) => Ok(listener),
        Err(Errno::AFNOSUPPORT) if families == Families::Both => bind_ipv4(),
        Err(error) if wildcard.is_ipv4() => bind_ipv4().inspect(|_| {
            tracing::warn!(
                "Port {port} accepts only IPv4, because it cannot be bound for IPv6: {error}."
            );
        }),
        Err(error) => Err(error.into()),
    }
}

fn bind_ipv6(port: u16, families: Families) -> rustix::io::Result<TcpListener> {
    let socket = rustix::net::socket(AddressFamily::INET6, SocketType::STREAM, None)?;
    fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_ipv6_v6only(&socket, families == Families::Own)?;
    rustix::net::bind(&socket, &SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)))?;
    // The kernel lowers the backlog to its maximum.
    rustix::net::listen(&socket, i32::MAX)?;
    Ok(socket.into())
}
