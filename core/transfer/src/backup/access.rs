//! The ACLs and quotas of a cluster, and the names of its SCRAM users. It has no secret.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// What decides which clients may use a cluster, and how much.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Access {
    /// Empty without an authorizer.
    pub acls: Vec<Acl>,
    /// The client quotas.
    pub quotas: Vec<Quota>,
    /// The SCRAM users. No request returns their keys, so an operator must create them again.
    pub users: BTreeSet<String>,
}

/// An ACL, with Kafka's codes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Acl {
    pub principal: String,
    pub host: String,
    pub resource_type: i8,
    pub name: String,
    pub pattern: i8,
    pub operation: i8,
    pub permission: i8,
}

/// The quotas of one entity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Quota {
    /// A name for each entity type. `None` is the default of that type.
    pub entity: BTreeMap<String, Option<String>>,
    /// The values as text, because JSON has no infinity.
    pub values: BTreeMap<String, String>,
}
