//! Directories from old Kafka releases: messages of versions 0 and 1 are served unchanged, and never truncated while their checksums are valid.

use bytes::Bytes;
use trialog_base::mutant::Mutants;
use trialog_base::time::WallMs;
use trialog_base::work::TimestampTarget;
use trialog_base::work::codec::compress;
use trialog_wire::batch::{Compression, stored_batches};
use trialog_wire::message_set::checksum;

use super::world::{World, batch, boot, topic_id};
use super::{fails_with, small};
use crate::format::checkpoint::encode_partition_metadata;
use crate::instrumentation::{Mark, Mutant};
use crate::{LogConfig, LogEvent, LogStore};

const LOG: &str = "t-0/00000000000000000000.log";

/// A message as it stands in a segment: key `k`, and `value`.
fn message(magic: u8, offset: i64, timestamp: i64, value: &str) -> Vec<u8> {
    encode([magic, 0], offset, timestamp, value.as_bytes())
}

fn encode(magic_and_attributes: [u8; 2], offset: i64, timestamp: i64, value: &[u8]) -> Vec<u8> {
    let mut body = magic_and_attributes.to_vec();
    if body[0] == 1 {
        body.extend(timestamp.to_be_bytes());
    }
    for field in [b"k", value] {
        body.extend(i32::try_from(field.len()).expect("short").to_be_bytes());
        body.extend(field);
    }
    let mut bytes = offset.to_be_bytes().to_vec();
    bytes.extend(i32::try_from(body.len() + 4).expect("short").to_be_bytes());
    // The checksum covers everything behind itself.
    bytes.extend([0; 4]);
    bytes.extend(&body);
    let crc = checksum(&bytes);
    bytes[12..16].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Offsets 5 to 7 in one compressed set, whose own offset is the last of them.
fn compressed() -> Vec<u8> {
    let inner = [(0, 4500), (1, 4700), (2, 4600)].map(|(n, at)| message(1, n, at, "inner"));
    let packed = compress(Compression::Gzip, 6, &mut &inner.concat()[..], usize::MAX);
    encode([1, 1], 7, 4700, &packed.expect("it compresses"))
}

/// Messages of both versions, then a batch of today's, as three releases would have left them.
fn segment() -> Vec<u8> {
    let mut bytes = message(0, 0, -1, "zero");
    bytes.extend(message(0, 1, -1, "one"));
    bytes.extend(message(1, 2, 2000, "two"));
    // Compaction took 3.
    bytes.extend(message(1, 4, 4000, "four"));
    bytes.extend(compressed());
    let mut new = batch(&["eight".to_owned(), "nine".to_owned()], 5000, None).to_vec();
    new[7] = 8;
    bytes.extend(new);
    bytes
}

/// A node that has not started, over `segment` and what else Kafka wrote.
fn kafkas(seed: u64, segment: &[u8], clean: bool) -> World {
    let mut world = World::new(seed, small());
    world.disk.put(LOG, segment);
    let metadata = encode_partition_metadata(topic_id("t"));
    world.disk.put("t-0/partition.metadata", &metadata);
    if clean {
        let marker = br#"{"version":0,"brokerEpoch":3}"#;
        world.disk.put(".kafka_cleanshutdown", marker);
        let points = b"0\n1\nt 0 10\n";
        world.disk.put("recovery-point-offset-checkpoint", points);
    }
    world
}

/// The bytes of everything from `from` on, as consumers get them.
fn served(world: &mut World, from: i64) -> Vec<u8> {
    let id = world.find("t");
    let (mut next, mut bytes) = (from, Vec::new());
    while next < world.store.view(id).expect("there").end.0 {
        let records = world.read(id, next).expect("readable");
        assert!(records.next.0 > next, "nothing at {next}");
        next = records.next.0;
        bytes.extend(records.parts.to_bytes());
    }
    bytes
}

#[test]
fn old_messages_are_served_as_they_are() {
    serves_old_messages(Mutants::NONE);
    assert!(fails_with(Mutant::CutOldMessages, serves_old_messages));
}

fn serves_old_messages(mutants: Mutants) {
    let segment = segment();
    let from_two = message(0, 0, -1, "zero").len() + message(0, 1, -1, "one").len();
    let set = stored_batches(&Bytes::copy_from_slice(&segment)).nth(4);
    let from_five = set.expect("the compressed set").expect("whole").at;
    for (seed, clean) in [(1, false), (2, true)] {
        let mut world = kafkas(seed, &segment, clean);
        world.mutants = mutants;
        world.start();
        for incarnation in 0..4 {
            let id = world.find("t");
            let view = world.store.view(id).expect("there");
            assert_eq!(
                (view.health.offline_cause(), view.end.0),
                (None, 10),
                "clean: {clean}, life {incarnation}"
            );
            assert_eq!(served(&mut world, 0), segment);
            assert_eq!(served(&mut world, 2), segment[from_two..]);
            for within in 5..8 {
                assert_eq!(served(&mut world, within), segment[from_five..]);
            }
            assert_eq!(world.disk.tree()[LOG], segment);
            let mut first = |min| world.look_up(id, TimestampTarget::AtLeast(min));
            assert_eq!(first(1), Some((2000, 2)));
            assert_eq!(first(2001), Some((4000, 4)));
            assert_eq!(first(4001), Some((4500, 5)));
            assert_eq!(first(4501), Some((4700, 6)));
            assert_eq!(first(4701), Some((5000, 8)));
            assert_eq!(world.look_up(id, TimestampTarget::Max), Some((5000, 8)));
            assert!(!world.marked(Mark::RotDetected));
            match incarnation {
                0 => _ = world.restart(true),
                1 => {
                    world.stop();
                    world.start();
                }
                _ => _ = world.restart(false),
            }
        }
        let id = world.find("t");
        let more = batch(&["ten".to_owned()], 6000, None);
        assert_eq!(world.put(id, &more).base.0, 10);
    }
}

/// A start that is interrupted at any step loses none of them either.
#[test]
fn old_messages_survive_an_interrupted_first_start() {
    let segment = segment();
    let mut interrupted = 0;
    for steps in 0..80 {
        let mut world = kafkas(steps, &segment, false);
        world.call(LogStore::start);
        for _ in 0..steps {
            world.step();
        }
        interrupted += usize::from(!world.reported.contains(&LogEvent::AllOpened));
        world.restart(steps % 2 == 0);
        assert_eq!(served(&mut world, 0), segment, "{steps} steps");
    }
    assert!(interrupted > 20, "{interrupted}");
}

/// As in Kafka, a crash may have torn the last message.
#[test]
fn a_torn_message_is_truncated_and_a_corrupt_one_takes_the_log_offline() {
    let intact = [message(1, 0, 1000, "a"), message(1, 1, 1000, "b")].concat();
    for torn in [1, 20, 35] {
        let mut world = kafkas(torn, &intact[..intact.len() - torn as usize], false);
        world.start();
        assert_eq!(served(&mut world, 0), message(1, 0, 1000, "a"));
    }
    let mut world = kafkas(1, &intact, false);
    world.start();
    world.crash(false);
    world
        .disk
        .corrupt(LOG, |bytes| *bytes.last_mut().expect("there") ^= 1);
    let corrupted = world.disk.tree()[LOG].clone();
    world.store = LogStore::new(world.config.clone(), &boot());
    world.start();
    let id = world.find("t");
    assert!(world.store.view(id).expect("there").health.is_offline());
    assert_eq!(world.disk.tree()[LOG], corrupted);
}

/// An intact message is not truncated, even if no consumer could use it.
#[test]
fn a_message_that_is_not_where_its_offset_says_takes_the_log_offline() {
    let messages = [0, 5, 3]
        .map(|offset| message(1, offset, 1000, "x"))
        .concat();
    let mut world = kafkas(1, &messages, false);
    world.start();
    let view = world.store.view(world.find("t")).expect("there");
    let why = view.health.offline_cause().expect("offline");
    assert!(why.contains("offset 3 cannot follow"), "{why}");
    assert_eq!(world.disk.tree()[LOG], messages);
}

/// Messages of version 0 have no timestamp. Those of version 1 expire by theirs, however old their file is.
#[test]
fn messages_without_timestamps_are_as_old_as_their_file() {
    const HOUR: i64 = 3_600_000;
    for clean in [false, true] {
        let mut world = kafkas(1, &[], clean);
        world.now.wall = WallMs(100 * HOUR);
        let segments = [
            (0, 89, message(0, 0, -1, "expired")),
            (1, 92, message(0, 1, -1, "expires in two hours")),
            (9, 1, message(1, 9, 99 * HOUR, "stays")),
        ];
        for (base, hour, bytes) in &segments {
            let file = format!("{base:020}.log");
            world.disk.put(&format!("t-0/{file}"), bytes);
            world.disk.modified.insert(file, WallMs(hour * HOUR));
        }
        world.start();
        for (hours, kept) in [(1, &segments[1..]), (2, &segments[2..])] {
            let id = world.find("t");
            let config = LogConfig {
                retention_ms: 10 * HOUR,
                ..LogConfig::default()
            };
            world.store.configure(id, config);
            world
                .store
                .note_high_watermark(id, trialog_wire::ids::Offset(10));
            world.sleep(hours * HOUR.unsigned_abs());
            let start = world.store.view(id).expect("there").start.0;
            assert_eq!(start, kept[0].0, "clean: {clean}");
            let bytes: Vec<u8> = kept.iter().flat_map(|kept| kept.2.clone()).collect();
            assert_eq!(served(&mut world, start), bytes);
            world.restart(true);
        }
    }
}
