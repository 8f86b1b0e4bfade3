//! Loads key stores and trust stores in the formats PEM, PKCS12 and JKS.

mod encryption;
mod jks;
mod key;
mod pem;
mod pkcs12;

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::asn1::Malformed;
use crate::certificate::Certificate;
use crate::settings::{ConfigError, Source};

/// A larger file is not a store.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Why the content of a store cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoreError {
    Malformed,
    WrongPassword,
    WrongKeyPassword,
    Other(String),
}

impl From<Malformed> for StoreError {
    fn from(_: Malformed) -> StoreError {
        StoreError::Malformed
    }
}

impl From<der::Error> for StoreError {
    fn from(_: der::Error) -> StoreError {
        StoreError::Malformed
    }
}

fn other(reason: impl fmt::Display) -> StoreError {
    StoreError::Other(reason.to_string())
}

/// The kind of entry that the caller needs from a store.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    Keys { key_password: Option<&'a str> },
    Trust,
}

/// The entries of a store.
#[derive(Default)]
struct Entries {
    /// Empty for [`Purpose::Trust`].
    keys: Vec<PrivateKeyDer<'static>>,
    /// The certificates of the keys and of their issuers, in any order.
    chains: Vec<CertificateDer<'static>>,
    /// As in Java, these include the certificate of each key, but not its issuers.
    trusted: Vec<CertificateDer<'static>>,
}

/// A store and its property prefix, `ssl.keystore` or `ssl.truststore`.
#[derive(Clone, Copy)]
pub(crate) struct Store<'a>(pub &'static str, pub &'a Source);

impl Store<'_> {
    pub fn read(self) -> Result<Vec<u8>, ConfigError> {
        let path = match self.1 {
            Source::Inline(text) => return Ok(text.clone().into_bytes()),
            Source::PemFile(path) | Source::BinaryFile { path, .. } => path,
        };
        let mut content = Vec::new();
        let read = File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content));
        match read {
            Ok(len) if len as u64 > FILE_BYTES_MAX => {
                Err(self.error(other("the file is larger than 16 MiB")))
            }
            Ok(_) => Ok(content),
            Err(error) => Err(self.error(other(format_args!("cannot read the file: {error}")))),
        }
    }

    /// The usable keys in `content` with their chains, of which there is at least one, and why each other key is unusable.
    pub fn keys(
        self,
        content: &[u8],
        key_password: Option<&str>,
    ) -> Result<(Vec<Arc<CertifiedKey>>, Vec<ConfigError>), ConfigError> {
        let entries = self.entries(content, Purpose::Keys { key_password })?;
        if entries.keys.is_empty() {
            return Err(self.error(other("it has no private key")));
        }
        let (mut keys, mut skipped) = (Vec::new(), Vec::new());
        for key in &entries.keys {
            match key::certify(key, &entries.chains) {
                Ok(key) => keys.push(Arc::new(key)),
                Err(error) => skipped.push(self.error(error)),
            }
        }
        if keys.is_empty() {
            return Err(skipped.remove(0));
        }
        let skipped = skipped
            .iter()
            .map(|error| ConfigError(format!("skipped a key in {error}")));
        Ok((keys, skipped.collect()))
    }

    /// The trusted certificates in `content`. There is at least one.
    pub fn trusted(self, content: &[u8]) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
        let trusted = self.entries(content, Purpose::Trust)?.trusted;
        if trusted.is_empty() {
            return Err(self.error(other("it has no certificate")));
        }
        if trusted
            .iter()
            .any(|certificate| Certificate::parse(certificate).is_err())
        {
            return Err(self.error(StoreError::Malformed));
        }
        Ok(trusted)
    }

    fn entries(self, content: &[u8], purpose: Purpose<'_>) -> Result<Entries, ConfigError> {
        let entries = match self.1 {
            Source::Inline(_) | Source::PemFile(_) => pem::parse(content, purpose),
            Source::BinaryFile { password, .. } => match content {
                [0xfe, 0xed, 0xfe, 0xed, ..] => jks::parse(content, password.as_deref(), purpose),
                [0x30, 0x80, ..] => Err(other(
                    "it is a PKCS12 store in BER encoding. Rewrite it with `keytool -importkeystore`",
                )),
                [0x30, ..] => pkcs12::parse(content, password.as_deref(), purpose),
                _ if pem::is_pem(content) => Err(other(format_args!(
                    "it is a PEM file. Set {}.type=PEM",
                    self.0
                ))),
                _ => Err(other("it is neither a JKS nor a PKCS12 store")),
            },
        };
        entries.map_err(|error| self.error(error))
    }

    fn error(self, error: StoreError) -> ConfigError {
        let store = self.0;
        let reason = match error {
            StoreError::Malformed => {
                "its content is corrupt, truncated or of another format".to_owned()
            }
            StoreError::WrongPassword => {
                format!("{store}.password is wrong or missing, or the file is corrupt")
            }
            StoreError::WrongKeyPassword => {
                "cannot decrypt the private key: ssl.key.password is wrong or missing".to_owned()
            }
            StoreError::Other(reason) => reason,
        };
        ConfigError(match self.1 {
            Source::Inline(_) => format!("the PEM text in {store}.*: {reason}"),
            Source::PemFile(path) | Source::BinaryFile { path, .. } => {
                format!("{store}.location={}: {reason}", path.display())
            }
        })
    }
}

/// The encoding of passwords in JKS and PKCS12.
fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}
