//! The fields of Kafka's internal records, as [`Value`]s.
//!
//! The lists are exhaustive patterns. A new field in a schema does not compile until it is listed here, so check then whether
//! [`decode`](super::decode) must hide it.

use trialog_wire::wire;

use super::value::{ToValue, Value};

/// A record of one of several types.
pub trait Family {
    /// The name of the record's type, and its fields.
    fn describe(&self) -> (&'static str, Value);
}

macro_rules! structs {
    ($($($path:ident)::+ { $($field:ident)* })*) => {$(
        impl ToValue for wire::$($path)::+ {
            fn to_value(&self) -> Value {
                let wire::$($path)::+ { $($field),* } = self;
                let mut fields = vec![$((stringify!($field), $field.to_value())),*];
                fields.retain(|(name, value)| *name != "unknown_tagged" || *value != Value::List(Vec::new()));
                Value::Object(fields)
            }
        }
    )*};
}

macro_rules! structs_with_tags {
    ($($($path:ident)::+ { $($field:ident)* })*) => {
        structs! { $($($path)::+ { $($field)* unknown_tagged })* }
    };
}

macro_rules! families {
    ($($family:ident { $($variant:ident)* })*) => {$(
        impl Family for wire::$family {
            fn describe(&self) -> (&'static str, Value) {
                match self {
                    $(wire::$family::$variant(record) => (stringify!($variant), record.to_value()),)*
                }
            }
        }
    )*};
}

families! {
    MetadataRecord {
        RegisterBroker UnregisterBroker Topic Partition Config PartitionChange FenceBroker UnfenceBroker RemoveTopic DelegationToken
        UserScramCredential FeatureLevel ClientQuota ProducerIds BrokerRegistrationChange AccessControlEntry RemoveAccessControlEntry NoOp
        ZkMigrationState RemoveUserScramCredential BeginTransaction EndTransaction AbortTransaction RemoveDelegationToken RegisterController
        ClearElr UnregisterController
    }
    GroupRecordKey {
        LegacyOffsetCommit OffsetCommit GroupMetadata ConsumerGroupMetadata ConsumerGroupPartitionMetadata ConsumerGroupMemberMetadata
        ConsumerGroupTargetAssignmentMetadata ConsumerGroupTargetAssignmentMember ConsumerGroupCurrentMemberAssignment
        ShareGroupMemberMetadata ShareGroupMetadata ShareGroupTargetAssignmentMetadata ShareGroupTargetAssignmentMember
        ShareGroupCurrentMemberAssignment ShareGroupStatePartitionMetadata ConsumerGroupRegularExpression StreamsGroupMetadata
        StreamsGroupMemberMetadata StreamsGroupTargetAssignmentMetadata StreamsGroupTargetAssignmentMember
        StreamsGroupCurrentMemberAssignment StreamsGroupTopology
    }
    GroupRecordValue {
        LegacyOffsetCommit OffsetCommit GroupMetadata ConsumerGroupMetadata ConsumerGroupPartitionMetadata ConsumerGroupMemberMetadata
        ConsumerGroupTargetAssignmentMetadata ConsumerGroupTargetAssignmentMember ConsumerGroupCurrentMemberAssignment
        ShareGroupMemberMetadata ShareGroupMetadata ShareGroupTargetAssignmentMetadata ShareGroupTargetAssignmentMember
        ShareGroupCurrentMemberAssignment ShareGroupStatePartitionMetadata ConsumerGroupRegularExpression StreamsGroupMetadata
        StreamsGroupMemberMetadata StreamsGroupTargetAssignmentMetadata StreamsGroupTargetAssignmentMember
        StreamsGroupCurrentMemberAssignment StreamsGroupTopology
    }
    TransactionRecordKey { TransactionLog }
    TransactionRecordValue { TransactionLog }
    ShareRecordKey { ShareSnapshot ShareUpdate }
    ShareRecordValue { ShareSnapshot ShareUpdate }
}

structs! {
    LegacyOffsetCommitKey { group topic partition }
    LegacyOffsetCommitValue { offset metadata commit_timestamp }
    OffsetCommitKey { group topic partition }
    GroupMetadataKey { group }
    ConsumerGroupMetadataKey { group_id }
    ConsumerGroupPartitionMetadataKey { group_id }
    ConsumerGroupMemberMetadataKey { group_id member_id }
    ConsumerGroupTargetAssignmentMetadataKey { group_id }
    ConsumerGroupTargetAssignmentMemberKey { group_id member_id }
    ConsumerGroupCurrentMemberAssignmentKey { group_id member_id }
    ShareGroupMemberMetadataKey { group_id member_id }
    ShareGroupMetadataKey { group_id }
    ShareGroupTargetAssignmentMetadataKey { group_id }
    ShareGroupTargetAssignmentMemberKey { group_id member_id }
    ShareGroupCurrentMemberAssignmentKey { group_id member_id }
    ShareGroupStatePartitionMetadataKey { group_id }
    ConsumerGroupRegularExpressionKey { group_id regular_expression }
    StreamsGroupMetadataKey { group_id }
    StreamsGroupMemberMetadataKey { group_id member_id }
    StreamsGroupTargetAssignmentMetadataKey { group_id }
    StreamsGroupTargetAssignmentMemberKey { group_id member_id }
    StreamsGroupCurrentMemberAssignmentKey { group_id member_id }
    StreamsGroupTopologyKey { group_id }
    TransactionLogKey { transactional_id }
    ShareSnapshotKey { group_id topic_id partition }
    ShareUpdateKey { group_id topic_id partition }
    ConsumerProtocolAssignment { assigned_partitions user_data }
    consumer_protocol_assignment::TopicPartition { topic partitions }
    ConsumerProtocolSubscription { topics user_data owned_partitions generation_id rack_id }
    consumer_protocol_subscription::TopicPartition { topic partitions }
}

structs_with_tags! {
    RegisterBrokerRecord {
        broker_id is_migrating_zk_broker incarnation_id broker_epoch end_points features rack fenced in_controlled_shutdown log_dirs
        cordoned_log_dirs
    }
    register_broker_record::BrokerEndpoint { name host port security_protocol }
    register_broker_record::BrokerFeature { name min_supported_version max_supported_version }
    UnregisterBrokerRecord { broker_id broker_epoch }
    TopicRecord { name topic_id }
    PartitionRecord {
        partition_id topic_id replicas isr removing_replicas adding_replicas leader leader_recovery_state leader_epoch partition_epoch
        directories eligible_leader_replicas last_known_elr
    }
    ConfigRecord { resource_type resource_name name value }
    PartitionChangeRecord {
        partition_id topic_id isr leader replicas removing_replicas adding_replicas leader_recovery_state directories
        eligible_leader_replicas last_known_elr
    }
    FenceBrokerRecord { id epoch }
    UnfenceBrokerRecord { id epoch }
    RemoveTopicRecord { topic_id }
    DelegationTokenRecord { owner requester renewers issue_timestamp max_timestamp expiration_timestamp token_id }
    UserScramCredentialRecord { name mechanism salt stored_key server_key iterations }
    FeatureLevelRecord { name feature_level }
    ClientQuotaRecord { entity key value remove }
    client_quota_record::EntityData { entity_type entity_name }
    ProducerIdsRecord { broker_id broker_epoch next_producer_id }
    BrokerRegistrationChangeRecord { broker_id broker_epoch fenced in_controlled_shutdown log_dirs cordoned_log_dirs }
    AccessControlEntryRecord { id resource_type resource_name pattern_type principal host operation permission_type }
    RemoveAccessControlEntryRecord { id }
    NoOpRecord {}
    ZkMigrationStateRecord { zk_migration_state }
    RemoveUserScramCredentialRecord { name mechanism }
    BeginTransactionRecord { name }
    EndTransactionRecord {}
    AbortTransactionRecord { reason }
    RemoveDelegationTokenRecord { token_id }
    RegisterControllerRecord { controller_id incarnation_id zk_migration_ready end_points features }
    register_controller_record::ControllerEndpoint { name host port security_protocol }
    register_controller_record::ControllerFeature { name min_supported_version max_supported_version }
    ClearElrRecord { topic_name }
    UnregisterControllerRecord { controller_id }
    OffsetCommitValue { offset leader_epoch metadata commit_timestamp expire_timestamp topic_id }
    GroupMetadataValue { protocol_type generation protocol leader current_state_timestamp members }
    group_metadata_value::MemberMetadata {
        member_id group_instance_id client_id client_host rebalance_timeout session_timeout subscription assignment
    }
    ConsumerGroupMetadataValue { epoch metadata_hash }
    ConsumerGroupPartitionMetadataValue { topics }
    consumer_group_partition_metadata_value::TopicMetadata { topic_id topic_name num_partitions partition_metadata }
    consumer_group_partition_metadata_value::PartitionMetadata { partition racks }
    ConsumerGroupMemberMetadataValue {
        instance_id rack_id client_id client_host subscribed_topic_names subscribed_topic_regex rebalance_timeout_ms server_assignor
        classic_member_metadata
    }
    consumer_group_member_metadata_value::ClassicMemberMetadata { session_timeout_ms supported_protocols }
    consumer_group_member_metadata_value::ClassicProtocol { name metadata }
    ConsumerGroupTargetAssignmentMetadataValue { assignment_epoch assignment_timestamp }
    ConsumerGroupTargetAssignmentMemberValue { topic_partitions }
    consumer_group_target_assignment_member_value::TopicPartition { topic_id partitions }
    ConsumerGroupCurrentMemberAssignmentValue { member_epoch previous_member_epoch state assigned_partitions partitions_pending_revocation }
    consumer_group_current_member_assignment_value::TopicPartitions { topic_id partitions assignment_epochs }
    ShareGroupMemberMetadataValue { rack_id client_id client_host subscribed_topic_names }
    ShareGroupMetadataValue { epoch metadata_hash }
    ShareGroupTargetAssignmentMetadataValue { assignment_epoch assignment_timestamp }
    ShareGroupTargetAssignmentMemberValue { topic_partitions }
    share_group_target_assignment_member_value::TopicPartition { topic_id partitions }
    ShareGroupCurrentMemberAssignmentValue { member_epoch previous_member_epoch state assigned_partitions }
    share_group_current_member_assignment_value::TopicPartitions { topic_id partitions }
    ShareGroupStatePartitionMetadataValue { initializing_topics initialized_topics deleting_topics }
    share_group_state_partition_metadata_value::TopicPartitionsInfo { topic_id topic_name partitions }
    share_group_state_partition_metadata_value::TopicInfo { topic_id topic_name }
    ConsumerGroupRegularExpressionValue { topics version timestamp }
    StreamsGroupMetadataValue {
        epoch metadata_hash validated_topology_epoch last_assignment_configs stored_description_topology_epoch
        failed_description_topology_epoch
    }
    streams_group_metadata_value::LastAssignmentConfig { key value }
    StreamsGroupMemberMetadataValue {
        instance_id rack_id client_id client_host rebalance_timeout_ms topology_epoch process_id user_endpoint client_tags
    }
    streams_group_member_metadata_value::Endpoint { host port }
    streams_group_member_metadata_value::KeyValue { key value }
    StreamsGroupTargetAssignmentMetadataValue { assignment_epoch assignment_timestamp }
    StreamsGroupTargetAssignmentMemberValue { active_tasks standby_tasks warmup_tasks }
    streams_group_target_assignment_member_value::TaskIds { subtopology_id partitions }
    StreamsGroupCurrentMemberAssignmentValue {
        member_epoch previous_member_epoch state active_tasks standby_tasks warmup_tasks active_tasks_pending_revocation
        standby_tasks_pending_revocation warmup_tasks_pending_revocation
    }
    streams_group_current_member_assignment_value::TaskIds { subtopology_id partitions assignment_epochs }
    StreamsGroupTopologyValue { epoch subtopologies }
    streams_group_topology_value::Subtopology {
        subtopology_id source_topics source_topic_regex state_changelog_topics repartition_sink_topics repartition_source_topics
        copartition_groups
    }
    streams_group_topology_value::CopartitionGroup { source_topics source_topic_regex repartition_source_topics }
    streams_group_topology_value::TopicConfig { key value }
    streams_group_topology_value::TopicInfo { name partitions replication_factor topic_configs }
    TransactionLogValue {
        producer_id previous_producer_id next_producer_id producer_epoch next_producer_epoch transaction_timeout_ms transaction_status
        transaction_partitions transaction_last_update_timestamp_ms transaction_start_timestamp_ms client_transaction_version
    }
    transaction_log_value::PartitionsSchema { topic partition_ids }
    ShareSnapshotValue {
        snapshot_epoch state_epoch leader_epoch start_offset delivery_complete_count create_timestamp write_timestamp state_batches
    }
    share_snapshot_value::StateBatch { first_offset last_offset delivery_state delivery_count }
    ShareUpdateValue { snapshot_epoch leader_epoch start_offset delivery_complete_count state_batches }
    share_update_value::StateBatch { first_offset last_offset delivery_state delivery_count }
    KRaftVersionRecord { version kraft_version }
    LeaderChangeMessage { version leader_id voters granting_voters }
    leader_change_message::Voter { voter_id voter_directory_id }
    SnapshotFooterRecord { version }
    SnapshotHeaderRecord { version last_contained_log_timestamp }
    VotersRecord { version voters }
    voters_record::Voter { voter_id voter_directory_id endpoints kraft_version_feature }
    voters_record::Endpoint { name host port }
    voters_record::KRaftVersionFeature { min_supported_version max_supported_version }
}
