//! Remembers which committed records each replica has discarded, and when.
//!
//! A response can outlive the log that it describes. Kafka's `DelayedProduce.tryComplete` settles
//! each partition once, and the response then waits for the other partitions. For example, a broker
//! commits a record, loses the replica in a reassignment, gets an empty one in the next, and only
//! then acknowledges the record. Its disk no longer shows whether that record was synced.

use std::collections::BTreeMap;

use trialog_metadata::Image;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::node_id;
use trialog_wire::ids::Offset;

use super::ReplicaState;
use crate::Log;

/// The discards of one process, across the incarnations of its replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct Discards {
    /// The offset of its last observed image.
    image_offset: Option<Offset>,
    logs: BTreeMap<Log, History>,
}

#[derive(Clone, Debug, Default)]
struct History {
    /// The end of the records in the present log that the replica reports as committed.
    committed: i64,
    discards: Vec<Discard>,
}

/// A removal or truncation of committed records.
#[derive(Clone, Copy, Debug)]
struct Discard {
    at: u64,
    /// The end of the log afterwards.
    remaining: i64,
    /// The end of the committed records before.
    committed: i64,
}

impl Discards {
    pub fn observe_replica(&mut self, log: Log, state: ReplicaState, now: u64) {
        let history = self.logs.entry(log).or_default();
        history.ends_at(state.written.0, now);
        history.commits(state.high_watermark.min(state.durable).0);
    }

    /// A node removes the replicas that its image no longer assigns to it.
    pub fn observe_image(&mut self, machine: MachineId, image: &Image, now: u64) {
        if self.image_offset.replace(image.offset) == Some(image.offset) {
            return;
        }
        let node = node_id(machine);
        for (log, history) in &mut self.logs {
            let state = image.topics.partition(log.topic, log.index);
            if state.is_some_and(|state| !state.replicas.contains(&node)) {
                history.ends_at(0, now);
            }
        }
    }

    pub fn has_discarded(&self, log: Log, end: i64, since: u64) -> bool {
        let history = self.logs.get(&log);
        history.is_some_and(|history| history.has_discarded(end, since))
    }
}

impl History {
    fn commits(&mut self, end: i64) {
        self.committed = self.committed.max(end);
    }

    fn ends_at(&mut self, remaining: i64, at: u64) {
        if remaining < self.committed {
            let committed = std::mem::replace(&mut self.committed, remaining);
            self.discards.push(Discard {
                at,
                remaining,
                committed,
            });
        }
    }

    fn has_discarded(&self, end: i64, since: u64) -> bool {
        self.discards.iter().any(|discard| {
            since <= discard.at && discard.remaining < end && end <= discard.committed
        })
    }
}

#[cfg(test)]
mod tests {
    use super::History;

    #[test]
    fn a_discard_covers_only_committed_records_and_earlier_requests() {
        let mut history = History::default();
        history.commits(4);
        history.ends_at(0, 20);
        history.commits(2);
        history.ends_at(0, 40);
        assert!(history.has_discarded(4, 20));
        assert!(!history.has_discarded(5, 20));
        assert!(!history.has_discarded(4, 21));
        assert!(history.has_discarded(2, 21));
    }

    #[test]
    fn a_truncation_does_not_cover_the_records_that_remain() {
        let mut history = History::default();
        history.commits(4);
        history.ends_at(4, 20);
        assert!(!history.has_discarded(4, 0));
        history.ends_at(3, 30);
        assert!(history.has_discarded(4, 0));
        assert!(!history.has_discarded(3, 0));
    }
}
