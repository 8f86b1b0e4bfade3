//! Takes each request to the file of its family, or to the active controller.

use super::connection::Begin;
use super::{
    Api, Asked, BEGUN_AT_ONCE, Queued, Rooms, Serving, body, forward, init_producer_id,
    list_config_resources,
};
use crate::io::Cx;
use crate::mutant::Mutant;
use crate::wire::{
    ApiKey, DecodeError, ErrorCode, Reader, RequestHeader, SaslAuthenticateRequest,
    SaslHandshakeRequest,
};

impl Api {
    /// Begins what may begin, up to a share. Returns how many.
    pub fn run(&mut self, rooms: &mut Rooms, cx: &mut Cx) -> usize {
        let mut begun = 0;
        while self.serving != Serving::Nobody && begun < BEGUN_AT_ONCE {
            if !rooms.controller.is_busy()
                && let Some(queued) = self.queue.pop_front()
            {
                self.dispatch(rooms, cx, queued);
            } else if let Some(begin) = {
                let all = self.serving == Serving::All;
                let open = |listener| all || rooms.is_controller_listener(listener);
                self.connections.begin(open, cx.out)
            } {
                self.begin(rooms, cx, begin);
            } else {
                break;
            }
            begun += 1;
        }
        if let Some(request) = rooms.wanted.take() {
            self.forward_creation(rooms, cx, request);
        }
        begun + self.answer_groups(rooms, cx) + self.retire_sessions(rooms)
    }

    pub(super) fn begin(&mut self, rooms: &mut Rooms, cx: &mut Cx, begin: Begin) {
        let mut reader = Reader::new(begin.frame.clone());
        let header = match RequestHeader::decode(&mut reader) {
            Ok(header) => header,
            Err(error) => return self.malformed(cx, begin.id, error),
        };
        let listener = self.connections.listener_of(begin.id);
        let asked = Asked {
            id: begin.id,
            conn: begin.conn,
            listener: listener.unwrap_or_default(),
            api: header.api,
            version: header.version,
            correlation_id: header.correlation_id,
            envelope: None,
        };
        let request = Queued {
            asked,
            header,
            body: reader,
            frame: begin.frame,
        };
        self.dispatch_in_turn(rooms, cx, request);
    }

    /// What changes the metadata waits while the controller is busy.
    pub(super) fn dispatch_in_turn(&mut self, rooms: &mut Rooms, cx: &mut Cx, request: Queued) {
        if rooms.controller.is_busy() && changes_metadata(request.asked.api) {
            return self.queue.push_back(request);
        }
        self.dispatch(rooms, cx, request);
    }

    pub(super) fn dispatch(&mut self, rooms: &mut Rooms, cx: &mut Cx, request: Queued) {
        let asked = request.asked;
        if !rooms.controller.is_active() && asked.envelope.is_some() {
            return self.refuse_envelope(cx, asked, ErrorCode::NOT_CONTROLLER);
        }
        if !rooms.controller.is_active() && rooms.serves(asked) {
            if forward::is_forwarded(asked.api) {
                let reader = request.body.clone();
                return match self.refuses_to_alter(rooms, cx, asked, reader) {
                    Ok(true) => {}
                    Ok(false) => self.forward(rooms, cx, request),
                    Err(error) => self.malformed(cx, asked.id, error),
                };
            }
            if asked.api == ApiKey::InitProducerId
                && self.producer_ids.is_used_up()
                && (needs_producer_id(rooms, &request)
                    || cx.mutants.has(Mutant::AwaitIdsBeforeValidation))
            {
                return self.wait_for_ids(rooms, cx, request);
            }
        }
        let Queued { header, body, .. } = request;
        if let Err(error) = self.handle(rooms, cx, asked, &header, body) {
            match asked.envelope {
                Some(_) => self.refuse_envelope(cx, asked, ErrorCode::INVALID_REQUEST),
                None => self.malformed(cx, asked.id, error),
            }
        }
    }

    pub(super) fn handle(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        header: &RequestHeader,
        mut reader: Reader,
    ) -> Result<(), DecodeError> {
        if !rooms.serves(asked) {
            self.unsupported(cx, asked);
            return Ok(());
        }
        match asked.api {
            ApiKey::Fetch if rooms.is_controller_listener(asked.listener) => {
                let request = body(&mut reader, asked)?;
                self.begin_quorum_fetch(rooms, cx, asked, request);
            }
            ApiKey::Produce => {
                let request = body(&mut reader, asked)?;
                self.begin_produce(rooms, cx, asked, header.client_id.as_ref(), request);
            }
            ApiKey::Fetch => {
                let request = body(&mut reader, asked)?;
                self.begin_fetch(rooms, cx, asked, request);
            }
            ApiKey::ListOffsets => {
                let request = body(&mut reader, asked)?;
                self.begin_list_offsets(rooms, cx, asked, request);
            }
            ApiKey::OffsetForLeaderEpoch => {
                let request = body(&mut reader, asked)?;
                self.offset_for_leader_epoch(rooms, cx, asked, request);
            }
            ApiKey::DeleteRecords => {
                let request = body(&mut reader, asked)?;
                self.begin_delete_records(rooms, cx, asked, request);
            }
            ApiKey::WriteTxnMarkers => {
                let request = body(&mut reader, asked)?;
                self.begin_write_txn_markers(rooms, cx, asked, request);
            }
            ApiKey::DescribeProducers => {
                let request = body(&mut reader, asked)?;
                self.describe_producers(rooms, cx, asked, &request);
            }
            ApiKey::ListTransactions => {
                let request = body(&mut reader, asked)?;
                self.list_transactions(cx, asked, request);
            }
            ApiKey::ApiVersions => {
                let request = body(&mut reader, asked)?;
                self.api_versions(rooms, cx, asked, &request);
            }
            ApiKey::Metadata => {
                let request = body(&mut reader, asked)?;
                self.metadata(rooms, cx, asked, request);
            }
            ApiKey::DescribeCluster => {
                let request = body(&mut reader, asked)?;
                self.describe_cluster(rooms, cx, asked, &request);
            }
            ApiKey::DescribeConfigs => {
                let request = body(&mut reader, asked)?;
                self.describe_configs(asked, request);
            }
            ApiKey::ListConfigResources => {
                let request = body(&mut reader, asked)?;
                let response = list_config_resources::handle(&request, asked.version, &rooms.image);
                self.reply(cx, asked, &response);
            }
            ApiKey::CreateTopics => {
                let request = body(&mut reader, asked)?;
                self.create_topics(rooms, cx, asked, &request);
            }
            ApiKey::DeleteTopics => {
                let request = body(&mut reader, asked)?;
                self.delete_topics(rooms, cx, asked, &request);
            }
            ApiKey::CreatePartitions => {
                let request = body(&mut reader, asked)?;
                self.create_partitions(rooms, cx, asked, &request);
            }
            ApiKey::InitProducerId => {
                let request = body(&mut reader, asked)?;
                self.init_producer_id(rooms, cx, asked, &request);
            }
            ApiKey::SaslHandshake => {
                let _: SaslHandshakeRequest = body(&mut reader, asked)?;
                self.sasl_handshake(cx, asked);
            }
            ApiKey::SaslAuthenticate => {
                let _: SaslAuthenticateRequest = body(&mut reader, asked)?;
                self.sasl_authenticate(cx, asked);
            }
            ApiKey::FindCoordinator => {
                let request = body(&mut reader, asked)?;
                self.find_coordinator(rooms, cx, asked, &request);
            }
            ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::Heartbeat
            | ApiKey::LeaveGroup
            | ApiKey::OffsetCommit
            | ApiKey::OffsetFetch
            | ApiKey::OffsetDelete
            | ApiKey::DescribeGroups
            | ApiKey::ListGroups
            | ApiKey::DeleteGroups
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::ConsumerGroupDescribe => {
                let client_id = header.client_id.as_ref();
                self.begin_groups(rooms, cx, asked, client_id, &mut reader)?;
            }
            ApiKey::AlterConfigs => {
                let request = body(&mut reader, asked)?;
                self.alter_configs(rooms, cx, asked, &request);
            }
            ApiKey::IncrementalAlterConfigs => {
                let request = body(&mut reader, asked)?;
                self.incremental_alter_configs(rooms, cx, asked, &request);
            }
            ApiKey::UpdateFeatures => {
                let request = body(&mut reader, asked)?;
                self.update_features(rooms, cx, asked, &request);
            }
            ApiKey::Vote => {
                let request = body(&mut reader, asked)?;
                self.vote(rooms, cx, asked, &request);
            }
            ApiKey::BeginQuorumEpoch => {
                let request = body(&mut reader, asked)?;
                self.begin_quorum_epoch(rooms, cx, asked, &request);
            }
            ApiKey::EndQuorumEpoch => {
                let request = body(&mut reader, asked)?;
                self.end_quorum_epoch(rooms, cx, asked, &request);
            }
            ApiKey::FetchSnapshot => {
                let request = body(&mut reader, asked)?;
                self.begin_fetch_snapshot(rooms, cx, asked, request);
            }
            ApiKey::DescribeQuorum => {
                let request = body(&mut reader, asked)?;
                self.describe_quorum(rooms, cx, asked, &request);
            }
            ApiKey::BrokerRegistration => {
                let request = body(&mut reader, asked)?;
                self.register_broker(rooms, cx, asked, &request);
            }
            ApiKey::BrokerHeartbeat => {
                let request = body(&mut reader, asked)?;
                self.broker_heartbeat(rooms, cx, asked, &request);
            }
            ApiKey::AllocateProducerIds => {
                let request = body(&mut reader, asked)?;
                self.allocate_producer_ids(rooms, cx, asked, &request);
            }
            ApiKey::UnregisterBroker => {
                let request = body(&mut reader, asked)?;
                self.unregister_broker(rooms, cx, asked, &request);
            }
            ApiKey::DescribeTopicPartitions => {
                let request = body(&mut reader, asked)?;
                self.describe_topic_partitions(rooms, cx, asked, &request);
            }
            ApiKey::DescribeLogDirs => {
                let request = body(&mut reader, asked)?;
                self.describe_log_dirs(rooms, cx, asked, &request);
            }
            ApiKey::ElectLeaders => {
                let request = body(&mut reader, asked)?;
                self.elect_leaders(rooms, cx, asked, &request);
            }
            ApiKey::AlterPartitionReassignments => {
                let request = body(&mut reader, asked)?;
                self.alter_partition_reassignments(rooms, cx, asked, &request);
            }
            ApiKey::ListPartitionReassignments => {
                let request = body(&mut reader, asked)?;
                self.list_partition_reassignments(rooms, cx, asked, &request);
            }
            ApiKey::AlterPartition => {
                let request = body(&mut reader, asked)?;
                self.alter_partition(rooms, cx, asked, &request);
            }
            ApiKey::AssignReplicasToDirs => {
                let request = body(&mut reader, asked)?;
                self.assign_directories(rooms, cx, asked, &request);
            }
            ApiKey::Envelope => {
                let request = body(&mut reader, asked)?;
                self.open_envelope(rooms, cx, asked, request);
            }
            _ => self.unsupported(cx, asked),
        }
        Ok(())
    }
}

/// Is it the controller that decides on such a request?
pub(super) fn changes_metadata(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreatePartitions
            | ApiKey::InitProducerId
            | ApiKey::AllocateProducerIds
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::UpdateFeatures
            | ApiKey::ElectLeaders
            | ApiKey::UnregisterBroker
            | ApiKey::AlterPartitionReassignments
            | ApiKey::AlterPartition
            | ApiKey::AssignReplicasToDirs
    )
}

/// Whether this InitProducerId is valid. One that will be rejected must not wait for the controller.
fn needs_producer_id(rooms: &Rooms, request: &Queued) -> bool {
    let timeout_ms_max = rooms.config.int("transaction.max.timeout.ms");
    body(&mut request.body.clone(), request.asked)
        .is_ok_and(|request| init_producer_id::check(&request, timeout_ms_max).is_ok())
}
