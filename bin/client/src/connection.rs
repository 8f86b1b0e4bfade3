//! One connection to one broker. Starts TLS, negotiates API versions (KIP-35), logs in with SASL
//! and renews that session (KIP-368). It never retries a request. Requests of one API may be pipelined.
//!
//! Errors are phrases that follow the broker's address, such as "cannot be reached". Drop the connection after an error.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use trialog_sasl::{Outcome, Secret, Step};
use trialog_wire::wire::frame::FrameError;
use trialog_wire::wire::{
    ApiKey, ApiVersionsRequest, ErrorCode, FrameDecoder, MetadataRequest, Request,
    SaslAuthenticateRequest, SaslHandshakeRequest, decode_response, request_frame,
};

use super::connector::Connector;
use super::error::Error;
use super::software::Software;
use crate::security::Login;
use trialog_tls::{Failure, FailureKind, Stream};

/// Enough for the metadata of a million partitions.
const RESPONSE_BYTES_MAX: u32 = 256 << 20;
/// Copying a smaller slice of a request costs less than a system call of its own.
const WRITE_BUFFER_BYTES: usize = 64 << 10;
/// Supported since Kafka 2.4.
const API_VERSIONS_VERSION: i16 = 3;
const CLOSED_AT_ONCE: &str = "closed the connection without a response; it may require TLS or SASL, which --command-config enables";
const CLOSED_IN_HANDSHAKE: &str =
    "closed the connection during the TLS handshake; the port may not use TLS";
/// The cause of a failure if the broker has sent a TLS alert in place of a response.
pub const REQUIRES_TLS: &str =
    "requires TLS: pass --command-config with security.protocol=SSL or SASL_SSL";
const CLOSED: &str = "closed the connection";
const AT_LIMIT: &str = "closes new connections before any request: it is at a connection limit (max.connections.per.ip, a connection rate or its open file limit), or it is starting or stopping. Its log names the limit";
/// A broker at `max.connections` leaves new connections waiting.
const SILENCE_CAUSES: &str =
    "although it accepts connections: it is at its connection limit (max.connections), or it hangs";
/// A node at its open file limit gives a new connection 2 s to prove that it comes from a broker.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// An open connection whose API versions are known.
pub struct Connection {
    address: String,
    socket: Box<dyn Socket>,
    connector: Arc<Connector>,
    /// When the SASL session must be renewed.
    renew_at: Option<Instant>,
    /// A certificate or credential was rejected, so another attempt would fail, too.
    is_rejected: bool,
    buffer: Vec<u8>,
    frames: FrameDecoder,
    /// The broker's lowest and highest version, by API key.
    versions: BTreeMap<i16, (i16, i16)>,
    /// The broker supports the feature `metadata.version`.
    pub(super) has_metadata_version: bool,
    /// The cached result of [`Connection::software`].
    pub(super) software: Option<Software>,
    /// The API, correlation id and version of the last request.
    api: ApiKey,
    correlation_id: i32,
    version: i16,
    /// The number of requests whose responses have not been read.
    in_flight: i32,
    timeout: Duration,
}

/// A TCP connection, with or without TLS.
trait Socket: Read + Write + Send {
    fn tcp(&mut self) -> &TcpStream;
}

impl Socket for TcpStream {
    fn tcp(&mut self) -> &TcpStream {
        self
    }
}

impl Socket for Stream<TcpStream> {
    fn tcp(&mut self) -> &TcpStream {
        self.socket()
    }
}

/// `host:port`, with an IPv6 address in brackets.
pub fn address(host: &str, port: impl std::fmt::Display) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

impl Connection {
    /// Connects to `host:port` and logs in. `timeout` applies to each handshake and request. The error is fatal if either side rejected the
    /// other's certificate or credential.
    pub fn open(
        address: &str,
        connector: &Arc<Connector>,
        timeout: Duration,
    ) -> Result<Connection, Error> {
        let new_stream = || connect(address.trim(), timeout).map_err(Error::retriable);
        match Connection::start(new_stream()?, address, connector, timeout) {
            // A connection limit and the wrong protocol look the same, but only the limit closes a connection that has sent nothing.
            Err(error) if [CLOSED_AT_ONCE, CLOSED_IN_HANDSHAKE].contains(&&*error.message) => {
                let stream = new_stream()?;
                if is_closed_while_silent(&stream, timeout) {
                    return Err(Error::retriable(AT_LIMIT));
                }
                Connection::start(stream, address, connector, timeout)
            }
            result => result,
        }
    }

    fn start(
        stream: TcpStream,
        address: &str,
        connector: &Arc<Connector>,
        timeout: Duration,
    ) -> Result<Connection, Error> {
        let socket: Box<dyn Socket> = match &connector.tls {
            Some(context) => Box::new(start_tls(context, address.trim(), stream, timeout)?),
            None => Box::new(stream),
        };
        let mut connection = Connection {
            address: address.to_owned(),
            socket,
            connector: Arc::clone(connector),
            renew_at: None,
            is_rejected: false,
            buffer: vec![0; 256 << 10],
            frames: FrameDecoder::new(RESPONSE_BYTES_MAX),
            versions: BTreeMap::from([(ApiKey::ApiVersions.code(), (0, API_VERSIONS_VERSION))]),
            has_metadata_version: false,
            software: None,
            api: ApiKey::ApiVersions,
            correlation_id: 0,
            version: 0,
            in_flight: 0,
            timeout,
        };
        let opened = connection
            .negotiate_versions()
            .and_then(|()| connection.log_in());
        opened.map_err(|cause| connection.error(cause))?;
        Ok(connection)
    }

    /// Classifies the cause of a failed call.
    pub fn error(&self, cause: String) -> Error {
        // A SASL listener closes an anonymous connection at the second request.
        if cause == CLOSED
            && self.correlation_id == 2
            && self.connector.login.is_none()
            && let Some(mechanisms) = self.required_mechanisms()
        {
            return Error::fatal(format_args!(
                "requires a SASL login with {mechanisms}. Set security.protocol, sasl.mechanism and sasl.jaas.config in --command-config"
            ));
        }
        match self.is_rejected {
            true => Error::fatal(cause),
            false => Error::retriable(cause),
        }
    }

    /// The ids of the live brokers in this broker's metadata.
    pub fn brokers(&mut self) -> Result<Vec<i32>, String> {
        let no_topics = MetadataRequest {
            topics: Some(Vec::new()),
            ..Default::default()
        };
        let brokers = self.call(&no_topics)?.brokers;
        Ok(brokers.iter().map(|broker| broker.node_id).collect())
    }

    /// The newest version of `api` that both sides support.
    pub fn version(&self, api: ApiKey) -> Option<i16> {
        let (lowest, highest) = self.versions.get(&api.code())?;
        let version = highest_version(api).min(*highest);
        (version >= *api.versions().start().max(lowest)).then_some(version)
    }

    /// Whether both sides support `version` of `api`. It may be newer than [`Connection::version`].
    pub fn supports_version(&self, api: ApiKey, version: i16) -> bool {
        let served = self.versions.get(&api.code());
        api.versions().contains(&version)
            && served.is_some_and(|&(lowest, highest)| (lowest..=highest).contains(&version))
    }

    /// Whether the broker lists the API with this key, which this client need not know.
    pub(super) fn advertises(&self, key: i16) -> bool {
        self.versions.contains_key(&key)
    }

    /// The API of the last request.
    pub fn last_api(&self) -> ApiKey {
        self.api
    }

    /// Sends a request and waits for its response.
    pub fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, String> {
        self.send(request)?;
        self.receive::<R>()
    }

    /// Whether the SASL session must be renewed. The next request does that, unless another is still in flight.
    pub fn is_renewal_due(&self) -> bool {
        self.renew_at.is_some_and(|at| at <= Instant::now())
    }

    /// Sends a request without waiting.
    pub fn send<R: Request>(&mut self, request: &R) -> Result<(), String> {
        let version = self
            .version(R::API)
            .ok_or_else(|| format!("does not serve {:?} to clients", R::API))?;
        self.send_version(request, version)
    }

    /// Sends a request in `version` without waiting. Check [`Connection::supports_version`] first.
    /// All requests in flight must have the same version.
    pub fn send_version<R: Request>(&mut self, request: &R, version: i16) -> Result<(), String> {
        if self.in_flight == 0 && self.is_renewal_due() {
            self.renew_at = None;
            self.log_in()?;
        }
        self.version = version;
        self.api = R::API;
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = request_frame(
            self.version,
            self.correlation_id,
            Some(
                self.connector
                    .client_id
                    .clone()
                    .unwrap_or_else(|| "trialog".into()),
            ),
            request,
        )
        .map_err(|error| format!("cannot be sent the request: {error}"))?;
        self.in_flight += 1;
        let written = write_slices(&mut self.socket, frame.slices());
        written.map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => timed_out(self.timeout),
            _ => self.closed(Some(error)),
        })
    }

    /// Waits for the next response.
    pub fn receive<R: Request>(&mut self) -> Result<R::Response, String> {
        self.poll::<R>(self.timeout)?
            .ok_or_else(|| match self.correlation_id {
                1 => never_responded(self.timeout),
                _ => timed_out(self.timeout),
            })
    }

    /// Waits for the response to the only request in flight, and reads it into `buffer` without a copy. The memory is reused if the
    /// previous response has been dropped.
    pub fn receive_into<R: Request>(&mut self, buffer: &mut Bytes) -> Result<R::Response, String> {
        self.socket
            .tcp()
            .set_read_timeout(Some(self.timeout))
            .map_err(dropped)?;
        let mut prefix = [0; 4];
        self.read_exact(&mut prefix)?;
        let length = u32::from_be_bytes(prefix) as usize;
        if length > RESPONSE_BYTES_MAX as usize {
            return Err(format!("sent a response of {length} bytes"));
        }
        let mut memory = std::mem::take(buffer).try_into_mut().unwrap_or_default();
        memory.resize(length.max(memory.len()), 0);
        self.read_exact(&mut memory[..length])?;
        *buffer = memory.freeze();
        self.decode::<R>(buffer.slice(..length))
    }

    /// The next response, if it arrives within `wait`.
    pub fn poll<R: Request>(&mut self, wait: Duration) -> Result<Option<R::Response>, String> {
        let deadline = Instant::now() + wait;
        let frame = loop {
            let not_kafka = |error| match error {
                // The first bytes of a TLS alert.
                FrameError::TooLarge { length, .. } if length >> 16 == 0x1503 => REQUIRES_TLS,
                _ => "does not speak Kafka's protocol",
            };
            if let Some(frame) = self.frames.next_frame().map_err(not_kafka)? {
                break frame;
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Ok(None);
            }
            self.read(remaining)?;
        };
        self.decode::<R>(frame).map(Some)
    }

    fn decode<R: Request>(&mut self, frame: Bytes) -> Result<R::Response, String> {
        self.in_flight -= 1;
        let expected = self.correlation_id.wrapping_sub(self.in_flight);
        match decode_response::<R>(frame, self.version) {
            Ok((id, response)) if id == expected => Ok(response),
            Ok(_) => Err("sent a response with the wrong correlation id".to_owned()),
            Err(error) => Err(format!("sent a response that cannot be decoded: {error}")),
        }
    }

    fn negotiate_versions(&mut self) -> Result<(), String> {
        let response = self.call(&ApiVersionsRequest {
            client_software_name: "trialog".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        })?;
        if response.error_code != ErrorCode::NONE {
            return Err(format!("rejects clients: {}", response.error_code));
        }
        self.versions = response
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect();
        let mut features = response.supported_features.iter();
        self.has_metadata_version = features.any(|feature| feature.name == "metadata.version");
        Ok(())
    }

    /// Does nothing without SASL.
    fn log_in(&mut self) -> Result<(), String> {
        let connector = Arc::clone(&self.connector);
        let Some(login) = &connector.login else {
            return Ok(());
        };
        self.choose_mechanism(login)?;
        let (mut step, mut lifetime_ms, started) = (Step::default(), 0, Instant::now());
        loop {
            let (token, state) = match login.step(&step) {
                Outcome::Continue { token, state } => (token, state),
                Outcome::Done { .. } | Outcome::NeedCredential { .. } => break,
                Outcome::Failed { reason, .. } => {
                    return self.reject(format!("cannot be logged in to: {reason}"));
                }
            };
            let response = self.call(&SaslAuthenticateRequest {
                auth_bytes: token.0,
                ..Default::default()
            })?;
            if response.error_code != ErrorCode::NONE {
                let reason = response
                    .error_message
                    .map_or_else(|| response.error_code.to_string(), |text| text.to_string());
                return self.reject(format!(
                    "rejected the login: {}. Check the credentials in --command-config",
                    reason.trim_end_matches('.')
                ));
            }
            lifetime_ms = u64::try_from(response.session_lifetime_ms).unwrap_or(0);
            step = Step {
                token: Secret(response.auth_bytes),
                state,
                ..Step::default()
            };
        }
        self.renew_at = started
            .checked_add(Duration::from_millis(lifetime_ms) / 5 * 4)
            .filter(|_| lifetime_ms > 0);
        Ok(())
    }

    /// A SASL listener closes an anonymous connection without a reason, as a stopping broker does. A new connection distinguishes the two.
    fn required_mechanisms(&self) -> Option<String> {
        let mut probe = Connection::open(&self.address, &self.connector, self.timeout).ok()?;
        let response = probe.call(&SaslHandshakeRequest::default()).ok()?;
        let enabled = Vec::from_iter(response.mechanisms.iter().map(|name| name.as_str()));
        (response.error_code == ErrorCode::UNSUPPORTED_SASL_MECHANISM).then(|| enabled.join(" or "))
    }

    fn choose_mechanism(&mut self, login: &Login) -> Result<(), String> {
        let mechanism = login.mechanism();
        let response = self.call(&SaslHandshakeRequest {
            mechanism: mechanism.name().into(),
            ..Default::default()
        })?;
        match response.error_code {
            ErrorCode::NONE => Ok(()),
            ErrorCode::UNSUPPORTED_SASL_MECHANISM => {
                let enabled = Vec::from_iter(response.mechanisms.iter().map(|name| name.as_str()));
                self.reject(format!(
                    "does not accept {mechanism}. Set sasl.mechanism to one of: {}",
                    enabled.join(", ")
                ))
            }
            code => self.reject(format!(
                "does not use SASL ({code}). Check the port and security.protocol"
            )),
        }
    }

    fn reject(&mut self, cause: String) -> Result<(), String> {
        self.is_rejected = true;
        Err(cause)
    }

    fn read(&mut self, wait: Duration) -> Result<(), String> {
        self.socket
            .tcp()
            .set_read_timeout(Some(wait))
            .map_err(dropped)?;
        match self.socket.read(&mut self.buffer) {
            Ok(0) => return Err(self.closed(None)),
            Ok(count) => self.frames.push(&self.buffer[..count]),
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Err(error) if is_certificate_error(&error) => {
                return self.reject(format!("failed the TLS handshake: {error}"));
            }
            Err(error) => return Err(self.closed(Some(error))),
        }
        Ok(())
    }

    fn read_exact(&mut self, buffer: &mut [u8]) -> Result<(), String> {
        let read = self.socket.read_exact(buffer);
        read.map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => timed_out(self.timeout),
            ErrorKind::UnexpectedEof => self.closed(None),
            _ => self.closed(Some(error)),
        })
    }

    /// Describes the end of the connection, which was orderly unless there is an `error`.
    fn closed(&self, error: Option<io::Error>) -> String {
        match error {
            Some(error) if self.correlation_id != 1 || Failure::of(&error).is_some() => {
                dropped(error)
            }
            // Apache Kafka may close a TLS listener's connection without an alert.
            _ if self.correlation_id == 1 => CLOSED_AT_ONCE.to_owned(),
            _ => CLOSED.to_owned(),
        }
    }
}

/// Coalesces small slices, and writes large ones without a copy.
fn write_slices(socket: &mut impl Write, slices: &[Bytes]) -> io::Result<()> {
    let mut writer = BufWriter::with_capacity(WRITE_BUFFER_BYTES, socket);
    let written = slices
        .iter()
        .try_for_each(|slice| writer.write_all(slice))
        .and_then(|()| writer.flush());
    // Dropping the writer would repeat a failed write, and wait for the timeout again.
    let _ = writer.into_parts();
    written
}

/// Sends nothing, and reports whether the broker closes the connection. Restores the read `timeout`.
fn is_closed_while_silent(stream: &TcpStream, timeout: Duration) -> bool {
    let peeked = stream
        .set_read_timeout(Some(REJECTION_TIMEOUT))
        .and_then(|()| stream.peek(&mut [0]));
    let is_open = match peeked {
        Ok(count) => count > 0,
        Err(error) => matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted),
    };
    !is_open || stream.set_read_timeout(Some(timeout)).is_err()
}

fn timed_out(timeout: Duration) -> String {
    format!("does not respond within {} s", timeout.as_secs_f32())
}

fn never_responded(timeout: Duration) -> String {
    format!("{}, {SILENCE_CAUSES}", timed_out(timeout))
}

fn connect(address: &str, timeout: Duration) -> Result<TcpStream, String> {
    let resolved = address
        .to_socket_addrs()
        .map_err(|error| format!("is not a valid address: {error}"))?;
    let mut cause = "has no address".to_owned();
    for socket_address in resolved {
        match TcpStream::connect_timeout(&socket_address, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true).map_err(dropped)?;
                stream.set_write_timeout(Some(timeout)).map_err(dropped)?;
                stream.set_read_timeout(Some(timeout)).map_err(dropped)?;
                return Ok(stream);
            }
            Err(error) => cause = format!("cannot be reached: {error}"),
        }
    }
    Err(cause)
}

fn start_tls(
    context: &trialog_tls::Context,
    address: &str,
    stream: TcpStream,
    timeout: Duration,
) -> Result<Stream<TcpStream>, Error> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let session = context
        .connect(host.trim_matches(['[', ']']))
        .map_err(io::Error::from);
    session
        .and_then(|session| Stream::handshake(session, stream))
        .map_err(|error| match error.kind() {
            _ if Failure::of(&error).is_some() => {
                Error::fatal(format_args!("failed the TLS handshake: {error}"))
            }
            ErrorKind::WouldBlock => Error::retriable(never_responded(timeout)),
            _ => Error::retriable(CLOSED_IN_HANDSHAKE),
        })
}

/// In TLS 1.3, the server's rejection of a client certificate arrives after the handshake.
fn is_certificate_error(error: &io::Error) -> bool {
    Failure::of(error).is_some_and(|failure| {
        matches!(failure.kind, FailureKind::Expired | FailureKind::Untrusted)
    })
}

/// The client identifies topics by name and sends one group per request. Later versions use topic ids or batches.
fn highest_version(api: ApiKey) -> i16 {
    match api {
        ApiKey::Produce | ApiKey::Fetch => 12,
        ApiKey::OffsetCommit => 9,
        ApiKey::OffsetFetch => 7,
        ApiKey::DeleteTopics => 5,
        ApiKey::FindCoordinator => 3,
        _ => api.latest_stable_version(),
    }
}

fn dropped(error: io::Error) -> String {
    format!("dropped the connection: {error}")
}
