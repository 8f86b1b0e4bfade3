//! A broker repairs a corrupt replica by itself. Three brokers with one separate controller.

use std::fs;
use std::path::Path;

use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::records::Compression;
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

pub const SEGMENT: &str = "00000000000000000000.log";

/// Creates the topic `t` with one partition on brokers 1, 2 and 3, led by the first.
pub fn create_replicated_topic(client: &mut Client) {
    let replicas =
        CreatableReplicaAssignment::default().with_broker_ids([1, 2, 3].map(Into::into).into());
    let topic = CreatableTopic::default()
        .with_name(TopicName(text("t")))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![replicas]);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(30_000);
    assert_eq!(
        client.call(7, &request).expect("a response").topics[0].error_code,
        0
    );
    until("a record is acknowledged", || {
        let record = batch(&[b"a record".to_vec()], PLAIN, Compression::None);
        client.produce("t", 0, -1, record).expect("a response").0 == 0
    });
}

/// The contents of the first segment in each directory that a finished repair has left.
pub fn corrupt_segments(log_dir: &Path) -> Vec<Vec<u8>> {
    let entries = fs::read_dir(log_dir).expect("a log directory").flatten();
    let kept = entries.filter(|entry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        name.starts_with("t-0.corrupt-") && name.ends_with("-stray")
    });
    kept.filter_map(|entry| fs::read(entry.path().join(SEGMENT)).ok())
        .collect()
}

#[test]
fn a_corrupt_replica_is_set_aside_and_replicated_again() {
    let mut cluster = Cluster::start_separate(1, &[]);
    let mut client = Client::connect(&cluster.bootstraps()[0]).expect("it serves");
    create_replicated_topic(&mut client);
    let log_dir = cluster.data(2).to_owned();
    let segment = log_dir.join("t-0").join(SEGMENT);
    for lost_bytes in [1, 2] {
        cluster.stop(2);
        let intact = fs::read(&segment).expect("a segment");
        let corrupt = &intact[..intact.len() - lost_bytes];
        fs::write(&segment, corrupt).expect("a writable file");
        cluster.restart(2);
        until("the corrupt files are kept", || {
            let kept = corrupt_segments(&log_dir);
            kept.len() == lost_bytes && kept.iter().any(|segment| segment == corrupt)
        });
        until("the replica is in sync again", || {
            let partition = &client.metadata().expect("a response").topics[0].partitions[0];
            partition.isr_nodes.len() == 3 && partition.offline_replicas.is_empty()
        });
        assert_eq!(fs::read(&segment).expect("a new segment"), intact);
    }
}
