//! Faults that destroy acknowledged records on one broker: its disks are wiped, restored from a file copy, or rolled back to a snapshot.
//!
//! They are injected after the final read, without clients, so the checkers of the main run need no exemption for the lost records. This
//! module checks what must still hold: every partition is served again, and the other brokers keep what they had.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use trialog_base::config::broker_key;
use trialog_base::io::Name;
use trialog_log::LogView;
use trialog_partition::follower::TAIL_FILE_PREFIX;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::disk::Disk;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_env::{Actor, Stage, newest};
use trialog_sim_machine::Machine;
use trialog_sim_model::Log;
use trialog_sim_model::replicas::{Phase, ReplicaHistory, ReplicaId};
use trialog_sim_trace::Injection;
use trialog_wire::ids::{Offset, PartitionIndex, Uuid};
use trialog_wire::wire::batch;

use super::lost_metadata::LostMetadata;
use super::rehearsal::rehearse_restore;
use crate::plan::Plan;
use crate::world::actors::ending::phase_end;
use crate::world::actors::tiering::{StoreOperator, Tiering};
use crate::world::host::{Env, Simulation};

/// How long followers are watched after every broker serves again, in nanoseconds.
const WATCH: u64 = 5 * SECOND;

/// How late a broker returns at most after a restore. A restored voter may wait for it.
const LATENESS_MAX: u64 = 20 * SECOND;

type Key = (Uuid, PartitionIndex);

/// The disaster that ends the run, and the backups that it restores.
#[derive(Clone, Debug, Default)]
pub struct Disasters {
    planned: Option<(Fault, MachineId)>,
    backups: BTreeMap<MachineId, Disk>,
    /// The offset of the last voters record in the victim's backup.
    backed_up_voters: Option<Offset>,
    /// The plan measures no incident of its own, so a rehearsed restore may end it.
    may_rehearse: bool,
}

impl Actor<Simulation> for Disasters {
    fn start(&mut self, _: &mut Env, plan: &Plan) {
        self.may_rehearse = plan.expect.is_none() && !plan.skips_self_checks;
    }

    fn finish(&mut self, env: &mut Env) {
        if self.may_rehearse && self.planned.is_none() {
            rehearse_restore(env);
        }
        self.run_disaster(env);
    }
}

impl Disasters {
    /// Plans `fault` for the end of the run, and takes the backup that it needs now.
    pub fn plan_disaster(&mut self, env: &mut Env, machine: MachineId, fault: Fault) {
        let victim = &env.machines[machine];
        let mut others = env
            .machines
            .iter()
            .enumerate()
            .filter(|(at, _)| *at != machine);
        // A backup that is older than `delete.retention.ms` lacks tombstones of `__consumer_offsets` that no replica has any more.
        // Kafka's `Cleaner.shouldRetainRecord` considers only the delete horizon, so deleted members would return there too.
        let keeps_tombstones =
            victim.property(broker_key::LOG_CLEANER_DELETE_RETENTION_MS) >= 3_600_000;
        let is_possible = env.is_cluster
            && (fault == Fault::DisksWiped || keeps_tombstones)
            && victim.roles().broker
            && victim.serves()
            && !victim.has_disk_failure
            && others.any(|(_, other)| other.roles().controller);
        if is_possible && self.planned.is_none() {
            self.planned = Some((fault, machine));
            if fault != Fault::DisksWiped {
                let record = env
                    .host
                    .checker
                    .voters()
                    .record_in_force(&env.machines[machine]);
                self.backed_up_voters = record.map(|record| record.offset);
                self.back_up(env, machine);
            }
        }
    }

    /// Copies the disks of a machine as a process sees them now.
    pub fn back_up(&mut self, env: &mut Env, machine: MachineId) {
        let mut backup = env.machines[machine].disk.clone();
        backup.crash(&mut env.choices);
        backup.set_full(false);
        self.backups.insert(machine, backup);
    }

    /// The disks of a machine at its last backup.
    pub fn backup(&self, machine: MachineId) -> Option<&Disk> {
        self.backups.get(&machine)
    }

    /// Wipes or restores the disks of a machine whose process has ended.
    ///
    /// # Errors
    /// The process runs, or the machine has no backup.
    pub fn destroy_disks(
        &mut self,
        env: &mut Env,
        machine: MachineId,
        fault: Fault,
    ) -> Result<(), &'static str> {
        const INCARNATIONS: &str = "trialog-incarnations";
        let is_dynamic = env.host.checker.voters().committed().is_dynamic();
        if env.machines[machine].runs() {
            return Err("the node is running");
        }
        env.with(|lost: &mut LostMetadata, env| lost.note_lost_metadata(env, machine));
        let victim = &mut env.machines[machine];
        if fault == Fault::DisksWiped {
            victim.replace_disks(is_dynamic);
            return Ok(());
        }
        let backup = self.backups.get(&machine);
        let mut backup = backup.ok_or("the node has no backup")?.clone();
        // The worst case: the broker has not restarted since the backup, so its list of incarnations reveals nothing.
        for root in 0..backup.roots() {
            let list = victim.disk.content(root, &[], INCARNATIONS);
            if let Some((name, list)) = Name::new(INCARNATIONS).zip(list) {
                backup.install(root, None, &name, list);
            }
        }
        victim.disk = backup;
        victim.disk.note_fault();
        if fault == Fault::DisksRestored {
            victim.renew_files();
        }
        Ok(())
    }

    /// Injects the planned disaster, if the run has passed and left a healthy cluster.
    fn run_disaster(&mut self, env: &mut Env) {
        let Some((fault, victim)) = self.planned.take() else {
            return;
        };
        if env.stage != Stage::Over || env.host.checker.violation().is_some() {
            return;
        }
        let Some(committed) = committed_if_healthy(env) else {
            return;
        };
        if !self.quorum_survives(env, victim, fault) {
            return;
        }
        env.restarts = false;
        // One broker returns late if the quorum can spare it, so that the victim has a chance to be elected.
        let voters = env.host.checker.voters().committed();
        let late = (0..env.brokers).find(|at| {
            *at != victim && (voters.len() >= 3 || !voters.contains(env.machines[*at].replica()))
        });
        // When all nodes fail together, every replica stays eligible to lead.
        for machine in 0..env.machines.len() {
            if Some(machine) == late && fault == Fault::DisksRolledBack {
                // A crash would set its high watermarks back to the last checkpoint.
                let session = env.machines[machine].property(broker_key::BROKER_SESSION_TIMEOUT_MS);
                env.machines[machine].paused_until =
                    env.now + session.unsigned_abs() * MILLISECOND + WATCH;
            } else if machine == victim || fault != Fault::DisksWiped {
                env.end_process(machine, Fault::ProcessCrash, 0);
            }
        }
        if self.destroy_disks(env, victim, fault).is_ok() {
            env.emit_fault(victim, || Injection::Begin {
                fault: fault.name(),
            });
            env.count(fault.name());
            recover(env, victim, late, fault, &committed);
        }
    }

    /// A dynamic quorum needs a majority without the victim. A controller that is restored to an earlier voter set could elect itself
    /// with the voters of that time: KIP-853 detects a lost disk by its directory id, which a backup keeps.
    fn quorum_survives(&self, env: &Env, victim: MachineId, fault: Fault) -> bool {
        let (host, voters) = (&env.machines[victim], env.host.checker.voters().committed());
        let current = env
            .host
            .checker
            .voters()
            .last_committed()
            .map(|record| record.offset);
        !host.has_dynamic_quorum()
            || !host.roles().controller
            || (voters.len() >= 3 || !voters.contains(host.replica()))
                && (fault == Fault::DisksWiped || self.backed_up_voters == current)
    }
}

/// The offset that must survive in each partition. `None` unless all nodes serve the same metadata and all replicas are intact and in sync.
pub(super) fn committed_if_healthy(env: &Env) -> Option<BTreeMap<Key, Offset>> {
    let image = newest(&env.machines)?;
    let is_current = |machine: &Machine| {
        let node = machine.node().filter(|node| node.is_ready());
        node.is_some_and(|node| node.quorum().next_offset() == image.offset.next())
    };
    env.machines.iter().all(is_current).then_some(())?;
    let partitions = image.topics.partitions_after(None);
    let committed = partitions.map(|(topic, index, state)| {
        let name = &image.topics.by_id(topic)?.name;
        let subject = env
            .host
            .checker.topics.subject_of_dir(&format!("{name}-{index}"), None);
        let is_corrupt =
            matches!(subject, Subject::Partition(tp, _) if env.host.checker.replicas().is_corrupt(tp));
        (!is_corrupt && state.isr.len() == state.replicas.len()).then_some(())?;
        let key = (topic, PartitionIndex(index));
        let rules = env.host.checker.topics.rules_in(image, topic);
        let may_lose = state.replicas.len() == 1 || rules.loose_flush || rules.unclean;
        let end = env.serving_leader(key)?.0.high_watermark();
        Some((key, if may_lose { Offset(0) } else { end }))
    });
    committed.collect()
}

fn recover(
    env: &mut Env,
    victim: MachineId,
    late: Option<MachineId>,
    fault: Fault,
    committed: &BTreeMap<Key, Offset>,
) {
    let mut watch = Watch {
        victim,
        committed,
        kept: BTreeMap::new(),
    };
    for absent in [late, None] {
        for machine in (0..env.machines.len()).filter(|at| Some(*at) != absent) {
            if !env.machines[machine].runs() {
                env.start(machine);
            }
        }
        let is_bounded = absent.is_some() && fault == Fault::DisksRestored;
        let returns_at = is_bounded.then_some(env.now + LATENESS_MAX);
        run_nodes(env, &mut watch, |env| {
            returns_at.is_some_and(|at| env.now >= at)
                || env.machines.iter().all(|machine| {
                    !machine.runs() || machine.serves() && machine.paused_until <= env.now
                })
        });
    }
    let until = env.now + WATCH;
    run_nodes(env, &mut watch, |env| env.now >= until);
    run_nodes(env, &mut watch, |env| {
        committed
            .keys()
            .all(|key| env.serving_leader(*key).is_some())
    });
    for (key, expected) in committed {
        let (invariant, problem) = match env.serving_leader(*key) {
            None => (Invariant::Progress, "has no leader that serves".to_owned()),
            // A broker cannot detect the rollback of a snapshot. Then the other replicas keep the records, which `Watch` checks.
            Some((_, end)) if end < *expected && fault != Fault::DisksRolledBack => (
                Invariant::Lost,
                format!("ends at offset {end} on its leader, but was committed up to {expected}"),
            ),
            Some(_) => continue,
        };
        let topic = newest(&env.machines).and_then(|image| image.topics.by_id(key.0));
        let name = topic.map_or("", |topic| topic.name.as_str());
        let message = format!(
            "after {} on node {}, {name}-{} {problem}",
            fault.name(),
            victim + 1,
            key.1
        );
        env.host.checker.violate_of(
            Subject::log(format_args!("{name}-{}", key.1)),
            invariant,
            message,
        );
    }
}

/// Like [`run_nodes`], with no records to watch.
pub(super) fn run_nodes_until(env: &mut Env, done: impl Fn(&Env) -> bool) {
    let mut watch = Watch {
        victim: 0,
        committed: &BTreeMap::new(),
        kept: BTreeMap::new(),
    };
    run_nodes(env, &mut watch, done);
}

/// Runs the nodes until `done`, or until that is overdue. Of the main run's checks, only those of a node itself still apply.
fn run_nodes(env: &mut Env, watch: &mut Watch<'_>, done: impl Fn(&Env) -> bool) {
    let end = phase_end(env, env.now);
    while env.host.checker.violation().is_none()
        && env.host.checker.overdue(end).is_none()
        && !done(env)
    {
        let Some((at, event)) = env.queue.pop() else {
            return;
        };
        // The clients and faults have ended, but the object store still responds. Its operator
        // still works too: a restored replica may need lost objects that no other replica did.
        let is_of_store =
            env.is_timer_of::<Tiering>(&event) || env.is_timer_of::<StoreOperator>(&event);
        if event.process().is_none() && !is_of_store {
            continue;
        }
        env.handle(at, event);
        if !env.queue.is_spinning() {
            env.host
                .checker
                .retain_violation(&[Invariant::NodeInvariant, Invariant::Boundary]);
        }
        if let Err(message) = watch.check(&env.machines, env.host.checker.replicas()) {
            env.host
                .checker
                .violate_of(Subject::World, Invariant::HighWatermarkRegressed, message);
        }
    }
}

/// Checks that the brokers with intact disks keep the records that they know to be committed.
struct Watch<'a> {
    victim: MachineId,
    committed: &'a BTreeMap<Key, Offset>,
    /// From each replica's local start to its last high watermark, or to 0 if it may lose records.
    kept: BTreeMap<ReplicaId, Range<Offset>>,
}

impl Watch<'_> {
    fn check(&mut self, machines: &[Machine], history: &ReplicaHistory) -> Result<(), String> {
        let intact = machines
            .iter()
            .enumerate()
            .filter(|(at, _)| *at != self.victim);
        for (at, node) in intact.filter_map(|(at, machine)| Some((at, machine.node()?))) {
            for replica in node.partitions().iter() {
                let (key, now) = ((replica.topic_id, replica.index), replica.high_watermark());
                let Some(view) = node
                    .store()
                    .view(replica.log)
                    .filter(|_| !replica.is_truncating())
                else {
                    continue;
                };
                // Self-healing may replace the broker that returns late, and then give it the same
                // partition again. That replica starts empty.
                let id = history.held_by(at, Log::of(replica));
                let assigned = history.assigned_to(at, id.log);
                if !assigned.is_some_and(|it| it.id == id && it.phase == Phase::Assigned) {
                    continue;
                }
                let committed = self
                    .committed
                    .get(&key)
                    .filter(|_| view.log_start < view.end);
                let kept = committed.map_or(Offset(0), |committed| now.min(*committed));
                if let Some(Range { start, end: before }) = self.kept.insert(id, view.start..kept)
                    && now < before
                    && !is_set_aside(&machines[at].disk, &view, now.max(start)..before)
                {
                    return Err(format!(
                        "{}-{}: node {} truncated to {now}, below its high watermark {before}, after node {} lost records",
                        replica.topic,
                        replica.index,
                        at + 1,
                        self.victim + 1
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Whether synced tail files have these offsets. A witness that returns after the leader's timeout
/// keeps its records there. Kafka's `AbstractFetcherThread.truncateOnFetchResponse` discards them.
fn is_set_aside(disk: &Disk, view: &LogView<'_>, offsets: Range<Offset>) -> bool {
    let files = disk.durable_files(view.dir, &format!("{}-{}", view.topic, view.partition));
    let mut next = offsets.start;
    for (_, tail) in (files.iter()).filter(|(name, _)| name.starts_with(TAIL_FILE_PREFIX)) {
        for batch in batch::batches(&Bytes::copy_from_slice(tail)).map_while(Result::ok) {
            if batch.header.base_offset <= next || view.config.compact {
                next = next.max(batch.header.next_offset());
            }
        }
    }
    next >= offsets.end
}
