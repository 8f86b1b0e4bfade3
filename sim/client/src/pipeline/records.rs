//! Writes transactional batches, and reads them as a `read_committed` consumer does.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_sim_base::{Invariant, message, records};
use trialog_sim_check::{Stream, TxnRecord};
use trialog_wire::ids::ProducerId;
use trialog_wire::wire::batch::{
    self, ATTRIBUTE_TRANSACTIONAL, BatchOptions, RecordToWrite, encode_batch,
};
use trialog_wire::wire::fetch_response::PartitionData;
use trialog_wire::wire::{ErrorCode, FetchRequest};

use super::routing::{decode, is_retriable};
use crate::Cx;

/// The last version of Fetch that names topics.
pub(super) const FETCH_VERSION: i16 = 12;

/// The committed records of one fetch.
pub(super) struct Fetched {
    pub records: BTreeMap<i64, TxnRecord>,
    /// The offset to fetch next.
    pub next: i64,
}

pub(super) fn batch(
    records: &[TxnRecord],
    producer: (i64, i16),
    sequence: i32,
    is_transactional: bool,
    now_ms: i64,
) -> Bytes {
    let records = records.iter().map(|record| {
        let name = Bytes::from(format!("{}/{}", record.transaction, record.nth));
        RecordToWrite {
            timestamp: now_ms,
            key: Some(name.clone()),
            value: Some(name),
            headers: Vec::new(),
        }
    });
    let options = BatchOptions {
        attributes: if is_transactional {
            ATTRIBUTE_TRANSACTIONAL
        } else {
            0
        },
        producer_id: ProducerId(producer.0),
        producer_epoch: producer.1,
        base_sequence: sequence,
    };
    encode_batch(options, &Vec::from_iter(records))
}

fn identify(value: &[u8]) -> Option<TxnRecord> {
    let (transaction, nth) = std::str::from_utf8(value).ok()?.split_once('/')?;
    Some(TxnRecord {
        transaction: transaction.parse().ok()?,
        nth: nth.parse().ok()?,
    })
}

pub(super) fn fetch(stream: Stream, offset: i64, max_bytes: i32, max_wait_ms: i32) -> FetchRequest {
    let partitions = vec![message!(fetch_request::FetchPartition {
        partition: stream.index,
        fetch_offset: offset,
        partition_max_bytes: max_bytes
    })];
    let topics = vec![message!(fetch_request::FetchTopic {
        topic: stream.topic().into(),
        partitions
    })];
    message!(FetchRequest {
        replica_id: -1,
        max_wait_ms,
        min_bytes: 1,
        max_bytes,
        isolation_level: 1,
        session_epoch: -1,
        topics
    })
}

/// Reports a successful response to [`fetch`] to the transaction model, and returns its batches.
pub(super) fn report(cx: &mut Cx<'_>, stream: Stream, partition: &PartitionData) -> Bytes {
    let bytes = partition.records.clone().unwrap_or_default().to_bytes();
    let aborted = partition.aborted_transactions.iter().flatten();
    let aborted = aborted.map(|transaction| (transaction.producer_id, transaction.first_offset));
    cx.checker
        .batches_received(stream, &bytes, aborted.collect());
    cx.checker
        .stable_offset_received(stream, partition.last_stable_offset);
    bytes
}

/// Reads the response to [`fetch`], and reports it to the checker. `None` if the fetch must be
/// retried. `may_be_deleted`: the partition may start above `from`.
pub(super) fn fetched(
    cx: &mut Cx<'_>,
    stream: Stream,
    from: i64,
    may_be_deleted: bool,
    frame: Bytes,
) -> Option<Fetched> {
    let mut response = decode::<FetchRequest>(cx, FETCH_VERSION, frame)?;
    let partition = response.responses.pop()?.partitions.pop()?;
    let error = partition.error_code;
    if error != ErrorCode::NONE {
        // A broker that has lost the leadership may lack the offset (KIP-392).
        let may_lack_offset = may_be_deleted || cx.nodes > 1;
        if !is_retriable(error) && (error != ErrorCode::OFFSET_OUT_OF_RANGE || !may_lack_offset) {
            let message = format!("a fetch of {stream} from offset {from} failed with {error}");
            cx.violate(Invariant::Protocol, message);
        }
        return None;
    }
    let bytes = report(cx, stream, &partition);
    let mut aborted = partition.aborted_transactions.unwrap_or_default();
    aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
    let mut aborting = BTreeSet::new();
    let (mut visible, mut next) = (BTreeMap::new(), from);
    for view in batch::batches(&bytes).map_while(Result::ok) {
        let (header, producer_id) = (view.header, view.header.producer_id.0);
        next = next.max(header.last_offset().0 + 1);
        while let Some(begun) = aborted.pop_if(|transaction| transaction.first_offset < next) {
            aborting.insert(begun.producer_id);
        }
        // Compaction has emptied this batch.
        if header.count == 0 {
            continue;
        }
        if header.is_control() {
            aborting.remove(&producer_id);
            let (offset, timestamp) = (header.base_offset.0, header.max_timestamp);
            cx.checker
                .marker_read(stream, producer_id, offset, timestamp);
        } else if !aborting.contains(&producer_id) {
            let values = records::values(&view).unwrap_or_default();
            visible.extend(values.into_iter().filter_map(|(offset, value)| {
                Some((offset, identify(&value).filter(|_| offset >= from)?))
            }));
        }
    }
    cx.checker.read_committed(stream, from..next, &visible);
    Some(Fetched {
        records: visible,
        next,
    })
}
