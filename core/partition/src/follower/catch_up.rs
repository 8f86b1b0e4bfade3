//! Finds out when the log that replaces a corrupt one has caught up.
//!
//! The target is the leader's log end, as the leader reports it after the old log is gone. The high watermark would not do: the leader may
//! still remember a higher fetch offset of the old log, and a new leader's high watermark may lag behind the committed records.

use std::collections::BTreeMap;

use trialog_log::LogStore;
use trialog_wire::ids::{LogId, Offset};

/// The progress of the replicas that are being repaired.
#[derive(Clone, Debug, Default)]
pub struct CatchUp {
    /// The log end of the current leader; `None` once the replica has reached it.
    targets: BTreeMap<LogId, Option<Offset>>,
    reached: Vec<LogId>,
}

impl CatchUp {
    /// The logs that have caught up since the last call.
    pub fn take_reached(&mut self) -> Vec<LogId> {
        std::mem::take(&mut self.reached)
    }

    /// Whether the fetcher must request the leader's log end.
    pub(super) fn needs_target(&self, store: &LogStore, log: LogId) -> bool {
        store.is_repairing(log) && !self.targets.contains_key(&log)
    }

    pub(super) fn on_leader_end(&mut self, store: &LogStore, log: LogId, end: Offset) {
        if self.needs_target(store, log) {
            self.targets.insert(log, Some(end));
        }
    }

    /// The replica fetches from `offset`, so it has synced everything below.
    pub(super) fn on_fetch(&mut self, log: LogId, offset: Offset) {
        let target = self.targets.get_mut(&log);
        if target.is_some_and(|target| target.take_if(|end| *end <= offset).is_some()) {
            self.reached.push(log);
        }
    }

    /// The replica has another leader, or none.
    pub(super) fn forget(&mut self, log: LogId) {
        self.targets.remove(&log);
    }
}
