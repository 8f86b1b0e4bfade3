//! The report from which `trialog cluster unregister` learns whether the controller would drop all
//! replicas of a broker. Any broker derives it from its metadata.
//!
//! Each line has a broker that is not active, the number of its replicas, and how many of those
//! are unstarted. It names no topic, so it also counts those that ACLs hide.

use trialog_controller::{ReplicaCounts, replicas_of_inactive_brokers};
use trialog_metadata::{Image, Resource};
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse, Str};

use super::report;

const KEY: &str = "trialog.unstarted.report";

/// The request for the report.
#[must_use]
pub fn request() -> DescribeConfigsRequest {
    report::request_of(Resource::BROKER, Str::EMPTY, KEY)
}

/// The replicas of `broker`. `None` if it is active, from Apache Kafka or a release up to 0.8.0,
/// and without the right to describe the cluster's properties.
#[must_use]
pub fn read(response: &DescribeConfigsResponse, broker: i32) -> Option<ReplicaCounts> {
    report::lines(response).find_map(|line| {
        let mut fields = line.split(' ');
        fields.next().filter(|id| id.parse() == Ok(broker))?;
        Some(ReplicaCounts {
            assigned: fields.next()?.parse().ok()?,
            unstarted: fields.next()?.parse().ok()?,
        })
    })
}

/// `None` for any other request.
pub(crate) fn handle(
    request: &DescribeConfigsRequest,
    image: &Image,
) -> Option<DescribeConfigsResponse> {
    let resource = report::requested(request, Resource::BROKER, KEY)?;
    let brokers = replicas_of_inactive_brokers(image).into_iter();
    let lines =
        brokers.map(|(id, counts)| format!("{id} {} {}\n", counts.assigned, counts.unstarted));
    Some(report::response(resource, KEY, &String::from_iter(lines)))
}
