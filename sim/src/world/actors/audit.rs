//! The periodic audit: compares the history with the disks, and each node's state with the replay of its logs.

use trialog_base::config::broker_key;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::derived;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::names::topic_name;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_check::offsets_log;
use trialog_sim_env::{Actor, Hook, Signal, Stage, newest};
use trialog_sim_model::observation::Checks;
use trialog_sim_model::{image, stored};
use trialog_wire::ids::{PartitionIndex, Uuid};

use super::compaction::audit_compacted;
use super::transactions::audit_marked_producers;
use crate::plan::Plan;
use crate::world::host::{Env, Simulation, node_view, partition_dirs};

const INTERVAL: u64 = 5 * SECOND;

/// Audits at an interval, and after each clean shutdown.
#[derive(Clone, Debug, Default)]
pub struct Audit;

impl Actor<Simulation> for Audit {
    fn start(&mut self, env: &mut Env, _: &Plan) {
        env.set_timer::<Self>(INTERVAL);
    }

    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Process]
    }

    fn on_timer(&mut self, env: &mut Env) {
        audit(env);
        env.set_timer::<Self>(env.now + INTERVAL);
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        if let Signal::Stopping = signal {
            audit_derived(env, machine, true);
        }
    }
}

pub fn audit(env: &mut Env) {
    env.host.checker.audit();
    audit_marked_producers(env);
    for machine in 0..env.machines.len() {
        audit_machine(env, machine);
    }
    if env.is_cluster {
        env.host.checker.audit_cluster(&env.machines);
    }
}

fn audit_machine(env: &mut Env, machine: MachineId) {
    if let Some(path) = env.machines[machine].disk.unknown_path() {
        let message = format!("the table of damage has no row for {path}");
        env.host
            .checker
            .violate_of(Subject::Node(machine), Invariant::Boundary, message);
    }
    audit_disk(env, machine);
    audit_derived(env, machine, false);
    audit_compacted(env, machine);
    let Some(node) = env.machines[machine].node().filter(|node| node.is_ready()) else {
        return;
    };
    let disk = &env.machines[machine].disk;
    // In the end every disk has everything, apart from the writes in flight.
    let is_writing = node
        .store()
        .logs()
        .filter_map(|id| node.store().view(id))
        .any(|log| log.topic_id == Uuid::METADATA_TOPIC && log.written < log.end);
    let lags = env.is_cluster && (is_writing || !matches!(env.stage, Stage::LastRead { .. }));
    let differs = match env
        .host
        .checker
        .replicas()
        .is_damaged(machine, image::METADATA_LOG)
    {
        true => Ok(()),
        false => image::equals_replay(disk, node.image(), lags, env.host.checker.names()),
    };
    let differs =
        differs.and_then(|()| offsets_log::equals_replay(disk, node, env.host.checker.names()));
    if let Err((subject, difference)) = differs {
        env.host
            .checker
            .violate_of(subject, Invariant::Replay, difference);
    }
    // A follower may not have replayed a change yet that another node has acknowledged.
    if env.machines.len() == 1 || node.image().offset >= env.host.newest_metadata {
        env.host
            .checker
            .audit_topics(&node_view(&env.machines, machine, node));
    }
    audit_due(env, machine);
}

fn audit_disk(env: &mut Env, machine: MachineId) {
    let (disk, checker) = (&env.machines[machine].disk, &env.host.checker);
    let damage = partition_dirs(env, machine).find_map(|(root, dir, tp)| {
        if checker.is_dir_corrupt(machine, &dir) {
            return None;
        }
        let deletable = match checker.topics.has_retention(tp) {
            true => i64::MAX,
            false => checker.partitions.kept_from(tp).max(checker.copied_end(tp)),
        };
        let required_end = match checker.topics.is_replicated(tp) && !is_in_sync(env, machine, tp) {
            true => 0,
            false => checker.partitions.committed_end(tp),
        };
        let damage = stored::is_intact(
            disk,
            root,
            &dir,
            deletable,
            required_end,
            checker.topics.rules(tp.topic).compact,
        )
        .err();
        Some((tp, damage?))
    });
    if let Some((tp, damage)) = damage {
        env.host.checker.violate_of(tp, Invariant::Damaged, damage);
    }
}

/// Whether the machine must have all acknowledged records of a replicated partition, according to the newest metadata that any node has
/// served from.
fn is_in_sync(env: &Env, machine: MachineId, tp: TopicPartition) -> bool {
    let image = newest(&env.machines).filter(|image| image.offset >= env.host.newest_metadata);
    let topic = image.and_then(|image| image.topics.by_name(&topic_name(tp.topic)));
    let partition = topic.and_then(|topic| topic.partitions.get(&tp.index));
    let id = i32::try_from(machine + 1).unwrap_or(0);
    partition.is_some_and(|partition| partition.isr.contains(&id))
}

/// Checks that the derived files of each log match the log. `stopped`: after a clean shutdown, when all of them are trusted.
fn audit_derived(env: &mut Env, machine: MachineId, stopped: bool) {
    let disk = &env.machines[machine].disk;
    let expiration = env.machines[machine].property(broker_key::PRODUCER_ID_EXPIRATION_MS);
    let expired = env.machines[machine].clock.now(env.now).wall.0 - expiration;
    // The space may return after a write of the stop has failed.
    let was_full = disk.is_short_of_space()
        || env.host.checker.ledger.full_until(machine) > env.machines[machine].started_at;
    let healthy = partition_dirs(env, machine).filter(|(root, dir, _)| {
        !disk.is_marked_failed(*root)
            && !env.host.checker.is_dir_corrupt(machine, dir)
            && !env
                .host
                .checker
                .replicas()
                .has_corrupt_time_index_in(machine, dir)
    });
    let mut differences = healthy.filter_map(|(root, dir, tp)| {
        // A stop on a full disk can leave no marker. The next start then recovers from the
        // recovery point, as Kafka's `LogLoader` does without `hadCleanShutdown`.
        let needs_recovery = was_full
            && disk
                .durable_root_file(root, ".kafka_cleanshutdown")
                .is_none();
        let difference = derived::agrees(
            disk,
            (root, &dir),
            stopped && !needs_recovery,
            expired,
            env.host.checker.topics.rules(tp.topic).compact,
        )
        .err();
        let (offset, difference) = difference?;
        Some((offset.map_or(tp.into(), |offset| tp.at(offset)), difference))
    });
    if let Some((subject, difference)) = differences.next() {
        drop(differences);
        env.host
            .checker
            .violate_of(subject, Invariant::Derived, difference);
    }
}

/// Finds the expired segments, and checks that no response is overdue.
fn audit_due(env: &mut Env, machine: MachineId) {
    let Some(node) = env.machines[machine].node() else {
        return;
    };
    let every = env.machines[machine].property(broker_key::LOG_RETENTION_CHECK_INTERVAL_MS);
    let config = env.machines[machine].config();
    let delay_ms = config.explicit(broker_key::LOG_INITIAL_TASK_DELAY_MS);
    let checks = Checks {
        initial_delay: delay_ms.map_or(0, |ms| ms.unsigned_abs().saturating_mul(MILLISECOND)),
        every: u64::try_from(every)
            .unwrap_or(u64::MAX)
            .saturating_mul(MILLISECOND),
        wall_ms: env.machines[machine].times(env.now).1.ms(),
    };
    let node_view = node_view(&env.machines, machine, node);
    // An offline log keeps its records. So do its followers, because their leader sends them no high watermark.
    let is_open = |dir: &str| {
        let (name, index) = dir.rsplit_once('-')?;
        let topic = node.image().topics.id(name)?;
        let index = PartitionIndex(index.parse().ok()?);
        let replica = node.partitions().find(topic, index)?;
        let leader = usize::try_from(replica.assignment().leader.0 - 1).ok()?;
        let leader = env.machines.get(leader)?.node()?;
        let led = leader.partitions().find(topic, index)?;
        // Retention stops at the high watermark, which stands still below min.insync.replicas, and while a throttle holds the follower.
        // Kafka's `UnifiedLog.deletableSegments` has the same bound.
        let view = node.store().view(replica.log)?;
        let is_stalled = node.is_held(replica.log) && view.high_watermark < view.end;
        Some(replica.is_open() && led.is_open() && led.has_enough_replicas() && !is_stalled)
    };
    let dirs = partition_dirs(env, machine).map(|(root, dir, _)| (root, dir));
    let open = Vec::from_iter(dirs.filter(|(_, dir)| is_open(dir) == Some(true)));
    env.host.checker.audit_node(&open, checks, &node_view);
}
