//! Explains why a TLS connection failed, and what to do about it.

use std::{fmt, io};

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

use crate::certificate::date;
use crate::path::Rejection;
use crate::verifier::REJECTED;

/// The cause of a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The peer does not use TLS.
    Plaintext,
    /// A certificate of either side has expired or is not valid yet.
    Expired,
    /// A certificate of either side is missing, untrusted or for another host.
    Untrusted,
    /// No common protocol or cipher suite, or a corrupt record.
    Protocol,
}

/// A failed handshake or record. The message has no final period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The cause.
    pub kind: FailureKind,
    message: String,
}

impl Failure {
    /// The TLS failure behind an I/O error, if there is one.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<&Failure> {
        error.get_ref()?.downcast_ref()
    }

    /// Explains a client's error, if it is from rustls. Only the thread that ran the handshake can
    /// name a rejected certificate.
    #[must_use]
    pub fn of_rustls(error: &(dyn std::error::Error + 'static)) -> Option<Failure> {
        Some(match error.downcast_ref()? {
            Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
                Failure::new(FailureKind::Plaintext, PLAINTEXT_RESPONSE)
            }
            error => Failure::explain(error, REJECTED.take().as_deref()),
        })
    }

    pub(crate) fn new(kind: FailureKind, message: impl Into<String>) -> Failure {
        let message = message.into();
        Failure { kind, message }
    }

    /// `rejected` describes the peer's certificate.
    pub(crate) fn explain(error: &Error, rejected: Option<&str>) -> Failure {
        use FailureKind::{Protocol, Untrusted};
        match error {
            Error::InvalidCertificate(error) => {
                let (kind, reason) = explain_certificate(error);
                let name = rejected.map(|name| format!(" {name}")).unwrap_or_default();
                Failure::new(kind, format!("the peer's certificate{name} {reason}"))
            }
            Error::NoCertificatesPresented => Failure::new(
                Untrusted,
                "the peer sent no certificate, and ssl.client.auth is required. Give it a key store with a certificate from a trusted authority",
            ),
            Error::AlertReceived(alert) => explain_alert(*alert),
            Error::PeerIncompatible(reason) => Failure::new(
                Protocol,
                format!(
                    "the peer has no protocol or cipher suite in common with this side ({reason:?}). {COMPARE_PROTOCOLS}"
                ),
            ),
            error => Failure::new(Protocol, format!("TLS error: {error}")),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, failure)
    }
}

pub(crate) const PLAINTEXT_RESPONSE: &str =
    "the peer responded without TLS. Check the port and security.protocol";
const COMPARE_PROTOCOLS: &str = "Compare ssl.enabled.protocols and ssl.cipher.suites on both sides";

/// Continues a sentence whose subject is a certificate.
pub(crate) fn explain_certificate(error: &CertificateError) -> (FailureKind, String) {
    use CertificateError as E;
    use FailureKind::{Expired, Untrusted};
    match error {
        E::ExpiredContext { not_after, .. } => (Expired, format!("expired at {}. Renew it", date(*not_after))),
        E::NotValidYetContext { not_before, .. } => (Expired, format!("is not valid before {}. Check the clocks", date(*not_before))),
        E::Expired | E::NotValidYet => (Expired, "has an issuer whose own certificate is not valid now. Renew it".to_owned()),
        E::UnknownIssuer | E::BadSignature => (
            Untrusted,
            "is not signed by a trusted authority. Add its authority to the trust store (ssl.truststore.location)".to_owned(),
        ),
        E::NotValidForNameContext { expected, presented } => (
            Untrusted,
            format!("is valid for {presented:?}, but not for {}. Add that host to its subject alternative names", expected.to_str()),
        ),
        E::ApplicationVerificationFailure => (Untrusted, "matches no rule of ssl.principal.mapping.rules".to_owned()),
        E::UnsupportedSignatureAlgorithmContext { .. } | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => (
            Untrusted,
            "has an unsupported kind of key. Issue it with RSA, P-256, P-384 or Ed25519".to_owned(),
        ),
        E::Other(other) if other.0.is::<Rejection>() => (Untrusted, other.0.to_string()),
        error => (Untrusted, format!("is invalid: {error}")),
    }
}

fn explain_alert(alert: AlertDescription) -> Failure {
    use AlertDescription as A;
    use FailureKind::{Expired, Protocol, Untrusted};
    let (kind, reason) = match alert {
        A::CertificateExpired => (Expired, "the peer rejected this side's certificate as expired or not valid yet. Renew it".to_owned()),
        A::CertificateRequired => (Untrusted, "the peer requires a client certificate. Set ssl.keystore.location".to_owned()),
        A::AccessDenied => (Untrusted, "the peer denied access to this side's certificate. Check its ssl.principal.mapping.rules".to_owned()),
        A::UnknownCA | A::BadCertificate | A::CertificateUnknown | A::UnsupportedCertificate | A::CertificateRevoked | A::DecryptError => (
            Untrusted,
            "the peer rejected this side's certificate. Check the peer's trust store, and the certificate's validity and host names".to_owned(),
        ),
        A::ProtocolVersion | A::HandshakeFailure | A::InsufficientSecurity => (Protocol, format!("the peer rejected the handshake. {COMPARE_PROTOCOLS}")),
        _ => (Protocol, "the peer reported an error".to_owned()),
    };
    Failure::new(kind, format!("{reason} (TLS alert {alert:?})"))
}
