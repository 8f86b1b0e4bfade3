//! The cordoned log directories that the broker reports in its heartbeats (KIP-1066).

use trialog_base::time::Instant;
use trialog_metadata::features::CORDONED_DIRECTORIES_FROM;
use trialog_partition::LocalLogs;
use trialog_wire::ids::Uuid;

use super::Broker;

impl Broker {
    /// Sends a heartbeat at once if the registration does not show the directories that are cordoned now.
    pub fn review_cordons(&mut self, now: Instant, logs: &LocalLogs) {
        if let Some(entry) = self.lifecycle.entry(logs.image)
            && let Some(cordoned) = cordoned_directories(logs)
        {
            let registered = entry.cordoned_log_dirs.as_deref().unwrap_or_default();
            if cordoned.len() != registered.len()
                || cordoned.iter().any(|id| !registered.contains(id))
            {
                self.lifecycle.request_heartbeat(now);
            }
        }
    }
}

/// The ids of the cordoned directories that work; `None` if the metadata version cannot record them.
pub(super) fn cordoned_directories(logs: &LocalLogs) -> Option<Vec<Uuid>> {
    let LocalLogs { store, config, .. } = logs;
    let cordoned = (0..config.data_dirs().len())
        .filter(|dir| config.is_cordoned(*dir) && store.directory_online(*dir))
        .filter_map(|dir| store.directory_id(dir));
    (logs.image.metadata_version() >= CORDONED_DIRECTORIES_FROM).then(|| cordoned.collect())
}
