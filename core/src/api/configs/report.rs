//! A DescribeConfigs that reads private state of a broker.
//!
//! The request names only one key of this broker, which is no property. Apache Kafka and earlier
//! releases return no entry for it.

use trialog_metadata::Resource;
use trialog_wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

pub fn request(broker: i32, key: &'static str) -> DescribeConfigsRequest {
    DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: Resource::BROKER,
            resource_name: broker.to_string().into(),
            configuration_keys: Some(vec![key.into()]),
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// The lines of the report in `response`.
pub fn lines(response: &DescribeConfigsResponse) -> impl Iterator<Item = &str> {
    let entries = response.results.iter().flat_map(|result| &result.configs);
    let values = entries.filter_map(|entry| entry.value.as_deref());
    values.flat_map(str::lines)
}

/// `None` unless the request is for `key`.
pub fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
    key: &'static str,
    value: impl FnOnce() -> String,
) -> Option<DescribeConfigsResponse> {
    let [resource] = &request.resources[..] else {
        return None;
    };
    let is_requested = resource.resource_type == Resource::BROKER
        && resource.resource_name.as_str().parse() == Ok(node_id)
        && matches!(resource.configuration_keys.as_deref(), Some([only]) if only.as_str() == key);
    let entry = DescribeConfigsResourceResult {
        name: key.into(),
        value: Some(is_requested.then(value)?.into()),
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
