//! Checks the cluster id of a quorum request, and logs a mismatch.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_log::LogStore;
use trialog_wire::Str;

/// A node with the wrong id retries many times a second. It is logged once in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// At most so many senders are logged in one interval.
const SENDERS_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct ClusterIdCheck {
    /// By node id, when the next warning is allowed.
    quiet_until: BTreeMap<i32, Instant>,
}

impl ClusterIdCheck {
    /// True if the request must get INCONSISTENT_CLUSTER_ID. A request without a cluster id passes.
    pub(super) fn rejects(
        &mut self,
        store: &LogStore,
        cx: &mut Cx,
        sender: Option<i32>,
        cluster_id: Option<&Str>,
    ) -> bool {
        let local = store.cluster_id();
        let Some(remote) = cluster_id.map(Str::as_str).filter(|id| Some(*id) != local) else {
            return false;
        };
        let (sender, now) = (sender.unwrap_or(-1), cx.now.mono);
        self.quiet_until.retain(|_, until| *until > now);
        if self.quiet_until.len() < SENDERS_MAX && !self.quiet_until.contains_key(&sender) {
            self.quiet_until.insert(sender, now + WARNING_INTERVAL);
            let remote: String = remote.escape_debug().take(100).collect();
            let local = local.unwrap_or_default();
            cx.out.event(Event::Note {
                level: Level::Warn,
                message: format!(
                    "Cluster id mismatch: rejected a request from node {sender}, which has cluster id {remote}; this node has {local}. Check controller.quorum.voters or controller.quorum.bootstrap.servers on both. If one was formatted with the wrong id, empty its log directories and run `trialog format -t ID` on it."
                ),
            });
        }
        true
    }
}
