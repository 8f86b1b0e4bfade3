//! SASL on a real node: its errors and limits, its configuration, and the secrets that it must not reveal.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeConfigsRequest, SaslHandshakeRequest,
    WriteTxnMarkersRequest,
};
use kafka_protocol::records::Compression;
use serde_json::json;
use trialog_base::config::authorizer;
use trialog_net::recorder::recordings;
use trialog_sasl::jwt::{self, KeySet};
use trialog_sasl::scram::{self, Hash};
use trialog_sasl::{Lookup, Mechanism, Outcome, Secret, Server, Step, jaas};
use trialog_tests::broker::{Kind, Setup, free_address};
use trialog_tests::cli;
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::sasl::{self, Issuer, PASSWORD, log_in};
use trialog_tests::wait::until;

const SCRAM: Mechanism = Mechanism::Scram(Hash::Sha256);
const OAUTH: Mechanism = Mechanism::OAuthBearer;

/// A node with the additional listener `SASL`, and that listener's address.
fn setup(home: &Path) -> (Setup, String) {
    let setup = Setup::new(Kind::Trialog, home, &home.join("data"));
    let address = free_address();
    let setup = setup
        .with_listener("SASL", "SASL_PLAINTEXT", &address)
        .with("connection.failed.authentication.delay.ms", "1");
    (setup, address)
}

fn error<T: std::fmt::Debug>(result: io::Result<T>) -> String {
    result.expect_err("a failure").to_string()
}

fn contains(bytes: &[u8], needle: &[u8]) -> bool {
    bytes.windows(needle.len()).any(|window| window == needle)
}

#[test]
fn logins_succeed_or_fail_clearly_and_leave_no_secret_behind() {
    let (home, issuer) = (tempfile::tempdir().unwrap(), Issuer::start());
    let (setup, address) = setup(home.path());
    let record = home.path().join("recordings");
    let setup = sasl::with_scram_users(
        sasl::with_all_mechanisms(setup, "sasl", &issuer),
        &["alice"],
    )
    .with(
        "listener.name.sasl.scram-sha-512.connections.max.reauth.ms",
        "1",
    )
    .with_variable("TRIALOG_LOG", "trace")
    .with_arguments(&["--record", record.to_str().unwrap()]);
    setup.format();
    let mut node = setup.start();
    node.client().create_topic("t", 1, &[]).unwrap();
    let connect = || Client::connect(&address).unwrap();
    let token = issuer.token("alice", |_| {});
    let mut secrets = vec![PASSWORD.as_bytes().to_vec(), token.clone().into_bytes()];

    // Nothing is served before a login, and large frames only after it.
    let large = batch(&[vec![1; 200_000]], PLAIN, Compression::None);
    assert!(connect().metadata().is_err());
    let mut early = connect();
    early
        .stream()
        .write_all(&100_000_u32.to_be_bytes())
        .unwrap();
    assert_ne!(early.frame().unwrap_err().kind(), io::ErrorKind::WouldBlock);
    let kerberos = SaslHandshakeRequest::default().with_mechanism(text("GSSAPI"));
    let response = connect().call(1, &kerberos).unwrap();
    assert_eq!((response.error_code, response.mechanisms.len()), (33, 4));
    for (mechanism, secret) in [
        (Mechanism::Plain, PASSWORD),
        (SCRAM, PASSWORD),
        (OAUTH, &token),
    ] {
        let mut client = connect();
        let lifetime_ms = log_in(&mut client, mechanism, "alice", secret).unwrap();
        assert_eq!(lifetime_ms > 0, mechanism == OAUTH);
        assert_eq!(client.produce("t", 0, -1, large.clone()).unwrap().0, 0);
        // Only a session that expires can be renewed.
        let handshake = SaslHandshakeRequest::default().with_mechanism(text(mechanism.name()));
        if lifetime_ms > 0 {
            log_in(&mut client, mechanism, "alice", secret).unwrap();
        } else {
            let response = client.call(1, &handshake).unwrap();
            assert_eq!(response.error_code, 34, "ILLEGAL_SASL_STATE");
        }
        client.metadata().unwrap();

        // After SaslHandshake version 0, tokens have no header.
        let mut client = connect();
        assert_eq!(client.call(0, &handshake).unwrap().error_code, 0);
        let send = |token: bytes::Bytes| {
            secrets.push(token[token.len() - 16..].to_vec());
            let length = u32::try_from(token.len()).unwrap().to_be_bytes();
            client.stream().write_all(&[&length[..], &token].concat())?;
            client.frame()
        };
        sasl::exchange(mechanism, "alice", secret, send).unwrap();
        assert_eq!(client.produce("t", 0, -1, large.clone()).unwrap().0, 0);
    }

    let mut client = connect();
    let handshake = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
    assert_eq!(client.call(1, &handshake).unwrap().error_code, 0);
    let versions = kafka_protocol::messages::ApiVersionsRequest::default();
    let response = client.call(0, &versions).unwrap();
    assert_eq!(response.error_code, 34, "ILLEGAL_SASL_STATE");
    assert!(response.api_keys.is_empty() && client.frame().is_err());

    let wrong = format!("{PASSWORD}!");
    for (mechanism, user, secret, expected) in [
        (
            Mechanism::Plain,
            "alice",
            wrong.clone(),
            "Invalid username or password",
        ),
        (
            Mechanism::Plain,
            PASSWORD,
            wrong.clone(),
            "Invalid username or password",
        ),
        (SCRAM, "alice", wrong.clone(), "invalid credentials"),
        (SCRAM, "node", PASSWORD.to_owned(), "invalid credentials"),
        (
            OAUTH,
            "",
            issuer.token("a", |claims| claims["exp"] = json!(1)),
            "has expired",
        ),
        (
            OAUTH,
            "",
            issuer.token("a", |claims| claims["aud"] = json!("x")),
            "another audience",
        ),
        (OAUTH, "", Issuer::start().token("a", |_| {}), "no key"),
    ] {
        let mut client = connect();
        let message = error(log_in(&mut client, mechanism, user, &secret));
        assert!(message.contains(expected), "{message}");
        assert!(client.metadata().is_err());
    }
    let mut client = connect();
    log_in(&mut client, OAUTH, "", &token).unwrap();
    let message = error(log_in(&mut client, OAUTH, "", &issuer.token("bob", |_| {})));
    assert!(message.contains("Cannot change principals"), "{message}");
    let mut client = connect();
    assert_eq!(
        log_in(
            &mut client,
            Mechanism::Scram(Hash::Sha512),
            "alice",
            PASSWORD
        )
        .unwrap(),
        1
    );
    until("the session expires", || client.metadata().is_err());

    issuer.rotate();
    let rotated = issuer.token("alice", |_| {});
    until("the node knows the new key", || {
        log_in(&mut connect(), OAUTH, "", &rotated).is_ok()
    });

    let salt = b"a salt that is secret";
    let salted = Hash::Sha256
        .salted_password(PASSWORD.as_bytes(), salt, 4096)
        .0;
    let stored = Hash::Sha256.credential(&salted, salt, 4096);
    secrets.extend(
        [
            &salt[..],
            &salted,
            &stored.stored_key.0,
            &stored.server_key.0,
        ]
        .map(<[u8]>::to_vec),
    );
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text("bob"))
        .with_mechanism(1)
        .with_iterations(4096)
        .with_salt(salt.to_vec().into())
        .with_salted_password(salted);
    let deletion = ScramCredentialDeletion::default()
        .with_name(text("alice"))
        .with_mechanism(1);
    let request = AlterUserScramCredentialsRequest::default()
        .with_upsertions(vec![upsertion])
        .with_deletions(vec![deletion]);
    node.client().call(0, &request).unwrap();
    log_in(&mut connect(), SCRAM, "bob", PASSWORD).unwrap();
    log_in(&mut connect(), SCRAM, "alice", PASSWORD).unwrap_err();

    let resource = DescribeConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(text("1"))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource])
        .with_include_synonyms(true);
    let described = format!("{:?}", node.client().call(4, &request).unwrap());
    assert!(described.contains("plain.sasl.jaas.config") && !described.contains(PASSWORD));

    assert!(node.stop().0.success());
    let log = fs::read(node.log_path()).unwrap();
    assert!(contains(&log, b"wrong password for user alice"));
    let recording = fs::read(&recordings(&record).unwrap()[0]).unwrap();
    for secret in &secrets {
        assert!(
            !contains(&recording, secret) && !contains(&log, secret),
            "{}",
            secret.escape_ascii()
        );
    }
    cli::replay(record);
}

#[test]
fn a_jaas_file_and_a_config_provider_supply_the_users() {
    let home = tempfile::tempdir().unwrap();
    let (setup, address) = setup(home.path());
    let module = Mechanism::Plain.login_module();
    let file = home.path().join("jaas.conf");
    let sections = format!(
        "KafkaServer {{ {module} required user_all=a; }};\r\nsasl.KafkaServer {{\r\n {module} required\r\n user_own=\"b\";\r\n}};"
    );
    fs::write(&file, sections).unwrap();
    let options = format!(
        "-Xmx1g -Djava.security.auth.login.config={}",
        file.display()
    );
    let from_file = setup
        .with("sasl.enabled.mechanisms", "PLAIN")
        .with_variable("KAFKA_OPTS", &options);
    from_file.format();
    let from_line = from_file
        .clone()
        .with("config.providers", "env")
        .with(
            "config.providers.env.class",
            "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
        )
        .with(
            "listener.name.sasl.plain.sasl.jaas.config",
            &format!("{module} required user_line=\"${{env:LINE}}\";"),
        )
        .with_variable("LINE", "c");
    for (setup, expected) in [
        (from_file, [false, true, false]),
        (from_line, [false, false, true]),
    ] {
        let _node = setup.start();
        let works = |(user, password)| {
            log_in(
                &mut Client::connect(&address).unwrap(),
                Mechanism::Plain,
                user,
                password,
            )
            .is_ok()
        };
        assert_eq!(
            [("all", "a"), ("own", "b"), ("line", "c")].map(works),
            expected
        );
    }
}

#[test]
fn a_setting_that_cannot_be_honoured_stops_the_start() {
    let (home, issuer) = (tempfile::tempdir().unwrap(), Issuer::start());
    let setup = sasl::with_all_mechanisms(setup(home.path()).0, "sasl", &issuer);
    setup.format();
    let unterminated = format!(
        "{} required user_a=\"{PASSWORD}\"",
        Mechanism::Plain.login_module()
    );
    const JAAS: &str = "listener.name.sasl.plain.sasl.jaas.config";
    for (name, value, expected) in [
        (
            "listener.name.sasl.sasl.enabled.mechanisms",
            "PLAIN,GSSAPI",
            "Kerberos",
        ),
        (JAAS, "com.example.Ldap required;", "com.example.Ldap"),
        (JAAS, &unterminated, "the closing `;`"),
        (
            "listener.name.sasl.plain.sasl.server.callback.handler.class",
            "my.Handler",
            "my.Handler",
        ),
        (
            "listener.name.sasl.plain.connections.max.reauth.ms",
            "1h",
            "Not a number",
        ),
        ("principal.builder.class", "my.Builder", "my.Builder"),
        ("delegation.token.secret.key", PASSWORD, "delegation tokens"),
        (
            "sasl.oauthbearer.jwks.endpoint.url",
            "",
            "only signed tokens",
        ),
        (
            "sasl.oauthbearer.jwks.endpoint.url",
            &issuer.url("other"),
            "status 401",
        ),
        ("config.providers", "vault", "config.providers.vault.class"),
    ] {
        let started = setup
            .clone()
            .with(name, value)
            .try_start(Duration::from_secs(60));
        let log = started
            .err()
            .unwrap_or_else(|| panic!("the node starts with {name}"));
        assert!(log.contains(expected) && !log.contains(PASSWORD), "{log}");
        fs::remove_file(home.path().join("broker.log")).unwrap();
    }
}

#[test]
fn an_outage_of_the_issuer_is_no_configuration_error() {
    let (home, issuer) = (tempfile::tempdir().unwrap(), Issuer::start());
    let (setup, address) = setup(home.path());
    let setup = sasl::with_all_mechanisms(setup, "sasl", &issuer);
    setup.format();
    issuer.fail(u8::MAX);
    let log = setup.try_start(Duration::from_secs(60)).err().unwrap();
    assert!(log.contains("exit status: 1 "), "{log}");
    // The first attempt times out after 10 s, and the second is rejected.
    issuer.ignore_next_request();
    issuer.fail(1);
    let _node = setup.start();
    let token = issuer.token("alice", |_| {});
    log_in(&mut Client::connect(&address).unwrap(), OAUTH, "", &token).unwrap();
}

#[test]
fn keys_come_over_https_only_from_a_trusted_server() {
    let (home, issuer) = (tempfile::tempdir().unwrap(), Issuer::start());
    let (setup, address) = setup(home.path());
    let setup = sasl::with_all_mechanisms(setup, "sasl", &issuer)
        .with("sasl.oauthbearer.jwks.endpoint.url", &issuer.serve_https());
    setup.format();
    let log = setup.try_start(Duration::from_secs(60)).err().unwrap();
    assert!(log.contains("cannot load the keys of https:"), "{log}");
    assert!(log.contains("exit status: 78"), "{log}");
    let jaas = format!(
        "{} required ssl.truststore.type=PEM ssl.truststore.location=\"{}\";",
        OAUTH.login_module(),
        trialog_tests::tls::fixture("ca.pem")
    );
    let _node = setup
        .with("listener.name.sasl.oauthbearer.sasl.jaas.config", &jaas)
        .start();
    let token = issuer.token("alice", |_| {});
    log_in(&mut Client::connect(&address).unwrap(), OAUTH, "", &token).unwrap();
}

/// A fuzz entry: any bytes as a SASL token, a JAAS configuration or a key set.
#[test]
fn arbitrary_sasl_input_never_panics_or_logs_in() {
    let properties = |name: &str| {
        (name.contains("expected") || name.contains("jwks.endpoint.url")).then(|| "x".to_owned())
    };
    let entry = jaas::parse_line(&format!(
        "{} required user_a='{}';",
        Mechanism::Plain.login_module(),
        "x".repeat(600)
    ))
    .unwrap();
    let servers = Mechanism::ALL.map(|mechanism| {
        Server::new(
            mechanism,
            &properties,
            std::slice::from_ref(&entry),
            &[0; 24],
        )
        .unwrap()
    });
    let credential = Hash::Sha256.credential(b"key", b"salt", 4096);
    let inputs = bolero::check!().with_iterations(500).with_max_len(512);
    inputs.for_each(|bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        let _ = (
            jaas::parse_line(&text),
            jaas::parse_file(&text),
            KeySet::parse(bytes),
        );
        let _ = (
            jwt::claimed_expiry_ms(&text),
            scram::parse_argument(&text, &[0; 24]),
        );
        for (server, state) in servers
            .iter()
            .zip(["", "", "n=a,r=b\0r=bc,s=c2FsdA==,i=4096", ""])
        {
            let step = Step {
                token: Secret(bytes.to_vec().into()),
                state: state.to_owned().into(),
                lookup: Lookup::Stored(Some(credential.clone())),
            };
            let outcome = server.step(&step, 0, &[0; 24], |_| Box::<KeySet>::default());
            assert!(!matches!(outcome, Outcome::Done { .. }));
        }
    });
}

#[test]
fn deleting_a_user_closes_its_connections_and_a_new_password_closes_none() {
    let (home, issuer) = (tempfile::tempdir().unwrap(), Issuer::start());
    let (setup, address) = setup(home.path());
    let setup = sasl::with_all_mechanisms(setup, "sasl", &issuer);
    let setup = (setup.with("authorizer.class.name", authorizer::STANDARD))
        .with("super.users", "User:ANONYMOUS;User:bob");
    let node = sasl::with_scram_users(setup, &["alice", "bob"]).format_and_start();
    let [mut alice, mut bob, mut idle_bob] = ["alice", "bob", "bob"].map(|user| {
        let mut client = Client::connect(&address).unwrap();
        log_in(&mut client, SCRAM, user, PASSWORD).unwrap();
        client
    });
    node.cli().pipe("user set alice", "another password\n");
    alice.metadata().unwrap();
    // A request of a node does not make its sender one.
    alice.call(1, &WriteTxnMarkersRequest::default()).unwrap();
    node.cli().text("user delete alice");
    assert_ne!(alice.frame().unwrap_err().kind(), io::ErrorKind::WouldBlock);

    // A user that deletes itself gets that response, and no other.
    let deletions = [Hash::Sha256, Hash::Sha512].map(|hash| {
        let deletion = ScramCredentialDeletion::default().with_name(text("bob"));
        deletion.with_mechanism(hash.code())
    });
    for deletion in deletions {
        idle_bob.metadata().unwrap();
        let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
        assert_eq!(bob.call(0, &request).unwrap().results[0].error_code, 0);
    }
    assert_ne!(
        idle_bob.frame().unwrap_err().kind(),
        io::ErrorKind::WouldBlock
    );
    assert!(bob.metadata().is_err());
}
