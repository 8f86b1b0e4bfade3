//! The two halves of a plaintext socket, real or simulated.

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::frame_memory::FREE;

/// The receiving half of a connection.
pub(crate) trait Source: AsyncRead + Unpin {
    /// A large frame is read no further without a reservation once it has this many bytes.
    fn unreserved_bytes(&self) -> usize {
        FREE
    }

    /// Waits, without reading, until the connection is reset.
    fn reset(&mut self) -> impl Future<Output = ()> + Send;

    /// Fixes the kernel's receive buffer at no more than `bytes`, if it has grown beyond that.
    fn limit_buffer(&self, bytes: usize);
}

#[cfg(not(madsim))]
pub(super) fn split(stream: TcpStream) -> (impl Source, impl AsyncWrite + Unpin) {
    stream.into_split()
}

#[cfg(not(madsim))]
impl Source for tokio::net::tcp::OwnedReadHalf {
    fn reset(&mut self) -> impl Future<Output = ()> + Send {
        reset((*self).as_ref())
    }

    fn limit_buffer(&self, bytes: usize) {
        limit_buffer(self.as_ref(), bytes);
    }
}

#[cfg(not(madsim))]
pub(crate) fn limit_buffer(socket: &TcpStream, bytes: usize) {
    use rustix::net::sockopt::{set_socket_recv_buffer_size, socket_recv_buffer_size};
    if socket_recv_buffer_size(socket).is_ok_and(|current| current > bytes) {
        // Linux doubles the value. The call fails only if the connection has ended.
        let _ = set_socket_recv_buffer_size(socket, bytes / 2);
    }
}

#[cfg(not(madsim))]
pub(crate) async fn reset(socket: &TcpStream) {
    while matches!(socket.ready(tokio::io::Interest::ERROR).await, Ok(ready) if !ready.is_error()) {
    }
}

#[cfg(madsim)]
pub(super) fn split(stream: TcpStream) -> (impl Source, impl AsyncWrite + Unpin) {
    tokio::io::split(stream)
}

/// A simulated socket is never reset, and has no buffer.
#[cfg(madsim)]
impl Source for tokio::io::ReadHalf<TcpStream> {
    fn reset(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    fn limit_buffer(&self, _bytes: usize) {}
}
