//! Retention counts from the arrival of a backfill on every replica.

use std::fs::File;
use std::time::{Duration, SystemTime};

use trialog_tests::cli::Cli;
use trialog_tests::client::now_ms;
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

const DAY_MS: i64 = 86_400_000;

#[test]
fn a_backfill_survives_failovers_and_moves_that_do_not_prolong_other_records() {
    let mut cluster = Cluster::start(&[
        ("log.initial.task.delay.ms", "0"),
        ("log.retention.check.interval.ms", "100"),
    ]);
    let cli = cluster.cli();
    cli.text("topic create replicated -p 3 -r 3");
    for partition in 0..3 {
        produce_aged(&cli, &format!("replicated -p {partition}"), 8);
    }
    // Their timestamps are alike, but only the ordinary record has arrived so long ago.
    for topic in ["backfill", "ordinary"] {
        cli.text(&format!("topic create {topic} -p 1 -r 1"));
        reassign(&cli, topic, 1);
        produce_aged(&cli, topic, 5);
    }
    cluster.stop(0);
    let segment = cluster.data(0).join("ordinary-0/00000000000000000000.log");
    let segment = File::open(segment).expect("a segment");
    let arrival = SystemTime::now() - Duration::from_millis(5 * DAY_MS as u64);
    segment.set_modified(arrival).expect("backdated");
    cluster.restart(0);
    cli.await_health();
    for topic in ["backfill", "ordinary"] {
        reassign(&cli, topic, 2);
    }
    cluster.stop(1);
    cluster.restart(1);
    cli.await_health();
    cluster.kill(0);

    assert_eq!(count(&cli, "ordinary"), 1);
    for topic in ["replicated", "backfill", "ordinary"] {
        cli.text(&format!(
            "topic alter {topic} -X retention.ms={}",
            4 * DAY_MS
        ));
    }
    until("the ordinary record expires", || {
        count(&cli, "ordinary") == 0
    });
    assert_eq!(count(&cli, "backfill"), 1);
    assert_eq!(count(&cli, "replicated"), 3);
}

fn produce_aged(cli: &Cli, target: &str, days: i64) {
    let timestamp = now_ms() - days * DAY_MS;
    let line = format!(r#"{{"value":"x","timestamp":{timestamp}}}"#);
    cli.pipe(&format!("produce {target} --from-json"), line + "\n");
}

fn reassign(cli: &Cli, topic: &str, broker: i32) {
    cli.text(&format!(
        "cluster reassign {topic} -p 0 --replicas {broker} --yes"
    ));
}

fn count(cli: &Cli, topic: &str) -> usize {
    cli.text(&format!("consume {topic} -e")).lines().count()
}
