//! After a power loss, takes only the replicas with relaxed flushing out of their ELRs.
//!
//! A registration has one previous epoch for the entire broker (KIP-966). If one relaxed topic made
//! the broker unclean, a power loss on all nodes would leave no partition with an electable replica.
//!
//! 1. The broker waits until its previous incarnation is fenced.
//! 2. Under that incarnation's epoch, it reports the relaxed replicas as lost (KIP-858). That has the
//!    effect of an unclean registration, for those partitions alone.
//! 3. Once the metadata shows that, it registers as intact, and reports their directories again.
//!
//! The log directories list the relaxed topics until step 3, so a crash repeats the steps. If the
//! controller keeps a lost replica electable, as Apache Kafka's does, or if such a replica has an
//! unfinished repair, the broker registers as unclean.
//!
//! A replica without a log stays electable. The broker has all its synced data, and a log's directory
//! is synced before its first write, so that replica never had a record. Reported as lost, it would
//! look like one whose disk is missing, and the broker would not create its log.

use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_metadata::{Partition, features};
use trialog_partition::LocalLogs;
use trialog_wire::AssignReplicasToDirsRequest;
use trialog_wire::ids::{NodeId, PartitionIndex, Uuid};

use super::directories;
use crate::instrumentation::Mutant;

/// The pause between two requests.
const INTERVAL: Duration = Duration::from_millis(100);
/// The broker gives up after so many requests.
const REQUESTS_MAX: u32 = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Withdrawal {
    /// No replica that may have lost records is electable.
    Complete,
    InProgress,
    Impossible,
}

#[derive(Clone, Debug, Default)]
pub(super) struct RelaxedReplicas {
    unsent: Option<AssignReplicasToDirsRequest>,
    is_in_flight: bool,
    next_at: Instant,
    requests: u32,
}

impl RelaxedReplicas {
    pub fn withdraw(&mut self, cx: &mut Cx, logs: &LocalLogs) -> Withdrawal {
        let now = cx.now.mono;
        let (image, node) = (logs.image, NodeId(logs.config.node_id()));
        let topics = logs.store.topics_with_unsynced_loss();
        let topics = topics.iter().filter_map(|id| image.topics.by_id(*id));
        let mut shared = topics
            .flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|(index, state)| (topic.id, *index, state))
            })
            .filter(|(.., state)| state.replicas.len() > 1 && state.replicas.contains(&node.0))
            .filter(|(topic, index, _)| {
                let has_log = logs.store.find(*topic, PartitionIndex(*index)).is_some();
                mutate!(cx.mutants, Mutant::WithdrawReplicaWithoutLog => let has_log = true);
                has_log
            })
            .peekable();
        let (Some(previous), Some(_)) = (image.brokers.get(&node.0), shared.peek()) else {
            return Withdrawal::Complete;
        };
        let has_elr = image
            .features
            .contains_key(features::ELIGIBLE_LEADER_REPLICAS_VERSION);
        if !has_elr || previous.log_dirs.is_empty() || image.brokers.len() == 1 {
            return Withdrawal::Impossible;
        }
        // Until it is fenced, a leader can still add the previous incarnation to an ISR.
        if !previous.fenced {
            return Withdrawal::InProgress;
        }
        let electable = Vec::from_iter(shared.filter(|(.., state)| is_electable(state, node)));
        let Some((.., first)) = electable.first() else {
            return Withdrawal::Complete;
        };
        if first.directory(node) == Some(Uuid::LOST) || self.requests > REQUESTS_MAX {
            return Withdrawal::Impossible;
        }
        // The power loss may have undone the end of a repair. Once lost, that replica would wait
        // for a leader to catch up with, although it may be the only one that can lead.
        let has_repair = electable.iter().any(|(topic, index, _)| {
            logs.store
                .repair_directory(*topic, PartitionIndex(*index))
                .is_some()
        });
        if has_repair {
            return Withdrawal::Impossible;
        }
        if !self.is_in_flight && self.next_at <= now {
            let lost = electable
                .into_iter()
                .map(|(topic, index, _)| (Uuid::LOST, topic, index));
            self.unsent = directories::request(image, node, lost);
            self.is_in_flight = true;
            self.requests += 1;
        }
        Withdrawal::InProgress
    }

    pub fn take_request(&mut self) -> Option<AssignReplicasToDirsRequest> {
        self.unsent.take()
    }

    /// The end of the pause after a response.
    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        (self.next_at > now).then_some(self.next_at)
    }

    /// Only the metadata shows the result.
    pub fn on_response(&mut self, now: Instant) {
        self.is_in_flight = false;
        self.next_at = now + INTERVAL;
    }
}

fn is_electable(state: &Partition, node: NodeId) -> bool {
    state.isr.contains(&node.0) || state.elr.contains(&node.0)
}
