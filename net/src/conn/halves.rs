//! The two halves of a socket, real or simulated.

use tokio::net::TcpStream;
#[cfg(not(madsim))]
pub(super) use tokio::net::tcp::{OwnedReadHalf as ReadHalf, OwnedWriteHalf as WriteHalf};

#[cfg(madsim)]
pub(super) type ReadHalf = tokio::io::ReadHalf<TcpStream>;
#[cfg(madsim)]
pub(super) type WriteHalf = tokio::io::WriteHalf<TcpStream>;

#[cfg(not(madsim))]
pub(super) fn split(stream: TcpStream) -> (ReadHalf, WriteHalf) {
    stream.into_split()
}

#[cfg(madsim)]
pub(super) fn split(stream: TcpStream) -> (ReadHalf, WriteHalf) {
    tokio::io::split(stream)
}

/// Waits, without reading, until the connection is reset.
#[cfg(not(madsim))]
pub(super) async fn reset(socket: &mut ReadHalf) {
    while matches!(socket.ready(tokio::io::Interest::ERROR).await, Ok(ready) if !ready.is_error()) {
    }
}

/// A simulated socket is never reset.
#[cfg(madsim)]
pub(super) async fn reset(_: &mut ReadHalf) {
    std::future::pending().await
}
