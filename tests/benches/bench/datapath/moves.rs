//! Moves the only replica of each partition to another broker, without a throttle.

use std::time::Instant;

use trialog_tests::client::Client;
use trialog_tests::cluster::NODES;
use trialog_tests::transactional::call;
use trialog_tests::wait::Wait;
use trialog_wire::wire::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use trialog_wire::wire::metadata_request::MetadataRequestTopic;
use trialog_wire::wire::{AlterPartitionReassignmentsRequest, ErrorCode, MetadataRequest};

use super::table::Sample;
use super::target::Target;
use crate::meter::Usage;

pub fn run(target: &Target, topic: &str, megabytes: u64) -> (Sample, Usage) {
    let megabytes = target.settings.scaled(megabytes);
    target.fill(topic, megabytes);
    let client = &mut Client::connect(&target.bootstrap()).expect("the node serves");
    let next_broker = |replicas: Vec<i32>| vec![replicas[0] % NODES as i32 + 1];
    let planned = Vec::from_iter(replicas(client, topic).into_iter().map(next_broker));
    let partitions = (0..)
        .zip(&planned)
        .map(|(index, replicas)| ReassignablePartition {
            partition_index: index,
            replicas: Some(replicas.clone()),
            ..Default::default()
        });
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: topic.to_owned().into(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let (meter, started) = (target.meter(), Instant::now());
    assert_eq!(call(client, 0, &request).error_code, ErrorCode::NONE);
    Wait::SLOW
        .every_ms(50)
        .until("the moves end", || replicas(client, topic) == planned);
    let seconds = started.elapsed().as_secs_f64();
    let usage = meter.finish(megabytes * 1_000_000);
    (Sample::of([("Seconds", seconds)]), usage)
}

/// The brokers of each partition, in the order of the partitions.
fn replicas(client: &mut Client, topic: &str) -> Vec<Vec<i32>> {
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some(topic.to_owned().into()),
            ..Default::default()
        }]),
        ..Default::default()
    };
    let mut partitions = call(client, 9, &request).topics.remove(0).partitions;
    partitions.sort_by_key(|partition| partition.partition_index);
    partitions.into_iter().map(|it| it.replica_nodes).collect()
}
