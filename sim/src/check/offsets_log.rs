//! The state of groups equals the replay of `__consumer_offsets`: what a coordinator believes against what the next one will load.
//!
//! Reads the log from the simulated disk as any process would see it now, replays it with every rule of the core in force, and compares
//! everything that is to outlive the coordinator. Owns no state.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_core::coordinator::Record;
use trialog_core::group::Groups;
use trialog_core::ids::{Offset, PartitionIndex};
use trialog_core::metadata::OFFSETS_TOPIC;
use trialog_core::node::Node;
use trialog_core::wire::{GroupRecordKey, Reader, batch};
use trialog_core::work::{self, Facts, Job};

use super::About;
use crate::client::group_in;
use crate::disk::Disk;

/// Compares each coordinator that serves with the log of its partition, where all that it knows is written.
///
/// # Errors
/// Whose state differs and where, or why the log cannot be replayed.
pub fn equals_replay(disk: &Disk, node: &Node) -> Result<(), (About, String)> {
    for (partition, end, groups) in node.groups().machines() {
        let topic = node.image().topics.id(OFFSETS_TOPIC);
        let replica = topic.and_then(|topic| node.partitions().find(topic, partition));
        let view = replica.and_then(|own| node.store().view(own.log));
        let log = log(disk, view.map(|view| view.dir), partition, end);
        let start = view.map_or(Offset(0), |view| view.start);
        if let Some(replayed) = replay(log, start, end).map_err(|why| (About::Node, why))? {
            compare(partition, &persistent(&replayed), &persistent(groups))?;
        }
    }
    Ok(())
}

/// The whole batches of a partition's log.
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
    let whole = segments.map(|segment| {
        let segment = Bytes::copy_from_slice(segment);
        let batches = batch::batches(&segment).map_while(Result::ok);
        let whole = batches
            .take_while(|view| view.header.last_offset() < end)
            .take_while(|view| view.header.crc == batch::checksum(&view.bytes))
            .map(|view| view.at + view.bytes.len());
        let whole = whole.last().unwrap_or(0);
        segment.slice(..whole)
    });
    whole.collect()
}

/// What the next coordinator will load; `None` if the log does not reach to `end` yet.
fn replay(log: Vec<Bytes>, start: Offset, end: Offset) -> Result<Option<Groups>, String> {
    let mut groups = Groups::default();
    let mut reached = Offset(0);
    for block in log {
        let Facts::Unpacked(unpacked) = work::run(Job::Unpack { block }) else {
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

/// What outlives the coordinator, by key.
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
) -> Result<(), (About, String)> {
    let mut keys = replayed.keys().chain(state.keys());
    let differs = keys.find(|key| replayed.get(*key) != state.get(*key));
    differs.map_or(Ok(()), |key| {
        let told = |who: &str, side: &BTreeMap<Bytes, Option<Bytes>>| match side.get(key) {
            Some(Some(value)) => format!("{who} has {}", value_in_words(key, value)),
            Some(None) | None => format!("{who} has nothing"),
        };
        // What is short stands first.
        let mut sides = [told("the log", replayed), told("the state", state)];
        sides.sort_by_key(String::len);
        let message = format!(
            "the state of __consumer_offsets-{partition} differs from a replay of its log: for {} {}",
            key_in_words(key),
            sides.join(", ")
        );
        Err((group_of(key), message))
    })
}

/// Every key has a version, and the name of its group after that.
fn group_of(key: &Bytes) -> About {
    let mut reader = Reader::new(key.clone());
    let name = reader
        .int16("the version")
        .and_then(|_| reader.string(false, "the group"));
    let number = name.ok().and_then(|name| group_in(&name));
    number.map_or(About::Node, |group| About::Group(group, None))
}

fn key_in_words(key: &Bytes) -> String {
    GroupRecordKey::decode(key.clone())
        .map_or_else(|_| format!("{key:?}"), |key| format!("{key:?}"))
}

fn value_in_words(key: &Bytes, value: &Bytes) -> String {
    let decoded = GroupRecordKey::decode(key.clone())
        .and_then(|key| key.decode_value(value.clone()))
        .map(|(value, _)| format!("{value:?}"));
    decoded.unwrap_or_else(|_| format!("{value:?}"))
}
