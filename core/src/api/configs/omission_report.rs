//! The report from which `trialog status` learns what a broker's properties file omits.
//!
//! The value has one line for each omission, in sentences for the operator.

use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::report;

const KEY: &str = "trialog.omission.report";

/// The request for the report of `broker`.
#[must_use]
pub fn request(broker: i32) -> DescribeConfigsRequest {
    report::request(broker, KEY)
}

/// Empty if the broker has no such report.
#[must_use]
pub fn read(response: &DescribeConfigsResponse) -> Vec<String> {
    report::lines(response).map(str::to_owned).collect()
}

/// `None` for any other request.
pub(crate) fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
    warnings: impl FnOnce() -> Vec<String>,
) -> Option<DescribeConfigsResponse> {
    report::handle(request, node_id, KEY, || warnings().join("\n"))
}
