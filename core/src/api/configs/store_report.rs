//! Responds to the DescribeConfigs with which a command reads the state of tiered storage.

use trialog_base::config::tiering::REPORT;
use trialog_remote::RemoteStorage;
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::report;

/// `None` for any other request.
pub fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
    remote: Option<&RemoteStorage>,
) -> Option<DescribeConfigsResponse> {
    let remote = remote?;
    report::handle(request, node_id, REPORT, || remote.report().encode())
}
