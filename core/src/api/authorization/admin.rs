//! The permissions of the APIs that administer topics and properties.

use std::collections::BTreeSet;
use std::fmt;

use trialog_base::acl::Operation::{
    self, Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe,
    DescribeConfigs,
};
use trialog_base::acl::{Access, ResourceType};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_controller::Outcome;
use trialog_extension::report::Right;
use trialog_metadata::Resource;
use trialog_wire::create_partitions_response::CreatePartitionsTopicResult;
use trialog_wire::create_topics_response::CreatableTopicResult;
use trialog_wire::delete_topics_response::DeletableTopicResult;
use trialog_wire::describe_configs_response::DescribeConfigsResult;
use trialog_wire::ids::Uuid;
use trialog_wire::{
    DescribeConfigsRequest, ErrorCode, Str, alter_configs_response,
    incremental_alter_configs_response,
};

use super::denied::Order;
use super::{Checked, Cluster, Gate, Permission, Rule};
use crate::api::configs::describe;
use crate::api::delegation_tokens;
use crate::instrumentation::Mutant;

pub const DESCRIBE_CLUSTER: Rule<trialog_wire::DescribeClusterRequest> = Rule(
    "None; on a controller listener, Alter on Cluster",
    |gate, request| match gate.ctx.on_controller_listener {
        true => Cluster(Alter).check(gate, request),
        false => Ok(()),
    },
);

#[allow(clippy::result_large_err, reason = "the error is the response")]
pub const CREATE_DELEGATION_TOKEN: Rule<trialog_wire::CreateDelegationTokenRequest> = Rule(
    "None; for another owner, CreateTokens on User",
    |gate, request| {
        let owner = delegation_tokens::other_owner(request, gate.ctx)
            .filter(|_| delegation_tokens::is_authenticated(gate.ctx, gate.config));
        let Some((kind, name)) = owner else {
            return Ok(());
        };
        let owner = Str::sentence(format!("{kind}:{name}"));
        gate.require(CreateTokens, ResourceType::User, &owner)
            .map_err(|code| delegation_tokens::reject_creation(request, gate.ctx, code))
    },
);

/// The permission of DescribeConfigs. The function looks up a request in the node's table of reports.
pub struct ConfigsOrReport(pub fn(&DescribeConfigsRequest, i32) -> Right);

impl fmt::Display for ConfigsOrReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DescribeConfigs on Topic, Group or Cluster")
    }
}

impl Permission<DescribeConfigsRequest> for ConfigsOrReport {
    fn check(
        &self,
        gate: &mut Gate,
        request: &mut DescribeConfigsRequest,
    ) -> Checked<DescribeConfigsRequest> {
        let operation = match self.0(request, gate.config.node_id()) {
            Right::None => return Ok(()),
            Right::Describe => Describe,
            Right::DescribeConfigs => DescribeConfigs,
        };
        // With an unknown resource type, the handler fails every resource.
        if describe::request_error(request).is_none() {
            gate.remove(&mut request.resources, Order::Last, |gate, resource| {
                let error_code = check_resource(
                    gate,
                    operation,
                    resource.resource_type,
                    &resource.resource_name,
                )
                .err()?;
                Some(DescribeConfigsResult {
                    error_code,
                    error_message: Some(message_of(error_code)),
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name.clone(),
                    ..Default::default()
                })
            });
        }
        Ok(())
    }
}

macro_rules! alter_configs {
    ($name:ident, $request:ident, $response:ident) => {
        pub const $name: Rule<trialog_wire::$request> = Rule(
            "AlterConfigs on Topic, Group or Cluster",
            |gate, request| {
                let is_direct = gate.ctx.on_controller_listener && gate.ctx.envelope.is_none();
                gate.remove(
                    &mut request.resources,
                    Order::AsRequested,
                    |gate, resource| {
                        let checked = match resource.resource_type {
                            Resource::BROKER_LOGGER if is_direct => gate.cluster(ClusterAction),
                            kind => {
                                check_resource(gate, AlterConfigs, kind, &resource.resource_name)
                            }
                        };
                        checked
                            .err()
                            .map(|error_code| $response::AlterConfigsResourceResponse {
                                error_code,
                                error_message: Some(message_of(error_code)),
                                resource_type: resource.resource_type,
                                resource_name: resource.resource_name.clone(),
                                ..Default::default()
                            })
                    },
                );
                Ok(())
            },
        );
    };
}

alter_configs!(ALTER_CONFIGS, AlterConfigsRequest, alter_configs_response);
alter_configs!(
    INCREMENTAL_ALTER_CONFIGS,
    IncrementalAlterConfigsRequest,
    incremental_alter_configs_response
);

/// [`filter_created`] checks whether the response may describe the new topics.
pub const CREATE_TOPICS: Rule<trialog_wire::CreateTopicsRequest> =
    Rule("Create on Topic or on Cluster", |gate, request| {
        if gate.access.allows_on_cluster(Create) {
            return Ok(());
        }
        let repeated = repeated(request.topics.iter().map(|topic| &topic.name));
        gate.remove(&mut request.topics, Order::Last, |gate, topic| {
            if repeated.contains(&topic.name) || topic.name == "__cluster_metadata" {
                return None;
            }
            gate.topic(Create, &topic.name)
                .err()
                .map(|error_code| CreatableTopicResult {
                    name: topic.name.clone(),
                    error_code,
                    error_message: Some("Authorization failed.".into()),
                    ..Default::default()
                })
        });
        Ok(())
    });

pub const CREATE_PARTITIONS: Rule<trialog_wire::CreatePartitionsRequest> =
    Rule("Alter on Topic", |gate, request| {
        let repeated = repeated(request.topics.iter().map(|topic| &topic.name));
        gate.remove(&mut request.topics, Order::First, |gate, topic| {
            if repeated.contains(&topic.name) {
                return None;
            }
            let error_code = gate.topic(Alter, &topic.name).err()?;
            Some(CreatePartitionsTopicResult {
                name: topic.name.clone(),
                error_code,
                ..Default::default()
            })
        });
        Ok(())
    });

pub const DELETE_TOPICS: Rule<trialog_wire::DeleteTopicsRequest> =
    Rule("Delete on Topic or on Cluster", |gate, request| {
        // If deletion is disabled, the controller rejects every topic alike.
        if gate.access.allows_on_cluster(Delete) || !gate.config.delete_topic_enable() {
            return Ok(());
        }
        let denied = |name: Option<&Str>, topic_id, error_code| DeletableTopicResult {
            name: name.cloned(),
            topic_id,
            error_code,
            error_message: Some(message_of(error_code)),
            ..Default::default()
        };
        let named = request
            .topics
            .iter()
            .filter(|topic| topic.topic_id == Uuid::ZERO);
        let repeated_names = repeated(
            named
                .filter_map(|topic| topic.name.as_ref())
                .chain(&request.topic_names),
        );
        let repeated_ids = repeated(
            request
                .topics
                .iter()
                .filter(|topic| topic.name.is_none())
                .map(|topic| &topic.topic_id),
        );
        // Only a client that may describe a name learns that its topic does not exist.
        let by_name = |gate: &mut Gate, name: &Str| {
            if repeated_names.contains(name) {
                return None;
            }
            let checked = gate
                .topic(Describe, name)
                .and_then(|()| match gate.topics.id(name) {
                    Some(_) => gate.topic(Delete, name),
                    None => Ok(()),
                });
            checked
                .err()
                .map(|error| denied(Some(name), Uuid::ZERO, error))
        };
        let by_id = |gate: &mut Gate, id: Uuid| {
            let name = &gate
                .topics
                .by_id(id)
                .filter(|_| !repeated_ids.contains(&id))?
                .name;
            let error = gate.topic(Delete, name).err()?;
            let is_visible = gate.access.allows(Describe, ResourceType::Topic, name);
            Some(denied(is_visible.then_some(name), id, error))
        };
        // Each version has only one of the two lists.
        gate.remove(&mut request.topic_names, Order::Last, by_name);
        gate.remove(&mut request.topics, Order::Last, |gate, topic| {
            match (&topic.name, topic.topic_id) {
                (Some(name), Uuid::ZERO) => by_name(gate, name),
                (None, id) => by_id(gate, id),
                // The controller rejects an entry with both.
                (Some(_), _) => None,
            }
        });
        Ok(())
    });

/// Removes the properties and sizes of the new topics on which the client lacks DescribeConfigs (KIP-525).
pub fn filter_created(
    access: Access,
    version: i16,
    mut outcome: Outcome<trialog_wire::CreateTopicsResponse>,
    mutants: &mut Mutants,
) -> Outcome<trialog_wire::CreateTopicsResponse> {
    for topic in outcome.response.topics.iter_mut().filter(|_| version >= 5) {
        if topic.error_code == ErrorCode::NONE
            && !access.allows(DescribeConfigs, ResourceType::Topic, &topic.name)
        {
            mutate!(mutants, Mutant::DescribeCreatedTopic => continue);
            *topic = CreatableTopicResult {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                error_message: None,
                topic_config_error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                ..Default::default()
            };
        }
    }
    outcome
}

/// The standard message of a denial.
pub(super) fn message_of(error: ErrorCode) -> Str {
    Str::from_static(match error {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => "Topic authorization failed.",
        ErrorCode::GROUP_AUTHORIZATION_FAILED => "Group authorization failed.",
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => {
            "Transactional Id authorization failed."
        }
        _ => "Cluster authorization failed.",
    })
}

/// Requires `operation` on the owner of a set of properties. The handlers reject other kinds.
fn check_resource(
    gate: &mut Gate,
    operation: Operation,
    kind: i8,
    name: &Str,
) -> Result<(), ErrorCode> {
    match kind {
        Resource::TOPIC => gate.topic(operation, name),
        Resource::GROUP => gate.group(operation, name),
        Resource::BROKER | Resource::BROKER_LOGGER | Resource::CLIENT_METRICS => {
            gate.cluster(operation)
        }
        _ => Ok(()),
    }
}

/// The items that occur more than once. They stay in the request, where the controller rejects them without looking them up.
fn repeated<'a, T: Ord + Clone + 'a>(items: impl Iterator<Item = &'a T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    items.filter(|item| !seen.insert(*item)).cloned().collect()
}
