//! A member of a classic group, and its pending requests.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_machine::Waiter;
use trialog_wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::{JoinGroupRequest, Str};

use crate::RequestContext;

/// An upper estimate of the memory that each protocol of a member uses besides its name and metadata.
const PROTOCOL_BYTES: usize = 64;

/// An assignment protocol that a member supports: `range`, `cooperative-sticky`, ….
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The protocol name.
    pub name: Str,
    /// Opaque metadata for the group leader. For a consumer, this is its subscription.
    pub metadata: Bytes,
}

/// A JoinGroup that waits for its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PendingJoin {
    pub waiter: Waiter,
    pub version: i16,
}

impl PendingJoin {
    pub fn of(request_ctx: &RequestContext) -> PendingJoin {
        PendingJoin {
            waiter: request_ctx.waiter,
            version: request_ctx.version,
        }
    }
}

/// A member of a classic group. Its strings and bytes are copies, so they do not keep a request frame in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// `group.instance.id` of a static member. KIP-345.
    pub instance: Option<Str>,
    /// `client.id`.
    pub client_id: Str,
    /// The client's address.
    pub client_host: Str,
    /// How long a rebalance waits for the member.
    pub rebalance_timeout_ms: i32,
    /// How long the member may go without a heartbeat.
    pub session_timeout_ms: i32,
    /// In the member's order of preference, each name once.
    pub protocols: Vec<Protocol>,
    /// The assignment from the leader; empty if there is none.
    pub assignment: Bytes,
    /// The pending JoinGroup, which waits for the other members to join.
    pub(super) join: Option<PendingJoin>,
    /// The pending SyncGroup, which waits for the leader's assignment.
    pub(super) sync: Option<Waiter>,
    /// The member has not yet had a JoinGroup response, so it cannot send heartbeats.
    pub(super) is_new: bool,
}

impl Member {
    /// The member's metadata for `protocol`; empty if it does not support that protocol.
    #[must_use]
    pub fn metadata(&self, protocol: Option<&Str>) -> Bytes {
        let mut protocols = self.protocols.iter();
        let supported = protocols.find(|supported| Some(&supported.name) == protocol);
        supported.map_or_else(Bytes::new, |supported| supported.metadata.clone())
    }

    /// A member with a pending JoinGroup or SyncGroup need not send heartbeats. A new member is not exempt, because it may have died unnoticed.
    pub(super) fn is_heartbeat_exempt(&self) -> bool {
        !self.is_new && (self.join.is_some() || self.sync.is_some())
    }

    pub(super) fn held_bytes(&self) -> usize {
        let protocols = self.protocols.iter();
        protocols
            .map(|protocol| protocol_bytes(&protocol.name, &protocol.metadata))
            .sum()
    }
}

/// The bytes that a member would hold for the protocols of `request`.
pub(super) fn held_bytes(request: &JoinGroupRequest) -> usize {
    let new = request.protocols.iter();
    new.map(|new| protocol_bytes(&new.name, &new.metadata))
        .sum()
}

fn protocol_bytes(name: &Str, metadata: &Bytes) -> usize {
    PROTOCOL_BYTES + name.len() + metadata.len()
}

/// The protocols of a request without duplicates. The first entry of each name wins.
pub(crate) fn distinct(
    protocols: &[JoinGroupRequestProtocol],
) -> impl Iterator<Item = &JoinGroupRequestProtocol> {
    let mut seen = BTreeSet::new();
    protocols
        .iter()
        .filter(move |protocol| seen.insert(&protocol.name))
}

/// Copies the distinct protocols out of the request frame.
pub(super) fn detached(protocols: &[JoinGroupRequestProtocol]) -> Vec<Protocol> {
    let copies = distinct(protocols).map(|protocol| Protocol {
        name: protocol.name.detached(),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    });
    copies.collect()
}
