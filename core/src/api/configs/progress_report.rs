//! The report with which commands tell a stuck group from a slow one. Kafka's APIs return a group's
//! offsets, but not their age.
//!
//! The request names the group as its resource, and goes to its coordinator. Like OffsetFetch, it
//! needs Describe on the group, and lists only the topics that its reader may describe. The first
//! line is `assigned MILLISECONDS`, and each further one `TOPIC PARTITION OFFSET MILLISECONDS`.

use std::time::Duration;

use trialog_base::acl::{Access, Operation, ResourceType};
use trialog_base::time::WallMs;
use trialog_group::Groups;
use trialog_metadata::Resource;
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse, Str};

use super::report;

const KEY: &str = "trialog.progress.report";

/// How long a group has stood still.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProgressReport {
    /// The time since its last rebalance.
    pub assigned_for: Duration,
    /// Its committed offsets.
    pub offsets: Vec<OffsetAge>,
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetAge {
    /// The topic's name.
    pub topic: Str,
    /// The partition's index.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// No other offset has been committed for at least this long.
    pub unchanged_for: Duration,
}

/// The request for the report of `group`.
#[must_use]
pub fn request(group: &Str) -> DescribeConfigsRequest {
    report::request_of(Resource::GROUP, group.clone(), KEY)
}

/// `None` from Apache Kafka, from a release before 0.8.0, from a broker that is not the group's
/// coordinator, and if the time of its last rebalance is unknown.
#[must_use]
pub fn read(response: &DescribeConfigsResponse) -> Option<ProgressReport> {
    let duration = |ms: &str| ms.parse().ok().map(Duration::from_millis);
    let mut lines = report::lines(response);
    let assigned_for = duration(lines.next()?.strip_prefix("assigned ")?)?;
    let offsets = lines.filter_map(|line| {
        let mut words = line.split(' ');
        Some(OffsetAge {
            topic: words.next()?.to_owned().into(),
            partition: words.next()?.parse().ok()?,
            offset: words.next()?.parse().ok()?,
            unchanged_for: duration(words.next()?)?,
        })
    });
    Some(ProgressReport {
        assigned_for,
        offsets: offsets.collect(),
    })
}

/// The group whose report is requested.
pub(crate) fn requested(request: &DescribeConfigsRequest) -> Option<&Str> {
    report::requested(request, Resource::GROUP, KEY).map(|resource| &resource.resource_name)
}

/// `None` for any other request, and without Describe on the group, as for the activity report.
/// `shards` are the state machines of this coordinator.
pub(crate) fn handle<'a>(
    request: &DescribeConfigsRequest,
    now: WallMs,
    access: Access,
    mut shards: impl Iterator<Item = &'a Groups>,
) -> Option<DescribeConfigsResponse> {
    let resource = report::requested(request, Resource::GROUP, KEY)?;
    let group = &resource.resource_name;
    if !access.allows(Operation::Describe, ResourceType::Group, group) {
        return None;
    }
    let age_ms = |since: WallMs| now.0.saturating_sub(since.0).max(0);
    let mut text = String::new();
    let found = shards.find_map(|shard| Some((shard, shard.assigned_at(group)?)));
    if let Some((shard, assigned_at)) = found {
        text = format!("assigned {}\n", age_ms(assigned_at));
        for (topic, partition, offset, since) in shard.offsets_since(group) {
            if access.allows(Operation::Describe, ResourceType::Topic, topic) {
                text += &format!("{topic} {partition} {offset} {}\n", age_ms(since));
            }
        }
    }
    Some(report::response(resource, KEY, &text))
}
