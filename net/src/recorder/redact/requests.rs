//! Redacts requests. A body is erased unless [`rule`] lists its API, so a newly served API cannot leak by default.

use bytes::Bytes;
use trialog_wire::wire::{self, ApiKey, DecodeError, Message, Reader, RequestHeader};

use super::mask::Mask;
use super::metadata::erase_if_secret;
use super::streams;

/// A request body under redaction.
pub(super) struct Body<'a, 'b> {
    mask: &'a mut Mask<'b>,
    reader: Reader,
    version: i16,
    keep_payloads: bool,
    in_envelope: bool,
    expects_response: bool,
}

/// Decodes a body and erases its sensitive fields. The caller erases whatever it leaves unread, and all of the body after an error.
type Rule = fn(&mut Body<'_, '_>) -> Result<(), DecodeError>;

/// Returns the redacted frame, and its header if a response will follow.
pub(super) fn redact(frame: &Bytes, keep_payloads: bool) -> (Bytes, Option<RequestHeader>) {
    let mut mask = Mask::new(frame);
    let header = redact_within(&mut mask, frame, keep_payloads, false);
    (mask.finish(), header)
}

pub(super) fn rule(api: ApiKey) -> Option<Rule> {
    Some(match api {
        ApiKey::Produce => produce,
        ApiKey::SaslAuthenticate => sasl_authenticate,
        ApiKey::AlterUserScramCredentials => alter_scram_credentials,
        ApiKey::AlterConfigs => alter_configs,
        ApiKey::IncrementalAlterConfigs => incremental_alter_configs,
        ApiKey::CreateTopics => create_topics,
        ApiKey::Envelope => envelope,
        ApiKey::RenewDelegationToken => renew_delegation_token,
        ApiKey::ExpireDelegationToken => expire_delegation_token,
        ApiKey::CreateDelegationToken => keep::<wire::CreateDelegationTokenRequest>,
        ApiKey::DescribeDelegationToken => keep::<wire::DescribeDelegationTokenRequest>,
        ApiKey::AddOffsetsToTxn => keep::<wire::AddOffsetsToTxnRequest>,
        ApiKey::AddPartitionsToTxn => keep::<wire::AddPartitionsToTxnRequest>,
        ApiKey::AddRaftVoter => keep::<wire::AddRaftVoterRequest>,
        ApiKey::AllocateProducerIds => keep::<wire::AllocateProducerIdsRequest>,
        ApiKey::AlterClientQuotas => keep::<wire::AlterClientQuotasRequest>,
        ApiKey::AlterPartition => keep::<wire::AlterPartitionRequest>,
        ApiKey::AlterPartitionReassignments => keep::<wire::AlterPartitionReassignmentsRequest>,
        ApiKey::ApiVersions => keep::<wire::ApiVersionsRequest>,
        ApiKey::AssignReplicasToDirs => keep::<wire::AssignReplicasToDirsRequest>,
        ApiKey::BeginQuorumEpoch => keep::<wire::BeginQuorumEpochRequest>,
        ApiKey::BrokerHeartbeat => keep::<wire::BrokerHeartbeatRequest>,
        ApiKey::BrokerRegistration => keep::<wire::BrokerRegistrationRequest>,
        ApiKey::ConsumerGroupDescribe => keep::<wire::ConsumerGroupDescribeRequest>,
        ApiKey::ConsumerGroupHeartbeat => keep::<wire::ConsumerGroupHeartbeatRequest>,
        ApiKey::ControllerRegistration => keep::<wire::ControllerRegistrationRequest>,
        ApiKey::CreateAcls => keep::<wire::CreateAclsRequest>,
        ApiKey::CreatePartitions => keep::<wire::CreatePartitionsRequest>,
        ApiKey::DeleteAcls => keep::<wire::DeleteAclsRequest>,
        ApiKey::DeleteGroups => keep::<wire::DeleteGroupsRequest>,
        ApiKey::DeleteRecords => keep::<wire::DeleteRecordsRequest>,
        ApiKey::DeleteTopics => keep::<wire::DeleteTopicsRequest>,
        ApiKey::DescribeClientQuotas => keep::<wire::DescribeClientQuotasRequest>,
        ApiKey::DescribeAcls => keep::<wire::DescribeAclsRequest>,
        ApiKey::DescribeCluster => keep::<wire::DescribeClusterRequest>,
        ApiKey::DescribeConfigs => keep::<wire::DescribeConfigsRequest>,
        ApiKey::DescribeGroups => keep::<wire::DescribeGroupsRequest>,
        ApiKey::AlterReplicaLogDirs => keep::<wire::AlterReplicaLogDirsRequest>,
        ApiKey::DescribeLogDirs => keep::<wire::DescribeLogDirsRequest>,
        ApiKey::DescribeProducers => keep::<wire::DescribeProducersRequest>,
        ApiKey::DescribeQuorum => keep::<wire::DescribeQuorumRequest>,
        ApiKey::DescribeTopicPartitions => keep::<wire::DescribeTopicPartitionsRequest>,
        ApiKey::DescribeTransactions => keep::<wire::DescribeTransactionsRequest>,
        ApiKey::DescribeUserScramCredentials => keep::<wire::DescribeUserScramCredentialsRequest>,
        ApiKey::ElectLeaders => keep::<wire::ElectLeadersRequest>,
        ApiKey::EndQuorumEpoch => keep::<wire::EndQuorumEpochRequest>,
        ApiKey::EndTxn => keep::<wire::EndTxnRequest>,
        ApiKey::Fetch => keep::<wire::FetchRequest>,
        ApiKey::FetchSnapshot => keep::<wire::FetchSnapshotRequest>,
        ApiKey::FindCoordinator => keep::<wire::FindCoordinatorRequest>,
        ApiKey::Heartbeat => keep::<wire::HeartbeatRequest>,
        ApiKey::InitProducerId => keep::<wire::InitProducerIdRequest>,
        ApiKey::JoinGroup => keep::<wire::JoinGroupRequest>,
        ApiKey::LeaveGroup => keep::<wire::LeaveGroupRequest>,
        ApiKey::ListConfigResources => keep::<wire::ListConfigResourcesRequest>,
        ApiKey::ListGroups => keep::<wire::ListGroupsRequest>,
        ApiKey::ListOffsets => keep::<wire::ListOffsetsRequest>,
        ApiKey::ListPartitionReassignments => keep::<wire::ListPartitionReassignmentsRequest>,
        ApiKey::ListTransactions => keep::<wire::ListTransactionsRequest>,
        ApiKey::Metadata => keep::<wire::MetadataRequest>,
        ApiKey::OffsetCommit => keep::<wire::OffsetCommitRequest>,
        ApiKey::OffsetDelete => keep::<wire::OffsetDeleteRequest>,
        ApiKey::OffsetFetch => keep::<wire::OffsetFetchRequest>,
        ApiKey::OffsetForLeaderEpoch => keep::<wire::OffsetForLeaderEpochRequest>,
        ApiKey::RemoveRaftVoter => keep::<wire::RemoveRaftVoterRequest>,
        ApiKey::SaslHandshake => keep::<wire::SaslHandshakeRequest>,
        ApiKey::StreamsGroupDescribe => keep::<wire::StreamsGroupDescribeRequest>,
        ApiKey::StreamsGroupHeartbeat => streams_heartbeat,
        ApiKey::StreamsGroupTopologyDescriptionUpdate => {
            keep::<wire::StreamsGroupTopologyDescriptionUpdateRequest>
        }
        ApiKey::SyncGroup => keep::<wire::SyncGroupRequest>,
        ApiKey::TxnOffsetCommit => keep::<wire::TxnOffsetCommitRequest>,
        ApiKey::UnregisterBroker => keep::<wire::UnregisterBrokerRequest>,
        ApiKey::UnregisterController => keep::<wire::UnregisterControllerRequest>,
        ApiKey::UpdateFeatures => keep::<wire::UpdateFeaturesRequest>,
        ApiKey::UpdateRaftVoter => keep::<wire::UpdateRaftVoterRequest>,
        ApiKey::Vote => keep::<wire::VoteRequest>,
        ApiKey::WriteTxnMarkers => keep::<wire::WriteTxnMarkersRequest>,
        ApiKey::ShareGroupHeartbeat => keep::<wire::ShareGroupHeartbeatRequest>,
        ApiKey::ShareGroupDescribe => keep::<wire::ShareGroupDescribeRequest>,
        ApiKey::ShareFetch => keep::<wire::ShareFetchRequest>,
        ApiKey::ShareAcknowledge => keep::<wire::ShareAcknowledgeRequest>,
        ApiKey::DescribeShareGroupOffsets => keep::<wire::DescribeShareGroupOffsetsRequest>,
        ApiKey::AlterShareGroupOffsets => keep::<wire::AlterShareGroupOffsetsRequest>,
        ApiKey::DeleteShareGroupOffsets => keep::<wire::DeleteShareGroupOffsetsRequest>,
        ApiKey::InitializeShareGroupState => keep::<wire::InitializeShareGroupStateRequest>,
        ApiKey::ReadShareGroupState => keep::<wire::ReadShareGroupStateRequest>,
        ApiKey::WriteShareGroupState => keep::<wire::WriteShareGroupStateRequest>,
        ApiKey::DeleteShareGroupState => keep::<wire::DeleteShareGroupStateRequest>,
        ApiKey::ReadShareGroupStateSummary => keep::<wire::ReadShareGroupStateSummaryRequest>,
        _ => return None,
    })
}

fn redact_within(
    mask: &mut Mask<'_>,
    frame: &Bytes,
    keep_payloads: bool,
    in_envelope: bool,
) -> Option<RequestHeader> {
    let mut reader = Reader::new(frame.clone());
    let Ok(header) = RequestHeader::decode(&mut reader) else {
        // This may be a raw SASL token. The API key stays, since the core orders requests by it, and the client id becomes invalid.
        mask.erase_malformed(frame.get(2..).unwrap_or_default());
        mask.erase(frame.get(8..9).unwrap_or_default());
        return None;
    };
    let start = reader.position();
    let mut body = Body {
        mask,
        reader,
        version: header.version,
        keep_payloads,
        in_envelope,
        expects_response: true,
    };
    let rule = rule(header.api).filter(|_| header.is_supported());
    match rule.map(|rule| rule(&mut body)) {
        Some(Ok(())) => body.mask.erase(&frame[body.reader.position()..]),
        Some(Err(_)) | None => body.mask.erase_malformed(&frame[start..]),
    }
    body.expects_response.then_some(header)
}

impl Body<'_, '_> {
    fn decode<M: Message>(&mut self) -> Result<M, DecodeError> {
        M::decode(&mut self.reader, self.version)
    }
}

/// For a request without sensitive fields. A malformed one stays up to its error, which the replay then meets again.
fn keep<M: Message>(body: &mut Body<'_, '_>) -> Result<(), DecodeError> {
    let _ = body.decode::<M>();
    Ok(())
}

fn produce(body: &mut Body<'_, '_>) -> Result<(), DecodeError> {
    let request: wire::ProduceRequest = body.decode()?;
    body.expects_response = request.acks != 0;
    if !body.keep_payloads {
        let partitions = request
            .topic_data
            .iter()
            .flat_map(|topic| &topic.partition_data);
        for records in partitions.filter_map(|partition| partition.records.as_ref()) {
            if request.acks == trialog_extension::import::ACKS {
                body.mask.keep_intact_headers(records);
            } else {
                body.mask.keep_first_header(records);
            }
        }
    }
    Ok(())
}

fn sasl_authenticate(body: &mut Body<'_, '_>) -> Result<(), DecodeError> {
    let request: wire::SaslAuthenticateRequest = body.decode()?;
    body.mask.erase(&request.auth_bytes);
    Ok(())
}

fn alter_scram_credentials(body: &mut Body<'_, '_>) -> Result<(), DecodeError> {
    let request: wire::AlterUserScramCredentialsRequest = body.decode()?;
    for upsertion in &request.upsertions {
        body.mask.erase(&upsertion.salt);
        body.mask.erase(&upsertion.salted_password);
    }
    Ok(())
}

fn renew_delegation_token(body: &mut Body<'_, '_>) -> Result<(), DecodeError> {
    let request: wire::RenewDelegationTokenRequest = body.decode()?;
    body.mask.erase(&request.hmac);
    Ok(())
}

fn expire_delegation_token(body: &mut Body<'_, '_>) -> Result<(), DecodeError> {
    let request: wire::ExpireDelegationTokenRequest = body.decode()?;
    body.mask.erase(&request.hmac);
    Ok(())
}

fn alter_configs(body: &mut Body<'_, '_>) -> Result<(), DecodeError> {
    let request: wire::AlterConfigsRequest = body.decode()?;
    for config in request
        .resources
        .iter()
        .flat_map(|resource| &resource.configs)
    {
        erase_if_secret(body.mask, &config.name, config.value.as_ref());
    }
    Ok(())
}

fn incremental_alter_configs(body: &mut Body<'_, '_>) -> Result<(), DecodeError> {
    let request: wire::IncrementalAlterConfigsRequest = body.decode()?;
    for config in request
        .resources
        .iter()
        .flat_map(|resource| &resource.configs)
    {
        erase_if_secret(body.mask, &config.name, config.value.as_ref());
    }
    Ok(())
}

fn create_topics(body: &mut Body<'_, '_>) -> Result<(), DecodeError> {
    let request: wire::CreateTopicsRequest = body.decode()?;
    for config in request.topics.iter().flat_map(|topic| &topic.configs) {
        erase_if_secret(body.mask, &config.name, config.value.as_ref());
    }
    Ok(())
}

fn streams_heartbeat(body: &mut Body<'_, '_>) -> Result<(), DecodeError> {
    let request: wire::StreamsGroupHeartbeatRequest = body.decode()?;
    if !body.keep_payloads {
        streams::redact_heartbeat(body.mask, &request);
    }
    Ok(())
}

fn envelope(body: &mut Body<'_, '_>) -> Result<(), DecodeError> {
    let request: wire::EnvelopeRequest = body.decode()?;
    if body.in_envelope {
        // The core rejects nested envelopes, and their depth is the sender's choice.
        body.mask.erase(&request.request_data);
    } else {
        redact_within(body.mask, &request.request_data, body.keep_payloads, true);
    }
    Ok(())
}
