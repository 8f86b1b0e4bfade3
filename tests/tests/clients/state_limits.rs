//! librdkafka's errors at the limits on producer ids, transactional ids and groups: tests/python/state_limits.py does the work.

use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{Kind, Setup, root, run};

#[test]
#[ignore = "needs python"]
fn librdkafka_reports_each_limit_to_the_application() {
    let properties = [
        "trialog.max.producer.ids",
        "trialog.max.transactional.ids",
        "trialog.max.groups",
        "offsets.topic.num.partitions",
        "transaction.state.log.num.partitions",
    ];
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &properties.map(|name| (name, "1")));
    broker.client().create_topic("t", 1, &[]).unwrap();
    let mut command = Command::new(root().join(".cache/python/bin/python"));
    command
        .arg(root().join("tests/python/state_limits.py"))
        .arg(broker.bootstrap());
    let out = run(&mut command, Duration::from_secs(300));
    assert_eq!(out.lines().count(), 11, "{out}");
    for line in out.lines() {
        let expected = if line.starts_with("new ") {
            "Policy violation"
        } else {
            ": ok"
        };
        assert!(line.contains(expected), "{out}");
    }
}
