//! Checks that a client always learns of a broker. librdkafka may never connect again otherwise.

use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::traffic::response_body;
use trialog_sim_model::{Model, NodeView};
use trialog_wire::wire::{ApiKey, DescribeClusterRequest, ErrorCode, MetadataRequest, Parts};

use super::InFlight;

pub(super) fn check_listed(
    request: &InFlight,
    parts: &Parts,
    node_view: &NodeView<'_>,
    model: &mut Model,
) {
    // The probes of the APIs compare the list while a broker is unfenced.
    if node_view
        .image
        .brokers
        .values()
        .any(|broker| !broker.fenced)
    {
        return;
    }
    let version = request.version;
    let is_empty = match request.api {
        // Old versions have no error for the request, but only a valid one gets the cluster's id.
        ApiKey::Metadata => response_body::<MetadataRequest>(parts, version)
            .is_some_and(|response| response.cluster_id.is_some() && response.brokers.is_empty()),
        ApiKey::DescribeCluster => response_body::<DescribeClusterRequest>(parts, version)
            .is_some_and(|response| {
                response.error_code == ErrorCode::NONE && response.brokers.is_empty()
            }),
        _ => false,
    };
    if is_empty {
        let (node, api) = (node_view.machine + 1, request.api.name());
        let message = format!("the {api} response of node {node} lists no broker");
        model.violate_of(Subject::Conn(request.conn), Invariant::Protocol, message);
    }
}
