//! The SASL exchange at the start of a connection (KIP-43, KIP-152).
//!
//! Without users, any PLAIN password and any bearer token is accepted, so that a test needs no
//! secret. SCRAM cannot work that way: the server must prove that it knows the password.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use trialog_sasl::jaas::Entry;
use trialog_sasl::jwt::KeySet;
use trialog_sasl::scram::{self, Credential, Hash};
use trialog_sasl::{Entropy, Lookup, Mechanism, Outcome, Secret, Server, Step};
use trialog_wire::wire::{self, ApiKey, ErrorCode, FrameDecoder, Message, Reader, RequestHeader};

use super::Traffic;

/// Kafka's default of `sasl.server.max.receive.size`.
const FRAME_BYTES_MAX: u32 = 512 << 10;

pub struct Users {
    /// The offered mechanisms. One without a server accepts every client.
    servers: BTreeMap<Mechanism, Option<Server>>,
    credentials: BTreeMap<(Mechanism, String), Credential>,
}

pub struct Login<'a> {
    users: &'a Users,
    frames: FrameDecoder,
    stage: Stage,
    /// The mechanism's state between two tokens.
    state: Secret,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Handshake,
    /// After a handshake of version 0, tokens have no request around them.
    BareTokens(Mechanism),
    Requests(Mechanism),
    Authenticated,
}

impl Users {
    /// Each entry is `NAME:PASSWORD`.
    pub fn parse(entries: &[String]) -> Result<Users, String> {
        let mut credentials = BTreeMap::new();
        if entries.is_empty() {
            let servers = [(Mechanism::Plain, None), (Mechanism::OAuthBearer, None)].into();
            return Ok(Users {
                servers,
                credentials,
            });
        }
        let salt: Entropy = rand::random();
        let iterations = *scram::ITERATIONS.start();
        let mut options = BTreeMap::new();
        for entry in entries {
            let parts = entry
                .split_once(':')
                .filter(|(name, password)| !name.is_empty() && !password.is_empty());
            let (name, password) = parts.ok_or("--sasl-user: expected NAME:PASSWORD")?;
            options.insert(format!("user_{name}"), password.to_owned());
            for hash in [Hash::Sha256, Hash::Sha512] {
                let salted = hash.salted_password(password.as_bytes(), &salt, iterations);
                credentials.insert(
                    (Mechanism::Scram(hash), name.to_owned()),
                    hash.credential(&salted.0, &salt, iterations),
                );
            }
        }
        let jaas = [Entry {
            module: Mechanism::Plain.login_module().to_owned(),
            options,
        }];
        let mut servers = BTreeMap::new();
        for mechanism in [
            Mechanism::Plain,
            Mechanism::Scram(Hash::Sha256),
            Mechanism::Scram(Hash::Sha512),
        ] {
            servers.insert(
                mechanism,
                Some(Server::new(mechanism, &|_| None, &jaas, &salt)?),
            );
        }
        Ok(Users {
            servers,
            credentials,
        })
    }
}

impl<'a> Login<'a> {
    pub fn new(users: &'a Users) -> Login<'a> {
        Login {
            users,
            frames: FrameDecoder::new(FRAME_BYTES_MAX),
            stage: Stage::Handshake,
            state: Secret::default(),
        }
    }

    /// Whether all later bytes are for the broker.
    pub fn is_complete(&self) -> bool {
        self.stage == Stage::Authenticated && self.frames.buffered() == 0
    }

    pub fn receive(&mut self, bytes: &[u8], traffic: &mut Traffic) -> Result<(), String> {
        self.frames.push(bytes);
        while let Some(frame) = self.frames.next_frame().map_err(malformed)? {
            match self.stage {
                Stage::Authenticated => put_frame(&mut traffic.to_broker, &frame),
                Stage::BareTokens(mechanism) => {
                    put_frame(&mut traffic.to_client, &self.step(mechanism, frame)?)
                }
                Stage::Handshake | Stage::Requests(_) => self.on_request(&frame, traffic)?,
            }
        }
        Ok(())
    }

    fn on_request(&mut self, frame: &Bytes, traffic: &mut Traffic) -> Result<(), String> {
        let mut body = Reader::new(frame.clone());
        let header = RequestHeader::decode(&mut body).map_err(malformed)?;
        match (header.api, self.stage) {
            (ApiKey::ApiVersions, _) => {
                put_frame(&mut traffic.to_broker, frame);
                Ok(())
            }
            (ApiKey::SaslHandshake, Stage::Handshake) => {
                let request = wire::SaslHandshakeRequest::decode(&mut body, header.version)
                    .map_err(malformed)?;
                let result = self.select(&request.mechanism, header.version);
                let response = wire::SaslHandshakeResponse {
                    error_code: if result.is_ok() {
                        ErrorCode::NONE
                    } else {
                        ErrorCode::UNSUPPORTED_SASL_MECHANISM
                    },
                    mechanisms: self
                        .users
                        .servers
                        .keys()
                        .map(|mechanism| mechanism.name().into())
                        .collect(),
                    ..Default::default()
                };
                respond(&header, &response, traffic).and(result)
            }
            (ApiKey::SaslAuthenticate, Stage::Requests(mechanism)) => {
                let request = wire::SaslAuthenticateRequest::decode(&mut body, header.version)
                    .map_err(malformed)?;
                let result = self.step(mechanism, request.auth_bytes);
                let response = wire::SaslAuthenticateResponse {
                    error_code: if result.is_ok() {
                        ErrorCode::NONE
                    } else {
                        ErrorCode::SASL_AUTHENTICATION_FAILED
                    },
                    error_message: result.clone().err().map(Into::into),
                    auth_bytes: result.clone().unwrap_or_default(),
                    ..Default::default()
                };
                respond(&header, &response, traffic).and(result.map(drop))
            }
            _ => Err("it did not log in with SASL; see --security-protocol".to_owned()),
        }
    }

    fn select(&mut self, name: &str, version: i16) -> Result<(), String> {
        self.stage = match Mechanism::parse(name)? {
            mechanism if self.users.servers.contains_key(&mechanism) => match version {
                0 => Stage::BareTokens(mechanism),
                _ => Stage::Requests(mechanism),
            },
            Mechanism::OAuthBearer => {
                return Err("OAUTHBEARER works only without --sasl-user".to_owned());
            }
            mechanism => return Err(format!("{mechanism} needs --sasl-user")),
        };
        Ok(())
    }

    /// The server's next token.
    fn step(&mut self, mechanism: Mechanism, token: Bytes) -> Result<Bytes, String> {
        let Some(server) = &self.users.servers[&mechanism] else {
            self.stage = Stage::Authenticated;
            return Ok(Bytes::new());
        };
        let mut step = Step {
            token: Secret(token),
            state: self.state.clone(),
            lookup: Lookup::Pending,
        };
        loop {
            match server.step(&step, 0, &rand::random(), |_| Arc::<KeySet>::default()) {
                Outcome::NeedCredential { user } => {
                    step.lookup =
                        Lookup::Stored(self.users.credentials.get(&(mechanism, user)).cloned())
                }
                Outcome::Continue { token, state } => {
                    self.state = state;
                    return Ok(token.0);
                }
                Outcome::Done { token, .. } => {
                    self.stage = Stage::Authenticated;
                    return Ok(token.0);
                }
                Outcome::Failed { message, .. } => {
                    return Err(format!("{message}; see --sasl-user"));
                }
            }
        }
    }
}

fn respond(
    header: &RequestHeader,
    response: &impl Message,
    traffic: &mut Traffic,
) -> Result<(), String> {
    let frame = wire::response_frame(header.api, header.version, header.correlation_id, response)
        .map_err(malformed)?;
    traffic.to_client.extend_from_slice(&frame.to_bytes());
    Ok(())
}

fn put_frame(output: &mut Vec<u8>, frame: &[u8]) {
    output.extend_from_slice(&(frame.len() as u32).to_be_bytes());
    output.extend_from_slice(frame);
}

fn malformed<E>(_: E) -> String {
    "it sent a malformed request before its login".to_owned()
}
