//! Replication throttles, cordoned log directories and rack-aware reads, on real processes.

use std::cell::Cell;

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, FetchRequest, TopicName,
};
use kafka_protocol::records::Compression;
use trialog_tests::broker::{self, Setup};
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

const SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
const THROTTLED: &str =
    "-X leader.replication.throttled.replicas=* -X follower.replication.throttled.replicas=*";
const INVALID_REPLICA_ASSIGNMENT: i16 = 39;

#[test]
fn a_move_avoids_a_cordon_waits_for_its_throttle_and_attracts_the_consumers_of_its_rack() {
    let nodes = Cell::new(0);
    let properties = [("replica.selector.class", SELECTOR)];
    let mut cluster = Cluster::start_with(broker::target(), &properties, |setup| {
        nodes.set(nodes.get() + 1);
        setup.with("broker.rack", &format!("rack-{}", nodes.get()))
    });
    let cli = cluster.cli();
    let mut leader = cluster.running(0).client();
    cli.text(&format!("topic create t -p 1 -r 3 {THROTTLED}"));
    assert_eq!(reassign(&mut leader, &[1]), 0);
    until("only node 1 has a replica", || isr(&mut leader) == [1]);
    assert_eq!(reassign(&mut leader, &[1, 2]), 0);
    until("node 2 is in sync", || isr(&mut leader) == [1, 2]);

    // At least one of these two requests is forwarded to the controller.
    for (node, replicas) in [(2, [1, 2]), (3, [1, 3])] {
        cli.text(&format!(
            "cluster config --broker {node} -X cordoned.log.dirs=*"
        ));
        until("the controller rejects the cordoned broker", || {
            reassign(&mut leader, &[1, 2, 3]) == INVALID_REPLICA_ASSIGNMENT
        });
        assert_eq!(reassign(&mut leader, &replicas), INVALID_REPLICA_ASSIGNMENT);
        cli.text(&format!(
            "cluster config --broker {node} --delete-config cordoned.log.dirs"
        ));
        until("the cordon is gone", || {
            reassign(&mut leader, &[1, 2, 3]) == 0
        });
    }
    assert_eq!(reassign(&mut leader, &[1, 2]), 0);
    until("node 3 has no replica", || isr(&mut leader) == [1, 2]);

    // A rate of 0 holds the new replica, but not the one that is in sync.
    cli.text("cluster config --broker 1 -X leader.replication.throttled.rate=0");
    cli.text("cluster config --broker 2 -X follower.replication.throttled.rate=0");
    let shown = cli.json("cluster config --broker 1");
    assert_eq!(shown["leader.replication.throttled.rate"], "0");
    produce(&mut leader);
    assert_eq!(reassign(&mut leader, &[1, 2, 3]), 0);
    for _ in 0..20 {
        produce(&mut leader);
    }
    assert_eq!(isr(&mut leader), [1, 2]);
    let replicas = ["rack-1", "rack-2", "rack-3"].map(|rack| preferred_replica(&mut leader, rack));
    assert_eq!(replicas, [-1, 2, -1]);

    cli.text("cluster config --broker 1 -X leader.replication.throttled.rate=100000");
    until("node 3 is preferred", || {
        preferred_replica(&mut leader, "rack-3") == 3
    });
    let mut follower = cluster.running(2).client();
    until("node 3 serves all records", || {
        follower
            .fetch("t", 0, 0)
            .is_ok_and(|data| data.high_watermark == 21)
    });
}

#[test]
fn a_single_node_creates_no_topic_while_it_is_cordoned() {
    let (_home, broker) = Setup::serve_with(broker::target(), &[("cordoned.log.dirs", "*")]);
    let cli = broker.cli();
    let error = broker.client().create_topic("t", 1, &[]);
    assert!(error.is_err(), "{error:?}");
    cli.text("cluster config --broker 1 -X cordoned.log.dirs=");
    until("a topic is created", || {
        broker.client().create_topic("t", 1, &[]).is_ok()
    });
}

/// Moves `t-0`, and returns the error code.
fn reassign(client: &mut Client, replicas: &[i32]) -> i16 {
    let replicas = replicas.iter().copied().map(BrokerId).collect();
    let topic = ReassignableTopic::default()
        .with_name(TopicName(text("t")))
        .with_partitions(vec![
            ReassignablePartition::default().with_replicas(Some(replicas)),
        ]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let response = client.call(0, &request).expect("a response");
    response.responses[0].partitions[0].error_code
}

fn isr(client: &mut Client) -> Vec<i32> {
    let metadata = client.metadata().expect("a response");
    let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    let mut isr: Vec<i32> = partitions
        .flat_map(|partition| &partition.isr_nodes)
        .map(|id| id.0)
        .collect();
    isr.sort_unstable();
    isr
}

fn produce(client: &mut Client) {
    let records = batch(&[vec![0; 1000]], PLAIN, Compression::None);
    let (error, _) = client.produce("t", 0, -1, records).expect("a response");
    assert_eq!(error, 0);
}

fn preferred_replica(client: &mut Client, rack: &str) -> i32 {
    let topic = FetchTopic::default()
        .with_topic(TopicName(text("t")))
        .with_partitions(vec![
            FetchPartition::default().with_partition_max_bytes(1 << 20),
        ]);
    let request = FetchRequest::default()
        .with_rack_id(text(rack))
        .with_topics(vec![topic]);
    let response = client.call(12, &request).expect("a response");
    response.responses[0].partitions[0].preferred_read_replica.0
}
