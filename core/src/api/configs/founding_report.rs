//! Lets a backup tell its cluster from one that was formatted again with the same cluster id.
//! Like that id, the report needs no permission.

use trialog_metadata::{Image, founding};
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::report;

const KEY: &str = "trialog.founding.id";
/// A cluster that Kafka or a release before 0.9.0 has founded never gets a founding id.
const NONE: &str = "none";

/// The request to `broker`.
#[must_use]
pub fn request(broker: i32) -> DescribeConfigsRequest {
    report::request(broker, KEY)
}

/// The founding id, which is empty if the cluster has none. `None` from Apache Kafka and from
/// releases before 0.9.0.
#[must_use]
pub fn parse(response: &DescribeConfigsResponse) -> Option<String> {
    let line = report::lines(response).next()?;
    Some(if line == NONE { "" } else { line }.to_owned())
}

pub(crate) fn is_requested(request: &DescribeConfigsRequest, node_id: i32) -> bool {
    report::handle(request, node_id, KEY, String::new).is_some()
}

pub(crate) fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
    image: &Image,
) -> Option<DescribeConfigsResponse> {
    report::handle(request, node_id, KEY, || {
        founding::id(image).unwrap_or(NONE).to_owned()
    })
}
