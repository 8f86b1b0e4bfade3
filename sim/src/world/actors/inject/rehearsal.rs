//! A rehearsed restore: after the final read, all nodes continue on file copies of their disks.
//!
//! The original is down, so the object store does not reveal the copy. Its tiered records then
//! expire, and it must delete no object.

use trialog_base::config::broker_key;
use trialog_metadata::Resource;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_env::{Stage, newest};
use trialog_sim_machine::Machine;

use super::disasters::{committed_if_healthy, run_nodes_until};
use crate::world::actors::tiering::{StoreOperator, Tiering, configure};
use crate::world::host::Env;

/// A claim takes two request timeouts, and a deletion four.
const WATCH_TIMEOUTS: u64 = 8;

/// Runs in a third of the seeds that have passed with a healthy, tiered cluster.
pub(super) fn rehearse_restore(env: &mut Env) -> Option<()> {
    let mut draws = Draws::new(env.seed, "rehearsal", 0);
    let has_passed = env.stage == Stage::Over && env.host.checker.violation().is_none();
    (has_passed && is_bound(env) && draws.one_in(3)).then_some(())?;
    committed_if_healthy(env)?;
    let store = env.actor::<Tiering>().model().binding().store_id();
    let deletions = env.actor::<Tiering>().deletions();

    env.emit_io(None, |_| {
        "all nodes continue on file copies of their disks".to_owned()
    });
    env.restarts = false;
    restart_all(env, |machine| {
        machine.renew_files();
        machine.disk.note_fault();
    });
    if draws.one_in(2) {
        // The log directories no longer look like copies.
        restart_all(env, |_| {});
    }
    expire_tiered_records(env)?;
    let timeout = env.timeout(broker_key::TRIALOG_REMOTE_REQUEST_TIMEOUT_MS);
    let end = env.now + WATCH_TIMEOUTS * timeout;
    let has_deleted = |env: &Env| env.actor::<Tiering>().deletions() > deletions;
    run_nodes_until(env, |env| env.now >= end || has_deleted(env));

    let is_same_store = env.actor::<Tiering>().model().binding().store_id() == store;
    if has_deleted(env) && is_same_store && is_bound(env) {
        let message = "a restored copy of the cluster deletes an object without a rebind";
        env.host
            .checker
            .violate_of(Subject::World, Invariant::Tiered, message.to_owned());
    }
    Some(())
}

/// Whether the cluster has a store, and the operator has no reason for a rebind.
fn is_bound(env: &Env) -> bool {
    let operator = env.actor::<StoreOperator>();
    env.actor::<Tiering>().has_marker() && !(0..env.brokers).any(|at| operator.rebinds_to(at))
}

fn restart_all(env: &mut Env, change: fn(&mut Machine)) {
    for machine in 0..env.machines.len() {
        if env.machines[machine].runs() {
            env.end_process(machine, Fault::ProcessCrash, 0);
        }
        change(&mut env.machines[machine]);
    }
    for machine in 0..env.machines.len() {
        env.start(machine);
    }
    run_nodes_until(env, |env| env.machines.iter().all(Machine::serves));
}

fn expire_tiered_records(env: &mut Env) -> Option<()> {
    let configs = newest(&env.machines)?.configs.iter();
    let tiered = configs.filter(|(_, properties)| properties.contains_key("remote.storage.enable"));
    let topics: Vec<Resource> = tiered.map(|(topic, _)| topic.clone()).collect();
    let expiry = vec![
        ("retention.ms".to_owned(), Some("1".to_owned())),
        ("local.retention.ms".to_owned(), None),
        ("remote.copy.lag.ms".to_owned(), None),
    ];
    for topic in topics {
        configure(env, topic, &expiry);
    }
    Some(())
}
