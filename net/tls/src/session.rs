//! One TLS connection: a state machine between ciphertext and plaintext, and a blocking stream on top of it.

use std::io::{self, BufRead, IoSlice, Read, Write};
use std::sync::Arc;

use rustls::{Connection, Error, PeerIncompatible, ServerConfig, ServerConnection};

use crate::failure::{Failure, FailureKind, PLAINTEXT_RESPONSE};
use crate::records::RecordPosition;
use crate::verifier::{REJECTED, Verifier};

/// The first byte of a connection is the type of a handshake or alert record.
const FIRST_BYTES: [u8; 2] = [22, 21];

/// A longer ClientHello gets no second attempt.
const HELLO_BYTES_MAX: usize = 16 << 10;

/// A server's configuration, once for each set of key exchange groups.
///
/// rustls picks P-384 whenever both sides support it. Java and OpenSSL send no key share for that group, so their handshakes would take
/// another round trip, and twice the CPU time.
#[derive(Clone)]
pub(crate) struct ServerConfigs {
    pub(crate) preferred: Arc<ServerConfig>,
    /// For a client that supports none of the preferred groups.
    pub(crate) fallback: Arc<ServerConfig>,
}

/// The state of a TLS connection. After a [`Failure`], the output holds an alert for the peer.
pub struct Session {
    connection: Connection,
    /// Set if this is a server that requests client certificates.
    clients: Option<Arc<Verifier>>,
    has_received: bool,
    position: RecordPosition,
    /// [`ServerConfigs::fallback`] and the input so far, until the server has processed the ClientHello.
    fallback: Option<(Arc<ServerConfig>, Vec<u8>)>,
}

impl Session {
    pub(crate) fn new(mut connection: Connection, clients: Option<Arc<Verifier>>) -> Session {
        // The caller bounds what it encrypts at once.
        connection.set_buffer_limit(None);
        Session {
            connection,
            clients,
            has_received: false,
            position: RecordPosition::default(),
            fallback: None,
        }
    }

    pub(crate) fn server(
        configs: ServerConfigs,
        clients: Option<Arc<Verifier>>,
    ) -> Result<Session, Error> {
        let connection = ServerConnection::new(configs.preferred)?;
        Ok(Session {
            fallback: Some((configs.fallback, Vec::new())),
            ..Session::new(connection.into(), clients)
        })
    }

    /// Whether the handshake needs more input.
    #[must_use]
    pub fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// The user name from the client's certificate, after `ssl.principal.mapping.rules`. `None` if the client sent none.
    #[must_use]
    pub fn principal(&self) -> Option<String> {
        let leaf = self.connection.peer_certificates()?.first()?;
        self.clients
            .as_ref()
            .filter(|_| !self.is_handshaking())?
            .principal(leaf)
            .ok()
    }

    /// Processes the front of `ciphertext` and advances it. Stops when plaintext is available: [`Session::plaintext`] must be consumed
    /// before more is processed. During the handshake this can take a millisecond.
    pub fn receive(&mut self, ciphertext: &mut &[u8]) -> Result<(), Failure> {
        while let Some(first) = ciphertext.first()
            && self.plaintext().is_some_and(<[u8]>::is_empty)
        {
            let is_plaintext =
                !std::mem::replace(&mut self.has_received, true) && !FIRST_BYTES.contains(first);
            if is_plaintext {
                // An invalid record header makes rustls queue its alert.
                let _ = self.process(&mut &[0; 5][..]);
                return Err(Failure::new(
                    FailureKind::Plaintext,
                    match self.connection {
                        Connection::Server(_) => {
                            "the peer sent plaintext to a TLS listener. Set its security.protocol to SSL or SASL_SSL"
                        }
                        Connection::Client(_) => PLAINTEXT_RESPONSE,
                    },
                ));
            }
            let input = *ciphertext;
            self.process(ciphertext)
                .map_err(|error| Failure::explain(&error, REJECTED.take().as_deref()))?;
            self.position
                .advance(&input[..input.len() - ciphertext.len()]);
        }
        Ok(())
    }

    /// The input that would complete the current record; 0 if its length is not known yet.
    #[must_use]
    pub fn missing_bytes(&self) -> usize {
        self.position.missing_bytes()
    }

    /// Frees most of the input buffer, unless it has a part of a record. rustls does that only when
    /// it begins a read.
    pub fn shrink(&mut self) {
        struct NoInput;
        impl Read for NoInput {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::ErrorKind::WouldBlock.into())
            }
        }
        if self.missing_bytes() == 0 {
            let _ = self.connection.read_tls(&mut NoInput);
        }
    }

    fn process(&mut self, ciphertext: &mut &[u8]) -> Result<(), Error> {
        let input = *ciphertext;
        let read = (self.connection.read_tls(ciphertext))
            .map_err(|error| Error::General(error.to_string()))?;
        let result = self.connection.process_new_packets().map(drop);
        let Some((config, mut hello)) = self.fallback.take() else {
            return result;
        };
        hello.extend(&input[..read]);
        if result == Err(PeerIncompatible::NoKxGroupsInCommon.into()) {
            self.connection = ServerConnection::new(config)?.into();
            self.connection.set_buffer_limit(None);
            return self.receive_again(&hello);
        }
        if !self.has_output() && hello.len() <= HELLO_BYTES_MAX {
            self.fallback = Some((config, hello));
        }
        result
    }

    fn receive_again(&mut self, mut hello: &[u8]) -> Result<(), Error> {
        while !hello.is_empty() && !self.has_output() {
            self.process(&mut hello)?;
        }
        Ok(())
    }

    #[cfg(test)]
    pub(crate) fn key_exchange(&self) -> Option<(rustls::NamedGroup, rustls::HandshakeKind)> {
        let group = self.connection.negotiated_key_exchange_group()?;
        Some((group.name(), self.connection.handshake_kind()?))
    }

    /// The next decrypted bytes, which may be none yet. `None` once the peer has closed the session.
    pub fn plaintext(&mut self) -> Option<&[u8]> {
        match self.connection.reader().into_first_chunk() {
            Ok([]) => None,
            Ok(chunk) => Some(chunk),
            Err(_) => Some(&[]),
        }
    }

    /// Discards the first `bytes` of [`Session::plaintext`].
    pub fn consume(&mut self, bytes: usize) {
        self.connection.reader().consume(bytes);
    }

    /// Encrypts all of `slices` into the output. Small slices share a record.
    pub fn send(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.connection.writer().write_vectored(slices)
    }

    /// Adds the alert that ends the session to the output.
    pub fn close(&mut self) {
        self.connection.send_close_notify();
    }

    /// Whether [`Session::flush`] has anything to write.
    #[must_use]
    pub fn has_output(&self) -> bool {
        self.connection.wants_write()
    }

    /// Writes the output with vectored writes. After an error such as `WouldBlock`, the rest stays queued.
    pub fn flush(&mut self, socket: &mut dyn Write) -> io::Result<()> {
        while self.has_output() {
            match self.connection.write_tls(socket) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }
}

/// A session over a blocking socket. [`Failure::of`] finds the TLS failures among its errors.
pub struct Stream<S> {
    session: Session,
    socket: io::BufReader<S>,
}

impl<S: Read + Write> Stream<S> {
    /// Completes the handshake. In TLS 1.3, a client learns only from its first read that the server rejected its certificate.
    pub fn handshake(session: Session, socket: S) -> io::Result<Stream<S>> {
        let socket = io::BufReader::with_capacity(64 << 10, socket);
        let mut stream = Stream { session, socket };
        loop {
            stream.flush()?;
            if !stream.session.is_handshaking() {
                return Ok(stream);
            }
            if stream.session.plaintext().is_none() || !stream.receive()? {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// The underlying socket, for its options.
    pub fn socket(&mut self) -> &mut S {
        self.socket.get_mut()
    }

    /// Returns false at the end of the socket's input.
    fn receive(&mut self) -> io::Result<bool> {
        let mut ciphertext = self.socket.fill_buf()?;
        let available = ciphertext.len();
        let received = self.session.receive(&mut ciphertext);
        let used = available - ciphertext.len();
        self.socket.consume(used);
        received.inspect_err(|_| _ = self.flush())?;
        Ok(available > 0)
    }
}

impl<S: Read + Write> Read for Stream<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(mut plaintext) = self.session.plaintext() {
            if !plaintext.is_empty() {
                let bytes = plaintext.read(buffer)?;
                self.session.consume(bytes);
                return Ok(bytes);
            }
            // Kafka's frames have a length, so a missing close alert cannot hide a truncation.
            if !self.receive()? {
                break;
            }
        }
        Ok(0)
    }
}

impl<S: Read + Write> Write for Stream<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(256 << 10)];
        self.session.send(&[IoSlice::new(bytes)])?;
        self.flush().map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.session.flush(self.socket.get_mut())
    }
}
