//! TLS handshakes. The connection's task does the socket I/O, and separate threads do the public-key operations.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use trialog_tls::{Failure, Session};

use super::stream::{Established, poll_flush};
use super::{Endpoint, State};
use crate::pool::{Pool, Queue, Worker};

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

type Processed = (Box<Established>, Result<(), Failure>);
type Task = (Box<Established>, oneshot::Sender<Processed>);

/// Threads that process received handshake messages.
pub(super) struct HandshakeThreads(Pool<Task>);

impl HandshakeThreads {
    pub(super) fn start(
        threads_max: usize,
        nice: Option<i32>,
    ) -> io::Result<Arc<HandshakeThreads>> {
        let pool = Pool::start("trialog-handshake", threads_max, move || {
            if let Some(nice) = nice {
                // On Linux this affects only the calling thread. It fails if the priority is lower already.
                let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), nice);
            }
            HandshakeWorker
        })?;
        Ok(Arc::new(HandshakeThreads(pool)))
    }

    async fn process(&self, state: Box<Established>) -> io::Result<Processed> {
        let (sender, processed) = oneshot::channel();
        self.0.queue.push([(state, sender)]);
        processed.await.map_err(io::Error::other)
    }
}

struct HandshakeWorker;

impl Worker<Task> for HandshakeWorker {
    fn batch_size(&self, _queued: usize) -> usize {
        1
    }

    fn run(&mut self, tasks: Vec<Task>, _queue: &Arc<Queue<Task>>) {
        // A connection may time out or close while its task is queued.
        for (mut state, sender) in tasks.into_iter().filter(|(_, sender)| !sender.is_closed()) {
            let mut rest = &state.ciphertext[..];
            let result = state.session.receive(&mut rest);
            state.ciphertext = rest.to_vec();
            state.principal = state.session.principal();
            let _ = sender.send((state, result));
        }
    }
}
