//! The variables of Apache Kafka's compose examples with TLS and with a dynamic quorum, on real processes.

use std::fs;
use std::path::Path;
use std::process::Command;

use trialog_tests::broker::{binary, free_address};
use trialog_tests::cli::{Cli, Process};
use trialog_tests::tls::{STORE_PASSWORD, client_properties, fixture};
use trialog_tests::wait::until;

/// A node with a dynamic quorum, and the addresses of its two listeners.
fn node(home: &Path, id: usize, protocol: &str, [client, controller]: &[String; 2]) -> Command {
    let mut command = Command::new(binary());
    command
        .env("CLUSTER_ID", "4L6g3nShT-eMCtK--X86sw")
        .env("KAFKA_NODE_ID", id.to_string())
        .env("KAFKA_PROCESS_ROLES", "broker,controller")
        .env(
            "KAFKA_LISTENERS",
            format!("{protocol}://{client},CONTROLLER://{controller}"),
        )
        .env(
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
            format!("{protocol}:{protocol},CONTROLLER:PLAINTEXT"),
        )
        .env("KAFKA_INTER_BROKER_LISTENER_NAME", protocol)
        .env("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER")
        .env("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", controller)
        .env("KAFKA_LOG_DIRS", home.join(id.to_string()));
    command
}

fn addresses() -> [String; 2] {
    [(); 2].map(|()| free_address())
}

#[test]
fn storage_format_args_start_a_dynamic_quorum() {
    let home = tempfile::tempdir().unwrap();
    let all = [(); 3].map(|()| addresses());
    let voters = [0, 1, 2].map(|id| format!("{id}@{}:{id}kAEUiavFNA51a9ULJXkYg", all[id][1]));
    let servers = all
        .each_ref()
        .map(|[_, controller]| controller.as_str())
        .join(",");
    let start = |id: usize, flags: &str| {
        Process::spawn(
            node(home.path(), id, "PLAINTEXT", &all[id])
                .env("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", &servers)
                .env("STORAGE_FORMAT_ARGS", flags)
                .arg("start"),
        )
    };
    start(0, "--standalon").fails(78, "STORAGE_FORMAT_ARGS in the environment: --standalon");
    start(0, "-N -r 2.8").fails(78, "expected a Kafka release");
    start(0, "-N -r 4.0 -f metadata.version=25").fails(64, "only one of them");
    let mut leaky = start(0, "-N -S SCRAM-SHA-512=[name=a,password=two words]");
    leaky.fails(78, "no value may contain a space");
    assert!(!leaky.stderr().contains("words"));

    let flags = format!("--initial-controllers {}", voters.join(","));
    let mut nodes = [0, 1, 2].map(|id| start(id, &flags));
    let cli = Cli(all[0][0].clone());
    cli.await_status(&["--json"], "three voters", |status| {
        status.code == 0 && status.stdout.matches(r#""is_controller":true"#).count() == 3
    });
    nodes[0].stop();
    let restarted = start(0, &flags);
    until("node 0 is back", || cli.spawn("cluster wait 0").wait() == 0);
    assert!(!restarted.stderr().contains("Formatted"));
    assert!(
        restarted
            .stderr()
            .contains("set it to --no-initial-controllers")
    );
}

#[test]
fn stores_and_their_passwords_come_from_files() {
    let home = tempfile::tempdir().unwrap();
    let (password, client) = (home.path().join("creds"), home.path().join("client"));
    fs::write(&password, format!("{STORE_PASSWORD}\n")).unwrap();
    let properties = "security.protocol=SSL\n".to_owned() + &client_properties(Some("alice"));
    fs::write(&client, properties).unwrap();
    let addresses = addresses();
    let start = |overrides: &[(&str, &str)]| {
        let credentials = ["KEY", "KEYSTORE", "TRUSTSTORE"]
            .map(|name| (format!("KAFKA_SSL_{name}_CREDENTIALS"), &password));
        Process::spawn(
            node(home.path(), 1, "SSL", &addresses)
                .env("STORAGE_FORMAT_ARGS", "--standalone")
                .env("KAFKA_SSL_KEYSTORE_FILENAME", fixture("node.p12"))
                .env("KAFKA_SSL_TRUSTSTORE_FILENAME", fixture("ca.jks"))
                .env("KAFKA_SSL_CLIENT_AUTH", "required")
                .envs(credentials)
                .envs(overrides.iter().copied())
                .arg("start"),
        )
    };
    start(&[("KAFKA_SSL_KEYSTORE_FILENAME", "absent.jks")])
        .fails(78, "/etc/kafka/secrets/absent.jks");
    start(&[("KAFKA_SSL_KEY_CREDENTIALS", "absent")]).fails(
        78,
        "KAFKA_SSL_KEY_CREDENTIALS in the environment: cannot read",
    );
    let node = start(&[]);
    let cli = Cli(addresses[0].clone());
    let list = format!("topic list --command-config {}", client.display());
    until("a client with a certificate connects", || {
        cli.spawn(&list).wait() == 0
    });
    let log = node.stderr();
    assert!(!log.contains("KAFKA_SSL_") && !log.contains(STORE_PASSWORD));
}

#[test]
fn a_release_version_selects_the_feature_levels() {
    let home = tempfile::tempdir().unwrap();
    let format = |flags: &str| {
        let mut command = node(home.path(), 1, "PLAINTEXT", &addresses());
        Process::spawn(command.args(["format", "-s"]).args(flags.split(' ')))
    };
    format("-r 3.5-IV1 -S SCRAM-SHA-512=[name=a,password=b]")
        .fails(78, "SCRAM needs metadata.version 11");
    assert_eq!(format("--release-version 3.9").wait(), 0);
    let checkpoint = fs::read(home.path().join("1/bootstrap.checkpoint")).unwrap();
    let has = |bytes: &[u8]| {
        checkpoint
            .windows(bytes.len())
            .any(|window| window == bytes)
    };
    assert!(has(b"metadata.version\x00\x15") && !has(b"group.version"));
}
