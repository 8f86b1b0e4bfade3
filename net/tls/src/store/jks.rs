//! Java's JKS format: a list of entries, followed by a SHA-1 digest over the password and the entries.
//!
//! The format masks keys with a chain of SHA-1 digests, which no maintained cryptography crate offers. This module only undoes that mask
//! for a local file; it protects nothing.

use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha1::{Digest, Sha1};

use super::{Entries, Purpose, StoreError, utf16};
use crate::asn1::{self, Malformed};

const VERSION: u32 = 2;
const PRIVATE_KEY_ENTRY: u32 = 1;
const TRUSTED_CERTIFICATE_ENTRY: u32 = 2;
const DIGEST_BYTES: usize = 20;
/// The format's constant between the password and the entries.
const DIGEST_SEPARATOR: &[u8] = b"Mighty Aphrodite";

/// As in Java, the digest is checked only if there is a password.
pub(super) fn parse(
    content: &[u8],
    password: Option<&str>,
    purpose: Purpose<'_>,
) -> Result<Entries, StoreError> {
    let (body, digest) = content
        .split_last_chunk::<DIGEST_BYTES>()
        .ok_or(Malformed)?;
    if password.is_some_and(|password| sha1(&[&utf16(password), DIGEST_SEPARATOR, body]) != *digest)
    {
        return Err(StoreError::WrongPassword);
    }
    let mut input = Input(body);
    let _magic = input.int()?;
    if input.int()? != VERSION {
        return Err(StoreError::Malformed);
    }
    let mut entries = Entries::default();
    for _ in 0..input.int()? {
        let kind = input.int()?;
        let _alias = input.text()?;
        let _created = input.take(8)?;
        match kind {
            TRUSTED_CERTIFICATE_ENTRY => entries.trusted.push(input.certificate()?),
            PRIVATE_KEY_ENTRY => {
                let protected = input.bytes()?;
                if let Purpose::Keys { key_password } = purpose {
                    entries.keys.push(recover_key(
                        protected,
                        key_password.or(password).unwrap_or_default(),
                    )?);
                }
                for index in 0..input.int()? {
                    let certificate = input.certificate()?;
                    entries
                        .trusted
                        .extend((index == 0).then(|| certificate.clone()));
                    entries.chains.push(certificate);
                }
            }
            _ => return Err(StoreError::Malformed),
        }
    }
    Ok(entries)
}

/// A protected key is a salt, the key masked with a chain of digests, and a checksum.
fn recover_key(protected: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    let info: EncryptedPrivateKeyInfo = asn1::decode_first(protected)?;
    let (salt, rest) = info
        .encrypted_data
        .as_bytes()
        .split_first_chunk::<DIGEST_BYTES>()
        .ok_or(Malformed)?;
    let (masked, checksum) = rest.split_last_chunk::<DIGEST_BYTES>().ok_or(Malformed)?;
    let password = utf16(password);
    let digests = std::iter::successors(Some(*salt), |previous| Some(sha1(&[&password, previous])));
    let mask = digests.skip(1).flatten();
    let key = Vec::from_iter(masked.iter().zip(mask).map(|(byte, mask)| byte ^ mask));
    if sha1(&[&password, &key]) != *checksum {
        return Err(StoreError::WrongKeyPassword);
    }
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

fn sha1(parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
    Sha1::digest(parts.concat()).into()
}

/// The unread part of a file, in the encoding of Java's `DataOutput`.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..len).ok_or(Malformed)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        self.take(N)?.try_into().map_err(|_| Malformed)
    }

    fn int(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_be_bytes)
    }

    fn text(&mut self) -> Result<&'a [u8], Malformed> {
        let len = u16::from_be_bytes(self.array()?);
        self.take(len.into())
    }

    fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let len = self.int()?;
        self.take(len as usize)
    }

    fn certificate(&mut self) -> Result<CertificateDer<'static>, Malformed> {
        let _type = self.text()?;
        Ok(self.bytes()?.to_vec().into())
    }
}
