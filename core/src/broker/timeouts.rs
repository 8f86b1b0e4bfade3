//! The timeouts that stop a node: for its startup, and for the report of a failed log directory.
//!
//! Neither applies unless it is set. Kafka has a default for the second, but a broker that cannot
//! reach the controller is fenced anyway, and while there is no controller a stop would only take
//! its intact directories offline too.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::{BrokerKey, Config, broker_key};
use trialog_base::io::Wake;
use trialog_base::time::Instant;
use trialog_partition::LocalLogs;
use trialog_wire::ids::Uuid;

use super::Broker;

#[derive(Clone, Debug)]
pub(super) struct Timeouts {
    /// `server.max.startup.time.ms`.
    startup: Option<Duration>,
    startup_deadline: Option<Instant>,
    /// `log.dir.failure.timeout.ms`.
    directory_failure: Option<Duration>,
    /// The deadline of each failed directory that the broker's registration still lists.
    unconfirmed: BTreeMap<Uuid, Instant>,
}

impl Timeouts {
    pub(super) fn new(config: &Config) -> Timeouts {
        let timeout =
            |key: BrokerKey<i64>| Some(Duration::from_millis(config.explicit(key)?.unsigned_abs()));
        Timeouts {
            startup: timeout(broker_key::SERVER_MAX_STARTUP_TIME_MS),
            startup_deadline: None,
            directory_failure: timeout(broker_key::LOG_DIR_FAILURE_TIMEOUT_MS),
            unconfirmed: BTreeMap::new(),
        }
    }
}

impl Broker {
    /// Fails if the startup has taken too long. Its time counts from the first call.
    pub fn check_startup_time(&mut self, now: Instant, is_starting: bool) -> Result<(), String> {
        let Some(timeout) = self.timeouts.startup.filter(|_| is_starting) else {
            self.timeouts.startup_deadline = None;
            return Ok(());
        };
        if now < *self.timeouts.startup_deadline.get_or_insert(now + timeout) {
            return Ok(());
        }
        Err(format!(
            "the node is not ready after {} ms (server.max.startup.time.ms). Check that it reaches the controllers, or allow more time for the recovery of its logs",
            timeout.as_millis()
        ))
    }

    /// Fails if the metadata has not shown the failure of a log directory in time.
    pub fn check_failed_directories(
        &mut self,
        now: Instant,
        logs: &LocalLogs,
    ) -> Result<(), String> {
        let Some(timeout) = self.timeouts.directory_failure else {
            return Ok(());
        };
        let registration = self.lifecycle.entry(logs.image);
        let mut failed = self.incarnation.offline_directories(logs.store);
        failed.retain(|id| registration.is_some_and(|broker| broker.log_dirs.contains(id)));
        let unconfirmed = &mut self.timeouts.unconfirmed;
        unconfirmed.retain(|id, _| failed.contains(id));
        for id in failed {
            if *unconfirmed.entry(id).or_insert(now + timeout) <= now {
                return Err(format!(
                    "the controller has not confirmed the failure of a log directory within {} ms (log.dir.failure.timeout.ms). Repair the directory, and check that this broker reaches the controllers",
                    timeout.as_millis()
                ));
            }
        }
        Ok(())
    }

    /// When one of the two checks above is due.
    pub fn next_fatal_timeout(&self) -> Option<(Instant, Wake)> {
        let directories = self.timeouts.unconfirmed.values().copied();
        Some((
            directories.chain(self.timeouts.startup_deadline).min()?,
            Wake::Broker,
        ))
    }
}
