//! The manual's way to repair a damaged replica, on three brokers with one separate controller.

use std::fs;

use kafka_protocol::records::Compression;
use trialog_tests::client::{Client, PLAIN, batch};
use trialog_tests::cluster::{Cluster, until};

use super::topic_command;

#[test]
fn a_damaged_replica_that_is_moved_away_is_copied_again() {
    let mut cluster = Cluster::start_separate(1, &[]);
    let leader = cluster.bootstraps().remove(0);
    topic_command(
        &leader,
        &["--create", "--topic", "t", "--replica-assignment", "1:2:3"],
    );
    let mut client = Client::connect(&leader).expect("it serves");
    until("a record is acknowledged", || {
        let record = batch(&[b"a record".to_vec()], PLAIN, Compression::None);
        client.produce("t", 0, -1, record).expect("an answer").0 == 0
    });
    let mut partition = || {
        client
            .metadata()
            .expect("an answer")
            .topics
            .remove(0)
            .partitions
            .remove(0)
    };
    let directory = cluster.data(2).join("t-0");
    let segment = directory.join("00000000000000000000.log");

    cluster.stop(2);
    let whole = fs::read(&segment).expect("a segment");
    fs::write(&segment, &whole[..whole.len() / 2]).expect("damaged");
    cluster.restart(2);
    until("the leader knows that the replica is offline", || {
        let brokers = Client::connect(&leader).and_then(|mut own| own.metadata());
        brokers.is_ok_and(|own| own.brokers.len() == 3) && partition().offline_replicas.len() == 1
    });

    cluster.stop(2);
    fs::remove_dir_all(&directory).expect("moved away");
    cluster.restart(2);
    until("the replica is in sync again", || {
        let partition = partition();
        partition.isr_nodes.len() == 3 && partition.offline_replicas.is_empty()
    });
    assert_eq!(fs::read(&segment).expect("a new copy"), whole);
}
