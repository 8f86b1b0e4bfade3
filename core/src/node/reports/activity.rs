//! Collects the counters of a broker's clients and partitions.

use std::cmp::Reverse;

use trialog_extension::report::activity::ActivityReport;

use super::{Node, Query};

/// Beyond this number, the partitions with the fewest bytes are left out.
const PARTITIONS_MAX: usize = 4000;

pub(super) fn collect(node: &Node, query: Query) -> ActivityReport {
    let served = node
        .partitions
        .iter()
        .filter(|each| each.counters.requests > 0);
    let mut served = Vec::from_iter(served);
    let omitted = served.len().saturating_sub(PARTITIONS_MAX);
    if omitted > 0 {
        served.select_nth_unstable_by_key(PARTITIONS_MAX, |each| {
            let bytes = each.counters.bytes_in + each.counters.bytes_out;
            (Reverse(bytes), each.log)
        });
        served.truncate(PARTITIONS_MAX);
    }
    served.retain(|each| query.may_describe(&each.topic));
    let served = served
        .iter()
        .map(|each| (each.topic.clone(), each.index.0, each.counters));
    ActivityReport {
        time_ms: query.now.mono.0 / 1_000_000,
        clients: node.conns.activity.rows(query.now.mono).collect(),
        partitions: served.collect(),
        omitted_partitions: omitted as u64,
    }
}
