//! A follower rejects a batch that was changed on its way, and fetches it again.

use trialog_base::event::Event;

use super::*;

/// Positions in a batch. The checksum covers neither the base offset nor the leader epoch.
const BASE_OFFSET_LOW_BYTE: usize = 7;
const LEADER_EPOCH_HIGH_BYTE: usize = 12;
const MAGIC: usize = 16;
const FIRST_RECORD: usize = 61;

const VALUES: &[&str] = &["second", "third"];

#[test]
fn a_corrupt_batch_is_fetched_again() {
    assert_recovers(batch(VALUES).len() - 2, "the batch at offset 1 is damaged");
}

#[test]
fn a_batch_with_a_malformed_header_is_fetched_again() {
    assert_recovers(MAGIC, "a batch has a malformed header");
}

#[test]
fn a_batch_that_overlaps_the_log_is_fetched_again() {
    assert_recovers(BASE_OFFSET_LOW_BYTE, "received a batch at offset 0");
}

#[test]
fn a_batch_of_a_later_epoch_is_fetched_again() {
    assert_recovers(LEADER_EPOCH_HIGH_BYTE, "received a batch at offset 1");
}

/// A follower receives the batch of the offsets 1 and 2 with a flipped bit at `position`.
fn assert_recovers(position: usize, warning: &str) {
    let (mut cluster, topic) = replicated(&[]);
    let leader = cluster.led(topic, None, 3);
    let follower = (leader + 1) % 3;
    assert_eq!(cluster.write(leader, topic, &["first"]), ErrorCode::NONE);
    cluster.send_request(leader, 13, &produce(1, topic, 0, VALUES));
    assert!(cluster.until(SOON, |cluster| {
        flip_bit(cluster, follower, position).is_some()
    }));

    let has_warned = cluster.until(SOON, |cluster| {
        let mut events = cluster.members[follower].events.iter();
        events
            .any(|event| matches!(event, Event::Note { message, .. } if message.contains(warning)))
    });
    assert!(has_warned, "{}", cluster.summary());
    let store = cluster.members[follower]
        .node
        .as_ref()
        .expect("runs")
        .store();
    let log = store.find(topic, PartitionIndex(0)).expect("a replica");
    assert_eq!(store.view(log).map(|view| view.end), Some(Offset(1)));

    let has_committed = cluster.until(SOON, |cluster| {
        let node = cluster.members[follower].node.as_ref();
        let partition = node.and_then(|node| node.partitions().of(log));
        partition.is_some_and(|partition| partition.high_watermark() == Offset(3))
    });
    assert!(has_committed, "{}", cluster.summary());
    let [original, replica] = [leader, follower].map(|at| {
        let response = cluster.call(at, 13, &fetch(topic, 1));
        let records = fetched(&response).records.clone().unwrap_or_default();
        records.to_bytes()
    });
    assert_eq!(replica.len(), batch(VALUES).len());
    assert_eq!(replica, original);
}

/// `None` if the batch is not on its way to `follower`.
fn flip_bit(cluster: &mut Cluster, follower: usize, position: usize) -> Option<()> {
    let records = batch(VALUES).slice(FIRST_RECORD..);
    cluster.frames_to(follower).find_map(|frame| {
        let mut changed = frame.to_vec();
        let mut windows = changed.windows(records.len());
        let start = windows.position(|window| *window == records[..])? - FIRST_RECORD;
        changed[start + position] ^= 1;
        *frame = changed.into();
        Some(())
    })
}
