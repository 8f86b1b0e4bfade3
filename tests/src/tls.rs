//! Test certificates, and the properties that use them. `net/tls/fixtures/regenerate` says how each was made.
//!
//! The authority `ca` has issued `node` (CN=node,O=Trialog, for localhost and 127.0.0.1), `alice` (CN=alice,O=Trialog) and `expired`.
//! Another authority has issued `foreign`.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use trialog_tls::{Context, Stream};

use crate::broker::{Setup, root};

/// The password of the JKS and PKCS12 stores.
pub const STORE_PASSWORD: &str = "store-secret";

/// The path of a file such as `ca.pem`, or `alice.pem`, which has the key and the certificate.
pub fn fixture(file: &str) -> String {
    root()
        .join("net/tls/fixtures")
        .join(file)
        .display()
        .to_string()
}

/// Gives a node the certificate `node` in a PKCS12 store, and trust in `ca` in a JKS store.
pub fn with_stores(setup: Setup) -> Setup {
    setup
        .with("ssl.keystore.location", &fixture("node.p12"))
        .with("ssl.keystore.password", STORE_PASSWORD)
        .with("ssl.truststore.location", &fixture("ca.jks"))
        .with("ssl.truststore.password", STORE_PASSWORD)
}

/// The `ssl.*` lines for a Java client or `--command-config`: trust in `ca`, and optionally a certificate such as `alice`.
pub fn client_properties(certificate: Option<&str>) -> String {
    let store = |kind, name| {
        format!(
            "ssl.{kind}.type=PEM\nssl.{kind}.location={}.pem\n",
            fixture(name)
        )
    };
    store("truststore", "ca")
        + &certificate
            .map(|name| store("keystore", name))
            .unwrap_or_default()
}

/// The same settings for [`Socket::connect`] and `Client::connect_tls`.
pub fn context(certificate: Option<&str>) -> Context {
    let properties = trialog_base::config::properties::read(&client_properties(certificate))
        .expect("valid properties");
    Context::client(&|name| properties.get(name).cloned()).expect("valid stores")
}

/// A blocking connection, with or without TLS.
pub enum Socket {
    /// Without.
    Plaintext(TcpStream),
    /// With.
    Tls(Box<Stream<TcpStream>>),
}

impl Socket {
    /// Connects to `IP:PORT`. Every read waits up to 30 seconds.
    pub fn connect(address: &str, tls: Option<&Context>) -> io::Result<Socket> {
        let address = address.parse().map_err(io::Error::other)?;
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        let Some(context) = tls else {
            return Ok(Socket::Plaintext(stream));
        };
        let session = context.connect(&address.ip().to_string())?;
        Ok(Socket::Tls(Box::new(Stream::handshake(session, stream)?)))
    }

    /// The TCP connection.
    pub fn tcp(&mut self) -> &mut TcpStream {
        match self {
            Socket::Plaintext(stream) => stream,
            Socket::Tls(stream) => stream.socket(),
        }
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Plaintext(stream) => stream.read(buffer),
            Socket::Tls(stream) => stream.read(buffer),
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Plaintext(stream) => stream.write(bytes),
            Socket::Tls(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
