//! The report with which `trialog status` finds the replicas that need attention, although they
//! serve and the metadata shows nothing.
//!
//! The value has one line for each concern: its name, the number of replicas, and the first few.
//! Another line names the brokers that the read-only replicas wait for.

use std::collections::BTreeSet;

use trialog_log::{LogStore, LogView};
use trialog_partition::{Partition, Partitions};
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::report;

const KEY: &str = "trialog.replica.report";
const AWAITED: &str = "awaited";
const EXAMPLES_MAX: usize = 5;

/// Why a replica needs attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern {
    /// It has a corrupt batch or a hole, and is not being repaired yet.
    Damaged,
    /// It had a corrupt batch, and that segment is being verified again.
    Suspect,
    /// It is elected, and takes no writes before it has compared its log.
    ReadOnly,
    /// It has set aside records that its leader lacked.
    TailSetAside,
}

/// The replicas of one broker that have a concern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConcernReport {
    /// The concern.
    pub concern: Concern,
    /// The number of replicas.
    pub count: usize,
    /// The first few, as `TOPIC-N`.
    pub examples: Vec<String>,
    /// The brokers that they wait for. Empty from a release before 0.8.0.
    pub awaited: Vec<i32>,
}

impl Concern {
    const NAMES: [(Concern, &str); 4] = [
        (Concern::Damaged, "damaged"),
        (Concern::Suspect, "suspect"),
        (Concern::ReadOnly, "read-only"),
        (Concern::TailSetAside, "tail-set-aside"),
    ];

    fn applies(self, partition: &Partition, log: &LogView) -> bool {
        match self {
            Concern::Damaged => log.health.is_online() && log.health.is_damaged(),
            Concern::Suspect => log.health.is_online() && log.health.is_suspect(),
            Concern::ReadOnly => partition.is_read_only(),
            Concern::TailSetAside => log.has_tail_file,
        }
    }
}

/// The request for the report of `broker`.
#[must_use]
pub fn request(broker: i32) -> DescribeConfigsRequest {
    report::request(broker, KEY)
}

/// Empty from Apache Kafka, and without the right to describe the cluster's properties.
#[must_use]
pub fn read(response: &DescribeConfigsResponse) -> Vec<ConcernReport> {
    let awaited = report::lines(response).find_map(|line| line.strip_prefix(AWAITED));
    let awaited = awaited.unwrap_or_default().split_whitespace();
    let awaited = Vec::from_iter(awaited.filter_map(|id| id.parse().ok()));
    let decode = |line: &str| {
        let mut words = line.split_whitespace();
        let name = words.next()?;
        let concern = Concern::NAMES.iter().find(|known| known.1 == name)?.0;
        Some(ConcernReport {
            concern,
            awaited: if concern == Concern::ReadOnly {
                awaited.clone()
            } else {
                Vec::new()
            },
            count: words.next()?.parse().ok().filter(|count| *count > 0)?,
            examples: words.map(str::to_owned).collect(),
        })
    };
    report::lines(response).filter_map(decode).collect()
}

/// The number of replicas that are corrupt, suspect or read-only.
pub(super) fn count_impaired(store: &LogStore, partitions: &Partitions) -> usize {
    let concerns = [Concern::Damaged, Concern::Suspect, Concern::ReadOnly];
    let impaired = partitions.iter().filter(|partition| {
        let log = store.view(partition.log);
        log.is_some_and(|log| concerns.iter().any(|each| each.applies(partition, &log)))
    });
    impaired.count()
}

/// `None` for any other request.
pub(crate) fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
    store: &LogStore,
    partitions: &Partitions,
) -> Option<DescribeConfigsResponse> {
    report::handle(request, node_id, KEY, || {
        let mut rows = Concern::NAMES.map(|(concern, name)| (concern, name, 0, String::new()));
        let replicas = partitions
            .iter()
            .filter_map(|partition| Some((partition, store.view(partition.log)?)));
        for (partition, log) in replicas {
            for (_, _, count, examples) in
                rows.iter_mut().filter(|row| row.0.applies(partition, &log))
            {
                *count += 1;
                if *count <= EXAMPLES_MAX {
                    *examples += &format!(" {}-{}", log.topic, log.partition);
                }
            }
        }
        let rows = rows.map(|(_, name, count, examples)| format!("{name} {count}{examples}\n"));
        let awaited = BTreeSet::from_iter(partitions.iter().flat_map(Partition::awaited_brokers));
        let awaited = Vec::from_iter(awaited.iter().map(|id| format!(" {id}")));
        format!("{}{AWAITED}{}\n", rows.concat(), awaited.concat())
    })
}
