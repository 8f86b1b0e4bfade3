//! TLS listeners and connections between nodes, over real sockets.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup, free_address};
use trialog_tests::client::{Client, PLAIN, PRODUCE, batch, produce_request};
use trialog_tests::cluster::Cluster;
use trialog_tests::tls;
use trialog_tests::wait::until;

/// A node with an SSL listener beside its plaintext one, and that listener's address.
fn setup() -> (Setup, String) {
    let secure = free_address();
    let setup = Setup::temporary(Kind::Trialog).with_listener("SECURE", "SSL", &secure);
    (setup, secure)
}

fn start(adjust: impl FnOnce(Setup) -> Setup) -> (Broker, String) {
    let (setup, secure) = setup();
    (adjust(setup).format_and_start(), secure)
}

fn connect(secure: &str, certificate: Option<&str>) -> Client {
    Client::connect_tls(secure, &tls::context(certificate)).unwrap()
}

#[test]
fn pipelined_requests_of_every_size_arrive_intact() {
    let (_node, secure) = start(tls::with_stores);
    let mut client = connect(&secure, None);
    client.create_topic("t", 1, &[]).unwrap();
    let sizes = [1, 900_000, 100, 16_300, 16_384, 0, 300_000, 2_000, 70_000];
    let value = |size: usize| Vec::from_iter((0..size).map(|at| ((at + size) % 251) as u8));
    let requests = sizes
        .map(|size| produce_request("t", 0, -1, batch(&[value(size)], PLAIN, Compression::None)));
    for id in requests.map(|request| client.send(PRODUCE, &request).unwrap()) {
        assert_eq!(client.produced(id).unwrap().0, 0);
    }
    let read = client.read_all("t", 0).unwrap();
    assert!(
        read.iter()
            .map(|record| record.value.as_deref().unwrap())
            .eq(sizes.map(value).iter().map(Vec::as_slice))
    );
}

#[test]
fn each_failure_gets_an_alert_a_log_line_and_a_count() {
    let (node, secure) = start(|setup| {
        tls::with_stores(setup)
            .with("ssl.client.auth", "required")
            .with_metrics()
    });
    let mut silent = TcpStream::connect(&secure).unwrap();
    silent.write_all(&[22, 3]).unwrap();
    // A health check is no failure.
    drop(TcpStream::connect(&secure).unwrap());

    let mut plaintext = TcpStream::connect(&secure).unwrap();
    plaintext.write_all(&[0, 0, 0, 10, 0, 18]).unwrap();
    let mut alert = Vec::new();
    plaintext.read_to_end(&mut alert).unwrap();
    assert_eq!(alert, [21, 3, 3, 0, 2, 2, 50]);
    node.await_log("sent plaintext to a TLS listener");

    for (certificate, alert, line) in [
        (None, "CertificateRequired", "the peer sent no certificate"),
        (Some("expired"), "CertificateExpired", "expired at 20"),
        (Some("foreign"), "UnknownCA", "CN=Foreign CA"),
    ] {
        let error = connect(&secure, certificate)
            .metadata()
            .unwrap_err()
            .to_string();
        assert!(error.contains(alert), "{error}");
        node.await_log(line);
    }

    assert!(Client::connect_tls(&node.bootstrap(), &tls::context(None)).is_err());
    node.await_log("this listener has no TLS");

    let mut alice = connect(&secure, Some("alice"));
    alice.metadata().unwrap();
    node.await_log("did not complete it within 10 s");
    assert_eq!(silent.read(&mut [0]).unwrap(), 0);
    alice.metadata().unwrap();

    // Ciphertext that was altered on its way.
    alice
        .stream()
        .write_all(&[[23, 3, 3, 0, 20].as_slice(), &[0; 20]].concat())
        .unwrap();
    assert!(
        alice
            .frame()
            .unwrap_err()
            .to_string()
            .contains("BadRecordMac")
    );
    node.await_log("cannot decrypt");

    let scraped = node.scrape();
    for (event, count) in [
        ("plaintext", 1),
        ("certificate_expired", 1),
        ("certificate_rejected", 2),
        ("timeout", 1),
        ("protocol_error", 1),
    ] {
        let line = format!("trialog_tls_failures_total{{event=\"tls_{event}\"}} {count}\n");
        assert!(scraped.contains(&line), "{line}");
    }
}

#[test]
fn a_changed_key_store_is_used_without_a_restart() {
    let install = |home: &Path, name: &str| {
        let [staged, path] = ["staged", "keys.pem"].map(|file| home.join(file));
        std::fs::copy(tls::fixture(name), &staged).unwrap();
        std::fs::rename(staged, &path).unwrap();
        path.display().to_string()
    };
    let (node, secure) = start(|setup| {
        let keys = install(setup.home(), "node.pem");
        setup
            .with_second_driver()
            .with("ssl.keystore.type", "PEM")
            .with("listener.name.secure.ssl.keystore.location", &keys)
    });
    let serves_new_name = || {
        let session = tls::context(None).connect("renewed.test").unwrap();
        trialog_tls::Stream::handshake(session, TcpStream::connect(&secure).unwrap()).is_ok()
    };
    install(node.home(), "ca.pem");
    node.await_log("it has no private key");
    let mut connected = connect(&secure, None);
    assert!(!serves_new_name());
    install(node.home(), "renewed.pem");
    node.await_log("tls_reloaded");
    assert!(serves_new_name());
    connected.metadata().unwrap();
}

#[test]
fn an_unusable_store_stops_the_start() {
    let setup = tls::with_stores(setup().0).with("ssl.keystore.password", "wrong-secret");
    setup.format();
    let log = setup.try_start(Duration::from_secs(60)).err().unwrap();
    assert!(
        log.contains("exit status: 78") && log.contains("listener SECURE: ssl.keystore.location="),
        "{log}"
    );
    assert!(
        log.contains("ssl.keystore.password is wrong") && !log.contains("-secret"),
        "{log}"
    );
}

fn with_tls_between_nodes(setup: Setup) -> Setup {
    tls::with_stores(setup)
        .with(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
        )
        .with_listener("BROKERS", "SSL", &free_address())
        .with("inter.broker.listener.name", "BROKERS")
        .with("ssl.client.auth", "required")
}

#[test]
fn nodes_elect_and_replicate_over_tls() {
    let properties = [
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "3"),
    ];
    let cluster = Cluster::start_with(Kind::Trialog, &properties, with_tls_between_nodes);
    let cli = cluster.cli();
    cli.pipe("produce t", "replicated\n");
    assert_eq!(cli.text("consume t --exit"), "replicated\n");
}

#[test]
fn a_node_rejects_a_peer_whose_certificate_names_another_host() {
    let (other, secure) = start(|setup| {
        setup
            .with("ssl.keystore.type", "PEM")
            .with("ssl.keystore.location", &tls::fixture("elsewhere.pem"))
    });
    let home = tempfile::tempdir().unwrap();
    let setup = tls::with_stores(
        Setup::new(Kind::Trialog, home.path(), &home.path().join("data")).only_broker(),
    )
    .with("node.id", "2")
    .with("controller.quorum.voters", &format!("1@{secure}"))
    .with(
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
    );
    setup.format();
    let mut start = std::process::Command::new(trialog_tests::broker::binary());
    let broker = trialog_tests::cli::Process::spawn(
        start
            .arg("start")
            .arg(home.path().join("server.properties")),
    );
    until("the broker reports the host", || {
        broker.stderr().contains("but not for 127.0.0.1")
    });
    other.await_log("the peer rejected this side's certificate");
}
