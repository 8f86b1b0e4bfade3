//! Turns imported topics into ordinary ones.
//!
//! It aborts their open transactions, sets their retention, and removes the import property.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_client::configs::{self, Operation};
use trialog_client::transactions;
use trialog_client::{Client, Result, TopicPartition};
use trialog_extension::import::PRODUCER_ID_MIN;
use trialog_transfer_core::Run;
use trialog_transfer_core::import::Imports;

use super::imports;
use super::writer::{self, Writer};

/// Aborts the open transactions, sets the retention, and ends the imports. It can be repeated until
/// that last step. Returns the number of abort markers.
pub fn complete(
    client: &mut Client,
    imports: &Imports,
    partitions: &[TopicPartition],
) -> Result<usize> {
    let aborted = import_aborts(client, partitions)?;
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
fn import_aborts(client: &mut Client, partitions: &[TopicPartition]) -> Result<usize> {
    let mut writer = Writer::new(client);
    let mut aborted = 0;
    client.retry(|client| {
        let open = transactions::open_in(client, partitions)?.into_iter();
        let open = BTreeSet::from_iter(open.map(|transaction| transaction.partition));
        let (mut blocks, mut counts) = (BTreeMap::new(), BTreeMap::new());
        for (partition, (from, _)) in writer.open(&Vec::from_iter(open)) {
            // The markers take the offsets of a hole after the end.
            let aborts = writer::aborts(client, &partition)?;
            let run = Run {
                from,
                to: from.saturating_add(aborts.len() as i64),
                batches: Bytes::new(),
            };
            blocks.insert(
                partition.clone(),
                writer::blocks(&partition, &run, &aborts)?,
            );
            counts.insert(partition, aborts.len());
        }
        aborted += writer
            .write(&blocks)
            .iter()
            .map(|partition| counts[partition])
            .sum::<usize>();
        writer.take_error()
    })?;
    Ok(aborted)
}

/// The same for topics that accept no more imports.
fn abort_transactions(client: &mut Client, partitions: &[TopicPartition]) -> Result<usize> {
    let mut open = client.retry(|client| transactions::open_in(client, partitions))?;
    open.retain(|transaction| transaction.producer_id >= PRODUCER_ID_MIN);
    for transaction in &open {
        transactions::abort_in_partition(client, &transaction.partition, transaction.start_offset)?;
    }
    Ok(open.len())
}
