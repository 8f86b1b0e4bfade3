//! Requires a cause for everything that a node removes from a partition, in the step that removes
//! it. This covers followers and internal topics, which no client reads.
//!
//! The checker compares each log with its state before the step, and ignores the reasons that the
//! node reports. The step's effects are not carried out yet, so the disk still has what is removed.
//!
//! | Change | Rules |
//! |---|---|
//! | The log start or the local start advances | [`start`] |
//! | A cleaned segment replaces others | [`cleaning`] |
//! | A file of a tiered log is deleted, or the metadata log's start advances | [`evidence`] |
//! | A truncation ends | [`truncation`] |
//! | The log is deleted or set aside | [`disposal`] |
//!
//! It trusts the properties of a log, which `log_properties` compares with the metadata.
//!
//! | Removal | Causes | Reported as |
//! |---|---|---|
//! | The log start advances | A DeleteRecords request to this node, entire segments past their retention (by age only on the leader, and counted from their [`arrivals`]; by size only if the bytes that remain are synced), or the start of another replica | `lost` |
//! | Share state is pruned | Each removed snapshot has a later one or a tombstone, which is committed | `share-state` |
//! | A local segment of a tiered log | It is past its local retention, and its copy is verified | `tiered` |
//! | A local segment of a tiered log, without a copy | The synced checkpoint and the synced leader epochs both start above it | `tiered` |
//! | The metadata log's start advances | A synced snapshot reaches that far | `unsynced` |
//! | Compaction removes a record | It is aborted, or its key has a later record that is committed and synced | `lost` |
//! | Compaction removes the last tombstone of a key, or a marker | Its delete [`horizon`] has passed, no record of its key or batch of its transaction remains, and it is [`replicated`] | `compaction`, `undeleted`, `atomicity` |
//! | A follower truncates | Its leader lacks the first removed record or, in a compacted log, the last | `leader-epoch` |
//! | A log is deleted or set aside | It is unassigned or a duplicate, its disk has had a fault, or it is not electable and is compacted or being added. In the newest metadata, it is not in the ISR. | `assignment` |
//!
//! A truncation is not compared with the leader if it empties the log, or if the leader changes
//! meanwhile. A log on a disk that has had a fault may open with any start, which counts as
//! `damaged-replica`.

mod arrivals;
mod cleaning;
mod disposal;
mod evidence;
mod horizon;
mod replicated;
mod retention;
mod start;
mod truncation;

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_base::io::{DiskError, DiskOp, Effect, Input, Name};
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_group::Groups;
use trialog_log::{Extent, LogView};
use trialog_metadata::Image;
use trialog_partition::Partition;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::medium;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Grade, Invariant};
use trialog_sim_machine::{Machine, node_id};
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::{Check, NodeAudit, Step};
use trialog_sim_model::replicas::ReplicaChange;
use trialog_sim_model::{Log, Model};
use trialog_wire::ids::{DirId, LogId, Offset, PartitionIndex, Uuid};

use arrivals::Arrivals;
use horizon::Rewrite;
use replicated::{Assignments, Ends};
use retention::Policy;
use start::Starts;
use truncation::Tail;

/// The checker of removals.
#[derive(Clone, Debug, Default)]
pub(crate) struct Removals {
    processes: BTreeMap<MachineId, Process>,
    partitions: Partitions,
}

/// What the replicas of each partition have shown, on all nodes.
#[derive(Clone, Debug, Default)]
struct Partitions {
    arrivals: Arrivals,
    starts: Starts,
    ends: Ends,
}

/// A running node after its last step.
#[derive(Clone, Debug, Default)]
struct Process {
    /// In the order of the store.
    extents: Vec<(LogId, Extent)>,
    logs: BTreeMap<LogId, LogState>,
    /// The offset of its image and the number of its replicas, unless it is applying metadata.
    /// While that stays the same, so do the properties and leaders of its logs.
    metadata: Option<(Offset, usize)>,
    /// The names with which it has opened its directories.
    dirs: BTreeMap<DirId, Name>,
    /// The greatest time by which it could expire data. The clock may jump back during a cleaning pass.
    wall_ms_max: i64,
    /// A disk operation has failed for lack of space.
    was_disk_full: bool,
}

/// A topic id and a partition index.
type Key = (Uuid, PartitionIndex);

#[derive(Clone, Debug)]
struct LogState {
    key: Key,
    extent: Extent,
    /// `None` until the node has matched the log with its metadata.
    policy: Option<Policy>,
    is_leader: bool,
    /// It does not change from the request of a truncation to its end.
    tail: Option<Tail>,
    lasting: Lasting,
}

/// What the checker keeps of a log for as long as its process has it.
#[derive(Clone, Debug, Default)]
struct Lasting {
    assignments: Assignments,
    /// The last cleaned segment that the node has begun.
    rewrite: Option<Rewrite>,
    /// It has had properties without tiering.
    was_local: bool,
}

/// A replica after a step.
struct Replica<'a> {
    step: &'a Step<'a>,
    node: &'a Node,
    partition: &'a Partition,
    view: LogView<'a>,
}

/// A removal without a cause.
#[derive(Debug)]
struct Unexplained {
    invariant: Invariant,
    offset: i64,
    /// Continues a sentence whose subject is the node.
    what: String,
}

impl Check for Removals {
    fn on_input(&mut self, step: &Step<'_>, input: &Input, _: &mut Model) {
        if let Input::Frame { conn, frame } = input {
            self.partitions.starts.on_frame(step, *conn, frame);
        } else if let Input::Disk { result, .. } = input
            && matches!(result, Err(DiskError::Full))
        {
            let process = self.processes.entry(step.machine).or_default();
            process.was_disk_full = true;
        }
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        let machine = &step.machines[step.machine];
        let Some(node) = machine.node() else {
            return;
        };
        let process = self.processes.entry(step.machine).or_default();
        process.wall_ms_max = process
            .wall_ms_max
            .max(machine.clock.expiry_ms_max(step.now));
        process.compare_logs(step, node, &mut self.partitions, model);
        for effect in effects {
            if let Effect::Disk { op, .. } = effect {
                process.on_disk_op(step, node, op, &self.partitions.ends, model);
            }
        }
    }

    fn on_replica_change(&mut self, change: &ReplicaChange<'_>, _: &mut Model) {
        self.partitions.ends.note(change);
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.processes.remove(&machine);
        self.partitions.starts.on_process_end(machine);
    }

    fn on_node_audit(&mut self, audit: &NodeAudit<'_>, model: &mut Model) {
        if let Some(node) = audit.view.node() {
            self.partitions.arrivals.audit(audit.view, node, model);
        }
    }
}

impl Process {
    fn compare_logs(
        &mut self,
        step: &Step<'_>,
        node: &Node,
        partitions: &mut Partitions,
        model: &mut Model,
    ) {
        let Partitions {
            arrivals,
            starts,
            ends,
        } = partitions;
        let store = node.store();
        let metadata =
            (!node.is_applying_metadata()).then(|| (node.image().offset, node.partitions().len()));
        let has_same_metadata = metadata.is_some() && metadata == self.metadata;
        if has_same_metadata && store.extents().eq(self.extents.iter().copied()) {
            return;
        }
        self.metadata = metadata;
        let previous = std::mem::replace(&mut self.extents, store.extents().collect());
        for (index, &(log, extent)) in self.extents.iter().enumerate() {
            if has_same_metadata && previous.get(index) == Some(&(log, extent)) {
                continue;
            }
            let Some(view) = store.view(log) else {
                continue;
            };
            let mut before = self.logs.remove(&log);
            let lasting = before.as_mut().map(|it| std::mem::take(&mut it.lasting));
            let mut state = LogState {
                key: (view.topic_id, view.partition),
                extent,
                policy: None,
                is_leader: false,
                tail: None,
                lasting: lasting.unwrap_or_default(),
            };
            if view.topic_id == Uuid::METADATA_TOPIC {
                let before = before.map(|before| before.extent);
                evidence::check_metadata_start(step, &view, before, extent, model);
            } else if let Some(replica) = Replica::of(step, node, log) {
                state.lasting.update(&replica, ends);
                let before = before.filter(|before| before.policy.is_some());
                if extent.is_serving {
                    if let Some(before) = before.as_ref().filter(|it| it.extent.is_serving) {
                        arrivals.note_append(
                            step,
                            state.key,
                            before.extent.end.0..extent.end.0,
                            model,
                        );
                    } else {
                        arrivals.note_end(state.key, extent.end.0);
                    }
                    let result = starts.check(&replica, before.as_ref(), arrivals, model);
                    replica.report(result, model);
                }
                state.policy = Some(Policy::of(view.config));
                state.is_leader = replica.is_leader();
                state.tail = truncation::follow(&replica, before, extent, model);
            }
            self.logs.insert(log, state);
        }
        if self.logs.len() > self.extents.len() {
            let gone = Vec::from_iter(
                self.logs
                    .extract_if(.., |log, _| store.view(*log).is_none()),
            );
            for (_, state) in gone {
                // A crash during a move between log directories leaves two equal logs.
                let mut others = previous.iter().filter_map(|(log, _)| self.logs.get(log));
                if !others.any(|other| other.key == state.key) {
                    disposal::check_in_sync(step, node, &state, model);
                    disposal::check(step, node, &state, model);
                }
            }
        }
    }

    fn on_disk_op(
        &mut self,
        step: &Step<'_>,
        node: &Node,
        op: &DiskOp,
        ends: &Ends,
        model: &mut Model,
    ) -> Option<()> {
        if let DiskOp::MakeDir { name, dir, .. } | DiskOp::OpenDir { name, dir, .. } = op {
            self.dirs.insert(*dir, name.clone());
            return None;
        }
        let (dir, change) = SegmentChange::of(op)?;
        let replica = Replica::named(step, node, log_of(self.dirs.get(&dir)?.as_str()))?;
        let lasting = &mut self.logs.get_mut(&replica.partition.log)?.lasting;
        match change {
            SegmentChange::Rewrite => lasting.rewrite = Some(Rewrite::begin(&replica)),
            SegmentChange::Swap(base) => {
                let limits = cleaning::Limits {
                    wall_ms: self.wall_ms_max,
                    horizon_ms_min: (lasting.rewrite.take())
                        .and_then(|rewrite| rewrite.horizon_ms_min(model)),
                    laggard: lasting.assignments.laggard(&replica, ends),
                };
                replica.report(cleaning::check(&replica, base, limits), model);
            }
            SegmentChange::Deletion(base) if !lasting.was_local => {
                let result = evidence::check_segment(&replica, base, self.was_disk_full, model);
                replica.report(result, model);
            }
            SegmentChange::Deletion(_) => {}
        }
        Some(())
    }
}

/// A disk operation on the segment with this base offset.
enum SegmentChange {
    /// The node makes way for a cleaned segment.
    Rewrite,
    Swap(i64),
    Deletion(i64),
}

impl SegmentChange {
    fn of(op: &DiskOp) -> Option<(DirId, SegmentChange)> {
        let base = |name: &Name, suffix: &str| name.as_str().strip_suffix(suffix)?.parse().ok();
        if let DiskOp::Unlink { dir, name } = op {
            return base(name, cleaning::SUFFIX).map(|_| (*dir, SegmentChange::Rewrite));
        }
        let DiskOp::Rename { dir, from, to } = op else {
            return None;
        };
        let swap = base(from, cleaning::SUFFIX).map(SegmentChange::Swap);
        let change = swap.or_else(|| base(to, ".log.deleted").map(SegmentChange::Deletion))?;
        Some((*dir, change))
    }
}

impl Lasting {
    fn update(&mut self, replica: &Replica<'_>, ends: &Ends) {
        self.assignments.update(replica, ends);
        self.was_local |= replica.view.config.tiering.is_none();
        if let Some(rewrite) = &mut self.rewrite {
            rewrite.note_properties(replica);
        }
    }
}

/// The log in a directory. One that has moved was opened as `<log>.<id>-future`.
fn log_of(dir: &str) -> &str {
    let moved = dir
        .strip_suffix("-future")
        .and_then(|name| name.rsplit_once('.'));
    moved.map_or(dir, |(log, _)| log)
}

/// The latest metadata that a running node has.
pub(crate) fn newest_image(machines: &[Machine]) -> Option<&Image> {
    let images = machines.iter().filter_map(Machine::node).map(Node::image);
    images.max_by_key(|image| image.offset)
}

/// Names a range in a message.
pub(crate) fn describe_offsets(range: &Range<i64>) -> String {
    match range.end - range.start {
        ..=0 => "no offsets".to_owned(),
        1 => format!("the offset {}", range.start),
        _ => format!("the offsets {} to {}", range.start, range.end - 1),
    }
}

impl<'a> Replica<'a> {
    fn of(step: &'a Step<'a>, node: &'a Node, log: LogId) -> Option<Replica<'a>> {
        Some(Replica {
            step,
            node,
            partition: node.partitions().of(log)?,
            view: node.store().view(log)?,
        })
    }

    fn named(step: &'a Step<'a>, node: &'a Node, name: &str) -> Option<Replica<'a>> {
        let (topic, index) = name.rsplit_once('-')?;
        let topic = node.image().topics.id(topic)?;
        let log = node
            .store()
            .find(topic, PartitionIndex(index.parse().ok()?))?;
        Replica::of(step, node, log).filter(|replica| replica.view.health.is_online())
    }

    fn name(&self) -> String {
        format!("{}-{}", self.view.topic, self.view.partition)
    }

    fn key(&self) -> Key {
        (self.view.topic_id, self.view.partition)
    }

    fn is_leader(&self) -> bool {
        self.partition.assignment().leader.0 == node_id(self.step.machine)
    }

    fn disk(&self) -> &'a Disk {
        &self.step.machines[self.step.machine].disk
    }

    /// The segments that a power loss would leave. A record outside them justifies no removal.
    fn segments(&self) -> BTreeMap<i64, &'a [u8]> {
        medium::segments(&self.disk().durable_files(self.view.dir, &self.name()))
    }

    /// The segments that a killed process would leave.
    fn written_segments(&self) -> BTreeMap<i64, &'a [u8]> {
        let (disk, root, name) = (self.disk(), self.view.dir, self.name());
        let files = disk.list(root, &[&name]).unwrap_or_default();
        let contents = files
            .iter()
            .filter_map(|file| Some((file.as_str(), disk.content(root, &[&name], file)?)));
        medium::segments(&contents.collect())
    }

    /// Whether its files may differ from what the node has written.
    fn may_be_damaged(&self, model: &Model) -> bool {
        let (machine, replicas) = (self.step.machine, model.replicas());
        replicas.is_faulty(machine, Log::of(self.partition))
            || replicas.has_corrupt_time_index_in(machine, &self.name())
    }

    fn report(&self, result: Result<(), Unexplained>, model: &mut Model) {
        let Err(Unexplained {
            invariant,
            offset,
            what,
        }) = result
        else {
            return;
        };
        let (name, view) = (self.name(), &self.view);
        if self.may_be_damaged(model) {
            return model.exempt_in_log(Exemption::DamagedReplica, &name, offset..offset + 1);
        }
        let assignment = self.partition.assignment();
        let message = format!(
            "{name}: node {} {what} (log start {}, local start {}, high watermark {}, end {}; leader {} in epoch {})",
            node_id(self.step.machine),
            view.log_start,
            view.start,
            view.high_watermark,
            view.end,
            assignment.leader.0,
            assignment.leader_epoch
        );
        let subject = model.topics.subject_of_dir(&name, Some(offset));
        model.violate_of(subject, invariant.graded(Grade::UnsafeState), message);
    }
}
