//! Retention deletes at `log.retention.check.interval.ms`, not when a segment rolls.

use std::time::{SystemTime, UNIX_EPOCH};

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::client::{PLAIN, batch_at};
use trialog_tests::wait::until;

const DAY_MS: i64 = 86_400_000;

#[test]
fn backdated_records_stay_until_the_next_retention_check() {
    let home = tempfile::tempdir().expect("a directory");
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"));
    setup.format();
    let mut broker = setup.start();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]).expect("a topic");
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970");
    for days in (0..365).rev() {
        let batch = batch_at(now.as_millis() as i64 - days * DAY_MS, &[vec![1]], PLAIN);
        assert_eq!(client.produce("t", 0, -1, batch).expect("a response").0, 0);
    }
    assert_eq!(client.read_all("t", 0).expect("records").len(), 365);
    broker.stop();

    let broker = setup.with("log.retention.check.interval.ms", "100").start();
    let mut client = broker.client();
    until("retention deletes the expired segments", || {
        client.offset_of("t", 0, -2).expect("a response") == (0, 352)
    });
}
