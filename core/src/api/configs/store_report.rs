//! Responds to the DescribeConfigs with which a command reads the state of tiered storage.
//!
//! The request names only the key `trialog.remote.report` of this broker. Apache Kafka and earlier
//! releases return no entry for it.

use trialog_base::config::tiering::REPORT;
use trialog_metadata::Resource;
use trialog_remote::RemoteStorage;
use trialog_wire::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

/// `None` for any other request.
pub fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
    remote: Option<&RemoteStorage>,
) -> Option<DescribeConfigsResponse> {
    let [resource] = &request.resources[..] else {
        return None;
    };
    let is_requested = resource.resource_type == Resource::BROKER
        && resource.resource_name.as_str().parse() == Ok(node_id)
        && matches!(resource.configuration_keys.as_deref(), Some([key]) if key.as_str() == REPORT);
    let report = remote.filter(|_| is_requested)?.report();
    let entry = DescribeConfigsResourceResult {
        name: REPORT.into(),
        value: Some(report.encode().into()),
        read_only: true,
        config_source: 0,
        ..Default::default()
    };
    Some(DescribeConfigsResponse {
        results: vec![DescribeConfigsResult {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            configs: vec![entry],
            ..Default::default()
        }],
        ..Default::default()
    })
}
