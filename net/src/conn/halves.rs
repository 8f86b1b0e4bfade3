//! The two halves of a plaintext socket, real or simulated.

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// The receiving half of a connection.
pub(crate) trait Source: AsyncRead + Unpin {
    /// Waits, without reading, until the connection is reset.
    fn reset(&mut self) -> impl Future<Output = ()> + Send;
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
}
