//! The state that all checkers share: the findings, what clients were guaranteed, and the faults that limit those guarantees.
//!
//! Holds a model of every partition (the record at each offset) and of every record ever sent. The durability contract is: a record that
//! acks=all acknowledged or a consumer has read survives every power loss; a record that acks=1 acknowledged survives a process crash.
//! State that only one checker reads belongs in that checker.

pub mod admin;
mod clocks;
mod compacted;
mod consumers;
mod corruption;
mod deletion;
pub mod exemptions;
mod gaps;
mod history;
mod leaders;
mod log_starts;
pub mod partition;
pub mod producers;
pub mod rollback;
mod tiers;
pub mod topics;
mod violations;

use std::collections::BTreeMap;

use trialog_metadata::Image;
use trialog_sim_base::Findings;
use trialog_sim_base::ids::{GroupNo, TopicPartition, name_of};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::records::RecordId;
use trialog_sim_machine::Machine;

use crate::Names;
use crate::ledger::{Ledger, Obligation, Overdue};
use crate::replicas::{ReplicaChange, ReplicaHistory};
use crate::voters::VoterHistory;

/// Everything that was acknowledged and observed in one run.
///
/// Each part has the rules that need only its own state. The methods here relate several parts.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// The simulated time of the current observation.
    pub now: u64,
    findings: Findings,
    operations: u64,
    exemptions: BTreeMap<exemptions::Exemption, exemptions::Usage>,

    /// The topics, as clients know them.
    pub topics: topics::Topics,
    /// The leaders in the newest metadata.
    pub leaders: leaders::Leaders,
    /// Every voter set of the metadata quorum so far.
    pub voters: VoterHistory,

    /// The record at each offset, and the offsets that are guaranteed.
    pub partitions: partition::Partitions,
    /// By the name of a log that begins with an imported gap: the end of that gap.
    first_offsets: BTreeMap<String, i64>,
    /// How far the replicas have deleted each partition.
    pub log_starts: log_starts::LogStarts,
    /// The committed records of each compacted partition.
    pub compacted: BTreeMap<TopicPartition, compacted::History>,
    /// Every record that was sent.
    pub producers: producers::Producers,
    /// How far the consumers have read.
    pub consumers: consumers::Consumers,
    /// The copies in the object store.
    pub tiers: tiers::Tiers,
    /// The unread records of replicated topics that a leader acknowledged with `acks=1`, by leader epoch and offset.
    pub leader_acks: BTreeMap<(TopicPartition, i32, i64), RecordId>,

    /// How many processes of each machine have ended.
    ended: BTreeMap<MachineId, u64>,
    /// The delays that the environment has injected.
    pub ledger: Ledger,
    /// The brokers' wall clocks.
    pub clocks: clocks::Clocks,
    /// How often each group has expired.
    pub group_expirations: BTreeMap<GroupNo, u64>,
    /// Since when the replication throttle of each leader has had credit to spare.
    pub leader_credit_since: BTreeMap<MachineId, u64>,
    /// Every incarnation of every replica.
    pub(crate) replicas: ReplicaHistory,
    /// The losses that the configuration has permitted.
    pub rollbacks: rollback::Rollbacks,
}

impl Model {
    /// Sets the simulated time of the events that are reported next.
    pub fn at(&mut self, now: u64) {
        self.now = now;
    }

    /// `None` if the debtor still has time.
    #[must_use]
    pub fn overdue(&self, obligation: Obligation) -> Option<Overdue> {
        self.ledger.overdue(obligation, self.now)
    }

    /// The number of successful operations: produced batches, polls that returned records, lookups and admin requests.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.operations
    }

    /// Counts a successful operation of any other kind.
    pub fn acknowledged(&mut self) {
        self.operations += 1;
    }

    /// The names that clients have declared.
    #[must_use]
    pub fn names(&self) -> &Names {
        &self.topics.names
    }

    /// Declares the id of a group.
    pub fn name_group(&mut self, group: GroupNo, name: &str) {
        self.topics.names.add_group(group, name);
    }

    /// A partition as violation messages name it.
    pub fn label(&self, tp: TopicPartition) -> String {
        let suffix = if name_of(tp.topic) == tp.topic {
            ""
        } else {
            " (recreated)"
        };
        self.topics.names.directory(tp) + suffix
    }

    /// Whether the run has several nodes.
    pub fn is_cluster(&self) -> bool {
        self.topics.is_cluster()
    }

    /// How many processes of a node have ended so far.
    #[must_use]
    pub fn ended(&self, node: i32) -> u64 {
        let machine = usize::try_from(node).unwrap_or(0).wrapping_sub(1);
        self.ended.get(&machine).copied().unwrap_or(0)
    }

    /// A group without members and offsets was deleted, as by Kafka's `GroupCoordinatorShard.cleanupGroupMetadata`. The next group
    /// of this name counts its generations from the start.
    pub fn group_expired(&mut self, name: &str) {
        if let Some(group) = self.topics.names.group_number(name) {
            *self.group_expirations.entry(group).or_default() += 1;
            self.exempt(exemptions::Exemption::ExpiredGroup);
        }
    }

    /// Every voter set of the metadata quorum so far.
    pub fn voters(&self) -> &VoterHistory {
        &self.voters
    }

    /// Every incarnation of every replica so far.
    pub fn replicas(&self) -> &ReplicaHistory {
        &self.replicas
    }

    /// Updates the history of the replicas, unless `image` is no newer than an earlier one.
    pub fn observe_assignments(&mut self, image: &Image) {
        self.replicas
            .observe_metadata(image, &self.topics, self.now);
    }

    /// Updates the history of the replicas after a step of a node. Returns those that have changed.
    pub fn observe_replicas<'a>(
        &mut self,
        machine: MachineId,
        machines: &'a [Machine],
    ) -> Vec<ReplicaChange<'a>> {
        self.replicas.observe_node(machine, machines, self.now)
    }

    /// The metadata log of a machine is lost or damaged, so its replicas may lack what they had synced.
    pub fn forget_syncs(&mut self, machine: MachineId) {
        self.replicas.forget_syncs(machine);
    }
}
