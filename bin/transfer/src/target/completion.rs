//! Turns imported topics into ordinary ones.

use std::collections::BTreeSet;

use trialog_client::configs::{self, Operation};
use trialog_client::transactions::{self, OpenTransaction};
use trialog_client::{Client, Error, Result, TopicPartition};
use trialog_core::metadata::import::PRODUCER_ID_MIN;

use super::imports::{self, Imports};

/// Aborts the open transactions, sets the retention, and ends the imports. It can be repeated until
/// that last step. Returns the number of abort markers.
pub fn complete(
    client: &mut Client,
    imports: &Imports,
    partitions: &[TopicPartition],
) -> Result<usize> {
    let aborted = abort_transactions(client, partitions)?;
    let retention = imports.iter().map(|(topic, import)| {
        let properties = import.retention.clone().into_iter();
        (
            topic.clone().into(),
            properties
                .map(|(name, value)| (name, Operation::Set(value)))
                .collect(),
        )
    });
    configs::alter_topics(client, &retention.collect())?;
    imports::remove(client, imports)?;
    // A running mirror may have imported the start of another one meanwhile.
    Ok(aborted + abort_transactions(client, partitions)?)
}

/// No coordinator knows an imported transaction, so it would block `read_committed` forever.
fn abort_transactions(client: &mut Client, partitions: &[TopicPartition]) -> Result<usize> {
    let mut open = client.retry(|client| open_transactions(client, partitions))?;
    open.retain(|transaction| transaction.producer_id >= PRODUCER_ID_MIN);
    for transaction in &open {
        let partition = std::slice::from_ref(&transaction.partition);
        let result = transactions::abort_in_partition(
            client,
            &transaction.partition,
            transaction.start_offset,
        );
        // A running mirror may have imported the real marker.
        if result.is_err() && open_transactions(client, partition)?.contains(transaction) {
            result?;
        }
    }
    Ok(open.len())
}

/// Does not retry.
pub fn open_transactions(
    client: &mut Client,
    partitions: &[TopicPartition],
) -> Result<BTreeSet<OpenTransaction>> {
    let routes = client.route(partitions.to_vec())?;
    let mut open = BTreeSet::new();
    for (leader, partitions) in &routes.by_leader {
        let response = client.call(leader, &transactions::describe_producers(partitions))?;
        for topic in &response.topics {
            for result in &topic.partitions {
                let partition = TopicPartition::new(&topic.name, result.partition_index);
                Error::check(
                    result.error_code,
                    result.error_message.as_ref(),
                    format_args!("describe the producers of {partition}"),
                )?;
            }
        }
        open.extend(transactions::open_transactions(&response));
    }
    routes.error.map_or(Ok(open), Err)
}
