//! The members of a cluster: registered brokers, and the voters of the metadata quorum (KIP-853).

use trialog_wire::ids::Uuid;
use trialog_wire::wire::add_raft_voter_request::Listener;
use trialog_wire::wire::describe_cluster_response::DescribeClusterBroker;
use trialog_wire::wire::describe_quorum_request::{PartitionData, TopicData};
use trialog_wire::wire::describe_quorum_response::{self, ReplicaState};
use trialog_wire::wire::update_features_request::FeatureUpdateKey;
use trialog_wire::wire::{
    AddRaftVoterRequest, ApiKey, DescribeClusterRequest, DescribeQuorumRequest, ErrorCode,
    MetadataResponse, RemoveRaftVoterRequest, UnregisterBrokerRequest, UnregisterControllerRequest,
    UpdateFeaturesRequest,
};

use super::admin;
use super::cluster::Client;
use super::connection::address;
use super::error::{Error, Result};

/// A node that has not fetched metadata for this long is lagging; a controller-only node counts as down. Nodes fetch
/// twice a second.
pub const SILENT_MS: i64 = 3_000;

const ENDPOINT_TYPE_CONTROLLER: i8 = 2;

/// The metadata quorum, according to its leader.
#[allow(missing_docs)]
pub struct Quorum {
    pub leader: i32,
    pub voters: Vec<ReplicaState>,
    pub observers: Vec<ReplicaState>,
    leader_listeners: Vec<describe_quorum_response::Listener>,
}

impl Quorum {
    /// The voter with this node id.
    pub fn voter(&self, id: i32) -> Option<&ReplicaState> {
        self.voters.iter().find(|voter| voter.replica_id == id)
    }

    /// The voters of `controller.quorum.voters` have no directory ids.
    pub fn is_static(&self) -> bool {
        let mut voters = self.voters.iter();
        voters.all(|voter| voter.replica_directory_id == Uuid::ZERO)
    }
}

/// The registered brokers. Kafka before 4.0 omits the fenced ones. Does not retry.
pub fn registered_brokers(client: &mut Client) -> Result<Vec<DescribeClusterBroker>> {
    let (broker, version) = client.any_broker_version(ApiKey::DescribeCluster)?;
    if version.is_none() {
        return Ok(live_brokers(&client.metadata(Some(&[]), false)?));
    }
    let request = DescribeClusterRequest {
        include_fenced_brokers: version >= Some(2),
        ..Default::default()
    };
    let response = client.call(&broker, &request)?;
    let action = "describe the cluster";
    Error::check(response.error_code, response.error_message.as_ref(), action)?;
    Ok(response.brokers)
}

/// The brokers of `metadata`, for a cluster that does not serve DescribeCluster.
pub fn live_brokers(metadata: &MetadataResponse) -> Vec<DescribeClusterBroker> {
    let brokers = metadata.brokers.iter().map(|broker| DescribeClusterBroker {
        broker_id: broker.node_id,
        host: broker.host.clone(),
        port: broker.port,
        rack: broker.rack.clone(),
        ..Default::default()
    });
    brokers.collect()
}

/// Describes the quorum. Does not retry.
pub fn quorum(client: &mut Client) -> Result<Quorum> {
    let mut response = client.call_any(&DescribeQuorumRequest {
        topics: vec![TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![PartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    })?;
    let action = "describe the metadata quorum";
    Error::check(response.error_code, response.error_message.as_ref(), action)?;
    let topic = response.topics.pop();
    let log = topic.and_then(|mut topic| topic.partitions.pop());
    let log = log.ok_or_else(|| Error::omitted("the metadata log"))?;
    Error::check(log.error_code, log.error_message.as_ref(), action)?;
    let mut nodes = response.nodes.into_iter();
    let leader = nodes.find(|node| node.node_id == log.leader_id);
    Ok(Quorum {
        leader: log.leader_id,
        voters: log.current_voters,
        observers: log.observers,
        leader_listeners: leader.map(|node| node.listeners).unwrap_or_default(),
    })
}

/// The endpoints that controller `id` has registered, if any. Only controller listeners report them. Does not retry.
pub fn controller_endpoints(
    client: &mut Client,
    quorum: &Quorum,
    id: i32,
) -> Result<Vec<Listener>> {
    let request = DescribeClusterRequest {
        endpoint_type: ENDPOINT_TYPE_CONTROLLER,
        ..Default::default()
    };
    let mut endpoints = Vec::new();
    for listener in &quorum.leader_listeners {
        let response = client.call(&address(&listener.host, listener.port), &request)?;
        let action = "list the controllers";
        Error::check(response.error_code, response.error_message.as_ref(), action)?;
        let mut controllers = response.brokers.into_iter();
        if let Some(controller) = controllers.find(|node| node.broker_id == id)
            && let Ok(port) = u16::try_from(controller.port)
        {
            endpoints.push(Listener {
                name: listener.name.clone(),
                host: controller.host,
                port,
                ..Default::default()
            });
        }
    }
    Ok(endpoints)
}

/// Makes an observer a voter. Retries, also while the observer catches up.
pub fn add_voter(client: &mut Client, node: &ReplicaState, listeners: Vec<Listener>) -> Result<()> {
    let request = AddRaftVoterRequest {
        cluster_id: None,
        timeout_ms: client.broker_timeout_ms(),
        voter_id: node.replica_id,
        voter_directory_id: node.replica_directory_id,
        listeners,
        ..Default::default()
    };
    let action = format!("add controller {}", node.replica_id);
    admin::change(client, &action, ErrorCode::DUPLICATE_VOTER, |client| {
        let response = client.call_any(&request)?;
        Ok(Some((response.error_code, response.error_message)))
    })
}

/// Makes a voter an observer. Retries.
pub fn remove_voter(client: &mut Client, voter: &ReplicaState) -> Result<()> {
    let request = RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: voter.replica_id,
        voter_directory_id: voter.replica_directory_id,
        ..Default::default()
    };
    let action = format!("remove controller {}", voter.replica_id);
    admin::change(client, &action, ErrorCode::VOTER_NOT_FOUND, |client| {
        let response = client.call_any(&request)?;
        Ok(Some((response.error_code, response.error_message)))
    })
}

/// Raises `kraft.version` to 1, which moves the set of voters into the metadata log. Retries.
pub fn upgrade_quorum(client: &mut Client) -> Result<()> {
    let request = UpdateFeaturesRequest {
        timeout_ms: client.broker_timeout_ms(),
        feature_updates: vec![FeatureUpdateKey {
            feature: "kraft.version".into(),
            max_version_level: 1,
            ..Default::default()
        }],
        ..Default::default()
    };
    client.retry(|client| {
        let response = client.call_any(&request)?;
        let (code, message) = (response.error_code, response.error_message);
        Error::check(code, message.as_ref(), "upgrade the quorum").map_err(|mut error| {
            // A new leader rejects the upgrade until every voter has reported its directory id.
            error.is_retriable |= code == ErrorCode::INVALID_UPDATE_VERSION;
            error
        })
    })
}

/// Removes the registration of a broker. Returns false if there is none. Retries.
pub fn unregister_broker(client: &mut Client, broker_id: i32) -> Result<bool> {
    let request = UnregisterBrokerRequest {
        broker_id,
        ..Default::default()
    };
    let action = format!("unregister broker {broker_id}");
    let absent = ErrorCode::BROKER_ID_NOT_REGISTERED;
    let result = admin::change(client, &action, absent, |client| {
        let response = client.call_any(&request)?;
        Ok(Some((response.error_code, response.error_message)))
    });
    was_registered(result, absent)
}

/// Removes the registration of a controller. Returns false if there is none, or if the cluster lacks the API. Retries.
pub fn unregister_controller(client: &mut Client, controller_id: i32) -> Result<bool> {
    let request = UnregisterControllerRequest {
        controller_id,
        ..Default::default()
    };
    let action = format!("unregister controller {controller_id}");
    let absent = ErrorCode::CONTROLLER_ID_NOT_REGISTERED;
    let (_, version) =
        client.retry(|client| client.any_broker_version(ApiKey::UnregisterController))?;
    if version.is_none() {
        return Ok(false);
    }
    let result = admin::change(client, &action, absent, |client| {
        let response = client.call_any(&request)?;
        Ok(Some((response.error_code, response.error_message)))
    });
    match result {
        // The cluster's metadata.version has no record for it.
        Err(error) if error.code == ErrorCode::UNSUPPORTED_VERSION => Ok(false),
        result => was_registered(result, absent),
    }
}

fn was_registered(result: Result<()>, absent: ErrorCode) -> Result<bool> {
    match result {
        Err(error) if error.code == absent => Ok(false),
        result => result.map(|()| true),
    }
}
