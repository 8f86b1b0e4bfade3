//! Compares a restored cluster with the history, and runs new clients on it.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::message::Message;
use trialog_tests::wait::until;

use super::workload::{
    ABORTED, History, INPUT, OUTPUT, PARTITIONS, PLAIN_GROUP, STATE, TRANSACTIONAL_GROUP,
};
use crate::clients::rdkafka::produce;
use crate::tiered::backup::harness::reader::{self, COMMITTED, UNCOMMITTED};

/// A record is at its offset if it was acknowledged before `covers_ms`, or before a restored record
/// of its partition. In the compacted topic, a later record of its key may have replaced it.
pub fn acknowledged_records(bootstrap: &str, topic: &str, history: &History, covers_ms: i64) {
    for (index, partition) in (0_i32..).zip(reader::read(bootstrap, topic, UNCOMMITTED)) {
        let mut latest = BTreeMap::new();
        for (offset, record) in &partition.records {
            latest.insert(record.key.clone(), *offset);
        }
        let last = *partition.records.keys().next_back().expect("a record");
        let acknowledged = history.ledgers[topic].acknowledged().iter();
        let expected = Vec::from_iter(acknowledged.filter(|((partition, offset), record)| {
            *partition == index && (record.time_ms < covers_ms || *offset <= last)
        }));
        assert!(!expected.is_empty(), "{topic}-{index} had no load");
        for ((_, offset), record) in expected {
            let is_restored = match partition.records.get(offset) {
                Some(found) => found.key == record.key && found.value == record.value,
                None => topic == STATE && latest.get(&record.key) > Some(offset),
            };
            assert!(
                is_restored,
                "{:?} up to {covers_ms} lacks {record:?} at {topic}-{index}, offset {offset}",
                partition.offsets
            );
        }
    }
}

/// The committed output has each input once, in order, and at least up to the group's offset.
pub fn transactions(bootstrap: &str, history: &History, groups_ms: i64) {
    let all = reader::read(bootstrap, OUTPUT, UNCOMMITTED);
    assert!(
        all.iter()
            .any(|partition| partition.values().contains(&ABORTED))
    );
    let commits = history.transactional_commits.before(groups_ms);
    // A commit is acknowledged before its markers are written, but after those of the previous one.
    let completed = commits.without_last();
    for (index, partition) in (0_i32..).zip(reader::read(bootstrap, OUTPUT, COMMITTED)) {
        assert_eq!(
            partition.offsets, all[index as usize].offsets,
            "a transaction is open"
        );
        for (input, output) in partition.values().into_iter().enumerate() {
            assert_eq!(output, input.to_string(), "in {OUTPUT}-{index}");
        }
        let outputs = partition.records.len() as i64;
        assert!(
            outputs >= commits.highest(index),
            "{OUTPUT}-{index} lacks a committed transaction"
        );
        let allowed = completed.highest(index)..=outputs;
        let offset = group_offset(bootstrap, TRANSACTIONAL_GROUP, index);
        assert!(
            allowed.contains(&offset),
            "{INPUT}-{index}: {offset} is outside {allowed:?}"
        );
    }
}

/// The group keeps its commits from before `groups_ms`, and skips nothing that it has not read.
pub fn plain_group(bootstrap: &str, history: &History, groups_ms: i64) {
    let commits = history.plain_commits.before(groups_ms);
    assert!(commits.count() > 0);
    for index in 0..PARTITIONS {
        let allowed = commits.highest(index)..=history.processed.get(&index).copied().unwrap_or(0);
        let offset = group_offset(bootstrap, PLAIN_GROUP, index);
        assert!(
            allowed.contains(&offset),
            "{INPUT}-{index}: {offset} is outside {allowed:?}"
        );
    }
}

/// `read_committed` gets every record of a new idempotent producer, right after the restored ones.
pub fn new_producer(bootstrap: &str, topic: &str) {
    const COUNT: usize = 300;
    let restored = reader::read(bootstrap, topic, UNCOMMITTED);
    let settings = [("enable.idempotence", "true"), ("batch.num.messages", "10")];
    produce(bootstrap, topic, restored.len(), COUNT, &settings);
    for (index, partition) in reader::read(bootstrap, topic, COMMITTED).iter().enumerate() {
        let end = restored[index].offsets.end;
        let found = partition
            .records
            .range(end..)
            .map(|(offset, record)| (*offset, record.key.clone()));
        let keys = (index..COUNT)
            .step_by(restored.len())
            .map(|key| Some(key.to_string()));
        assert_eq!(
            Vec::from_iter(found),
            Vec::from_iter((end..).zip(keys)),
            "{topic}-{index}"
        );
    }
}

/// A member continues at the restored offsets. Each partition must have an unread record.
pub fn new_member(bootstrap: &str, group: &str) {
    let expected = BTreeMap::from_iter(
        (0..PARTITIONS).map(|index| (index, group_offset(bootstrap, group, index))),
    );
    let consumer = reader::consumer(bootstrap, group, COMMITTED);
    consumer.subscribe(&[INPUT]).expect("a subscription");
    let mut first = BTreeMap::new();
    until("the member has read from each partition", || {
        while let Some(Ok(message)) = consumer.poll(Duration::from_millis(20)) {
            first.entry(message.partition()).or_insert(message.offset());
        }
        first.len() == expected.len()
    });
    assert_eq!(first, expected, "{group}");
}

/// Without a commit, the groups start at 0.
fn group_offset(bootstrap: &str, group: &str, partition: i32) -> i64 {
    reader::committed(bootstrap, group, INPUT, partition).map_or(0, |(offset, _)| offset)
}
