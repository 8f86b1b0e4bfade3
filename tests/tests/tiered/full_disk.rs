//! The object store is away until the disks are full. When it returns, the nodes recover unaided.

use std::fs;
use std::path::Path;
use std::process::Command;

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup, binary, finish};
use trialog_tests::cli::Cli;
use trialog_tests::client::{PLAIN, batch};
use trialog_tests::cluster::{Cluster, NODES, TIMEOUT, until};
use trialog_tests::tmpfs::Tmpfs;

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
    let mut acknowledged = Vec::new();
    // Only the leader accepts the record.
    let mut write = || {
        let value = format!("{:05}", acknowledged.len()).repeat(40_000);
        let records = batch(&[value.clone().into()], PLAIN, Compression::None);
        let offset = nodes.iter().find_map(|node| {
            let (code, offset) = node.client().produce("t", 0, -1, records.clone()).ok()?;
            (code == 0).then_some(offset as usize)
        });
        acknowledged.extend(offset.map(|offset| (offset, value)));
        offset.is_some()
    };
    let log = |node: &Broker| fs::read_to_string(node.log_path()).expect("a log");
    let all_report = |text: &str| nodes.iter().all(|node| log(node).contains(text));
    until("every disk is full", || {
        !write() && all_report("is full: writes are rejected")
    });
    let status = || {
        let mut command = Command::new(binary());
        let (exit, text, _) = finish(command.args(["status", "-b", &cli.0]), TIMEOUT);
        (exit.success(), text)
    };
    for advice in [status().1, log(nodes[0])] {
        assert!(advice.contains("local.retention.ms"), "{advice}");
        assert!(!advice.contains("lower the retention"), "{advice}");
    }

    fs::rename(home.join("hidden"), home.join("objects")).expect("a store");
    until("every disk has space", || {
        all_report("has free space again")
    });
    until("a write is acknowledged", write);
    until("the cluster is healthy", || status().0);
    let read = cli.text("consume t -e -o start");
    let read = Vec::from_iter(read.lines());
    for (offset, value) in acknowledged {
        assert!(read.get(offset) == Some(&&*value), "offset {offset}");
    }
}
