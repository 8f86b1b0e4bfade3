//! Several nodes that list each other, and are formatted with `--standalone`.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::{Cli, trialog};
use trialog_tests::cluster::TIMEOUT;
use trialog_tests::tls;

const REMEDY: &str = "--no-initial-controllers";

fn setup(home: &Path, id: i32) -> Setup {
    let home = home.join(id.to_string());
    Setup::new(Kind::Trialog, &home, &home.join("data")).with("node.id", &id.to_string())
}

/// The controller listener needs a certificate and a login.
fn secured(setup: Setup) -> Setup {
    let jaas = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="secret" user_node="secret";"#;
    tls::with_stores(setup).with_all(&[
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_SSL",
        ),
        ("listener.name.controller.ssl.client.auth", "required"),
        ("listener.name.controller.plain.sasl.jaas.config", jaas),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.controller.protocol", "PLAIN"),
    ])
}

/// Each node also finds itself, under another name than its listener's.
fn servers(nodes: &[Setup]) -> String {
    let addresses = Vec::from_iter(nodes.iter().map(Setup::controllers));
    addresses.join(",").replace("127.0.0.1", "localhost")
}

fn standalone(node: &Setup, servers: &str) -> Setup {
    node.clone().with_dynamic_quorum("--standalone", servers)
}

#[test]
fn a_running_quorum_rejects_the_format_and_the_first_start_of_another() {
    let home = tempfile::tempdir().expect("a home");
    let nodes = [1, 2, 3].map(|id| secured(setup(home.path(), id)));
    let servers = servers(&nodes);
    let [first, second, third] = nodes.each_ref().map(|node| standalone(node, &servers));
    first.format();
    third.format();
    let mut running = third.start();

    let error = second.try_format().expect_err("rejected");
    assert!(error.contains("would start a second one"), "{error}");
    assert!(error.contains(REMEDY), "{error}");
    assert!(!second.data().join("meta.properties").exists());
    let error = first.try_start(TIMEOUT).err().expect("rejected");
    assert!(
        error.contains("has one") && error.contains(REMEDY),
        "{error}"
    );

    assert!(running.stop().0.success());
    let error = first.try_start(TIMEOUT).err().expect("rejected");
    assert!(error.contains("an earlier start"), "{error}");

    let mut running = third.start();
    std::fs::remove_dir_all(first.data()).expect("removed");
    let first = nodes[0].clone().with_dynamic_quorum(REMEDY, &servers);
    let _joined = first.format_and_start();
    // The first voter restarts beside a node that knows its epoch.
    running.kill();
    let _running = third.start();
    Cli(third.bootstrap()).text("topic create t --replication-factor 2");
}

/// Formats the node as the package's instructions do, with a random cluster id.
fn format_without_id(node: &Setup) -> Result<(), String> {
    let file = node.config().display().to_string();
    let outcome = trialog(&["format", "--standalone", "-c", &file]);
    (outcome.code == 0).then_some(()).ok_or(outcome.text())
}

#[test]
fn a_cluster_with_another_id_rejects_the_format_and_the_first_start_too() {
    let home = tempfile::tempdir().expect("a home");
    let nodes = [1, 2, 3].map(|id| setup(home.path(), id));
    let servers = servers(&nodes);
    let [first, second, third] = nodes.each_ref().map(|node| standalone(node, &servers));
    format_without_id(&first).expect("all servers are silent");
    format_without_id(&third).expect("all servers are silent");
    let _running = third.start();

    let error = format_without_id(&second).expect_err("rejected");
    assert!(error.contains("already belongs to a cluster"), "{error}");
    assert!(error.contains(REMEDY), "{error}");
    assert!(!second.data().join("meta.properties").exists());
    let error = first.try_start(TIMEOUT).err().expect("rejected");
    assert!(error.contains("has one"), "{error}");

    // A node that lists only itself is a separate cluster.
    let separate = standalone(&nodes[1], &nodes[1].controllers());
    format_without_id(&separate).expect("it lists no other node");
    let _separate = separate.start();
}

#[test]
fn one_of_three_nodes_that_start_together_runs() {
    let home = tempfile::tempdir().expect("a home");
    let nodes = [1, 2, 3].map(|id| setup(home.path(), id));
    let servers = servers(&nodes);
    let nodes = nodes.map(|node| standalone(&node, &servers));
    // Two have the same cluster id, and one has another.
    nodes[..2].iter().for_each(Setup::format);
    format_without_id(&nodes[2]).expect("all servers are silent");
    let results = std::thread::scope(|scope| {
        let starts = (nodes.each_ref()).map(|node| scope.spawn(|| node.try_start(TIMEOUT)));
        starts.map(|start| start.join().expect("no panic"))
    });
    let errors = Vec::from_iter(results.iter().filter_map(|result| result.as_ref().err()));
    assert_eq!(errors.len(), 2, "{errors:?}");
    assert!(
        errors.iter().all(|error| error.contains(REMEDY)),
        "{errors:?}"
    );
}

#[test]
fn a_server_that_hangs_does_not_prevent_the_format() {
    let home = tempfile::tempdir().expect("a home");
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let server = silent.local_addr().expect("an address").to_string();
    let node = standalone(&setup(home.path(), 1), &server);
    let started = Instant::now();
    node.format();
    assert!(started.elapsed() < Duration::from_secs(20));
    drop(silent);
    let _running = node.start();
}
