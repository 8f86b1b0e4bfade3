//! Voters of Trialog and Apache Kafka in one dynamic quorum, changed with Kafka's `kafka-metadata-quorum`.

use std::path::Path;

use trialog_tests::broker::{Broker, Kind, Setup, finish, java};
use trialog_tests::wait::{TIMEOUT, until};
use trialog_wire::wire::describe_quorum_request::{PartitionData, TopicData};
use trialog_wire::wire::{DescribeQuorumRequest, ErrorCode, describe_quorum_response};

/// Each call picks new ports, so a voter that restarts with it must update its endpoint.
fn controller(home: &Path, kind: Kind, id: i32) -> Setup {
    let home = home.join(id.to_string());
    let setup = Setup::new(kind, &home, &home.join("data")).only_controller();
    // The short session that the tests give Kafka would expire between two heartbeats of the broker.
    let setup = setup.with("broker.session.timeout.ms", "30000");
    setup.with("node.id", &id.to_string())
}

fn start(setup: Setup, flag: &str, servers: &str) -> Broker {
    let setup = setup.with_dynamic_quorum(flag, servers);
    if !setup.data().exists() {
        setup.format();
    }
    setup.start()
}

fn tool(broker: &Broker, arguments: &[&str]) -> Option<String> {
    let mut command = java("org.apache.kafka.tools.MetadataQuorumCommand");
    command
        .args(["--bootstrap-server", &broker.bootstrap()])
        .args(arguments);
    let (status, out, err) = finish(&mut command, TIMEOUT);
    println!("{arguments:?}: {out}{err}");
    status.success().then_some(out)
}

/// Waits for a description of the quorum that satisfies `holds`.
fn await_quorum(
    broker: &Broker,
    what: &str,
    holds: impl Fn(&describe_quorum_response::PartitionData) -> bool,
) -> describe_quorum_response::PartitionData {
    let request = DescribeQuorumRequest {
        topics: vec![TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![PartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut quorum = describe_quorum_response::PartitionData::default();
    until(what, || {
        quorum = call(broker, &request).topics.remove(0).partitions.remove(0);
        quorum.error_code == ErrorCode::NONE && holds(&quorum)
    });
    quorum
}

fn call(
    broker: &Broker,
    request: &DescribeQuorumRequest,
) -> trialog_wire::wire::DescribeQuorumResponse {
    use std::io::Write;
    let mut client = broker.client();
    let frame = trialog_wire::wire::request_frame(2, 1, None, request).expect("a frame");
    client.stream().write_all(&frame.to_bytes()).expect("sent");
    let response = client.frame().expect("a response");
    trialog_wire::wire::decode_response::<DescribeQuorumRequest>(response, 2)
        .expect("decoded")
        .1
}

fn add(home: &Path, broker: &Broker, id: i32) {
    await_quorum(broker, "the controller observes", |quorum| {
        let mut observers = quorum.observers.iter();
        observers.any(|observer| observer.replica_id == id && observer.last_caught_up_timestamp > 0)
    });
    let file = home
        .join(format!("{id}/server.properties"))
        .display()
        .to_string();
    tool(broker, &["--command-config", &file, "add-controller"]).expect("added");
}

fn remove(broker: &Broker, id: i32) {
    let quorum = await_quorum(broker, "the quorum has a leader", |_| true);
    let voter = quorum
        .current_voters
        .iter()
        .find(|voter| voter.replica_id == id);
    let directory = format!(
        "--controller-directory-id={}",
        voter.expect("a voter").replica_directory_id
    );
    tool(
        broker,
        &[
            "remove-controller",
            "--controller-id",
            &id.to_string(),
            &directory,
        ],
    )
    .expect("removed");
    await_quorum(broker, "another voter leads", |quorum| {
        quorum.leader_id != id
            && quorum
                .current_voters
                .iter()
                .all(|voter| voter.replica_id != id)
    });
}

#[test]
#[ignore = "needs kafka"]
fn a_dynamic_quorum_passes_to_apache_kafka_and_back() {
    let home = tempfile::tempdir().expect("a home");
    let home = home.path();
    let setups = [
        (Kind::Trialog, 1),
        (Kind::Kafka, 2),
        (Kind::Trialog, 3),
        (Kind::Kafka, 1),
        (Kind::Trialog, 2),
    ];
    let setups = setups.map(|(kind, id)| controller(home, kind, id));
    let servers = Vec::from_iter(setups.iter().map(Setup::controllers)).join(",");
    let [first, second, third, first_as_kafka, second_as_trialog] = setups;
    let join = |setup| start(setup, "--no-initial-controllers", &servers);
    let mut first = start(first, "--standalone", &servers);
    let broker = Setup::new(Kind::Trialog, &home.join("4"), &home.join("4/data"));
    let broker = join(broker.only_broker().with("node.id", "4"));
    let cli = broker.cli();

    // Trialog adds a Kafka voter and hands over to it. Kafka then adds Trialog voters.
    let mut second = join(second);
    add(home, &broker, 2);
    cli.text("topic create a");
    remove(&broker, 1);
    let _third = join(third);
    add(home, &broker, 3);
    add(home, &broker, 1);
    cli.text("topic create b");

    // Each opens the other's directory, at a new address.
    for (old, new) in [
        (&mut first, first_as_kafka),
        (&mut second, second_as_trialog),
    ] {
        old.stop();
        *old = join(new);
        until("the voter set has the new address", || {
            let status = tool(&broker, &["describe", "--status"]);
            status.is_some_and(|status| status.contains(&old.controllers()))
        });
    }
    remove(&broker, 3);
    cli.text("topic create c");
    remove(&broker, 1);
    cli.text("topic create d");
    assert_eq!(
        cli.json("topic list")
            .to_string()
            .matches("\"name\"")
            .count(),
        4
    );
}
