//! Compares the object store and the tiered replicas with a model of the remote metadata, which it reads from the disks.
//!
//! Consumers check that both tiers return the same records.

mod binding;
mod disabling;
mod freshness;
mod repairs;
mod retention;
mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_base::object::{ObjectOp, ObjectRequest};
use trialog_base::work::{self, Job, JobResult};
use trialog_core::node::Node;
use trialog_log::LogView;
use trialog_partition::Partition;
use trialog_remote::RemoteStorage;
use trialog_sim_base::medium;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::objects::{Location, ObjectStore, creates_object};
use trialog_sim_machine::Machine;
use trialog_sim_model::{Log, Model};
use trialog_wire::ids::{LogId, Offset, Uuid};
use trialog_wire::wire::RemoteLogRecord;
use trialog_wire::wire::batch::{self, BatchHeader};

use crate::removals::{describe_offsets, newest_image};
use binding::{Binding, STAMP_TOPIC, is_of_segment};

const COPY_STARTED: i8 = 0;
const COPY_FINISHED: i8 = 1;
const DELETE_STARTED: i8 = 2;
const DELETE_FINISHED: i8 = 3;

const SUFFIXES: [&str; 3] = ["log", "indexes", "rsm-manifest"];
/// Every replica may repair the same lost copy, and a deposed leader may finish an upload that its
/// successor repeats. More copies than that mean that a node ignores those that it has made.
const EQUAL_COPIES_MAX: usize = 10;

type Key = (Uuid, i32);

/// A machine and its incarnation.
pub type Process = (MachineId, u64);

#[derive(Clone, Debug)]
struct Segment {
    name: String,
    condition: repairs::Condition,
    partition: Key,
    offsets: Range<i64>,
    size: usize,
    /// The event time of its COPY_SEGMENT_STARTED.
    arrival_ms: i64,
    epochs: Vec<i32>,
    state: i8,
    /// Read from the object when the copy finishes.
    batches: Vec<BatchHeader>,
    /// The offsets of its abort markers.
    aborts: BTreeSet<Offset>,
    /// Its COPY_SEGMENT_FINISHED, with the partition of the metadata topic.
    finish: Option<(i32, RemoteLogRecord)>,
    /// It was obsolete when the clients began to finish.
    was_obsolete: bool,
}

/// What any replica of a partition has shown so far.
#[derive(Clone, Debug, Default)]
struct Observed {
    log_start: i64,
    /// The greatest log start that a disk has had synced.
    durable_start: i64,
    stable: i64,
    /// The deletion of its topic is in the remote metadata.
    is_deleted: bool,
    /// The processes that have had a replica.
    hosts: BTreeSet<(MachineId, u64)>,
}

/// What the checks of a step read from a tiered replica. Most steps change none of it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReplicaState {
    log: LogId,
    dir: usize,
    offsets: [Offset; 5],
    is_copy_disabled: bool,
}

/// The checker of tiered storage.
#[derive(Clone, Debug, Default)]
pub struct TieredModel {
    /// By the name of their objects, without the suffix.
    segments: BTreeMap<String, Segment>,
    names: BTreeMap<Uuid, String>,
    /// The lowest name of each partition. Its other names follow in `segments`.
    first_names: BTreeMap<Key, String>,
    /// The objects of segments as a store without faults would have them.
    written: BTreeMap<String, Bytes>,
    /// The keys in `written` that have reached the cluster's store.
    shared: BTreeSet<String>,
    binding: Binding,
    disabling: disabling::Disabling,
    freshness: freshness::Freshness,
    verifications: verification::Verifications,
    /// The next offset in each partition of the metadata topic.
    next: BTreeMap<i32, i64>,
    partitions: BTreeMap<Key, Observed>,
    /// The local offsets of each replica after its last step.
    replicas: BTreeMap<(MachineId, u64, LogId), Range<Offset>>,
    last_states: BTreeMap<Process, Vec<ReplicaState>>,
    /// For each process: how many records the metadata topic had when its remote segments were last compared.
    compared: BTreeMap<(MachineId, u64), i64>,
    deadlines: retention::Deadlines,
}

impl TieredModel {
    /// The store that the cluster is bound to.
    pub fn binding(&self) -> &Binding {
        &self.binding
    }

    /// Checks a request when a process sends it to the store.
    pub fn check_request(&self, process: Process, request: &ObjectRequest) -> Result<(), String> {
        let key = &request.key;
        match (&request.op, self.state_of(key)) {
            _ if !is_of_segment(key) => Ok(()),
            (op, None) => Err(format!(
                "{} of {key} was sent before COPY_SEGMENT_STARTED was committed",
                op.summary().0
            )),
            (ObjectOp::Delete, Some(COPY_STARTED | COPY_FINISHED)) => Err(format!(
                "{key} is deleted before DELETE_SEGMENT_STARTED is committed"
            )),
            _ => self.binding.check_request(process, request),
        }
    }

    /// A request of `process` has taken effect in `store`.
    pub fn check_object(
        &mut self,
        process: Process,
        request: &ObjectRequest,
        store: &ObjectStore,
    ) -> Result<(), String> {
        let key = &request.key;
        if request.op == ObjectOp::Delete {
            self.written.remove(key);
            self.shared.remove(key);
        } else if !is_of_segment(key) {
            self.binding.on_success(process, key, store.location)?;
        } else if creates_object(&request.op) {
            if store.location == Location::Shared {
                self.shared.insert(key.clone());
            }
            let after = &store.objects[key];
            if self
                .written
                .insert(key.clone(), after.clone())
                .is_some_and(|before| before != after)
            {
                return Err(format!("the object {key} has changed"));
            }
            if self.state_of(key) == Some(DELETE_FINISHED) {
                return Err(format!(
                    "the object {key} was written after its deletion, and has no metadata"
                ));
            }
        }
        Ok(())
    }

    fn note_finish(&mut self, shard: i32, record: &RemoteLogRecord) {
        if let RemoteLogRecord::RemoteLogSegmentMetadataUpdate(update) = record
            && update.remote_log_segment_state == COPY_FINISHED
            && let Some(name) = self.names.get(&update.remote_log_segment_id.id)
            && let Some(segment) = self.segments.get_mut(name)
        {
            segment.finish = Some((shard, record.clone()));
        }
    }

    /// The COPY_SEGMENT_FINISHED of a segment that is being deleted, with its partition of the metadata topic.
    pub fn outdated_finish(&self) -> Option<(i32, RemoteLogRecord)> {
        let deleted = self
            .segments
            .values()
            .filter(|segment| segment.state == DELETE_STARTED);
        deleted.rev().find_map(|segment| segment.finish.clone())
    }

    fn state_of(&self, key: &str) -> Option<i8> {
        Some(self.segments.get(key.rsplit_once('.')?.0)?.state)
    }

    /// Checks a node's tiered replicas after its step.
    pub fn check_step(
        &mut self,
        machines: &[Machine],
        at: MachineId,
        model: &mut Model,
    ) -> Result<(), String> {
        let (machine, now) = (&machines[at], model.now);
        let mut states = Vec::new();
        for (_, replica, view) in replicas(machine) {
            states.extend(view.config.tiering.map(|tiering| ReplicaState {
                log: replica.log,
                dir: view.dir,
                offsets: [
                    view.durable_start,
                    view.log_start,
                    view.start,
                    replica.high_watermark(),
                    view.end,
                ],
                is_copy_disabled: tiering.is_copy_disabled,
            }));
        }
        for (replica, view) in metadata_replicas(machine) {
            for record in self.read_committed(machine, &view, replica.high_watermark().0) {
                self.note_finish(view.partition.0, &record);
                self.apply(record, machines, model)?;
            }
        }
        self.check_catalog(machine, at)?;
        self.note_dropped_tiers(machine, at, model);
        let process = (at, machine.incarnation);
        if let Some(node) = machine.node() {
            let now = machine.clock.now(now).mono;
            self.freshness.check(process, node, now, &self.next)?;
        }
        if self.last_states.get(&process) == Some(&states) {
            return Ok(());
        }
        self.last_states.insert(process, states);
        self.verifications.begin_step(process);
        for (node, replica, view) in
            replicas(machine).filter(|(.., view)| view.config.tiering.is_some())
        {
            let key = (view.topic_id, view.partition.0);
            if self
                .replicas
                .contains_key(&(at, machine.incarnation, replica.log))
                && replica.leads()
            {
                self.check_new_start(&view, model)?;
            }
            let observed = self.partitions.entry(key).or_default();
            observed.log_start = observed.log_start.max(view.log_start.0);
            if observed.durable_start < view.durable_start.0 {
                observed.durable_start = observed.durable_start.max(synced_start(machine, &view));
            }
            observed.stable = observed.stable.max(
                node.store()
                    .last_stable_offset(replica.log, replica.high_watermark())
                    .0,
            );
            observed.hosts.insert(process);
            if let Some(offset) = self
                .unverified_deletion(process, node, replica.log, &view)
                .filter(|_| exists(machines, key.0))
            {
                return Err(format!(
                    "node {} deleted offset {offset} of {}-{} locally without finding a complete copy in the cluster's store",
                    at + 1,
                    view.topic,
                    view.partition
                ));
            }
            let before = self
                .replicas
                .insert((at, machine.incarnation, replica.log), view.start..view.end);
            if before
                .as_ref()
                .is_some_and(|before| before.start == view.start)
            {
                continue;
            }
            let (name, remote) = (
                format!("{}-{} on node {}", view.topic, view.partition, at + 1),
                self.partitions[&key].log_start..view.start.0,
            );
            let has_epoch = |header: &BatchHeader| has_epoch(node, replica.log, header);
            if let Some(offset) = self
                .first_missing(key, remote.clone(), has_epoch)
                .filter(|_| exists(machines, key.0))
            {
                // A fault may have removed a follower's oldest segment. Its start is checked again
                // until the repair has ended.
                if !replica.leads() && model.replicas().is_replica_damaged(at, Log::of(replica)) {
                    self.replicas
                        .remove(&(at, machine.incarnation, replica.log));
                    continue;
                }
                return Err(format!(
                    "{name} starts locally at {}, but offset {offset} has no committed copy",
                    view.start
                ));
            }
            if before.is_some_and(|before| before.end < view.start) && !remote.is_empty() {
                let expired =
                    machine.clock.now(now).wall.0 - node.config().producer_id_expiration_ms() / 2;
                let last = self.finished(key).filter(|segment| {
                    segment.offsets.end == view.start.0 && segment.batches.iter().all(has_epoch)
                });
                let batches = last
                    .min_by_key(|segment| segment.size)
                    .into_iter()
                    .flat_map(|segment| &segment.batches);
                let mut active = batches
                    .filter(|header| header.producer_id.0 >= 0 && header.max_timestamp > expired);
                if let Some(header) = active.find(|header| {
                    node.store()
                        .producer(replica.log, header.producer_id)
                        .is_none()
                }) {
                    return Err(format!(
                        "{name} was restored at {} without the state of producer {}",
                        view.start, header.producer_id
                    ));
                }
            }
        }
        Ok(())
    }

    /// Whether a node has replayed exactly the records that the model has.
    fn is_current(&self, remote: &RemoteStorage) -> bool {
        remote
            .replayed()
            .map(|offset| offset.0)
            .eq(self.next.values().copied())
    }

    /// A node's remote segments must equal the replay of the metadata topic.
    fn check_catalog(&mut self, machine: &Machine, at: MachineId) -> Result<(), String> {
        let Some(remote) = machine
            .node()
            .and_then(Node::remote)
            .filter(|remote| self.is_current(remote))
        else {
            return Ok(());
        };
        let records = self.next.values().sum();
        if self.compared.insert((at, machine.incarnation), records) == Some(records) {
            return Ok(());
        }
        let states = BTreeMap::from_iter(remote.segment_states());
        for (id, name) in &self.names {
            let (actual, expected) = (
                states.get(id).copied().unwrap_or(DELETE_FINISHED),
                self.segments[name].state,
            );
            if actual != expected {
                return Err(format!(
                    "node {} has {name} in state {actual}, but the remote metadata gives {expected}",
                    at + 1
                ));
            }
        }
        Ok(())
    }

    /// A cached remote batch must be listed as aborted exactly if the next marker of its producer aborts.
    pub fn check_cache(&self, machine: &Machine) -> Result<(), String> {
        for (node, replica, view) in
            replicas(machine).filter(|(.., view)| view.log_start < view.start)
        {
            let (store, log) = (node.store(), replica.log);
            let mut batches = BTreeMap::new();
            for segment in self.finished((view.topic_id, view.partition.0)) {
                let transactional = segment.batches.iter().filter(|header| {
                    header.is_transactional()
                        && store.epoch_at(log, header.base_offset) == header.leader_epoch
                });
                batches.extend(transactional.map(|header| {
                    (
                        header.base_offset,
                        (header, segment.aborts.contains(&header.base_offset)),
                    )
                }));
            }
            let mut next_aborts = BTreeMap::new();
            for (offset, (header, aborts)) in batches.into_iter().rev() {
                if header.is_control() {
                    next_aborts.insert(header.producer_id, aborts);
                } else if let Some(&is_aborted) = next_aborts.get(&header.producer_id)
                    && store.is_remote(log, offset)
                    && !store.awaits_remote(log, offset)
                    && is_aborted
                        != store
                            .aborted(log, offset, offset.next())
                            .any(|(producer, _)| producer == header.producer_id)
                {
                    return Err(format!(
                        "a remote read of {}-{} at offset {offset} reports the wrong outcome of its transaction",
                        view.topic, view.partition
                    ));
                }
            }
        }
        Ok(())
    }

    /// The records below `committed` that the model lacks.
    fn read_committed(
        &mut self,
        machine: &Machine,
        view: &LogView<'_>,
        committed: i64,
    ) -> Vec<RemoteLogRecord> {
        let (next, mut records) = (self.next.entry(view.partition.0).or_default(), Vec::new());
        if *next >= committed {
            return records;
        }
        let dir = format!("{}-{}", view.topic, view.partition);
        for name in machine
            .disk
            .list(view.dir, &[&dir])
            .unwrap_or_default()
            .iter()
            .filter(|name| name.ends_with(".log"))
        {
            let mut content = machine
                .disk
                .content(view.dir, &[&dir], name)
                .unwrap_or_default();
            while let Ok(header) = BatchHeader::decode(content)
                && let Some(bytes) = content.split_off(..header.size())
            {
                if header.base_offset.0 == *next
                    && *next < committed
                    && let JobResult::Unpacked(Ok(batches)) = work::run(Job::Unpack {
                        block: Bytes::copy_from_slice(bytes),
                    })
                {
                    *next = header.next_offset().0;
                    let values = batches
                        .into_iter()
                        .flat_map(|batch| batch.records)
                        .filter_map(|record| record.value);
                    records
                        .extend(values.filter_map(|value| {
                            Some(RemoteLogRecord::decode_value(value).ok()?.0)
                        }));
                }
            }
        }
        records
    }

    fn apply(
        &mut self,
        record: RemoteLogRecord,
        machines: &[Machine],
        model: &mut Model,
    ) -> Result<(), String> {
        match record {
            RemoteLogRecord::RemoteLogSegmentMetadata(record) => {
                let (id, of) = (
                    record.remote_log_segment_id.id,
                    record.remote_log_segment_id.topic_id_partition,
                );
                let name = format!(
                    "{}-{}/{}/{:020}-{id}",
                    of.name, of.id, of.partition, record.start_offset
                );
                let (partition, offsets) = (
                    (of.id, of.partition),
                    record.start_offset..record.end_offset + 1,
                );
                let stable = self.partitions.entry(partition).or_default().stable;
                if offsets.end > stable {
                    return Err(format!(
                        "{name} is uploaded up to offset {}, above the last stable offset {stable}",
                        offsets.end
                    ));
                }
                self.names.insert(id, name.clone());
                if self
                    .first_names
                    .get(&partition)
                    .is_none_or(|first| name < *first)
                {
                    self.first_names.insert(partition, name.clone());
                }
                self.segments.entry(name.clone()).or_insert(Segment {
                    name,
                    condition: repairs::Condition::Intact,
                    partition,
                    offsets,
                    size: record.segment_size_in_bytes as usize,
                    arrival_ms: record.event_timestamp_ms,
                    epochs: record
                        .segment_leader_epochs
                        .iter()
                        .map(|entry| entry.leader_epoch)
                        .collect(),
                    state: COPY_STARTED,
                    batches: Vec::new(),
                    aborts: BTreeSet::new(),
                    finish: None,
                    was_obsolete: false,
                });
                Ok(())
            }
            RemoteLogRecord::RemoteLogSegmentMetadataUpdate(record) => {
                let name = self
                    .names
                    .get(&record.remote_log_segment_id.id)
                    .ok_or("the state of an unknown remote segment has changed")?;
                if record.remote_log_segment_state == COPY_FINISHED {
                    let of = record.remote_log_segment_id.topic_id_partition;
                    let end = model
                        .tiers
                        .copied_ends
                        .entry(format!("{}-{}", of.name, of.partition))
                        .or_default();
                    *end = self.segments[name].offsets.end.max(*end);
                }
                self.change_state(&name.clone(), record.remote_log_segment_state, machines)
            }
            RemoteLogRecord::RemotePartitionDeleteMetadata(record) => {
                let of = record.topic_id_partition;
                if of.name.starts_with(STAMP_TOPIC) {
                    let config = machines[0].config();
                    let replicas =
                        config.rlmm_config_remote_log_metadata_topic_replication_factor();
                    return self.binding.on_stamp(of.partition, of.id, replicas);
                }
                self.partitions
                    .entry((of.id, of.partition))
                    .or_default()
                    .is_deleted = true;
                Ok(())
            }
            RemoteLogRecord::RemoteLogSegmentMetadataSnapshot(_) => Ok(()),
        }
    }

    fn change_state(&mut self, name: &str, state: i8, machines: &[Machine]) -> Result<(), String> {
        let segment = self
            .segments
            .get_mut(name)
            .expect("each name has a segment");
        let objects = objects_of(name).map(|key| self.written.get(&key));
        let before = segment.state;
        segment.state = before.max(state);
        match (before, state) {
            (COPY_STARTED, COPY_FINISHED) => {
                let [Some(log), Some(_), Some(_)] = objects else {
                    return Err(format!(
                        "the copy of {name} is finished, but one of its objects is missing"
                    ));
                };
                if !self.shared.contains(&format!("{name}.log")) {
                    return Err(format!(
                        "the copy of {name} is finished, but only a wrong store has its records"
                    ));
                }
                segment.batches = batch::batches(log)
                    .map_while(Result::ok)
                    .filter(|batch| batch.crc_holds())
                    .map(|batch| batch.header)
                    .collect();
                if let JobResult::Scanned(scanned) = work::run(Job::Scan { block: log.clone() }) {
                    let aborts = scanned
                        .batches
                        .iter()
                        .filter(|batch| batch.marker.is_some_and(|marker| !marker.commit));
                    segment.aborts = aborts.map(|batch| batch.header.base_offset).collect();
                }
                let end = segment
                    .batches
                    .iter()
                    .try_fold(segment.offsets.start, |next, header| {
                        (header.base_offset.0 == next).then(|| header.next_offset().0)
                    });
                if end != Some(segment.offsets.end) || log.len() != segment.size {
                    return Err(format!(
                        "{name}.log is corrupt, or does not have {}",
                        describe_offsets(&segment.offsets)
                    ));
                }
                let segment = &self.segments[name];
                let repeats = self.finished(segment.partition).filter(|other| {
                    other.condition == repairs::Condition::Intact
                        && (&other.offsets, &other.epochs) == (&segment.offsets, &segment.epochs)
                });
                if repeats.count() > EQUAL_COPIES_MAX {
                    return Err(format!(
                        "{name} is uploaded although the store has {EQUAL_COPIES_MAX} finished and intact copies of {}",
                        describe_offsets(&segment.offsets)
                    ));
                }
                // A later leader takes a gap before a finished copy for deleted records.
                let key = segment.partition;
                let earlier = self.partitions[&key].log_start..segment.offsets.start;
                if let Some(offset) = self.first_missing(key, earlier, |_| true)
                    && exists(machines, key.0)
                {
                    return Err(format!(
                        "the copy of {name} is finished before that of offset {offset}"
                    ));
                }
            }
            (COPY_FINISHED, DELETE_STARTED) if exists(machines, segment.partition.0) => {
                let (key, Range { start, end }) = (segment.partition, segment.offsets.clone());
                let synced = self.partitions[&key].durable_start;
                if let Some(offset) = self.first_missing(key, start.max(synced)..end, |_| true) {
                    return Err(format!(
                        "{name} is deleted, but offset {offset} has no other copy, and no replica has synced a log start above {synced}"
                    ));
                }
            }
            (_, DELETE_FINISHED) if objects.iter().any(Option::is_some) => {
                return Err(format!(
                    "the deletion of {name} is finished, but an object remains"
                ));
            }
            _ => {}
        }
        Ok(())
    }

    /// By their start.
    fn finished(&self, key: Key) -> impl Iterator<Item = &Segment> {
        self.copies_of(key)
            .filter(|segment| segment.state == COPY_FINISHED)
    }

    /// A partition's copies in any state, by their start.
    fn copies_of(&self, key: Key) -> impl Iterator<Item = &Segment> {
        let first = self.first_names.get(&key).into_iter();
        first
            .flat_map(|first| self.segments.range::<String, _>(first..))
            .map(|(_, segment)| segment)
            .take_while(move |segment| segment.partition == key)
    }

    /// The first offset of `range` that no finished copy has.
    fn first_missing(
        &self,
        key: Key,
        range: Range<i64>,
        accepts: impl Fn(&BatchHeader) -> bool,
    ) -> Option<i64> {
        (covered_end(self.finished(key), range.start, accepts)..range.end).next()
    }
}

/// How far the accepted batches of `segments` reach from `start` without a gap.
fn covered_end<'a>(
    segments: impl Iterator<Item = &'a Segment>,
    start: i64,
    accepts: impl Fn(&BatchHeader) -> bool,
) -> i64 {
    let mut end = start;
    for header in segments.flat_map(|segment| &segment.batches) {
        if (header.base_offset.0..header.next_offset().0).contains(&end) && accepts(header) {
            end = header.next_offset().0;
        }
    }
    end
}

/// Whether a batch belongs to the history of a log, as far as that is known.
fn has_epoch(node: &Node, log: LogId, header: &BatchHeader) -> bool {
    [-1, header.leader_epoch.0].contains(&node.store().epoch_at(log, header.base_offset).0)
}

/// The start of a tiered log after a power loss. A fault may have corrupted its checkpoint.
fn synced_start(machine: &Machine, view: &LogView<'_>) -> i64 {
    if machine.disk.was_faulty() {
        return view.durable_start.0;
    }
    let log = format!("{}-{}", view.topic, view.partition);
    medium::checkpoint(
        &machine.disk,
        (view.dir, &log),
        "log-start-offset-checkpoint",
    )
    .unwrap_or(0)
}

fn objects_of(segment: &str) -> [String; 3] {
    SUFFIXES.map(|suffix| format!("{segment}.{suffix}"))
}

fn key_of(view: &LogView<'_>) -> Key {
    (view.topic_id, view.partition.0)
}

fn replicas(machine: &Machine) -> impl Iterator<Item = (&Node, &Partition, LogView<'_>)> {
    machine.node().into_iter().flat_map(|node| {
        let open = node
            .partitions()
            .iter()
            .filter(|replica| replica.is_open() && !replica.is_truncating());
        open.filter_map(move |replica| {
            Some((
                node,
                replica,
                node.store()
                    .view(replica.log)
                    .filter(|view| view.health.is_online())?,
            ))
        })
    })
}

/// Includes a log that is closing: the step that begins to close it may also commit a record.
fn metadata_replicas(machine: &Machine) -> impl Iterator<Item = (&Partition, LogView<'_>)> {
    machine.node().into_iter().flat_map(|node| {
        let open = node.partitions().iter().filter(|replica| {
            replica.topic.as_str() == METADATA_TOPIC
                && replica.is_open()
                && !replica.is_truncating()
        });
        open.filter_map(move |replica| Some((replica, node.store().view(replica.log)?)))
            .filter(|(_, view)| {
                view.health.is_online() || (machine.stopping && !view.health.is_offline())
            })
    })
}

fn exists(machines: &[Machine], topic: Uuid) -> bool {
    newest_image(machines).is_some_and(|image| image.topics.by_id(topic).is_some())
}
