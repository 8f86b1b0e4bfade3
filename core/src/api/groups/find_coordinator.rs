//! FindCoordinator, versions 0 to 6: the broker that leads the partition of an internal topic that a group, a transactional id or
//! a share partition belongs to.
//!
//! The first request creates that topic.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_coordinator::partition_for;
use trialog_metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use trialog_share::ShareKey;
use trialog_wire::find_coordinator_response::Coordinator;
use trialog_wire::{ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, Str};

use crate::api::cluster::leader::Leader;
use crate::api::cluster::metadata::View;
use crate::api::controller::auto_creation::AutoCreation;
use crate::instrumentation::Mutant;

/// The first version with a list of keys.
const KEYS_SINCE: i16 = 4;
/// The first version that finds share coordinators.
const SHARE_SINCE: i16 = 6;

/// The topic whose leaders coordinate keys of this type.
fn topic_of(key_type: i8, version: i16) -> Option<&'static str> {
    match key_type {
        0 => Some(OFFSETS_TOPIC),
        1 => Some(TRANSACTIONS_TOPIC),
        2 if version >= SHARE_SINCE => Some(SHARE_STATE_TOPIC),
        _ => None,
    }
}

pub fn handle(
    cx: &mut Cx,
    request: &FindCoordinatorRequest,
    version: i16,
    view: View,
    creation: &mut AutoCreation,
) -> FindCoordinatorResponse {
    let topic = topic_of(request.key_type, version);
    if let Some(topic) = topic
        && (topic != SHARE_STATE_TOPIC
            || request
                .coordinator_keys
                .iter()
                .any(|key| ShareKey::parse(key).is_some()))
        && view.image.topics.by_name(topic).is_none()
    {
        creation.request(cx, view.config, view.image, vec![topic.into()]);
    }
    if version >= KEYS_SINCE {
        let keys = request.coordinator_keys.iter();
        let coordinators = keys.map(|key| coordinator_of(view, key, topic));
        return FindCoordinatorResponse {
            coordinators: coordinators.collect(),
            ..Default::default()
        };
    }
    let found = coordinator_of(view, &request.key, topic);
    // Kafka sends the name of the error code on success.
    let is_success = found.error_code == ErrorCode::NONE;
    mutate!(cx.mutants, Mutant::OmitCoordinatorMessage => let is_success = false);
    FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: if is_success {
            Some("NONE".into())
        } else {
            found.error_message
        },
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..Default::default()
    }
}

fn coordinator_of(view: View, key: &Str, topic: Option<&str>) -> Coordinator {
    let none = |error_code, message: &'static str| Coordinator {
        key: key.clone(),
        node_id: -1,
        port: -1,
        error_code,
        error_message: Some(message.into()),
        ..Default::default()
    };
    let Some(topic) =
        topic.filter(|topic| *topic != SHARE_STATE_TOPIC || ShareKey::parse(key).is_some())
    else {
        return none(ErrorCode::INVALID_REQUEST, "There is no such coordinator.");
    };
    let topic = view.image.topics.by_name(topic);
    let Some((id, partitions)) = topic.map(|topic| (topic.id, topic.partitions.len())) else {
        return none(
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            "The coordinator is not available.",
        );
    };
    let leader = Leader::of(
        view.image,
        id,
        partition_for(key, partitions),
        view.listener,
    );
    let endpoint = leader.and_then(|leader| Some((leader.id, leader.endpoint?)));
    match endpoint {
        Some((id, endpoint)) => Coordinator {
            key: key.clone(),
            node_id: id.0,
            host: endpoint.host,
            port: endpoint.port,
            ..Default::default()
        },
        None => none(
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            "The coordinator is not available.",
        ),
    }
}
