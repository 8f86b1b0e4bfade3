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
//! | A truncation ends | [`truncation`] |
//! | The log is deleted or set aside | [`disposal`] |
//!
//! It trusts the properties of a log, which `log_properties` compares with the metadata.
//!
//! | Removal | Causes | Reported as |
//! |---|---|---|
//! | The log start advances | A DeleteRecords request to this node, entire segments past their retention (by age only on the leader, and counted from their [`arrivals`]), or the start of another replica | `lost` |
//! | Share state is pruned | Each removed snapshot has a later one, or a tombstone | `share-state` |
//! | A local segment of a tiered log | It is past its local retention, and its copy is verified | `tiered` |
//! | Compaction removes a record | It is aborted, or its key has a later record that is committed and synced | `lost` |
//! | Compaction removes the last tombstone of a key, or a marker | Its delete horizon has passed, and no record of its key or transaction remains | `compaction`, `undeleted`, `atomicity` |
//! | A follower truncates | Its leader lacks the first removed record or, in a compacted log, the last | `leader-epoch` |
//! | A log is deleted or set aside | It is unassigned or a duplicate, its disk has had a fault, or it is not electable and is compacted or being added | `assignment` |
//!
//! A truncation is not compared with the leader if it empties the log, or if the leader changes
//! meanwhile. A log on a disk that has had a fault may open with any start, which counts as
//! `damaged-replica`.

mod arrivals;
mod cleaning;
mod disposal;
mod retention;
mod start;
mod truncation;

use std::collections::BTreeMap;

use trialog_core::coordinator::TraceEvent;
use trialog_core::group::Groups;
use trialog_core::ids::{DirId, LogId, Offset, PartitionIndex, Uuid};
use trialog_core::io::{DiskOp, Effect, Input, Name};
use trialog_core::log::{Extent, LogView};
use trialog_core::node::Node;
use trialog_core::partition::Partition;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::ids::name_of;
use trialog_sim_base::machine::node_id;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::{Check, NodeAudit, Step};
use trialog_sim_model::{Model, medium};

use crate::retained::log_of;
use arrivals::Arrivals;
use retention::Policy;
use start::Starts;
use truncation::Tail;

/// The checker of removals.
#[derive(Clone, Debug, Default)]
pub(crate) struct Removals {
    /// A scenario changes disks and tiers without reporting that to the model.
    is_scenario: bool,
    processes: BTreeMap<MachineId, Process>,
    arrivals: Arrivals,
    starts: Starts,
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

impl Removals {
    pub(crate) fn exempt_scenario(&mut self) {
        self.is_scenario = true;
    }
}

impl Check for Removals {
    fn on_input(&mut self, step: &Step<'_>, input: &Input, _: &mut Model) {
        if let Input::Frame { conn, frame } = input {
            self.starts.on_frame(step, *conn, frame);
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
        let Some(node) = machine.node().filter(|_| !self.is_scenario) else {
            return;
        };
        let process = self.processes.entry(step.machine).or_default();
        process.wall_ms_max = process
            .wall_ms_max
            .max(machine.clock.expiry_ms_max(step.now));
        process.compare_logs(step, node, &mut self.starts, &mut self.arrivals, model);
        for effect in effects {
            if let Effect::Disk { op, .. } = effect {
                process.on_disk_op(step, node, op, model);
            }
        }
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.processes.remove(&machine);
        self.starts.on_process_end(machine);
    }

    fn on_node_audit(&mut self, audit: &NodeAudit<'_>, model: &mut Model) {
        if let Some(node) = audit.view.node() {
            self.arrivals.audit(audit.view, node, model);
        }
    }
}

impl Process {
    fn compare_logs(
        &mut self,
        step: &Step<'_>,
        node: &Node,
        starts: &mut Starts,
        arrivals: &mut Arrivals,
        model: &mut Model,
    ) {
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
            let before = self.logs.remove(&log);
            let mut state = LogState {
                key: (view.topic_id, view.partition),
                extent,
                policy: None,
                is_leader: false,
                tail: None,
            };
            if let Some(replica) = Replica::of(step, node, log) {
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
                    disposal::check(step, node, &state, model);
                }
            }
        }
    }

    fn on_disk_op(&mut self, step: &Step<'_>, node: &Node, op: &DiskOp, model: &mut Model) {
        if let DiskOp::MakeDir { name, dir, .. } | DiskOp::OpenDir { name, dir, .. } = op {
            self.dirs.insert(*dir, name.clone());
        } else if let DiskOp::Rename { dir, from, .. } = op
            && let Some(base) = from.as_str().strip_suffix(cleaning::SUFFIX)
            && let Ok(base) = base.parse::<i64>()
            && let Some(name) = self.dirs.get(dir)
            && let Some(replica) = Replica::named(step, node, log_of(name.as_str()))
        {
            replica.report(cleaning::check(&replica, base, self.wall_ms_max), model);
        }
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

    /// Whether its files may differ from what the node has written.
    fn may_be_damaged(&self, model: &Model) -> bool {
        let name = self.name();
        // The model finds damage by name, and so not in a topic that is deleted or recreated.
        let is_suspect = match model.topics.subject_of_dir(&name, None) {
            Subject::Partition(tp, _) => {
                name_of(tp.topic) != tp.topic || model.corruption.has_corrupt_time_index(tp)
            }
            _ => !name.starts_with("__"),
        };
        model.is_dir_corrupt(self.step.machine, &name) || (is_suspect && self.disk().was_faulty())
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
        model.violate_of(subject, invariant, message);
    }
}
