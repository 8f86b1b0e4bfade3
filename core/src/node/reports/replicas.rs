//! Finds the replicas that need attention, although they serve and the metadata shows nothing.

use std::collections::BTreeSet;

use trialog_extension::report::replica::{Concern, ConcernReport, ReplicaReport};
use trialog_log::LogView;
use trialog_partition::Partition;

use super::Node;

const EXAMPLES_MAX: usize = 5;

pub(super) fn collect(node: &Node) -> ReplicaReport {
    let awaited = BTreeSet::from_iter(node.partitions.iter().flat_map(Partition::awaited_brokers));
    let mut rows = Concern::ALL.map(|concern| ConcernReport {
        concern,
        count: 0,
        examples: Vec::new(),
        awaited: if concern == Concern::ReadOnly {
            awaited.iter().map(|id| id.0).collect()
        } else {
            Vec::new()
        },
    });
    for (partition, log) in replicas(node) {
        for row in rows
            .iter_mut()
            .filter(|row| applies(row.concern, partition, &log))
        {
            row.count += 1;
            if row.count <= EXAMPLES_MAX {
                row.examples
                    .push(format!("{}-{}", log.topic, log.partition));
            }
        }
    }
    ReplicaReport(rows.into())
}

/// The number of replicas that are corrupt, suspect or read-only.
pub(super) fn count_impaired(node: &Node) -> usize {
    let concerns = [Concern::Damaged, Concern::Suspect, Concern::ReadOnly];
    let impaired = replicas(node)
        .filter(|(partition, log)| concerns.iter().any(|each| applies(*each, partition, log)));
    impaired.count()
}

fn replicas(node: &Node) -> impl Iterator<Item = (&Partition, LogView<'_>)> {
    let partitions = node.partitions.iter();
    partitions.filter_map(|partition| Some((partition, node.store.view(partition.log)?)))
}

fn applies(concern: Concern, partition: &Partition, log: &LogView) -> bool {
    match concern {
        Concern::Damaged => log.health.is_online() && log.health.is_damaged(),
        Concern::Suspect => log.health.is_online() && log.health.is_suspect(),
        Concern::ReadOnly => partition.is_read_only(),
        Concern::TailSetAside => log.has_tail_file,
    }
}
