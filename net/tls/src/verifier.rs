//! Verifies the peer's certificate.
//!
//! `path` validates chains. This module adds three cases that Java accepts and that Kafka deployments rely on: a certificate that is itself
//! in the trust store, a version 1 certificate that a trusted authority signed directly, and a host name in the common name.

use std::cell::Cell;
use std::fmt;
use std::net::IpAddr;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved,
    RootCertStore, SignatureScheme,
};

use crate::asn1::Malformed;
use crate::certificate::{Certificate, PublicKey};
use crate::path::{self, Role};
use crate::principal::MappingRules;
use crate::settings::{ClientAuth, ConfigError, Settings};

thread_local! {
    /// Describes the certificate that was last rejected on this thread. The errors of rustls cannot carry it.
    pub(crate) static REJECTED: Cell<Option<String>> = const { Cell::new(None) };
}

pub(crate) struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    /// Clients choose their certificate by these names.
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    verifies_host: bool,
    client_auth: ClientAuth,
    mapping_rules: MappingRules,
}

impl Verifier {
    pub fn new(
        trusted: Vec<CertificateDer<'static>>,
        settings: &Settings,
        provider: &CryptoProvider,
    ) -> Result<Verifier, ConfigError> {
        let (mut roots, mut subjects) = (RootCertStore::empty(), Vec::new());
        for encoded in &trusted {
            if let Ok(certificate) = Certificate::parse(encoded) {
                subjects.push(certificate.subject.encoded.to_vec().into());
                // As in Java, only a certificate that is marked as an authority can issue others.
                roots.add_parsable_certificates(certificate.can_issue.then(|| encoded.clone()));
            }
        }
        if subjects.is_empty() {
            return Err(ConfigError(
                "the system has no certificate authorities. Set ssl.truststore.location".to_owned(),
            ));
        }
        Ok(Verifier {
            trusted,
            roots,
            subjects,
            algorithms: provider.signature_verification_algorithms,
            verifies_host: settings.verifies_host,
            client_auth: settings.client_auth,
            mapping_rules: settings.mapping_rules.clone(),
        })
    }

    /// Verifies a node's chain as other nodes with these settings would, except for its host name.
    pub fn verify_node(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        self.verify_chain(Role::Server, leaf, intermediates, now)?;
        if self.offer_client_auth() {
            self.verify_client_cert(leaf, intermediates, now)
                .inspect_err(|_| REJECTED.set(None))?;
        }
        Ok(())
    }

    /// Whether an authority in the chain may issue only certain names. rustls does not check a common name against them.
    fn has_name_constraints(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> bool {
        let constrained = |certificate: Certificate<'_>| {
            let mut issuers = self
                .roots
                .roots
                .iter()
                .filter(|root| *root.subject == *certificate.issuer.content);
            certificate.has_name_constraints || issuers.any(|root| root.name_constraints.is_some())
        };
        intermediates
            .iter()
            .chain([leaf])
            .any(|encoded| Certificate::parse(encoded).map_or(true, constrained))
    }

    fn verify_chain(
        &self,
        role: Role,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = Certificate::parse(leaf)?;
        certificate.check_validity(now)?;
        if self.trusted.contains(leaf) {
            return Ok(());
        }
        if !certificate.is_version_1 {
            let (roots, algorithms) = (&self.roots.roots, self.algorithms.all);
            return Ok(path::validate(
                role,
                leaf,
                intermediates,
                roots,
                algorithms,
                now,
            )?);
        }
        let algorithms = self.algorithms.all.iter().copied();
        let algorithms = algorithms
            .filter(|algorithm| *algorithm.signature_alg_id() == *certificate.signature_algorithm);
        let algorithms = Vec::from_iter(algorithms);
        // Only webpki can enforce name constraints.
        let issuers = self.roots.roots.iter().filter(|root| {
            *root.subject == *certificate.issuer.content && root.name_constraints.is_none()
        });
        let mut result = Err(CertificateError::UnknownIssuer.into());
        for issuer in issuers {
            result = result.or_else(|_| {
                verify_signature(
                    &algorithms,
                    &issuer.subject_public_key_info,
                    certificate.signed,
                    certificate.signature,
                )
            });
        }
        result
    }

    fn verify_tls12(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let mapping = self
            .algorithms
            .mapping
            .iter()
            .find(|(scheme, _)| *scheme == signed.scheme);
        let (_, algorithms) =
            mapping.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        verify_signature(
            algorithms,
            Certificate::parse(leaf)?.key_info.content,
            message,
            signed.signature(),
        )?;
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key_info = Certificate::parse(leaf)?.key_info.encoded;
        verify_tls13_signature_with_raw_key(message, &key_info.into(), signed, &self.algorithms)
    }

    /// The user name of a client.
    pub fn principal(&self, leaf: &CertificateDer<'_>) -> Result<String, Error> {
        let name = self.mapping_rules.apply(&Certificate::parse(leaf)?.name);
        Ok(name.ok_or(CertificateError::ApplicationVerificationFailure)?)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.verify_chain(Role::Server, leaf, intermediates, now);
        let verified = verified.and_then(|()| {
            if self.verifies_host {
                verify_host(leaf, host, !self.has_name_constraints(leaf, intermediates))
            } else {
                Ok(())
            }
        });
        verified.inspect_err(|_| remember_rejected(leaf))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls12(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls13(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn offer_client_auth(&self) -> bool {
        self.client_auth != ClientAuth::None
    }

    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_chain(Role::Client, leaf, intermediates, now)
            .and_then(|()| self.principal(leaf))
            .inspect_err(|_| remember_rejected(leaf))?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls12(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls13(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

impl From<Malformed> for Error {
    fn from(_: Malformed) -> Error {
        CertificateError::BadEncoding.into()
    }
}

/// `key_info` is the content of a `SubjectPublicKeyInfo`.
fn verify_signature(
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    key_info: &[u8],
    message: &[u8],
    signature: &[u8],
) -> Result<(), Error> {
    let public = PublicKey::parse(key_info)?;
    let mut algorithms = algorithms
        .iter()
        .filter(|algorithm| *algorithm.public_key_alg_id() == *public.algorithm);
    let is_valid = algorithms.any(|algorithm| {
        algorithm
            .verify_signature(public.key, message, signature)
            .is_ok()
    });
    is_valid
        .then_some(())
        .ok_or(CertificateError::BadSignature.into())
}

/// RFC 2818: the common name counts only for a host name, and only if the certificate has no DNS name.
fn verify_host(
    leaf: &CertificateDer<'_>,
    host: &ServerName<'_>,
    allows_common_name: bool,
) -> Result<(), Error> {
    let certificate = Certificate::parse(leaf)?;
    let mut names = certificate.dns_names();
    let common_name = certificate
        .common_name()
        .filter(|_| allows_common_name && names.is_empty());
    let matches = match (host, &common_name) {
        (ServerName::DnsName(host), Some(common_name)) => {
            matches_common_name(host.as_ref(), common_name)
        }
        _ => ParsedCertificate::try_from(leaf)
            .and_then(|parsed| verify_server_name(&parsed, host))
            .is_ok(),
    };
    if matches {
        return Ok(());
    }
    names.extend(common_name);
    names.extend(certificate.addresses().iter().map(IpAddr::to_string));
    Err(CertificateError::NotValidForNameContext {
        expected: host.to_owned(),
        presented: names,
    }
    .into())
}

fn matches_common_name(host: &str, common_name: &str) -> bool {
    match (common_name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, parent))) => {
            domain.contains('.') && domain.eq_ignore_ascii_case(parent)
        }
        _ => common_name.eq_ignore_ascii_case(host),
    }
}

fn remember_rejected(leaf: &CertificateDer<'_>) {
    // The peer chooses these names.
    let quoted = |name: &str| format!("{:?}", String::from_iter(name.chars().take(256)));
    REJECTED.set(Certificate::parse(leaf).ok().map(|certificate| {
        let version = if certificate.is_version_1 {
            ", X.509 version 1"
        } else {
            ""
        };
        format!(
            "{} (issuer {}{version})",
            quoted(&certificate.name),
            quoted(&certificate.issuer_name())
        )
    }));
}
