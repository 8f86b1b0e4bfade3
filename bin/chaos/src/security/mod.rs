//! TLS and SASL in front of the simulated brokers. The history and the recordings get the plain
//! requests, and no credential.

mod certificates;
mod login;

use std::io::IoSlice;

use bytes::Bytes;
use trialog_terminal::exit::Failure;
use trialog_tls::{Context, Session};

use super::args::Args;
use login::{Login, Users};

/// The first bytes of a TLS handshake. As the length of a request they would mean 369 MB.
const TLS_HANDSHAKE: [u8; 2] = [22, 3];

/// The settings of all listeners.
pub struct Security {
    /// With the certificate of its authority, in PEM.
    tls: Option<(Context, String)>,
    users: Option<Users>,
}

/// The state of one connection.
pub struct Channel<'a> {
    tls: Option<Session>,
    /// `None` once the client has logged in, or if it need not.
    login: Option<Login<'a>>,
    has_received: bool,
}

/// The plain bytes that result from a client's bytes.
#[derive(Default)]
pub struct Traffic {
    pub to_broker: Vec<u8>,
    pub to_client: Vec<u8>,
}

impl Security {
    pub fn new(args: &Args) -> Result<Security, Failure> {
        let protocol = args.security_protocol.to_ascii_uppercase();
        let has_sasl = protocol.starts_with("SASL");
        if !has_sasl && !args.sasl_user.is_empty() {
            return Err(Failure::usage(
                "--sasl-user needs --security-protocol SASL_SSL or SASL_PLAINTEXT",
            ));
        }
        let tls = protocol
            .ends_with("SSL")
            .then(|| certificates::issue(&args.advertised_host()));
        Ok(Security {
            tls: tls.transpose().map_err(|why| {
                Failure::config(format_args!("cannot create a certificate: {why}"))
            })?,
            users: has_sasl
                .then(|| Users::parse(&args.sasl_user))
                .transpose()
                .map_err(Failure::usage)?,
        })
    }

    /// The certificate that clients must trust, in PEM.
    pub fn authority(&self) -> Option<&str> {
        self.tls.as_ref().map(|(_, pem)| pem.as_str())
    }

    pub fn accept(&self) -> Result<Channel<'_>, Failure> {
        let tls = self.tls.as_ref().map(|(context, _)| context.accept());
        Ok(Channel {
            tls: tls.transpose().map_err(Failure::failed)?,
            login: self.users.as_ref().map(Login::new),
            has_received: false,
        })
    }
}

impl Channel<'_> {
    /// Afterwards, [`Channel::encode`] the bytes for the client even if there are none, or if this
    /// has failed: TLS has messages of its own. A failure ends the connection.
    pub fn receive(&mut self, bytes: Vec<u8>, traffic: &mut Traffic) -> Result<(), String> {
        let is_first = !std::mem::replace(&mut self.has_received, true);
        let plain = match &mut self.tls {
            Some(session) => {
                decrypt(session, &bytes).map_err(|why| format!("TLS failed: {why}"))?
            }
            None if is_first && bytes.starts_with(&TLS_HANDSHAKE) => {
                return Err("it uses TLS; see --security-protocol".to_owned());
            }
            None => bytes,
        };
        match &mut self.login {
            Some(login) => login.receive(&plain, traffic)?,
            None => traffic.to_broker = plain,
        }
        self.login.take_if(|login| login.is_complete());
        Ok(())
    }

    /// The bytes for the socket.
    pub fn encode(&mut self, plain: Bytes) -> Bytes {
        let Some(session) = &mut self.tls else {
            return plain;
        };
        let mut encrypted = Vec::new();
        // A session that has failed takes no more bytes, but still has its alert to send.
        let _ = session.send(&[IoSlice::new(&plain)]);
        session.flush(&mut encrypted).expect("it writes to memory");
        encrypted.into()
    }
}

fn decrypt(session: &mut Session, mut bytes: &[u8]) -> Result<Vec<u8>, trialog_tls::Failure> {
    let mut plain = Vec::new();
    loop {
        session.receive(&mut bytes)?;
        let Some(chunk @ [_, ..]) = session.plaintext() else {
            return Ok(plain);
        };
        plain.extend_from_slice(chunk);
        let len = chunk.len();
        session.consume(len);
    }
}
