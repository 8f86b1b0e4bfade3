//! TLS listeners and connections between nodes, over real sockets.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup, free_port};
use trialog_tests::client::{Client, PLAIN, PRODUCE, batch, produce_request};
use trialog_tests::cluster::{Cluster, until};
use trialog_tests::{metrics, tls};

/// A node with an SSL listener beside its plaintext one.
struct Node {
    broker: Broker,
    secure: String,
    home: tempfile::TempDir,
}

impl Node {
    fn setup(home: &tempfile::TempDir, secure: &str) -> Setup {
        let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"));
        setup.with_listener("SECURE", "SSL", secure)
    }

    fn start(adjust: impl FnOnce(Setup, &tempfile::TempDir) -> Setup) -> Node {
        let (home, secure) = (tempfile::tempdir().unwrap(), free_address());
        let setup = adjust(Node::setup(&home, &secure), &home);
        setup.format();
        Node {
            broker: setup.start(),
            secure,
            home,
        }
    }

    fn client(&self, certificate: Option<&str>) -> Client {
        Client::connect_tls(&self.secure, &tls::context(certificate)).unwrap()
    }
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

#[track_caller]
fn await_log(broker: &Broker, text: &str) {
    until(text, || {
        std::fs::read_to_string(broker.log_path())
            .unwrap()
            .contains(text)
    });
}

#[test]
fn pipelined_requests_of_every_size_arrive_intact() {
    let node = Node::start(|setup, _| tls::with_stores(setup));
    let mut client = node.client(None);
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
    let endpoint = free_address();
    let node = Node::start(|setup, _| {
        tls::with_stores(setup)
            .with("ssl.client.auth", "required")
            .with_arguments(&["--metrics", &endpoint])
    });
    let mut silent = TcpStream::connect(&node.secure).unwrap();
    silent.write_all(&[22, 3]).unwrap();
    // A health check is no failure.
    drop(TcpStream::connect(&node.secure).unwrap());

    let mut plaintext = TcpStream::connect(&node.secure).unwrap();
    plaintext.write_all(&[0, 0, 0, 10, 0, 18]).unwrap();
    let mut alert = Vec::new();
    plaintext.read_to_end(&mut alert).unwrap();
    assert_eq!(alert, [21, 3, 3, 0, 2, 2, 50]);
    await_log(&node.broker, "sent plaintext to a TLS listener");

    for (certificate, alert, line) in [
        (None, "CertificateRequired", "the peer sent no certificate"),
        (Some("expired"), "CertificateExpired", "expired at 20"),
        (Some("foreign"), "UnknownCA", "CN=Foreign CA"),
    ] {
        let error = node.client(certificate).metadata().unwrap_err().to_string();
        assert!(error.contains(alert), "{error}");
        await_log(&node.broker, line);
    }

    assert!(Client::connect_tls(&node.broker.bootstrap(), &tls::context(None)).is_err());
    await_log(&node.broker, "this listener has no TLS");

    let mut alice = node.client(Some("alice"));
    alice.metadata().unwrap();
    await_log(&node.broker, "did not complete it within 10 s");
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
    await_log(&node.broker, "cannot decrypt");

    let (_, scraped) = metrics::get(&endpoint, "/metrics").unwrap();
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
    let install = |home: &tempfile::TempDir, name: &str| {
        let [staged, path] = ["staged", "keys.pem"].map(|file| home.path().join(file));
        std::fs::copy(tls::fixture(name), &staged).unwrap();
        std::fs::rename(staged, &path).unwrap();
        path.display().to_string()
    };
    let node = Node::start(|setup, home| {
        setup
            .with_second_driver()
            .with("ssl.keystore.type", "PEM")
            .with(
                "listener.name.secure.ssl.keystore.location",
                &install(home, "node.pem"),
            )
    });
    let serves_new_name = || {
        let session = tls::context(None).connect("renewed.test").unwrap();
        trialog_tls::Stream::handshake(session, TcpStream::connect(&node.secure).unwrap()).is_ok()
    };
    install(&node.home, "ca.pem");
    await_log(&node.broker, "it has no private key");
    let mut connected = node.client(None);
    assert!(!serves_new_name());
    install(&node.home, "renewed.pem");
    await_log(&node.broker, "tls_reloaded");
    assert!(serves_new_name());
    connected.metadata().unwrap();
}

#[test]
fn an_unusable_store_stops_the_start() {
    let home = tempfile::tempdir().unwrap();
    let setup = tls::with_stores(Node::setup(&home, &free_address()))
        .with("ssl.keystore.password", "wrong-secret");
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
    let cli = trialog_tests::cli::Cli(cluster.bootstraps().join(","));
    cli.pipe("produce t", "replicated\n");
    assert_eq!(cli.text("consume t --exit"), "replicated\n");
}

#[test]
fn a_node_rejects_a_peer_whose_certificate_names_another_host() {
    let other = Node::start(|setup, _| {
        setup
            .with("ssl.keystore.type", "PEM")
            .with("ssl.keystore.location", &tls::fixture("elsewhere.pem"))
    });
    let home = tempfile::tempdir().unwrap();
    let setup = tls::with_stores(
        Setup::new(Kind::Trialog, home.path(), &home.path().join("data")).only_broker(),
    )
    .with("node.id", "2")
    .with("controller.quorum.voters", &format!("1@{}", other.secure))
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
    await_log(&other.broker, "the peer rejected this side's certificate");
}
