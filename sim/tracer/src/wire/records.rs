//! Messages that write, read and delete records.

use bytes::Bytes;
use serde_json::Value;
use trialog_sim_base::records;
use trialog_wire::wire::fetch_response::PartitionData;
use trialog_wire::wire::{
    DeleteRecordsRequest, ErrorCode, FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest,
    ProduceRequest, batch,
};

use super::{Exchange, Part, Parts, each, echo, outcome};

pub fn produce(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<ProduceRequest>()?;
    let acks = if request.acks == -1 {
        "all".to_owned()
    } else {
        request.acks.to_string()
    };
    let requested = each(
        &request.topic_data,
        |topic| &topic.partition_data,
        |topic, sent| {
            let batch = sent
                .records
                .as_ref()
                .and_then(|bytes| batch::BatchHeader::decode(bytes).ok());
            let idempotent = batch.filter(|batch| response.is_none() && batch.base_sequence >= 0);
            // A response names its producer only in a transaction.
            let producer = idempotent.or(batch.filter(batch::BatchHeader::is_transactional));
            exchange
                .partition(&topic.name, topic.topic_id, sent.index)
                .with("acks", acks.as_str())
                .with(
                    "records",
                    sent.records
                        .as_ref()
                        .filter(|_| exchange.is_simulated)
                        .and_then(record_ids),
                )
                .with("count", batch.map(|batch| batch.count))
                .with(
                    "producer",
                    producer.map(|batch| format!("{}/{}", batch.producer_id, batch.producer_epoch)),
                )
                .with("sequence", idempotent.map(|batch| batch.base_sequence))
        },
    );
    let mut parts = echo(requested, response, |response| {
        let results = each(
            &response.responses,
            |topic| &topic.partition_responses,
            |topic, result| {
                exchange
                    .partition(&topic.name, topic.topic_id, result.index)
                    .result(result.error_code, |mut part| {
                        part.body.offsets =
                            (result.base_offset >= 0).then_some([result.base_offset; 2]);
                        part
                    })
            },
        );
        (ErrorCode::NONE, results)
    });
    for Part { body, .. } in &mut parts {
        let count = body.field("count").and_then(Value::as_i64).unwrap_or(1);
        body.offsets = body
            .offsets
            .map(|[first, _]| [first, first.saturating_add(count - 1)]);
    }
    Some(parts)
}

/// The ids that a simulated producer gave to the first and last record of a batch.
fn record_ids(bytes: &Bytes) -> Option<String> {
    let values = records::values(&batch::batches(bytes).next()?.ok()?)?;
    let mut ids = values
        .iter()
        .filter_map(|(_, value)| records::identify(value));
    let first = ids.next()?;
    Some(
        ids.next_back()
            .map_or(first.to_string(), |last| format!("{first}..{last}")),
    )
}

pub fn fetch(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<FetchRequest>()?;
    let is_replica = request.replica_id.max(request.replica_state.replica_id) >= 0;
    let requested = each(
        &request.topics,
        |topic| &topic.partitions,
        |topic, requested| {
            exchange
                .partition(&topic.topic, topic.topic_id, requested.partition)
                .with("offset", requested.fetch_offset)
                .with("leader_epoch", requested.current_leader_epoch)
                .with(
                    "last_fetched_epoch",
                    is_replica.then_some(requested.last_fetched_epoch),
                )
                .with("max_wait_ms", (!is_replica).then_some(request.max_wait_ms))
                .with(
                    "min_bytes",
                    (request.min_bytes > 1).then_some(request.min_bytes),
                )
        },
    );
    Some(outcome(requested, response, |response| {
        let results = each(
            &response.responses,
            |topic| &topic.partitions,
            |topic, data| {
                exchange
                    .partition(&topic.topic, topic.topic_id, data.partition_index)
                    .result(data.error_code, |part| fetched(part, data))
            },
        );
        (response.error_code, results)
    }))
}

fn fetched(mut part: Part, data: &PartitionData) -> Part {
    let bytes = data
        .records
        .as_ref()
        .map(|records| records.to_bytes())
        .unwrap_or_default();
    let mut batches = batch::batches(&bytes)
        .map_while(Result::ok)
        .map(|view| view.header);
    if let Some(first) = batches.next() {
        part.body.offsets = Some([
            first.base_offset.0,
            batches.last().unwrap_or(first).next_offset().0 - 1,
        ]);
    }
    if data.diverging_epoch.end_offset >= 0 {
        part = part
            .notable()
            .with("diverging_epoch", data.diverging_epoch.epoch)
            .with("epoch_end_offset", data.diverging_epoch.end_offset);
    }
    if data.snapshot_id.end_offset >= 0 {
        part = part
            .notable()
            .with("snapshot_end_offset", data.snapshot_id.end_offset);
    }
    if data.preferred_read_replica >= 0 {
        part = part.with("preferred_read_replica", data.preferred_read_replica);
    }
    part.with("high_watermark", data.high_watermark)
}

pub fn list_offsets(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<ListOffsetsRequest>()?;
    let requested = each(
        &request.topics,
        |topic| &topic.partitions,
        |topic, requested| {
            let part = exchange.named(&topic.name, requested.partition_index);
            match requested.timestamp {
                -1 => part.with("target", "latest"),
                -2 => part.with("target", "earliest"),
                -3 => part.with("target", "max-timestamp"),
                timestamp => part.with("timestamp", timestamp),
            }
        },
    );
    Some(echo(requested, response, |response| {
        let results = each(
            &response.topics,
            |topic| &topic.partitions,
            |topic, found| {
                exchange
                    .named(&topic.name, found.partition_index)
                    .result(found.error_code, |part| part.with("offset", found.offset))
            },
        );
        (ErrorCode::NONE, results)
    }))
}

pub fn delete(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<DeleteRecordsRequest>()?;
    let requested = each(
        &request.topics,
        |topic| &topic.partitions,
        |topic, requested| {
            exchange
                .named(&topic.name, requested.partition_index)
                .with("below", requested.offset)
                .notable()
        },
    );
    Some(echo(requested, response, |response| {
        let results = each(
            &response.topics,
            |topic| &topic.partitions,
            |topic, result| {
                exchange.named(&topic.name, result.partition_index).result(
                    result.error_code,
                    |mut part| {
                        part.body.offsets =
                            (result.low_watermark > 0).then(|| [0, result.low_watermark - 1]);
                        part
                    },
                )
            },
        );
        (ErrorCode::NONE, results)
    }))
}

pub fn epoch_end(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<OffsetForLeaderEpochRequest>()?;
    let requested = each(
        &request.topics,
        |topic| &topic.partitions,
        |topic, requested| {
            exchange
                .named(&topic.topic, requested.partition)
                .with("requested_epoch", requested.leader_epoch)
        },
    );
    Some(echo(requested, response, |response| {
        let results = each(
            &response.topics,
            |topic| &topic.partitions,
            |topic, end| {
                exchange
                    .named(&topic.topic, end.partition)
                    .result(end.error_code, |part| {
                        part.with("epoch", end.leader_epoch)
                            .with("end_offset", end.end_offset)
                    })
            },
        );
        (ErrorCode::NONE, results)
    }))
}
