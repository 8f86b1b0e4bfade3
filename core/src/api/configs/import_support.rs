//! Lets a mirror or a restore see that a broker can import, before it creates a topic there.

use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::report;

const KEY: &str = "trialog.imports.version";

/// The request to `broker`. The response has an entry only if that broker can import.
#[must_use]
pub fn request(broker: i32) -> DescribeConfigsRequest {
    report::request(broker, KEY)
}

pub(crate) fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
) -> Option<DescribeConfigsResponse> {
    report::handle(request, node_id, KEY, || "1".to_owned())
}
