//! Deletes the oldest records of partitions (KIP-107).

use trialog_wire::wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use trialog_wire::wire::{DeleteRecordsRequest, ErrorCode, Str};

use super::cluster::Client;
use super::error::{Error, Result};
use super::topic_partition::{Offsets, TopicPartition, by_topic};

const NOT_DELETABLE: Str = Str::from_static("the topic's cleanup.policy does not include delete");

/// Raises the log start offsets to `offsets`, and returns the new ones. Retries.
pub fn delete_records(client: &mut Client, offsets: &Offsets) -> Result<Offsets> {
    let mut starts = Offsets::new();
    let result = client.retry(|client| {
        let missing = offsets.keys().filter(|name| !starts.contains_key(name));
        let routes = client.route(missing.cloned().collect())?;
        let mut errors = Vec::from_iter(routes.error);
        for (leader, partitions) in &routes.by_leader {
            errors.extend(send(client, leader, partitions, offsets, &mut starts).err());
        }
        Error::most_severe(errors)?;
        match offsets.keys().find(|name| !starts.contains_key(name)) {
            Some(partition) => Err(Error::omitted(partition)),
            None => Ok(()),
        }
    });
    match result {
        Ok(()) => Ok(starts),
        Err(mut error) => {
            if !starts.is_empty() {
                let (done, total) = (starts.len(), offsets.len());
                error.message +=
                    &format!(". The records of {done} of {total} partitions were deleted");
            }
            Err(error)
        }
    }
}

fn send(
    client: &mut Client,
    leader: &str,
    partitions: &[TopicPartition],
    offsets: &Offsets,
    starts: &mut Offsets,
) -> Result<()> {
    let request = DeleteRecordsRequest {
        topics: by_topic(
            partitions,
            |partition| DeleteRecordsPartition {
                partition_index: partition.index,
                offset: offsets[partition],
                ..Default::default()
            },
            |name, partitions| DeleteRecordsTopic {
                name,
                partitions,
                ..Default::default()
            },
        ),
        timeout_ms: client.broker_timeout_ms(),
        ..Default::default()
    };
    let mut errors = Vec::new();
    for topic in client.call(leader, &request)?.topics {
        for result in topic.partitions {
            let partition = TopicPartition::new(&topic.name, result.partition_index);
            let detail =
                (result.error_code == ErrorCode::POLICY_VIOLATION).then_some(NOT_DELETABLE);
            let action = format!("delete records of {partition}");
            match Error::check(result.error_code, detail.as_ref(), action) {
                Ok(()) => drop(starts.insert(partition, result.low_watermark)),
                Err(error) => errors.push(error),
            }
        }
    }
    Error::most_severe(errors)
}
