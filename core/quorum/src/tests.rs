//! Tests of the metadata log: decoding bytes that Apache Kafka 4.3.1 wrote, and a voter that starts, commits and crashes on an in-memory log.

mod diagnostics;
mod epochs;
mod history_check;
mod interop;
mod snapshots;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_base::io::{Component, Effects};
use trialog_base::mutant::Mutants;
use trialog_base::rng::Rng;
use trialog_base::time::{Instant, Now};
use trialog_log::{Append, AppendError, Appended, Read, ReadOutcome};
use trialog_wire::batch::batches;
use trialog_wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset, Uuid};
use trialog_wire::{
    ErrorCode, FeatureLevelRecord, FetchRequest, MetadataRecord, NoOpRecord, Parts, Str,
};

use super::*;

/// `bootstrap.checkpoint` of a formatted directory.
const BOOTSTRAP: &str = "0000000000000000000000470000000002d530630c002000000000000001a2031f8fb9000001a2031f8fb9ffffffffffffffffffffffffffff000000012a00000008000000031600000000000000000000000000000000000000010000004f00000000021aa8541b000000000000000001a2031f8fd6000001a2031f8fd6ffffffffffffffffffffffffffff000000013a000000012e010c00116d657461646174612e76657273696f6e001e000000000000000000020000003f000000000219dcd060002000000000000001a2031f8fd7000001a2031f8fd7ffffffffffffffffffffffffffff000000011a00000008000000040600000000";
/// `00000000000000000000-0000000000.checkpoint` of a directory formatted with `--standalone`.
const STANDALONE: &str = "00000000000000000000009a000000000225c8b95c002000000002000001a2032d9d96000001a2032d9d96ffffffffffffffffffffffffffff000000032a0000000800000003160000000001a2032d9d7e00001e00000208000000050a000000010000820100000408000000066e000002000000019cb2305a959444938234b5a91f8472f3020b434f4e54524f4c4c45520a3132372e302e302e31d8bb00000000010000000000000000000000030000003f00000000023d9d7c99002000000000000001a2032d9da8000001a2032d9da8ffffffffffffffffffffffffffff000000011a00000008000000040600000000";
/// The first two batches of a metadata log: a leader change, then the bootstrap records in their transaction.
const LOG: &str = "00000000000000000000004f0000000102ffbb2741002000000000000001a2031f9515000001a2031f9515ffffffffffffffffffffffffffff000000013a00000008000000022600000000000102000000010002000000010000000000000000000001000000790000000102e5775ef8000000000002000001a2031f957d000001a2031f957dffffffffffffffffffffffffffff000000033c000000013001170001001212426f6f747374726170207265636f726473003a000002012e010c00116d657461646174612e76657273696f6e001e00001400000401080118000000";

fn bytes(hex: &str) -> Bytes {
    let digits: Vec<u8> = hex
        .chars()
        .map(|c| c.to_digit(16).expect("hex") as u8)
        .collect();
    digits
        .chunks(2)
        .map(|pair| pair[0] << 4 | pair[1])
        .collect()
}

/// The bytes with timestamps and checksums zeroed, because they depend on the clock.
fn timeless(file: &Bytes) -> Vec<u8> {
    let mut out = file.to_vec();
    for view in batches(file) {
        let view = view.expect("a batch");
        out[view.at + 17..view.at + 21].fill(0);
        out[view.at + 27..view.at + 43].fill(0);
    }
    out
}

#[test]
fn a_bootstrap_checkpoint_is_kafkas_byte_for_byte() {
    let golden = bytes(BOOTSTRAP);
    let checkpoint = Checkpoint::decode(&golden).expect("Kafka wrote it");
    let level = FeatureLevelRecord {
        name: "metadata.version".into(),
        feature_level: 30,
        ..Default::default()
    };
    assert_eq!(checkpoint.records, [MetadataRecord::from(level)]);
    assert_eq!(
        timeless(&checkpoint.encode(LeaderEpoch(0), 7, |_| 0)),
        timeless(&golden)
    );
}

#[test]
fn a_standalone_checkpoint_is_kafkas_byte_for_byte() {
    let golden = bytes(STANDALONE);
    let checkpoint = Checkpoint::decode(&golden).expect("Kafka wrote it");
    assert_eq!(checkpoint.kraft_version, 1);
    let voters = checkpoint.voters.as_ref().expect("voters");
    assert_eq!((voters.voters.len(), voters.voters[0].voter_id), (1, 1));
    assert_eq!(
        timeless(&checkpoint.encode(LeaderEpoch(0), 7, |_| 0)),
        timeless(&golden)
    );
}

#[test]
fn damage_of_a_checkpoint_is_found() {
    let golden = bytes(BOOTSTRAP);
    let starts: Vec<usize> = batches(&golden)
        .map(|view| view.expect("a batch").at)
        .collect();
    for at in 0..golden.len() {
        // The checksum does not cover the epoch, which is unused here.
        if starts
            .iter()
            .any(|start| (start + 12..start + 16).contains(&at))
        {
            continue;
        }
        let mut damaged = golden.to_vec();
        damaged[at] ^= 1;
        assert!(
            Checkpoint::decode(&Bytes::from(damaged)).is_err(),
            "byte {at}"
        );
    }
    for end in 0..golden.len() {
        assert!(
            Checkpoint::decode(&golden.slice(..end)).is_err(),
            "truncated at {end}"
        );
    }
}

#[test]
fn a_log_of_kafka_is_read() {
    let log = records::decode(&bytes(LOG)).expect("Kafka wrote it");
    let [first, second] = log.as_slice() else {
        panic!("two batches: {log:?}")
    };
    assert_eq!(
        (first.base, first.last, first.epoch),
        (Offset(0), Offset(0), LeaderEpoch(1))
    );
    let Content::Control(controls) = &first.content else {
        panic!("a control batch")
    };
    assert!(
        matches!(&controls[..], [Control::LeaderChange(change)] if change.leader_id == 1 && change.voters.len() == 1)
    );
    let Content::Records(records) = &second.content else {
        panic!("records")
    };
    assert_eq!(
        records.iter().map(MetadataRecord::id).collect::<Vec<_>>(),
        [23, 12, 24]
    );
    assert_eq!(second.last, Offset(3));
}

#[test]
fn hostile_batches_are_rejected_and_never_panic() {
    let golden = bytes(LOG);
    for at in 0..golden.len() {
        for flip in [0x01, 0x80, 0xff] {
            let mut hostile = golden.to_vec();
            hostile[at] ^= flip;
            let _ = records::decode(&Bytes::from(hostile));
        }
    }
}

#[test]
fn the_state_file_is_kafkas() {
    let static_voters = r#"{"clusterId":"","leaderId":1,"leaderEpoch":2,"votedId":-1,"appliedOffset":0,"currentVoters":[{"voterId":1}],"data_version":0}"#;
    let dynamic = r#"{"leaderId":1,"leaderEpoch":1,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#;
    for (text, version) in [(static_voters, 0), (dynamic, 1)] {
        let state = QuorumState::parse(text).expect("Kafka wrote it");
        assert_eq!(
            (state.leader, state.voted, state.voted_directory),
            (NodeId(1), NodeId::NONE, Uuid::ZERO)
        );
        assert_eq!(state.to_text(version, [NodeId(1)]), text);
    }
    for wrong in [
        "",
        "{}",
        "[]",
        "{\"leaderId\":1}",
        "{\"leaderEpoch\":\"x\",\"data_version\":0}",
        &static_voters.replace("\"data_version\":0", "\"data_version\":2"),
        &dynamic[..40],
    ] {
        assert!(QuorumState::parse(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn snapshot_names_are_kafkas() {
    let id = SnapshotId {
        end: Offset(104),
        epoch: LeaderEpoch(3),
    };
    assert_eq!(id.file_name(), "00000000000000000104-0000000003.checkpoint");
    assert_eq!(SnapshotId::from_file_name(&id.file_name()), Some(id));
    assert_eq!(
        SnapshotId::BOOTSTRAP.file_name(),
        "00000000000000000000-0000000000.checkpoint"
    );
    for other in [
        "bootstrap.checkpoint",
        "104-3.checkpoint",
        "00000000000000000104-0000000003.checkpoint.part",
        "00000000000000000000.log",
    ] {
        assert_eq!(SnapshotId::from_file_name(other), None);
    }
}

const LOG_ID: LogId = LogId(0);
const DIRECTORY: Uuid = Uuid([5; 16]);

/// A log in memory: batches, how many of them survive a crash, and the small files beside it.
#[derive(Clone, Default)]
struct Fake {
    batches: Vec<Bytes>,
    ends: Vec<i64>,
    epoch: i32,
    files: BTreeMap<String, Bytes>,
    start: i64,
    file_reads: Vec<(ReadId, String)>,
    replacing: Option<(ReadId, String, Bytes)>,
    /// Every write of a file so far.
    replaced: Vec<ReadId>,
    reads: Vec<(ReadId, Read)>,
    high_watermark: Offset,
    full: bool,
    emptied: Option<Offset>,
    next_id: u64,
}

impl Fake {
    fn id(&mut self) -> ReadId {
        self.next_id += 1;
        ReadId {
            log: None,
            nth: self.next_id,
            component: Component::Quorum,
        }
    }

    fn end(&self) -> i64 {
        self.ends.last().copied().unwrap_or(0)
    }

    /// Simulates power loss: only the first `kept` batches survive, and a file replacement in progress is lost.
    fn crash(&mut self, kept: usize) {
        self.batches.truncate(kept);
        self.ends.truncate(kept);
        self.replacing = None;
        self.file_reads.clear();
        self.reads.clear();
    }

    /// Returns one batch per read, so that the log takes many chunks.
    fn chunk(&self, read: Read) -> Records {
        let at = self
            .ends
            .iter()
            .position(|end| *end > read.from.0)
            .expect("within bounds");
        Records {
            buffer: None,
            parts: Parts::from(self.batches[at].clone()),
            first: read.from,
            next: Offset(self.ends[at]),
        }
    }
}

impl MetadataLog for Fake {
    fn read_file(&mut self, _: &mut Cx, _: LogId, name: &str) -> ReadId {
        let id = self.id();
        self.file_reads.push((id, name.to_owned()));
        id
    }
    fn read_root_file(&mut self, cx: &mut Cx, _: LogId, name: &str) -> ReadId {
        self.read_file(cx, LOG_ID, name)
    }
    fn replace_file(&mut self, _: &mut Cx, _: LogId, name: &str, content: Bytes) -> ReadId {
        let id = self.id();
        self.replaced.push(id);
        self.replacing = Some((id, name.to_owned(), content));
        id
    }
    fn bounds(&self, _: LogId) -> (Offset, Offset) {
        (Offset(self.start), Offset(self.end()))
    }
    fn last_epoch(&self, _: LogId) -> LeaderEpoch {
        LeaderEpoch(self.epoch)
    }
    fn read(&mut self, _: &mut Cx, _: LogId, read: Read) -> Result<ReadOutcome, ReadError> {
        // Every second read completes asynchronously.
        if self.next_id.is_multiple_of(2) {
            let id = self.id();
            self.reads.push((id, read));
            return Ok(ReadOutcome::Later(id));
        }
        self.next_id += 1;
        Ok(ReadOutcome::Ready(self.chunk(read)))
    }
    fn append(&mut self, _: &mut Cx, _: LogId, append: Append) -> Result<Appended, AppendError> {
        if self.full {
            return Err(AppendError::Full("no space left".to_owned()));
        }
        let (base, header) = (self.end(), append.batch.header);
        let mut bytes =
            trialog_wire::batch::prefix(Offset(base), header.length, append.epoch).to_vec();
        bytes.extend_from_slice(&append.batch.body);
        self.batches.push(Bytes::from(bytes));
        self.epoch = append.epoch.0;
        let last = Offset(base + i64::from(header.last_offset_delta));
        self.ends.push(last.0 + 1);
        Ok(Appended {
            base: Offset(base),
            last,
            log_append_time: -1,
            duplicate: false,
        })
    }
    fn snapshot_names(&self, _: LogId) -> Vec<String> {
        self.files
            .keys()
            .filter(|name| name.contains(".checkpoint"))
            .cloned()
            .collect()
    }
    fn remove_file(&mut self, _: &mut Cx, _: LogId, name: &str) {
        self.files.remove(name);
    }
    fn size_bytes(&self, _: LogId) -> u64 {
        self.batches.iter().map(|batch| batch.len() as u64).sum()
    }
    fn delete_before(&mut self, _: &mut Cx, _: LogId, offset: Offset) {
        self.start = offset.0;
    }
    fn directory_id(&self, _: LogId) -> Uuid {
        DIRECTORY
    }
    fn origin(&self, _: LogId) -> DirectoryOrigin {
        DirectoryOrigin::default()
    }
    fn topic_ids(&self) -> BTreeSet<Uuid> {
        BTreeSet::new()
    }
    fn note_high_watermark(&mut self, _: LogId, offset: Offset) {
        self.high_watermark = offset;
    }
    fn epoch_end(&self, _: LogId, _: LeaderEpoch) -> LogEnd {
        LogEnd {
            epoch: LeaderEpoch(self.epoch),
            offset: Offset(self.end()),
        }
    }
    fn truncate(&mut self, _: &mut Cx, _: LogId, to: Offset) {
        panic!("a lone voter never truncates: to {to}");
    }
    fn truncate_fully(&mut self, _: &mut Cx, _: LogId, start: Offset) {
        self.emptied = Some(start);
    }
    fn cluster_id(&self) -> Option<Str> {
        None
    }
}

struct World {
    now: Now,
    quorum: Quorum,
    store: Fake,
    mutants: Mutants,
    events: Vec<QuorumEvent>,
}

fn voting(static_voters: &[i32]) -> QuorumConfig {
    let address = |id: &i32| (NodeId(*id), (format!("node-{id}"), 9093));
    QuorumConfig {
        node_id: NodeId(1),
        static_voters: static_voters.iter().map(address).collect(),
        snapshot_bytes: 1000,
        snapshot_interval_ms: 0,
        retention_bytes: Some(2000),
        retention_ms: None,
        ..QuorumConfig::of(&Config::single(1, &["/a"], &[]).expect("valid"), &[])
    }
}

impl World {
    fn new(static_voters: &[i32]) -> World {
        World {
            now: Now::default(),
            quorum: Quorum::new(voting(static_voters)),
            store: Fake::default(),
            mutants: Mutants::NONE,
            events: Vec::new(),
        }
    }

    fn with<T>(&mut self, call: impl FnOnce(&mut Quorum, &mut Cx, &mut Fake) -> T) -> T {
        let mut out = Effects::default();
        let rng = Rng::new([1; 32]);
        let mut cx = Cx::new(self.now, &mut out, &rng, &mut self.mutants);
        let result = call(&mut self.quorum, &mut cx, &mut self.store);
        while let Some(event) = self.quorum.next_event() {
            self.events.push(event);
        }
        result
    }

    /// Starts the quorum and completes its operations, up to the write of `quorum-state`.
    fn start_up_to_election(&mut self) {
        self.start_up_to_first_read();
        loop {
            if let Some((id, read)) = self.store.reads.pop() {
                let chunk = self.store.chunk(read);
                assert!(self.event(LogEvent::ReadDone(id, Ok(chunk))));
            } else if self.quorum.next_wakeup().is_some() {
                self.with(|quorum, cx, store| quorum.on_wakeup(cx, store));
            } else {
                return;
            }
        }
    }

    /// Starts the quorum and completes its operations, up to the first read of the log.
    fn start_up_to_first_read(&mut self) {
        self.with(|quorum, cx, store| quorum.start(cx, store, LOG_ID));
        loop {
            if let Some((id, name)) = self.store.file_reads.pop() {
                let content = match name.as_str() {
                    "bootstrap.checkpoint" => Some(bytes(BOOTSTRAP)),
                    _ => self.store.files.get(&name).cloned(),
                };
                assert!(self.with(|quorum, cx, store| quorum.on_file_read(
                    cx,
                    store,
                    id,
                    &Ok(content)
                )));
            } else if self.quorum.next_wakeup().is_some() {
                self.with(|quorum, cx, store| quorum.on_wakeup(cx, store));
            } else {
                return;
            }
        }
    }

    fn start(&mut self) {
        self.start_up_to_election();
        if let Some((id, name, content)) = self.store.replacing.take() {
            self.store.files.insert(name, content);
            assert!(self.event(LogEvent::FileReplaced(id, Ok(()))));
        }
    }

    fn restart(&mut self, kept: usize) {
        self.store.crash(kept);
        self.quorum = Quorum::new(self.quorum.config.clone());
        self.events.clear();
    }

    fn append(&mut self) -> Offset {
        let records = [
            (MetadataRecord::from(NoOpRecord::default()), 0),
            (NoOpRecord::default().into(), 0),
        ];
        self.with(|quorum, cx, store| quorum.append(cx, store, &records))
    }

    fn event(&mut self, event: LogEvent) -> bool {
        self.with(|quorum, cx, store| quorum.on_log_event(cx, store, &event))
    }

    fn durable(&mut self, end: i64) {
        assert!(self.event(LogEvent::Acknowledged(LOG_ID, Offset(end))));
    }

    fn state(&self) -> QuorumState {
        let text = self
            .store
            .files
            .get(state_file::FILE_NAME)
            .expect("written");
        QuorumState::parse(std::str::from_utf8(text).expect("text")).expect("ours")
    }
}

fn leads(epoch: i32) -> QuorumEvent {
    QuorumEvent::Leads {
        epoch: LeaderEpoch(epoch),
    }
}

#[test]
fn a_voter_elects_itself_and_commits_what_is_durable() {
    let mut world = World::new(&[1]);
    world.start();
    assert_eq!(
        (world.state().epoch, world.state().leader),
        (LeaderEpoch(1), NodeId(1))
    );
    assert_eq!(world.quorum.bootstrap().len(), 1);
    let golden = records::decode(&bytes(LOG)).expect("Kafka wrote it");
    let first = records::decode(&world.store.batches[0]).expect("we wrote it");
    assert_eq!(
        (first[0].epoch, &first[0].content),
        (golden[0].epoch, &golden[0].content),
        "the leader change is Kafka's"
    );
    assert!(
        world.events.is_empty(),
        "the node does not lead before the epoch is committed"
    );
    world.durable(1);
    assert_eq!(world.events, [leads(1)]);

    let last = world.append();
    assert_eq!((last, world.quorum.next_offset()), (Offset(2), Offset(3)));
    world.durable(2);
    assert_eq!(
        (world.events.len(), world.quorum.high_watermark()),
        (1, Offset(1)),
        "half a batch is no batch"
    );
    world.event(LogEvent::Written(LOG_ID, Offset(9)));
    assert_eq!(world.events.len(), 1, "written is not durable");
    world.durable(3);
    assert!(
        matches!(&world.events[1..], [QuorumEvent::Committed { last: Offset(2), epoch: LeaderEpoch(1), records }] if records.len() == 2)
    );
    assert_eq!(
        (world.quorum.high_watermark(), world.store.high_watermark),
        (Offset(3), Offset(3))
    );
    assert!(
        !world.event(LogEvent::Acknowledged(LogId(7), Offset(1))),
        "another log"
    );
}

#[test]
fn a_log_is_loaded_in_chunks_and_an_epoch_is_never_used_twice() {
    let mut world = World::new(&[1]);
    world.start();
    for _ in 0..5 {
        world.append();
    }
    for epoch in 2..5 {
        // Only the first incarnation's records survive, but `quorum-state` keeps the latest epoch.
        world.restart(6);
        world.start();
        let loaded = |event: &&QuorumEvent| matches!(event, QuorumEvent::Loaded { .. });
        assert_eq!(world.events.iter().filter(loaded).count(), 5);
        assert_eq!(
            (world.quorum.epoch(), world.quorum.next_offset()),
            (LeaderEpoch(epoch), Offset(12))
        );
        world.durable(11);
        assert_eq!(
            world.events.len(),
            5,
            "what was loaded is committed with the first record of this epoch, not before"
        );
        world.durable(12);
        assert_eq!(world.events.last(), Some(&leads(epoch)));
        world.append();
    }
}

#[test]
fn a_crash_before_the_epoch_is_durable_leaves_nothing_of_it() {
    let mut world = World::new(&[1]);
    world.start_up_to_election();
    assert!(
        world.store.batches.is_empty() && world.store.replacing.is_some(),
        "no record of an epoch before the epoch is on disk"
    );
    world.restart(0);
    world.start();
    assert_eq!(world.state().epoch, LeaderEpoch(1));
}

#[test]
fn a_stop_while_the_log_is_read_is_no_failure() {
    let mut world = World::new(&[1]);
    world.start();
    world.append();
    world.restart(2);
    world.start_up_to_first_read();
    let (id, _) = world.store.reads.pop().expect("the log is read");
    assert!(world.event(LogEvent::ReadDone(id, Err(ReadError::Stopping))));
    assert_eq!(world.events, []);
    assert_eq!(world.quorum.next_wakeup(), None);
}

#[test]
fn a_dynamic_quorum_takes_its_voters_from_the_snapshot_and_writes_them_once() {
    let mut checkpoint = Checkpoint::decode(&bytes(STANDALONE)).expect("Kafka wrote it");
    checkpoint.voters.as_mut().expect("voters").voters[0].voter_directory_id = DIRECTORY;
    let mut world = World::new(&[]);
    world.store.files.insert(
        SnapshotId::BOOTSTRAP.file_name(),
        checkpoint.encode(LeaderEpoch(0), 7, |_| 0),
    );
    world.start();
    assert_eq!(
        world.quorum.next_offset(),
        Offset(3),
        "leader change, version, voters"
    );
    world.durable(3);
    assert_eq!(
        (world.events.as_slice(), world.quorum.kraft_version()),
        (&[leads(1)][..], 1)
    );
    let text = world.store.files[state_file::FILE_NAME].clone();
    assert!(
        text.starts_with(b"{\"leaderId\":1,\"leaderEpoch\":1,\"votedId\":-1,\"votedDirectoryId\"")
    );
    world.restart(1);
    world.start();
    assert_eq!(world.quorum.next_offset(), Offset(4), "leader change only");

    // A wiped disk comes back with another directory id, and without a vote.
    checkpoint.voters.as_mut().expect("voters").voters[0].voter_directory_id = Uuid([6; 16]);
    let mut wiped = World::new(&[]);
    wiped.store.files.insert(
        SnapshotId::BOOTSTRAP.file_name(),
        checkpoint.encode(LeaderEpoch(0), 7, |_| 0),
    );
    wiped.start();
    assert!(matches!(&wiped.events[..], [QuorumEvent::Fatal(why)] if why.contains("cannot vote")));
}

#[test]
fn startup_fails_on_missing_voters_or_corrupt_files() {
    let fatal_error = |prepare: &dyn Fn(&mut World)| {
        let mut world = World::new(&[1]);
        prepare(&mut world);
        world.start();
        match world.events.as_slice() {
            [QuorumEvent::Fatal(why)] => why.clone(),
            other => panic!("{other:?}"),
        }
    };
    assert!(
        fatal_error(&|world| world.quorum = Quorum::new(voting(&[])))
            .contains("controller.quorum.voters is not set")
    );
    assert!(
        fatal_error(&|world| {
            world
                .store
                .files
                .insert(state_file::FILE_NAME.to_owned(), Bytes::from_static(b"{"));
        })
        .contains("quorum-state is damaged")
    );
    assert!(
        fatal_error(&|world| {
            world.store.files.insert(
                SnapshotId::BOOTSTRAP.file_name(),
                Bytes::from_static(b"rot"),
            );
        })
        .contains("is damaged")
    );
    let no_batch = |world: &mut World| {
        world.store.batches.push(Bytes::from_static(b"no batch"));
        world.store.ends.push(1);
    };
    assert!(fatal_error(&no_batch).contains("invalid batch"));
}

#[test]
fn a_leader_that_cannot_keep_its_log_stops() {
    let lost = LogEvent::AppendsLost(LOG_ID, Offset(1), "EIO".to_owned());
    let offline = LogEvent::Offline(LOG_ID, "EIO".to_owned());
    for event in [lost, offline] {
        let mut world = World::new(&[1]);
        world.start();
        assert!(world.event(event));
        assert!(matches!(&world.events[..], [QuorumEvent::Fatal(why)] if why.contains("EIO")));
        world.append();
        world.durable(9);
        assert_eq!(world.events.len(), 1, "nothing more is committed");
    }
    let mut world = World::new(&[1]);
    world.start();
    world.store.full = true;
    world.append();
    assert!(matches!(world.events.last(), Some(QuorumEvent::Fatal(_))));
}

#[test]
fn the_mutant_commits_what_is_only_written() {
    let mut world = World::new(&[1]);
    world.mutants = Mutants::only(trialog_log::Mutant::AckBeforeSync);
    world.start();
    world.append();
    world.event(LogEvent::Written(LOG_ID, Offset(3)));
    assert!(matches!(
        world.events.last(),
        Some(QuorumEvent::Committed { .. })
    ));
}

impl World {
    /// Writes a snapshot if one is due, as the node does.
    fn snapshot(&mut self, end: i64) -> bool {
        if !self.quorum.is_snapshot_due(Instant(0)) {
            return false;
        }
        let id = SnapshotId {
            end: Offset(end),
            epoch: self.quorum.epoch(),
        };
        let records = vec![(MetadataRecord::from(NoOpRecord::default()), 0); 2500];
        assert!(self.with(|quorum, cx, _| quorum.begin_snapshot(cx, id)));
        for chunk in records.chunks(1000) {
            assert!(!self.quorum.is_snapshot_due(Instant(0)), "one at a time");
            self.quorum.add_to_snapshot(chunk);
        }
        self.with(|quorum, cx, store| quorum.finish_snapshot(cx, store));
        let (read, name, content) = self.store.replacing.take().expect("it is stored");
        assert_eq!(name, id.file_name());
        self.store.files.insert(name, content);
        assert!(self.event(LogEvent::FileReplaced(read, Ok(()))));
        true
    }

    fn snapshots(&self) -> Vec<SnapshotId> {
        self.store
            .files
            .keys()
            .filter_map(|name| SnapshotId::from_file_name(name))
            .collect()
    }
}
