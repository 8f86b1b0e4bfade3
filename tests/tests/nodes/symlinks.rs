//! Partition directories and segments that an operator has moved elsewhere and replaced by symbolic links.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use kafka_protocol::messages::DeleteTopicsRequest;
use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{PLAIN, batch, text};
use trialog_tests::wait::until;

const SEGMENT: &str = "00000000000000000000.log";

/// A stopped node with one record in each of three partitions. The directory of t-0, the segment of t-1 and the metadata log are links.
fn node_with_links(home: &Path) -> Setup {
    let setup = Setup::new(Kind::Trialog, home, &home.join("data"))
        .with("log.segment.delete.delay.ms", "1");
    setup.format();
    let mut node = setup.start();
    node.client().create_topic("t", 3, &[]).unwrap();
    node.client().touch("t", 3).unwrap();
    assert!(node.stop().0.success());
    fs::create_dir(home.join("disk")).unwrap();
    for (link, target) in [
        ("t-0", "disk/partition"),
        (&format!("t-1/{SEGMENT}"), "disk/segment"),
        ("__cluster_metadata-0", "metadata"),
    ] {
        fs::rename(setup.data().join(link), home.join(target)).unwrap();
        symlink(home.join(target), setup.data().join(link)).unwrap();
    }
    setup
}

fn assert_records(node: &Broker, count: usize) {
    for partition in 0..3 {
        assert_eq!(node.client().read_all("t", partition).unwrap().len(), count);
    }
}

fn has_entry(setup: &Setup, matches: impl Fn(&str) -> bool) -> bool {
    let mut entries = fs::read_dir(setup.data()).unwrap();
    entries.any(|entry| matches(entry.unwrap().file_name().to_str().unwrap()))
}

#[test]
fn linked_partitions_are_served_recovered_and_deleted() {
    let home = tempfile::tempdir().unwrap();
    let setup = node_with_links(home.path());
    let mut node = setup.start();
    node.client().touch("t", 3).unwrap();
    node.kill();
    let node = setup.start();
    assert_records(&node, 2);

    let delete = DeleteTopicsRequest::default()
        .with_topic_names(vec![text("t").into()])
        .with_timeout_ms(30_000);
    assert_eq!(
        node.client().call(4, &delete).unwrap().responses[0].error_code,
        0
    );
    until("the links are deleted", || {
        !has_entry(&setup, |name| name.starts_with("t-"))
    });
    assert_eq!(
        fs::read_dir(home.path().join("disk/partition"))
            .unwrap()
            .count(),
        0
    );
}

#[test]
fn a_broken_link_keeps_its_partition_offline_until_the_target_is_back() {
    let home = tempfile::tempdir().unwrap();
    let setup = node_with_links(home.path());
    let (mounted, unmounted) = (home.path().join("disk"), home.path().join("away"));
    fs::rename(&mounted, &unmounted).unwrap();
    let mut node = setup.start();
    let log = fs::read_to_string(home.path().join("broker.log")).unwrap();
    for partition in 0..2 {
        let records = batch(&[vec![1]], PLAIN, Compression::None);
        assert_ne!(
            node.client()
                .produce("t", partition, -1, records)
                .unwrap()
                .0,
            0
        );
        assert!(
            log.contains(&format!("symbolic link t-{partition}")),
            "{log}"
        );
    }
    assert_eq!(node.client().read_all("t", 2).unwrap().len(), 1);
    node.stop();
    fs::rename(&unmounted, &mounted).unwrap();
    assert_records(&setup.start(), 1);
}

#[test]
fn a_linked_stray_partition_keeps_its_data() {
    let (former, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    node_with_links(former.path());
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"));
    setup.format();
    setup.start().stop();
    let target = former.path().join("disk/partition");
    let before = fs::read(target.join(SEGMENT)).unwrap();
    symlink(&target, setup.data().join("t-0")).unwrap();
    let _node = setup.start();
    until("the link is renamed", || {
        has_entry(&setup, |name| name.ends_with("-stray"))
    });
    assert_eq!(fs::read(target.join(SEGMENT)).unwrap(), before);
}
