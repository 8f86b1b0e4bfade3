//! Checks that only a read-only replica reports the end of an epoch as unknown. The checker of
//! reads accepts that result, because it cannot see the replica.

use trialog_extension::message::UNKNOWN_EPOCH_END;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::traffic::response_body;
use trialog_sim_model::{Log, Model, NodeView};
use trialog_wire::wire::{ApiKey, OffsetForLeaderEpochRequest, Parts};

use super::InFlight;

pub(super) fn check_unknown(
    request: &InFlight,
    parts: &Parts,
    node_view: &NodeView<'_>,
    model: &mut Model,
) {
    if request.api != ApiKey::OffsetForLeaderEpoch {
        return;
    }
    let response = response_body::<OffsetForLeaderEpochRequest>(parts, request.version);
    for topic in response.iter().flat_map(|response| &response.topics) {
        for result in &topic.partitions {
            let id = node_view.image.topics.id(&topic.topic);
            let index = result.partition;
            let replica = id.and_then(|topic| node_view.replica(Log { topic, index }));
            // The step may have ended the wait after the response. That replica has led no record yet.
            let has_led = replica.is_some_and(|replica| {
                replica.leads() && replica.written() > replica.epoch_start()
            });
            if result.end_offset == UNKNOWN_EPOCH_END.0 && has_led {
                let (node, name) = (node_view.machine + 1, &topic.topic);
                let message =
                    format!("node {node} leads {name}-{index}, but reports no end of its epoch");
                model.violate_of(
                    Subject::log(format_args!("{name}-{index}")),
                    Invariant::LeaderEpoch,
                    message,
                );
            }
        }
    }
}
