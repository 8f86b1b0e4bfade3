//! Names the permission that an authorization error stands for. A broker's own message is empty, or a dump of the request.

use trialog_wire::wire::{ApiKey, ErrorCode};

/// The type of resource that `code` denies, if it is an authorization error.
pub fn resource(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => "cluster",
        ErrorCode::GROUP_AUTHORIZATION_FAILED => "group",
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => "topic",
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => "transactional id",
        _ => return None,
    })
}

/// The permission that a request of `api` needs on `resource`, in the words of `trialog acl`.
pub fn permission(api: ApiKey, resource: &str) -> String {
    use ApiKey::*;
    let operation = match api {
        InitProducerId if resource == "cluster" => {
            return "the operation write on any topic".to_owned();
        }
        Produce if resource == "cluster" => {
            return "the operation cluster-action on the cluster: an import needs ClusterAction"
                .to_owned();
        }
        Produce | InitProducerId => "write",
        Fetch
        | OffsetCommit
        | JoinGroup
        | SyncGroup
        | Heartbeat
        | LeaveGroup
        | DescribeProducers
        | ShareFetch
        | ShareAcknowledge
        | ShareGroupHeartbeat
        | AlterShareGroupOffsets => "read",
        Metadata
        | ListOffsets
        | OffsetFetch
        | FindCoordinator
        | DescribeGroups
        | ConsumerGroupDescribe
        | ListGroups
        | StreamsGroupDescribe
        | DescribeAcls
        | DescribeLogDirs
        | DescribeQuorum
        | DescribeShareGroupOffsets
        | ShareGroupDescribe
        | DescribeTransactions
        | DescribeUserScramCredentials
        | ListPartitionReassignments => "describe",
        CreateTopics => "create",
        DeleteTopics | DeleteGroups | DeleteRecords => "delete",
        DescribeConfigs | DescribeClientQuotas => "describe-configs",
        IncrementalAlterConfigs | AlterClientQuotas => "alter-configs",
        // Only a controller's listener denies DescribeCluster.
        DescribeCluster
        | CreatePartitions
        | CreateAcls
        | DeleteAcls
        | AlterUserScramCredentials
        | AlterPartitionReassignments
        | AlterReplicaLogDirs
        | ElectLeaders
        | WriteTxnMarkers
        | UpdateFeatures
        | AddRaftVoter
        | RemoveRaftVoter
        | UnregisterBroker
        | UnregisterController => "alter",
        _ => return format!("{} requests on the {resource}", api.name()),
    };
    format!("the operation {operation} on the {resource}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_import_names_the_permission_that_is_missing() {
        assert!(permission(ApiKey::Produce, "cluster").contains("ClusterAction"));
        assert_eq!(
            permission(ApiKey::Produce, "topic"),
            "the operation write on the topic"
        );
    }
}
