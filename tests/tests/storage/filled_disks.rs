//! Repairs and strays on a small disk that is well filled. It is that of broker 3.

use std::fs;
use std::path::{Path, PathBuf};

use kafka_protocol::records::Compression;
use trialog_tests::cli::Cli;
use trialog_tests::client::{Client, PLAIN, batch};
use trialog_tests::cluster::Cluster;
use trialog_tests::layout::journal_folder;
use trialog_tests::tmpfs::Tmpfs;
use trialog_tests::tools::previous_release;
use trialog_tests::wait::{until, until_some};

const DISK_MIB: u32 = 32;
const BATCH_BYTES: usize = 100_000;
const FIRST_SEGMENT: &str = "00000000000000000000.log";
/// The index of broker 3.
const SMALL: usize = 2;

/// The fields are in the order in which they must be dropped.
struct Filled {
    cluster: Cluster,
    cli: Cli,
    partitions: i32,
    _disk: Tmpfs,
    _home: tempfile::TempDir,
}

impl Filled {
    /// The topic `t` has three replicas, and takes `percent` of the disk.
    fn start(partitions: i32, percent: usize, properties: &[(&str, &str)]) -> Filled {
        let home = tempfile::tempdir().expect("a directory");
        let disk = Tmpfs::mount(home.path().join("3"), DISK_MIB);
        let cluster = Cluster::start_on(home.path(), properties, |setup| {
            setup.with("min.insync.replicas", "2").with_metrics()
        });
        let cli = cluster.cli();
        cli.text(&format!(
            "topic create t -p {partitions} --replication-factor 3 -X segment.bytes=1048576"
        ));
        let bytes = ((DISK_MIB as usize) << 20) / 100 * percent;
        let batches = bytes / BATCH_BYTES / partitions as usize;
        let filled = Filled {
            cluster,
            cli,
            partitions,
            _disk: disk,
            _home: home,
        };
        for partition in 0..partitions {
            filled.write(partition, batches, BATCH_BYTES);
        }
        filled
    }

    fn leader(&self, partition: i32) -> Option<Client> {
        let leader = *self.cluster.topics(0).get("t")?.get(partition as usize)?;
        let index = usize::try_from(leader - 1).ok()?;
        Client::connect(self.cluster.bootstraps().get(index)?).ok()
    }

    fn write(&self, partition: i32, batches: usize, bytes: usize) {
        let records = batch(&[vec![7; bytes]], PLAIN, Compression::None);
        let mut written = 0;
        until("the batches are acknowledged", || {
            let Some(mut leader) = self.leader(partition) else {
                return false;
            };
            let mut write = || leader.produce("t", partition, -1, records.clone());
            while written < batches && write().is_ok_and(|(code, _)| code == 0) {
                written += 1;
            }
            written == batches
        });
    }

    fn data(&self) -> &Path {
        self.cluster.data(SMALL)
    }

    fn folders(&self, part: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.data())
            .expect("a log directory")
            .flatten();
        let matching = entries.filter(|entry| entry.file_name().to_string_lossy().contains(part));
        matching.map(|entry| entry.path()).collect()
    }

    fn corrupt_first_segment(&self) {
        corrupt(&self.data().join("t-0").join(FIRST_SEGMENT));
    }

    fn in_sync_on_small(&self) -> usize {
        let mut client = Client::connect(&self.cluster.bootstraps()[0]).expect("a connection");
        let topics = client.metadata().expect("a response").topics;
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        let in_sync = partitions.filter(|state| state.isr_nodes.contains(&3.into()));
        in_sync.count()
    }

    /// Waits for `repairs` repairs. None may have filled the disk.
    fn await_repairs(&mut self, repairs: usize) {
        until("the replicas are repaired", || {
            let log = self.cluster.running(SMALL).log();
            // On so small a disk, a start can report it as full before any log is open.
            for incarnation in log.split("Serving metrics") {
                let (_, served) = incarnation
                    .split_once("A broker is active")
                    .unwrap_or_default();
                assert!(!served.contains("is full"), "{log}");
            }
            log.matches("is repaired").count() >= repairs
        });
        self.cli.await_health();
        for partition in 0..self.partitions {
            let batches = |node| batches(&self.cluster.data(node).join(format!("t-{partition}")));
            until("broker 3 has all records", || batches(SMALL) == batches(0));
        }
    }
}

fn corrupt(segment: &Path) {
    let mut bytes = fs::read(segment).expect("a segment");
    bytes[1000] ^= 1;
    fs::write(segment, bytes).expect("a writable file");
}

/// Oldest first.
fn segments(log: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(log).expect("a log").flatten();
    let mut segments = Vec::from_iter(files.map(|file| file.path()));
    segments.retain(|path| path.extension().is_some_and(|suffix| suffix == "log"));
    segments.sort();
    segments
}

/// The segments of a log, joined.
fn batches(log: &Path) -> Vec<u8> {
    let contents = segments(log)
        .into_iter()
        .map(|path| fs::read(path).expect("a segment"));
    contents.collect::<Vec<_>>().concat()
}

#[test]
#[ignore = "needs tmpfs"]
fn all_replicas_return_after_the_loss_of_their_oldest_segments() {
    let mut filled = Filled::start(8, 62, &[]);
    filled.cluster.kill(SMALL);
    for partition in 0..8 {
        let segment = filled.data().join(format!("t-{partition}/{FIRST_SEGMENT}"));
        fs::remove_file(segment).expect("a segment");
    }
    filled.cluster.restart(SMALL);
    filled.await_repairs(8);
}

#[test]
#[ignore = "needs tmpfs"]
fn all_replicas_return_after_the_loss_of_the_journal_volume() {
    let mut filled = Filled::start(8, 67, &[("trialog.journal.dir", "{data}.journal")]);
    (0..8).for_each(|partition| filled.write(partition, 1, 10));
    filled.cluster.kill(SMALL);
    let journal = journal_folder(filled.data());
    fs::remove_dir_all(&journal).expect("a journal");
    fs::create_dir(&journal).expect("a new volume");
    filled.cluster.restart(SMALL);
    filled.await_repairs(8);
}

#[test]
#[ignore = "needs tmpfs"]
fn a_large_replica_with_one_bad_byte_waits_for_its_proof_and_is_then_repaired() {
    let properties = [
        ("trialog.scrub.period.ms", "1000"),
        // The repair may leave so little of the corrupt log that space is not short.
        ("trialog.stray.retention.ms", "0"),
    ];
    let mut filled = Filled::start(1, 62, &properties);
    // At this rate, the proof would take hours.
    (filled.cli).text("quota set --default-user consumer_byte_rate=1kB");
    filled.corrupt_first_segment();
    filled
        .cluster
        .running(SMALL)
        .await_log("is replicated again");
    filled.cli.text("topic alter t -X min.insync.replicas=3");
    filled.cli.await_status(&[], "status says why", |status| {
        status
            .stdout
            .contains("The repair of t-0 on broker 3 waits")
            && status.stdout.contains("3 in-sync replicas must confirm")
    });
    filled.cli.text("topic alter t -X min.insync.replicas=2");
    filled.await_repairs(1);
    until("the corrupt log is deleted", || {
        filled.folders("-stray").is_empty()
    });
}

#[test]
#[ignore = "needs tmpfs"]
fn a_segment_with_deleted_records_stays_and_does_not_hold_up_the_repair() {
    let properties = [
        ("trialog.scrub.period.ms", "1000"),
        ("trialog.stray.retention.ms", "0"),
    ];
    let mut filled = Filled::start(1, 62, &properties);
    filled.cli.text("topic delete-records t --before 1");
    corrupt(&segments(&filled.data().join("t-0"))[1]);
    filled.cluster.running(SMALL).await_log("is repaired");
    filled.cli.await_status(&[], "status says why", |status| {
        status.stdout.contains("lack its record at offset 0")
    });
    let stray = filled.folders("-stray").pop().expect("a stray");
    assert_eq!(segments(&stray), [stray.join(FIRST_SEGMENT)]);
}

#[test]
#[ignore = "needs tmpfs"]
fn a_stray_is_deleted_after_the_size_limit_of_its_topic_has_passed_it() {
    let properties = [
        ("trialog.stray.retention.ms", "0"),
        ("log.retention.check.interval.ms", "100"),
        ("log.initial.task.delay.ms", "0"),
    ];
    let mut filled = Filled::start(1, 10, &properties);
    filled.cluster.kill(SMALL);
    (filled.cli).text("cluster reassign t -p 0 --replicas 1,2 --yes");
    filled.cli.text("topic alter t -X retention.bytes=1500000");
    for node in 0..SMALL {
        let first = filled.cluster.data(node).join("t-0").join(FIRST_SEGMENT);
        until("retention deletes the first segment", || !first.exists());
    }
    filled.cluster.start_node(SMALL);
    (filled.cluster.running(SMALL)).await_log("the in-sync replicas have its records");
}

#[test]
#[ignore = "needs tmpfs, previous"]
fn the_previous_release_completes_a_repair_that_has_deleted_segments() {
    let mut filled = Filled::start(1, 62, &[("trialog.scrub.period.ms", "1000")]);
    let throttle = "cluster config --broker 3 -X follower.replication.throttled.rate";
    filled.cli.text(&format!("{throttle}=100000"));
    (filled.cli).text("topic alter t -X follower.replication.throttled.replicas=0:3");
    filled.corrupt_first_segment();
    let old = until_some("the repair starts", || filled.folders(".repairing-").pop());
    until("the copy has begun", || {
        let new = fs::metadata(filled.data().join("t-0").join(FIRST_SEGMENT));
        !old.join(FIRST_SEGMENT).exists() && new.is_ok_and(|file| file.len() > 0)
    });
    filled.cluster.kill(SMALL);
    (filled.cluster).change(SMALL, |setup| setup.with_binary(&previous_release()));
    filled.cluster.restart(SMALL);
    assert!(old.exists());
    assert_eq!(filled.in_sync_on_small(), 0);
    filled.cli.text(&format!("{throttle}=1000000000"));
    filled.await_repairs(1);
}

#[test]
#[ignore = "needs tmpfs"]
fn a_replaced_broker_frees_its_strays_and_gets_its_share() {
    let properties = [
        ("trialog.balance", "dead-brokers,new-brokers"),
        ("trialog.balance.delay.ms", "1000"),
        // The other brokers use the machine's disk.
        ("trialog.balance.min.free.percent", "0"),
        ("log.segment.delete.delay.ms", "0"),
    ];
    let mut filled = Filled::start(8, 52, &properties);
    filled.cluster.kill(SMALL);
    filled.cluster.add_broker(&properties);
    until("broker 4 has replaced broker 3", || {
        let topic = filled.cli.json("topic describe t");
        let mut partitions = topic["partitions"].as_array().into_iter().flatten();
        partitions.all(|state| {
            state["replicas"]
                .as_array()
                .is_some_and(|ids| !ids.contains(&3.into()))
        })
    });
    let earlier = filled.data().join(format!("old-0.{:032x}-stray", 7));
    fs::create_dir(&earlier).expect("a directory");
    fs::write(earlier.join(FIRST_SEGMENT), [7; 5000]).expect("a file");
    filled.cluster.start_node(SMALL);
    until("broker 3 has its share", || filled.in_sync_on_small() >= 6);

    filled.cli.text("topic delete t");
    until("only the stray of an earlier release is left", || {
        filled.folders("t-").iter().all(|path| path.is_file())
    });
    let note = "Broker 3 has 5.00 kB in 1 stray log of an earlier release";
    (filled.cli).await_status(&[], note, |status| status.stdout.contains(note));
    let stray_bytes = || filled.cli.json("cluster log-dirs --broker 3")[0]["stray_bytes"].clone();
    assert_eq!(stray_bytes(), 5000);
    let metrics = filled.cluster.running(SMALL).scrape();
    let is_gauge = |line: &str| line.starts_with("trialog_log_dir_stray_bytes");
    assert!(
        metrics
            .lines()
            .any(|line| is_gauge(line) && line.ends_with(" 5000"))
    );
    filled.cli.text("cluster delete-strays --broker 3 --yes");
    assert_eq!(stray_bytes(), 0);
    until("its files are gone", || filled.folders("old-0").is_empty());
}
