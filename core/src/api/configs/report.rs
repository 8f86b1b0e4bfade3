//! A DescribeConfigs that reads private state of a broker.
//!
//! The request names only one key of this broker or of a group, which is no property. Apache Kafka
//! and earlier releases return no entry for it.

use trialog_metadata::Resource;
use trialog_wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use trialog_wire::reader::STRING_BYTES_MAX;
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse, Str};

pub fn request(broker: i32, key: &'static str) -> DescribeConfigsRequest {
    request_of(Resource::BROKER, broker.to_string().into(), key)
}

pub fn request_of(resource_type: i8, name: Str, key: &'static str) -> DescribeConfigsRequest {
    DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type,
            resource_name: name,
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

/// `None` unless the request is for `key` of this broker.
pub fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
    key: &'static str,
    value: impl FnOnce() -> String,
) -> Option<DescribeConfigsResponse> {
    let resource = requested(request, Resource::BROKER, key)?;
    let is_local = resource.resource_name.as_str().parse() == Ok(node_id);
    is_local.then(|| response(resource, key, &value()))
}

/// The only resource of `request`, if it has `resource_type` and only `key` is requested.
pub fn requested<'a>(
    request: &'a DescribeConfigsRequest,
    resource_type: i8,
    key: &str,
) -> Option<&'a DescribeConfigsResource> {
    let [resource] = &request.resources[..] else {
        return None;
    };
    let is_requested = resource.resource_type == resource_type
        && matches!(resource.configuration_keys.as_deref(), Some([only]) if only.as_str() == key);
    is_requested.then_some(resource)
}

/// A value that exceeds the protocol's limit on strings is split into entries, between its lines.
pub fn response(
    resource: &DescribeConfigsResource,
    key: &'static str,
    mut value: &str,
) -> DescribeConfigsResponse {
    let entry = |value: &str| DescribeConfigsResourceResult {
        name: key.into(),
        value: Some(value.to_owned().into()),
        read_only: true,
        config_source: 0,
        ..Default::default()
    };
    let mut configs = Vec::new();
    while value.len() > STRING_BYTES_MAX {
        let limit = value.floor_char_boundary(STRING_BYTES_MAX);
        let end = value[..limit].rfind('\n').map_or(limit, |last| last + 1);
        configs.push(entry(&value[..end]));
        value = &value[end..];
    }
    configs.push(entry(value));
    DescribeConfigsResponse {
        results: vec![DescribeConfigsResult {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            configs,
            ..Default::default()
        }],
        ..Default::default()
    }
}
