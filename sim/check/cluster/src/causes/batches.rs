//! The causes that follow from the batch of a Produce and its topic's properties.

use bytes::Bytes;
use trialog_base::config::limits::Limit;
use trialog_base::config::{LogConfig, TimestampType};
use trialog_sim_base::records;
use trialog_wire::wire::ProduceRequest;
use trialog_wire::wire::batch::{BatchHeader, Compression, HEADER_LEN};

use super::case::Case;
use super::imports::is_import;

/// KIP-110.
const ZSTD_SINCE: i16 = 7;

pub(super) fn has_invalid_acks(case: &Case<'_>) -> bool {
    case.is(|request: ProduceRequest| !(-1..=1).contains(&request.acks)) && !is_import(case)
}

pub(super) fn is_malformed(case: &Case<'_>) -> bool {
    !is_import(case)
        && batch(case).is_none_or(|(header, bytes)| {
            header.size() != bytes.len()
                || header.base_offset.0 != 0
                || header.producer_id.0 >= 0 && header.base_sequence < 0
                || records::read(&bytes, 0).unwrap_or_default().is_empty()
        })
}

pub(super) fn has_early_zstd(case: &Case<'_>) -> bool {
    case.call.version < ZSTD_SINCE
        && batch(case).is_some_and(|(header, _)| header.compression() == Some(Compression::Zstd))
}

pub(super) fn exceeds_message_bytes(case: &Case<'_>) -> bool {
    exceeds(case, |config| config.max_message_bytes)
}

pub(super) fn exceeds_segment_bytes(case: &Case<'_>) -> bool {
    exceeds(case, |config| config.segment_bytes)
}

pub(super) fn exceeds_record_bytes(case: &Case<'_>) -> bool {
    let size = uncompressed_size(case).unwrap_or(0);
    case.configs()
        .any(|config| size > config.max_decompressed_message_bytes as usize)
}

pub(super) fn lacks_key(case: &Case<'_>) -> bool {
    case.configs().any(|config| config.compact)
        && batch(case).is_some_and(|(_, bytes)| records::has_null_key(&bytes))
}

pub(super) fn has_invalid_timestamp(case: &Case<'_>) -> bool {
    let Some((header, bytes)) = batch(case) else {
        return false;
    };
    let walls = [
        case.pending.wall_ms,
        case.cx.machine.times(case.cx.now).0.wall.0,
    ];
    let sent = records::read(&bytes, 0).unwrap_or_default();
    let stamped = sent.iter().filter(|record| record.timestamp != -1);
    let ages = Vec::from_iter(
        stamped.flat_map(|record| walls.map(|wall| wall.saturating_sub(record.timestamp))),
    );
    case.configs().any(|config| {
        let valid = -config.timestamp_after_max_ms..=config.timestamp_before_max_ms;
        match config.timestamp_type {
            TimestampType::CreateTime => ages.iter().any(|age| !valid.contains(age)),
            TimestampType::LogAppendTime => header.is_log_append_time(),
        }
    })
}

pub(super) fn has_producer_id(case: &Case<'_>) -> bool {
    batch(case).is_some_and(|(header, _)| header.producer_id.0 >= 0)
}

pub(super) fn is_transactional(case: &Case<'_>) -> bool {
    batch(case).is_some_and(|(header, _)| header.is_transactional())
}

pub(super) fn lacks_transactional_id(case: &Case<'_>) -> bool {
    is_transactional(case) && case.is(|request: ProduceRequest| request.transactional_id.is_none())
}

pub(super) fn has_producer_limit(case: &Case<'_>) -> bool {
    let is_set = |limit: Limit| {
        let mut dynamic = case.images().flat_map(|image| image.configs.values());
        case.cx.machine.properties().contains_key(limit.property())
            || dynamic.any(|properties| properties.contains_key(limit.property()))
    };
    has_producer_id(case) && (is_set(Limit::ProducerIds) || is_set(Limit::PartitionProducerIds))
}

/// A topic with its own codec may store more bytes than were sent, but no codec doubles a batch.
fn exceeds(case: &Case<'_>, limit: fn(&LogConfig) -> u32) -> bool {
    let sent = batch(case).map_or(0, |(_, bytes)| bytes.len());
    case.configs().any(|config| {
        let stored = if config.compression.is_none() {
            sent
        } else {
            2 * uncompressed_size(case).unwrap_or(0)
        };
        sent.max(stored) > limit(&config) as usize
    })
}

fn uncompressed_size(case: &Case<'_>) -> Option<usize> {
    let (header, bytes) = batch(case)?;
    let payload = records::uncompressed(&header, &bytes.slice(HEADER_LEN..)).ok()?;
    Some(HEADER_LEN + payload.len())
}

/// The batch of an ordinary write. None of its rules applies to an import.
fn batch(case: &Case<'_>) -> Option<(BatchHeader, Bytes)> {
    let bytes = sent(case).filter(|_| !is_import(case))?;
    Some((BatchHeader::decode(&bytes).ok()?, bytes))
}

/// The records for the rejected partition. Of several entries, the last one counts.
pub(super) fn sent(case: &Case<'_>) -> Option<Bytes> {
    let request = case.call.decode::<ProduceRequest>()?;
    let entry = request.topic_data.iter().rev().find_map(|topic| {
        let mut entries = topic.partition_data.iter();
        entries.rfind(|entry| case.is_target(&topic.name, topic.topic_id, entry.index))
    });
    entry?.records.clone()
}
