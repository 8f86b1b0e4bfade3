//! `files-damaged`: one node or all end, and the [table of damage](trialog_sim_base::damage) is applied to the files of one before it starts again.
//!
//! The fault stays within the guarantee for one damaged broker. It spares the partitions that have no second electable replica, and the
//! other nodes get no further faults until the damaged replicas have caught up. If the node rejects its disk, an operator replaces it.
//!
//! - A run damages one broker only, and only while the others have no corrupt replica.
//! - It damages only partitions with default flushing, a minimum ISR of at least 2 and a second
//!   electable replica. Before it damages a journal, it copies the other partitions' batches to
//!   their segments. In the logs of internal and transactional topics it damages only the end, or
//!   the folder.
//! - Until the damaged replicas have caught up, the other nodes get no further fault. Each may return
//!   25 s or 50 s late. With a verification timeout of 0, they keep running.
//! - It damages a voter's metadata log only if the other voters return within that timeout of each
//!   other.
//! - If the node rejects its disk, an operator replaces it.
//! - A quarter of the seeds set `trialog.journal.dir`. That volume may be rolled back, emptied, or
//!   missing or another node's for one start.
//! - It leaves out files without their length or checksum markers, producer snapshots, wrong votes,
//!   and changed bytes of `meta.properties`.

use std::collections::BTreeSet;

use trialog_base::collect::set_of;
use trialog_base::event::Event as NodeEvent;
use trialog_core::node::Node;
use trialog_sim_base::Invariant;
use trialog_sim_base::Subject;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::damage::{Cell, Damage, Edit, Extent, How, Kind, Outcome, Scope, Snapshot};
use trialog_sim_base::disk::WrongMount;
use trialog_sim_base::faults::{self, Fault};
use trialog_sim_base::names::topic_number;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::text::Nanos;
use trialog_sim_env::inject::{Active, inject, repair};
use trialog_sim_env::{Actor, Hook, Signal, Stage};
use trialog_sim_machine::{Machine, node_id};
use trialog_sim_model::image::METADATA_LOG;
use trialog_sim_trace::Injection;

use super::TargetedFaults;
use super::targeted::new_disks::is_dispensable;
use super::voters::{can_lose_metadata, replace_disks};
use crate::plan::{NodeTarget, PlannedFault};
use crate::world::actors::operator::Operator;
use crate::world::host::{Env, Simulation};

/// How often the repair is checked, in nanoseconds.
const INTERVAL: u64 = 250 * MILLISECOND;
/// The nodes that are not late return within so many nanoseconds.
const DOWNTIME_MAX: u64 = 4 * SECOND;
/// A late node returns once or twice so much later, which is more than a restarted voter waits.
const LATENESS: u64 = 25 * SECOND;
/// No deadline of a phase runs while a node is down, so this one ends a wait for new disks.
const REPLACEMENT_TIMEOUT: u64 = 600 * SECOND;
/// How many cells are drawn for one damage, until one has a target and keeps within the guarantee.
const ATTEMPTS: usize = 40;

/// Injects `files-damaged`, and acts as the operator of the damaged node.
#[derive(Clone, Debug, Default)]
pub struct FileDamage {
    /// The latest fault that has begun.
    fault: Option<Active>,
    phase: Phase,
    /// The node may reject its disk, now or when it reads the damaged file.
    may_reject_disk: bool,
    needs_new_disks: bool,
    /// The victim may elect a controller with one other voter, before the third has returned.
    spares_metadata: bool,
    /// The latest process of the victim has started without its journal volume, and must exit.
    lacks_journal_volume: bool,
    /// How long the victim has waited for new disks since the faults ended.
    waited: u64,
}

#[derive(Clone, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// The nodes run on, so that these contents of the log directories become an older version.
    Aging(Vec<Snapshot>),
    /// The victim's process is ending.
    Down(Vec<Snapshot>),
    Repairing,
}

pub(super) fn begin(env: &mut Env, mut fault: Active) {
    env.with(|actor: &mut FileDamage, env| {
        // Damage can stay hidden, so a run damages only one node.
        fault.machine = actor.victim().unwrap_or(fault.machine);
        let victim = &env.machines[fault.machine];
        if matches!(actor.phase, Phase::Idle) && victim.roles().broker && victim.serves() {
            let older = (0..victim.disk.roots()).map(|root| victim.disk.snapshot(root));
            actor.phase = Phase::Aging(older.collect());
            env.set_timer::<FileDamage>(env.now + fault.draws.millis(50, 2500));
            actor.fault = Some(fault);
        }
    });
}

/// Applies a damage to a machine that is down, and reports it to the checkers.
pub fn apply(env: &mut Env, machine: MachineId, root: usize, damage: &Damage) {
    let logs = affected_logs(env, machine, root, damage);
    if logs.iter().any(|log| log == METADATA_LOG) {
        env.host.checker.metadata_log_lost(machine, &env.machines);
    }
    for log in logs {
        env.host.checker.replica_damaged(machine, &log, damage);
    }
    env.machines[machine].disk.edit(root, &damage.edits);
    env.emit_fault(machine, || Injection::Corruption {
        fault: Fault::FilesDamaged.name(),
        path: format!("/data/{root}/{} ({})", damage.path, damage.cell),
        byte: None,
    });
}

impl Actor<Simulation> for FileDamage {
    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Process, Hook::Event]
    }

    fn on_timer(&mut self, env: &mut Env) {
        match std::mem::take(&mut self.phase) {
            Phase::Aging(older) => self.end_processes(env, older),
            Phase::Repairing => self.check_repair(env),
            phase @ (Phase::Idle | Phase::Down(_)) => self.phase = phase,
        }
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        if self.victim() != Some(machine) {
            return;
        }
        self.lacks_journal_volume &= !matches!(signal, Signal::Starting { .. });
        match signal {
            Signal::Exiting { is_expected, .. } if self.lacks_journal_volume => {
                **is_expected = true
            }
            Signal::Ready if self.lacks_journal_volume => {
                let message = format!(
                    "node {} serves without its journal volume",
                    node_id(machine)
                );
                env.host
                    .checker
                    .violate_of(Subject::Node(machine), Invariant::Lost, message);
            }
            Signal::Starting { is_held } if self.needs_new_disks => {
                **is_held |= !self.replace_disks(env, machine);
            }
            Signal::Starting { .. } if let Phase::Down(older) = &mut self.phase => {
                let older = std::mem::take(older);
                self.damage_files(env, machine, &older);
                self.hide_journal_volume(env, machine);
                self.await_repair(env);
            }
            // Another fault's disk failure has its own repair, which needs no other node.
            Signal::Exiting { is_expected, .. }
                if self.may_reject_disk
                    && (self.needs_new_disks || !env.machines[machine].has_disk_failure) =>
            {
                **is_expected = true;
                self.on_disk_rejected(env, machine);
            }
            Signal::Event(NodeEvent::DirectoryFailed { .. })
                if self.may_reject_disk && !env.machines[machine].has_disk_failure =>
            {
                self.on_disk_rejected(env, machine);
            }
            _ => {}
        }
    }
}

impl FileDamage {
    /// Whether a fault would break the conditions of the guarantee: a second node is damaged, or a voter does not return in time.
    pub fn rules_out(&self, fault: &PlannedFault) -> bool {
        let is_on_victim = self
            .victim()
            .is_some_and(|victim| fault.node == Some(NodeTarget::Id(victim + 1)));
        let is_harmless = match fault.kind {
            Fault::Reset => true,
            Fault::ProcessCrash | Fault::PowerCut => is_on_victim && fault.trigger.is_none(),
            kind => kind.spec().scope == faults::Scope::Client,
        };
        matches!(self.phase, Phase::Down(_) | Phase::Repairing) && !is_harmless
    }

    fn victim(&self) -> Option<MachineId> {
        self.fault.as_ref().map(|fault| fault.machine)
    }

    fn end_processes(&mut self, env: &mut Env, older: Vec<Snapshot>) {
        let Some(fault) = self.fault.as_mut() else {
            return;
        };
        if env.stage != Stage::Safety || !others_are_intact(env, fault.machine) {
            return;
        }
        env.with(|targeted: &mut TargetedFaults, _| targeted.disarm());
        repair(env, false);
        let kinds = [Fault::ProcessCrash, Fault::ProcessCrash, Fault::PowerCut];
        let timeout_ms = env.machines[fault.machine]
            .config()
            .trialog_leader_verification_timeout_ms();
        let cases = if timeout_ms > 0 { 6 } else { 2 };
        let (kind, machines) = match fault.draws.below(cases) {
            0 => (Fault::CleanRestart, fault.machine..fault.machine + 1),
            1 => (fault.draws.pick(&kinds), fault.machine..fault.machine + 1),
            _ => (fault.draws.pick(&kinds), 0..env.machines.len()),
        };
        let is_late = fault.draws.one_in(3);
        let is_staggered = is_late && fault.draws.one_in(2);
        let victim_votes = env.machines[fault.machine].roles().controller;
        let voters_wait = timeout_ms.unsigned_abs() * MILLISECOND > 2 * DOWNTIME_MAX;
        self.spares_metadata = victim_votes && machines.len() > 1 && (is_staggered || !voters_wait);
        for machine in machines {
            let mut step = fault.step(kind, machine);
            // The first broker to return is the most likely to be elected.
            let downtime_max = match machine == fault.machine && !fault.draws.one_in(3) {
                true => 20 * MILLISECOND,
                false => DOWNTIME_MAX,
            };
            step.duration = step.duration.min(Some(Nanos(downtime_max)));
            // Separate controllers return at once, so that the damaged broker is elected.
            if is_late
                && machine != fault.machine
                && (victim_votes || env.machines[machine].roles().broker)
            {
                let lateness = if is_staggered {
                    fault.draws.pick(&[0, LATENESS, 2 * LATENESS])
                } else {
                    LATENESS
                };
                step.duration = step.duration.map(|Nanos(time)| Nanos(time + lateness));
            }
            inject(env, &step);
        }
        self.phase = Phase::Down(older);
    }

    fn damage_files(&mut self, env: &mut Env, machine: MachineId, older: &[Snapshot]) {
        let Some(fault) = self.fault.as_mut() else {
            return;
        };
        let is_replaceable = is_replaceable(env, machine);
        for _ in 0..fault.draws.pick(&[1, 1, 2, 4]) {
            let root = fault.draws.index(older.len());
            let now = env.machines[machine].disk.snapshot(root);
            let damage = (0..ATTEMPTS).find_map(|_| {
                let damage = if env.machines[machine].disk.has_journal_volume()
                    && fault.draws.one_in(4)
                {
                    now.damage_journal_volume(fault.draws.one_in(2).then_some(&older[root]))?
                } else {
                    let cell = draw_cell(fault, &now)?;
                    let path = now.draw_target(cell, &older[root], |_| true, &mut fault.draws)?;
                    now.damage(cell, path, Extent::draw(&mut fault.draws), &older[root])
                };
                let is_spared = self.spares_metadata
                    && (affected_logs(env, machine, root, &damage).iter())
                        .any(|log| log == METADATA_LOG);
                (!is_spared && is_guaranteed(env, machine, &now, &damage, is_replaceable))
                    .then_some(damage)
            });
            let Some(damage) = damage else { continue };
            if damage.cell.kind == Kind::Journal {
                spare_unprotected(env, machine, root, &now);
            }
            self.may_reject_disk |= may_reject_disk(&damage);
            apply(env, machine, root, &damage);
            env.count(fault.name());
            if matches!(damage.outcome, Outcome::ShortTail | Outcome::OlderLog) {
                env.count("undetectable-damage");
            }
        }
    }

    fn hide_journal_volume(&mut self, env: &mut Env, machine: MachineId) {
        let disk = &mut env.machines[machine].disk;
        if let Some(fault) = &mut self.fault
            && disk.needs_journal_volume()
            && fault.draws.one_in(3)
        {
            disk.mount_wrongly(
                fault
                    .draws
                    .pick(&[WrongMount::Missing, WrongMount::Foreign]),
            );
            self.lacks_journal_volume = true;
        }
    }

    fn await_repair(&mut self, env: &mut Env) {
        if !matches!(
            std::mem::replace(&mut self.phase, Phase::Repairing),
            Phase::Repairing
        ) {
            env.set_timer::<Self>(env.now + INTERVAL);
        }
    }

    fn check_repair(&mut self, env: &mut Env) {
        let Some(victim) = self.victim() else { return };
        if self.needs_new_disks && env.machines[victim].runs() {
            env.end_process(victim, Fault::ProcessCrash, SECOND);
        }
        if self.needs_new_disks && env.stage != Stage::Safety {
            self.waited += INTERVAL;
            if self.waited > REPLACEMENT_TIMEOUT {
                let message = format!(
                    "node {} needs new disks, but the other nodes have not taken over",
                    node_id(victim)
                );
                env.host
                    .checker
                    .violate_of(Subject::Node(victim), Invariant::Progress, message);
            }
        }
        let has_caught_up = env.host.checker.audit_damaged(&env.machines);
        if !has_caught_up || self.needs_new_disks || !env.machines[victim].serves() {
            self.await_repair(env);
        }
    }

    fn on_disk_rejected(&mut self, env: &mut Env, machine: MachineId) {
        env.machines[machine].has_disk_failure = true;
        self.needs_new_disks = true;
        self.await_repair(env);
    }

    /// Returns false while the other nodes have yet to take over.
    fn replace_disks(&mut self, env: &mut Env, machine: MachineId) -> bool {
        let is_due = is_dispensable(env, machine, false)
            && env.actor::<Operator>().can_lose_replica(env, machine);
        if let Some(fault) = self.fault.as_mut().filter(|_| is_due) {
            env.emit_fault(machine, || Injection::DisksReplaced);
            replace_disks(env, fault, machine);
            env.host.checker.damaged_disks_replaced(machine);
            env.count("rejected-disk");
            self.may_reject_disk = false;
            self.needs_new_disks = false;
        }
        is_due
    }
}

/// Favours the cells that no local check can detect, the other files with records, and shell patterns.
fn draw_cell(fault: &mut Active, now: &Snapshot) -> Option<Cell> {
    let (class, kinds) = (fault.draws.below(5), now.kinds());
    let cells = Cell::all().filter(|cell| {
        kinds.contains(&cell.kind)
            && match class {
                0 => cell.outcome() == Outcome::ShortTail,
                1 => matches!(cell.outcome(), Outcome::ShortTail | Outcome::OlderLog),
                2 => matches!(cell.kind, Kind::Journal | Kind::Segment),
                3 => {
                    cell.how == How::Matched
                        && matches!(cell.kind, Kind::Segment | Kind::OffsetIndex)
                }
                _ => true,
            }
    });
    fault.draws.choose(cells)
}

/// Whether the other nodes have all their data, and will keep it.
fn others_are_intact(env: &Env, victim: MachineId) -> bool {
    let mut others = (0..env.machines.len()).filter(|at| *at != victim);
    others.all(|at| {
        let machine = &env.machines[at];
        let may_register_unclean =
            machine.has_new_disks() || machine.disk.was_faulty() || has_lost_directory(env, at);
        machine.runs()
            && !machine.has_disk_failure
            && machine.paused_until <= env.now + SECOND
            && (machine.serves() || !may_register_unclean)
            && !env.host.checker.replicas().has_corrupt_replica(at)
    }) && !env.actor::<TargetedFaults>().replaces_disks()
}

/// Whether a directory has failed since the broker's last registration. Its next one then removes it
/// from every ELR.
fn has_lost_directory(env: &Env, machine: MachineId) -> bool {
    let nodes = env.machines.iter().filter_map(Machine::node);
    let image = nodes.map(Node::image).max_by_key(|image| image.offset);
    let broker = image.and_then(|image| image.brokers.get(&node_id(machine)));
    let roots = env.machines[machine].disk.roots();
    broker.is_some_and(|broker| (1..roots).contains(&broker.log_dirs.len()))
}

/// Whether the cluster keeps all records and its quorum without the disks of this machine.
fn is_replaceable(env: &Env, machine: MachineId) -> bool {
    let disk = &env.machines[machine].disk;
    let mut logs = (0..disk.roots()).flat_map(|root| logs(&disk.snapshot(root)));
    logs.all(|log| log == METADATA_LOG || env.host.checker.is_protected(machine, &log))
        && can_lose_metadata(env, machine)
        && env.actor::<Operator>().can_lose_replica(env, machine)
        && env.actor::<Operator>().changes().next().is_none()
}

fn may_reject_disk(damage: &Damage) -> bool {
    let is_of_node =
        damage.cell.kind.scope() == Scope::Directory || damage.folder() == METADATA_LOG;
    is_of_node && damage.cell.kind != Kind::Journal && damage.outcome != Outcome::Unaffected
}

/// Whether replication must hide this damage from the clients.
fn is_guaranteed(
    env: &Env,
    machine: MachineId,
    now: &Snapshot,
    damage: &Damage,
    is_replaceable: bool,
) -> bool {
    let (Cell { kind, how }, log) = (damage.cell, damage.folder());
    match damage.outcome {
        // A leader serves these without noticing, and no other replica is consulted.
        Outcome::Hole | Outcome::WrongProducers | Outcome::ForgottenVote => false,
        _ if (kind, how) == (Kind::OffsetIndex, How::Matched) => true,
        // The checkers identify a voter by its directory id, which may change.
        _ if kind == Kind::MetaProperties && !matches!(how, How::Missing | How::Empty) => false,
        _ if kind == Kind::Journal && !can_spare_unprotected(env, machine, now) => false,
        // Without the manifest, a damaged journal takes all logs of its directory offline.
        _ if may_reject_disk(damage) || kind == Kind::Manifest => is_replaceable,
        _ if kind.scope() == Scope::Directory || log == METADATA_LOG => true,
        // The models of groups and transactions read their logs from the disks, so damage to those must not outlast the recovery.
        _ if log
            .rsplit_once('-')
            .and_then(|(topic, _)| topic_number(topic))
            .is_none() =>
        {
            let is_at_end = kind == Kind::Segment
                && !now.is_closed_segment(&damage.path)
                && !matches!(how, How::Zeroed | How::Flipped);
            (is_at_end || kind.is_folder()) && env.host.checker.is_protected(machine, log)
        }
        _ => env.host.checker.is_protected(machine, log),
    }
}

/// A corrupt log still needs the journal, which alone shows that its active segment is not torn.
fn can_spare_unprotected(env: &Env, machine: MachineId, now: &Snapshot) -> bool {
    let checker = &env.host.checker;
    logs(now)
        .iter()
        .all(|log| match checker.topics.subject_of_dir(log, None) {
            Subject::Partition(tp, _) if checker.replicas().is_corrupt_on(machine, tp) => {
                checker.is_protected(machine, log)
            }
            _ => true,
        })
}

/// Makes the logs that have no second electable replica independent of the journal.
fn spare_unprotected(env: &mut Env, machine: MachineId, root: usize, now: &Snapshot) {
    for log in logs(now) {
        if !env.host.checker.is_protected(machine, &log) {
            let (disk, folder) = (&mut env.machines[machine].disk, format!("{log}/"));
            disk.write_back(root, &log);
            let markers = now.iter().filter(|(path, _)| {
                path.starts_with(&folder) && Kind::of(path) == Some(Kind::JournalMarker)
            });
            let edits = Vec::from_iter(markers.map(|(path, _)| Edit::Remove(path.to_owned())));
            disk.edit(root, &edits);
        }
    }
}

/// The names of the logs that may differ from what their node has written.
fn affected_logs(env: &Env, machine: MachineId, root: usize, damage: &Damage) -> Vec<String> {
    if damage.cell.kind.scope() != Scope::Directory {
        return vec![damage.folder().to_owned()];
    }
    let mut logs = logs(&env.machines[machine].disk.snapshot(root));
    // The metadata log bypasses the journal.
    logs.retain(|log| log != METADATA_LOG || may_reject_disk(damage));
    Vec::from_iter(logs)
}

fn logs(snapshot: &Snapshot) -> BTreeSet<String> {
    let folders = snapshot.iter().filter(|(path, _)| {
        matches!(
            Kind::of(path),
            Some(Kind::PartitionFolder | Kind::MetadataFolder)
        )
    });
    set_of(folders.map(|(path, _)| path.trim_end_matches('/').to_owned()))
}
