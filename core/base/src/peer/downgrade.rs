//! Rewrites a request, which its sender built for the newest version, for a node that supports only an older one.

use trialog_wire::fetch_request::ReplicaState;

use super::PeerRequest;

/// KIP-903 moved the replica id of a Fetch into `replica_state`, and added broker epochs to the ISR of an AlterPartition.
const FETCH_REPLICA_STATE_FROM: i16 = 15;
const ISR_WITH_EPOCHS_FROM: i16 = 3;
/// Older controllers fail on a feature range that starts at 0 (KAFKA-17492).
const REGISTRATION_LEVEL_ZERO_FROM: i16 = 4;
const HEARTBEAT_CORDONED_DIRS_FROM: i16 = 2;

impl PeerRequest {
    /// Moves values into the fields that `version` has. A value whose loss would change the request's meaning stays, so encoding fails.
    pub(super) fn downgrade(&mut self, version: i16) {
        match self {
            PeerRequest::Fetch(request) if version < FETCH_REPLICA_STATE_FROM => {
                let state: ReplicaState = std::mem::take(&mut request.replica_state);
                request.replica_id = state.replica_id;
            }
            PeerRequest::AlterPartition(request) if version < ISR_WITH_EPOCHS_FROM => {
                let topics = request.topics.iter_mut();
                for partition in topics.flat_map(|topic| &mut topic.partitions) {
                    let members = partition.new_isr_with_epochs.drain(..);
                    partition.new_isr = members.map(|member| member.broker_id).collect();
                }
            }
            PeerRequest::BrokerRegistration(request) if version < REGISTRATION_LEVEL_ZERO_FROM => {
                request
                    .features
                    .retain(|feature| feature.min_supported_version > 0)
            }
            PeerRequest::BrokerHeartbeat(request) if version < HEARTBEAT_CORDONED_DIRS_FROM => {
                request.cordoned_log_dirs = None;
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::alter_partition_request::{BrokerState, PartitionData, TopicData};
    use trialog_wire::broker_registration_request::Feature;
    use trialog_wire::{
        AlterPartitionRequest, BrokerRegistrationRequest, FetchRequest, Reader, Request,
        RequestHeader,
    };

    use super::*;

    /// The request as a node that supports at most `version` receives it.
    fn received<R: Request + Into<PeerRequest>>(request: R, version: i16) -> R {
        let mut request: PeerRequest = request.into();
        request.downgrade(version);
        let frame = request.frame(version, 1, "test".into()).expect("it fits");
        let mut reader = Reader::new(frame.to_bytes().slice(4..));
        RequestHeader::decode(&mut reader).expect("a header");
        R::decode(&mut reader, version).expect("a body")
    }

    #[test]
    fn a_fetch_names_its_replica_in_every_version() {
        let mut request = FetchRequest::default();
        (
            request.replica_state.replica_id,
            request.replica_state.replica_epoch,
        ) = (3, 70);
        assert_eq!(received(request.clone(), 13).replica_id, 3);
        assert_eq!(
            received(request.clone(), 15).replica_state,
            request.replica_state
        );
    }

    #[test]
    fn alter_partition_2_has_the_isr_without_epochs() {
        let member = |broker_id| BrokerState {
            broker_id,
            broker_epoch: 9,
            ..Default::default()
        };
        let partition = PartitionData {
            new_isr_with_epochs: vec![member(2), member(1)],
            ..Default::default()
        };
        let topic = TopicData {
            partitions: vec![partition],
            ..Default::default()
        };
        let request = AlterPartitionRequest {
            topics: vec![topic],
            ..Default::default()
        };
        assert_eq!(received(request.clone(), 3), request);
        assert_eq!(received(request, 2).topics[0].partitions[0].new_isr, [2, 1]);
    }

    #[test]
    fn an_old_controller_gets_no_feature_range_from_0() {
        let feature = |min_supported_version| Feature {
            min_supported_version,
            max_supported_version: 9,
            ..Default::default()
        };
        let request = BrokerRegistrationRequest {
            features: vec![feature(0), feature(7)],
            ..Default::default()
        };
        assert_eq!(received(request.clone(), 4), request);
        assert_eq!(received(request, 3).features, [feature(7)]);
    }
}
