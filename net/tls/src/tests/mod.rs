//! Tests with the certificates in `fixtures`, over in-memory connections.

mod fuzz;
mod handshakes;
mod principals;
mod reloading;
mod stores;

use std::io::IoSlice;

use crate::{ConfigError, Context, Failure, Listener, Session};

const FIXTURES: &str = "fixtures/";
const TRUST: &str = "ssl.truststore.type=PEM;ssl.truststore.location=@ca.pem";

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(format!("{FIXTURES}{name}")).unwrap()
}

/// A PEM key store, and trust in the test authority.
fn pem(name: &str) -> String {
    format!("{TRUST};ssl.keystore.type=PEM;ssl.keystore.location=@{name}.pem")
}

/// An inline key store with the content of `files`.
fn inline(files: &[&str]) -> String {
    let text = String::from_utf8(files.iter().flat_map(|name| fixture(name)).collect()).unwrap();
    let (key, chain) = text.split_at(text.find("-----BEGIN CERT").unwrap());
    format!("ssl.keystore.type=PEM;ssl.keystore.key={key};ssl.keystore.certificate.chain={chain}")
}

/// Properties are separated by `;`, the last value wins, and `@` stands for the directory of the fixtures.
fn lookup(properties: &str) -> impl Fn(&str) -> Option<String> {
    move |name| {
        let mut values = properties
            .rsplit(';')
            .filter_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        values.next().map(|value| value.replace('@', FIXTURES))
    }
}

fn listener() -> Listener<'static> {
    Listener {
        name: "SECURE",
        accepts: true,
        ..Listener::default()
    }
}

fn try_server(properties: &str) -> Result<Context, ConfigError> {
    Context::listener(listener(), &lookup(properties))
}

fn server(properties: &str) -> Context {
    try_server(properties).unwrap()
}

fn client(properties: &str) -> Context {
    Context::client(&lookup(properties)).unwrap()
}

fn transfer(from: &mut Session, to: &mut Session) -> Result<(), Failure> {
    let mut ciphertext = Vec::new();
    from.flush(&mut ciphertext).unwrap();
    to.receive(&mut &ciphertext[..])
}

/// Returns the client's principal, or the failures of the server and the client.
fn connect(server: &Context, client: &Context, host: &str) -> Result<Option<String>, [Failure; 2]> {
    let (mut server, mut client) = (server.accept().unwrap(), client.connect(host).unwrap());
    for _ in 0..3 {
        if let Err(failure) = transfer(&mut client, &mut server) {
            return Err([failure, transfer(&mut server, &mut client).unwrap_err()]);
        }
        if let Err(failure) = transfer(&mut server, &mut client) {
            return Err([transfer(&mut client, &mut server).unwrap_err(), failure]);
        }
    }
    client
        .send(&[IoSlice::new(b"pi"), IoSlice::new(b"ng")])
        .unwrap();
    transfer(&mut client, &mut server).unwrap();
    assert_eq!(server.plaintext(), Some(&b"ping"[..]));
    Ok(server.principal())
}

#[track_caller]
fn assert_says(message: impl ToString, part: &str) {
    let message = message.to_string();
    assert!(message.contains(part), "{part:?} is not in: {message}");
    assert!(!message.contains("-secret"), "a password is in: {message}");
}
