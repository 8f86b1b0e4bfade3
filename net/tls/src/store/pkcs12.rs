//! PKCS12 stores (RFC 7292) with password privacy and integrity, as `keytool` and `openssl` write them.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Entries, Purpose, StoreError, encryption};
use crate::der::{self, Malformed, OCTET_STRING, Reader, SEQUENCE, SET};

const VERSION: u32 = 3;
const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const SHROUDED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
/// The attribute of a certificate that belongs to a key.
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
/// The attribute of a certificate that `keytool` imported as trusted.
const TRUSTED_KEY_USAGE: &str = "2.16.840.1.113894.746875.1.1";
const ENCRYPTED_CONTENT: u8 = 0x80;

/// As in Java, the MAC is checked only if there is a password.
pub(super) fn parse(
    content: &[u8],
    password: Option<&str>,
    purpose: Purpose<'_>,
) -> Result<Entries, StoreError> {
    let mut pfx = Reader(content).sequence()?;
    let version = pfx.unsigned()?;
    let (kind, mut safe) = content_info(&mut pfx)?;
    if version != VERSION || kind != DATA {
        return Err(StoreError::Malformed);
    }
    let safe = safe.content(OCTET_STRING)?;
    if let (Some(mac), Some(password)) = (pfx.optional(SEQUENCE)?, password) {
        encryption::verify_mac(Reader(mac.content), safe, password)?;
    }
    let mut bags = Bags {
        password: password.unwrap_or_default(),
        purpose,
        entries: Entries::default(),
        has_key: false,
    };
    let mut parts = Reader(safe).sequence()?;
    while !parts.is_empty() {
        let (kind, mut part) = content_info(&mut parts)?;
        match kind.as_str() {
            DATA => bags.read(part.content(OCTET_STRING)?)?,
            ENCRYPTED_DATA => bags.read(&decrypt(part, bags.password)?)?,
            _ => return Err(StoreError::Malformed),
        }
    }
    // `openssl pkcs12 -nokeys` marks no certificate as trusted, but such a file has no other use.
    if !bags.has_key && bags.entries.trusted.is_empty() {
        bags.entries.trusted = bags.entries.chains.clone();
    }
    Ok(bags.entries)
}

/// A type, and the content that it describes.
fn content_info<'a>(parent: &mut Reader<'a>) -> Result<(String, Reader<'a>), Malformed> {
    let mut info = parent.sequence()?;
    Ok((info.oid()?, info.nested(der::explicit(0))?))
}

fn decrypt(mut part: Reader<'_>, password: &str) -> Result<Vec<u8>, StoreError> {
    let mut data = part.sequence()?;
    let _version = data.unsigned()?;
    let mut info = data.sequence()?;
    let _kind = info.oid()?;
    encryption::decrypt(info.sequence()?, info.content(ENCRYPTED_CONTENT)?, password)?
        .ok_or(StoreError::WrongPassword)
}

struct Bags<'a> {
    password: &'a str,
    purpose: Purpose<'a>,
    entries: Entries,
    has_key: bool,
}

impl Bags<'_> {
    fn read(&mut self, contents: &[u8]) -> Result<(), StoreError> {
        let mut bags = Reader(contents).sequence()?;
        while !bags.is_empty() {
            let mut bag = bags.sequence()?;
            let (kind, value) = (bag.oid()?, bag.content(der::explicit(0))?);
            self.has_key |= kind == KEY_BAG || kind == SHROUDED_KEY_BAG;
            match (kind.as_str(), self.purpose) {
                (KEY_BAG, Purpose::Keys { .. }) => self
                    .entries
                    .keys
                    .push(PrivateKeyDer::Pkcs8(value.to_vec().into())),
                (SHROUDED_KEY_BAG, Purpose::Keys { key_password }) => {
                    self.entries.keys.push(encryption::decrypt_key(
                        value,
                        key_password.unwrap_or(self.password),
                    )?);
                }
                (CERTIFICATE_BAG, _) => {
                    let (_, mut certificate) = content_info(&mut Reader(value))?;
                    let certificate =
                        CertificateDer::from(certificate.content(OCTET_STRING)?.to_vec());
                    self.entries
                        .trusted
                        .extend(is_trusted(bag)?.then(|| certificate.clone()));
                    self.entries.chains.push(certificate);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Reads the attributes at the end of a bag.
fn is_trusted(mut bag: Reader<'_>) -> Result<bool, Malformed> {
    let mut attributes = Reader(bag.optional(SET)?.map_or(&[], |set| set.content));
    while !attributes.is_empty() {
        if [LOCAL_KEY_ID, TRUSTED_KEY_USAGE].contains(&attributes.sequence()?.oid()?.as_str()) {
            return Ok(true);
        }
    }
    Ok(false)
}
