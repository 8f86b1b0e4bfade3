//! Finds the certificate of a private key, and orders its chain.

use std::sync::Arc;

use der::asn1::{BitStringRef, OctetStringRef};
use der::{AnyRef, Encode, Sequence};
use pkcs12::safe_bag::PrivateKeyInfo;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};

use super::{StoreError, other};
use crate::asn1::{self, Malformed};
use crate::certificate::{Certificate, PublicKey};

pub(super) fn certify(
    key: &PrivateKeyDer<'_>,
    certificates: &[CertificateDer<'static>],
) -> Result<CertifiedKey, StoreError> {
    let mut unused = Vec::new();
    for encoded in certificates {
        unused.push((Certificate::parse(encoded)?, encoded));
    }
    let matching = |(index, (certificate, _)): (usize, &(Certificate<'_>, _))| {
        Some((index, signing_key(key, certificate)?))
    };
    let Some((index, signer)) = unused.iter().enumerate().find_map(matching) else {
        return Err(other(match any_supported_type(key) {
            _ if certificates.is_empty() => "it has a private key, but no certificate",
            Ok(_) => "the private key does not belong to any of its certificates",
            Err(_) => {
                "the private key does not belong to its certificate, or is not RSA (2048 to 4096 bits), EC (P-256 or P-384) or Ed25519"
            }
        }));
    };
    // A store may have an old and a renewed certificate of one issuer. Both are sent, and the peer picks.
    let mut chain = vec![unused.remove(index)];
    let mut next = 0;
    while let Some((certificate, _)) = chain.get(next) {
        let issuer = certificate.issuer.content;
        for found in unused.extract_if(.., |(other, _)| other.subject.content == issuer) {
            if chain.iter().all(|(_, known)| *known != found.1) {
                chain.push(found);
            }
        }
        next += 1;
    }
    let chain = chain.into_iter().map(|(_, encoded)| encoded.clone());
    Ok(CertifiedKey::new(chain.collect(), signer))
}

/// `None` unless the key belongs to the certificate.
fn signing_key(
    key: &PrivateKeyDer<'_>,
    certificate: &Certificate<'_>,
) -> Option<Arc<dyn SigningKey>> {
    let completed = || any_supported_type(&with_public_key(key, certificate).ok()?).ok();
    let signer = any_supported_type(key).ok().or_else(completed)?;
    let belongs = *signer.public_key()? == *certificate.key_info.encoded;
    belongs.then_some(signer)
}

/// Java omits the public key from an EC private key (RFC 5915). `ring` requires it, and checks that the two agree.
fn with_public_key(
    key: &PrivateKeyDer<'_>,
    certificate: &Certificate<'_>,
) -> Result<PrivateKeyDer<'static>, Malformed> {
    let pkcs8: PrivateKeyInfo = asn1::decode_first(key.secret_der())?;
    let public = PublicKey::parse(certificate.key_info.content)?;
    let completed = EcPrivateKey {
        parameters: None,
        public_key: Some(BitStringRef::from_bytes(public.key)?),
        ..asn1::decode_first(pkcs8.private_key.as_bytes())?
    };
    Ok(PrivateKeyDer::Sec1(completed.to_der()?.into()))
}

#[derive(Sequence)]
struct EcPrivateKey<'a> {
    version: u8,
    private_key: OctetStringRef<'a>,
    #[asn1(context_specific = "0", optional = "true")]
    parameters: Option<AnyRef<'a>>,
    #[asn1(context_specific = "1", optional = "true")]
    public_key: Option<BitStringRef<'a>>,
}
