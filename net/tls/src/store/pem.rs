//! PEM text (RFC 7468). Line breaks are optional, because a properties file joins continued lines.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::PrivateKeyDer;

use super::{Entries, Purpose, StoreError, encryption, other};

const BEGIN: &str = "-----BEGIN ";

pub(super) fn is_pem(content: &[u8]) -> bool {
    String::from_utf8_lossy(content).contains(BEGIN)
}

pub(super) fn parse(content: &[u8], purpose: Purpose<'_>) -> Result<Entries, StoreError> {
    let text = String::from_utf8_lossy(content);
    let mut entries = Entries::default();
    for section in text.split(BEGIN).skip(1) {
        let (label, rest) = section.split_once("-----").ok_or(StoreError::Malformed)?;
        let (body, _) = rest.split_once("-----END ").ok_or(StoreError::Malformed)?;
        match purpose {
            Purpose::Trust if label.ends_with("CERTIFICATE") => {
                entries.trusted.push(decode(body)?.into())
            }
            Purpose::Keys { .. } if label.ends_with("CERTIFICATE") => {
                entries.chains.push(decode(body)?.into())
            }
            Purpose::Keys { key_password } if label.ends_with("PRIVATE KEY") => {
                entries.keys.push(key(label, body, key_password)?)
            }
            Purpose::Keys { .. } | Purpose::Trust => {}
        }
    }
    Ok(entries)
}

fn key(
    label: &str,
    body: &str,
    password: Option<&str>,
) -> Result<PrivateKeyDer<'static>, StoreError> {
    if body.contains("Proc-Type:") {
        return Err(other(
            "the private key has OpenSSL's traditional encryption. Convert it with `openssl pkcs8 -topk8`",
        ));
    }
    let der = decode(body)?;
    match (label, password) {
        ("ENCRYPTED PRIVATE KEY", _) => encryption::decrypt_key(&der, password.unwrap_or_default()),
        (_, Some(_)) => Err(other(
            "ssl.key.password is set, but the private key is not encrypted. Remove the property",
        )),
        ("RSA PRIVATE KEY", None) => Ok(PrivateKeyDer::Pkcs1(der.into())),
        ("EC PRIVATE KEY", None) => Ok(PrivateKeyDer::Sec1(der.into())),
        (_, None) => Ok(PrivateKeyDer::Pkcs8(der.into())),
    }
}

fn decode(body: &str) -> Result<Vec<u8>, StoreError> {
    let digits = String::from_iter(body.split_whitespace());
    STANDARD.decode(digits).map_err(|_| StoreError::Malformed)
}
