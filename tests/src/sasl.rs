//! SASL for tests: JAAS lines, a login on a raw connection, and an OAuth issuer.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use trialog_sasl::{Mechanism, Outcome, Secret, Step, jaas};

use crate::broker::Setup;
use crate::client::{Client, text};

/// The password of every user, and the secret of every OAuth client.
pub const PASSWORD: &str = "nobody-may-read-this";

/// The JAAS entry of a client.
pub fn jaas_line(mechanism: Mechanism, user: &str) -> String {
    let (module, options) = match mechanism {
        Mechanism::OAuthBearer => (mechanism.login_module(), ["clientId", "clientSecret"]),
        _ => (mechanism.login_module(), ["username", "password"]),
    };
    format!(
        "{module} required {}=\"{user}\" {}=\"{PASSWORD}\";",
        options[0], options[1]
    )
}

/// Enables all mechanisms on `listener` for the users `node`, `alice` and `bob`. The node itself logs in as `node`.
pub fn with_all_mechanisms(mut setup: Setup, listener: &str, issuer: &Issuer) -> Setup {
    const USERS: [&str; 3] = ["node", "alice", "bob"];
    for mechanism in Mechanism::ALL {
        let mut line = jaas_line(mechanism, "node");
        if mechanism == Mechanism::Plain {
            let users = USERS.map(|user| format!(" user_{user}=\"{PASSWORD}\""));
            line = line.replace(';', &(users.concat() + ";"));
        }
        let name = format!("listener.name.{listener}.{mechanism}.sasl.jaas.config");
        setup = setup.with(&name.to_ascii_lowercase(), &line);
    }
    setup
        .with(
            "sasl.enabled.mechanisms",
            &Mechanism::ALL.map(Mechanism::name).join(","),
        )
        .with("sasl.oauthbearer.jwks.endpoint.url", &issuer.url("jwks"))
        .with("sasl.oauthbearer.token.endpoint.url", &issuer.url("token"))
        .with("sasl.oauthbearer.expected.issuer", "issuer")
        .with("sasl.oauthbearer.expected.audience", "kafka")
}

/// Formats with both SCRAM credentials of each of `users`.
pub fn with_scram_users(mut setup: Setup, users: &[&str]) -> Setup {
    for user in users {
        for bits in [256, 512] {
            setup = setup.with_scram(&format!(
                "SCRAM-SHA-{bits}=[name={user},password={PASSWORD}]"
            ));
        }
    }
    setup
}

/// Logs in with a password or a bearer token, and returns the session's lifetime in milliseconds. An error has the server's message.
pub fn log_in(
    client: &mut Client,
    mechanism: Mechanism,
    user: &str,
    secret: &str,
) -> io::Result<i64> {
    let handshake = SaslHandshakeRequest::default().with_mechanism(text(mechanism.name()));
    assert_eq!(client.call(1, &handshake)?.error_code, 0);
    let mut lifetime_ms = 0;
    exchange(mechanism, user, secret, |token| {
        let response = client.call(
            2,
            &SaslAuthenticateRequest::default().with_auth_bytes(token),
        )?;
        lifetime_ms = response.session_lifetime_ms;
        match response.error_message.filter(|_| response.error_code != 0) {
            Some(message) => Err(io::Error::other(message.to_string())),
            None => Ok(response.auth_bytes),
        }
    })?;
    Ok(lifetime_ms)
}

/// Runs the client's side of a login. `send` returns the reply to a token.
pub fn exchange(
    mechanism: Mechanism,
    user: &str,
    secret: &str,
    mut send: impl FnMut(bytes::Bytes) -> io::Result<bytes::Bytes>,
) -> io::Result<()> {
    let entry = jaas::parse_line(&format!(
        "M required username='{user}' password='{secret}';"
    ));
    let token_file = |name: &str| {
        name.ends_with("token.endpoint.url")
            .then(|| "file:".to_owned())
    };
    let login = trialog_sasl::Client::new(mechanism, &token_file, &[entry.expect("a valid line")]);
    let (login, mut step) = (login.expect("a valid entry"), Step::default());
    loop {
        match login.step(&step, &[7; 24], |_| Ok(secret.to_owned())) {
            Outcome::Continue { token, state } => {
                (step.token, step.state) = (Secret(send(token.0)?), state)
            }
            Outcome::Done { .. } => return Ok(()),
            failed => return Err(io::Error::other(format!("{failed:?}"))),
        }
    }
}

/// An OAuth issuer on loopback: `/jwks`, and `/token` with the client credentials grant. It serves until the process ends.
#[derive(Clone)]
pub struct Issuer {
    port: u16,
    key: Arc<AtomicU8>,
    is_withdrawn: Arc<AtomicBool>,
    /// The number of requests that are still to fail.
    failures: Arc<AtomicU8>,
    ignores_next: Arc<AtomicBool>,
}

impl Issuer {
    /// Starts to serve.
    pub fn start() -> Issuer {
        let socket = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = socket.local_addr().expect("an address").port();
        let issuer = Issuer {
            port,
            key: Arc::default(),
            is_withdrawn: Arc::default(),
            failures: Arc::default(),
            ignores_next: Arc::default(),
        };
        let server = issuer.clone();
        std::thread::spawn(move || {
            for stream in socket.incoming().flatten() {
                // The client may have gone.
                let _ = server.serve(stream);
            }
        });
        issuer
    }

    /// The URL of `jwks` or `token`.
    pub fn url(&self, path: &str) -> String {
        let address = format!("127.0.0.1:{}", self.port);
        format!("http://{address}/{path}")
    }

    /// Serves on a second port with the certificate `node`, and returns the URL of the keys there.
    pub fn serve_https(&self) -> String {
        let socket = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = socket.local_addr().expect("an address");
        let properties =
            trialog_base::config::properties::read(&crate::tls::client_properties(Some("node")));
        let properties = properties.expect("valid properties");
        let listener = trialog_tls::Listener {
            name: "issuer",
            accepts: true,
            connects: false,
            uses_sasl: false,
            is_inter_broker: false,
        };
        let context =
            trialog_tls::Context::listener(listener, &|name| properties.get(name).cloned());
        let (issuer, context) = (self.clone(), context.expect("valid stores"));
        std::thread::spawn(move || {
            for stream in socket.incoming().flatten() {
                let session = context.accept().expect("a certificate");
                // The client may reject the certificate.
                let _ = trialog_tls::Stream::handshake(session, stream)
                    .and_then(|stream| issuer.serve(stream));
            }
        });
        format!("https://{address}/jwks")
    }

    /// Responds to the next `requests` with status 503.
    pub fn fail(&self, requests: u8) {
        self.failures.store(requests, Ordering::Relaxed);
    }

    /// Sends nothing on the next connection, until the client closes it.
    pub fn ignore_next_request(&self) {
        self.ignores_next.store(true, Ordering::Relaxed);
    }

    /// Replaces the signing key.
    pub fn rotate(&self) {
        self.key.fetch_add(1, Ordering::Relaxed);
    }

    /// Serves an empty key set, or the signing key again.
    pub fn withdraw(&self, is_withdrawn: bool) {
        self.is_withdrawn.store(is_withdrawn, Ordering::Relaxed);
    }

    /// A token that is valid for an hour, unless `change` alters its claims.
    pub fn token(&self, user: &str, change: impl FnOnce(&mut Value)) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.expect("a time after 1970").as_secs();
        let mut claims = json!({"sub": user, "iss": "issuer", "aud": "kafka", "scope": "all", "iat": now, "exp": now + 3600});
        change(&mut claims);
        let (id, key) = self.key();
        let parts = [json!({"alg": "EdDSA", "kid": id}), claims];
        let message = parts
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        format!(
            "{message}.{}",
            URL_SAFE_NO_PAD.encode(key.sign(message.as_bytes()))
        )
    }

    fn key(&self) -> (String, Ed25519KeyPair) {
        let number = self.key.load(Ordering::Relaxed);
        let mut seed = [number; 32];
        seed[..2].copy_from_slice(&self.port.to_be_bytes());
        let key = Ed25519KeyPair::from_seed_unchecked(&seed);
        (number.to_string(), key.expect("any seed is a key"))
    }

    fn serve(&self, mut stream: impl Read + Write) -> io::Result<()> {
        if self.ignores_next.swap(false, Ordering::Relaxed) {
            return io::copy(&mut stream, &mut io::sink()).map(drop);
        }
        let (mut reader, mut head) = (BufReader::new(&mut stream), String::new());
        while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head)? > 0 {}
        let header = |name: &str| {
            let mut headers = head.lines().filter_map(|line| line.split_once(": "));
            headers.find_map(|(key, value)| key.eq_ignore_ascii_case(name).then_some(value))
        };
        let length = header("content-length").and_then(|text| text.parse().ok());
        reader.read_exact(&mut vec![0; length.unwrap_or(0)])?;
        let credentials = header("authorization")
            .and_then(|value| STANDARD.decode(value.strip_prefix("Basic ")?).ok())
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .unwrap_or_default();
        let (id, key) = self.key();
        let x = URL_SAFE_NO_PAD.encode(key.public_key());
        let wants_keys = head.starts_with("GET /jwks ") || head.starts_with("GET /jwks?");
        let (status, body) = match credentials.split_once(':') {
            _ if self.failures.load(Ordering::Relaxed) > 0 => {
                self.failures.fetch_sub(1, Ordering::Relaxed);
                (503, json!({}))
            }
            _ if wants_keys && self.is_withdrawn.load(Ordering::Relaxed) => {
                (200, json!({"keys": []}))
            }
            _ if wants_keys => (
                200,
                json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": id, "x": x}]}),
            ),
            Some((user, PASSWORD)) => (
                200,
                json!({"access_token": self.token(user, |_| {}), "token_type": "Bearer"}),
            ),
            _ => (401, json!({"error": "invalid_client"})),
        };
        let body = body.to_string();
        let length = body.len();
        write!(
            stream,
            "HTTP/1.1 {status} Status\r\nContent-Type: application/json\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        )
    }
}
