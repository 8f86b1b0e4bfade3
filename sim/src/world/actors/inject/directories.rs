//! An operator moves replicas between the log directories of a broker.

use trialog_metadata::Resource;
use trialog_sim_base::message;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::Active;
use trialog_sim_machine::path;
use trialog_sim_trace::Injection;

use crate::world::actors::api_probes::ApiProbes;
use crate::world::host::Env;

const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// Requests a random directory for some of the broker's replicas, which starts, keeps or cancels their moves. May change the rate limit.
pub(super) fn move_replicas(env: &mut Env, mut fault: Active) {
    let (machine, draws) = (&env.machines[fault.machine], &mut fault.draws);
    // An operator restores a file that is corrupt for a while, and would not know of its copy.
    let is_possible =
        machine.disk.roots() > 1 && machine.roles().broker && !machine.disk.needs_repair();
    let Some(node) = machine.node().filter(|_| is_possible) else {
        return;
    };
    let share = draws.pick(&[1, 2, 5]);
    let mut dirs = Vec::new();
    // The broker must remember the directories of the partitions that it does not have.
    for topic in node.image().topics.iter() {
        for index in topic.partitions.keys().take(8) {
            if draws.one_in(share) {
                let topics = vec![message!(
                    alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
                        name: topic.name.clone(),
                        partitions: vec![*index]
                    }
                )];
                let path = path(draws.index(machine.disk.roots())).into();
                dirs.push(message!(
                    alter_replica_log_dirs_request::AlterReplicaLogDir { path, topics }
                ));
            }
        }
    }
    let rate = draws.pick(&[None, Some(2_000), Some(10_000), Some(100_000)]);
    let changes_rate = draws.one_in(2);
    if env.with(|probes: &mut ApiProbes, env| {
        probes.send_unchecked(
            env,
            fault.machine,
            &message!(AlterReplicaLogDirsRequest { dirs }),
        )
    }) {
        env.emit_fault(fault.machine, || Injection::Begin {
            fault: fault.name(),
        });
        env.count(fault.name());
        if changes_rate {
            limit_moves(env, fault.machine, rate);
        }
    }
}

/// Removes the rate limits, so that the moves end in time.
pub fn lift_move_limits(env: &mut Env) {
    for machine in 0..env.machines.len() {
        let node = env.machines[machine].node();
        if node.is_some_and(|node| {
            node.config().log_dirs_move_rate().is_some() && node.store().move_count() > 0
        }) {
            limit_moves(env, machine, None);
        }
    }
}

fn limit_moves(env: &mut Env, machine: MachineId, rate: Option<u32>) {
    // The user's own limit stays in force.
    if env.machines[machine].properties().contains_key(RATE) {
        return;
    }
    let configs = vec![message!(
        incremental_alter_configs_request::AlterableConfig {
            name: RATE.into(),
            config_operation: i8::from(rate.is_none()),
            value: rate.map(|rate| rate.to_string().into())
        }
    )];
    let resources = vec![message!(
        incremental_alter_configs_request::AlterConfigsResource {
            resource_type: Resource::BROKER,
            resource_name: (machine + 1).to_string().into(),
            configs
        }
    )];
    env.with(|probes: &mut ApiProbes, env| {
        probes.send_unchecked(
            env,
            machine,
            &message!(IncrementalAlterConfigsRequest { resources }),
        )
    });
}
