//! Checks that a group coordinator's state equals the replay of `__consumer_offsets`, which the next coordinator will load.
//!
//! Reads the log from the simulated disk as a process would see it now, replays it with all mutants disabled, and compares all state that must
//! survive a failover. Owns no state.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::work::{self, Job, JobResult};
use trialog_coordinator::Record;
use trialog_core::node::Node;
use trialog_group::Groups;
use trialog_metadata::OFFSETS_TOPIC;
use trialog_sim_base::Subject;
use trialog_sim_base::disk::Disk;
use trialog_sim_model::Names;
use trialog_wire::ids::{Offset, PartitionIndex};
use trialog_wire::wire::{GroupRecordKey, GroupRecordValue, Reader, batch};

/// Compares each active coordinator with the log of its partition, if all its records are written.
///
/// # Errors
/// The group whose state differs and the difference, or why the log cannot be replayed.
pub fn equals_replay(disk: &Disk, node: &Node, names: &Names) -> Result<(), (Subject, String)> {
    for (partition, end, groups) in node.groups().machines() {
        let topic = node.image().topics.id(OFFSETS_TOPIC);
        let replica = topic.and_then(|topic| node.partitions().find(topic, partition));
        let view = replica.and_then(|replica| node.store().view(replica.log));
        let log = log(disk, view.map(|view| view.dir), partition, end);
        let start = view.map_or(Offset(0), |view| view.start);
        let subject = || Subject::log(format_args!("{OFFSETS_TOPIC}-{partition}"));
        if let Some(replayed) = replay(log, start, end).map_err(|why| (subject(), why))? {
            compare(
                partition,
                &persistent(&replayed),
                &persistent(groups),
                names,
            )?;
        }
    }
    Ok(())
}

/// The complete batches of a partition's log below `end`, by segment.
fn log(disk: &Disk, serving: Option<usize>, partition: PartitionIndex, end: Offset) -> Vec<Bytes> {
    let dir = format!("__consumer_offsets-{}", partition.0);
    // A move leaves the original behind for a moment.
    let root = serving
        .into_iter()
        .chain(0..disk.roots())
        .find(|root| disk.list(*root, &[&dir]).is_some());
    let Some(root) = root else {
        return Vec::new();
    };
    let mut names = disk.list(root, &[&dir]).unwrap_or_default();
    names.retain(|name| name.ends_with(".log"));
    names.sort_unstable();
    let segments = names
        .iter()
        .filter_map(|name| disk.content(root, &[&dir], name));
    let prefixes = segments.map(|segment| {
        let segment = Bytes::copy_from_slice(segment);
        let batches = batch::batches(&segment).map_while(Result::ok);
        let ends = batches
            .take_while(|view| view.header.last_offset() < end)
            .take_while(|view| view.header.crc == batch::checksum(&view.bytes))
            .map(|view| view.at + view.bytes.len());
        let len = ends.last().unwrap_or(0);
        segment.slice(..len)
    });
    prefixes.collect()
}

/// The state that the next coordinator will load; `None` if the log does not reach `end` yet.
fn replay(log: Vec<Bytes>, start: Offset, end: Offset) -> Result<Option<Groups>, String> {
    let mut groups = Groups::default();
    let mut reached = Offset(0);
    for block in log {
        let JobResult::Unpacked(unpacked) = work::run(Job::Unpack { block }) else {
            return Err("the offsets log could not be decoded".to_owned());
        };
        for batch in unpacked.map_err(|fault| fault.message)? {
            // A swap may not have removed the old segments yet.
            if batch.last < reached {
                continue;
            }
            reached = batch.last.next();
            if reached <= start {
                continue;
            }
            if let (Some(producer), Some(marker)) = (batch.producer, batch.marker) {
                groups.end_transaction(producer, marker.commit);
            }
            for record in batch.records {
                let Some(key) = record.key else { continue };
                let value = record.value;
                groups.replay(&Record { key, value }, batch.producer)?;
            }
        }
    }
    Ok((reached == end).then_some(groups))
}

/// The state that survives a failover, as record values by key.
fn persistent(groups: &Groups) -> BTreeMap<Bytes, Option<Bytes>> {
    let mut all = BTreeMap::new();
    let mut after = None;
    while let Some((name, records)) = groups.records_after(after.as_ref()) {
        all.extend(records.into_iter().map(|record| (record.key, record.value)));
        after = Some(name);
    }
    all
}

fn compare(
    partition: PartitionIndex,
    replayed: &BTreeMap<Bytes, Option<Bytes>>,
    state: &BTreeMap<Bytes, Option<Bytes>>,
    names: &Names,
) -> Result<(), (Subject, String)> {
    let mut keys = replayed.keys().chain(state.keys());
    let differs = keys.find(|key| replayed.get(*key) != state.get(*key));
    differs.map_or(Ok(()), |key| {
        let describe = |source: &str, side: &BTreeMap<Bytes, Option<Bytes>>| match side.get(key) {
            Some(Some(value)) => format!("{source} has {}", describe_value(key, value)),
            Some(None) | None => format!("{source} has nothing"),
        };
        // The shorter description comes first.
        let mut sides = [describe("the log", replayed), describe("the state", state)];
        sides.sort_by_key(String::len);
        let message = format!(
            "the state of __consumer_offsets-{partition} differs from a replay of its log: for {} {}",
            describe_key(key),
            sides.join(", ")
        );
        Err((group_of(key, names), message))
    })
}

/// Every key starts with a version, followed by the group id.
fn group_of(key: &Bytes, names: &Names) -> Subject {
    let mut reader = Reader::new(key.clone());
    let name = reader
        .int16("the version")
        .and_then(|_| reader.string(false, "the group"));
    name.map_or(Subject::World, |name| names.group_subject(&name))
}

fn describe_key(key: &Bytes) -> String {
    if let Ok(GroupRecordKey::OffsetCommit(key)) = GroupRecordKey::decode(key.clone()) {
        return format!(
            "the offset of group {} in {}-{}",
            key.group, key.topic, key.partition
        );
    }
    let (kind, fields) = key.split_first_chunk().unwrap_or((&[0; 2], key));
    let kind = i16::from_be_bytes(*kind);
    format!(
        "the record of type {kind} with the key `{}`",
        fields.escape_ascii()
    )
}

fn describe_value(key: &Bytes, value: &Bytes) -> String {
    let decoded =
        GroupRecordKey::decode(key.clone()).and_then(|key| key.decode_value(value.clone()));
    if let Ok((GroupRecordValue::OffsetCommit(commit), _)) = decoded {
        return format!(
            "{}, committed at {} ms",
            commit.offset, commit.commit_timestamp
        );
    }
    format!("the value `{}`", value.escape_ascii())
}
