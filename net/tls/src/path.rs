//! Validates the path from a peer's certificate to a trusted authority (RFC 5280, section 6).
//!
//! webpki builds the path, and checks signatures, dates and constraints. It ignores key usages, so this module checks them as Java does.

use std::fmt;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::{CertificateError, OtherError};
use webpki::{
    EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, KeyUsage,
    RequiredEkuNotFoundContext,
};

use crate::certificate::{Certificate, DIGITAL_SIGNATURE, KEY_CERT_SIGN};

const ANY_EXTENDED_KEY_USAGE: KeyPurposeId<'static> = KeyPurposeId::new(&[0x55, 0x1d, 0x25, 0]);
const SERVER_AUTH: KeyPurposeId<'static> = KeyPurposeId::new(&[0x2b, 6, 1, 5, 5, 7, 3, 1]);
const CLIENT_AUTH: KeyPurposeId<'static> = KeyPurposeId::new(&[0x2b, 6, 1, 5, 5, 7, 3, 2]);

/// The side of the connection that presents a certificate.
#[derive(Clone, Copy)]
pub(crate) enum Role {
    Server,
    Client,
}

/// Why a certificate is rejected. It continues a sentence whose subject is the certificate.
#[derive(Debug)]
pub(crate) struct Rejection(String);

/// The caller has checked the dates of `leaf`.
pub(crate) fn validate(
    role: Role,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &[TrustAnchor<'_>],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    now: UnixTime,
) -> Result<(), CertificateError> {
    let (mut issuers, mut unfit) = (Vec::new(), false);
    for encoded in intermediates {
        match Certificate::parse(encoded) {
            Ok(issuer) if issuer.key_usage & KEY_CERT_SIGN != 0 => issuers.push(encoded.clone()),
            Ok(_) => unfit = true,
            Err(_) => {}
        }
    }
    let verified = EndEntityCert::try_from(leaf).and_then(|leaf| {
        leaf.verify_for_usage(algorithms, roots, &issuers, now, role, None, None)
            .map(drop)
    });
    match verified {
        Ok(()) => check_usage(role, leaf),
        Err(webpki::Error::UnknownIssuer) if unfit => Err(rejection(
            "has an issuer whose key usage lacks keyCertSign. Issue the authority's certificate with it",
        )),
        Err(error) => Err(explain(role, error)),
    }
}

/// Every supported key exchange authenticates a peer by its signature.
fn check_usage(role: Role, leaf: &CertificateDer<'_>) -> Result<(), CertificateError> {
    let leaf = Certificate::parse(leaf).map_err(|_| CertificateError::BadEncoding)?;
    if leaf.key_usage & DIGITAL_SIGNATURE == 0 {
        return Err(rejection(
            "has a key usage without digitalSignature. Issue it with that usage",
        ));
    }
    let netscape_type = match role {
        Role::Client => 0x80,
        Role::Server => 0x40,
    };
    if leaf.netscape_type & netscape_type == 0 {
        return Err(rejection(format!(
            "has an nsCertType that does not allow {role} authentication. Issue it without that extension"
        )));
    }
    Ok(())
}

fn explain(role: Role, error: webpki::Error) -> CertificateError {
    use webpki::Error as E;
    match error {
        E::CertExpired { .. } | E::CertNotValidYet { .. } | E::InvalidCertValidity => {
            CertificateError::Expired
        }
        E::UnknownIssuer => CertificateError::UnknownIssuer,
        E::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        E::BadDer | E::BadDerTime | E::TrailingData(_) => CertificateError::BadEncoding,
        E::UnsupportedSignatureAlgorithmContext(_)
        | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => rejection(
            "has an unsupported signature in its chain. Issue it with RSA and SHA-2, with P-256 or P-384 and SHA-256 or SHA-384, or with Ed25519",
        ),
        E::CaUsedAsEndEntity => rejection(
            "is marked as an authority. Add it to the trust store, or issue it with basicConstraints=CA:false",
        ),
        E::RequiredEkuNotFoundContext(_) => rejection(format!(
            "has an extended key usage in its chain that does not allow {role} authentication. Add {role}Auth to it"
        )),
        E::NameConstraintViolation => rejection(
            "violates a name constraint of its authority, or that authority has a directory-name constraint, which Trialog does not support",
        ),
        error => rejection(format!("is invalid: {error}")),
    }
}

fn rejection(reason: impl Into<String>) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Rejection(reason.into()))))
}

impl ExtendedKeyUsageValidator for Role {
    /// A certificate without the extension has no purposes, and allows every use.
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let (purpose, required) = match self {
            Role::Server => (SERVER_AUTH, KeyUsage::server_auth()),
            Role::Client => (CLIENT_AUTH, KeyUsage::client_auth()),
        };
        let purposes = purposes.collect::<Result<Vec<_>, _>>()?;
        if purposes.is_empty()
            || purposes.contains(&purpose)
            || purposes.contains(&ANY_EXTENDED_KEY_USAGE)
        {
            return Ok(());
        }
        let present = purposes.iter().map(KeyPurposeId::to_decoded_oid).collect();
        Err(webpki::Error::RequiredEkuNotFoundContext(
            RequiredEkuNotFoundContext { required, present },
        ))
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Server => "server",
            Role::Client => "client",
        })
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Rejection {}
