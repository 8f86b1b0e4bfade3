//! The state of tiered storage on one broker.

use trialog_base::config::tiering::REPORT;
use trialog_remote::StoreReport;
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::configs::RESOURCE_BROKER;

/// The request to send to `broker` itself.
pub fn request(broker: i32) -> DescribeConfigsRequest {
    DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: RESOURCE_BROKER,
            resource_name: broker.to_string().into(),
            configuration_keys: Some(vec![REPORT.into()]),
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// `None` from Apache Kafka, an earlier release or a broker without tiered storage, and without
/// the right to describe the cluster's properties.
pub fn read(response: &DescribeConfigsResponse) -> Option<StoreReport> {
    let entry = response.results.first()?.configs.first()?;
    StoreReport::decode(entry.value.as_deref()?)
}
