//! ListConfigResources, versions 0 and 1: the resources that DescribeConfigs accepts (KIP-1142). Version 0 lists only client-metrics
//! subscriptions (KIP-1000).

use trialog_metadata::{Image, Resource};
use trialog_wire::list_config_resources_response::ConfigResource;
use trialog_wire::{ErrorCode, ListConfigResourcesRequest, ListConfigResourcesResponse, Str};

/// The types of resources, in the order in which Kafka lists them.
const TYPES: [i8; 5] = [
    Resource::GROUP,
    Resource::CLIENT_METRICS,
    Resource::BROKER_LOGGER,
    Resource::BROKER,
    Resource::TOPIC,
];

/// Lists the resources of the types that the request names, or of all types if it names none.
pub fn handle(
    request: &ListConfigResourcesRequest,
    version: i16,
    image: &Image,
) -> ListConfigResourcesResponse {
    let requested: &[i8] = match &request.resource_types[..] {
        _ if version == 0 => &[Resource::CLIENT_METRICS],
        [] => &TYPES,
        named => named,
    };
    let mut response = ListConfigResourcesResponse::default();
    if requested.iter().any(|kind| !TYPES.contains(kind)) {
        response.error_code = ErrorCode::UNSUPPORTED_VERSION;
        return response;
    }
    for resource_type in TYPES.into_iter().filter(|kind| requested.contains(kind)) {
        let resource = |resource_name| ConfigResource {
            resource_name,
            resource_type,
            ..Default::default()
        };
        let names = names(image, resource_type).into_iter();
        response.config_resources.extend(names.map(resource));
    }
    response
}

/// Every topic and registered broker is a resource. A group or subscription is one while it has a property.
fn names(image: &Image, kind: i8) -> Vec<Str> {
    match kind {
        Resource::TOPIC => image
            .topics
            .iter()
            .map(|topic| topic.name.clone())
            .collect(),
        Resource::BROKER | Resource::BROKER_LOGGER => image
            .brokers
            .keys()
            .map(|id| id.to_string().into())
            .collect(),
        _ => {
            let configured = image
                .configs
                .keys()
                .filter(|resource| resource.kind == kind);
            configured.map(|resource| resource.name.clone()).collect()
        }
    }
}
