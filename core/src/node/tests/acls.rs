//! Authorization through wire bytes. Every client here is `User:ANONYMOUS`, and a resource is open until it has an ACL.
//!
//! This file holds the fixtures that the test modules share.

use std::time::Duration;

use bytes::Bytes;
use trialog_base::acl::Operation::{
    self, All, Alter, ClusterAction, Create, Delete, Describe, Read, Write,
};
use trialog_base::acl::{self, ALLOW, DENY, LITERAL, ResourceType};
use trialog_base::config::authorizer::STANDARD;
use trialog_base::event::{ClusterEvent, Event};
use trialog_base::io::{CloseWhy, Input};
use trialog_wire::create_acls_request::AclCreation;
use trialog_wire::ids::{ConnId, ListenerId, Uuid};
use trialog_wire::{ErrorCode as Code, *};

use super::clients::{self, create_topic, fetched, produced, topic_request};
use super::cluster::Cluster;
use super::world::{World, batch};
use crate::node::api_table::{self, served_versions};

const PROPERTIES: [(&str, &str); 3] = [
    ("authorizer.class.name", STANDARD),
    ("allow.everyone.if.no.acl.found", "true"),
    ("offsets.topic.num.partitions", "1"),
];
const TOPIC: Code = Code::TOPIC_AUTHORIZATION_FAILED;

/// A message with default values in the other fields.
macro_rules! m {
    ($($path:ident)::+ { $($field:ident: $value:expr),* $(,)? }) => {
        $($path)::+ { $($field: $value,)* ..Default::default() }
    };
}

// Declared after `m!`, so that the macro is in their scope.
mod administration;
mod denials;
mod groups;
mod peers;
mod topics;

fn rule(
    permission_type: i8,
    operation: Operation,
    kind: ResourceType,
    name: &'static str,
) -> AclCreation {
    m!(AclCreation {
        resource_type: kind as i8,
        resource_name: name.into(),
        resource_pattern_type: LITERAL,
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation: operation as i8,
        permission_type: permission_type,
    })
}

fn on_topic(permission_type: i8, operation: Operation, name: &'static str) -> AclCreation {
    rule(permission_type, operation, ResourceType::Topic, name)
}

fn on_cluster(permission_type: i8, operation: Operation) -> AclCreation {
    rule(
        permission_type,
        operation,
        ResourceType::Cluster,
        acl::CLUSTER_NAME,
    )
}

fn create(world: &mut World, creations: &[AclCreation]) {
    let conn = world.connect();
    let response = world.call(
        conn,
        3,
        &m!(CreateAclsRequest {
            creations: creations.to_vec()
        }),
    );
    assert!(
        response
            .results
            .iter()
            .all(|result| result.error_code == Code::NONE),
        "{response:?}"
    );
}

fn describe_all() -> DescribeAclsRequest {
    m!(DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1
    })
}

fn delete_denials() -> DeleteAclsRequest {
    let filter = m!(delete_acls_request::DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: DENY
    });
    m!(DeleteAclsRequest {
        filters: vec![filter]
    })
}

fn metadata(names: Option<&[&'static str]>) -> MetadataRequest {
    let topic = |name: &&'static str| {
        m!(metadata_request::MetadataRequestTopic {
            name: Some((*name).into())
        })
    };
    m!(MetadataRequest {
        topics: names.map(|names| names.iter().map(topic).collect())
    })
}

fn world_with_topic() -> (World, ConnId, Uuid) {
    let mut world = World::with(&PROPERTIES);
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    (world, conn, topic)
}
