//! The two halves of a plaintext socket, real or simulated.

use std::os::fd::BorrowedFd;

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

    /// The descriptor of a real socket.
    fn descriptor(&self) -> Option<BorrowedFd<'_>>;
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

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        descriptor(AsRef::<TcpStream>::as_ref(self))
    }
}

#[cfg(not(madsim))]
pub(crate) fn descriptor(socket: &impl std::os::fd::AsFd) -> Option<BorrowedFd<'_>> {
    Some(socket.as_fd())
}

/// A simulated socket has no descriptor.
#[cfg(madsim)]
pub(crate) fn descriptor<T>(_socket: &T) -> Option<BorrowedFd<'_>> {
    None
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

/// A simulated socket is never reset.
#[cfg(madsim)]
impl Source for tokio::io::ReadHalf<TcpStream> {
    fn reset(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
