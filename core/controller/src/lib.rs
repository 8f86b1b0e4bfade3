//! The controller: pure decisions over the metadata. A request yields records and a response; the state is the replay of the records. KIP-500,
//! KIP-631.
//!
//! The state includes uncommitted records, so a response must wait until its records are committed. Never writes to a log, never waits, and
//! never sends a response itself.
#![forbid(unsafe_code)]

mod acls;
mod alter_partition;
mod assign_directories;
mod balance;
mod brokers;
mod changes;
mod configs;
mod controllers;
mod cordons;
mod creation;
mod decisions;
mod directories;
mod early_fence;
mod elect_leaders;
mod election;
mod eligible;
mod features;
mod headroom;
mod healer;
mod imports;
mod instrumentation;
mod names;
mod partitions;
mod placement;
mod previous_epochs;
mod producer_ids;
mod quotas;
mod racks;
mod reassignments;
mod replication;
mod resources;
mod scram;
mod shutdown;
mod startup;
mod topics;
mod unregister_broker;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use trialog_base::chunk::ChunkLimits;
use trialog_base::config::Config;
use trialog_base::decision::Decisions;
use trialog_base::metadata_log::DEFAULT_BATCH_RECORDS;
use trialog_base::mutant::Mutants;
use trialog_base::time::Instant;
use trialog_metadata::features::record_version;
use trialog_metadata::{Delta, Image, ReplayError, Topic};
use trialog_wire::ids::{LeaderEpoch, Offset, Uuid};
use trialog_wire::{ErrorCode, MetadataRecord, Str};

pub use configs::{Alteration, Change, Operation};
use creation::Creation;
use directories::LostDirectories;
pub use features::QuorumFeatures;
pub use headroom::{is_at_replica_limit, is_limited};
pub use healer::Healer;
pub use instrumentation::Mutant;
pub use names::{check_topic_name, is_internal_topic};
pub use producer_ids::{PRODUCER_ID_BLOCK, ProducerIdBlock};
pub use reassignments::list_partition_reassignments;
pub use replication::replicas_of_inactive_brokers;
pub use scram::describe_scram_credentials;
use startup::Job;
pub use startup::{Registration, STARTUP_RECORDS_MAX};

/// The most records that one request may produce, as in Kafka.
const REQUEST_RECORDS_MAX: usize = 10_000;

/// The most partitions of deleted topics that one step removes from the replica counts.
const FORGOTTEN_PER_STEP: usize = 1_000;

/// A record and the version to write it in.
pub type VersionedRecord = (MetadataRecord, i16);

/// The result of a request: records to append as one batch (none if nothing changes), and the response to send once they are committed. A large
/// creation produces its records later ([`Controller::resume_creating`]), and its response waits for the last of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome<R> {
    /// Already part of the controller's state.
    pub records: Vec<VersionedRecord>,
    /// For the client, once the records are committed.
    pub response: R,
}

/// The error code and message with which a request, or a part of one, is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    /// The error code of the response.
    pub code: ErrorCode,
    /// The error message of the response, if Kafka gives one.
    pub message: Option<String>,
}

impl ApiError {
    /// An error with a message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> ApiError {
        ApiError {
            code,
            message: Some(message.into()),
        }
    }

    /// An error without a message, for the cases in which Kafka sends none.
    pub(crate) fn bare(code: ErrorCode) -> ApiError {
        ApiError {
            code,
            message: None,
        }
    }

    /// The message as a response carries it.
    pub fn text(&self) -> Option<Str> {
        self.message.clone().map(Str::sentence)
    }
}

/// The active controller of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Controller {
    /// The replay of everything that was written, committed or not.
    image: Image,
    /// `server.properties`.
    file: Config,
    /// `file` with the dynamic properties applied.
    config: Config,
    /// This node's registration; `None` unless the controller is active.
    me: Option<Registration>,
    jobs: VecDeque<Job>,
    sessions: brokers::Sessions,
    previous_epochs: previous_epochs::PreviousEpochs,
    /// Brokers that have contacted this controller since it became active.
    contacted: BTreeSet<i32>,
    /// The brokers that this controller's election has waited for, each with the start of that wait.
    absent: BTreeMap<i32, Instant>,
    /// Restarted brokers that wait to register again, each with the epoch of its previous incarnation.
    restarted: BTreeMap<i32, i64>,
    /// By the id of a broker that was fenced early.
    reservations: BTreeMap<i32, early_fence::Reservation>,
    /// When the next automatic leader rebalance is due.
    balance_at: Option<Instant>,
    /// A directory failure that is not fully handled yet.
    lost: Option<LostDirectories>,
    /// The brokers that have reported free space since the last review of self-healing.
    with_free_space: BTreeSet<i32>,
    /// A creation that is being written in chunks.
    creation: Option<Creation>,
    reviews: replication::Reviews,
    /// The most records of a creation in one batch.
    batch_records: usize,
    chunks: ChunkLimits,
    /// The number of topic ids generated so far. It keys the random draw of the next one.
    topic_ids: u64,
    /// Topics whose names have `.` or `_`, by their name with every `.` as `_`: two such names would share metrics.
    collisions: BTreeMap<String, BTreeSet<Str>>,
    /// The number of replicas in each log directory.
    replicas: BTreeMap<Uuid, u64>,
    /// Deleted topics, with the partitions that `replicas` still counts.
    removed: Vec<Topic>,
    /// Enabled only within a traced step.
    decisions: Decisions,
}

impl Controller {
    /// A controller that has seen no record.
    #[must_use]
    pub fn new(config: &Config) -> Controller {
        Controller {
            image: Image::default(),
            file: config.clone(),
            config: config.clone(),
            me: None,
            jobs: VecDeque::new(),
            sessions: brokers::Sessions::new(),
            previous_epochs: previous_epochs::PreviousEpochs::default(),
            contacted: BTreeSet::new(),
            absent: BTreeMap::new(),
            restarted: BTreeMap::new(),
            reservations: BTreeMap::new(),
            balance_at: None,
            lost: None,
            with_free_space: BTreeSet::new(),
            creation: None,
            reviews: replication::Reviews::default(),
            batch_records: DEFAULT_BATCH_RECORDS,
            chunks: ChunkLimits::NONE,
            topic_ids: 0,
            collisions: BTreeMap::new(),
            replicas: BTreeMap::new(),
            removed: Vec::new(),
            decisions: Decisions::default(),
        }
    }

    /// Sets the most records of a creation in one batch. For the simulator.
    pub fn resize(&mut self, batch_records: usize) {
        self.batch_records = batch_records;
    }

    /// Lowers the sizes of the chunks of jobs. For the simulator.
    pub fn limit_chunks(&mut self, chunks: ChunkLimits) {
        self.chunks = chunks;
    }

    /// True while earlier decisions are still being written in chunks. No request may change the metadata meanwhile.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.is_creating() || !self.jobs.is_empty() || self.lost.is_some()
    }

    /// The state that decisions are taken on: at or ahead of the committed image.
    #[must_use]
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Replays a batch of the metadata log that this controller has not written since it became active.
    ///
    /// # Errors
    /// A record contradicts the records before it.
    pub fn replay(
        &mut self,
        last: Offset,
        epoch: LeaderEpoch,
        records: impl IntoIterator<Item = MetadataRecord>,
        mutants: &mut Mutants,
    ) -> Result<(), ReplayError> {
        let mut delta = Delta::default();
        let records = records.into_iter();
        let records = records.inspect(|record| self.previous_epochs.observe(record));
        self.image
            .replay(last, epoch, records, &mut delta, mutants)?;
        self.index(delta);
        Ok(())
    }

    /// Notes that the records of the last outcome were appended, the last of them at `last`.
    pub fn appended(&mut self, last: Offset, epoch: LeaderEpoch) {
        self.image.offset = last;
        self.image.epoch = epoch;
    }

    /// Applies records that this controller has decided, and gives each its version.
    ///
    /// # Panics
    /// If a record contradicts the state that it was made from, which is a bug in the controller.
    fn write(&mut self, records: Vec<MetadataRecord>) -> Vec<VersionedRecord> {
        self.write_because("a request requires it", records)
    }

    /// Like [`Controller::write`], with the reason for the changes of partitions among the records.
    fn write_because(
        &mut self,
        reason: &'static str,
        records: Vec<MetadataRecord>,
    ) -> Vec<VersionedRecord> {
        let metadata_version = self.image.metadata_version();
        let mut delta = Delta::default();
        for record in &records {
            self.report_change(record, reason);
            self.previous_epochs.observe(record);
            self.reviews.observe(&self.image, record);
            if let Err(error) = self.image.apply(record.clone(), &mut delta) {
                panic!(
                    "the controller wrote a record that cannot follow its state: {error}; {record:?}"
                );
            }
        }
        self.index(delta);
        let version = |record: MetadataRecord| {
            let version = record_version(&record, metadata_version);
            (record, version)
        };
        records.into_iter().map(version).collect()
    }

    /// Updates the derived state for the changes in `delta`.
    fn index(&mut self, delta: Delta) {
        if delta.configures_brokers() {
            let dynamic = self.image.dynamic(self.file.node_id());
            self.config = self.file.overlaid(dynamic);
        }
        for topic in &delta.topics_removed {
            let unified = names::unified(&topic.name);
            if let Some(names) = self.collisions.get_mut(&unified) {
                names.remove(&topic.name);
                if names.is_empty() {
                    self.collisions.remove(&unified);
                }
            }
        }
        self.removed.extend(delta.topics_removed);
        for id in &delta.topics_created {
            if let Some(topic) = self
                .image
                .topics
                .by_id(*id)
                .filter(|topic| names::may_collide(&topic.name))
            {
                self.collisions
                    .entry(names::unified(&topic.name))
                    .or_default()
                    .insert(topic.name.clone());
            }
        }
        let single = delta.partitions_created.iter();
        let single = single.filter_map(|(id, index)| self.image.topics.partition(*id, *index));
        let in_runs = delta.runs.iter().flat_map(|(id, run)| {
            let topic = self.image.topics.by_id(*id);
            let partitions = topic.map(|topic| topic.partitions.range(run.clone()));
            partitions
                .into_iter()
                .flatten()
                .map(|(_, partition)| partition)
        });
        let mut left = Vec::new();
        let mut created: BTreeMap<Uuid, u64> = BTreeMap::new();
        for directory in single.chain(in_runs).flat_map(|new| &new.directories) {
            *created.entry(*directory).or_default() += 1;
        }
        for (before, after) in delta.moved {
            for directory in after {
                *created.entry(directory).or_default() += 1;
            }
            left.extend(before);
        }
        for (directory, more) in created {
            *self.replicas.entry(directory).or_default() += more;
        }
        for directory in left {
            self.forget_replica(directory);
        }
    }

    /// Removes one chunk of the deleted topics' replicas from the directory counts. Returns true if there were any.
    pub fn forget_removed(&mut self) -> bool {
        let mut forgotten = 0;
        while let Some(topic) = self
            .removed
            .last_mut()
            .filter(|_| forgotten < self.chunks.items(FORGOTTEN_PER_STEP))
        {
            forgotten += 1;
            match topic.partitions.pop_first() {
                Some((_, partition)) => {
                    for directory in partition.directories {
                        self.forget_replica(directory);
                    }
                }
                None => {
                    self.removed.pop();
                }
            }
        }
        forgotten > 0
    }

    fn forget_replica(&mut self, directory: Uuid) {
        if let Some(count) = self.replicas.get_mut(&directory) {
            *count -= 1;
            if *count == 0 {
                self.replicas.remove(&directory);
            }
        }
    }
}

#[cfg(test)]
mod tests;
