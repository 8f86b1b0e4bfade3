//! A reference model of ACLs: a list that is scanned for each decision. It shares no code with the node's authorizer.
//!
//! A node needs time to learn a change, so the model decides by the metadata that the deciding node has applied. A response is correct
//! if any state between the request and the response justifies it.

mod acls;
mod listings;
mod response;
mod table;

use std::fmt;

use trialog_base::acl::Operation::{
    self, All, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
    IdempotentWrite, Read, TwoPhaseCommit, Write,
};
use trialog_base::acl::{ALLOW, Acl, Acls, CLUSTER_NAME, LITERAL, ResourceType};
use trialog_metadata::Image;
use trialog_sim_base::users::NODE_USER;
use trialog_wire::wire::{ApiKey, Str};

use crate::message::Value;
use response::{Expected, Verdict};

pub use listings::is_filtered;
pub use table::row;

/// A client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct User {
    /// The principal's name.
    pub name: &'static str,
    /// Its IP address.
    pub address: &'static str,
    /// The hosts of ACLs that match its address, apart from `*`.
    pub hosts: &'static [&'static str],
}

impl User {
    /// Its address with a port.
    pub fn peer(self) -> String {
        match self.address.contains(':') {
            true => format!("[{}]:30002", self.address),
            false => format!("{}:30002", self.address),
        }
    }
}

/// An operation on a resource.
pub type Right = (Operation, ResourceType, &'static str);

/// A condition that the ACLs must satisfy if a request succeeds.
#[derive(Clone, Debug)]
pub enum Condition {
    /// The user has one right of each list.
    Has(User, Vec<Vec<Right>>),
    /// These ACLs exist, with any ids.
    Exists(Vec<Acl>),
    /// None of these ACLs exists.
    Absent(Vec<Acl>),
}

impl Condition {
    /// Whether these ACLs satisfy the condition.
    pub fn holds(&self, acls: &Acls, allow_everyone: bool) -> bool {
        let exists = |expected: &Acl| {
            acls.iter()
                .any(|acl| acls::fields(acl) == acls::fields(expected))
        };
        match self {
            Condition::Has(user, lists) => {
                let rights = Rights {
                    acls,
                    user: *user,
                    allow_everyone,
                };
                let has = |(operation, kind, name): &Right| rights.has(*operation, *kind, name);
                lists.iter().all(|list| list.iter().any(has))
            }
            Condition::Exists(created) => created.iter().all(exists),
            Condition::Absent(deleted) => !deleted.iter().any(exists),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (state, list) = match self {
            Condition::Has(user, lists) => {
                let right = |(operation, kind, name): &Right| {
                    format!("{} on {} {name:?}", operation.name(), kind.name())
                };
                let any_of =
                    |list: &Vec<Right>| Vec::from_iter(list.iter().map(right)).join(" or ");
                let rights = Vec::from_iter(lists.iter().map(any_of)).join(", and ");
                let rights = if lists.is_empty() {
                    "no right"
                } else {
                    &rights
                };
                return write!(f, "{rights} for {} at {}", user.name, user.address);
            }
            Condition::Exists(list) => ("created", list),
            Condition::Absent(list) => ("deleted", list),
        };
        let list = list.iter().map(|acl| acls::describe(&acls::fields(acl)));
        write!(f, "these ACLs {state}: {}", Vec::from_iter(list).join("; "))
    }
}

/// A request, and the state of the node that decides it.
#[derive(Clone, Copy)]
pub struct Case<'a> {
    /// The request's API.
    pub api: ApiKey,
    /// The request's version.
    pub version: i16,
    /// The decoded request.
    pub request: &'a Value,
    /// The client itself is connected to a controller listener.
    pub is_on_controller: bool,
    /// The rights of its sender.
    pub rights: Rights<'a>,
    /// The metadata that the handler sees. The active controller's includes uncommitted records.
    pub image: &'a Image,
    /// `auto.create.topics.enable`.
    pub creates_topics: bool,
    /// `delete.topic.enable`.
    pub deletes_topics: bool,
    /// A super user's response to the same request, if [`is_filtered`].
    pub unfiltered: Option<&'a Value>,
}

impl Case<'_> {
    /// Whether the client lacks the rights for every part of the request, which must then have no effect.
    pub fn is_denied(&self) -> bool {
        let is_denied = |expected: &Expected| matches!(expected.verdict, Verdict::Denied(_));
        let expected = self.expected();
        is_denied(&expected) || (!expected.parts.is_empty() && expected.parts.iter().all(is_denied))
    }

    /// An error completes "the node …".
    pub fn check(&self, response: &Value) -> Result<(), String> {
        self.expected().check(self.request, response, true)?;
        listings::check(self, response)?;
        acls::check(self, response)
    }

    fn expected(&self) -> Expected<'_> {
        row(self.api)
            .expect("every served API has a row")
            .expected(self)
    }
}

/// The rights of one user.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    /// The ACLs in force.
    pub acls: &'a Acls,
    /// The request's sender.
    pub user: User,
    /// `allow.everyone.if.no.acl.found`.
    pub allow_everyone: bool,
}

impl Rights<'_> {
    /// Checks the topics that a group's regular expressions were resolved to at this user's heartbeat. An error completes "the node …".
    pub fn check_subscription(&self, topics: &[Str]) -> Result<(), String> {
        match topics
            .iter()
            .find(|topic| !self.has(Describe, ResourceType::Topic, topic))
        {
            Some(topic) => Err(format!(
                "subscribed a group to \"{topic}\", which the member may not describe"
            )),
            None => Ok(()),
        }
    }

    /// Follows Kafka's `StandardAuthorizerData.authorize`.
    fn has(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        if self.user.name == NODE_USER {
            return true;
        }
        let implying: &[Operation] = match operation {
            Describe => &[Read, Write, Delete, Alter],
            DescribeConfigs => &[AlterConfigs],
            _ => &[],
        };
        let (mut is_allowed, mut has_acl) = (false, false);
        for acl in self
            .acls
            .iter()
            .filter(|acl| acl.resource_type == kind as i8 && covers(acl, name))
        {
            has_acl = true;
            if !self.is_subject_of(acl) {
                continue;
            }
            if acl.permission_type != ALLOW && names(acl, operation) {
                return false;
            }
            let is_implied = implying.iter().any(|other| names(acl, *other));
            is_allowed |= acl.permission_type == ALLOW && (names(acl, operation) || is_implied);
        }
        is_allowed || (self.allow_everyone && !has_acl)
    }

    fn has_on_cluster(&self, operation: Operation) -> bool {
        self.has(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the user has the right on some resource of this type. Follows Kafka's `Authorizer.authorizeByResourceType`.
    fn has_on_any(&self, operation: Operation, kind: ResourceType) -> bool {
        let applies = |acl: &&Acl| {
            acl.resource_type == kind as i8 && self.is_subject_of(acl) && names(acl, operation)
        };
        let (allowing, denying): (Vec<&Acl>, Vec<&Acl>) = self
            .acls
            .iter()
            .filter(applies)
            .partition(|acl| acl.permission_type == ALLOW);
        let is_wildcard = |acl: &Acl| acl.pattern_type == LITERAL && acl.resource_name == "*";
        let overrides = |deny: &Acl, allow: &Acl| match deny.pattern_type {
            _ if is_wildcard(deny) => true,
            _ if is_wildcard(allow) => false,
            LITERAL => allow.pattern_type == LITERAL && allow.resource_name == deny.resource_name,
            _ => covers(deny, &allow.resource_name),
        };
        self.has(operation, kind, "hardcode")
            || allowing
                .iter()
                .any(|allow| !denying.iter().any(|deny| overrides(deny, allow)))
    }

    /// The bits of `authorized_operations` (KIP-430).
    fn operations(&self, kind: ResourceType, name: &str) -> i64 {
        let allowed = operations_of(kind)
            .iter()
            .filter(|operation| self.has(**operation, kind, name));
        allowed.map(|operation| 1 << *operation as i8).sum()
    }

    fn is_subject_of(&self, acl: &Acl) -> bool {
        let user = acl.principal.strip_prefix("User:");
        (user == Some(self.user.name) || user == Some("*"))
            && (acl.host == "*" || self.user.hosts.contains(&acl.host.as_str()))
    }
}

/// The operations that exist for a type of resource, as in Kafka's `AclEntry.supportedOperations`.
pub fn operations_of(kind: ResourceType) -> &'static [Operation] {
    match kind {
        ResourceType::Topic => &[
            Read,
            Write,
            Create,
            Describe,
            Delete,
            Alter,
            DescribeConfigs,
            AlterConfigs,
        ],
        ResourceType::Group => &[Read, Describe, Delete, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => &[
            Create,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
            Alter,
            Describe,
        ],
        ResourceType::TransactionalId => &[Describe, Write, TwoPhaseCommit],
        ResourceType::DelegationToken => &[Describe],
        ResourceType::User => &[Operation::CreateTokens, Operation::DescribeTokens],
    }
}

/// Whether the ACL's pattern matches the name of a resource.
fn covers(acl: &Acl, name: &str) -> bool {
    match acl.pattern_type {
        LITERAL => acl.resource_name == name || acl.resource_name == "*",
        _ => name.starts_with(acl.resource_name.as_str()),
    }
}

fn names(acl: &Acl, operation: Operation) -> bool {
    acl.operation == operation as i8 || acl.operation == All as i8
}
