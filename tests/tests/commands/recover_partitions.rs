//! A partition's last replica is damaged: `status`, the metrics and `dump --verify` report that, and
//! `trialog recover --partitions` accepts the loss.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;

use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::records::Compression;
use serde_json::Value;
use trialog_tests::broker::{Broker, Kind, Setup, run};
use trialog_tests::cli::{self, Cli};
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::{TIMEOUT, until};
use trialog_wire::wire::batch::batches;

const COMMAND: &str = "trialog recover --partitions";
const FIRST_SEGMENT: &str = "00000000000000000000.log";
const METADATA_LOG: &str = "__cluster_metadata-0";
const UNDAMAGED: &str = "No partition is damaged";

/// The files of a single node with the topic `t`. Each record's value names its partition and offset.
struct Files {
    setup: Setup,
}

impl Files {
    fn new() -> Files {
        let setup = Setup::temporary(Kind::Trialog)
            .with("log.retention.check.interval.ms", "50")
            .with("log.initial.task.delay.ms", "0")
            .with("log.segment.delete.delay.ms", "0")
            .with_metrics();
        Files { setup }
    }

    fn create(&self, partitions: i32, configs: &[(&str, &str)]) -> Broker {
        let broker = self.setup.format_and_start();
        broker
            .client()
            .create_topic("t", partitions, configs)
            .unwrap();
        broker
    }

    fn log(&self, partition: i32) -> PathBuf {
        self.setup.data().join(format!("t-{partition}"))
    }

    fn recover(&self, flags: &str) -> (i32, String) {
        recover(&self.setup.home().join("server.properties"), flags)
    }

    /// Recovers, and checks that nothing is left to do. Returns the output of the first run.
    fn accept_losses(&self, flags: &str) -> String {
        let (code, text) = self.recover(&format!("--yes {flags}"));
        assert_eq!(code, 0, "{text}");
        let (code, faults) = verify(self.setup.data());
        assert_eq!(code, 0, "{text}{faults}");
        assert_has(&self.recover("--yes").1, UNDAMAGED);
        text
    }

    /// Starts the node. `status` and the metric must show these partitions as offline.
    fn assert_offline(&self, causes: &[(i32, &str)]) -> Broker {
        let broker = self.setup.start();
        let (code, text) = trialog(&["status", "-b", &broker.bootstrap()]);
        assert_eq!(code, i32::from(!causes.is_empty()), "{text}");
        assert_has(&text, &format!(": {} offline,", causes.len()));
        for (partition, cause) in causes {
            let start = format!("Broker 1 cannot serve t-{partition}: ");
            let line = text.lines().find(|line| line.starts_with(&start));
            assert_has(line.unwrap_or(&text), cause);
        }
        let scrape = broker.scrape();
        assert_has(
            &scrape,
            &format!("_offlinepartitionscount {}\n", causes.len()),
        );
        assert_eq!(text.contains(COMMAND), !causes.is_empty(), "{text}");
        broker
    }
}

fn trialog(arguments: &[&str]) -> (i32, String) {
    let outcome = cli::trialog(arguments);
    (outcome.code, outcome.text())
}

fn recover(config: &Path, flags: &str) -> (i32, String) {
    let mut arguments = vec!["recover", "--partitions", "-c", config.to_str().unwrap()];
    arguments.extend(flags.split_whitespace());
    trialog(&arguments)
}

fn verify(data: &Path) -> (i32, String) {
    trialog(&["dump", "--verify", data.to_str().unwrap()])
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no `{part}` in:\n{text}");
}

fn value(partition: i32, offset: i64) -> String {
    format!("{partition}-{offset:06}-{}", ".".repeat(100))
}

/// Writes each record in a batch of its own.
fn write(client: &mut Client, partition: i32, offsets: Range<i64>) {
    for offset in offsets {
        let records = batch(&[value(partition, offset).into()], PLAIN, Compression::None);
        assert_eq!(
            client.produce("t", partition, -1, records).unwrap(),
            (0, offset)
        );
    }
}

/// The offsets that a consumer receives from each partition.
fn read(broker: &Broker) -> BTreeMap<i32, Vec<i64>> {
    let mut offsets: BTreeMap<i32, Vec<i64>> = BTreeMap::new();
    for line in broker.cli().text("consume t -e -o start --json").lines() {
        let record: Value = serde_json::from_str(line).unwrap();
        let partition = record["partition"].as_i64().unwrap() as i32;
        let offset = record["offset"].as_i64().unwrap();
        assert_eq!(record["value"], value(partition, offset));
        offsets.entry(partition).or_default().push(offset);
    }
    offsets
}

fn last_tiered_offset(client: &mut Client, partition: i32) -> i64 {
    let partition = ListOffsetsPartition::default()
        .with_partition_index(partition)
        .with_timestamp(-5);
    let topic = ListOffsetsTopic::default()
        .with_name(text("t").into())
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic]);
    client.call(9, &request).unwrap().topics[0].partitions[0].offset
}

/// The lines that the command prints below a partition's name.
fn report_of(text: &str, partition: i32) -> String {
    let start = format!("t-{partition}: ");
    let lines = text.lines().skip_while(|line| !line.starts_with(&start));
    Vec::from_iter(lines.skip(1).map_while(|line| line.strip_prefix("  "))).join("\n")
}

fn lost_offsets(text: &str, partition: i32) -> BTreeSet<i64> {
    let report = report_of(text, partition);
    let ranges = report
        .lines()
        .filter(|line| line.starts_with("Lost: offset"));
    let ranges = ranges.flat_map(|line| {
        let numbers = Vec::from_iter(line.split([' ', '.']).flat_map(str::parse::<i64>));
        numbers[0]..=numbers[numbers.len() - 1]
    });
    ranges.collect()
}

fn files(dir: &Path, part: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let has_part = |path: &PathBuf| path.file_name().unwrap().to_string_lossy().contains(part);
    Vec::from_iter(BTreeSet::from_iter(paths.filter(has_part)))
}

fn base(segment: &Path) -> i64 {
    segment
        .file_stem()
        .unwrap()
        .to_str()
        .unwrap()
        .parse()
        .unwrap()
}

/// Flips a bit in byte `at` of the segment's `nth` batch. Returns the new contents.
pub fn flip(segment: &Path, nth: usize, at: usize) -> Vec<u8> {
    let mut content = fs::read(segment).unwrap();
    let position = batches(&content.clone().into())
        .nth(nth)
        .unwrap()
        .unwrap()
        .at;
    content[position + at] ^= 0x40;
    fs::write(segment, &content).unwrap();
    content
}

fn checksums(data: &Path) -> String {
    let mut find = Command::new("find");
    run(
        find.arg(data).args("-type f -exec cksum {} +".split(' ')),
        TIMEOUT,
    )
}

#[test]
fn only_the_damaged_offsets_of_a_stopped_node_are_lost() {
    const END: i64 = 20;
    let node = Files::new();
    let mut broker = node.create(7, &[("internal.segment.bytes", "1100")]);
    (0..7).for_each(|partition| write(&mut broker.client(), partition, 0..END));
    assert_has(&node.recover("--yes").1, "a running node holds the lock");
    broker.stop();
    assert_has(&node.recover("--yes").1, UNDAMAGED);

    let segments = |partition| files(&node.log(partition), ".log");
    let bases = Vec::from_iter(segments(0).iter().map(|segment| base(segment)));
    let last = bases.len() - 1;
    let corrupt = flip(&segments(0)[last], 0, 80);
    fs::remove_file(&segments(1)[last]).unwrap();
    fs::remove_file(&segments(2)[0]).unwrap();
    fs::remove_dir_all(node.log(3)).unwrap();
    let offline = [
        (0, "is damaged at byte 0"),
        (1, "ends at offset"),
        (2, "is missing, although it was closed"),
        (3, "t-3 is missing"),
    ];
    node.assert_offline(&offline).stop();
    // A start finds this damage only when it reads those segments.
    fs::remove_file(&segments(4)[1]).unwrap();
    // No checksum covers a batch's offset and leader epoch, and its neighbours show both.
    flip(&segments(5)[0], 1, 6);
    flip(&segments(5)[0], 3, 15);
    let (code, faults) = verify(node.setup.data());
    assert_eq!(code, 1);
    (0..6).for_each(|partition| assert_has(&faults, &format!("/t-{partition}")));
    assert_has(&faults, COMMAND);

    let before = checksums(node.setup.data());
    let (code, plan) = node.recover("--dry-run");
    assert_eq!((code, node.recover("").0), (0, 64), "{plan}");
    assert_eq!(checksums(node.setup.data()), before);
    // What an interrupted run leaves.
    let staging = node.setup.data().join("t-0.staging-stray");
    fs::create_dir(&staging).unwrap();
    fs::hard_link(&segments(0)[0], staging.join(FIRST_SEGMENT)).unwrap();
    let text = node.accept_losses("");
    assert!(text.starts_with(&plan) && !staging.exists(), "{plan}{text}");
    let kept = &files(node.setup.data(), "t-0.recovery-")[0];
    assert_eq!(fs::read(&files(kept, ".log")[0]).unwrap(), corrupt);
    assert_has(
        &fs::read_to_string(kept.join("lost-offsets.txt")).unwrap(),
        "Lost: offset ",
    );

    let broker = node.assert_offline(&[]);
    let lost = [
        bases[last]..bases[last] + 1,
        bases[last]..END,
        0..bases[1],
        0..END,
        bases[1]..bases[2],
        0..0,
        0..0,
    ];
    (0..7).for_each(|partition| write(&mut broker.client(), partition, END..END + 1));
    let served = read(&broker);
    for (partition, lost) in (0..).zip(lost) {
        assert_eq!(
            lost_offsets(&text, partition),
            lost.clone().collect(),
            "{text}"
        );
        let remaining = (0..=END).filter(|offset| !lost.contains(offset));
        assert_eq!(
            served[&partition],
            Vec::from_iter(remaining),
            "t-{partition}"
        );
    }
}

#[test]
fn a_damaged_journal_gives_up_the_records_that_it_still_has() {
    const END: i64 = 100;
    type Damage = fn(&Path);
    let delete: Damage = |file| fs::remove_file(file).unwrap();
    let empty: Damage = |file| fs::write(file, []).unwrap();
    // Both tables of one journal record, and its batch.
    let zero_a_record: Damage = |file| {
        let mut content = fs::read(file).unwrap();
        content[4096 * 3..4096 * 4].fill(0);
        fs::write(file, content).unwrap();
    };
    for (damage, min_kept) in [(delete, 1), (empty, 1), (zero_a_record, END - 4)] {
        let node = Files::new();
        let mut broker = node.create(2, &[]);
        write(&mut broker.client(), 0, 0..END);
        broker.kill();
        damage(&files(node.setup.data(), "trialog-journal-")[0]);
        assert_has(&verify(node.setup.data()).1, "t-0 at byte 0: it may lack");
        node.assert_offline(&[(0, "the journal of")]).kill();

        let text = node.accept_losses("");
        let mut broker = node.assert_offline(&[]);
        let (_, end) = broker.client().offset_of("t", 0, -1).unwrap();
        assert_has(
            &text,
            &format!("an unknown number of records from offset {end} on"),
        );
        write(&mut broker.client(), 0, end..end + 3);
        broker.kill();
        let served = read(&node.setup.start()).remove(&0).unwrap();
        let lost = lost_offsets(&text, 0);
        let remaining = (0..end + 3).filter(|offset| !lost.contains(offset));
        assert_eq!(served, Vec::from_iter(remaining), "{text}");
        assert!(served.len() as i64 >= min_kept + 3, "{text}");
    }
}

#[test]
fn a_moved_partition_gets_its_records_from_the_former_journal() {
    let mut node = Files::new();
    let (data, former) = (
        node.setup.data().to_owned(),
        node.setup.home().join("former"),
    );
    // The first directory gets t-0.
    let both = format!("{},{}", former.display(), data.display());
    node.setup = node
        .setup
        .with("log.dirs", &both)
        .with("metadata.log.dir", data.to_str().unwrap());
    let mut broker = node.create(1, &[]);
    write(&mut broker.client(), 0, 0..100);
    broker.kill();
    fs::rename(former.join("t-0"), node.log(0)).unwrap();
    node.setup = node.setup.with("log.dirs", data.to_str().unwrap());
    assert_has(&verify(&data).1, "the partition was moved away");
    node.assert_offline(&[(0, "the partition was moved away")])
        .stop();

    assert_has(&node.recover("--dry-run").1, "an unknown number of records");
    let text = node.accept_losses(&format!("--from {}", former.display()));
    assert_has(&text, "Lost: nothing.");
    assert_eq!(read(&node.assert_offline(&[]))[&0], Vec::from_iter(0..100));
}

/// Each partition gets a record for each block of the archive, so every file is from another moment.
#[test]
fn a_slow_tar_of_a_running_node_is_restored() {
    const PARTITIONS: i32 = 12;
    let node = Files::new();
    let configs = [
        ("internal.segment.bytes", "4000"),
        ("retention.bytes", "8000"),
    ];
    let mut broker = node.create(PARTITIONS, &configs);
    let archive = node.setup.home().join("backup.tar");
    let (written, is_done) = (AtomicI64::new(0), AtomicBool::new(false));
    let mut client = broker.client();
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let offset = written.load(Ordering::Relaxed);
                (0..PARTITIONS).for_each(|at| write(&mut client, at, offset..offset + 1));
                written.store(offset + 1, Ordering::Relaxed);
            }
        });
        until("retention has deleted a segment", || {
            !node.log(0).join(FIRST_SEGMENT).exists()
        });
        let mut tar = Command::new("tar");
        tar.args(["-c", "--sort=name", "--exclude=trialog-reserve", "-C"])
            .arg(node.setup.data())
            .arg(".");
        let mut tar = tar
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let (mut from, mut to) = (
            tar.stdout.take().unwrap(),
            fs::File::create(&archive).unwrap(),
        );
        let mut block = [0; 8192];
        for count in 0.. {
            let len = from.read(&mut block).unwrap();
            to.write_all(&block[..len]).unwrap();
            let before = written.load(Ordering::Relaxed);
            if len == 0 {
                break;
            } else if count < 80 {
                until("a record is written", || {
                    written.load(Ordering::Relaxed) > before
                });
            }
        }
        // It exits with 1 or 2, because files have changed or vanished.
        tar.wait().unwrap();
        is_done.store(true, Ordering::Relaxed);
    });
    broker.kill();
    fs::remove_dir_all(node.setup.data()).unwrap();
    fs::create_dir(node.setup.data()).unwrap();
    run(
        Command::new("tar")
            .arg("-xf")
            .arg(&archive)
            .arg("-C")
            .arg(node.setup.data()),
        TIMEOUT,
    );
    assert_eq!(verify(node.setup.data()).0, 1);

    let text = node.accept_losses("");
    println!("{text}");
    // Retention would delete records while they are read.
    let setup = node
        .setup
        .clone()
        .with("log.initial.task.delay.ms", "3600000");
    let broker = setup
        .with("log.retention.check.interval.ms", "3600000")
        .start();
    assert_eq!(trialog(&["status", "-b", &broker.bootstrap()]).0, 0);
    let (mut client, mut served) = (broker.client(), read(&broker));
    for partition in 0..PARTITIONS {
        let [start, end] = [-2, -1].map(|at| client.offset_of("t", partition, at).unwrap().1);
        let lost = lost_offsets(&text, partition);
        let remaining = Vec::from_iter((start..end).filter(|offset| !lost.contains(offset)));
        assert_eq!(
            served.remove(&partition).unwrap_or_default(),
            remaining,
            "t-{partition}"
        );
        write(&mut client, partition, end..end + 1);
    }
}

#[test]
fn a_single_node_accepts_a_short_metadata_log() {
    let node = Files::new();
    let mut broker = node.create(1, &[]);
    write(&mut broker.client(), 0, 0..3);
    let segment = node.setup.data().join(METADATA_LOG).join(FIRST_SEGMENT);
    let older = fs::read(&segment).unwrap();
    broker.client().create_topic("later", 1, &[]).unwrap();
    broker.stop();
    fs::write(segment, older).unwrap();
    assert!(
        node.setup
            .try_start(TIMEOUT)
            .is_err_and(|log| log.contains(COMMAND))
    );

    assert_has(&node.accept_losses(""), "The metadata log: ");
    assert_eq!(read(&node.assert_offline(&[]))[&0], [0, 1, 2]);
}

#[test]
fn a_single_node_does_not_start_without_its_metadata_log() {
    for is_dynamic in [false, true] {
        let mut node = Files::new();
        if is_dynamic {
            let servers = node.setup.controllers();
            node.setup = node.setup.with_dynamic_quorum("--standalone", &servers);
        }
        let mut broker = node.create(1, &[]);
        write(&mut broker.client(), 0, 0..3);
        broker.stop();
        let (data, backup) = (node.setup.data(), node.setup.home().join("backup"));
        let log = data.join(METADATA_LOG);
        let assert_rejected = |cause: &str| {
            let before = checksums(data);
            let error = node.setup.try_start(TIMEOUT).err().expect("no start");
            assert_has(&error, cause);
            assert_has(&error, "Put the directory back");
            let (code, text) = node.recover("--yes");
            assert!(code == 1 && text.contains(cause), "{text}");
            assert_eq!((verify(data).0, checksums(data)), (1, before));
        };
        fs::rename(&log, &backup).unwrap();
        assert_rejected("-0 is missing, but");
        fs::create_dir(&log).unwrap();
        assert_rejected("holds the partition t-0");
        // Without partitions, the users and ACLs would still be lost.
        let partition = node.setup.home().join("t-0");
        fs::rename(node.log(0), &partition).unwrap();
        assert_rejected("-0 is empty, but it was synced up to offset");

        fs::rename(partition, node.log(0)).unwrap();
        fs::rename(backup, log).unwrap();
        assert_eq!(read(&node.assert_offline(&[]))[&0], [0, 1, 2]);
    }
}

#[test]
fn damaged_metadata_does_not_hide_a_broker_that_joined_later() {
    let node = Files::new();
    let mut first = node.create(1, &[]);
    write(&mut first.client(), 0, 0..3);
    let segment = node.setup.data().join(METADATA_LOG).join(FIRST_SEGMENT);
    let alone = batches(&fs::read(&segment).unwrap().into()).count();
    first.client().create_topic("later", 1, &[]).unwrap();
    let home = node.setup.home().join("2");
    let voters = format!("1@{}", node.setup.controllers());
    let second = Setup::new(Kind::Trialog, &home, &home.join("data"))
        .only_broker()
        .with("node.id", "2")
        .with("controller.quorum.voters", &voters);
    second.format();
    second.start().stop();
    first.stop();
    flip(&segment, alone, 30);
    flip(&node.log(0).join(FIRST_SEGMENT), 1, 80);

    let before = checksums(node.setup.data());
    let (code, text) = node.recover("--yes");
    assert_eq!((code, checksums(node.setup.data())), (1, before), "{text}");
    assert_has(&text, "Not changed: other nodes may have the metadata");
    assert_has(&report_of(&text, 0), "this node's metadata is damaged");
}

#[test]
fn a_tiered_partition_keeps_the_records_in_the_object_store() {
    const END: i64 = 20;
    const REMOTE_METADATA: &str = "__remote_log_metadata-0";
    let mut node = Files::new();
    let store = node.setup.home().join("store");
    node.setup = (node.setup)
        .with("remote.log.storage.system.enable", "true")
        .with("remote.log.manager.task.interval.ms", "50")
        .with("trialog.remote.url", &format!("file://{}", store.display()))
        .with("rlmm.config.remote.log.metadata.topic.num.partitions", "1");
    let configs = [
        ("internal.segment.bytes", "1100"),
        ("remote.storage.enable", "true"),
    ];
    let mut broker = node.create(3, &configs);
    (0..3).for_each(|partition| write(&mut broker.client(), partition, 0..8));
    // The restart begins a leader epoch within the second segment.
    broker.stop();
    let mut broker = node.setup.start();
    (0..3).for_each(|partition| write(&mut broker.client(), partition, 8..END));
    let segments = |partition| files(&node.log(partition), ".log");
    let bases = Vec::from_iter(segments(0).iter().map(|segment| base(segment)));
    let active = bases[bases.len() - 1];
    until("the closed segments are uploaded", || {
        (0..3).all(|at| last_tiered_offset(&mut broker.client(), at) == active - 1)
    });
    broker.stop();
    let epochs = |at| fs::read_to_string(node.log(at).join("leader-epoch-checkpoint")).unwrap();
    let original = epochs(0);
    assert!(original.starts_with("0\n2\n"), "{original}");
    fs::remove_dir_all(node.log(0)).unwrap();
    fs::remove_file(&segments(1)[1]).unwrap();
    flip(&segments(2)[0], 1, 80);
    flip(&segments(2)[bases.len() - 1], 0, 80);

    // In a cluster, other brokers may have the list of remote segments.
    let (data, other) = (node.setup.data(), node.setup.home().join("other"));
    fs::create_dir(&other).unwrap();
    fs::copy(data.join("meta.properties"), other.join("meta.properties")).unwrap();
    fs::rename(data.join(REMOTE_METADATA), other.join(REMOTE_METADATA)).unwrap();
    let plan = node.recover("--dry-run").1;
    assert_has(&report_of(&plan, 1), "Not changed: the object store may");
    let from = format!("--dry-run --from {}", other.display());
    assert_has(&report_of(&node.recover(&from).1, 1), "Lost: nothing.");
    fs::rename(other.join(REMOTE_METADATA), data.join(REMOTE_METADATA)).unwrap();

    let text = node.accept_losses("");
    let remote = format!("offsets 0 to {}, which are read from the", active - 1);
    assert_has(&report_of(&text, 0), &remote);
    (0..3).for_each(|partition| assert_eq!(epochs(partition), original));
    let broker = node.assert_offline(&[]);
    (0..3).for_each(|partition| write(&mut broker.client(), partition, END..END + 1));
    let served = read(&broker);
    for (partition, lost) in (0..).zip([active..END, 0..0, active..active + 1]) {
        let remaining = Vec::from_iter((0..=END).filter(|offset| !lost.contains(offset)));
        assert_eq!(lost_offsets(&text, partition), lost.collect(), "{text}");
        assert_eq!(served[&partition], remaining, "t-{partition}");
    }
}

/// The recovered broker is the last leader of `t-0`, but leaves its ELR.
#[test]
fn an_intact_partition_of_a_recovered_broker_waits_for_an_eligible_replica() {
    let mut cluster = Cluster::start_separate(1, &[]);
    let cli = cluster.cli();
    cli.text("topic create t -p 1 -r 3 -X min.insync.replicas=2");
    cli.text("topic create single -p 3 -r 1");
    cli.pipe("produce t", value(0, 0));
    (0..3).for_each(|partition| drop(cli.pipe(&format!("produce single -p {partition}"), "a")));
    let log = cluster.running(2).log_path();
    let config = log.with_file_name("server.properties");
    (0..3).for_each(|at| cluster.stop(at));
    let single = files(cluster.data(2), "single-").remove(0);
    flip(&single.join(FIRST_SEGMENT), 0, 62);
    let (code, text) = recover(&config, "--yes");
    assert_eq!(code, 0, "{text}");
    assert_has(&text, "waits for another eligible replica");

    cluster.start_node(2);
    assert_eq!(cluster.topics(2)["t"], [-1]);
    cluster.start_node(1);
    assert_eq!(read(cluster.running(2))[&0], [0]);
}

#[test]
fn a_replicated_partition_is_left_to_its_other_replicas_unless_they_are_lost() {
    let mut cluster = Cluster::start_separate(1, &[]);
    let cli = cluster.cli();
    cli.text("topic create t -p 1 -r 3 -X min.insync.replicas=1");
    for offset in 0..3 {
        cli.pipe("produce t", value(0, offset));
    }
    let config = cluster
        .running(2)
        .log_path()
        .with_file_name("server.properties");
    cluster.stop(0);
    cluster.stop(1);
    cluster.stop(2);
    let data = cluster.data(2).to_owned();
    flip(&data.join("t-0").join(FIRST_SEGMENT), 1, 80);
    let before = checksums(&data);
    let (code, text) = recover(&config, "--yes");
    assert_eq!(code, 1);
    assert_has(&text, "Not changed: other replicas may have the records");
    cluster.start_node(0);
    let (code, text) = recover(&config, "--yes --last-replica t");
    assert_eq!(code, 1);
    assert_has(&text, "broker 1 is running");
    assert_eq!(checksums(&data), before);

    // The damaged replica was the last in the ISR, so no other one leads.
    cluster.start_node(2);
    let bootstrap = cluster.running(2).bootstrap();
    until("status names the cause and the remedy", || {
        let (code, text) = trialog(&["status", "-b", &bootstrap]);
        code == 1 && text.contains("Broker 3 cannot serve t-0: ") && text.contains(COMMAND)
    });
    cluster.stop(2);
    cluster.stop(0);
    fs::remove_dir_all(cluster.data(0).join("t-0")).unwrap();
    let (code, text) = recover(&config, "--yes --last-replica t-0");
    assert_eq!((code, lost_offsets(&text, 0)), (0, [1].into()), "{text}");
    cluster.start_node(2);
    Cli(bootstrap).text("cluster elect --unclean --topic t --partition 0 --yes");
    assert_eq!(read(cluster.running(2))[&0], [0, 2]);
    cluster.start_node(0);
    until("a follower has replicated the empty batch too", || {
        cluster.running(2).client().metadata().unwrap().topics[0].partitions[0]
            .isr_nodes
            .len()
            == 2
    });
}

#[test]
fn a_compacted_stray_keeps_the_records_that_the_last_replica_has_lost() {
    let mut cluster = Cluster::start_separate(1, &[]);
    let cli = cluster.cli();
    cli.text("topic create t -p 1 -r 3 -X min.insync.replicas=1 -X cleanup.policy=compact -X internal.segment.bytes=300");
    for offset in 0..4 {
        let record = format!("key{offset}:{}", value(0, offset));
        cli.pipe("produce t --key-separator :", record);
    }
    let (data, second) = (cluster.data(2).to_owned(), format!("{:020}.log", 1));
    cluster.stop(2);
    fs::write(data.join("t-0").join(FIRST_SEGMENT), "").unwrap();
    cluster.start_node(2);
    cluster.running(2).await_log("is repaired");
    cli.await_health();

    let log_path = cluster.running(2).log_path().to_owned();
    (0..3).for_each(|node| cluster.stop(node));
    for node in 0..2 {
        fs::remove_dir_all(cluster.data(node).join("t-0")).unwrap();
    }
    let lost = fs::read(data.join("t-0").join(&second)).unwrap();
    fs::remove_file(data.join("t-0").join(&second)).unwrap();
    let config = log_path.with_file_name("server.properties");
    let (code, text) = recover(&config, "--yes --last-replica t-0");
    assert_eq!((code, lost_offsets(&text, 0)), (0, [1].into()), "{text}");

    cluster.change(2, |setup| setup.with("trialog.stray.retention.ms", "0"));
    cluster.start_node(2);
    let cli = Cli(cluster.running(2).bootstrap());
    cli.text("cluster elect --unclean --topic t --partition 0 --yes");
    (0..2).for_each(|node| cluster.start_node(node));
    let stray = files(&data, ".corrupt-").pop().expect("a stray");
    until("only the lost segment is left", || {
        files(&stray, ".log") == [stray.join(&second)]
    });
    cli.await_status(&[], "status says what is known", |status| {
        status.stdout.contains("may hold the only copy")
    });
    assert_eq!(fs::read(stray.join(&second)).unwrap(), lost);
}

#[test]
fn a_consumer_that_stays_before_the_lost_end_of_a_log_does_not_spin() {
    let files = Files::new();
    let mut broker = files.create(1, &[]);
    write(&mut broker.client(), 0, 0..3);
    broker.stop_cleanly();
    flip(&files.log(0).join(FIRST_SEGMENT), 2, 80);
    files.accept_losses("");
    let broker = files.setup.start();
    assert_eq!(read(&broker)[&0], [0, 1]);

    // Like KafkaJS, it takes its next offset from the last record. The first fetch may read the disk.
    let mut client = broker.client();
    let started = std::time::Instant::now();
    for _ in 0..4 {
        let records = client.fetch("t", 0, 2).unwrap().records.unwrap();
        let headers = batches(&records).map(|batch| batch.unwrap().header);
        let found = Vec::from_iter(headers.map(|header| (header.next_offset().0, header.count)));
        assert_eq!(found, [(3, 0)]);
    }
    assert!(started.elapsed().as_millis() >= 1400);
    write(&mut client, 0, 3..4);
    assert_eq!(read(&broker)[&0], [0, 1, 3]);
}
