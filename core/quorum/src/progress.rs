//! How far each voter and observer has replicated the leader's log.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::time::{Instant, Now};
use trialog_wire::ids::{Offset, Uuid};

use super::voters::{ReplicaKey, VoterSet};

/// The leader forgets an observer that has not fetched for this long, as in Kafka.
const OBSERVER_TIMEOUT: Duration = Duration::from_secs(300);

/// The progress of one replica in the leader's epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// The replica has synced everything below this offset.
    pub end: Offset,
    /// The time of its last request, or when it became a voter of this leader.
    pub active_at: Instant,
    /// The time of its last fetch, and the leader's log end then.
    pub fetched: Option<(Now, Offset)>,
    /// The last time at which the leader's log held nothing that the replica now lacks.
    pub caught_up_at: Option<Now>,
}

/// The progress of the replicas other than the leader. A voter's entry has the key that the voter set gives it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Replicas(BTreeMap<ReplicaKey, Progress>);

impl Replicas {
    /// Starts to track `voters`. One that has never fetched counts as active from now.
    pub fn track(&mut self, now: Instant, voters: &[ReplicaKey]) {
        for key in voters {
            if key.directory != Uuid::ZERO {
                self.0.remove(&ReplicaKey::new(key.id.0, Uuid::ZERO));
            }
            self.0.entry(*key).or_insert(Progress {
                active_at: now,
                ..Progress::default()
            });
        }
    }

    pub fn get(&self, key: ReplicaKey) -> Progress {
        self.0.get(&key).copied().unwrap_or_default()
    }

    pub fn iter(&self) -> impl Iterator<Item = (ReplicaKey, &Progress)> {
        self.0.iter().map(|(key, progress)| (*key, progress))
    }

    /// The replicas outside `voters` that have fetched recently.
    pub fn observers(&self, now: Instant, voters: &VoterSet) -> Vec<(ReplicaKey, Progress)> {
        let all = self.iter().map(|(key, progress)| (key, *progress));
        all.filter(|(key, progress)| !voters.contains(*key) && !progress.has_expired(now))
            .collect()
    }

    /// Records a fetch from `offset`, while the leader's log ends at `log_end`.
    pub fn on_fetch(
        &mut self,
        now: Now,
        voters: &VoterSet,
        key: ReplicaKey,
        offset: Offset,
        log_end: Offset,
    ) {
        if !self.0.contains_key(&key) {
            // An observer with a new disk replaces its previous entry.
            self.0.retain(|other, progress| {
                voters.contains(*other) || (other.id != key.id && !progress.has_expired(now.mono))
            });
        }
        let progress = self.0.entry(key).or_default();
        // Under constant appends a replica may never reach the current end, only the end as of its previous fetch.
        let reached = progress.fetched.filter(|(_, end)| offset >= *end);
        let reached = (offset >= log_end)
            .then_some(now)
            .or(reached.map(|(at, _)| at));
        *progress = Progress {
            end: offset,
            active_at: now.mono,
            fetched: Some((now, log_end)),
            caught_up_at: reached.or(progress.caught_up_at),
        };
    }

    /// Records a request that shows only that the replica is alive.
    pub fn on_request(&mut self, now: Instant, key: ReplicaKey) {
        if let Some(progress) = self.0.get_mut(&key) {
            progress.active_at = now;
        }
    }
}

impl Progress {
    fn has_expired(&self, now: Instant) -> bool {
        now.since(self.active_at) >= OBSERVER_TIMEOUT
    }
}
