//! Names, sessions, certificates and dynamic security properties on a real node.

use std::fs;
use std::path::Path;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    CreateTopicsRequest, DescribeConfigsRequest, FetchRequest, IncrementalAlterConfigsRequest,
    TopicName,
};
use serde_json::json;
use trialog_base::config::authorizer::STANDARD;
use trialog_net::recorder::recordings;
use trialog_sasl::Mechanism;
use trialog_tests::broker::{self, Broker, Kind, Setup, free_address};
use trialog_tests::client::{Client, FETCH, text};
use trialog_tests::sasl::{self, Issuer, PASSWORD};
use trialog_tests::wait::until;
use trialog_tests::{cli, tls};

const INVALID_REQUEST: i16 = 42;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const CLIENT_AUTH: &str = "listener.name.secure.ssl.client.auth";
const KERBEROS: &str = "sasl.kerberos.min.time.before.relogin";

/// A node with the additional listener `SECURE`, and that listener's address.
fn setup(home: &Path, protocol: &str) -> (Setup, String) {
    let address = free_address();
    let setup = Setup::new(Kind::Trialog, home, &home.join("data"));
    (setup.with_listener("SECURE", protocol, &address), address)
}

fn setup_with_tokens(home: &Path, issuer: &Issuer) -> (Setup, String) {
    let (setup, address) = setup(home, "SASL_PLAINTEXT");
    (sasl::with_all_mechanisms(setup, "secure", issuer), address)
}

fn log_in(address: &str, token: &str) -> std::io::Result<Client> {
    let mut client = Client::connect(address)?;
    sasl::log_in(&mut client, Mechanism::OAuthBearer, "", token)?;
    Ok(client)
}

fn creation(topic: &str) -> CreateTopicsRequest {
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(topic)))
        .with_num_partitions(1)
        .with_replication_factor(1);
    CreateTopicsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(vec![topic])
}

/// Sets or deletes a property of the node `id`, and returns the error code.
fn alter(address: &str, id: &str, name: &str, value: Option<&str>) -> i16 {
    let config = AlterableConfig::default()
        .with_name(text(name))
        .with_config_operation(value.is_none().into())
        .with_value(value.map(text));
    let resource = AlterConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(text(id))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = Client::connect(address).unwrap().call(1, &request).unwrap();
    response.responses[0].error_code
}

/// The value of a property of node 1, and whether it is dynamic.
fn describe(node: &Broker, name: &str) -> (Option<String>, bool) {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(text("1"))
        .with_configuration_keys(Some(vec![text(name)]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = node.client().call(4, &request).unwrap();
    let config = &response.results[0].configs[0];
    (
        config.value.as_ref().map(ToString::to_string),
        config.config_source == 2,
    )
}

#[test]
fn a_unicode_space_is_part_of_a_name() {
    let (home, issuer) = (tempfile::tempdir().unwrap(), Issuer::start());
    let (setup, address) = setup_with_tokens(home.path(), &issuer);
    let users = r"User:ANONYMOUS; User:admin ;User:\ud83d\ude00;User:root\u00a0";
    let node = setup
        .with("authorizer.class.name", STANDARD)
        .with("super.users", users)
        .format_and_start();
    node.await_log_line(&["Unicode space", "User:root"]);
    for (subject, is_super_user) in [
        ("admin", true),
        (" admin\t", true),
        ("admin\u{a0}", false),
        ("\u{3000}admin", false),
        ("admin\u{85}", false),
        ("Admin", false),
        ("root", false),
        ("root\u{a0}", true),
        ("\u{1f600}", true),
        ("\u{fffd}\u{fffd}", false),
    ] {
        let mut client = log_in(&address, &issuer.token(subject, |_| {})).unwrap();
        let response = client
            .call(7, &creation("t").with_validate_only(true))
            .unwrap();
        let expected = if is_super_user {
            0
        } else {
            TOPIC_AUTHORIZATION_FAILED
        };
        assert_eq!(response.topics[0].error_code, expected, "{subject:?}");
    }
}

#[test]
fn code_that_reads_names_trims_only_ascii() {
    let mut paths = Vec::from_iter(
        [
            "core/sasl/src",
            "core/base/src/acl",
            "core/base/src/config/authorizer.rs",
            "core/base/src/config/security.rs",
            "core/base/src/keyring.rs",
            "net/tls/src",
            "bin/src/security",
            "bin/client/src/security",
        ]
        .map(|path| broker::root().join(path)),
    );
    while let Some(path) = paths.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            paths.extend(entries.map(|entry| entry.unwrap().path()));
            continue;
        }
        let code = fs::read_to_string(&path).unwrap();
        for call in [".trim()", ".trim_start()", ".trim_end()", "str::trim)"] {
            assert!(
                !code.contains(call),
                "{} has {call}, which unlike Java's removes U+00A0: use trim_ascii",
                path.display()
            );
        }
    }
}

#[test]
fn a_pipelined_request_does_not_start_after_the_token_has_expired() {
    let (home, issuer) = (tempfile::tempdir().unwrap(), Issuer::start());
    let (setup, address) = setup_with_tokens(home.path(), &issuer);
    let node = setup.format_and_start();
    node.client().create_topic("t", 1, &[]).unwrap();
    let partition = FetchPartition::default().with_partition_max_bytes(1024);
    let topic = FetchTopic::default()
        .with_topic(TopicName(text("t")))
        .with_partitions(vec![partition]);
    let fetch = FetchRequest::default().with_topics(vec![topic]);
    let long_poll = fetch.clone().with_min_bytes(1).with_max_wait_ms(5_000);
    // On a busy machine, the token can expire before the long poll starts.
    until("the long poll starts within the session", || {
        let token = issuer.token("alice", |claims| {
            claims["exp"] = json!(claims["iat"].as_u64().unwrap() + 2);
        });
        let mut client = log_in(&address, &token).unwrap();
        let sent = [
            client.send(FETCH, &long_poll),
            client.send(FETCH, &fetch),
            client.send(7, &creation("late")),
        ];
        if sent.iter().any(Result::is_err) || client.frame().is_err() {
            return false;
        }
        let error = client.frame().expect_err("the connection is closed");
        assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock);
        true
    });
    assert_eq!(node.client().metadata().unwrap().topics.len(), 1);
}

#[test]
fn an_empty_key_set_withdraws_every_key() {
    let (home, issuer) = (tempfile::tempdir().unwrap(), Issuer::start());
    let (setup, address) = setup_with_tokens(home.path(), &issuer);
    let setup = setup.with("sasl.oauthbearer.jwks.endpoint.refresh.ms", "100");
    let mut node = setup.format_and_start();
    let token = issuer.token("alice", |_| {});
    assert!(log_in(&address, &token).is_ok());
    issuer.withdraw(true);
    until("the token is rejected", || {
        log_in(&address, &token).is_err_and(|error| error.to_string().contains("no key"))
    });
    node.await_log_line(&["jwks_empty"]);

    node.stop();
    let _node = setup.start();
    assert!(log_in(&address, &token).is_err());
    issuer.withdraw(false);
    until("the token is accepted again", || {
        log_in(&address, &token).is_ok()
    });
}

#[test]
fn a_password_in_a_url_is_neither_recorded_nor_shown() {
    const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
    const PREFIXED: &str = "listener.name.other.sasl.oauthbearer.token.endpoint.url";
    let (home, issuer) = (tempfile::tempdir().unwrap(), Issuer::start());
    let record = home.path().join("recordings");
    let with_user = issuer
        .url("token")
        .replace("//", &format!("//node:{PASSWORD}@"));
    let with_query = issuer.url(&format!("jwks?key={PASSWORD}"));
    let setup = setup_with_tokens(home.path(), &issuer)
        .0
        .with(TOKEN_URL, &with_user)
        .with("sasl.oauthbearer.jwks.endpoint.url", &with_query)
        .with_variable("TRIALOG_LOG", "trace")
        .with_arguments(&["--record", record.to_str().unwrap()]);
    issuer.withdraw(true);
    let mut node = setup.format_and_start();
    assert_eq!(alter(&node.bootstrap(), "1", PREFIXED, Some(&with_user)), 0);
    for name in [TOKEN_URL, PREFIXED, "sasl.oauthbearer.jwks.endpoint.url"] {
        assert_eq!(describe(&node, name).0, None, "{name}");
    }
    assert!(node.stop().0.success());
    // The second run reads the stored URL from the metadata log.
    assert!(setup.start().stop().0.success());
    for path in recordings(&record)
        .unwrap()
        .iter()
        .map(AsRef::as_ref)
        .chain([node.log_path()])
    {
        let content = fs::read(path).unwrap();
        assert!(
            !String::from_utf8_lossy(&content).contains(PASSWORD),
            "{}",
            path.display()
        );
    }
    cli::replay(record);

    let malformed = setup.with(TOKEN_URL, &format!(r"{with_user}\users"));
    let log = malformed.try_start(Duration::from_secs(60)).err().unwrap();
    assert!(
        log.contains("hexadecimal") && !log.contains(PASSWORD),
        "{log}"
    );
}

#[test]
fn a_client_certificate_needs_the_right_key_usages() {
    let home = tempfile::tempdir().unwrap();
    let (setup, address) = setup(home.path(), "SSL");
    let setup = setup
        .with("ssl.keystore.type", "PEM")
        .with("ssl.keystore.location", &tls::fixture("node.pem"))
        .with("ssl.truststore.type", "PEM")
        .with("ssl.truststore.location", &tls::fixture("usage-ca.pem"))
        .with("ssl.client.auth", "required");
    let node = setup.format_and_start();
    let is_served = |name| {
        let client = Client::connect_tls(&address, &tls::context(Some(name)));
        client.and_then(|mut client| client.metadata()).is_ok()
    };
    assert!(is_served("signing") && is_served("any-usage"));
    for (name, reason) in [
        ("key-agreement", "without digitalSignature"),
        ("by-crl-signer", "lacks keyCertSign"),
        ("by-directory-ca", "directory-name constraint"),
    ] {
        assert!(!is_served(name), "{name}");
        node.await_log_line(&[reason]);
    }
}

#[test]
fn a_controller_listener_rejects_what_a_broker_listener_rejects() {
    let home = tempfile::tempdir().unwrap();
    let controller = tls::with_stores(setup(home.path(), "SSL").0).format_and_start();
    let other_home = tempfile::tempdir().unwrap();
    let other = Setup::new(
        Kind::Trialog,
        other_home.path(),
        &other_home.path().join("data"),
    );
    let other = tls::with_stores(other)
        .only_broker()
        .with_listener("SECURE", "SSL", &free_address())
        .with("node.id", "2")
        .with(
            "controller.quorum.voters",
            &format!("1@{}", controller.controllers()),
        );
    let other = other.format_and_start();
    for (id, node) in [("1", &controller), ("2", &other), ("", &other)] {
        for address in [node.bootstrap(), controller.controllers()] {
            for (name, value) in [
                (CLIENT_AUTH, "required"),
                ("ssl.client.auth", "required"),
                ("listener.name.secure.ssl.truststore.location", "/other"),
                ("listeners", "PLAINTEXT://127.0.0.1:1"),
                ("config.providers", "file"),
                ("num.partitions", "2"),
                ("max.connections", "0"),
                ("max.connections.per.ip", "0"),
                ("log.retention.ms", "soon"),
            ] {
                let code = alter(&address, id, name, Some(value));
                assert_eq!(code, INVALID_REQUEST, "{name} of {id:?} at {address}");
            }
            assert_eq!(alter(&address, id, "log.retention.ms", Some("1000000")), 0);
            assert_eq!(alter(&address, id, CLIENT_AUTH, None), 0);
        }
    }
    assert_eq!(
        alter(&controller.controllers(), "2", KERBEROS, Some("58000")),
        0
    );
}

#[test]
fn a_kerberos_property_is_stored_and_reported_as_ignored() {
    let (home, issuer) = (tempfile::tempdir().unwrap(), Issuer::start());
    let setup = setup_with_tokens(home.path(), &issuer).0;
    let mut node = setup.format_and_start();
    assert_eq!(alter(&node.bootstrap(), "1", KERBEROS, Some("58000")), 0);
    node.await_log_line(&["has no effect", KERBEROS]);
    node.stop();
    assert_eq!(
        describe(&setup.start(), KERBEROS),
        (Some("58000".to_owned()), true)
    );
}

#[test]
fn a_stored_key_store_path_does_not_stop_the_start_and_can_be_deleted() {
    const LOCATION: &str = "listener.name.secure.ssl.keystore.location";
    let home = tempfile::tempdir().unwrap();
    let (setup, address) = setup(home.path(), "SSL");
    let [old, new] =
        ["old.pem", "new.pem"].map(|name| home.path().join(name).display().to_string());
    fs::copy(tls::fixture("node.pem"), &old).unwrap();
    let setup = setup.with("ssl.keystore.type", "PEM").with(LOCATION, &old);
    let mut node = setup.format_and_start();
    assert_eq!(alter(&node.bootstrap(), "1", LOCATION, Some(&old)), 0);
    node.stop();

    fs::rename(&old, &new).unwrap();
    let node = setup.with(LOCATION, &new).start();
    node.await_log_line(&["--delete-config", LOCATION]);
    let mut client = Client::connect_tls(&address, &tls::context(None)).unwrap();
    client.metadata().unwrap();
    assert_eq!(describe(&node, LOCATION), (Some(old), true));
    assert_eq!(alter(&node.bootstrap(), "1", LOCATION, None), 0);
    assert_eq!(describe(&node, LOCATION), (Some(new), false));
}

#[test]
fn a_stored_demand_for_client_certificates_is_not_dropped_silently() {
    let home = tempfile::tempdir().unwrap();
    let open = tls::with_stores(setup(home.path(), "SSL").0);
    let strict = open.clone().with(CLIENT_AUTH, "required");
    let mut node = strict.format_and_start();
    assert_eq!(
        alter(&node.bootstrap(), "1", CLIENT_AUTH, Some("required")),
        0
    );
    node.stop();
    let log = open.try_start(Duration::from_secs(60)).err().unwrap();
    assert!(
        log.contains(&format!("--delete-config {CLIENT_AUTH}")),
        "{log}"
    );

    let mut node = strict.start();
    assert_eq!(alter(&node.bootstrap(), "1", CLIENT_AUTH, None), 0);
    node.stop();
    open.start();
}
