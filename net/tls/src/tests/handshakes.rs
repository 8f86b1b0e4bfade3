//! Which peers are accepted, and what each side reports otherwise.

use super::*;
use crate::FailureKind::{Expired, Plaintext, Protocol, Untrusted};

const VERSIONS: [&str; 2] = [
    "ssl.enabled.protocols=TLSv1.2",
    "ssl.enabled.protocols=TLSv1.3",
];

#[test]
fn bad_certificates_are_rejected_by_both_roles_with_an_alert() {
    for version in VERSIONS {
        let good = format!("{};{version};ssl.client.auth=requested", pem("node"));
        for (name, kind, reason) in [
            (
                "expired",
                Expired,
                "\"CN=node,O=Trialog\" (issuer \"CN=Test CA\") expired at 20",
            ),
            ("version1-expired", Expired, "expired at 20"),
            (
                "foreign",
                Untrusted,
                "(issuer \"CN=Foreign CA\") is not signed by a trusted authority",
            ),
            (
                "version1-forged",
                Untrusted,
                "is not signed by a trusted authority",
            ),
            ("self-signed", Untrusted, "\"CN=self\""),
        ] {
            let [local, peer] =
                connect(&server(&good), &client(&pem(name)), "localhost").unwrap_err();
            let [other_peer, other_local] =
                connect(&server(&pem(name)), &client(&good), "localhost").unwrap_err();
            for (local, peer) in [(local, peer), (other_local, other_peer)] {
                assert_eq!([local.kind, peer.kind], [kind; 2], "{local}; {peer}");
                assert_says(local, reason);
                assert_says(peer, "the peer rejected this side's certificate");
            }
        }
    }
}

#[test]
fn certificates_that_only_java_would_accept_work() {
    for version in VERSIONS {
        for (name, trusted, principal) in [
            ("version1", "ca", "CN=localhost"),
            ("self-signed", "self-signed", "CN=self"),
        ] {
            let properties = format!(
                "{};{version};ssl.client.auth=required;ssl.truststore.location=@{trusted}.pem",
                pem(name)
            );
            assert_eq!(
                connect(&server(&properties), &client(&properties), "localhost"),
                Ok(Some(principal.to_owned()))
            );
        }
    }
}

#[test]
fn a_trusted_certificate_that_is_no_authority_cannot_issue_others() {
    let server = server(&format!(
        "{};ssl.client.auth=required;ssl.truststore.location=@alice.pem",
        pem("node")
    ));
    assert!(connect(&server, &client(&pem("alice")), "localhost").is_ok());
    let [failure, _] = connect(&server, &client(&pem("by-alice")), "localhost").unwrap_err();
    assert_says(failure, "is not signed by a trusted authority");
}

#[test]
fn a_trusted_certificate_is_useless_without_its_key() {
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use std::sync::Arc;
    let source = crate::settings::Source::Inline(String::new());
    let key = |name| {
        crate::store::Store("ssl.keystore", &source)
            .keys(&fixture(name), None)
            .unwrap()
            .0
            .remove(0)
    };
    let stolen = Arc::new(CertifiedKey::new(
        key("version1.pem").cert.clone(),
        key("alice.pem").key.clone(),
    ));
    for version in VERSIONS {
        let mut provider = crate::context::provider();
        provider.kx_groups.truncate(1);
        let builder = rustls::ServerConfig::builder_with_provider(Arc::new(provider));
        let builder = builder
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(stolen.clone())));
        let mut server = Session::new(
            rustls::ServerConnection::new(Arc::new(config))
                .unwrap()
                .into(),
            None,
        );
        let mut client = client(&format!("{TRUST};{version}"))
            .connect("localhost")
            .unwrap();
        transfer(&mut client, &mut server).unwrap();
        assert_eq!(
            transfer(&mut server, &mut client).unwrap_err().kind,
            Untrusted
        );
    }
}

#[test]
fn p384_is_used_only_if_the_client_has_no_other_group() {
    use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;
    let mut roots = rustls::RootCertStore::empty();
    let authority = CertificateDer::from_pem_slice(&fixture("ca.pem")).unwrap();
    roots.add(authority).unwrap();
    for version in VERSIONS {
        let context = server(&format!("{};{version}", pem("node")));
        for groups in [
            vec![X25519, SECP256R1, SECP384R1],
            vec![SECP256R1, SECP384R1],
            vec![SECP384R1],
        ] {
            let expected = Some((groups[0].name(), rustls::HandshakeKind::Full));
            let mut provider = crate::context::provider();
            provider.kx_groups = groups;
            let config = rustls::ClientConfig::builder_with_provider(provider.into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(roots.clone())
                .with_no_client_auth();
            let name = "localhost".try_into().unwrap();
            let client = rustls::ClientConnection::new(config.into(), name).unwrap();
            let mut client = Session::new(client.into(), None);
            let (mut server, mut hello) = (context.accept().unwrap(), Vec::new());
            client.flush(&mut hello).unwrap();
            for mut packet in hello.chunks(50) {
                server.receive(&mut packet).unwrap();
            }
            transfer(&mut server, &mut client).unwrap();
            transfer(&mut client, &mut server).unwrap();
            assert!(!server.is_handshaking());
            assert_eq!(server.key_exchange(), expected, "{version}");
        }
    }
}

#[test]
fn an_expired_issuer_is_named_and_its_renewed_certificate_is_sent() {
    let [_, failure] =
        connect(&server(&pem("by-old-ca")), &client(TRUST), "localhost").unwrap_err();
    assert_says(
        failure,
        "has an issuer whose own certificate is not valid now",
    );
    let renewed = inline(&["by-old-ca.pem", "old-ca.pem"]);
    assert_eq!(
        connect(&server(&renewed), &client(TRUST), "localhost"),
        Ok(None)
    );
}

#[test]
fn the_host_must_be_in_the_certificate() {
    let verifying = client(TRUST);
    let trusting = client(&format!("{TRUST};ssl.endpoint.identification.algorithm="));
    for (name, host, is_valid) in [
        ("node", "LOCALHOST", true),
        ("node", "127.0.0.1", true),
        ("node", "127.0.0.2", false),
        ("node", "node", false),
        ("elsewhere", "a.elsewhere.test", true),
        ("elsewhere", "a.b.elsewhere.test", false),
        ("version1", "localhost", true),
        ("version1", "other", false),
        ("by-limited", "localhost", false),
        ("version1", "127.0.0.1", false),
    ] {
        let server = server(&pem(name));
        match connect(&server, &verifying, host) {
            Ok(_) => assert!(is_valid, "{name} for {host}"),
            Err([_, failure]) => {
                assert!(!is_valid, "{failure}");
                assert_says(failure, &format!("but not for {host}."));
            }
        }
        assert_eq!(connect(&server, &trusting, host), Ok(None));
    }
    assert!(connect(&server(&pem("foreign")), &trusting, "localhost").is_err());
    let [_, failure] = connect(&server(&pem("alice")), &verifying, "alice").unwrap_err();
    assert_says(failure, "extended key usage");
}

#[test]
fn client_authentication_follows_the_listener() {
    let (anonymous, alice) = (client(TRUST), client(&pem("alice")));
    let name = || Ok(Some("CN=alice,O=Trialog".to_owned()));
    for (uses_sasl, setting, of_anonymous, of_alice, warnings) in [
        (false, "", Ok(None), Ok(None), 0),
        (false, "ssl.client.auth=requested", Ok(None), name(), 0),
        (false, "ssl.client.auth=required", Err(Untrusted), name(), 0),
        (
            false,
            "ssl.client.auth=required;listener.name.secure.ssl.client.auth=none",
            Ok(None),
            Ok(None),
            0,
        ),
        (true, "ssl.client.auth=required", Ok(None), Ok(None), 1),
        (
            true,
            "listener.name.secure.ssl.client.auth=required",
            Err(Untrusted),
            name(),
            0,
        ),
    ] {
        let properties = format!("{};{setting}", pem("node"));
        let server = Context::listener(
            Listener {
                uses_sasl,
                ..listener()
            },
            &lookup(&properties),
        )
        .unwrap();
        let result =
            |client| connect(&server, client, "localhost").map_err(|[failure, _]| failure.kind);
        assert_eq!(
            (result(&anonymous), result(&alice), server.warnings().len()),
            (of_anonymous, of_alice, warnings),
            "{setting}"
        );
    }
}

#[test]
fn protocols_and_cipher_suites_restrict_the_handshake() {
    for (of_server, of_client) in [
        (VERSIONS[0], VERSIONS[1]),
        (VERSIONS[1], "ssl.protocol=TLSv1.2"),
        (
            "ssl.cipher.suites=TLS_AES_128_GCM_SHA256",
            "ssl.cipher.suites=TLS_AES_256_GCM_SHA384",
        ),
    ] {
        let server = server(&format!("{};{of_server}", pem("node")));
        assert_eq!(connect(&server, &client(TRUST), "localhost"), Ok(None));
        for failure in connect(
            &server,
            &client(&format!("{TRUST};{of_client}")),
            "localhost",
        )
        .unwrap_err()
        {
            assert_eq!(failure.kind, Protocol);
            assert_says(failure, "Compare ssl.enabled.protocols");
        }
    }
    let only_tls12 = server(&format!(
        "{};ssl.cipher.suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        pem("node")
    ));
    assert_eq!(connect(&only_tls12, &client(TRUST), "localhost"), Ok(None));
}

#[test]
fn plaintext_gets_an_alert() {
    let mut session = server(&pem("node")).accept().unwrap();
    assert_eq!(session.receive(&mut &[0][..]).unwrap_err().kind, Plaintext);
    let mut alert = Vec::new();
    session.flush(&mut alert).unwrap();
    assert_eq!(alert, [21, 3, 3, 0, 2, 2, 50]);
}

#[test]
fn key_usages_are_checked_for_both_roles() {
    let trust = "ssl.client.auth=required;ssl.truststore.location=@usage-ca.pem";
    for version in VERSIONS {
        let with = |name| format!("{};{version};{trust}", pem(name));
        let (good_server, good_client) = (server(&with("signing")), client(&with("signing")));
        for (name, reason) in [
            ("any-usage", None),
            ("key-agreement", Some("without digitalSignature")),
            ("netscape-email", Some("nsCertType")),
            ("by-crl-signer", Some("lacks keyCertSign")),
            ("by-directory-ca", Some("directory-name constraint")),
        ] {
            let as_client = connect(&good_server, &client(&with(name)), "localhost");
            let as_server = connect(&server(&with(name)), &good_client, "localhost");
            let Some(reason) = reason else {
                assert!(as_client.is_ok() && as_server.is_ok(), "{name}");
                continue;
            };
            assert_says(&as_client.unwrap_err()[0], reason);
            assert_says(&as_server.unwrap_err()[1], reason);
        }
    }
}
