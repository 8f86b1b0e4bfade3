//! Applies the metadata to the local partitions: which logs this node must have, and which of them it leads.
//!
//! Owns the queue of committed metadata changes that are not applied yet. Once the store has scanned the log directories, it creates missing
//! logs, deletes those of deleted topics, and begins the epochs that this node leads. It works in chunks, so that a step stays short with many
//! partitions.

mod placement;
mod removals;
mod strays;
mod vanished;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Range;

use trialog_base::config::{Config, LogConfig, broker_key, topic_key};
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::DeletionEvent;
use trialog_base::event::{ClusterEvent, Event};
use trialog_base::io::Cx;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_log::{LogStore, NewLog, Role, StoreConfig};
use trialog_metadata::{Delta, Image, Resource, Topic};
use trialog_wire::Str;
use trialog_wire::ids::{LogId, NodeId, Offset, PartitionIndex, Uuid};

use placement::Source;
use removals::Removals;
use strays::Strays;

use super::Partitions;
use super::partition::{Assignment, Partition};
use super::watchers::Wakeups;
use crate::instrumentation::Mutant;

/// The maximum number of partitions in one chunk.
const CHUNK: usize = 500;
/// Clients choose the keys of [`Replicas::prefer_directory`], so their number is limited.
const PREFERENCES_MAX: usize = 100_000;

/// The committed metadata changes that are not yet applied to the local replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replicas {
    node: NodeId,
    /// The store has scanned the log directories.
    has_scanned: bool,
    /// Logs that were found and are still to be compared with the metadata.
    compare: Range<u32>,
    /// The logs that this comparison has set aside so far.
    strays: Strays,
    changed: BTreeSet<(Uuid, i32)>,
    /// For the changed partitions that have elected this node, the assignment before that.
    before_election: BTreeMap<(Uuid, i32), Assignment>,
    /// Ranges of partitions that were created together, by topic.
    runs: VecDeque<(Uuid, Range<i32>)>,
    /// Deleted topics, each with the partitions that are not removed yet.
    removed_topics: Vec<Topic>,
    /// This broker's replicas that a reassignment has removed.
    removals: Removals,
    /// Topics whose configuration has changed, each with the last partition that has been updated.
    configured: BTreeMap<Uuid, i32>,
    /// `Some` if the configuration of every topic may have changed. It holds the last partition that has been updated.
    all_configured: Option<Option<(Uuid, i32)>>,
    /// Created, not open yet.
    opening: BTreeSet<LogId>,
    /// The log directories that operators have requested for replicas that do not exist yet, by topic name.
    preferred: BTreeMap<(Str, PartitionIndex), usize>,
}

/// The requests to wake, by the log that they waited on. A log whose high watermark moved also has an entry.
pub type Released = BTreeMap<LogId, Wakeups>;

impl Replicas {
    /// Starts without pending changes.
    #[must_use]
    pub fn new(node: NodeId) -> Replicas {
        Replicas {
            node,
            has_scanned: false,
            compare: 0..0,
            strays: Strays::default(),
            changed: BTreeSet::new(),
            before_election: BTreeMap::new(),
            runs: VecDeque::new(),
            removed_topics: Vec::new(),
            removals: Removals::default(),
            configured: BTreeMap::new(),
            all_configured: None,
            opening: BTreeSet::new(),
            preferred: BTreeMap::new(),
        }
    }

    /// Queues the changes of committed metadata records.
    pub fn note(&mut self, image: &Image, delta: Delta) {
        self.removals.note(self.node, image, &delta);
        for (at, (leader, before)) in &delta.elections {
            if *leader == self.node && delta.partitions.contains(at) {
                self.before_election.insert(*at, Assignment::of(before));
            }
        }
        self.changed.extend(delta.partitions);
        self.runs.extend(delta.runs);
        self.removed_topics.extend(delta.topics_removed);
        for resource in delta.configs {
            if resource.kind == Resource::BROKER {
                self.all_configured = Some(None);
            } else if resource.kind == Resource::TOPIC
                && let Some(topic) = image.topics.by_name(&resource.name)
            {
                self.configured.insert(topic.id, -1);
            }
        }
    }

    /// The store has scanned the log directories. Starts to compare its logs with the metadata, which sets aside those of unknown topics.
    pub fn on_logs_found(&mut self, store: &LogStore) {
        self.has_scanned = true;
        self.compare = 0..store.next_log().0;
    }

    /// Records the log directory for a replica that this broker may get later. As in Kafka, a restart forgets it.
    pub fn prefer_directory(&mut self, topic: &Str, index: PartitionIndex, dir: usize) {
        if self.preferred.len() >= PREFERENCES_MAX {
            self.preferred.pop_first();
        }
        self.preferred.insert((topic.detached(), index), dir);
    }

    /// A log's directory is renamed. If its partition still uses it, it was corrupt, and the replica gets a new one.
    pub fn on_log_deleted(&mut self, partitions: &mut Partitions, log: LogId) -> Option<Wakeups> {
        let (id, index) = partitions
            .of(log)
            .map(|partition| (partition.topic_id, partition.index))?;
        self.changed.insert((id, index.0));
        partitions.note_given_up(id, index);
        Some(partitions.remove(id, index)?.release_all())
    }

    /// True if nothing is left to do: every partition is open or offline.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.has_scanned && !self.has_work() && self.opening.is_empty()
    }

    /// True if [`Replicas::resume`] has something to do.
    #[must_use]
    pub fn has_work(&self) -> bool {
        let settled = self.compare.is_empty()
            && self.changed.is_empty()
            && self.runs.is_empty()
            && self.removed_topics.is_empty()
            && self.configured.is_empty()
            && self.all_configured.is_none();
        self.has_scanned && !settled
    }

    /// Applies one chunk of the pending changes.
    pub fn resume(
        &mut self,
        cx: &mut Cx,
        config: &Config,
        store: &mut LogStore,
        image: &Image,
        partitions: &mut Partitions,
    ) -> Released {
        let mut released = Released::new();
        if !self.has_scanned {
            return released;
        }
        let mut properties = Properties::new(config, image);
        for _ in 0..cx.chunks.items(CHUNK) {
            if let Some((id, index)) = self.next_removed(cx, store) {
                self.remove(cx, store, partitions, (id, index), &mut released);
            } else if let Some(log) = self.compare.next() {
                placement::reconcile(cx, store, image, self.node, LogId(log), &mut self.strays);
                if self.compare.is_empty() {
                    placement::remove_stray_futures(cx, store, image, self.node);
                    vanished::forget_unassigned(store, image, self.node);
                    std::mem::take(&mut self.strays).report(cx, image.offset);
                }
            } else if let Some(at) = self.next_changed() {
                self.assign(cx, &mut properties, store, partitions, at, &mut released);
            } else if let Some((id, index)) = self.next_configured(image, cx.mutants) {
                let Some(partition) = partitions.find_mut(id, PartitionIndex(index)) else {
                    continue;
                };
                let (topic, min_isr) = properties.of(&partition.topic, cx.mutants);
                if partition.configure(min_isr) {
                    released.insert(partition.log, Wakeups::default());
                }
                let log = partition.log;
                mutate!(cx.mutants, Mutant::ConfigureRetentionAtNextChange
                if partition.assignment().leader == NodeId::NONE
                => let topic = LogConfig {
                    retention_ms: store_config(config).default_config.retention_ms,
                    ..topic.clone()
                });
                store.configure(log, topic);
                if partition.is_verifying() {
                    partitions.review(log);
                }
            } else {
                break;
            }
        }
        released
    }

    fn next_removed(&mut self, cx: &mut Cx, store: &mut LogStore) -> Option<(Uuid, i32)> {
        while let Some(topic) = self.removed_topics.last_mut() {
            if let Some((index, _)) = topic.partitions.pop_first() {
                store.forget_partition(&topic.name, (topic.id, PartitionIndex(index)));
                store.delete_strays_of(cx, topic.id, PartitionIndex(index));
                return Some((topic.id, index));
            }
            self.removed_topics.pop();
        }
        None
    }

    fn next_changed(&mut self) -> Option<(Uuid, i32)> {
        if let Some(at) = self.changed.pop_first() {
            return Some(at);
        }
        while let Some((id, run)) = self.runs.front_mut() {
            if let Some(index) = run.next() {
                return Some((*id, index));
            }
            self.runs.pop_front();
        }
        None
    }

    fn next_configured(&mut self, image: &Image, mutants: &mut Mutants) -> Option<(Uuid, i32)> {
        while let Some(mut entry) = self.configured.first_entry() {
            let (id, after) = (*entry.key(), *entry.get());
            let topic = image.topics.by_id(id);
            let next =
                topic.and_then(|topic| topic.partitions.range((Excluded(after), Unbounded)).next());
            mutate!(mutants, Mutant::ConfigureFirstPartitionAlone
                if next.is_some_and(|(index, _)| *index != 0)
                => let next = None);
            match next {
                Some((index, _)) => {
                    entry.insert(*index);
                    return Some((id, *index));
                }
                None => entry.remove(),
            };
        }
        let after = self.all_configured?;
        let next = image.topics.partitions_after(after).next();
        let next = next.map(|(id, index, _)| (id, index));
        self.all_configured = next.map(Some);
        next
    }

    fn remove(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        (id, index): (Uuid, i32),
        released: &mut Released,
    ) {
        let index = PartitionIndex(index);
        if let Some(mut partition) = partitions.remove(id, index) {
            released.insert(partition.log, partition.release_all());
        }
        if let Some(log) = store.find(id, index) {
            self.opening.remove(&log);
            store.delete(cx, log);
        }
    }

    fn assign(
        &mut self,
        cx: &mut Cx,
        properties: &mut Properties<'_>,
        store: &mut LogStore,
        partitions: &mut Partitions,
        (id, index): (Uuid, i32),
        released: &mut Released,
    ) {
        let before_election = self.before_election.remove(&(id, index));
        let Some(topic) = properties.image.topics.by_id(id) else {
            return;
        };
        let Some(state) = topic.partitions.get(&index) else {
            return;
        };
        if !state.replicas.contains(&self.node.0) {
            // The replica was reassigned to other brokers. This node must stop acting as its leader.
            if partitions.find(id, PartitionIndex(index)).is_some() {
                mutate!(cx.mutants, Mutant::LeadWhatHasMoved => return);
                mutate!(cx.mutants, Mutant::KeepReassignedLog => {
                    let removed = partitions.remove(id, PartitionIndex(index));
                    return released
                        .extend(removed.map(|mut replica| (replica.log, replica.release_all())));
                });
                if let Some(log) = store.find(id, PartitionIndex(index)) {
                    decision!(
                        cx.out,
                        Subject::partition(&topic.name, index),
                        "gives up its replica",
                        "it is reassigned",
                        replicas = state.replicas,
                        isr = state.isr
                    );
                    if self.removals.take_in_absence((id, index)) {
                        store.set_aside_replaced(cx, log);
                    } else {
                        store.delete_moved(cx, log);
                        let name = format!("{}-{index}", topic.name);
                        cx.out.event(DeletionEvent::Replica { log: name }.into());
                    }
                    self.opening.remove(&log);
                }
                partitions.note_given_up(id, PartitionIndex(index));
                self.remove(cx, store, partitions, (id, index), released);
            }
            return;
        }
        let outdated = self
            .removals
            .take_outdated_log(store, self.node, (id, index), state)
            .filter(|_| removals::replaces_logs_of(properties.config, properties.image, topic));
        mutate!(cx.mutants, Mutant::ReuseLogOfRemovedReplica => let outdated = None);
        mutate!(cx.mutants, Mutant::SetAsideLaggingLog
            if partitions.find(id, PartitionIndex(index)).is_none()
                && !placement::is_electable(state, self.node)
            => let outdated = store.find(id, PartitionIndex(index)));
        if let Some(log) = outdated {
            store.set_aside_outdated(cx, log);
            partitions.note_given_up(id, PartitionIndex(index));
            self.remove(cx, store, partitions, (id, index), released);
        }
        let index = PartitionIndex(index);
        let assignment = Assignment::of(state);
        let role = if state.leader == self.node {
            Role::Leader
        } else {
            Role::Follower
        };
        if let Some(partition) = partitions.find_mut(id, index) {
            let log = partition.log;
            store.set_role(log, role);
            report_changes(cx, self.node, partition, &assignment);
            let led = partition.leads();
            let is_new_epoch = partition.assignment().leader_epoch != assignment.leader_epoch;
            let end = store.view(log).map_or(Offset(0), |view| view.end);
            let previous = partition.high_watermark();
            if is_new_epoch {
                let known_end = end;
                mutate!(cx.mutants, Mutant::KeepFormerHighWatermark
                    if partition.knows_commits_beyond(end)
                    => let known_end = Offset(i64::MAX));
                partition.forget_commits_beyond(known_end);
            }
            // The new ISR must be checked against the `min.insync.replicas` of the same metadata.
            let (_, min_isr) = properties.of(&topic.name, cx.mutants);
            mutate!(cx.mutants, Mutant::ConfigureRetentionAtNextChange
                => store.configure(log, properties.of(&topic.name, cx.mutants).0));
            mutate!(cx.mutants, Mutant::CommitByNewMinimum
                if led && !partition.has_enough_replicas()
                => partition.configure(min_isr));
            mutate!(cx.mutants, Mutant::KeepFormerEpochStart
                if is_new_epoch && assignment.leader == self.node
                => let end = partition.epoch_start());
            // An older assignment would make a witness of a replica that has reported a loss since.
            let known_epoch = partition.assignment().partition_epoch;
            let skipped = before_election.filter(|before| before.partition_epoch > known_epoch);
            mutate!(cx.mutants, Mutant::TakeWitnessesFromOlderState => let skipped = None);
            if let Some(before) = skipped {
                partition.assign(before, min_isr, end, cx.now.mono);
            }
            let begins_epoch =
                partition.assign(assignment, min_isr, end, cx.now.mono) && partition.is_open();
            mutate!(cx.mutants, Mutant::ForgetEmptyEpochs => let begins_epoch = false);
            if begins_epoch {
                store.begin_epoch(cx, log, partition.assignment().leader_epoch);
            }
            partition.schedule_checkpoint(cx, store, properties.config);
            // A smaller ISR can advance the high watermark, which releases its waiters.
            if partition.high_watermark() > previous {
                released.insert(log, Wakeups::default());
            }
            if led && !partition.leads() {
                released.insert(log, partition.release_all());
            } else if is_new_epoch {
                // A fetch session skips idle partitions, so it would not report FENCED_LEADER_EPOCH before the next append.
                released.insert(log, partition.readers());
            }
            partitions.review(log);
            return;
        }
        let config = properties.config;
        let (properties, min_isr) = properties.of(&topic.name, cx.mutants);
        let source = match placement::locate(cx, store, self.node, topic, index, state) {
            Ok(source) => source,
            Err(message) => return partitions.note_without_log(id, index, message),
        };
        let preferred = self.preferred.remove(&(topic.name.clone(), index));
        let preferred =
            preferred.filter(|dir| store.directory_online(*dir) && !config.is_cordoned(*dir));
        let log = match source {
            Source::Found(log) => {
                store.configure(log, properties);
                store.resume_move(cx, log);
                log
            }
            Source::Create(_)
                if let Some(dir) = vanished::directory(store, self.node, id, index, state) =>
            {
                let new = NewLog {
                    topic: topic.name.to_string(),
                    topic_id: id,
                    partition: index,
                    config: properties,
                    dir: Some(dir),
                };
                store.add_vanished(cx, new)
            }
            Source::Create(dir) => {
                if dir.is_none_or(|dir| store.directory_online(dir)) {
                    store.set_aside_idle_futures(cx, &topic.name, index);
                }
                placement::warn_if_records_lost(cx, topic, index, state);
                let new = NewLog {
                    topic: topic.name.to_string(),
                    topic_id: id,
                    partition: index,
                    config: properties,
                    dir: placement::first_directory(state, self.node, dir, preferred)
                        .or_else(|| placement::uncordoned_directory(store, config)),
                };
                let log = store.create(cx, new);
                if let Some(dir) = preferred {
                    store.move_log(cx, log, dir);
                }
                self.opening.insert(log);
                log
            }
        };
        store.set_role(log, role);
        let name = topic.name.detached();
        let mut partition = Partition::new(self.node, name, id, index, log, assignment);
        partition.configure(min_isr);
        partitions.insert(partition);
        if matches!(source, Source::Found(_)) {
            self.open(cx, store, partitions, log);
        }
    }

    /// Are logs being created?
    #[must_use]
    pub fn is_creating_logs(&self) -> bool {
        !self.opening.is_empty()
    }

    /// A log has opened or failed to open. Its partition becomes usable or goes offline.
    pub fn open(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        log: LogId,
    ) {
        self.opening.remove(&log);
        let (Some(partition), Some(view)) = (partitions.of_mut(log), store.view(log)) else {
            return;
        };
        if !view.health.is_online() {
            partition.went_offline();
            partitions.review(log);
            return;
        }
        let (start, committed) = (view.start, view.high_watermark);
        partition.opened(start, committed, view.acknowledged, view.end, cx.now.mono);
        partition.on_start_moved(view.durable_start);
        store.note_high_watermark(log, partition.high_watermark());
        if partition.leads() {
            store.begin_epoch(cx, log, partition.assignment().leader_epoch);
        }
        partitions.review(log);
    }

    /// A log was truncated to match its leader's. If this node has become the leader meanwhile, its epoch begins at `end`.
    pub fn truncated(
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        log: LogId,
        end: Offset,
    ) {
        let (Some(partition), Some(view)) = (partitions.of_mut(log), store.view(log)) else {
            return;
        };
        partition.truncated(view.start, end);
        partition.limit_start(view.durable_start, cx.mutants);
        store.note_high_watermark(log, partition.high_watermark());
        if partition.leads() {
            store.begin_epoch(cx, log, partition.assignment().leader_epoch);
        }
        partitions.review(log);
    }
}

/// Every replica reports a new leader. Only the leader reports a new ISR, so that a cluster counts each change once.
fn report_changes(cx: &mut Cx, node: NodeId, replica: &Partition, new: &Assignment) {
    let old = replica.assignment();
    if new.leader != old.leader {
        cx.out.event(Event::Cluster(ClusterEvent::LeaderChanged {
            topic: replica.topic.clone(),
            partition: replica.index,
            leader: new.leader,
            previous: old.leader,
            epoch: new.leader_epoch,
        }));
    }
    let is_same = new.isr.len() == old.isr.len() && new.isr.iter().all(|id| old.isr.contains(id));
    if new.leader == node && !is_same {
        cx.out.event(Event::Cluster(ClusterEvent::IsrChanged {
            topic: replica.topic.clone(),
            partition: replica.index,
            isr: new.isr.clone(),
            previous: old.isr.clone(),
        }));
    }
}

/// The log store's part of the configuration.
#[must_use]
pub fn store_config(config: &Config) -> StoreConfig {
    let defaults = StoreConfig::default();
    let positive = |value: i64| u64::try_from(value).unwrap_or(0);
    let int = |value: i64| u32::try_from(value).unwrap_or(u32::MAX);
    // Nothing may remove a record of the metadata log before a snapshot holds it.
    let metadata_config = LogConfig {
        segment_bytes: int(config.metadata_log_segment_bytes()),
        segment_ms: config.metadata_log_segment_ms(),
        retention_ms: -1,
        retention_bytes: -1,
        ..LogConfig::default()
    };
    StoreConfig {
        node_id: NodeId(config.node_id()),
        metadata_dir: config.metadata_log_dir(),
        is_metadata_dir_separate: config.metadata_log_dir() >= config.data_dirs().len(),
        metadata_config,
        default_config: LogConfig::resolve(config, &BTreeMap::new()),
        hot_bytes: config.cache_bytes() - config.block_cache_bytes(),
        cold_bytes: config.block_cache_bytes(),
        producer_id_expiration_ms: config.producer_id_expiration_ms(),
        producer_budget: config.into(),
        // Kafka accepts 0, meaning no pause between checkpoints.
        checkpoint_interval_ms: positive(config.log_flush_offset_checkpoint_interval_ms()).max(1),
        retention_check_interval_ms: positive(config.log_retention_check_interval_ms()),
        first_retention_check_ms: config
            .explicit(broker_key::LOG_INITIAL_TASK_DELAY_MS)
            .map(positive),
        producer_check_interval_ms: positive(config.producer_id_expiration_check_interval_ms()),
        stall_check_interval_ms: config.disk_stall_timeout_ms() / 3,
        scrub_period_ms: positive(config.trialog_scrub_period_ms()),
        cleaner: config.into(),
        ..defaults
    }
}

/// Resolves the log configuration of topics. It caches the last topic's, because its partitions are processed in a row.
struct Properties<'a> {
    image: &'a Image,
    config: &'a Config,
    last: Option<(Str, LogConfig, u32)>,
}

impl<'a> Properties<'a> {
    fn new(config: &'a Config, image: &'a Image) -> Properties<'a> {
        Properties {
            image,
            config,
            last: None,
        }
    }

    /// A topic's log configuration and its `min.insync.replicas`.
    fn of(&mut self, topic: &Str, mutants: &mut Mutants) -> (LogConfig, u32) {
        if let Some((name, properties, min_isr)) = &self.last {
            let is_cached = name == topic;
            mutate!(mutants, Mutant::KeepPropertiesOfNeighbour => let is_cached = true);
            if is_cached {
                return (properties.clone(), *min_isr);
            }
        }
        let overrides = self.image.config(&Resource::topic(topic.clone()));
        let mut properties = LogConfig::resolve(self.config, overrides);
        properties.restrict_for_tiering(topic);
        let value = |key| self.config.topic_value::<i64>(key, overrides);
        mutate!(mutants, Mutant::RelaxFlushOfEachMessage
            if value(topic_key::FLUSH_MESSAGES) == 1 && value(topic_key::FLUSH_MS) < i64::MAX
            => properties.flush_ms = Some(value(topic_key::FLUSH_MS)));
        let min_isr = u32::try_from(value(topic_key::MIN_INSYNC_REPLICAS)).unwrap_or(0);
        self.last = Some((topic.clone(), properties.clone(), min_isr));
        (properties, min_isr)
    }
}
