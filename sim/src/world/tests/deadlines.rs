//! What the ledger excuses, and what it does not.

use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_sim_base::disk::PowerLoss;
use trialog_sim_client::{Line, NetAction};
use trialog_sim_env::plan::document::{Document, parse_object};
use trialog_sim_model::ledger::{Debtor, Delay, Ledger, Obligation};

use super::*;
use crate::Template;
use crate::world::actors::transactions::{open_transaction, unstable_partitions};

/// For a node whose chain of operations takes 53 ms. Delays are (start, length) in seconds.
fn ledger_with(delays: &[(Delay, u64, u64)]) -> Ledger {
    let mut ledger = Ledger::default();
    ledger.advance(&started().env.machines, 0, 0);
    for (delay, start, length) in delays {
        ledger.record(0, *delay, start * SECOND, length * SECOND);
    }
    ledger
}

fn last_permitted_ms(ledger: &Ledger, obligation: Obligation) -> Option<u64> {
    (0..60_000).find(|ms| ledger.overdue(obligation, (ms + 1) * MILLISECOND).is_some())
}

#[test]
fn a_fault_excuses_only_the_debtors_that_it_delays() {
    let ledger = ledger_with(&[
        (Delay::Pause, 11, 3),
        (Delay::Slowness, 12, 3),
        (Delay::Link, 16, 2),
        (Delay::NoSpace, 16, 9),
    ]);
    let owed_by = |debtor: Debtor| debtor.owes_since(10 * SECOND).within(5 * SECOND);
    for (obligation, ms) in [
        (owed_by(Debtor::Node(1)), 17_000),
        (owed_by(Debtor::Node(0)), 21_000),
        (owed_by(Debtor::Node(0)).needing_space_on(0), 33_000),
        (owed_by(Debtor::Timer(0)), 21_000),
        (owed_by(Debtor::Cluster), 27_000),
        (owed_by(Debtor::Survivors { chains: 1 }), 17_060),
    ] {
        assert_eq!(
            last_permitted_ms(&ledger, obligation),
            Some(ms),
            "{obligation:?}"
        );
    }
}

#[test]
fn a_node_that_is_always_busy_becomes_overdue() {
    let ledger = ledger_with(&[(Delay::Latency, 0, 1000), (Delay::Pause, 2, 1)]);
    let response = Debtor::Node(0).owes_since(SECOND);
    assert_eq!(last_permitted_ms(&ledger, response), Some(4053));
    let wakeup = Debtor::Wakeup(0).owes_since(SECOND);
    assert_eq!(last_permitted_ms(&ledger, wakeup), Some(1100 + 4 * 53));
    assert_eq!(
        ledger
            .overdue(response, 5 * SECOND)
            .expect("it is late")
            .to_string(),
        "owed since 1.000 s; 4000 ms have passed, of which faults excuse 1000 ms and latency 53 ms; \
         the limit is 0 ms plus 2000 ms of grace"
    );
}

#[test]
fn the_wait_of_a_client_on_a_dead_connection_does_not_count() {
    // After a crash, the client gets a reset. The limit is 139 s with the default group session.
    for (fault, alarm) in [(Fault::PowerCut, 47 + 140), (Fault::ProcessCrash, 140)] {
        let mut world = started();
        world.fault(&[0], fault, PowerLoss::Drawn);
        let since = world.env.now;
        world.env.stage = Stage::Drain { since };
        let first = (0..200).find(|seconds| {
            let env = &mut world.env;
            env.now = since + seconds * SECOND;
            env.host.checker.at(env.now);
            if *seconds == 47 {
                clients::act(env, 0, vec![NetAction::Close(Line::First)], false);
            }
            env.with(|ending: &mut Ending, env| ending.check_progress(env));
            broken(&world) == Some(Invariant::Progress)
        });
        assert_eq!(first, Some(alarm), "{fault}");
    }
}

#[test]
fn the_final_deadline_restarts_while_a_consumer_reaches_higher_offsets() {
    // A consumer that backs off after the errors of other partitions advances slowly. One that reads
    // the same offsets again does not advance.
    for (offset_max, alarm) in [(0, 140), (200, 200 + 140), (i64::MAX, 900 + 140)] {
        let mut world = started();
        world.fault(&[0], Fault::ProcessCrash, PowerLoss::Drawn);
        let since = world.env.now;
        world.env.stage = Stage::Drain { since };
        let first = (0..2000).find(|seconds: &i64| {
            let env = &mut world.env;
            env.now = since + seconds.unsigned_abs() * SECOND;
            env.host.checker.at(env.now);
            let offset = offset_max.min(*seconds);
            (env.host.checker.consumers).note_position("c0", T, offset, env.now);
            env.with(|ending: &mut Ending, env| ending.check_progress(env));
            broken(&world) == Some(Invariant::Progress)
        });
        assert_eq!(first, Some(alarm), "up to {offset_max}");
    }
}

fn world_of(plan: &str) -> World {
    let template = Template {
        document: Document::of(parse_object(plan).expect("it is JSON")),
        ..Template::default()
    };
    World::new(
        &template.draw(1).expect("it is valid"),
        RunOptions::default(),
    )
}

fn step_until(world: &mut World, is_done: impl Fn(&Env) -> bool) {
    while !is_done(&world.env) {
        assert!(world.step(), "{:?}", world.env.host.checker.violation());
    }
}

#[test]
fn a_transaction_may_outlast_its_timeout_on_a_full_disk() {
    let mut world = world_of(
        r#"{
            "duration": "30s",
            "properties": {"transaction.abort.timed.out.transaction.cleanup.interval.ms": 500},
            "clients": {"pipelines": [{"members": [{"role": "source", "transaction_timeout_ms": 2000}]}]},
            "faults": []
        }"#,
    );
    world.env.machines[0].bypass_journal();
    step_until(&mut world, |env| !unstable_partitions(env).is_empty());
    let (open, until) = (unstable_partitions(&world.env), world.now() + 10 * SECOND);
    world.env.machines[0].disk.set_contended();
    world.env.machines[0].contended_until = until;
    world.run_until(until);
    assert!(open_transaction(&world.env, &open).is_some());
    world.env.machines[0].disk.set_full(false);
    step_until(&mut world, |env| open_transaction(env, &open).is_none());
    assert_eq!(world.env.host.checker.violation(), None);
}

#[test]
fn producers_pause_for_followers_that_cannot_keep_up() {
    let mut world = world_of(
        r#"{
            "nodes": 3,
            "duration": "8s",
            "properties": {"replica.fetch.max.bytes": 1, "replica.lag.time.max.ms": 2000},
            "topics": [{"partitions": 1, "replication_factor": 3}],
            "clients": {"producers": [{"acks": 1, "interval": "40ms"}]},
            "faults": []
        }"#,
    );
    for machine in &mut world.env.machines {
        machine.pace.sync = 40 * MILLISECOND;
    }
    step_until(&mut world, |env| env.host.clients.is_load_paused);
    step_until(&mut world, |env| env.stage != Stage::Liveness);
    assert!(!world.env.host.clients.is_load_paused);
}

#[test]
fn retries_of_remote_metadata_do_not_keep_its_followers_behind() {
    let uncommitted_with = |mutant: &str| {
        let plan = r#"{
            "nodes": 3,
            "duration": "60s",
            "mutant": MUTANT,
            "properties": {
                "remote.log.storage.system.enable": true,
                "trialog.remote.url": "s3://simulated",
                "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
                "remote.log.manager.task.interval.ms": 500,
                "replica.fetch.max.bytes": 1
            },
            "topics": [{
                "partitions": 12,
                "replication_factor": 1,
                "configs": {"remote.storage.enable": true, "segment.ms": 1, "retention.ms": 8000}
            }],
            "clients": {"producers": [{"acks": 1, "interval": "100ms"}]},
            "faults": []
        }"#;
        let mut world = world_of(&plan.replace("MUTANT", mutant));
        for machine in &mut world.env.machines {
            machine.pace.sync = 150 * MILLISECOND;
        }
        world.run_until(40 * SECOND);
        let nodes = world
            .env
            .machines
            .iter()
            .filter_map(|machine| machine.node());
        let lags = nodes.filter_map(|node| {
            let mut replicas = node.partitions().iter();
            let replica = replicas.find(|replica| replica.topic.as_str() == METADATA_TOPIC)?;
            Some(node.store().view(replica.log)?.end.0 - replica.high_watermark().0)
        });
        lags.max().expect("the topic exists")
    };
    let lags = ["null", r#""FloodRemoteMetadata""#].map(uncommitted_with);
    assert!(lags[0] < 100 && lags[1] > 200, "{lags:?}");
}
