//! DescribeCluster: the brokers of the cluster, or its controllers (KIP-919), and where to reach them (KIP-700).

use trialog_metadata::features::CONTROLLER_REGISTRATION_FROM;
use trialog_quorum::Quorum;
use trialog_wire::describe_cluster_response::DescribeClusterBroker;
use trialog_wire::ids::NodeId;
use trialog_wire::{DescribeClusterRequest, DescribeClusterResponse, ErrorCode, Str};

use super::metadata::View;

/// `EndpointType` of brokers and of controllers (KIP-919).
const BROKER: i8 = 1;
const CONTROLLER: i8 = 2;

/// Handles a request on a broker listener.
#[must_use]
pub fn handle(
    request: &DescribeClusterRequest,
    version: i16,
    view: View,
) -> DescribeClusterResponse {
    if request.endpoint_type != BROKER {
        return wrong_endpoint(BROKER, request.endpoint_type, version);
    }
    let listed = view.listed_brokers(request.include_fenced_brokers);
    let brokers = listed.map(|(broker, endpoint)| DescribeClusterBroker {
        broker_id: broker.broker_id,
        host: endpoint.host.clone(),
        port: i32::from(endpoint.port),
        rack: broker.rack.clone(),
        is_fenced: broker.fenced,
        ..Default::default()
    });
    build_response(request, BROKER, view, brokers.collect(), view.any_broker())
}

/// Handles a request on a controller listener.
#[must_use]
pub fn handle_by_controller(
    request: &DescribeClusterRequest,
    version: i16,
    view: View,
    quorum: &Quorum,
) -> DescribeClusterResponse {
    if view.image.metadata_version() < CONTROLLER_REGISTRATION_FROM {
        return error_response(
            ErrorCode::UNSUPPORTED_VERSION,
            "Direct-to-controller communication is not supported with the current MetadataVersion.",
        );
    }
    if request.endpoint_type != CONTROLLER {
        return wrong_endpoint(CONTROLLER, request.endpoint_type, version);
    }
    let controllers = view.image.controllers.values().filter_map(|controller| {
        let mut endpoints = controller.end_points.iter();
        let endpoint = endpoints.find(|endpoint| endpoint.name == view.listener)?;
        Some(DescribeClusterBroker {
            broker_id: controller.controller_id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            ..Default::default()
        })
    });
    let mut controllers = Vec::from_iter(controllers);
    // The controllers of a new cluster register only after its first election.
    if controllers.is_empty() {
        let mut listeners = quorum.advertised_listeners().into_iter();
        let listener = listeners.find(|listener| listener.name == view.listener);
        controllers.extend(listener.map(|listener| DescribeClusterBroker {
            broker_id: view.node.0,
            host: listener.host.into(),
            port: i32::from(listener.port),
            ..Default::default()
        }));
    }
    let leader = quorum.leader().unwrap_or(NodeId::NONE).0;
    build_response(request, CONTROLLER, view, controllers, leader)
}

fn build_response(
    request: &DescribeClusterRequest,
    endpoint_type: i8,
    view: View,
    brokers: Vec<DescribeClusterBroker>,
    controller: i32,
) -> DescribeClusterResponse {
    let listed = brokers.iter().any(|broker| broker.broker_id == controller);
    DescribeClusterResponse {
        endpoint_type,
        cluster_id: Str::from(view.cluster_id.to_owned()),
        controller_id: if listed { controller } else { -1 },
        brokers,
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            view.access.cluster_operations()
        } else {
            i32::MIN
        },
        ..Default::default()
    }
}

fn wrong_endpoint(actual: i8, requested: i8, version: i16) -> DescribeClusterResponse {
    let name = |kind| {
        if kind == BROKER {
            "BROKER"
        } else {
            "CONTROLLER"
        }
    };
    let (code, message) = if matches!(requested, BROKER | CONTROLLER) {
        let (actual, requested) = (name(actual), name(requested));
        (
            ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            format!(
                "The request was sent to an endpoint of type {actual}, but we wanted an endpoint of type {requested}"
            ),
        )
    } else {
        (
            ErrorCode::UNSUPPORTED_ENDPOINT_TYPE,
            format!("Unsupported endpoint type {requested}"),
        )
    };
    // Clients of version 0 know no other code for it.
    let code = if version == 0 {
        ErrorCode::INVALID_REQUEST
    } else {
        code
    };
    error_response(code, message)
}

fn error_response(error_code: ErrorCode, message: impl Into<String>) -> DescribeClusterResponse {
    DescribeClusterResponse {
        error_code,
        error_message: Some(Str::from(message.into())),
        ..Default::default()
    }
}
