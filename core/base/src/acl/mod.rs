//! Access control lists, and the decisions of Kafka's `StandardAuthorizer` (KIP-11, KIP-290, KIP-801).
//!
//! This module knows principals, hosts, operations and resources. Which of them a request needs is up to `api/authorization`.

mod access;
mod cache;
mod codes;
mod filter;
mod host;
mod index;
mod name_map;

pub use access::Access;
pub use cache::AclCache;
pub use codes::{ALLOW, ANY, DENY, LITERAL, MATCH, Operation, PREFIXED, ResourceType};
pub use filter::Filter;
pub use host::{client_address, is_valid_range, java_text};
pub use index::Acls;

/// One ACL, in the form of its metadata record.
pub type Acl = trialog_wire::AccessControlEntryRecord;

/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// As a literal resource name, a user name or a host, this matches everything.
const WILDCARD: &str = "*";

#[cfg(test)]
mod tests;
