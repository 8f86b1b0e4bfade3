//! A Kafka client of one connection: it asks, and waits for the answer.
//!
//! It speaks the newest version of each request that both sides know (KIP-35), and trusts no byte that it gets.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use bytes::Bytes;
use trialog_core::wire::{
    ApiKey, ApiVersionsRequest, ErrorCode, FrameDecoder, MetadataRequest, Request, decode_response,
    request_frame,
};

/// No answer is larger, in bytes: a million partitions take less.
const ANSWER_BYTES_MAX: u32 = 256 << 20;

/// A connection to a server that has said what it speaks.
pub struct Client {
    stream: TcpStream,
    frames: FrameDecoder,
    /// By the API's number: the least and the greatest version that the server speaks.
    versions: BTreeMap<i16, (i16, i16)>,
    correlation_id: i32,
    patience: Duration,
}

impl Client {
    /// Connects to `host:port`. Connecting takes no longer than `patience`, and neither does any answer.
    ///
    /// # Errors
    /// Why nobody there speaks Kafka's protocol.
    pub fn connect(address: &str, patience: Duration) -> Result<Client, String> {
        let resolved = address
            .trim()
            .to_socket_addrs()
            .map_err(|error| format!("is not a valid address: {error}"))?;
        let mut why = "has no address".to_owned();
        for place in resolved {
            match TcpStream::connect_timeout(&place, patience) {
                Ok(stream) => return Client::greet(stream, patience),
                Err(error) => why = format!("cannot be reached: {error}"),
            }
        }
        Err(why)
    }

    /// How many brokers this one knows, itself included: none before it serves clients.
    ///
    /// # Errors
    /// Why it does not say.
    pub fn brokers(&mut self) -> Result<usize, String> {
        let no_topics = MetadataRequest {
            topics: Some(Vec::new()),
            ..Default::default()
        };
        Ok(self.ask(&no_topics)?.brokers.len())
    }

    fn greet(stream: TcpStream, patience: Duration) -> Result<Client, String> {
        let mut client = Client {
            stream,
            frames: FrameDecoder::new(ANSWER_BYTES_MAX),
            versions: BTreeMap::new(),
            correlation_id: 0,
            patience,
        };
        // Every server since Kafka 2.4 speaks this version.
        let known = client.ask_in(
            3,
            &ApiVersionsRequest {
                client_software_name: "trialog".into(),
                client_software_version: env!("CARGO_PKG_VERSION").into(),
                ..Default::default()
            },
        )?;
        if known.error_code != ErrorCode::NONE {
            return Err(format!("rejects clients: {}", known.error_code));
        }
        let known = known.api_keys.into_iter();
        client.versions = known
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect();
        Ok(client)
    }

    /// The newest version of a request that both sides speak.
    pub fn version(&self, api: ApiKey) -> Option<i16> {
        let (least, greatest) = self.versions.get(&api.code())?;
        let ours = api.versions();
        let version = *ours.end().min(greatest);
        (version >= *ours.start().max(least)).then_some(version)
    }

    /// Asks, and waits for the answer.
    ///
    /// # Errors
    /// Why there is none.
    pub fn ask<R: Request>(&mut self, request: &R) -> Result<R::Response, String> {
        let version = self
            .version(R::API)
            .ok_or_else(|| format!("does not serve {:?} to clients", R::API))?;
        self.ask_in(version, request)
    }

    fn ask_in<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, String> {
        self.correlation_id += 1;
        let frame = request_frame(
            version,
            self.correlation_id,
            Some("trialog".into()),
            request,
        )
        .map_err(|error| format!("cannot be sent the request: {error}"))?;
        self.stream
            .write_all(&frame.to_bytes())
            .map_err(|error| format!("dropped the connection: {error}"))?;
        let frame = self.next_frame()?;
        match decode_response::<R>(frame, version) {
            Ok((number, response)) if number == self.correlation_id => Ok(response),
            Ok(_) => Err("sent a response with the wrong correlation id".to_owned()),
            Err(error) => Err(format!("sent a response that cannot be decoded: {error}")),
        }
    }

    fn next_frame(&mut self) -> Result<Bytes, String> {
        let until = Instant::now() + self.patience;
        let mut piece = vec![0; 64 << 10];
        loop {
            let frame = self.frames.next_frame();
            // What a TLS listener answers reads as a length that no answer has.
            let stranger = |_| "does not speak Kafka's protocol, or only over TLS".to_owned();
            if let Some(frame) = frame.map_err(stranger)? {
                return Ok(frame);
            }
            let late = || format!("does not respond within {} s", self.patience.as_secs_f32());
            let left = until.saturating_duration_since(Instant::now());
            // A wait of nothing would be one for ever.
            if left.is_zero() {
                return Err(late());
            }
            let read = self
                .stream
                .set_read_timeout(Some(left))
                .and_then(|()| self.stream.read(&mut piece));
            match read {
                Ok(0) => {
                    return Err(
                        "closed the connection without a response; it may require TLS or authentication"
                            .to_owned(),
                    );
                }
                Ok(count) => self.frames.push(&piece[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(late()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(format!("dropped the connection: {error}")),
            }
        }
    }
}
