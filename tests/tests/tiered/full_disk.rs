//! The object store is away until the disks are full. When it returns, the nodes recover unaided.

use std::fs;
use std::path::Path;

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::client::{PLAIN, batch};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::ledger::{Ledger, Records};
use trialog_tests::tmpfs::Tmpfs;
use trialog_tests::wait::until;

const VOLUME_MIB: u32 = 16;

#[test]
#[ignore = "needs tmpfs"]
fn a_single_node_frees_its_full_disk_when_the_store_returns() {
    let home = tempfile::tempdir().expect("a home");
    let volume = Tmpfs::mount(home.path().join("volume"), VOLUME_MIB);
    let setup = Setup::new(Kind::Trialog, home.path(), &volume.path().join("data"));
    let setup = tiered(setup, home.path());
    setup.format();
    fill_and_recover(home.path(), &[&setup.start()]);
}

#[test]
#[ignore = "needs tmpfs"]
fn a_cluster_frees_its_full_disks_when_the_store_returns() {
    let home = tempfile::tempdir().expect("a home");
    let mount = |id: usize| Tmpfs::mount(home.path().join(id.to_string()), VOLUME_MIB);
    let _volumes = Vec::from_iter((1..=NODES).map(mount));
    let cluster = Cluster::start_on(home.path(), &[], |setup| tiered(setup, home.path()));
    fill_and_recover(home.path(), &cluster.all_running());
}

fn tiered(setup: Setup, home: &Path) -> Setup {
    setup
        .with("remote.log.storage.system.enable", "true")
        .with(
            "trialog.remote.url",
            &format!("file://{}/objects", home.display()),
        )
        .with("remote.log.manager.task.interval.ms", "200")
        .with("remote.log.manager.task.retry.backoff.max.ms", "500")
        .with("rlmm.config.remote.log.metadata.topic.num.partitions", "3")
        .with("log.retention.check.interval.ms", "200")
        .with("log.initial.task.delay.ms", "0")
        .with("log.segment.delete.delay.ms", "0")
}

fn fill_and_recover(home: &Path, nodes: &[&Broker]) {
    let cli = Cli(nodes[0].bootstrap());
    cli.text(&format!("topic create t -p 1 -r {} -X remote.storage.enable=true -X local.retention.bytes=1 -X segment.bytes=1048576", nodes.len()));
    fs::rename(home.join("objects"), home.join("hidden")).expect("a store");
    let mut ledger = Ledger::default();
    // Only the leader accepts the record.
    let mut write = || {
        let value = format!("{:05}", ledger.acknowledged().len()).repeat(40_000);
        let records = batch(&[value.clone().into()], PLAIN, Compression::None);
        let offset = nodes.iter().find_map(|node| {
            let (code, offset) = node.client().produce("t", 0, -1, records.clone()).ok()?;
            (code == 0).then_some(offset)
        });
        if let Some(offset) = offset {
            ledger.acknowledge((0, offset), value);
        }
        offset.is_some()
    };
    let all_report = |text: &str| nodes.iter().all(|node| node.log().contains(text));
    until("every disk is full", || {
        !write() && all_report("is full: writes are rejected")
    });
    for advice in [cli.status(&[]).stdout, nodes[0].log()] {
        assert!(advice.contains("local.retention.ms"), "{advice}");
        assert!(!advice.contains("lower the retention"), "{advice}");
    }

    fs::rename(home.join("hidden"), home.join("objects")).expect("a store");
    until("every disk has space", || {
        all_report("has free space again")
    });
    until("a write is acknowledged", write);
    cli.await_health();
    let read = cli.text("consume t -e -o start");
    let found = Records::from_iter(
        (0..)
            .zip(read.lines())
            .map(|(offset, line)| ((0, offset), line.to_owned())),
    );
    // The values are too long for a message.
    let lost = Vec::from_iter(
        ledger
            .lost(&found)
            .into_iter()
            .map(|(position, _)| position),
    );
    assert!(lost.is_empty(), "{lost:?}");
}
