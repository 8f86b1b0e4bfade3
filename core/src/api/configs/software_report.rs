//! Lets `trialog status` distinguish this broker from one of Apache Kafka, which has the same APIs.
//! It reveals nothing else, so it needs no permission.

use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::report;

const KEY: &str = "trialog.software";
const NAME: &str = "trialog";

/// The request to `broker`.
#[must_use]
pub fn request(broker: i32) -> DescribeConfigsRequest {
    report::request(broker, KEY)
}

/// Whether the response is from Trialog 0.8.0 or later.
#[must_use]
pub fn is_trialog(response: &DescribeConfigsResponse) -> bool {
    report::lines(response).eq([NAME])
}

pub(crate) fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
) -> Option<DescribeConfigsResponse> {
    report::handle(request, node_id, KEY, || NAME.to_owned())
}
