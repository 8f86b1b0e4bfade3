//! Three nodes beside Apache Kafka's three: how long writes fail when a node dies.

use std::io;
use std::thread;
use std::time::Instant;

use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{
    CreateTopicsRequest, DescribeQuorumRequest, ElectLeadersRequest, TopicName,
};
use kafka_protocol::records::Compression;
use trialog_tests::broker::Kind;
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::wait::until;

use crate::Line;

/// Deaths of each kind; the figure is the median.
const DEATHS: usize = 3;
/// Apache Kafka's defaults, which its own setup of the tests shortens.
pub const DEFAULTS: [(&str, &str); 2] = [
    ("broker.session.timeout.ms", "9000"),
    ("broker.heartbeat.interval.ms", "2000"),
];

/// How long writes fail after `kill -9` of a node.
pub fn measure_failover() -> Vec<Line> {
    let mut lines = Vec::new();
    let (ours, kafka) = (outages(Kind::Trialog), outages(Kind::Kafka));
    let whats = ["a leader dies", "the active controller dies"];
    for ((what, ours), kafka) in whats.iter().zip(ours).zip(kafka) {
        let what = format!("{what}: until all partitions take writes");
        lines.push(Line::beside(what, "s", ours, kafka));
    }
    lines
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Seconds without writes after the death of a leader, and of the active controller.
fn outages(kind: Kind) -> [f64; 2] {
    let mut cluster = Cluster::start_measured(kind, &DEFAULTS);
    create(&cluster, "t", NODES);
    [false, true].map(|of_controller| {
        let all: Vec<f64> = (0..DEATHS)
            .map(|_| outage(&mut cluster, of_controller))
            .collect();
        eprintln!(
            "{kind:?}, active controller: {of_controller}: seconds without writes: {all:.1?}"
        );
        median(all)
    })
}

fn outage(cluster: &mut Cluster, of_controller: bool) -> f64 {
    let controller = active_controller(cluster);
    let victim = if of_controller {
        controller
    } else {
        (controller + 1) % NODES
    };
    let nodes = cluster.bootstraps();
    let mut others = nodes.clone();
    others.remove(victim);
    let began = Instant::now();
    cluster.kill(victim);
    thread::scope(|scope| {
        for partition in 0..NODES {
            let others = &others;
            scope.spawn(move || {
                until("a record is acknowledged", || {
                    let written = others.iter().map(|node| write(node, "t", partition));
                    written.into_iter().any(|written| written.is_ok())
                });
            });
        }
    });
    let took = began.elapsed().as_secs_f64();
    cluster.restart(victim);
    until("each node leads a partition again", || {
        let elect = ElectLeadersRequest::default()
            .with_topic_partitions(None)
            .with_timeout_ms(10_000);
        let elected = Client::connect(&nodes[0]).and_then(|mut node| node.call(2, &elect));
        elected.is_ok() && is_balanced(&nodes[0], "t").unwrap_or(false)
    });
    took
}

/// Writes a record if `node` leads the partition.
fn write(node: &str, topic: &str, partition: usize) -> io::Result<()> {
    let record = batch(&[b"a record".to_vec()], PLAIN, Compression::None);
    let mut client = Client::connect(node)?;
    match client.produce(topic, partition as i32, -1, record)? {
        (0, _) => Ok(()),
        (error, _) => Err(io::Error::other(format!("error {error}"))),
    }
}

/// Where the leader of the metadata log is.
fn active_controller(cluster: &Cluster) -> usize {
    let topic = TopicData::default()
        .with_topic_name(TopicName(text("__cluster_metadata")))
        .with_partitions(vec![PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let mut client = Client::connect(&cluster.bootstraps()[0]).expect("it serves");
    let response = client.call(1, &request).expect("an answer");
    let leader = response.topics[0].partitions[0].leader_id.0;
    usize::try_from(leader - 1).expect("a controller is active")
}

/// Creates a topic with a replica of each partition on each node. The nodes lead the partitions in turn.
fn create(cluster: &Cluster, name: &str, partitions: usize) {
    let assignments = (0..partitions).map(|first| {
        let replicas = (0..NODES).map(|nth| ((first + nth) % NODES + 1) as i32);
        CreatableReplicaAssignment::default()
            .with_partition_index(first as i32)
            .with_broker_ids(replicas.map(Into::into).collect())
    });
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(name)))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(assignments.collect());
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(30_000);
    let nodes = cluster.bootstraps();
    let created = Client::connect(&nodes[0]).and_then(|mut node| node.call(7, &request));
    assert_eq!(created.expect("an answer").topics[0].error_code, 0);
    until("every partition takes writes", || {
        let mut each = (0..partitions).zip(nodes.iter().cycle());
        is_balanced(&nodes[0], name).unwrap_or(false)
            && each.all(|(partition, node)| write(node, name, partition).is_ok())
    });
}

/// Is every replica in sync, and does every first one lead?
fn is_balanced(node: &str, topic: &str) -> io::Result<bool> {
    let metadata = Client::connect(node)?.metadata()?;
    let is_topic = |name: &TopicName| name.0.as_str() == topic;
    let mut topics = metadata.topics.iter();
    let topic = topics.find(|topic| topic.name.as_ref().is_some_and(is_topic));
    Ok(topic.is_some_and(|topic| {
        topic.partitions.iter().all(|partition| {
            partition.isr_nodes.len() == NODES
                && partition.replica_nodes.first() == Some(&partition.leader_id)
        })
    }))
}
