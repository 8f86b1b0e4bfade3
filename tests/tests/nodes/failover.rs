//! A killed node is replaced although no timeout can expire within the test.

use std::process::Command;

use kafka_protocol::records::Compression;
use serde_json::json;
use trialog_tests::broker::{Kind, binary, run};
use trialog_tests::client::{Client, PLAIN, batch};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::wait::{TIMEOUT, until};

use super::logs::{await_line, lines};

#[test]
fn a_killed_controller_is_replaced_without_a_timeout() {
    let properties = [
        ("broker.session.timeout.ms", "600000"),
        ("controller.quorum.fetch.timeout.ms", "600000"),
        ("replica.lag.time.max.ms", "600000"),
    ];
    let mut cluster = Cluster::start_with(Kind::Trialog, &properties, |setup| {
        setup.with_variable("TRIALOG_LOG_FORMAT", "json")
    });
    let logs = Vec::from_iter(
        cluster
            .all_running()
            .iter()
            .map(|node| node.log_path().to_owned()),
    );
    let nodes = cluster.bootstraps();
    let create = format!("topic create t -p 3 -r 3 -b {}", nodes[0]);
    run(Command::new(binary()).args(create.split(' ')), TIMEOUT);
    write_to_all_partitions(&nodes);

    // Each controller probes a broker when it sees it unfenced, which precedes the topic.
    until("all nodes know the topic", || {
        (0..NODES).all(|at| cluster.topics(at).contains_key("t"))
    });
    let elections = lines(&logs)
        .into_iter()
        .filter(|line| line["event"] == "controller_elected");
    let latest = elections.max_by_key(|line| line["epoch"].as_u64());
    let controller = latest
        .and_then(|line| line["leader"].as_u64())
        .expect("an election");
    cluster.kill(controller as usize - 1);
    write_to_all_partitions(&nodes);
    for role in ["controller", "broker"] {
        await_line(
            &logs,
            &json!({"event": "failover", "failed_node": controller, "role": role, "reason": "connection_refused"}),
        );
    }
}

pub fn write_to_all_partitions(nodes: &[String]) {
    for partition in 0..NODES as i32 {
        until("a node acknowledges a record", || {
            nodes.iter().any(|node| {
                let record = batch(&[b"a record".to_vec()], PLAIN, Compression::None);
                let result = Client::connect(node)
                    .and_then(|mut node| node.produce("t", partition, -1, record));
                matches!(result, Ok((0, _)))
            })
        });
    }
}
