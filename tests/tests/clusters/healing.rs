//! Self-healing on real processes, under a producer with a ledger.
//!
//! At most one node is down at a time: two would count as an outage, or cost the quorum its majority.

mod fixture;
mod producer;

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};

use self::fixture::{Fixture, MIN_FREE, count_replicas};

const DEAD_BROKERS: (&str, &str) = ("trialog.balance", "dead-brokers");
const ALL_MOVES: (&str, &str) = ("trialog.balance", "dead-brokers,new-brokers");
/// The default delay never ends within a test.
const SHORT_DELAY: (&str, &str) = ("trialog.balance.delay.ms", "1000");
/// No move ends at this rate.
const TINY_RATE: (&str, &str) = ("trialog.balance.rate", "1");
const FULL_RATE: (&str, &str) = ("trialog.balance.rate", "50000000");

fn move_event(stage: &str) -> Value {
    json!({ "event": "balance_move", "stage": stage })
}

#[test]
fn a_dead_broker_is_replaced_without_a_command() {
    let mut cluster = Fixture::start(4, &[DEAD_BROKERS, SHORT_DELAY]);
    cluster.kill(4);
    cluster.await_counts(&[8, 8, 8, 0]);
    cluster.await_event(&move_event("started"));
    cluster.await_event(&move_event("completed"));
    cluster.finish();
}

#[test]
fn the_replicas_in_a_failed_log_directory_are_replaced() {
    let home = tempfile::tempdir().expect("a home");
    let [kept, failed] = ["a", "b"].map(|name| home.path().join(name));
    let mut cluster = Fixture::start(3, &[ALL_MOVES]);
    let log_dirs = format!("{},{}", kept.display(), failed.display());
    cluster.add_broker(&[("log.dirs", &log_dirs)]);
    cluster.await_counts(&[6; 4]);
    cluster.set(DEAD_BROKERS);
    let is_kept = |index: &i32| kept.join(format!("t-{index}")).exists();
    let remaining = (0..8).filter(is_kept).count();
    assert!(remaining < 6);

    // The next segment cannot be created.
    fs::remove_dir_all(&failed).expect("a directory");
    cluster.cli.text("topic alter t -X segment.ms=100");
    cluster.await_entry(
        "waiting",
        &json!({ "obstacle": "not-dead-yet", "partitions": 6 - remaining }),
    );
    cluster.cli.text("topic alter t --delete-config segment.ms");
    cluster.set(SHORT_DELAY);
    cluster.await_settled("only the other directory has replicas", |now| {
        count_replicas(now, 4) == remaining
    });
    cluster.finish();
}

#[test]
fn status_names_a_rate_that_is_too_low_and_a_drain_overtakes_the_moves() {
    let one_move = ("trialog.balance.moves.per.broker", "1");
    let mut cluster = Fixture::start(3, &[ALL_MOVES, TINY_RATE, one_move]);
    cluster.add_broker(&[]);
    cluster.await_status("the move cannot keep up", |status| {
        let note = status["balance"]["notes"][0]["what"].as_str();
        note.is_some_and(|note| {
            note.contains("broker 4 cannot keep up") && note.contains("allows 1 B/s")
        })
    });

    // The moves now complete while the command plans.
    cluster.set(FULL_RATE);
    cluster.cli.text("cluster drain 4 --yes");
    cluster.await_counts(&[8, 8, 8, 0]);
    cluster.finish();
}

#[test]
fn a_replacement_is_previewed_paused_resumed_and_cancelled_when_the_broker_returns() {
    let mut cluster = Fixture::start(4, &[SHORT_DELAY, TINY_RATE]);
    let before = cluster.await_settled("all replicas are in sync", |_| true);
    let partitions = count_replicas(&before, 4);
    cluster.kill(4);
    cluster.await_entry(
        "would_move",
        &json!({ "reason": "dead-brokers", "partitions": partitions }),
    );

    cluster.cli.text("cluster balance pause --for 1h");
    cluster.set(DEAD_BROKERS);
    cluster.await_status("the broker is dead during the pause", |status| {
        status["balance"]["dead"] == json!([4]) && status["balance"]["paused_until_ms"].is_i64()
    });
    cluster.await_entry(
        "waiting",
        &json!({ "obstacle": "paused", "partitions": partitions }),
    );
    cluster.await_metric("dead-brokers", "paused");
    cluster.await_event(&json!({ "event": "balance_waiting" }));
    assert_eq!(cluster.cli.json("cluster balance")["running"], json!([]));

    cluster.cli.text("cluster balance resume");
    cluster.await_entry(
        "running",
        &json!({ "topic": "t", "reason": "dead-brokers" }),
    );
    cluster.await_metric("dead-brokers", "running");

    cluster.restart(4);
    cluster.await_settled("the replicas are as before", |now| *now == before);
    cluster.await_event(&move_event("source-returned"));
    cluster.finish();
}

#[test]
fn the_moves_end_although_the_active_controller_dies() {
    let mut cluster = Fixture::start(3, &[ALL_MOVES, TINY_RATE]);
    cluster.add_broker(&[]);
    let status = cluster.await_status("a move runs in a healthy cluster", |status| {
        status["balance"]["running"][0].is_object()
            && status["nodes"][3]["replicas"].as_u64() > Some(0)
            && status["problems"] == json!([])
    });
    // The chart's startup probe does not wait for the moves either.
    cluster.cli.text("cluster wait 4");
    let active = status["active_controller"].as_u64().expect("an id") as usize;
    cluster.kill(active);
    cluster.await_metric("dead-brokers", "not-dead-yet");
    let step = &status["balance"]["running"][0];
    cluster.await_entry(
        "running",
        &json!({ "partition": step["partition"], "to": step["to"] }),
    );

    cluster.set(FULL_RATE);
    cluster.set(SHORT_DELAY);
    let mut counts = [8; 4];
    counts[active - 1] = 0;
    cluster.await_counts(&counts);

    // A broker that returns after its replacement counts as new.
    cluster.restart(active);
    cluster.await_counts(&[6; 4]);
    assert_eq!(cluster.count_events(&move_event("superseded")), 0);
    cluster.finish();
}

#[test]
fn a_new_broker_gets_its_share_and_a_rolling_restart_moves_nothing() {
    let mut cluster = Fixture::start(3, &[ALL_MOVES]);
    cluster.add_broker(&[]);
    let before = cluster.await_counts(&[6; 4]);
    let moves = cluster.count_events(&move_event("started"));
    for id in 1..=4 {
        cluster.stop(id);
        cluster.await_metric("dead-brokers", "not-dead-yet");
        cluster.restart(id);
        cluster.await_settled("the replicas are as before", |now| *now == before);
    }
    assert_eq!(cluster.count_events(&move_event("started")), moves);
    cluster.finish();
}

#[test]
fn a_full_or_drained_broker_gets_no_replica() {
    let mut cluster = Fixture::start(3, &[ALL_MOVES]);
    cluster.add_broker(&[(MIN_FREE, "100")]);
    cluster.await_event(&move_event("target-full"));
    cluster.await_status("the broker is full", |status| {
        status["balance"]["full"] == json!([4])
    });
    cluster.await_counts(&[8, 8, 8, 0]);

    let moves = cluster.count_events(&move_event("started"));
    cluster.set(SHORT_DELAY);
    // The controller would have tried again within this time.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(cluster.count_events(&move_event("started")), moves);
    let status = cluster.cli.status(&[]);
    assert_eq!(status.code, 1);
    assert!(status.stdout.contains("cancelled its moves to broker 4"));

    cluster
        .cli
        .text(&format!("cluster config --broker 4 -X {MIN_FREE}=0"));
    cluster.await_counts(&[6; 4]);
    cluster.cli.await_health();

    cluster.cli.text("cluster drain 4 --yes");
    cluster.await_status("the broker is excluded", |status| {
        status["balance"]["excluded"] == json!([4])
    });
    // The fifth broker's share shows that the controller has planned since the drain.
    cluster.add_broker(&[]);
    cluster.await_counts(&[6, 6, 6, 0, 6]);

    // A chart that scales down and up again reuses the id.
    cluster.stop(4);
    cluster.cli.text("cluster unregister 4");
    cluster.restart(4);
    cluster.await_settled("the id gets replicas again", |now| {
        count_replicas(now, 4) >= 4
    });
    cluster.finish();
}
