//! Tells a stuck group from a slow one.
//!
//! A group is stuck in a partition if a member owns it, a record waits in it, and the group has
//! neither committed another offset there nor rebalanced, all for the time of `--stuck-after`.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_client::{Client, Software, TopicPartition};
use trialog_extension::Report;
use trialog_extension::report::progress::ProgressReport;
use trialog_wire::wire::Str;

use super::Progress;
use crate::options::timeout;

/// librdkafka starts at the end by default, and commits only where it has received a record.
pub const NO_COMMIT_CAVEAT: &str =
    "A healthy consumer looks the same if it started at the end, or keeps its offsets elsewhere.";

/// The flag that defines a stuck group.
#[derive(clap::Args)]
pub struct StuckAfter {
    /// Mark a group as stuck once a record has waited this long for a member that commits no progress. Keep it above the commit interval of your consumers.
    // Kafka Connect commits every 60 s.
    #[arg(long = "stuck-after", value_name = "DURATION", default_value = "90s", value_parser = timeout)]
    pub time: Duration,
}

/// Whether there are `stuck` partitions, and [`NO_COMMIT_CAVEAT`] applies to all of them.
pub fn is_without_commit(group: &Progress, stuck: &[&TopicPartition]) -> bool {
    !stuck.is_empty() && !stuck.iter().any(|key| group.committed.contains_key(key))
}

/// For each assigned partition, the time without a new offset or a rebalance. `None` if the
/// coordinator does not report that, as in Apache Kafka.
pub fn stalled(
    client: &mut Client,
    id: &Str,
    group: &Progress,
) -> Option<BTreeMap<TopicPartition, Duration>> {
    let coordinator = client.coordinator(id).ok()?;
    // Kafka before 4.0 has no group properties, and logs a stack trace for this request.
    if client.software(&coordinator).ok()? != Software::Trialog {
        return None;
    }
    let response = client.call(&coordinator, &ProgressReport::request(id));
    let report = ProgressReport::read(&response.ok()?)?;
    let assigned_for = report.assigned_for?;
    let assigned = group.assigned.iter();
    let mut times = BTreeMap::from_iter(assigned.map(|key| (key.clone(), assigned_for)));
    for offset in &report.offsets {
        let key = TopicPartition::new(&offset.topic, offset.partition);
        if let Some(time) = times.get_mut(&key) {
            *time = offset.unchanged_for.min(*time);
        }
    }
    Some(times)
}
