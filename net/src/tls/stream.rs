//! A TLS connection as the two halves that `conn` reads and writes. One system call moves up to [`BATCH_BYTES`], and an idle connection holds
//! no batch buffer.

use std::io::{self, IoSlice, Write};
use std::os::fd::BorrowedFd;
use std::pin::{Pin, pin};
use std::sync::Mutex;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::time::timeout;
use trialog_base::io::CloseReason;
use trialog_tls::Session;

use super::{Endpoint, State, warning_for};
use crate::conn::{self, Control, Message, Source, Task};
use crate::events::ConnectionWarning;
use crate::frame_memory::FREE;
use crate::pool::lock;

/// An accepted connection must complete its handshake within this time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Each connection gets up to this much more time. Otherwise thousands of sockets that were opened together would close together, and
/// delay the requests of all others.
const HANDSHAKE_JITTER_MS: u64 = 2_000;
/// Large enough to make system calls rare, and small enough to stay in the CPU's cache between the cipher and the kernel.
const BATCH_BYTES: usize = 256 << 10;
/// The headers and tags of the records in one read.
const OVERHEAD_BYTES: usize = 1 << 10;

/// A session, and the input that it has not processed yet.
pub(crate) struct Established {
    pub(super) session: Session,
    pub(super) ciphertext: Vec<u8>,
    /// From the client's certificate.
    pub(super) principal: Option<String>,
}

/// Runs a TLS connection to its end.
pub(crate) async fn serve(mut socket: TcpStream, state: State, mut task: Task) {
    let peer = conn::prepare(&socket);
    let established = match state {
        State::Established(established) => Ok(established),
        State::Accepted(endpoint) => accept(&mut socket, &endpoint, &peer, &mut task).await,
    };
    let mut established = match established {
        Ok(established) => established,
        Err(reason) => return task.end(reason).await,
    };
    if let Some(principal) = established.principal.take() {
        let conn = task.conn;
        let _ = task
            .inbox
            .send(Message::Certified { conn, principal })
            .await;
    }
    let ciphertext = std::mem::take(&mut established.ciphertext);
    let shared = &Mutex::new(established);
    let (reading, writing) = socket.split();
    let reading = Decrypting {
        shared,
        socket: reading,
        ciphertext,
        processed: 0,
        failure: None,
    };
    task.run(
        &peer,
        reading,
        Encrypting {
            shared,
            socket: writing,
        },
    )
    .await;
}

/// A paused connection does not begin its handshake, so a limit on the connection rate also limits handshakes.
async fn accept(
    socket: &mut TcpStream,
    endpoint: &Endpoint,
    peer: &str,
    task: &mut Task,
) -> Result<Box<Established>, CloseReason> {
    let _ = task
        .control
        .wait_for(|control: &Control| control.closing || !control.paused)
        .await;
    let jitter = Duration::from_millis(task.conn.0 % HANDSHAKE_JITTER_MS);
    let result = tokio::select! {
        biased;
        _ = task.control.wait_for(|control| control.closing) => return Err(CloseReason::CoreClosed),
        result = timeout(HANDSHAKE_TIMEOUT + jitter, endpoint.accept(socket)) => result,
    };
    let (kind, cause) = match result {
        Ok(Ok(established)) => return established.ok_or(CloseReason::PeerClosed),
        Ok(Err(error)) => match warning_for(&error) {
            Some(kind) => (kind, error.to_string()),
            None => (
                ConnectionWarning::TlsProtocol,
                "the peer closed the connection. Check that it trusts this listener's certificate"
                    .to_owned(),
            ),
        },
        Err(_) => (
            ConnectionWarning::TlsTimeout,
            format!(
                "the peer did not complete it within {} s",
                HANDSHAKE_TIMEOUT.as_secs()
            ),
        ),
    };
    let line = format!(
        "The TLS handshake of connection {} with {peer} failed: {cause}.",
        task.conn
    );
    let _ = task.inbox.send(Message::Warning { kind, line }).await;
    if kind != ConnectionWarning::TlsTimeout {
        let (mut reading, mut writing) = socket.split();
        conn::linger(&mut reading, &mut writing).await;
    }
    Err(CloseReason::Failed)
}

struct Decrypting<'a> {
    shared: &'a Mutex<Box<Established>>,
    socket: ReadHalf<'a>,
    ciphertext: Vec<u8>,
    /// The length of the processed prefix of `ciphertext`.
    processed: usize,
    /// Reported after the plaintext that preceded it.
    failure: Option<io::Error>,
}

impl Decrypting<'_> {
    /// Replaces `ciphertext` with enough input for about `requested` bytes of plaintext. The rest
    /// stays in the socket, because the connection may have to wait for memory.
    fn poll_refill(
        &mut self,
        cx: &mut Context<'_>,
        session: &Session,
        requested: usize,
    ) -> Poll<io::Result<usize>> {
        self.processed = 0;
        self.ciphertext = Vec::new();
        ready!(self.socket.as_ref().poll_read_ready(cx))?;
        // A short read ends with its record, so that the session need not keep the start of the next.
        let mut buffer = Vec::with_capacity(match session.missing_bytes() {
            missing @ 1.. if requested <= FREE => missing,
            _ => (requested + OVERHEAD_BYTES).min(BATCH_BYTES),
        });
        let read = ready!(pin!(self.socket.read_buf(&mut buffer)).poll(cx));
        self.ciphertext = buffer;
        Poll::Ready(read)
    }
}

impl AsyncRead for Decrypting<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let session = &mut lock(this.shared).session;
        let space = out.remaining();
        while out.remaining() > 0
            && let Some(plaintext) = session.plaintext()
        {
            if !plaintext.is_empty() {
                let bytes = plaintext.len().min(out.remaining());
                out.put_slice(&plaintext[..bytes]);
                session.consume(bytes);
            } else if this.failure.is_none() && this.processed < this.ciphertext.len() {
                let mut rest = &this.ciphertext[this.processed..];
                if let Err(failure) = session.receive(&mut rest) {
                    // The alert is sent only if the socket takes it at once.
                    let _ = session.flush(&mut NonBlocking(this.socket.as_ref()));
                    this.failure = Some(failure.into());
                }
                this.processed = this.ciphertext.len() - rest.len();
            } else if out.remaining() < space {
                break;
            } else if let Some(failure) = this.failure.take() {
                return Poll::Ready(Err(failure));
            } else if ready!(this.poll_refill(cx, session, space))? == 0 {
                // Frames have a length, so a missing close alert cannot hide a truncation.
                break;
            }
        }
        // The connection may now wait for memory, so it keeps only what is unprocessed.
        if this.processed > this.ciphertext.len() / 2 {
            this.ciphertext = this.ciphertext[this.processed..].to_vec();
            this.processed = 0;
        }
        if this.ciphertext.is_empty() {
            session.shrink();
        }
        Poll::Ready(Ok(()))
    }
}

impl Source for Decrypting<'_> {
    /// The session decrypts entire records of 16 KiB. Filling the buffer would take a second one,
    /// which thousands of waiting connections would then hold.
    fn unreserved_bytes(&self) -> usize {
        let session = &mut lock(self.shared).session;
        if session.plaintext().is_some_and(<[u8]>::is_empty) {
            FREE / 2
        } else {
            FREE
        }
    }

    fn reset(&mut self) -> impl Future<Output = ()> + Send {
        conn::reset(self.socket.as_ref())
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        conn::descriptor(AsRef::<TcpStream>::as_ref(&self.socket))
    }
}

/// A write only encrypts. The flush that follows it sends.
struct Encrypting<'a> {
    shared: &'a Mutex<Box<Established>>,
    socket: WriteHalf<'a>,
}

impl AsyncWrite for Encrypting<'_> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(cx))?;
        let mut space = BATCH_BYTES;
        let batch = slices.iter().map_while(|slice| {
            let fitting = (space > 0).then(|| &slice[..slice.len().min(space)])?;
            space -= fitting.len();
            Some(IoSlice::new(fitting))
        });
        Poll::Ready(lock(self.shared).session.send(&Vec::from_iter(batch)))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_flush(&mut lock(self.shared).session, self.socket.as_ref(), cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        lock(self.shared).session.close();
        ready!(self.as_mut().poll_flush(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// Sends all of the session's output.
pub(super) fn poll_flush(
    session: &mut Session,
    socket: &TcpStream,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    // Polling for readiness also spends the task's budget, so a fast reader cannot keep the thread.
    while session.has_output() {
        ready!(socket.poll_write_ready(cx))?;
        match session.flush(&mut NonBlocking(socket)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            result => result?,
        }
    }
    Poll::Ready(Ok(()))
}

struct NonBlocking<'a>(&'a TcpStream);

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
