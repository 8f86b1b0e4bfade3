//! Faults of the object store's contents, and of its operator.

use trialog_sim_base::faults::Fault;
use trialog_sim_env::inject::{Active, inject, inject_after};
use trialog_sim_trace::Injection;

use crate::world::actors::tiering::{ObjectFault, StoreOperator, Tiering, Toggles};
use crate::world::host::Env;

pub(super) fn damage(env: &mut Env, fault: Active) {
    let fault = ObjectFault {
        kind: fault.planned.kind,
        until: env.now + fault.duration,
        draws: fault.draws,
    };
    env.with(|tiering: &mut Tiering, env| match fault.kind {
        Fault::ObjectsExpired => tiering.expire_objects(env, fault),
        _ => tiering.damage_objects(env, fault),
    });
}

pub(super) fn misconfigure(env: &mut Env, mut fault: Active) {
    let machine = fault.machine;
    // A lone broker's wrong first store cannot be detected. A metadata topic with several replicas
    // exists only once a second broker has registered.
    let is_detectable = env
        .actor::<Tiering>()
        .model()
        .binding()
        .store_id()
        .is_some()
        || env.machines[0]
            .config()
            .rlmm_config_remote_log_metadata_topic_replication_factor()
            > 1;
    if !is_detectable || !is_possible(env, &fault) {
        return;
    }
    report(env, &fault);
    env.with(|tiering: &mut Tiering, env| {
        tiering.mount_mut(machine).misconfigured_until = env.now + fault.duration
    });
    // A process that has not used its store yet may as well have started with the wrong one.
    if env
        .actor::<Tiering>()
        .mount(machine)
        .of_process(env, machine)
        .is_some()
    {
        inject(env, &fault.step(Fault::CleanRestart, machine));
    }
    inject_after(
        env,
        fault.duration,
        fault.step(Fault::CleanRestart, machine),
    );
}

pub(super) fn unmount(env: &mut Env, fault: Active) {
    // No broker can notice a mount that vanishes just before it writes the marker.
    if is_possible(env, &fault) && env.actor::<Tiering>().has_marker() {
        report(env, &fault);
        env.with(|tiering: &mut Tiering, env| {
            tiering.mount_mut(fault.machine).unmounted_until = env.now + fault.duration
        });
    }
}

pub(super) fn toggle(env: &mut Env, mut fault: Active) {
    env.with(|toggles: &mut Toggles, env| toggles.disable(env, fault.duration, &mut fault.draws));
}

fn is_possible(env: &Env, fault: &Active) -> bool {
    env.machines[0].config().remote_log_storage_system_enable()
        && fault.machine < env.brokers
        && !env.actor::<StoreOperator>().rebinds_to(fault.machine)
}

fn report(env: &mut Env, fault: &Active) {
    env.emit_fault(fault.machine, || Injection::Begin {
        fault: fault.name(),
    });
    env.count(fault.name());
}
