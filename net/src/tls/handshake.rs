//! TLS handshakes. The connection's task does the socket I/O, and separate threads do the public-key operations.

use std::future::poll_fn;
use std::io;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use trialog_tls::Session;

use super::stream::{Established, poll_flush};
use super::{Endpoint, State};

const READ_BYTES: usize = 16 << 10;

impl Endpoint {
    /// The server's handshake. Returns `None` if the peer leaves without sending anything, as a TCP health check does.
    pub(super) async fn accept(
        &self,
        socket: &mut TcpStream,
    ) -> io::Result<Option<Box<Established>>> {
        // An idle socket has no session and no buffer.
        if !matches!(socket.peek(&mut [0]).await, Ok(1)) {
            return Ok(None);
        }
        self.handshake(socket, self.context.accept()?)
            .await
            .map(Some)
    }

    /// The client's handshake, which verifies that the certificate is valid for `host`.
    pub(crate) async fn connect(&self, socket: &mut TcpStream, host: &str) -> io::Result<State> {
        let established = self.handshake(socket, self.context.connect(host)?).await?;
        Ok(State::Established(established))
    }

    fn handshake(
        &self,
        socket: &mut TcpStream,
        session: Session,
    ) -> impl Future<Output = io::Result<Box<Established>>> {
        let mut state = Box::new(Established {
            session,
            ciphertext: Vec::new(),
            principal: None,
        });
        async move {
            let mut result = Ok(());
            loop {
                let flushed = poll_fn(|cx| poll_flush(&mut state.session, socket, cx)).await;
                result?;
                flushed?;
                if !state.session.is_handshaking() {
                    return Ok(state);
                }
                state.ciphertext.reserve(READ_BYTES);
                if state.session.plaintext().is_none()
                    || socket.read_buf(&mut state.ciphertext).await? == 0
                {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                (state, result) = self.threads.process(state).await?;
            }
        }
    }
}
