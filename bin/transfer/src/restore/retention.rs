//! Suspends the retention that would delete restored records at once, and notes that in the cluster.

use std::collections::BTreeMap;

use trialog_client::{Client, Result, TopicPartition};
use trialog_extension::entry::{ClusterEntry, Suspension};
use trialog_transfer_core::import::Imports;
use trialog_transfer_core::restore::Plan;

use crate::target::notes;
use crate::{arrival, fetch, now_ms};

/// Applications need time to return after a restore. A retention that counts from the arrival stays
/// in force only if it leaves them this much.
const TIME_LEFT_MIN_MS: i64 = 24 * 3_600_000;

/// Takes the retention limits that would delete restored records from the imports. `sizes` has the
/// size of each restored partition.
pub fn suspend(
    target: &mut Client,
    plan: &Plan,
    sizes: &BTreeMap<TopicPartition, u64>,
    imports: &mut Imports,
) -> Result<Vec<Suspension>> {
    let mut suspensions = Vec::new();
    let counts_from_arrival = arrival::is_counted(target);
    for (name, import) in imports.iter_mut().filter(|_| !plan.options.apply_retention) {
        let planned = &plan.topics[name];
        let topic = &planned.blueprint.topic;
        // No record has arrived before the restore began.
        let time = (topic.limit("retention.ms")).filter(|ms| {
            !counts_from_arrival || now_ms() - import.started_ms > ms - TIME_LEFT_MIN_MS
        });
        // The oldest record has expired, or cannot be examined.
        let time = time.filter(|retention_ms| {
            topic
                .partitions(name)
                .zip(&planned.offsets)
                .any(|(partition, offsets)| {
                    let oldest = target.retry(|target| {
                        fetch::first_timestamp(target, &partition, offsets.clone())
                    });
                    !oldest
                        .is_ok_and(|oldest| oldest.is_none_or(|ms| now_ms() - ms < *retention_ms))
                })
        });
        // A restored compacted topic is larger than its source until the cleaner has run.
        let size = topic.limit("retention.bytes").filter(|bytes| {
            let exceeds = |partition| {
                sizes
                    .get(&partition)
                    .is_some_and(|size| *size > bytes.unsigned_abs())
            };
            topic.is_compacted() || topic.partitions(name).any(exceeds)
        });
        for (property, value) in [("retention.ms", time), ("retention.bytes", size)] {
            if let Some(value) = value {
                import.retention.remove(property);
                suspensions.push(Suspension {
                    topic: name.clone(),
                    property,
                    value,
                });
            }
        }
    }
    let is_replaced = |note: ClusterEntry| match note {
        ClusterEntry::Suspended(old) => imports.contains_key(&old.topic),
        _ => false,
    };
    let entries = suspensions.iter().cloned().map(ClusterEntry::Suspended);
    notes::replace(
        target,
        &is_replaced,
        entries.map(|entry| entry.to_string()).collect(),
    )?;
    Ok(suspensions)
}
