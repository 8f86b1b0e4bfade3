//! Logs that a voter rejects this node's cluster id.

use trialog_base::io::Cx;
use trialog_wire::ErrorCode;
use trialog_wire::ids::NodeId;

use super::{MetadataLog, Quorum};

impl Quorum {
    /// Takes the top-level error of a response from `voter`. Warns once, and again only after the voter has accepted a request.
    pub(super) fn report_cluster_id<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
        voter: NodeId,
        error: ErrorCode,
    ) {
        if error != ErrorCode::INCONSISTENT_CLUSTER_ID {
            self.foreign_voters.remove(&voter);
        } else if self.foreign_voters.insert(voter) {
            let (host, port) = self.address(voter).unwrap_or_default();
            let local = store.cluster_id().unwrap_or_default();
            let message = format!(
                "Cluster id mismatch: controller {voter} at {host}:{port} has another cluster id than this node's {local} (INCONSISTENT_CLUSTER_ID); its log names both. Check controller.quorum.voters or controller.quorum.bootstrap.servers. If a node was formatted with the wrong id, empty its log directories and run `trialog format -t ID` on it."
            );
            super::note(cx, message);
        }
    }
}
