//! Real brokers whose log directories an operator has restored, wiped, cloned or duplicated.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, ElectLeadersRequest,
    TopicName,
};
use kafka_protocol::records::Compression;
use rustix::process::Signal;
use trialog_tests::broker::{Broker, Kind, Setup, run};
use trialog_tests::client::{PLAIN, batch, text};
use trialog_tests::wait::until;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A controller, and a directory for the brokers of one test.
struct Site {
    controller: Broker,
    home: tempfile::TempDir,
}

impl Site {
    fn new(session_ms: &str) -> Site {
        let home = tempfile::tempdir().expect("a directory");
        let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("controller"))
            .only_controller()
            .with("min.insync.replicas", "2")
            .with("broker.heartbeat.interval.ms", "100")
            .with("broker.session.timeout.ms", session_ms);
        setup.format();
        Site {
            controller: setup.start(),
            home,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// A broker whose log directory is `name`.
    fn broker(&self, id: i32, name: &str) -> Setup {
        Setup::new(
            Kind::Trialog,
            &self.path(&format!("{name}-home")),
            &self.path(name),
        )
        .only_broker()
        .with("node.id", &id.to_string())
        .with(
            "controller.quorum.voters",
            &format!("1@{}", self.controller.controllers()),
        )
        .with("broker.heartbeat.interval.ms", "100")
    }
}

fn copy(from: &Path, to: &Path) {
    run(Command::new("cp").arg("-r").arg(from).arg(to), TIMEOUT);
}

/// Pauses the broker meanwhile, so that no file disappears under `cp`.
fn copy_running(broker: &Broker, from: &Path, to: &Path) {
    broker.pause_during(|| copy(from, to));
}

fn create(broker: &Broker, replicas: &[i32]) {
    let replicas = replicas.iter().copied().map(BrokerId).collect();
    let topic = CreatableTopic::default()
        .with_name(TopicName(text("t")))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![
            CreatableReplicaAssignment::default().with_broker_ids(replicas),
        ]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let response = broker.client().call(7, &request).expect("a response");
    assert_eq!(response.topics[0].error_code, 0);
}

fn await_end(leader: &Broker, end: i64) {
    until(&format!("t-0 ends at offset {end}"), || {
        leader.client().offset_of("t", 0, -1).expect("a response") == (0, end)
    });
}

fn produce(leader: &Broker, offsets: std::ops::Range<i64>) {
    let start = offsets.start;
    await_end(leader, start);
    let values: Vec<_> = offsets
        .map(|offset| offset.to_string().into_bytes())
        .collect();
    let response = leader
        .client()
        .produce("t", 0, -1, batch(&values, PLAIN, Compression::None));
    assert_eq!(response.expect("a response"), (0, start));
}

fn await_isr(broker: &Broker, size: usize) {
    until(&format!("the ISR has {size} members"), || {
        let metadata = broker.client().metadata().expect("a response");
        metadata.topics[0].partitions[0].isr_nodes.len() == size
    });
}

/// Acknowledges 100 records, stops both replicas, and starts the follower from a backup of offset 10 before the leader.
/// Returns the intact broker and the restored one.
fn restore_follower(site: &Site, as_snapshot: bool) -> (Broker, Broker) {
    let setups = [site.broker(2, "leader"), site.broker(3, "follower")];
    let [mut leader, mut follower] = setups.each_ref().map(Setup::format_and_start);
    let (data, backup) = (site.path("follower"), site.path("backup"));
    create(&leader, &[2, 3]);
    produce(&leader, 0..10);
    copy_running(&follower, &data, &backup);
    produce(&leader, 10..100);
    follower.kill();
    await_isr(&leader, 1);
    leader.stop();
    if as_snapshot {
        // A block-level snapshot preserves the inode from which the fingerprint is taken.
        fs::rename(data.join("meta.properties"), backup.join("meta.properties")).expect("moved");
    }
    fs::remove_dir_all(&data).expect("removed");
    fs::rename(&backup, &data).expect("restored");
    let restored = setups[1].start();
    (setups[0].start(), restored)
}

#[test]
fn a_broker_restored_from_a_copy_catches_up_instead_of_leading() {
    let site = Site::new("3000");
    let (intact, restored) = restore_follower(&site, false);
    restored.await_log("is a copy");
    await_isr(&intact, 2);
    await_end(&intact, 100);
    assert_eq!(
        intact.client().read_all("t", 0).expect("records").len(),
        100
    );
}

#[test]
fn a_rolled_back_leader_fetches_the_committed_records_that_it_lacks() {
    let site = Site::new("3000");
    let (intact, mut restored) = restore_follower(&site, true);
    restored.await_log("fetched the offsets 10 to 99 before leading");
    await_isr(&intact, 2);
    restored.stop();
    await_end(&intact, 100);
    assert_eq!(
        intact.client().read_all("t", 0).expect("records").len(),
        100
    );
}

#[test]
fn the_only_replica_of_a_wiped_broker_restarts_empty() {
    let site = Site::new("9000");
    let setup = site.broker(2, "data");
    let mut broker = setup.format_and_start();
    create(&broker, &[2]);
    produce(&broker, 0..10);
    broker.stop();
    fs::remove_dir_all(setup.data()).expect("wiped");
    let broker = setup.format_and_start();
    broker.await_log("t-0 has no log on this broker and no other replica");
    produce(&broker, 0..5);
}

#[test]
fn an_unclean_election_gives_up_a_log_directory_that_was_removed() {
    let site = Site::new("9000");
    let only_a = site.broker(2, "a");
    let log_dirs = format!("{},{}", site.path("a").display(), site.path("b").display());
    let both = only_a.clone().with("log.dirs", &log_dirs);
    let mut broker = both.format_and_start();
    create(&broker, &[2]);
    produce(&broker, 0..10);
    broker.stop();
    if site.path("a/t-0").exists() {
        fs::rename(site.path("a/t-0"), site.path("b/t-0")).expect("moved");
        both.start().stop();
    }
    let broker = only_a.start();
    broker.await_log("give up its records with an unclean leader election");
    let request = ElectLeadersRequest::default()
        .with_election_type(1)
        .with_topic_partitions(None);
    broker.client().call(2, &request).expect("a response");
    produce(&broker, 0..5);
}

#[test]
fn a_clone_of_a_running_broker_stays_out_and_says_why() {
    let site = Site::new("60000");
    let original = site.broker(2, "original").format_and_start();
    create(&original, &[2]);
    produce(&original, 0..10);
    copy_running(&original, &site.path("original"), &site.path("clone"));
    let clone = site
        .broker(2, "clone")
        .with("initial.broker.registration.timeout.ms", "500")
        .with("broker.session.timeout.ms", "250");
    let same_address = format!("PLAINTEXT://{}", original.bootstrap());
    for clone in [
        clone.clone(),
        clone.with("advertised.listeners", &same_address),
    ] {
        let error = clone.try_start(TIMEOUT).err().expect("the clone exits");
        let reason = format!(
            "node.id=2 at {} is still registered after",
            original.bootstrap()
        );
        assert!(
            error.contains("exit status: 1") && error.contains(&reason),
            "{error}"
        );
    }
    let metadata = original.client().metadata().expect("a response");
    assert_eq!(metadata.topics[0].partitions[0].leader_epoch, 0);
    produce(&original, 10..20);
}

#[test]
fn a_broker_that_was_replaced_while_paused_stops() {
    let site = Site::new("2000");
    let original = site.broker(2, "original").format_and_start();
    original.signal(Signal::STOP);
    copy(&site.path("original"), &site.path("clone"));
    let _clone = site.broker(2, "clone").start();
    original.signal(Signal::CONT);
    original.await_log("has replaced this process");
}

#[test]
fn the_metadata_decides_between_two_logs_of_a_partition() {
    let site = Site::new("9000");
    let log_dirs = format!("{},{}", site.path("a").display(), site.path("b").display());
    let setup = site.broker(2, "a").with("log.dirs", &log_dirs);
    let mut broker = setup.format_and_start();
    create(&broker, &[2]);
    produce(&broker, 0..10);
    let mut logs = [site.path("a/t-0"), site.path("b/t-0")];
    // The operator moves the log each time, so the outdated copy appears once in each log directory.
    for end in [10, 20] {
        broker.stop();
        logs.sort_by_key(|log| !log.exists());
        let [old, new] = &logs;
        copy(old, new);
        fs::rename(old, site.path("backup")).expect("moved");
        broker = setup.start();
        produce(&broker, end..end + 10);
        broker.stop();
        fs::rename(site.path("backup"), old).expect("duplicated");
        broker = setup.start();
        await_end(&broker, end + 10);
        until("the duplicate is set aside", || !old.exists());
    }

    // The metadata names the older log, as after a move under release 0.2.0.
    let [other, named] = &logs;
    broker.stop();
    copy(named, &site.path("backup"));
    broker = setup.start();
    produce(&broker, 30..40);
    broker.stop();
    fs::rename(named, other).expect("moved");
    fs::rename(site.path("backup"), named).expect("duplicated");
    let broker = setup.try_start(TIMEOUT).expect("it starts");
    broker.await_log("does not show which one is current");
    assert!(other.exists() && named.exists());
}

#[test]
fn a_log_without_records_can_be_the_newer_of_two() {
    let site = Site::new("9000");
    let log_dirs = format!("{},{}", site.path("a").display(), site.path("b").display());
    let setup = site.broker(2, "a").with("log.dirs", &log_dirs);
    let mut broker = setup.format_and_start();
    create(&broker, &[2]);
    produce(&broker, 0..10);
    let mut logs = [site.path("a/t-0"), site.path("b/t-0")];
    logs.sort_by_key(|log| !log.exists());
    let [named, other] = &logs;
    copy_running(&broker, named, &site.path("backup"));
    produce(&broker, 10..20);
    let everything = DeleteRecordsTopic::default()
        .with_name(TopicName(text("t")))
        .with_partitions(vec![DeleteRecordsPartition::default().with_offset(20)]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![everything])
        .with_timeout_ms(30_000);
    let response = broker.client().call(2, &request).expect("a response");
    assert_eq!(response.topics[0].partitions[0].low_watermark, 20);
    broker.stop();
    fs::rename(site.path("backup"), other).expect("duplicated");
    let broker = setup.try_start(TIMEOUT).expect("it starts");
    until("the duplicate is set aside", || !other.exists());
    produce(&broker, 20..30);
}

#[test]
fn an_unreadable_log_does_not_block_a_later_topic_of_its_name() {
    let site = Site::new("9000");
    let setups = [site.broker(2, "damaged"), site.broker(3, "other")];
    let [mut damaged, other] = setups.each_ref().map(Setup::format_and_start);
    create(&other, &[3, 2]);
    produce(&other, 0..10);
    damaged.stop();
    fs::write(site.path("damaged/t-0/partition.metadata"), [0; 43]).expect("overwritten");
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![TopicName(text("t"))])
        .with_timeout_ms(30_000);
    let response = other.client().call(5, &request).expect("a response");
    assert_eq!(response.responses[0].error_code, 0);
    create(&other, &[3, 2]);
    let _damaged = setups[0].start();
    await_isr(&other, 2);
    produce(&other, 0..5);
}
