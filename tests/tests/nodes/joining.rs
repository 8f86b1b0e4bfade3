//! Obstacles to a node joining its cluster: idle clients, a wrong cluster id, and a silent name server.

use std::fs;
use std::net::{TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::records::Compression;
use trialog_tests::broker::{self, Kind, Setup, binary, free_address};
use trialog_tests::cli::Process;
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::wait::until;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A formatted combined node, and a broker that reaches it as `host`.
fn controller_and_broker(home: &Path, host: &str) -> (Setup, Setup) {
    let [first, second] = ["1", "2"].map(|id| {
        Setup::new(Kind::Trialog, &home.join(id), &home.join(id).join("data")).with("node.id", id)
    });
    let voters = format!("1@{}", first.controllers().replace("127.0.0.1", host));
    let second = second
        .only_broker()
        .with("controller.quorum.voters", &voters);
    first.format();
    second.format();
    (first, second)
}

#[test]
fn a_broker_joins_and_replicates_while_idle_clients_hold_all_descriptors() {
    let home = tempfile::tempdir().unwrap();
    let (first, second) = controller_and_broker(home.path(), "127.0.0.1");
    let address = first.bootstrap();
    let leader = first.with_open_files(1024).start();
    let mut client = leader.client();
    let is_served = || {
        Client::connect(&address)
            .and_then(|mut client| client.metadata())
            .is_ok()
    };
    let mut idle = Vec::new();
    // In rounds that fit the listen backlog.
    while is_served() {
        idle.extend((0..60).map(|_| TcpStream::connect(&address).unwrap()));
        assert!(idle.len() <= 540, "clients are not limited");
    }
    idle.extend((0..60).map(|_| TcpStream::connect(&address).unwrap()));

    let _follower = second.start();
    let replicas = CreatableReplicaAssignment::default().with_broker_ids(vec![1.into(), 2.into()]);
    let topic = CreatableTopic::default()
        .with_name(text("t").into())
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![replicas]);
    let create = CreateTopicsRequest::default().with_topics(vec![topic]);
    assert_eq!(client.call(5, &create).unwrap().topics[0].error_code, 0);
    let records = batch(&[vec![1]], PLAIN, Compression::None);
    assert_eq!(client.produce("t", 0, -1, records).unwrap(), (0, 0));
    let segment = second.data().join("t-0/00000000000000000000.log");
    until("the follower has the record", || {
        segment.metadata().is_ok_and(|file| file.len() > 0)
    });

    drop(idle);
    until("clients are served again", is_served);
}

#[test]
fn a_random_cluster_id_is_reported_by_format_and_by_both_nodes() {
    let home = tempfile::tempdir().unwrap();
    let trialog = |arguments: &[&str]| {
        let mut command = Command::new(binary());
        command
            .current_dir(&home)
            .env_remove("CLUSTER_ID")
            .args(arguments);
        command
    };
    let addresses = [(); 3].map(|()| free_address());
    let [one, two, three] = &addresses;
    for (id, address) in (1..).zip(&addresses) {
        let properties = format!(
            "process.roles=controller\nnode.id={id}\nlog.dirs=data{id}\nlisteners=CONTROLLER://{address}\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@{one},2@{two},3@{three}\n"
        );
        fs::write(home.path().join(id.to_string()), properties).unwrap();
    }
    let (_, _, unformatted) = broker::finish(&mut trialog(&["start", "1"]), TIMEOUT);
    assert!(unformatted.contains("format -c 1 -t ID"), "{unformatted}");

    let id = broker::run(&mut trialog(&["random-uuid"]), TIMEOUT);
    let id = id.trim();
    assert_eq!(id.len(), 22);
    let (_, out, warning) = broker::finish(
        trialog(&["format", "-c", "1"]).env("CLUSTER_ID", id),
        TIMEOUT,
    );
    assert!(out.contains(id) && warning.is_empty(), "{out}{warning}");
    let (status, _, warning) = broker::finish(&mut trialog(&["format", "-c", "2"]), TIMEOUT);
    assert!(status.success());
    for hint in ["CLUSTER_ID", "trialog random-uuid", "trialog status"] {
        assert!(warning.contains(hint), "{warning}");
    }

    let nodes = ["1", "2"].map(|node| Process::spawn(&mut trialog(&["start", node])));
    for (node, other) in nodes.iter().zip([2, 1]) {
        until("the node logs the mismatch in both directions", || {
            let log = node.stderr();
            log.contains(id)
                && log.contains(&format!("mismatch: rejected a request from node {other}"))
                && log.contains(&format!("mismatch: controller {other}"))
        });
    }
}

/// Runs itself again in private mount and network namespaces, which have their own resolver files and only a loopback interface.
#[test]
#[ignore = "needs ip, namespaces"]
fn a_broker_joins_although_the_first_name_server_is_silent() {
    const INSIDE: &str = "TRIALOG_TEST_PRIVATE_RESOLVER";
    let home = tempfile::tempdir().unwrap();
    if std::env::var_os(INSIDE).is_some() {
        let _silent = UdpSocket::bind("127.0.0.2:53").unwrap();
        let working = UdpSocket::bind("127.0.0.3:53").unwrap();
        std::thread::spawn(move || serve_dns(&working));
        let (first, second) = controller_and_broker(home.path(), "controller.test");
        let (controller, broker) = (first.start(), second.start());
        assert_eq!(controller.client().metadata().unwrap().brokers.len(), 2);
        assert!(broker.log_tail().contains("lookup of controller.test took"));
        return;
    }
    let resolver = "nameserver 127.0.0.2\nnameserver 127.0.0.3\noptions timeout:3\n";
    fs::write(home.path().join("resolv.conf"), resolver).unwrap();
    fs::write(home.path().join("nsswitch.conf"), "hosts: dns\n").unwrap();
    let isolated = || {
        let script = "ip link set lo up && mount --bind resolv.conf /etc/resolv.conf && mount --bind nsswitch.conf /etc/nsswitch.conf && exec \"$@\"";
        let mut command = Command::new("unshare");
        command
            .current_dir(&home)
            .args(["-rmn", "sh", "-c", script, "sh"]);
        command
    };
    let mut test = isolated();
    test.env(INSIDE, "1").arg(std::env::current_exe().unwrap());
    test.args(["--include-ignored", "the_first_name_server_is_silent"]);
    let out = broker::run(&mut test, 2 * TIMEOUT);
    assert!(out.contains("1 passed"), "{out}");
}

/// Resolves every name to ::1, where nothing listens, and to 127.0.0.1.
fn serve_dns(socket: &UdpSocket) {
    let mut query = [0; 512];
    while let Ok((len, sender)) = socket.recv_from(&mut query) {
        let kind = query[len - 3];
        let address: &[u8] = if kind == 1 {
            &[127, 0, 0, 1]
        } else {
            &1_u128.to_be_bytes()
        };
        let flags_and_counts = [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
        let record = [0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 0, 0, address.len() as u8];
        let response = [
            &query[..2],
            &flags_and_counts,
            &query[12..len],
            &record,
            address,
        ];
        socket.send_to(&response.concat(), sender).unwrap();
    }
}
