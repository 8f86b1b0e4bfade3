//! `--command-config`, `trialog user`, `trialog acl` and the permissions of `trialog top`, against Trialog and against Apache Kafka.

use std::process::Command;

use serde_json::{Value, json};
use trialog_extension::Report;
use trialog_extension::report::activity::ActivityReport;
use trialog_extension::report::progress::ProgressReport;
use trialog_tests::broker::{self, Broker, Kind, Setup, binary, free_address};
use trialog_tests::cli::{Cli, Process};
use trialog_tests::client::Client;
use trialog_tests::tls;
use trialog_tests::transactional::Transactional;
use trialog_tests::transactional::call;
use trialog_tests::wait::until;
use trialog_wire::wire::ErrorCode;

const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// The secured listeners of a node with an authorizer. The anonymous user of its plaintext ones is a super user.
struct Listeners {
    broker: Broker,
    sasl: String,
    ssl: String,
}

/// Runs commands with one `--command-config`.
struct User {
    cli: Cli,
    file: String,
}

impl Listeners {
    fn start(kind: Kind) -> Listeners {
        let [sasl, ssl] = [(); 2].map(|()| free_address());
        let setup = tls::with_stores(Setup::temporary(kind))
            .with_listener("LOGIN", "SASL_SSL", &sasl)
            .with_listener("MUTUAL", "SSL", &ssl)
            .with("listener.name.mutual.ssl.client.auth", "required")
            .with(
                "ssl.principal.mapping.rules",
                "RULE:^CN=(.*),O=Trialog$/$1/",
            )
            .with("sasl.enabled.mechanisms", "SCRAM-SHA-512")
            .with(
                "listener.name.login.scram-sha-512.sasl.jaas.config",
                &format!("{SCRAM} required;"),
            )
            .with("connections.max.reauth.ms", "2000")
            .with(
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            )
            .with("super.users", "User:ANONYMOUS")
            .with("offsets.topic.num.partitions", "1")
            .with("transaction.state.log.num.partitions", "1");
        Listeners {
            broker: setup.format_and_start(),
            sasl,
            ssl,
        }
    }

    fn user(&self, address: &str, properties: &str) -> User {
        let (_, path) = tempfile::NamedTempFile::new_in(self.broker.home())
            .unwrap()
            .keep()
            .unwrap();
        std::fs::write(&path, properties).unwrap();
        User {
            cli: Cli(address.to_owned()),
            file: path.display().to_string(),
        }
    }
}

impl User {
    fn spawn(&self, arguments: &str) -> Process {
        self.cli
            .spawn(&format!("{arguments} --command-config {}", self.file))
    }

    fn pipe(&self, arguments: &str, input: &str) -> String {
        self.cli.pipe(
            &format!("{arguments} --command-config {}", self.file),
            input,
        )
    }
}

fn scram(password: &str) -> String {
    let jaas = format!("{SCRAM} required username=\"alice\" password=\"{password}\";");
    format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={jaas}\n{}",
        tls::client_properties(None)
    )
}

fn certificate(name: Option<&str>) -> String {
    format!("security.protocol=SSL\n{}", tls::client_properties(name))
}

#[test]
fn commands_log_in_and_manage_users_and_acls() {
    let node = Listeners::start(broker::target());
    manage_users_and_acls(&node);
    explain_failures(&node);
    report_what_acls_hide_from_risk(&node);
}

#[test]
fn top_names_users_and_shows_only_what_the_acls_allow() {
    let node = Listeners::start(Kind::Trialog);
    let (admin, alice) = (node.broker.cli(), node.user(&node.sasl, &scram("secret")));
    admin.pipe("user set alice", "secret\n");
    for topic in ["open", "hidden"] {
        admin.text(&format!("topic create {topic} -p 1"));
        admin.pipe(&format!("produce {topic}"), "a\nb\n");
    }
    admin.text("consume open --group billing --count 1");
    admin.text("group reset billing --topic open,hidden --to 1");
    let top = || -> Value { serde_json::from_str(&alice.pipe("top -i 100ms --json", "")).unwrap() };
    let sample = top();
    assert_eq!(sample["clients"], Value::Null);
    assert!(
        sample["notes"]
            .to_string()
            .contains("Describe on the cluster"),
        "{sample}"
    );

    // DescribeConfigs gives no right to the reports, not even if a denied resource hides them.
    admin.text("acl add --principal alice --operation describe-configs --cluster --group billing");
    let mut client = Client::connect_tls(&node.ssl, &tls::context(Some("alice"))).unwrap();
    let reports = [
        ActivityReport::request(1),
        ProgressReport::request("billing"),
    ];
    for mut request in reports.clone() {
        let denied = ProgressReport::request("other");
        request.resources.extend(denied.resources);
        let results = call(&mut client, 4, &request).results;
        assert_eq!(results[0].error_code, ErrorCode::NONE);
        assert!(results[0].configs.is_empty(), "{results:?}");
    }
    admin.text(
        "acl remove --principal alice --operation describe-configs --cluster --group billing",
    );

    admin.text("acl add --principal alice --operation describe --cluster");
    admin.text("acl add --principal alice --operation describe --topic open --group billing");
    let sample = top();
    assert_eq!(sample["clients"][0]["user"], "alice");
    assert_eq!(sample["groups"][0]["lag"], 1);
    assert_eq!(sample["groups"][0]["lag_seconds"], Value::Null);
    assert!(
        sample["notes"]
            .to_string()
            .contains("Read on the topic: open"),
        "{sample}"
    );
    assert!(!sample.to_string().contains("hidden"), "{sample}");

    admin.text("acl add --principal alice --operation read --topic open");
    let sample = top();
    assert!(sample["groups"][0]["lag_seconds"].is_u64(), "{sample}");
    assert_eq!(sample["notes"], json!([]));

    // The broker itself withholds the names, and grants the reports nothing else.
    let mut client = Client::connect_tls(&node.ssl, &tls::context(Some("alice"))).unwrap();
    for request in reports {
        let response = format!("{:?}", call(&mut client, 4, &request));
        assert!(
            response.contains("open") && !response.contains("hidden"),
            "{response}"
        );
        let mut properties = request;
        properties.resources[0].configuration_keys = None;
        let result = &call(&mut client, 4, &properties).results[0];
        assert!(result.error_code != ErrorCode::NONE && result.configs.is_empty());
    }
    let response = call(&mut client, 4, &ProgressReport::request("other"));
    assert_eq!(
        response.results[0].error_code,
        ErrorCode::GROUP_AUTHORIZATION_FAILED
    );
}

#[test]
#[ignore = "needs kafka"]
fn secure_commands_work_against_apache_kafka() {
    let node = Listeners::start(Kind::Kafka);
    manage_users_and_acls(&node);
    explain_failures(&node);
    report_what_acls_hide_from_risk(&node);
}

fn manage_users_and_acls(node: &Listeners) {
    let admin = Cli(node.broker.bootstrap());
    let alice = node.user(&node.sasl, &scram("pass word"));
    admin.text("topic create orders");
    assert_eq!(admin.json("user list"), json!([]));
    let set = admin.pipe("user set alice", "pass word\n");
    assert_eq!(
        set,
        "Set the password of user alice for SCRAM-SHA-256 and SCRAM-SHA-512.\n"
    );
    let file = node.broker.home().join("password");
    std::fs::write(&file, "other").unwrap();
    admin.text(&format!(
        "user set bob --mechanism scram-sha-256 --iterations 5000 --password-file {}",
        file.display()
    ));
    admin.text("user delete alice --mechanism SCRAM-SHA-256");
    let users = json!([
        {"user": "alice", "mechanism": "SCRAM-SHA-512", "iterations": 4096},
        {"user": "bob", "mechanism": "SCRAM-SHA-256", "iterations": 5000},
    ]);
    assert_eq!(admin.json("user list"), users);
    assert_eq!(admin.json("user delete bob"), json!([users[1]]));
    admin
        .spawn("user delete bob")
        .fails(1, "User bob has no SCRAM credential");
    assert_eq!(admin.json("user delete bob --if-exists"), json!([]));

    for (command, message) in [
        ("produce orders", "TOPIC_AUTHORIZATION_FAILED"),
        (
            "group describe billing",
            "the ACLs do not allow User:alice the operation describe on the group",
        ),
        (
            "user list",
            "the ACLs do not allow User:alice the operation describe on the cluster",
        ),
        ("acl list", "cannot list the ACLs: the ACLs do not allow"),
        (
            "acl add --principal alice --cluster --operation all",
            "cannot add the ACLs: the ACLs do not allow User:alice the operation alter",
        ),
        (
            "acl remove --principal alice --all",
            "cannot remove the ACLs: the ACLs do not allow User:alice the operation alter",
        ),
    ] {
        alice.spawn(command).fails(1, message);
    }
    let status = || {
        Process::spawn(
            Command::new(binary())
                .args(["status", "-b", &node.sasl])
                .env("TRIALOG_COMMAND_CONFIG", &alice.file),
        )
    };
    status().fails(1, "needs an ACL that allows describe on the cluster");

    let added = admin.text("acl add --principal alice --producer --topic ord --prefixed");
    assert!(added.starts_with("Added 3 ACLs:"), "{added}");
    admin.text("acl add --principal User:alice --consumer --topic orders --group billing");
    admin.text("acl add --principal alice --cluster --operation describe");
    let count = |command: &str| admin.json(command).as_array().unwrap().len();
    assert_eq!(
        [
            "acl list",
            "acl list --topic orders",
            "acl list --prefixed",
            "acl list --principal bob"
        ]
        .map(count),
        [7, 5, 3, 0]
    );
    let of_group = json!([{"principal": "User:alice", "permission": "allow", "operation": "read", "resource": "group", "name": "billing", "pattern": "literal", "host": "*"}]);
    assert_eq!(admin.json("acl list --group billing"), of_group);
    assert_eq!(status().wait(), 0);

    // The consumer outlives its SASL session.
    let mut consumer = alice.spawn("consume orders --group billing");
    alice.pipe("produce orders", "first\n");
    until("the first record arrives", || {
        consumer.stdout() == "first\n"
    });
    // So does a producer with requests in flight.
    let prefixed =
        "--principal alice --operation all --topic trialog-perf- --group trialog-perf- --prefixed";
    admin.text(&format!("acl add {prefixed}"));
    alice.pipe(
        "perf -p 2 --producers 1 --rate 500kB --warm-up 0s --duration 2200ms",
        "",
    );
    admin.text(&format!("acl remove {prefixed}"));
    node.user(&node.ssl, &certificate(Some("alice")))
        .pipe("produce orders", "second\n");
    until("the second record arrives", || {
        consumer.stdout() == "first\nsecond\n"
    });
    consumer.stop();

    let denial =
        "--principal alice --deny --operation read --topic * --prefixed --host ::ffff:127.0.0.1";
    admin.text(&format!("acl add {denial}"));
    alice
        .spawn("consume orders --exit")
        .fails(1, "User:alice the operation read on the topic");
    assert_eq!(count(&format!("acl remove {denial} --dry-run")), 1);
    assert_eq!(
        [1, 0].map(|_| count(&format!("acl remove {denial}"))),
        [1, 0]
    );
    assert_eq!(alice.pipe("consume orders --exit", ""), "first\nsecond\n");
    assert_eq!(
        [
            "acl remove --all --topic orders",
            "acl remove --all --principal alice",
            "acl list"
        ]
        .map(count),
        [2, 5, 0]
    );
}

fn explain_failures(node: &Listeners) {
    let foreign_authority = format!(
        "ssl.truststore.location={}\n",
        tls::fixture("foreign-ca.pem")
    );
    let plaintext = node.broker.bootstrap();
    for (address, properties, code, message) in [
        (
            &node.sasl,
            scram("wrong"),
            1,
            "rejected the login: Authentication failed",
        ),
        (
            &node.sasl,
            scram("wrong").replace("SHA-512", "SHA-256"),
            1,
            "Set sasl.mechanism to one of: SCRAM-SHA-512",
        ),
        (
            &node.sasl,
            scram("wrong") + &foreign_authority,
            1,
            "is not signed by a trusted authority",
        ),
        (
            &node.sasl,
            certificate(None),
            1,
            "requires a SASL login with SCRAM-SHA-512",
        ),
        (&node.sasl, String::new(), 2, "TLS"),
        (
            &node.ssl,
            certificate(Some("foreign")),
            1,
            "the peer rejected this side's certificate",
        ),
        (
            &node.ssl,
            certificate(Some("expired")),
            1,
            "the peer rejected this side's certificate",
        ),
        (&node.ssl, certificate(None), 1, "certificate"),
        (&plaintext, certificate(None), 2, "the port may not use TLS"),
        (
            &plaintext,
            scram("wrong").replace("SASL_SSL", "SASL_PLAINTEXT"),
            1,
            "does not use SASL",
        ),
    ] {
        node.user(address, &properties)
            .spawn("topic list")
            .fails(code, message);
    }
}

#[test]
fn mistakes_are_reported_before_connecting() {
    let cli = Cli(free_address());
    let file = tempfile::NamedTempFile::new().unwrap();
    for (properties, code, message) in [
        ("security.protocol=TLS", 78, "security.protocol=TLS is not"),
        ("security.protocol=SASL_PLAINTEXT", 78, "Kerberos"),
        (
            "security.protocol=SSL\nssl.provider=Other",
            78,
            "ssl.provider=Other",
        ),
        (
            "ssl.truststore.location=x\nlinger.ms=5\nhunter2",
            2,
            "no effect with security.protocol=PLAINTEXT: ssl.truststore.location, linger.ms, line 3.",
        ),
    ] {
        std::fs::write(&file, properties).unwrap();
        cli.spawn(&format!(
            "topic list --command-config {}",
            file.path().display()
        ))
        .fails(code, message);
    }
    for (command, message) in [
        ("acl add --topic t --producer", "name a principal"),
        ("acl add --principal a --operation read", "name a resource"),
        (
            "acl add --principal a --topic t",
            "--topic needs --operation",
        ),
        (
            "acl add --principal a --group g --operation write",
            "--group needs --operation with some of: all, read",
        ),
        ("acl add --principal a --topic t --consumer", "--group"),
        (
            "acl add --principal user:a --topic t --producer",
            "must be written as User",
        ),
        (
            "acl add --principal a --topic t --producer --host localhost",
            "expected an IP address",
        ),
        ("acl remove --all", "--all needs"),
        (
            "acl remove --all --principal a --deny",
            "cannot be used with",
        ),
        ("user set a --iterations 1", "expected 4096 to 16384"),
    ] {
        cli.spawn(command).fails(64, message);
    }
}

fn report_what_acls_hide_from_risk(node: &Listeners) {
    let admin = Cli(node.broker.bootstrap());
    admin.pipe("user set auditor", "secret\n");
    admin.text("topic create audited");
    let mut producer = Transactional::connect(&admin.0, "audited", "audited");
    assert_eq!(producer.init(5, false), ErrorCode::NONE);
    let auditor = node.user(&node.sasl, &scram("secret").replace("alice", "auditor"));
    // No class has this incident, so nothing is simulated.
    let expect_gaps = |expected: &[&str]| {
        until("the report has these gaps", || {
            let mut risk = auditor.spawn("sim risk --incident broker-dies");
            let code = risk.wait();
            let words = Vec::from_iter(risk.stdout().split_whitespace().map(str::to_owned));
            let text = words.join(" ");
            code == if expected.is_empty() { 0 } else { 2 }
                && text.matches("INCOMPLETE").count() == expected.len()
                && expected.iter().all(|gap| text.contains(gap))
        });
    };
    let grant = |what: &str| admin.text(&format!("acl add --principal auditor {what}"));
    expect_gaps(&["topics that match '.*'", "__consumer_offsets", "the voters"]);
    grant("--topic * --cluster --operation describe");
    expect_gaps(&["the properties of", "transactional ids"]);
    grant("--topic * --operation describe-configs");
    grant("--transactional-id * --operation describe");
    expect_gaps(&[]);
    grant("--deny --topic audited --operation describe");
    expect_gaps(&["topics that match 'audited'"]);
}
