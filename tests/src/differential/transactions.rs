//! Transactions in the log: what readers see of them, what is known of their producers, and the markers that end them.

use super::fetch::{FetchParams, complete_batches, fetch};
use super::produce::produce;
use super::{Pair, Side, name};
use crate::client::{Producer, text, transactional_batch};
use bytes::Bytes;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    BrokerId, DescribeProducersRequest, FetchResponse, ListOffsetsRequest, TransactionalId,
    WriteTxnMarkersRequest,
};

/// Up to this version of Produce both take batches of transactions that no coordinator knows of.
const UNVERIFIED: i16 = 11;
/// The broker properties that these cases need.
pub const PROPERTIES: &[(&str, &str)] = &[("transaction.partition.verification.enable", "false")];

/// Sends a part of a transaction to `t-0`.
fn part(pair: &mut Pair, id: i64, epoch: i16, sequence: i32) {
    let producer = Producer {
        id,
        epoch,
        sequence,
    };
    let records = transactional_batch(&vec![vec![b'v'; 20]; 2], producer);
    let id = || Some(TransactionalId(text("tx")));
    let request_for = |side: &Side, version: i16| {
        produce(side, version, "t", 0, -1, Some(records.clone())).with_transactional_id(id())
    };
    pair.both(|side| {
        let request = request_for(side, UNVERIFIED);
        let response = side.client().call(UNVERIFIED, &request)?;
        let produced = &response.responses[0].partition_responses[0];
        assert_eq!(produced.error_code, 0, "{produced:?}");
        Ok(())
    });
}

/// One marker for `t`.
fn marker(
    partition: i32,
    id: i64,
    (epoch, coordinator_epoch): (i16, i32),
    commit: bool,
) -> WriteTxnMarkersRequest {
    let topic = WritableTxnMarkerTopic::default()
        .with_name(name("t"))
        .with_partition_indexes(vec![partition]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(id.into())
        .with_producer_epoch(epoch)
        .with_coordinator_epoch(coordinator_epoch)
        .with_transaction_result(commit)
        .with_topics(vec![topic]);
    WriteTxnMarkersRequest::default().with_markers(vec![marker])
}

/// Kafka also names aborted transactions that began behind the records, up to an entry of its index.
fn among_the_records(response: &mut FetchResponse) {
    complete_batches(response);
    let topics = response.responses.iter_mut();
    for part in topics.flat_map(|topic| &mut topic.partitions) {
        let next = next_offset(part.records.as_ref());
        if let Some(aborted) = &mut part.aborted_transactions {
            aborted.retain(|transaction| transaction.first_offset < next);
        }
        // The times of markers are the broker's own, and so are their checksums.
        part.records = None;
    }
}

/// One past the last record.
fn next_offset(records: Option<&Bytes>) -> i64 {
    let mut rest = records.cloned().unwrap_or_default();
    let mut next = 0;
    while rest.len() > 27 {
        let long = i64::from_be_bytes(rest[..8].try_into().expect("eight bytes"));
        let [length, delta] = [8, 23].map(|at| {
            let field = rest[at..at + 4].try_into().expect("four bytes");
            i32::from_be_bytes(field)
        });
        next = long + i64::from(delta) + 1;
        rest = rest.slice(12 + length as usize..);
    }
    next
}

fn readers(pair: &mut Pair, when: &str) {
    for isolation in [0, 1] {
        for offset in 0..=12 {
            for partition_max_bytes in [150, 1 << 20] {
                let params = FetchParams {
                    offset,
                    isolation,
                    partition_max_bytes,
                    ..FetchParams::default()
                };
                pair.every_version_fixed(
                    &format!("Fetch from {offset}, isolation {isolation}, {when}"),
                    |side, version| fetch(side, version, &params),
                    among_the_records,
                );
            }
        }
        for timestamp in [-1, -2, 0, i64::MAX] {
            pair.every_version(
                &format!("ListOffsets at {timestamp}, isolation {isolation}, {when}"),
                |_, version| {
                    let part = ListOffsetsPartition::default().with_timestamp(timestamp);
                    let topic = ListOffsetsTopic::default()
                        .with_name(name("t"))
                        .with_partitions(vec![part]);
                    let request = ListOffsetsRequest::default()
                        .with_replica_id(BrokerId(-1))
                        .with_topics(vec![topic]);
                    match version {
                        2.. => request.with_isolation_level(isolation),
                        _ => request,
                    }
                },
            );
        }
    }
    let topics = [("t", vec![0, 1, 9]), ("unknown", vec![0])];
    let topics = topics.map(|(topic, partitions)| {
        TopicRequest::default()
            .with_name(name(topic))
            .with_partition_indexes(partitions)
    });
    pair.every_version_fixed(
        &format!("DescribeProducers, {when}"),
        |_, _| DescribeProducersRequest::default().with_topics(topics.to_vec()),
        |response| {
            response.topics.sort_by_key(|topic| topic.name.to_string());
            for part in response.topics.iter_mut().flat_map(|t| &mut t.partitions) {
                // In the order of a hash; the times of markers are the broker's own.
                part.active_producers
                    .sort_by_key(|state| state.producer_id.0);
                for state in &mut part.active_producers {
                    state.last_timestamp = 0;
                }
            }
        },
    );
}

/// Transactions that overlap, one of them open, until their markers come.
pub fn transactions_in_the_log(pair: &mut Pair) {
    pair.both(|side| side.client().create_topic("t", 2, &[]).map(drop));
    let (one, two, open) = (5_000_001, 5_000_002, 5_000_003);
    part(pair, one, 0, 0);
    part(pair, two, 0, 0);
    readers(pair, "two are open");
    let ends = |pair: &mut Pair, case: &str, request: WriteTxnMarkersRequest| {
        let case = format!("WriteTxnMarkers, {case}");
        pair.every_version(&case, |_, _| request.clone());
    };
    ends(pair, "an abort", marker(0, one, (0, 3), false));
    part(pair, open, 4, 0);
    readers(pair, "the first is aborted");
    ends(pair, "a commit", marker(0, two, (0, 3), true));
    readers(pair, "the last is open");
    ends(pair, "an old epoch", marker(0, open, (3, 3), true));
    ends(pair, "an old coordinator", marker(0, one, (0, 2), true));
    ends(pair, "no transaction", marker(1, one, (0, 0), true));
    ends(pair, "an unknown partition", marker(7, one, (0, 3), true));
    ends(pair, "none", WriteTxnMarkersRequest::default());
    ends(pair, "a later epoch", marker(0, open, (5, 3), false));
    readers(pair, "all have ended");
}
