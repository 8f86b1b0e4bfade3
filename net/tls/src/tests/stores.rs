//! Store formats and property errors.

use super::*;

fn binary(store: &str, file: &str) -> String {
    format!("ssl.{store}.location=@{file};ssl.{store}.password=store-secret")
}

#[test]
fn key_stores_of_openssl_and_keytool_load() {
    let key_password = "ssl.key.password=key-secret";
    let text = String::from_utf8(fixture("node-aes.pem"))
        .unwrap()
        .replace('\n', " ");
    let (key, chain) = text.split_at(text.find("-----BEGIN CERT").unwrap());
    for store in [
        pem("node"),
        format!("{};{key_password}", pem("node-aes")),
        format!("{};{key_password}", pem("node-3des")),
        format!(
            "ssl.keystore.type=PEM;ssl.keystore.key={key};ssl.keystore.certificate.chain={chain};{key_password}"
        ),
        binary("keystore", "node.p12"),
        binary("keystore", "node-legacy.p12") + ";ssl.keystore.type=pkcs12",
        binary("keystore", "keytool.p12"),
        format!(
            "{};{key_password};ssl.keystore.type=PKCS12",
            binary("keystore", "keytool.jks")
        ),
    ] {
        assert_eq!(
            connect(&server(&store), &client(TRUST), "localhost"),
            Ok(None),
            "{store}"
        );
    }
}

#[test]
fn trust_stores_of_openssl_and_keytool_load() {
    let (node, foreign) = (server(&pem("node")), server(&pem("foreign")));
    let inline = String::from_utf8(fixture("ca.pem")).unwrap();
    for store in [
        format!("ssl.truststore.type=PEM;ssl.truststore.certificates={inline}"),
        binary("truststore", "ca.jks"),
        binary("truststore", "ca.p12"),
        "ssl.truststore.location=@ca.jks".to_owned(),
        "ssl.truststore.location=@ca-openssl.p12".to_owned(),
    ] {
        let client = client(&store);
        assert_eq!(connect(&node, &client, "localhost"), Ok(None), "{store}");
        assert!(connect(&foreign, &client, "localhost").is_err(), "{store}");
    }
}

#[test]
fn a_key_store_used_as_trust_store_trusts_its_certificate_but_not_the_issuer() {
    let client = client(&binary("truststore", "node.p12"));
    assert_eq!(
        connect(&server(&pem("node")), &client, "localhost"),
        Ok(None)
    );
    assert!(connect(&server(&pem("renewed")), &client, "localhost").is_err());
}

#[test]
fn unusable_properties_and_stores_are_rejected_with_the_reason() {
    let (jks, p12, node) = (
        binary("keystore", "keytool.jks"),
        binary("keystore", "node.p12"),
        pem("node"),
    );
    let key = String::from_utf8(fixture("alice.pem")).unwrap();
    let (key, _) = key.split_once("-----BEGIN CERT").unwrap();
    let chain = String::from_utf8(fixture("ca.pem")).unwrap();
    let mismatched = format!(
        "ssl.keystore.type=PEM;ssl.keystore.key={key};ssl.keystore.certificate.chain={chain}"
    );
    for (base, change, reason) in [
        ("", "", "it has no certificate"),
        (
            &mismatched,
            "",
            "does not belong to any of its certificates",
        ),
        (
            &mismatched,
            "ssl.keystore.type=JKS",
            "needs ssl.keystore.type=PEM",
        ),
        (&mismatched, "ssl.keystore.location=x", "are both set"),
        (&mismatched, "ssl.keystore.key=", "must be set together"),
        (&jks, "", "ssl.key.password is wrong"),
        (
            &jks,
            "ssl.keystore.password=wrong-secret",
            "ssl.keystore.password is wrong",
        ),
        (
            &p12,
            "ssl.keystore.password=wrong-secret",
            "ssl.keystore.password is wrong",
        ),
        (
            &p12,
            "ssl.keystore.password=",
            "ssl.keystore.password is wrong or missing",
        ),
        (
            &p12,
            "ssl.key.password=wrong-secret",
            "ssl.key.password is wrong",
        ),
        (
            &p12,
            "ssl.keystore.location=@ca.p12",
            "it has no private key",
        ),
        (
            &p12,
            "ssl.keystore.location=@node.pem",
            "Set ssl.keystore.type=PEM",
        ),
        (
            &p12,
            "ssl.keystore.location=@absent",
            "cannot read the file",
        ),
        (
            &p12,
            "ssl.keystore.type=PKCS11",
            "ssl.keystore.type=PKCS11 is not supported",
        ),
        (
            &p12,
            "ssl.truststore.location=@ca.p12",
            "ssl.truststore.password is wrong or missing",
        ),
        (
            &p12,
            "ssl.truststore.password=store-secret",
            "without ssl.truststore.location",
        ),
        (
            &node,
            "ssl.keystore.location=@node-aes.pem",
            "ssl.key.password is wrong or missing",
        ),
        (&node, "ssl.key.password=key-secret", "is not encrypted"),
        (
            &node,
            "ssl.keystore.password=store-secret",
            "a PEM store has no password",
        ),
        (
            &node,
            "ssl.truststore.location=@ca.jks",
            "it has no certificate",
        ),
        (
            &node,
            "ssl.engine.factory.class=com.example.Factory",
            "com.example.Factory selects a Java",
        ),
        (
            &node,
            "listener.name.secure.ssl.truststore.location=",
            "ssl.truststore.location is empty",
        ),
        (
            &p12,
            "ssl.truststore.certificates= ",
            "ssl.truststore.certificates is empty",
        ),
        (&node, "ssl.provider=BCJSSE", "ssl.provider=BCJSSE"),
        (
            &node,
            "ssl.secure.random.implementation=SHA1PRNG",
            "SHA1PRNG selects",
        ),
        (
            &node,
            "ssl.client.auth=require",
            "ssl.client.auth=require is not supported",
        ),
        (
            &node,
            "ssl.client.auth=",
            "ssl.client.auth= is not supported",
        ),
        (&node, "ssl.protocol=TLSv1.1", "ssl.protocol=TLSv1.1"),
        (
            &node,
            "ssl.enabled.protocols=TLSv1,TLSv1.1",
            "only obsolete protocols",
        ),
        (
            &node,
            "ssl.enabled.protocols=TLSv1.4",
            "unknown protocol TLSv1.4",
        ),
        (
            &node,
            "ssl.cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA",
            "Add one of TLS_AES_256_GCM_SHA384",
        ),
        (
            &node,
            "ssl.endpoint.identification.algorithm=ldaps",
            "ldaps is not supported",
        ),
        (
            &node,
            "ssl.principal.mapping.rules=RULE:x",
            "ssl.principal.mapping.rules: expected",
        ),
    ] {
        assert_says(
            try_server(&format!("{base};{change}")).expect_err(reason),
            reason,
        );
    }
}

#[test]
fn settings_without_effect_are_reported() {
    let suites = "ssl.cipher.suites=TLS_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_CBC_SHA";
    let context = server(&format!(
        "{};ssl.enabled.protocols=TLSv1.3,TLSv1;{suites}",
        pem("expired")
    ));
    let warnings = context.warnings();
    assert_eq!(warnings.len(), 3);
    for (warning, part) in warnings.iter().zip([
        "allows TLSv1,",
        "negotiates: TLS_RSA_WITH_AES_128_CBC_SHA",
        "expired at 20",
    ]) {
        assert_says(warning, part);
    }
}

#[test]
fn the_inter_broker_listener_must_trust_itself() {
    let listener = Listener {
        connects: true,
        is_inter_broker: true,
        ..listener()
    };
    let open = |name| Context::listener(listener, &lookup(&pem(name)));
    assert!(open("node").is_ok());
    assert_says(
        open("foreign").unwrap_err(),
        "not signed by a trusted authority",
    );
    assert_says(open("expired").unwrap_err(), "expired at");
    assert!(open("server-only").is_ok());
    let mutual = pem("server-only") + ";ssl.client.auth=required";
    assert_says(
        Context::listener(listener, &lookup(&mutual)).unwrap_err(),
        "client authentication",
    );
}

#[test]
fn a_key_without_a_certificate_is_skipped_if_another_is_usable() {
    let extra = String::from_utf8(fixture("alice.pem")).unwrap();
    let (extra, _) = extra.split_once("-----BEGIN CERT").unwrap();
    let server = server(&(inline(&["node.pem"]) + extra));
    assert_eq!(connect(&server, &client(TRUST), "localhost"), Ok(None));
    assert_says(server.warnings().concat(), "skipped a key");
}
