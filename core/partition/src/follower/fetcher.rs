//! One fetcher's session with its leader, and the time of its next fetch. KIP-227.

use std::time::Duration;

use trialog_base::indexed_map::IndexedMap;
use trialog_base::log_set::LogSet;
use trialog_base::time::Instant;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, PartitionIndex, Uuid};

/// How long a fetcher waits for the syncs of its last response. Slower replicas join a later fetch.
const LINGER: Duration = Duration::from_millis(10);

/// The state of one fetcher.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fetcher {
    /// A Fetch is in flight.
    pub in_flight: bool,
    /// The fetch session's id and next epoch; (0, 0) without a session.
    pub session: (i32, i32),
    /// This broker's epoch in the last Fetch.
    pub broker_epoch: i64,
    /// The partitions in the fetch session.
    pub partitions: IndexedMap<LogId, SessionPartition>,
    /// Replicas whose entry in the session is outdated.
    pub changed: LogSet,
    /// Replicas that are being written, synced or truncated.
    pub busy: LogSet,
    /// The next fetch waits for the `busy` replicas until this time.
    linger_until: Instant,
    /// No fetch is sent before this time.
    pub backoff_until: Instant,
}

impl Fetcher {
    /// False if all its replicas are held or back off, so that it has nothing to fetch or to forget.
    pub fn has_partitions(&self) -> bool {
        !self.partitions.is_empty() || !self.changed.is_empty()
    }

    pub fn is_due(&self, now: Instant) -> bool {
        let lingers = !self.busy.is_empty() && self.linger_until > now;
        !self.in_flight && !lingers && self.backoff_until <= now
    }

    /// When the next fetch is due, if there is one to send.
    pub fn next_wakeup(&self) -> Option<Instant> {
        (self.has_partitions() && !self.in_flight).then(|| match self.busy.is_empty() {
            true => self.backoff_until,
            false => self.backoff_until.max(self.linger_until),
        })
    }

    /// The next fetch updates the entry of `log`. The first busy replica delays that fetch.
    pub fn note_change(&mut self, now: Instant, log: LogId, is_busy: bool) {
        self.changed.insert(log);
        if !is_busy {
            self.busy.remove(log);
            return;
        }
        if self.busy.is_empty() {
            self.linger_until = now + LINGER;
        }
        self.busy.insert(log);
    }

    /// The leader has responded within `session_id`, which is 0 if it has no session.
    pub fn advance_session(&mut self, session_id: i32) {
        let next = if self.session.1 == i32::MAX {
            1
        } else {
            self.session.1 + 1
        };
        self.session = match session_id {
            0 => (0, 0),
            id => (id, next),
        };
        if session_id == 0 {
            self.changed.extend(self.partitions.keys().copied());
        }
    }

    /// The next fetch is a full one.
    pub fn lose_session(&mut self) {
        self.session = (0, 0);
        self.changed
            .extend(std::mem::take(&mut self.partitions).keys().copied());
    }
}

/// The fetch position that was last sent to the leader for a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionPartition {
    pub topic_id: Uuid,
    pub index: PartitionIndex,
    pub fetch_offset: Offset,
    pub epoch: LeaderEpoch,
    pub max_bytes: i32,
}
