//! `trialog status` says of Apache Kafka what it says of a node of ours.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use trialog_tests::broker::{Kind, Setup, binary, run};

/// The output of `trialog status --json` for one node with a topic, without the fields that differ between any two nodes.
fn status_of(kind: Kind) -> Value {
    let (_home, broker) = Setup::serve(kind);
    broker.client().create_topic("t", 3, &[]).expect("a topic");
    let mut command = Command::new(binary());
    command.args([
        "status",
        "--json",
        "--bootstrap-server",
        &broker.bootstrap(),
    ]);
    let mut said: Value =
        serde_json::from_str(&run(&mut command, Duration::from_secs(30))).expect("JSON");
    assert_eq!(said["nodes"][0]["address"], broker.bootstrap());
    said["nodes"][0]["address"].take();
    said["cluster_id"].take();
    let kafka_brokers = said["kafka_brokers"].take();
    assert_eq!(kafka_brokers == Value::from([1]), kind == Kind::Kafka);
    let budgets = said["nodes"][0]["memory_budgets"].take();
    assert_eq!(budgets == Value::Array(Vec::new()), kind == Kind::Kafka);
    said
}

#[test]
#[ignore = "needs kafka"]
fn one_node_of_either_is_the_same() {
    let kafka = status_of(Kind::Kafka);
    assert_eq!(kafka["active_controller"], 1, "{kafka}");
    assert_eq!(kafka["nodes"][0]["leads"], 3, "{kafka}");
    assert_eq!(kafka, status_of(Kind::Trialog));
}
