//! Retention deletes at `log.retention.check.interval.ms`, not when a segment rolls. In a new cluster
//! it counts from the arrival of records with older timestamps.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{PLAIN, batch_at, now_ms};
use trialog_tests::wait::until;

const DAY_MS: i64 = 86_400_000;
const CHECK_INTERVAL: &str = "log.retention.check.interval.ms";
const FROM_ARRIVAL: &str = "trialog.retention.from.arrival";
/// The segments of [`backfill`] below this offset have only timestamps from before seven days.
const EXPIRED_END: i64 = 352;

#[test]
fn a_backfill_stays_for_the_retention_from_its_arrival() {
    let setup = Setup::temporary(Kind::Trialog).with(CHECK_INTERVAL, "100");
    let mut broker = setup.format_and_start();
    backfill(&broker, "t");
    assert_eq!(start_after_check(&broker, "t"), 0);
    broker.kill();
    let mut broker = setup.start();
    assert_eq!(start_after_check(&broker, "t"), 0);

    broker.stop_cleanly();
    let arrival = SystemTime::now() - Duration::from_millis(8 * DAY_MS as u64);
    for entry in fs::read_dir(setup.data().join("t-0")).expect("a log") {
        let file = File::open(entry.expect("an entry").path()).expect("a file");
        file.set_modified(arrival).expect("our file");
    }
    await_start(&setup.start(), "t", EXPIRED_END);
}

#[test]
fn an_upgraded_cluster_goes_by_timestamps_until_the_property_is_set() {
    let setup = Setup::temporary(Kind::Trialog);
    // Like an earlier release, this stores no value.
    let mut broker = setup.clone().with(FROM_ARRIVAL, "false").format_and_start();
    backfill(&broker, "t");
    assert_eq!(start(&broker, "t"), 0, "before the first check");
    broker.stop();

    let broker = setup.with(CHECK_INTERVAL, "100").start();
    await_start(&broker, "t", EXPIRED_END);
    let cli = broker.cli();
    cli.text(&format!("cluster config -X {FROM_ARRIVAL}=true"));
    backfill(&broker, "u");
    assert_eq!(start_after_check(&broker, "u"), 0);
}

/// Creates a topic with a record for each day of the last year.
fn backfill(broker: &Broker, topic: &str) {
    let mut client = broker.client();
    client.create_topic(topic, 1, &[]).expect("a topic");
    let now = now_ms();
    for days in (0..365).rev() {
        let batch = batch_at(now - days * DAY_MS, &[vec![1]], PLAIN);
        let response = client.produce(topic, 0, -1, batch);
        assert_eq!(response.expect("a response").0, 0);
    }
}

/// A check visits the logs in the order of their creation, so the expiry of a new one shows that it
/// has passed `topic`.
fn start_after_check(broker: &Broker, topic: &str) -> i64 {
    let cli = broker.cli();
    cli.text("topic create brief -p 1 -X retention.ms=1");
    cli.pipe("produce brief", "x\n");
    await_start(broker, "brief", 1);
    cli.text("topic delete brief");
    start(broker, topic)
}

fn await_start(broker: &Broker, topic: &str, offset: i64) {
    until("retention deletes the expired segments", || {
        start(broker, topic) == offset
    });
}

fn start(broker: &Broker, topic: &str) -> i64 {
    let response = broker.client().offset_of(topic, 0, -2);
    response.expect("a response").1
}
