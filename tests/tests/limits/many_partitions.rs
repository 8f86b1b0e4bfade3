//! A node with many partitions comes back with all of them, from a clean stop and from kill -9.

use trialog_tests::broker::{self, Kind, Setup};

#[test]
fn a_thousand_partitions_come_back() {
    let home = tempfile::tempdir().expect("a home");
    let setup = Setup::new(broker::target(), home.path(), &home.path().join("data"));
    come_back(&setup, 1000);
}

#[test]
fn a_node_has_more_partitions_than_it_may_open_files() {
    let home = tempfile::tempdir().expect("a home");
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"));
    come_back(&setup.with_open_files(128), 200);
}

fn come_back(setup: &Setup, partitions: i32) {
    setup.format();
    let mut running = setup.start();
    let mut client = running.client();
    client
        .create_topic("many", partitions, &[])
        .expect("a topic");
    client.touch("many", partitions).expect("answered");
    let (status, _) = running.stop();
    assert!(status.success(), "{status}");
    running = setup.start();
    running
        .client()
        .touch("many", partitions)
        .expect("answered");
    running.kill();
    running = setup.start();
    let mut client = running.client();
    for partition in 0..partitions {
        let end = client.offset_of("many", partition, -1).expect("answered");
        assert_eq!(end, (0, 2), "partition {partition}");
    }
}
