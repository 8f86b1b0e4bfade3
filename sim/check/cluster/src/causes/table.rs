//! The causes of each API's error codes. A rejection is explained if one of its rows holds.

use trialog_wire::wire::ApiKey::{self, *};
use trialog_wire::wire::ErrorCode;

use super::case::{self, Case};
use super::{batches, controller, coordinators, fetches, imports, partitions, quorum};

/// One row of the table.
pub(super) struct Cause {
    apis: &'static [&'static [ApiKey]],
    codes: &'static [ErrorCode],
    pub text: &'static str,
    pub holds: fn(&Case<'_>) -> bool,
}

/// The causes that permit `code` in a response to `api`.
pub(super) fn causes(
    api: ApiKey,
    is_to_controller: bool,
    code: ErrorCode,
) -> impl Iterator<Item = &'static Cause> {
    causes_of_api(api, is_to_controller).filter(move |cause| cause.codes.contains(&code))
}

/// A Fetch on the controller listener belongs to the quorum.
pub(super) fn causes_of_api(
    api: ApiKey,
    is_to_controller: bool,
) -> impl Iterator<Item = &'static Cause> {
    let logs = if REPLICA_APIS.contains(&api) && !is_to_controller {
        PARTITIONS
    } else {
        QUORUM
    };
    let rows = [
        logs,
        CONTROLLER,
        COORDINATORS,
        CLIENTS,
        DELEGATED,
        UNVERIFIED,
    ]
    .into_iter()
    .flatten();
    rows.filter(move |cause| cause.apis.iter().any(|apis| apis.contains(&api)))
}

/// Builds rows of the form `apis, ...; CODE | ... => "text", predicate;`.
macro_rules! rows {
    ($($($apis:expr),+; $($code:ident)|+ => $text:literal, $holds:path;)+) => {
        &[$(Cause { apis: &[$($apis),+], codes: &[$(ErrorCode::$code),+], text: $text, holds: $holds }),+]
    };
}

const REPLICA_APIS: &[ApiKey] = &[
    Produce,
    Fetch,
    ListOffsets,
    OffsetForLeaderEpoch,
    DeleteRecords,
    WriteTxnMarkers,
    DescribeProducers,
];
const READS: &[ApiKey] = &[Fetch, ListOffsets, OffsetForLeaderEpoch];
const WRITES: &[ApiKey] = &[Produce, WriteTxnMarkers];
const RAFT: &[ApiKey] = &[Vote, BeginQuorumEpoch, EndQuorumEpoch, Fetch, FetchSnapshot];
const VOTER_CHANGES: &[ApiKey] = &[AddRaftVoter, RemoveRaftVoter, UpdateRaftVoter];
const FROM_BROKERS: &[ApiKey] = &[
    BrokerHeartbeat,
    AlterPartition,
    AssignReplicasToDirs,
    AllocateProducerIds,
];
const GROUPS: &[ApiKey] = &[
    JoinGroup,
    SyncGroup,
    Heartbeat,
    LeaveGroup,
    ConsumerGroupHeartbeat,
    StreamsGroupHeartbeat,
    OffsetCommit,
    TxnOffsetCommit,
    OffsetFetch,
    OffsetDelete,
    ListGroups,
    DescribeGroups,
    ConsumerGroupDescribe,
    StreamsGroupDescribe,
    DeleteGroups,
];
const TRANSACTIONS: &[ApiKey] = &[
    InitProducerId,
    AddPartitionsToTxn,
    AddOffsetsToTxn,
    EndTxn,
    DescribeTransactions,
    ListTransactions,
];
const SHARE_GROUPS: &[ApiKey] = &[ShareGroupHeartbeat, ShareGroupDescribe];
const SHARE_STATES: &[ApiKey] = &[
    InitializeShareGroupState,
    ReadShareGroupState,
    WriteShareGroupState,
    DeleteShareGroupState,
    ReadShareGroupStateSummary,
];
const SHARE_OFFSETS: &[ApiKey] = &[
    DescribeShareGroupOffsets,
    AlterShareGroupOffsets,
    DeleteShareGroupOffsets,
];
const SHARE_READS: &[ApiKey] = &[ShareFetch, ShareAcknowledge];
const TOPIC_ADMIN: &[ApiKey] = &[
    CreateTopics,
    CreatePartitions,
    DeleteTopics,
    ElectLeaders,
    AlterPartitionReassignments,
];
const TOKENS: &[ApiKey] = &[
    CreateDelegationToken,
    RenewDelegationToken,
    ExpireDelegationToken,
    DescribeDelegationToken,
];
const CONFIG_ADMIN: &[ApiKey] = &[AlterConfigs, IncrementalAlterConfigs, DescribeConfigs];

const PARTITIONS: &[Cause] = rows! {
    REPLICA_APIS; UNKNOWN_TOPIC_OR_PARTITION | UNKNOWN_TOPIC_ID | INCONSISTENT_TOPIC_ID
        => "the metadata lacks the partition", partitions::is_unknown;
    REPLICA_APIS; NOT_LEADER_OR_FOLLOWER
        => "the node does not lead the partition", partitions::is_led_elsewhere;
    REPLICA_APIS; NOT_LEADER_OR_FOLLOWER
        => "the log is being opened, truncated or verified", partitions::is_not_ready;
    &[DescribeProducers]; KAFKA_STORAGE_ERROR => "the log is not open", partitions::is_not_ready;
    REPLICA_APIS; NOT_LEADER_OR_FOLLOWER | KAFKA_STORAGE_ERROR
        => "the replica was removed during the request", partitions::is_removed;
    // Old versions of Fetch have no storage error.
    REPLICA_APIS; KAFKA_STORAGE_ERROR | NOT_LEADER_OR_FOLLOWER
        => "a fault has hit the disk or the log", partitions::is_damaged;
    REPLICA_APIS; KAFKA_STORAGE_ERROR | NOT_LEADER_OR_FOLLOWER
        => "the node closes its logs", case::is_stopping;
    &[Fetch]; KAFKA_STORAGE_ERROR | NOT_LEADER_OR_FOLLOWER
        => "the disk of the log has stalled", partitions::has_stalled;
    WRITES, &[ListOffsets, DeleteRecords]; KAFKA_STORAGE_ERROR
        => "the disk is full", case::is_disk_full;
    WRITES, &[ListOffsets, DeleteRecords]; REQUEST_TIMED_OUT
        => "the timeout has passed", partitions::has_timed_out;
    WRITES; NOT_ENOUGH_REPLICAS | NOT_ENOUGH_REPLICAS_AFTER_APPEND
        => "acks=all finds an ISR below its minimum", partitions::lacks_replicas;
    READS; FENCED_LEADER_EPOCH => "the leader epoch is older", partitions::has_older_epoch;
    READS; UNKNOWN_LEADER_EPOCH => "the leader epoch is newer", partitions::has_newer_epoch;

    &[Produce]; INVALID_REQUIRED_ACKS
        => "acks is not -1, 0, 1 or that of an import", batches::has_invalid_acks;
    &[Produce]; CORRUPT_MESSAGE | INVALID_RECORD | UNSUPPORTED_COMPRESSION_TYPE
        => "the batch is malformed", batches::is_malformed;
    &[Produce]; UNSUPPORTED_COMPRESSION_TYPE => "the version lacks zstd", batches::has_early_zstd;
    &[Produce]; INVALID_RECORD => "a compacted topic gets no key", batches::lacks_key;
    &[Produce]; INVALID_RECORD
        => "the batch exceeds max.decompressed.message.bytes", batches::exceeds_record_bytes;
    &[Produce]; MESSAGE_TOO_LARGE
        => "the batch exceeds max.message.bytes", batches::exceeds_message_bytes;
    &[Produce]; RECORD_LIST_TOO_LARGE
        => "the batch exceeds segment.bytes", batches::exceeds_segment_bytes;
    &[Produce]; INVALID_TIMESTAMP => "a timestamp is out of range", batches::has_invalid_timestamp;
    &[Produce]; TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        => "a transactional batch has no id", batches::lacks_transactional_id;
    &[Produce, DeleteRecords]; INVALID_TOPIC_EXCEPTION
        => "the topic is internal", partitions::is_internal;

    &[Produce]; POLICY_VIOLATION
        => "an ordinary write meets an import", imports::is_write_during_import;
    &[Produce]; POLICY_VIOLATION
        => "the import's topic is not being imported", imports::is_for_ordinary_topic;
    &[Produce]; OFFSET_OUT_OF_RANGE
        => "the import does not start at the log end", imports::misses_log_end;
    &[Produce]; CORRUPT_MESSAGE => "an imported batch is corrupt", imports::is_corrupt;
    &[Produce]; INVALID_RECORD
        => "the imported batches are not consecutive", imports::is_not_consecutive;
    &[Produce]; INVALID_RECORD
        => "an imported producer id is below 2^48", imports::has_local_producer_id;

    &[Fetch]; NOT_LEADER_OR_FOLLOWER | UNKNOWN_LEADER_EPOCH
        => "the follower is no replica", fetches::is_from_no_replica;
    &[Fetch]; NOT_LEADER_OR_FOLLOWER
        => "the follower's broker epoch is older", fetches::is_from_previous_incarnation;
    &[Fetch]; OFFSET_OUT_OF_RANGE => "the log lacks the position", fetches::is_out_of_range;
    &[Fetch]; OFFSET_MOVED_TO_TIERED_STORAGE
        => "a follower is below the local log", fetches::replicates_remote_offset;
    &[Fetch]; FETCH_SESSION_ID_NOT_FOUND | INVALID_FETCH_SESSION_EPOCH
        => "the session is unknown or closed, or the cache was full", fetches::has_no_session;
    &[Fetch]; INVALID_FETCH_SESSION_EPOCH
        => "the session's requests are out of order", fetches::is_out_of_order;
    &[Fetch]; FETCH_SESSION_TOPIC_ID_ERROR
        => "the session names topics differently", fetches::changes_topic_naming;

    &[ListOffsets, DeleteRecords]; OFFSET_NOT_AVAILABLE | LEADER_NOT_AVAILABLE
        => "a new leader lacks the high watermark", partitions::lacks_high_watermark;
    &[ListOffsets]; UNSUPPORTED_VERSION
        => "the version lacks the special timestamp", partitions::has_unknown_timestamp;
    &[ListOffsets]; INVALID_REQUEST => "the partition occurs twice", partitions::is_repeated;
    &[DeleteRecords]; POLICY_VIOLATION
        => "the topic is only compacted, and not being imported", partitions::is_only_compacted;
};

const QUORUM: &[Cause] = rows! {
    RAFT, VOTER_CHANGES, &[BrokerRegistration]; INCONSISTENT_CLUSTER_ID
        => "the cluster id differs", quorum::is_for_other_cluster;
    RAFT, &[UpdateRaftVoter]; FENCED_LEADER_EPOCH
        => "the quorum epoch is older", quorum::has_older_epoch;
    &[Fetch, FetchSnapshot, UpdateRaftVoter]; UNKNOWN_LEADER_EPOCH
        => "the quorum epoch is newer", quorum::has_newer_epoch;
    VOTER_CHANGES, &[Fetch, FetchSnapshot, DescribeQuorum]; NOT_LEADER_OR_FOLLOWER
        => "the node does not lead the quorum", quorum::does_not_lead;
    &[Vote, BeginQuorumEpoch]; BROKER_NOT_AVAILABLE
        => "the node starts, or installs a snapshot", quorum::is_loading;
    RAFT; BROKER_NOT_AVAILABLE | KAFKA_STORAGE_ERROR | SNAPSHOT_NOT_FOUND | POSITION_OUT_OF_RANGE
        => "the node stops, or a fault has hit its disk", quorum::cannot_use_log;
    &[Vote, BeginQuorumEpoch]; INVALID_VOTER_KEY
        => "the request is for another node or disk", quorum::is_for_other_voter;
    &[Vote, BeginQuorumEpoch]; INCONSISTENT_VOTER_SET
        => "the sender is no static voter", quorum::is_from_no_voter;
    &[Fetch]; OFFSET_OUT_OF_RANGE => "the metadata log lacks the offset", quorum::is_out_of_range;
    &[FetchSnapshot]; SNAPSHOT_NOT_FOUND
        => "the snapshot is not the newest on the disk", quorum::is_snapshot_outdated;
};

const CONTROLLER: &[Cause] = rows! {
    FROM_BROKERS, &[BrokerRegistration, ControllerRegistration, Envelope]; NOT_CONTROLLER
        => "the controller is not active", controller::is_inactive;
    FROM_BROKERS; STALE_BROKER_EPOCH
        => "the broker epoch is not the registered one", controller::has_other_broker_epoch;

    &[BrokerRegistration]; NOT_CONTROLLER
        => "another unfenced broker has sent no heartbeat yet", controller::awaits_other_broker;
    &[BrokerRegistration]; DUPLICATE_BROKER_REGISTRATION
        => "another incarnation has a session, and may be alive", controller::is_id_taken;
    &[BrokerRegistration]; INVALID_REGISTRATION
        => "a log directory is another broker's", controller::claims_foreign_directory;
    &[BrokerRegistration]; UNSUPPORTED_VERSION | INVALID_REGISTRATION
        => "the broker lacks a finalized feature level", controller::lacks_feature;

    &[AlterPartition, AssignReplicasToDirs]; UNKNOWN_TOPIC_ID | UNKNOWN_TOPIC_OR_PARTITION
        => "the metadata lacks the partition", partitions::is_unknown;
    &[AlterPartition]; NOT_CONTROLLER
        => "the leader has newer metadata", controller::proposes_in_newer_epoch;
    &[AlterPartition]; FENCED_LEADER_EPOCH
        => "the leader epoch is older", controller::has_older_leader_epoch;
    &[AlterPartition]; INVALID_UPDATE_VERSION
        => "the partition epoch is older", controller::has_older_partition_epoch;
    &[AlterPartition]; INVALID_REQUEST | NEW_LEADER_ELECTED
        => "the sender does not lead", controller::is_from_no_leader;
    &[AlterPartition]; INELIGIBLE_REPLICA
        => "a member is fenced, stopping, restarted or offline", controller::has_ineligible_member;
    &[AssignReplicasToDirs]; NOT_LEADER_OR_FOLLOWER
        => "the sender has no replica", controller::is_from_no_replica;
    &[AssignReplicasToDirs]; INELIGIBLE_REPLICA
        => "the sender is alone in the ISR", controller::is_from_last_isr_member;
    &[AssignReplicasToDirs]; REQUEST_TIMED_OUT
        => "a report on a newer connection has overtaken it", controller::is_late_report;
};

const COORDINATORS: &[Cause] = rows! {
    &[FindCoordinator]; COORDINATOR_NOT_AVAILABLE
        => "the key's partition has no unfenced leader", partitions::has_no_leader;
    GROUPS, TRANSACTIONS, SHARE_GROUPS, SHARE_STATES; NOT_COORDINATOR
        => "the node does not lead the key's partition", partitions::is_led_elsewhere;
    GROUPS, TRANSACTIONS, SHARE_GROUPS, SHARE_STATES; NOT_COORDINATOR
        => "the log is being opened, truncated or verified", partitions::is_not_ready;
    GROUPS, TRANSACTIONS, SHARE_GROUPS, SHARE_STATES; NOT_COORDINATOR
        => "the node closes its logs", case::is_stopping;
    GROUPS, TRANSACTIONS, SHARE_GROUPS, SHARE_STATES; COORDINATOR_LOAD_IN_PROGRESS
        => "the key's partition is loading", coordinators::is_loading;
    GROUPS, TRANSACTIONS, SHARE_GROUPS, SHARE_STATES;
        COORDINATOR_NOT_AVAILABLE | NOT_COORDINATOR | COORDINATOR_LOAD_IN_PROGRESS
        => "the ISR is below its minimum, or the disk is full or faulty", coordinators::cannot_append;
    GROUPS, TRANSACTIONS, SHARE_GROUPS, SHARE_STATES; COORDINATOR_NOT_AVAILABLE
        => "the write timeout has passed", coordinators::has_timed_out;
    &[OffsetFetch, JoinGroup]; NOT_COORDINATOR
        => "the write timeout has passed", coordinators::has_timed_out;
    &[InitProducerId, EndTxn]; COORDINATOR_LOAD_IN_PROGRESS
        => "the wait for a producer id has timed out", coordinators::has_awaited_producer_id;
    &[AddOffsetsToTxn]; COORDINATOR_LOAD_IN_PROGRESS
        => "the wait for the offsets topic has timed out", coordinators::lacks_offsets_topic;
};

/// What a client does before its other requests.
const CLIENTS: &[Cause] = rows! {
    &[Metadata]; UNKNOWN_TOPIC_OR_PARTITION | UNKNOWN_TOPIC_ID | INVALID_TOPIC_EXCEPTION
        => "the metadata lacks the topic", partitions::is_unknown;
    &[Metadata]; LEADER_NOT_AVAILABLE
        => "the partition has no unfenced leader", partitions::has_no_leader;
    &[Metadata]; LEADER_NOT_AVAILABLE
        => "a fault has left this leader without a log", partitions::leads_without_log;
    &[Metadata]; REPLICA_NOT_AVAILABLE => "a replica is fenced", partitions::has_fenced_replica;
    &[SaslHandshake, SaslAuthenticate, ApiVersions];
        SASL_AUTHENTICATION_FAILED | UNSUPPORTED_SASL_MECHANISM | ILLEGAL_SASL_STATE
        => "the login has not succeeded", case::may_fail_login;
    TOKENS; DELEGATION_TOKEN_AUTH_DISABLED | DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
        | DELEGATION_TOKEN_AUTHORIZATION_FAILED | INVALID_PRINCIPAL_TYPE
        => "no node issues delegation tokens", case::always;
};

/// Another checker decides these.
const DELEGATED: &[Cause] = rows! {
    ApiKey::ALL; TOPIC_AUTHORIZATION_FAILED | GROUP_AUTHORIZATION_FAILED
        | CLUSTER_AUTHORIZATION_FAILED | TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        => "`authorization` checks a guest or a starting node", case::may_be_denied;
    ApiKey::ALL; INVALID_REQUEST | UNSUPPORTED_VERSION | SECURITY_DISABLED | RESOURCE_NOT_FOUND
        | BROKER_ID_NOT_REGISTERED | CONTROLLER_ID_NOT_REGISTERED | INVALID_REGULAR_EXPRESSION
        | MISMATCHED_ENDPOINT_TYPE | UNSUPPORTED_ENDPOINT_TYPE
        => "a probe checks the response to its invalid request", case::is_from_probe;
    &[DescribeLogDirs]; KAFKA_STORAGE_ERROR | REQUEST_TIMED_OUT
        => "a fault has hit a disk", case::has_disk_faults;
    &[DescribeTopicPartitions, DescribeQuorum];
        UNKNOWN_TOPIC_OR_PARTITION | KAFKA_STORAGE_ERROR | REQUEST_TIMED_OUT
        => "a probe checks the description", case::is_from_probe;
    GROUPS; UNKNOWN_MEMBER_ID | MEMBER_ID_REQUIRED | ILLEGAL_GENERATION | REBALANCE_IN_PROGRESS
        | FENCED_INSTANCE_ID | UNRELEASED_INSTANCE_ID | FENCED_MEMBER_EPOCH | STALE_MEMBER_EPOCH
        | GROUP_ID_NOT_FOUND | INVALID_GROUP_ID | NON_EMPTY_GROUP | GROUP_MAX_SIZE_REACHED
        | GROUP_SUBSCRIBED_TO_TOPIC | INCONSISTENT_GROUP_PROTOCOL | INVALID_SESSION_TIMEOUT
        | INVALID_REGULAR_EXPRESSION | UNSUPPORTED_ASSIGNOR | STREAMS_INVALID_TOPOLOGY
        | OFFSET_METADATA_TOO_LARGE | UNSTABLE_OFFSET_COMMIT | UNKNOWN_TOPIC_OR_PARTITION
        | UNKNOWN_TOPIC_ID | INVALID_REQUEST | UNSUPPORTED_VERSION | POLICY_VIOLATION
        => "`group-model` predicts it", case::always;
    TRANSACTIONS; INVALID_PRODUCER_ID_MAPPING | PRODUCER_FENCED | INVALID_PRODUCER_EPOCH
        | CONCURRENT_TRANSACTIONS | INVALID_TXN_STATE | TRANSACTION_ABORTABLE
        | TRANSACTIONAL_ID_NOT_FOUND | INVALID_TRANSACTION_TIMEOUT
        => "`transaction-model` explains it", case::always;
    &[Produce]; OUT_OF_ORDER_SEQUENCE_NUMBER | INVALID_PRODUCER_EPOCH
        => "`order` checks an idempotent producer's oldest batch", batches::has_producer_id;
    &[DeleteRecords]; OFFSET_OUT_OF_RANGE
        => "the checker of responses compares it with the high watermark", case::always;
    SHARE_STATES; FENCED_LEADER_EPOCH | FENCED_STATE_EPOCH | INVALID_REQUEST
        => "`share-state` checks it for the state fuzzer", case::always;
    SHARE_READS; INVALID_RECORD_STATE | INVALID_REQUEST => "`share-delivery` checks it", case::always;
    &[AddRaftVoter, RemoveRaftVoter]; DUPLICATE_VOTER | VOTER_NOT_FOUND | UNSUPPORTED_VERSION
        | INVALID_REQUEST => "`voter-set` checks it for the operator", case::always;
};

/// No checker verifies these causes. A predicate is only a precondition.
const UNVERIFIED: &[Cause] = rows! {
    &[Produce]; NOT_ENOUGH_REPLICAS | CONCURRENT_TRANSACTIONS | TRANSACTION_ABORTABLE
        | INVALID_PRODUCER_ID_MAPPING
        => "a transactional batch has failed its verification", batches::is_transactional;
    &[TxnOffsetCommit]; COORDINATOR_NOT_AVAILABLE | COORDINATOR_LOAD_IN_PROGRESS | NOT_COORDINATOR
        | CONCURRENT_TRANSACTIONS | TRANSACTION_ABORTABLE | INVALID_TXN_STATE
        | INVALID_PRODUCER_ID_MAPPING | INVALID_PRODUCER_EPOCH
        => "the commit has failed its verification", case::always;
    &[Produce]; INVALID_TXN_STATE
        => "a producer writes outside its transaction", batches::has_producer_id;
    &[Produce]; POLICY_VIOLATION
        => "a configured limit of producer ids is reached", batches::has_producer_limit;
    &[WriteTxnMarkers]; INVALID_PRODUCER_EPOCH | TRANSACTION_COORDINATOR_FENCED
        => "the marker is stale", case::always;
    TRANSACTIONS; INVALID_REQUEST | POLICY_VIOLATION | UNKNOWN_TOPIC_OR_PARTITION
        | OPERATION_NOT_ATTEMPTED => "the request is invalid, or exceeds a limit", case::always;

    &[Fetch]; REPLICA_NOT_AVAILABLE => "the object store fails a remote read", fetches::is_remote;
    &[ListOffsets]; REQUEST_TIMED_OUT
        => "the object store fails a lookup", partitions::may_search_store;
    &[ListOffsets]; OFFSET_NOT_AVAILABLE
        => "the maximum timestamp is not committed", partitions::seeks_max_timestamp;

    VOTER_CHANGES; REQUEST_TIMED_OUT => "a change is pending, or the voter lags", case::always;
    &[UpdateRaftVoter]; VOTER_NOT_FOUND => "the sender is no voter", case::always;
    &[ControllerRegistration, StreamsGroupTopologyDescriptionUpdate, ApiVersions];
        UNSUPPORTED_VERSION => "the node or the cluster lacks the feature", case::always;

    SHARE_GROUPS, SHARE_OFFSETS; GROUP_ID_NOT_FOUND | INVALID_GROUP_ID | NON_EMPTY_GROUP
        | UNKNOWN_MEMBER_ID | FENCED_MEMBER_EPOCH | GROUP_MAX_SIZE_REACHED | INVALID_REQUEST
        | POLICY_VIOLATION | UNSUPPORTED_VERSION => "the share group forbids it", case::always;
    SHARE_READS, SHARE_OFFSETS, &[DeleteGroups]; COORDINATOR_NOT_AVAILABLE | NOT_COORDINATOR
        | COORDINATOR_LOAD_IN_PROGRESS | FENCED_STATE_EPOCH | POLICY_VIOLATION
        => "the share state is unavailable", case::always;
    SHARE_READS, SHARE_OFFSETS; NOT_LEADER_OR_FOLLOWER | FENCED_LEADER_EPOCH | UNKNOWN_LEADER_EPOCH
        | LEADER_NOT_AVAILABLE | OFFSET_NOT_AVAILABLE | REPLICA_NOT_AVAILABLE | KAFKA_STORAGE_ERROR
        | REQUEST_TIMED_OUT | UNKNOWN_TOPIC_ID | UNKNOWN_TOPIC_OR_PARTITION | UNKNOWN_SERVER_ERROR
        => "the share partition is unavailable", case::always;
    SHARE_READS; SHARE_SESSION_NOT_FOUND | INVALID_SHARE_SESSION_EPOCH | SHARE_SESSION_LIMIT_REACHED
        => "the share session has ended", case::always;
    SHARE_STATES; UNKNOWN_TOPIC_OR_PARTITION => "the metadata lacks the partition", case::always;

    TOPIC_ADMIN, CONFIG_ADMIN; INVALID_REQUEST | INVALID_CONFIG | INVALID_TOPIC_EXCEPTION
        | UNKNOWN_TOPIC_OR_PARTITION | POLICY_VIOLATION | BROKER_ID_NOT_REGISTERED
        | UNSUPPORTED_VERSION => "the admin request is invalid", case::always;
    TOPIC_ADMIN; TOPIC_ALREADY_EXISTS | UNKNOWN_TOPIC_ID | INVALID_PARTITIONS | REQUEST_TIMED_OUT
        | INVALID_REPLICATION_FACTOR | INVALID_REPLICA_ASSIGNMENT | NO_REASSIGNMENT_IN_PROGRESS
        | ELECTION_NOT_NEEDED | PREFERRED_LEADER_NOT_AVAILABLE | ELIGIBLE_LEADERS_NOT_AVAILABLE
        | TOPIC_DELETION_DISABLED | THROTTLING_QUOTA_EXCEEDED
        => "the topic or the brokers do not permit it", case::always;
    &[UpdateFeatures]; INVALID_UPDATE_VERSION => "a node lacks the level", case::always;
    &[AlterReplicaLogDirs]; LOG_DIR_NOT_FOUND | KAFKA_STORAGE_ERROR | REPLICA_NOT_AVAILABLE
        | UNKNOWN_TOPIC_OR_PARTITION | INVALID_REPLICA_ASSIGNMENT | INVALID_TOPIC_EXCEPTION
        | UNSUPPORTED_VERSION => "the replica cannot move", case::always;
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_without_a_row_has_no_cause() {
        assert_eq!(
            causes(Produce, false, ErrorCode::UNKNOWN_SERVER_ERROR).count(),
            0
        );
        assert_eq!(
            causes(BrokerHeartbeat, true, ErrorCode::REQUEST_TIMED_OUT).count(),
            0
        );
    }

    #[test]
    fn the_listener_selects_the_causes_of_a_fetch() {
        let texts = |is_to_controller| {
            let causes = causes(Fetch, is_to_controller, ErrorCode::FENCED_LEADER_EPOCH);
            Vec::from_iter(causes.map(|cause| cause.text))
        };
        assert_eq!(texts(false), ["the leader epoch is older"]);
        assert_eq!(texts(true), ["the quorum epoch is older"]);
    }
}
