//! Socket buffer sizes and the listen backlog.

use tokio::net::{TcpListener, TcpStream};

/// Without this limit the kernel buffers megabytes for a slow reader: the cgroup pays for them, and
/// the core takes the reader for a fast one. Bytes in flight do not count, so a distant reader
/// keeps its rate.
#[cfg(not(madsim))]
const UNSENT_BYTES_MAX: u32 = 256 << 10;

/// `None` leaves a value to the kernel, which tunes buffers to each connection and allows a backlog of `net.core.somaxconn`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketOptions {
    /// `socket.send.buffer.bytes`.
    pub send_buffer: Option<usize>,
    /// `socket.receive.buffer.bytes`.
    pub receive_buffer: Option<usize>,
    /// The budget of the receive buffers that the kernel tunes.
    pub all_receive_buffers: Option<usize>,
    /// `replica.socket.receive.buffer.bytes`.
    pub outgoing_receive_buffer: Option<usize>,
    /// `socket.listen.backlog.size`.
    pub backlog: Option<usize>,
}

#[cfg(not(madsim))]
impl SocketOptions {
    /// Accepted connections inherit the buffer sizes and the limit of unsent bytes.
    pub(crate) fn apply_to_listener(&self, socket: &TcpListener) {
        let backlog = self.backlog.and_then(|backlog| i32::try_from(backlog).ok());
        let result = set_buffers(socket, self.send_buffer, self.receive_buffer)
            .and_then(|()| rustix::net::listen(socket, backlog.unwrap_or(i32::MAX)));
        if let Err(error) = result {
            tracing::warn!("Cannot set the buffer sizes and backlog of a listener: {error}.");
        }
        let socket = std::os::fd::AsFd::as_fd(socket);
        if let Err(error) = trialog_platform::current().limit_unsent_bytes(socket, UNSENT_BYTES_MAX)
        {
            tracing::warn!(
                "Cannot set TCP_NOTSENT_LOWAT, so slow consumers take more kernel memory: {error}."
            );
        }
    }

    pub(crate) fn apply_to_outgoing(&self, stream: &TcpStream) {
        if let Err(error) = set_buffers(stream, None, self.outgoing_receive_buffer) {
            tracing::warn!("Cannot apply replica.socket.receive.buffer.bytes: {error}.");
        }
    }
}

/// Simulated sockets have no options.
#[cfg(madsim)]
impl SocketOptions {
    pub(crate) fn apply_to_listener(&self, _socket: &TcpListener) {}
    pub(crate) fn apply_to_outgoing(&self, _stream: &TcpStream) {}
}

#[cfg(not(madsim))]
fn set_buffers(
    socket: &impl std::os::fd::AsFd,
    send: Option<usize>,
    receive: Option<usize>,
) -> rustix::io::Result<()> {
    use rustix::net::sockopt;
    send.map_or(Ok(()), |bytes| {
        sockopt::set_socket_send_buffer_size(socket, bytes)
    })?;
    receive.map_or(Ok(()), |bytes| {
        sockopt::set_socket_recv_buffer_size(socket, bytes)
    })
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use rustix::net::sockopt::{socket_recv_buffer_size, socket_send_buffer_size};

    #[tokio::test]
    async fn the_kernel_buffers_little_for_a_peer_that_does_not_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        SocketOptions::default().apply_to_listener(&listener);
        let peer = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        accepted.writable().await.unwrap();
        let written: usize = std::iter::from_fn(|| accepted.try_write(&[0; 8192]).ok()).sum();
        let received_max = socket_recv_buffer_size(&peer).unwrap();
        assert!(
            written < received_max + 2 * UNSENT_BYTES_MAX as usize,
            "{written}"
        );
    }

    #[tokio::test]
    async fn connections_get_the_configured_buffers() {
        let options = SocketOptions {
            send_buffer: Some(20_000),
            receive_buffer: Some(30_000),
            all_receive_buffers: None,
            outgoing_receive_buffer: Some(40_000),
            backlog: Some(5),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        options.apply_to_listener(&listener);
        let outgoing = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        options.apply_to_outgoing(&outgoing);
        let (accepted, _) = listener.accept().await.unwrap();
        // Linux doubles each value for its bookkeeping.
        assert_eq!(socket_send_buffer_size(&accepted), Ok(40_000));
        assert_eq!(socket_recv_buffer_size(&accepted), Ok(60_000));
        assert_eq!(socket_recv_buffer_size(&outgoing), Ok(80_000));
    }
}
