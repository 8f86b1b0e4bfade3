//! Seeded mutations of valid input for each parser. `TRIALOG_TESTS=all` runs 50 times as many.

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::sync::Arc;

use super::*;
use crate::certificate::Certificate;
use crate::principal::MappingRules;
use crate::settings::{Settings, Source};
use crate::store::Store;
use crate::verifier::Verifier;

/// Passes mutations of `valid` to `accepts`, and returns how many it rejected and accepted.
fn fuzz(valid: &[u8], cases: u64, mut accepts: impl FnMut(&[u8]) -> bool) -> [u64; 2] {
    let scale = if std::env::var("TRIALOG_TESTS").is_ok_and(|size| size == "all") {
        50
    } else {
        1
    };
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut below = |bound: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 33) as usize % bound
    };
    let mut counts = [0; 2];
    for _ in 0..cases * scale {
        let mut input = valid.to_vec();
        for _ in 0..=below(3) {
            let at = below(input.len());
            match below(8) {
                0 => input.truncate(at + 1),
                1 => input.insert(at, valid[below(valid.len())]),
                2 | 3 => input[at] = [0, 1, 0x30, 0x7f, 0x80, 0x84, 0xff][below(7)],
                4 | 5 => input[at] = valid[below(valid.len())],
                _ => input[at] ^= 1 << below(8),
            }
        }
        if input != valid {
            counts[usize::from(accepts(&input))] += 1;
        }
    }
    counts
}

#[test]
fn corrupt_stores_never_panic() {
    let binary = |password: Option<&str>| Source::BinaryFile {
        path: "store".into(),
        password: password.map(str::to_owned),
    };
    // Without a store password no MAC is checked, so mutations reach the entries.
    for (name, source, key_password, cases) in [
        ("alice.pem", Source::Inline(String::new()), None, 1_000),
        (
            "node-aes.pem",
            Source::Inline(String::new()),
            Some("key-secret"),
            100,
        ),
        (
            "node-3des.pem",
            Source::Inline(String::new()),
            Some("key-secret"),
            50,
        ),
        ("keytool.jks", binary(None), Some("key-secret"), 500),
        ("ca-openssl.p12", binary(None), None, 200),
        ("alice-plain.p12", binary(None), None, 1_000),
        ("node.p12", binary(Some("store-secret")), None, 50),
    ] {
        let store = Store("ssl.keystore", &source);
        let [rejected, _] = fuzz(&fixture(name), cases, |input| {
            store.keys(input, key_password).is_ok() | store.trusted(input).is_ok()
        });
        assert!(rejected > 0, "{name}");
    }
}

#[test]
fn no_altered_certificate_is_accepted() {
    let source = Source::Inline(String::new());
    let certificates = |name| {
        Store("ssl.truststore", &source)
            .trusted(&fixture(name))
            .unwrap()
    };
    let provider = Arc::new(crate::context::provider());
    let verifier = Verifier::new(
        certificates("ca.pem"),
        &Settings::parse(&|_| None).unwrap(),
        &provider,
    )
    .unwrap();
    let host = "localhost".try_into().unwrap();
    let is_accepted = |input: &[u8]| {
        verifier
            .verify_server_cert(
                &CertificateDer::from(input),
                &[],
                &host,
                &[],
                UnixTime::now(),
            )
            .is_ok()
    };
    for name in ["odd-name.pem", "version1.pem"] {
        let valid = certificates(name).remove(0);
        assert!(is_accepted(&valid));
        let [malformed, parsed] = fuzz(&valid, 3_000, |input| {
            assert!(!is_accepted(input), "{name}: {input:02x?}");
            Certificate::parse(input)
                .map(|parsed| (parsed.common_name(), parsed.addresses(), parsed.dns_names()))
                .is_ok()
        });
        assert!(malformed > 0 && parsed > 0);
    }
}

#[test]
fn corrupt_mapping_rules_never_panic() {
    let valid = r"RULE:^CN=(?<n>\w*?)(.?),OU=(é\/|x)*$/$1${n}\$$23/L, RULE:(?i)(.?)*/$1/U,DEFAULT";
    let [rejected, accepted] = fuzz(valid.as_bytes(), 300, |input| {
        let rules = MappingRules::parse(&String::from_utf8_lossy(input));
        rules
            .map(|rules| ["CN=aé,OU=é/x", "é", ""].map(|subject| rules.apply(subject)))
            .is_ok()
    });
    assert!(rejected > 0 && accepted > 0);
}
