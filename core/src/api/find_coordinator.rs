//! FindCoordinator, versions 0 to 6: the broker that leads the partition of `__consumer_offsets` that a group belongs to.
//!
//! Creates that topic when somebody first asks. Transactions and share groups have no coordinator in this release.

use super::{Api, Asked, Rooms};
use crate::coordinator::partition_for;
use crate::io::Cx;
use crate::metadata::OFFSETS_TOPIC;
use crate::mutant::Mutant;
use crate::wire::find_coordinator_response::Coordinator;
use crate::wire::{ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, Str};

/// From here one request may name several keys.
const KEYS_SINCE: i16 = 4;

/// `key_type`.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

impl Api {
    pub(super) fn find_coordinator(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &FindCoordinatorRequest,
    ) {
        if request.key_type == GROUP && rooms.image.topics.by_name(OFFSETS_TOPIC).is_none() {
            rooms.create_missing(cx, &[OFFSETS_TOPIC.into()]);
        }
        if asked.version >= KEYS_SINCE {
            let keys = request.coordinator_keys.iter();
            let coordinators = keys.map(|key| rooms.coordinator_of(asked, key, request));
            let response = FindCoordinatorResponse {
                coordinators: coordinators.collect(),
                ..Default::default()
            };
            return self.reply(cx, asked, &response);
        }
        let found = rooms.coordinator_of(asked, &request.key, request);
        let response = FindCoordinatorResponse {
            error_code: found.error_code,
            // Kafka sends the name of the error code on success.
            error_message: match found.error_code {
                ErrorCode::NONE if !cx.mutants.has(Mutant::OmitCoordinatorMessage) => {
                    Some("NONE".into())
                }
                _ => found.error_message,
            },
            node_id: found.node_id,
            host: found.host,
            port: found.port,
            ..Default::default()
        };
        self.reply(cx, asked, &response);
    }
}

impl Rooms {
    fn coordinator_of(
        &self,
        asked: Asked,
        key: &Str,
        request: &FindCoordinatorRequest,
    ) -> Coordinator {
        let none = |error_code, message: &'static str| Coordinator {
            key: key.clone(),
            node_id: -1,
            port: -1,
            error_code,
            error_message: Some(message.into()),
            ..Default::default()
        };
        match request.key_type {
            GROUP => {}
            // Any other code would make clients ask until their own timeout.
            TRANSACTION => {
                return none(
                    ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                    "This release has no transactions.",
                );
            }
            _ => return none(ErrorCode::INVALID_REQUEST, "There is no such coordinator."),
        }
        let topic = self.image.topics.by_name(OFFSETS_TOPIC);
        let Some((id, partitions)) = topic.map(|topic| (topic.id, topic.partitions.len())) else {
            return none(
                ErrorCode::COORDINATOR_NOT_AVAILABLE,
                "The coordinator is not available.",
            );
        };
        let leader = self.leader_of(id, partition_for(key, partitions), asked.listener);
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
}
