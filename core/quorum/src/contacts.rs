//! What the latest responses reveal about other nodes. It serves log messages only.

use std::collections::BTreeSet;

use trialog_base::io::Cx;
use trialog_wire::ErrorCode;
use trialog_wire::ids::NodeId;

use super::MetadataLog;

/// The results of the latest requests to other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Contacts {
    /// The nodes whose last request got no response.
    silent: BTreeSet<NodeId>,
    /// The voters that rejected the last vote request as meant for another directory.
    new_disks: BTreeSet<NodeId>,
    /// The voters whose last response was INCONSISTENT_CLUSTER_ID.
    foreign_voters: BTreeSet<NodeId>,
}

impl Contacts {
    pub fn on_reply(&mut self, node: NodeId, has_responded: bool) {
        match has_responded {
            true => self.silent.remove(&node),
            false => self.silent.insert(node),
        };
    }

    pub fn on_vote_response(&mut self, voter: NodeId, error: ErrorCode) {
        match error {
            ErrorCode::INVALID_VOTER_KEY => self.new_disks.insert(voter),
            _ => self.new_disks.remove(&voter),
        };
    }

    /// Takes the top-level error of a response from `voter`. Warns once, and again only after the voter has accepted a request.
    pub fn report_cluster_id<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
        voter: NodeId,
        address: Option<(&str, u16)>,
        error: ErrorCode,
    ) {
        if error != ErrorCode::INCONSISTENT_CLUSTER_ID {
            self.foreign_voters.remove(&voter);
        } else if self.foreign_voters.insert(voter) {
            let (host, port) = address.unwrap_or_default();
            let local = store.cluster_id().unwrap_or_default();
            let message = format!(
                "Cluster id mismatch: controller {voter} at {host}:{port} has another cluster id than this node's {local} (INCONSISTENT_CLUSTER_ID); its log names both. Check controller.quorum.voters or controller.quorum.bootstrap.servers. If a node was formatted with the wrong id, empty its log directories and run `trialog format -t ID` on it."
            );
            super::note(cx, message);
        }
    }

    /// Why `voter` cannot take part in an election, as the predicate of a sentence.
    pub fn problem(&self, voter: NodeId, has_lost_log: bool) -> Option<&'static str> {
        if self.silent.contains(&voter) {
            Some("does not respond")
        } else if self.foreign_voters.contains(&voter) {
            Some("has another cluster id")
        } else if has_lost_log || self.new_disks.contains(&voter) {
            Some("has lost its disk, and cannot vote")
        } else {
            None
        }
    }
}
