//! Fetches one batch.

use std::ops::Range;

use bytes::Bytes;
use trialog_client::{Client, Error, Result, TopicPartition};
use trialog_wire::wire::FetchRequest;
use trialog_wire::wire::batch::BatchHeader;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};

/// The batch at or after `offset`, which must be below the high watermark. Does not retry.
pub fn batch_at(client: &mut Client, partition: &TopicPartition, offset: i64) -> Result<Bytes> {
    let mut routes = client.route(vec![partition.clone()])?;
    let Some((leader, _)) = routes.by_leader.pop_first() else {
        return Err(routes.error.unwrap_or_else(|| Error::omitted(partition)));
    };
    let request = FetchRequest {
        max_wait_ms: client.broker_timeout_ms(),
        min_bytes: 1,
        max_bytes: 1,
        topics: vec![FetchTopic {
            topic: partition.topic.clone(),
            partitions: vec![FetchPartition {
                partition: partition.index,
                fetch_offset: offset,
                partition_max_bytes: 1,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = client.call(&leader, &request)?;
    let action = format!("fetch offset {offset} of {partition}");
    Error::check(response.error_code, None, &action)?;
    let mut results = response
        .responses
        .into_iter()
        .flat_map(|topic| topic.partitions);
    let data = results.next().ok_or_else(|| Error::omitted(partition))?;
    Error::check(data.error_code, None, &action)?;
    let batch = data.records.unwrap_or_default().to_bytes();
    if batch.is_empty() {
        return Err(Error::retriable(format_args!("cannot {action} in time")));
    }
    Ok(batch)
}

/// The timestamp of the first batch with records among `offsets`, if it has one.
pub fn first_timestamp(
    client: &mut Client,
    partition: &TopicPartition,
    mut offsets: Range<i64>,
) -> Result<Option<i64>> {
    while !offsets.is_empty()
        && let Ok(header) = BatchHeader::decode(&batch_at(client, partition, offsets.start)?)
    {
        if header.count > 0 {
            return Ok(Some(header.max_timestamp).filter(|timestamp| *timestamp >= 0));
        }
        offsets.start = header.next_offset().0.max(offsets.start + 1);
    }
    Ok(None)
}
