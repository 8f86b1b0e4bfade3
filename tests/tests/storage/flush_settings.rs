//! As in Kafka, `flush.messages=1` syncs every write, whatever `flush.ms` is. So does `flush.ms=0`.

use trialog_tests::broker::{Broker, Kind, Setup};

const WRITES: usize = 20;

/// The syncs that producers have waited for.
fn commits(node: &Broker) -> usize {
    let scrape = node.scrape();
    let mut lines = scrape.lines();
    let line = lines.find(|line| line.starts_with("trialog_log_dir_commits_total"));
    line.unwrap().rsplit(' ').next().unwrap().parse().unwrap()
}

fn commits_of_writes(node: &Broker, topic: &str, configs: &[(&str, &str)]) -> usize {
    let mut client = node.client();
    client.create_topic(topic, 1, configs).unwrap();
    client.touch(topic, 1).unwrap();
    let before = commits(node);
    for _ in 0..WRITES {
        client.touch(topic, 1).unwrap();
    }
    commits(node) - before
}

#[test]
fn the_stricter_flush_setting_wins() {
    let setup = Setup::temporary(Kind::Trialog)
        .with("log.flush.interval.ms", "600000")
        .with_metrics();
    let mut node = setup.format_and_start();
    assert!(commits_of_writes(&node, "relaxed", &[]) < WRITES);
    assert!(commits_of_writes(&node, "own-count", &[("flush.messages", "1")]) >= WRITES);
    let no_delay = [("flush.ms", "0"), ("flush.messages", "1000")];
    assert!(commits_of_writes(&node, "no-delay", &no_delay) >= WRITES);

    node.restart_with(|setup| setup.with("log.flush.interval.messages", "1"));
    assert!(commits_of_writes(&node, "inherited", &[]) >= WRITES);
    assert!(commits_of_writes(&node, "own-interval", &[("flush.ms", "500000")]) >= WRITES);
}
