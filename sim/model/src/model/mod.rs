//! The state that all checkers share: the first violation, what clients were guaranteed, and the faults that limit those guarantees.
//!
//! Holds a model of every partition (the record at each offset) and of every record ever sent. The durability contract is: a record that
//! acks=all acknowledged or a consumer has read survives every power loss; a record that acks=1 acknowledged survives a process crash.
//! State that only one checker reads belongs in that checker.

pub mod admin;
mod compacted;
mod corruption;
mod deletion;
pub mod history;
mod leaders;
pub mod partition;
pub mod rollback;
mod tiers;
pub mod topics;
mod violations;

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::ids::Offset;
use trialog_sim_base::Violation;
use trialog_sim_base::ids::{GroupNo, TopicNo, TopicPartition, name_of};
use trialog_sim_base::machine::Machine;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::records::RecordId;

use crate::Names;
use crate::voters::{Change, VoterHistory};
use partition::PartitionModel;

/// Everything that was acknowledged and observed in one run.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// The simulated time of the current observation.
    pub now: u64,
    violation: Option<Violation>,
    operations: u64,
    names: Names,

    // Topics and their metadata.
    topics: BTreeMap<TopicNo, topics::TopicModel>,
    /// The topic properties that the brokers' configuration sets for all topics.
    topic_defaults: BTreeMap<String, String>,
    /// All topics, according to the admin requests and responses on the wire.
    pub admin: admin::Topics,
    leaders: leaders::Leaders,
    /// The machine of each single-replica partition, by [`name_of`] its topic, and the offset of the image that this is from.
    hosts: BTreeMap<(TopicNo, i32), MachineId>,
    hosts_offset: Option<Offset>,
    /// How far the metadata has propagated in a cluster; `None` in a single-node run.
    spread: Option<topics::Propagation>,
    pub voters: VoterHistory,

    // Records.
    pub partitions: BTreeMap<TopicPartition, PartitionModel>,
    pub compacted: BTreeMap<TopicPartition, compacted::History>,
    pub producers: Vec<history::ProducerModel>,
    producer_ids: BTreeSet<i64>,
    pub tiers: tiers::Tiers,
    /// The unread records of replicated topics that a leader acknowledged with `acks=1`, by leader epoch and offset.
    pub leader_acks: BTreeMap<(TopicPartition, i32, i64), RecordId>,
    /// The leaders' log end offsets at the start of the final read; empty until then.
    pub final_ends: BTreeMap<TopicPartition, i64>,

    // Events that limit the guarantees.
    /// How many processes of each machine have ended.
    ended: BTreeMap<MachineId, u64>,
    /// The times at which a broker's wall clock jumped. After a jump, anything with an expiry may expire at once.
    pub clock_set: Vec<u64>,
    /// The greatest wall-clock time that any broker has had, in milliseconds. Retention may have used it.
    pub broker_wall_ms: i64,
    /// No node checks retention before this time.
    first_retention_check: u64,
    /// How often each group has expired.
    pub group_expirations: BTreeMap<GroupNo, u64>,
    /// Since when the replication throttle of each leader has had credit to spare.
    pub leader_credit_since: BTreeMap<MachineId, u64>,
    /// The machines on which a partition has a corrupt record or auxiliary file. Their records may be unavailable, but never wrong.
    corrupt: BTreeMap<TopicPartition, BTreeSet<MachineId>>,
    /// The logs, by name, that the table of damage has hit and that have not caught up since.
    damaged: BTreeSet<(MachineId, String)>,
    /// Replicas whose corrupt files are set aside, and whose new log no fault has touched.
    replaced: BTreeSet<(MachineId, TopicPartition)>,
    /// Partitions with a corrupt time index: a lookup by timestamp may skip a segment.
    corrupt_time_indexes: BTreeSet<TopicPartition>,
    rollbacks: rollback::Rollbacks,
}

impl Model {
    /// Sets the simulated time of the events that are reported next.
    pub fn at(&mut self, now: u64) {
        self.now = now;
    }

    /// Records a reading of a broker's wall clock, in milliseconds.
    pub fn broker_wall(&mut self, ms: i64) {
        self.broker_wall_ms = self.broker_wall_ms.max(ms);
    }

    /// A broker's wall clock jumps.
    pub fn note_clock_jump(&mut self) {
        self.clock_set.push(self.now);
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
        &self.names
    }

    /// Declares the name of a topic, and of every later topic that reuses the name.
    pub fn name_topic(&mut self, topic: TopicNo, name: &str) {
        self.names.add_topic(topic, name);
    }

    /// Declares the id of a group.
    pub fn name_group(&mut self, group: GroupNo, name: &str) {
        self.names.add_group(group, name);
    }

    /// A partition as violation messages name it.
    pub fn label(&self, tp: TopicPartition) -> String {
        let suffix = if name_of(tp.topic) == tp.topic {
            ""
        } else {
            " (recreated)"
        };
        self.names.directory(tp) + suffix
    }

    /// Whether the run has several nodes.
    pub fn is_cluster(&self) -> bool {
        self.spread.is_some()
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
        if let Some(group) = self.names.group_number(name) {
            *self.group_expirations.entry(group).or_default() += 1;
        }
    }

    /// Every voter set of the metadata quorum so far.
    pub fn voters(&self) -> &VoterHistory {
        &self.voters
    }

    /// Takes the first voter set from the machines of a new cluster.
    pub fn set_initial_voters(&mut self, machines: &[Machine]) {
        self.voters = VoterHistory::new(machines);
    }

    /// An operator has requested this change.
    pub fn allow_voter_change(&mut self, change: Change) {
        self.voters.allow(change);
    }
}
