//! Exchanges between the clients and the servers, and the parsers on damaged input.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

use crate::jwt::KeySet;
use crate::scram::{self, Hash};
use crate::*;

const NOW_MS: i64 = 1_000_000_000;
const SCRAM: Mechanism = Mechanism::Scram(Hash::Sha256);

fn properties(name: &str) -> Option<String> {
    let value = match name.strip_prefix("sasl.oauthbearer.")? {
        "jwks.endpoint.url" | "token.endpoint.url" => "file:x",
        "expected.audience" => "other, kafka",
        "expected.issuer" => "idp",
        _ => return None,
    };
    Some(value.to_owned())
}

fn entry(mechanism: Mechanism, options: &str) -> jaas::Entry {
    jaas::parse_line(&format!("{} required {options};", mechanism.login_module())).unwrap()
}

fn signer(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn jwks() -> String {
    let x = URL_SAFE_NO_PAD.encode(signer(1).public_key());
    json!({"keys": [{"kty": "oct", "k": "c2VjcmV0"}, {"kty": "OKP", "crv": "Ed25519", "kid": "a", "x": x}]}).to_string()
}

fn token(seed: u8, algorithm: &str, change: impl FnOnce(&mut Value)) -> String {
    let now = NOW_MS / 1000;
    let mut claims =
        json!({"sub": "a,b=", "iss": "idp", "aud": ["x", "kafka"], "iat": now, "exp": now + 60});
    change(&mut claims);
    let parts = [json!({"alg": algorithm, "kid": "a"}), claims];
    let message = parts
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = signer(seed).sign(message.as_bytes());
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// Runs a server's step, with the lookup of the user `a,b=`.
fn serve(mechanism: Mechanism, mut step: Step, nonce: u8) -> Outcome {
    let entries = [entry(mechanism, "\"user_a,b=\"=pencil")];
    let server = Server::new(mechanism, &properties, &entries, &[0; 24]).unwrap();
    let keys = |_: Option<&str>| Box::new(KeySet::parse(jwks().as_bytes()).unwrap());
    let outcome = server.step(&step, NOW_MS, &[nonce; 24], keys);
    let (Outcome::NeedCredential { user }, Mechanism::Scram(hash)) = (&outcome, mechanism) else {
        return outcome;
    };
    let credential = || {
        hash.credential(
            &hash.salted_password(b"pencil", b"salt", 4096).0,
            b"salt",
            4096,
        )
    };
    step.lookup = Lookup::Stored((user == "a,b=").then(credential));
    server.step(&step, NOW_MS, &[nonce; 24], keys)
}

/// Returns the principal, or the server's reason. `secret` is a password or a bearer token.
fn log_in(
    mechanism: Mechanism,
    user: &str,
    secret: &str,
    tamper: impl Fn(&str) -> String,
) -> Result<String, String> {
    let entries = [entry(
        mechanism,
        &format!("username='{user}' password='{secret}'"),
    )];
    let client = Client::new(mechanism, &properties, &entries).unwrap();
    let (mut client_step, mut server_step, mut principal) =
        (Step::default(), Step::default(), None);
    loop {
        match client.step(&client_step, &[1; 24], |_| Ok(secret.to_owned())) {
            Outcome::Continue { token, state } => {
                (server_step.token, client_step.state) = (tamper(scram::text(&token)).into(), state)
            }
            Outcome::Done { .. } => return Ok(principal.unwrap()),
            failed => return Err(format!("client: {failed:?}")),
        }
        match serve(mechanism, server_step.clone(), 2) {
            Outcome::Continue { token, state } => {
                (client_step.token, server_step.state) = (token, state)
            }
            Outcome::Done {
                token,
                principal: name,
                ..
            } => (client_step.token, principal) = (token, Some(name)),
            Outcome::Failed { reason, .. } => return Err(reason),
            Outcome::NeedCredential { .. } => unreachable!(),
        }
    }
}

#[test]
fn plain_replaces_invalid_bytes_as_kafka_does() {
    let passwords = [("M\u{fffd}ller".to_owned(), "p\u{fffd}".to_owned().into())].into();
    let verify = |token| crate::plain::verify(token, &passwords);
    let outcome = verify(b"\0M\xfcller\0p\xe4");
    assert!(matches!(outcome, Outcome::Done { principal, .. } if principal == "M\u{fffd}ller"));
    assert!(matches!(
        verify(b"\0M\xfcller\0\xe4"),
        Outcome::Failed { .. }
    ));
}

#[test]
fn only_the_right_password_logs_in() {
    for mechanism in &Mechanism::ALL[..3] {
        let attempt = |user, password| log_in(*mechanism, user, password, str::to_owned);
        assert_eq!(attempt("a,b=", "pencil").as_deref(), Ok("a,b="));
        assert_eq!(
            attempt("a,b=", "pen").unwrap_err(),
            "wrong password for user a,b="
        );
        assert!(!attempt("pencil", "pencil").unwrap_err().contains("pencil"));
    }
    let as_admin = log_in(Mechanism::Plain, "a,b=", "pencil", |token| {
        format!("admin{token}")
    });
    assert_eq!(as_admin.unwrap_err(), OTHER_AUTHORIZATION_ID);
    let as_admin = log_in(SCRAM, "a,b=", "pencil", |token| {
        token.replace("n,,", "n,a=admin,")
    });
    assert_eq!(as_admin.unwrap_err(), OTHER_AUTHORIZATION_ID);
}

/// The example of RFC 7677, section 3.
#[test]
fn scram_matches_the_rfc_and_compares_the_nonce() {
    let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let salted = Hash::Sha256.salted_password(b"pencil", &salt, 4096);
    let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    let finish = |given: &str| {
        let step = Step {
            token: format!("c=biws,r={given},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
                .into(),
            state: format!(
                "n=user,r=rOprNGfwEbeRWgbNEkqO\0r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
            )
            .into(),
            lookup: Lookup::Stored(Some(Hash::Sha256.credential(&salted.0, &salt, 4096))),
        };
        scram::serve(Hash::Sha256, &step, None, &[0; 24])
    };
    let verifier = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=".to_owned();
    assert_eq!(finish(nonce), Outcome::done(verifier.into(), "user"));
    for other in [&nonce[..20], &nonce[1..], &format!("x{nonce}")] {
        assert!(
            matches!(finish(other), Outcome::Failed { reason, .. } if reason.contains("nonce"))
        );
    }
}

#[test]
fn a_scram_client_rejects_a_server_without_the_credential() {
    let step = |token: &str, state: &str| Step {
        token: token.to_owned().into(),
        state: state.to_owned().into(),
        lookup: Lookup::Pending,
    };
    for step in [
        step("r=other,s=c2FsdA==,i=4096", "n=a,r=own"),
        step("r=own1,s=c2FsdA==,i=1", "n=a,r=own"),
        step("v=AAAA", "v=BBBB"),
        step("", "v=BBBB"),
    ] {
        let outcome = scram::log_in(Hash::Sha256, &step, "a", &Secret::default(), &[0; 24]);
        assert!(matches!(outcome, Outcome::Failed { .. }), "{outcome:?}");
    }
}

#[test]
fn a_token_needs_a_signature_and_the_right_claims() {
    let attempt = |token: String| log_in(Mechanism::OAuthBearer, "", &token, str::to_owned);
    let with = |name: &str, value: Value| token(1, "EdDSA", |claims| claims[name] = value);
    let now = NOW_MS / 1000;
    for valid in [
        with("aud", json!("kafka")),
        with("exp", json!(now - 29)),
        with("nbf", json!(now + 30)),
    ] {
        assert_eq!(attempt(valid).as_deref(), Ok("a,b="));
    }
    let unsigned = token(1, "none", |_| {});
    for (invalid, reason) in [
        (with("exp", json!(now - 30)), "has expired"),
        (with("exp", json!("never")), "no expiry time"),
        (with("nbf", json!(now + 31)), "not valid yet"),
        (with("nbf", json!("0")), "not valid yet"),
        (with("iss", Value::Null), "another issuer"),
        (with("aud", json!(["x"])), "another audience"),
        (with("sub", json!(" ")), "no subject"),
        (token(2, "EdDSA", |_| {}), "no key"),
        (token(1, "HS256", |_| {}), "no key"),
        (
            unsigned[..=unsigned.rfind('.').unwrap()].to_owned(),
            "not a signed JWT",
        ),
    ] {
        let error = attempt(invalid).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn jaas_is_read_as_java_reads_it() {
    let text = "\u{feff}// c\r\nKafkaServer { /* a\n*/ a.B REQUIRED\n x=\"p\\\"\\101;\" y=z-1; C optional; };\nother.KafkaServer {};";
    let file = jaas::parse_file(text).unwrap();
    let entries = &file["KafkaServer"];
    assert_eq!(
        (entries[0].option("x"), entries[0].option("y")),
        (Some("p\"A;"), Some("z-1"))
    );
    assert_eq!((entries.len(), file["other.KafkaServer"].len()), (2, 0));
    assert!(jaas::require_known(entries).unwrap_err().contains("a.B"));
    for line in [
        "M required p=\"hunter2\"",
        "M required p=\"hunter2;",
        "M required p=hunter2!;",
        "M hunter2;",
        "M required; N required;",
    ] {
        assert!(!jaas::parse_line(line).unwrap_err().contains("hunter2"));
    }
    let error = jaas::parse_file("A {\nM required p=\"${x}\"; };").unwrap_err();
    assert!(error.starts_with("line 2"), "{error}");
}

#[test]
fn settings_that_cannot_be_honoured_are_rejected() {
    let error = |mechanism, name: &str, value: Option<&str>| {
        let changed = |property: &str| {
            if property == name {
                value.map(str::to_owned)
            } else {
                properties(property)
            }
        };
        Server::new(mechanism, &changed, &[], &[0; 24]).unwrap_err()
    };
    for name in ["jwks.endpoint.url", "expected.audience", "expected.issuer"] {
        let name = format!("sasl.oauthbearer.{name}");
        assert!(error(Mechanism::OAuthBearer, &name, None).contains(&name));
    }
    assert!(
        error(SCRAM, "sasl.server.callback.handler.class", Some("my.Ldap")).contains("my.Ldap")
    );
    assert!(error(Mechanism::Plain, "", None).contains("no users"));
}

#[test]
fn the_add_scram_argument_takes_a_password_or_a_salted_one() {
    let parse = |list: &str| scram::parse_argument(&format!("SCRAM-SHA-512=[{list}]"), &[0; 24]);
    let salted = STANDARD.encode(Hash::Sha512.salted_password(b"a=b", b"salt", 5000).0);
    let expected = parse(&format!(
        "name=x,salt=c2FsdA==,iterations=5000,saltedpassword={salted}"
    ));
    assert_eq!(
        parse("name=\"x\",password=a=b,salt=c2FsdA==,iterations=5000").unwrap(),
        expected.unwrap()
    );
    for invalid in [
        "name=x",
        "password=hunter2",
        "name=x,password=a,hunter2=b",
        "name=x,password=hunter2,iterations=1",
    ] {
        assert!(!parse(invalid).unwrap_err().contains("hunter2"));
    }
}

fn samples() -> Vec<String> {
    vec![
        "\0a,b=\0pen".to_owned(),
        "n,a=x,n=x=2C,r=abc,tokenauth=false".to_owned(),
        "c=biws,r=abcdef,p=AAAA".to_owned(),
        "r=abcdef,s=c2FsdA==,i=99".to_owned(),
        format!("n,,\x01auth=Bearer {}\x01\x01", token(2, "EdDSA", |_| {})),
        "S { M required a=\"\\101\\\"\" /* c */ b='x'; }; // d".to_owned(),
        "SCRAM-SHA-256=[name=a,salt=c2FsdA==,saltedpassword=AAAA]".to_owned(),
        jwks(),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    /// `tests/chore fuzz` runs the same parsers under libFuzzer.
    #[test]
    fn damaged_input_never_panics_or_logs_in(
        sample in prop::sample::select(samples()),
        edits in prop::collection::vec((any::<prop::sample::Index>(), 0..3_usize, prop::option::of(any::<u8>())), 0..4),
    ) {
        let mut bytes = sample.into_bytes();
        for (at, removed, inserted) in edits {
            let at = at.index(bytes.len());
            bytes.splice(at..(at + removed).min(bytes.len() - 1).max(at), inserted);
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let _ = (jaas::parse_line(&text), jaas::parse_file(&text), KeySet::parse(&bytes), scram::parse_argument(&text, &[0; 24]), jwt::claimed_expiry_ms(&text));
        for state in ["", "n=x,r=abc", "n=x,r=abc\0r=abcdef,s=c2FsdA==,i=4096"] {
            let credential = Hash::Sha256.credential(b"key", b"salt", 4096);
            let step = Step { token: Secret(bytes.clone().into()), state: state.to_owned().into(), lookup: Lookup::Stored(Some(credential)) };
            let mut outcomes = vec![scram::log_in(Hash::Sha256, &step, "x", &Secret::default(), &[0; 24]), serve(SCRAM, step.clone(), 0)];
            if state.is_empty() {
                outcomes.extend([Mechanism::Plain, Mechanism::OAuthBearer].map(|mechanism| serve(mechanism, step.clone(), 0)));
            }
            let is_done = |outcome: &Outcome| matches!(outcome, Outcome::Done { .. });
            prop_assert!(!outcomes.iter().any(is_done));
        }
    }
}
