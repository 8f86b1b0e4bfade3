//! The event of a request that the authorizer denied.

use trialog_wire::{ApiKey, Str};

use crate::acl::{Operation, ResourceType};

/// The first denied operation of a request. The client chose the texts, so they may be long and contain anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// The name of the principal, without `User:`.
    pub user: Str,
    /// The client's IP address.
    pub address: Str,
    /// The request's API.
    pub api: ApiKey,
    /// The operation that the client lacks.
    pub operation: Operation,
    /// The type of the resource.
    pub resource_type: ResourceType,
    /// The name of the resource.
    pub resource: Str,
}
