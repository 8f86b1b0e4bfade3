//! One connection to one broker, with at most one request in flight. Negotiates API versions (KIP-35), and never retries.
//!
//! Errors are phrases that follow the broker's address, such as "cannot be reached". Drop the connection after an error.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use trialog_core::wire::{
    ApiKey, ApiVersionsRequest, ErrorCode, FrameDecoder, MetadataRequest, Request, decode_response,
    request_frame,
};

/// Enough for the metadata of a million partitions.
const RESPONSE_BYTES_MAX: u32 = 256 << 20;
/// Supported since Kafka 2.4.
const API_VERSIONS_VERSION: i16 = 3;

/// An open connection whose API versions are known.
pub struct Connection {
    stream: TcpStream,
    buffer: Vec<u8>,
    frames: FrameDecoder,
    /// The broker's lowest and highest version, by API key.
    versions: BTreeMap<i16, (i16, i16)>,
    /// The correlation id and version of the last request.
    correlation_id: i32,
    version: i16,
    timeout: Duration,
}

/// `host:port`, with an IPv6 address in brackets.
pub fn address(host: &str, port: impl std::fmt::Display) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

impl Connection {
    /// Connects to `host:port`. `timeout` applies to the TCP handshake and to each request.
    pub fn open(address: &str, timeout: Duration) -> Result<Connection, String> {
        let resolved = address
            .trim()
            .to_socket_addrs()
            .map_err(|error| format!("is not a valid address: {error}"))?;
        let mut cause = "has no address".to_owned();
        for socket_address in resolved {
            match TcpStream::connect_timeout(&socket_address, timeout) {
                Ok(stream) => return Connection::handshake(stream, timeout),
                Err(error) => cause = format!("cannot be reached: {error}"),
            }
        }
        Err(cause)
    }

    /// The number of brokers in this broker's metadata.
    pub fn brokers(&mut self) -> Result<usize, String> {
        let no_topics = MetadataRequest {
            topics: Some(Vec::new()),
            ..Default::default()
        };
        Ok(self.call(&no_topics)?.brokers.len())
    }

    /// The newest version of `api` that both sides support.
    pub fn version(&self, api: ApiKey) -> Option<i16> {
        let (lowest, highest) = self.versions.get(&api.code())?;
        let version = highest_version(api).min(*highest);
        (version >= *api.versions().start().max(lowest)).then_some(version)
    }

    /// Sends a request and waits for its response.
    pub fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, String> {
        self.send(request)?;
        self.receive::<R>()
    }

    /// Sends a request without waiting.
    pub fn send<R: Request>(&mut self, request: &R) -> Result<(), String> {
        self.version = self
            .version(R::API)
            .ok_or_else(|| format!("does not serve {:?} to clients", R::API))?;
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = request_frame(
            self.version,
            self.correlation_id,
            Some("trialog".into()),
            request,
        )
        .map_err(|error| format!("cannot be sent the request: {error}"))?;
        self.stream.write_all(&frame.to_bytes()).map_err(dropped)
    }

    /// Waits for the response to the last request.
    pub fn receive<R: Request>(&mut self) -> Result<R::Response, String> {
        self.poll::<R>(self.timeout)?
            .ok_or_else(|| format!("does not respond within {} s", self.timeout.as_secs_f32()))
    }

    /// The response to the last request, if it arrives within `wait`.
    pub fn poll<R: Request>(&mut self, wait: Duration) -> Result<Option<R::Response>, String> {
        let deadline = Instant::now() + wait;
        let frame = loop {
            // A TLS alert decodes as an oversized frame length.
            let not_kafka = |_| "does not speak Kafka's protocol, or only over TLS";
            if let Some(frame) = self.frames.next_frame().map_err(not_kafka)? {
                break frame;
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Ok(None);
            }
            self.read(remaining)?;
        };
        match decode_response::<R>(frame, self.version) {
            Ok((id, response)) if id == self.correlation_id => Ok(Some(response)),
            Ok(_) => Err("sent a response with the wrong correlation id".to_owned()),
            Err(error) => Err(format!("sent a response that cannot be decoded: {error}")),
        }
    }

    fn handshake(stream: TcpStream, timeout: Duration) -> Result<Connection, String> {
        stream.set_nodelay(true).map_err(dropped)?;
        stream.set_write_timeout(Some(timeout)).map_err(dropped)?;
        let mut connection = Connection {
            stream,
            buffer: vec![0; 256 << 10],
            frames: FrameDecoder::new(RESPONSE_BYTES_MAX),
            versions: BTreeMap::from([(ApiKey::ApiVersions.code(), (0, API_VERSIONS_VERSION))]),
            correlation_id: 0,
            version: 0,
            timeout,
        };
        let response = connection.call(&ApiVersionsRequest {
            client_software_name: "trialog".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        })?;
        if response.error_code != ErrorCode::NONE {
            return Err(format!("rejects clients: {}", response.error_code));
        }
        connection.versions = response
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect();
        Ok(connection)
    }

    fn read(&mut self, wait: Duration) -> Result<(), String> {
        self.stream.set_read_timeout(Some(wait)).map_err(dropped)?;
        match self.stream.read(&mut self.buffer) {
            Ok(0) if self.correlation_id > 2 => return Err("closed the connection".to_owned()),
            // A TLS listener closes at the first request, and a SASL listener at the second.
            Ok(0) => {
                return Err("closed the connection without a response; it may require TLS or authentication".to_owned());
            }
            Ok(count) => self.frames.push(&self.buffer[..count]),
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Err(error) => return Err(dropped(error)),
        }
        Ok(())
    }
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

fn dropped(error: std::io::Error) -> String {
    format!("dropped the connection: {error}")
}
