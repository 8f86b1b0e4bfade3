//! Subscribed consumers share a topic and resume from their commits: every client family, and the group tools.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;
use trialog_tests::broker::{self, Broker, Setup, java, root, run};
use trialog_tests::cli::Process;
use trialog_tests::wait::{TIMEOUT, until};

/// Members join one after the other, so the first rebalance need not wait for more.
const PROMPT: &[(&str, &str)] = &[("group.initial.rebalance.delay.ms", "0")];

/// Produces `count` numbers, `from` on, one after the other into each partition.
fn produce(broker: &Broker, topic: &str, from: usize, count: usize) {
    let lines: String = (from..from + count).map(|n| format!("{n}:{n}\n")).collect();
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), lines).expect("write it");
    let mut command = Command::new("kcat");
    command.args([
        "-b",
        &broker.bootstrap(),
        "-P",
        "-K",
        ":",
        "-t",
        topic,
        "-l",
    ]);
    run(command.arg(file.path()), TIMEOUT);
}

fn numbers(lines: &str) -> BTreeSet<usize> {
    lines.lines().filter_map(|line| line.parse().ok()).collect()
}

fn create(broker: &Broker, topic: &str, partitions: i32) {
    let created = broker.client().create_topic(topic, partitions, &[]);
    created.expect("a topic");
}

#[test]
#[ignore = "needs kcat"]
fn kcat_resumes_where_it_left_off() {
    let (_home, broker) = Setup::serve_with(broker::target(), PROMPT);
    create(&broker, "t", 3);
    let read = || {
        let mut command = Command::new("kcat");
        command.args([
            "-b",
            &broker.bootstrap(),
            "-X",
            "auto.offset.reset=earliest",
        ]);
        numbers(&run(command.args(["-q", "-e", "-G", "g", "t"]), TIMEOUT))
    };
    produce(&broker, "t", 0, 300);
    assert_eq!(read(), (0..300).collect());
    produce(&broker, "t", 300, 30);
    assert_eq!(read(), (300..330).collect());
}

#[test]
#[ignore = "needs kafka, kcat"]
fn javas_console_consumer_resumes_where_it_left_off() {
    let (_home, broker) = Setup::serve_with(broker::target(), PROMPT);
    create(&broker, "t", 3);
    produce(&broker, "t", 0, 300);
    for protocol in ["classic", "consumer"] {
        let read = |count: usize| {
            let mut command = java("org.apache.kafka.tools.consumer.ConsoleConsumer");
            command.args(["--bootstrap-server", &broker.bootstrap(), "--topic", "t"]);
            command.args(["--group", protocol, "--from-beginning"]);
            command.args(["--command-property", &format!("group.protocol={protocol}")]);
            command.args(["--max-messages", &count.to_string()]);
            numbers(&run(&mut command, TIMEOUT))
        };
        let mut seen = read(200);
        assert_eq!(seen.len(), 200, "{protocol}");
        seen.extend(read(100));
        assert_eq!(seen, (0..300).collect(), "{protocol}");
    }
}

/// A `VerifiableConsumer`, which reports its events as lines of JSON.
struct Member(Process);

impl Member {
    fn start(broker: &Broker, group: &str, arguments: &[&str]) -> Member {
        let mut command = java("org.apache.kafka.tools.VerifiableConsumer");
        command.args(["--bootstrap-server", &broker.bootstrap(), "--topic", "t"]);
        command.args(["--group-id", group, "--reset-policy", "earliest"]);
        Member(Process::spawn(command.args(arguments)))
    }

    /// Java's log goes to stdout too.
    fn events(&self) -> Vec<Value> {
        self.0
            .stdout()
            .lines()
            .flat_map(serde_json::from_str)
            .collect()
    }

    /// The partitions that it has.
    fn partitions(&self) -> BTreeSet<u64> {
        let mut owned = BTreeSet::new();
        for event in self.events() {
            let named = event["partitions"].as_array().into_iter().flatten();
            let named: Vec<_> = named.filter_map(|p| p["partition"].as_u64()).collect();
            match event["name"].as_str() {
                Some("partitions_assigned") => owned.extend(named),
                Some("partitions_revoked") => owned.retain(|p| !named.contains(p)),
                _ => {}
            }
        }
        owned
    }

    fn consumed(&self) -> u64 {
        let events = self.events().into_iter();
        events
            .filter(|event| event["name"] == "records_consumed")
            .filter_map(|e| e["count"].as_u64())
            .sum()
    }

    /// Makes it leave the group, and waits until it has.
    fn leave(&mut self) {
        self.0.terminate();
    }
}

fn groups(broker: &Broker, arguments: &[&str]) -> String {
    let mut command = java("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand");
    command.args(["--bootstrap-server", &broker.bootstrap()]);
    run(command.args(arguments), TIMEOUT)
}

/// Two members share a topic, one leaves, and the other reads on; no record comes twice or is missing.
fn members_share(arguments: &[&str]) {
    let (_home, broker) = Setup::serve_with(broker::target(), PROMPT);
    create(&broker, "t", 6);
    let mut first = Member::start(&broker, "g", arguments);
    until("the first member has all", || first.partitions().len() == 6);
    let second = Member::start(&broker, "g", arguments);
    until("each has a half", || {
        (first.partitions().len(), second.partitions().len()) == (3, 3)
    });
    assert!(first.partitions().is_disjoint(&second.partitions()));
    produce(&broker, "t", 0, 600);
    until("everything is read", || {
        first.consumed() + second.consumed() >= 600
    });
    first.leave();
    until("the second has all", || second.partitions().len() == 6);
    produce(&broker, "t", 600, 60);
    until("the rest is read", || {
        first.consumed() + second.consumed() >= 660
    });
    assert_eq!(first.consumed() + second.consumed(), 660);
    assert!(first.consumed() > 0 && second.consumed() > 60);
}

#[test]
#[ignore = "needs kafka, kcat"]
fn verifiable_consumers_share_eagerly() {
    members_share(&[]);
}

#[test]
#[ignore = "needs kafka, kcat"]
fn verifiable_consumers_share_cooperatively() {
    let strategy = "org.apache.kafka.clients.consumer.CooperativeStickyAssignor";
    members_share(&["--assignment-strategy", strategy]);
}

#[test]
#[ignore = "needs kafka, kcat"]
fn verifiable_consumers_share_by_the_consumer_protocol() {
    members_share(&["--group-protocol", "consumer"]);
}

#[test]
#[ignore = "needs kafka, kcat"]
fn groups_are_listed_described_reset_and_deleted() {
    let (_home, broker) = Setup::serve_with(broker::target(), PROMPT);
    create(&broker, "t", 1);
    produce(&broker, "t", 0, 10);
    let mut member = Member::start(&broker, "g", &["--group-protocol", "consumer"]);
    until("all is read", || member.consumed() == 10);
    assert_eq!(groups(&broker, &["--list"]).trim(), "g");
    let row = |arguments: &[&str]| {
        let all = groups(
            &broker,
            &[&["--describe", "--group", "g"], arguments].concat(),
        );
        let row = all.lines().find(|line| line.starts_with("g "));
        let row = row.unwrap_or_else(|| panic!("no row of the group: {all}"));
        let columns: Vec<_> = row.split_whitespace().map(str::to_owned).collect();
        columns
    };
    until("the offset is committed", || row(&[])[3] == "10");
    assert_eq!(row(&[])[..6], ["g", "t", "0", "10", "10", "0"]);
    assert!(row(&["--state"]).contains(&"Stable".to_owned()));
    assert_eq!(row(&["--members"]).last().expect("a column"), "1");

    let reset = ["--reset-offsets", "--group", "g", "--topic", "t"];
    let reset = [&reset[..], &["--to-offset", "4", "--execute"]].concat();
    let mut command = java("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand");
    command.args(["--bootstrap-server", &broker.bootstrap()]);
    let (_, out, why) = broker::finish(command.args(&reset), TIMEOUT);
    assert!((out + &why).contains("inactive"), "a member is there");
    member.leave();
    groups(&broker, &reset);
    assert_eq!(row(&[])[3..6], ["4", "10", "6"]);
    groups(&broker, &["--delete", "--group", "g"]);
    assert_eq!(groups(&broker, &["--list"]).trim(), "");
}

#[test]
#[ignore = "needs kafka"]
fn properties_change_at_once_and_survive_a_restart() {
    let home = tempfile::tempdir().expect("a home");
    let setup = Setup::new(broker::target(), home.path(), &home.path().join("data"));
    setup.format();
    let mut broker = setup.start();
    create(&broker, "t", 1);
    let cases = [
        ("topics", "t", "retention.ms", "1234567"),
        ("brokers", "1", "log.cleaner.threads", "2"),
        ("groups", "g", "consumer.session.timeout.ms", "50000"),
    ];
    let configs = |broker: &Broker, case: (&str, &str, &str, &str), change: &[&str]| {
        let mut command = java("org.apache.kafka.tools.ConfigCommand");
        command.args(["--bootstrap-server", &broker.bootstrap()]);
        command.args(["--entity-type", case.0, "--entity-name", case.1]);
        run(command.args(change), TIMEOUT)
    };
    for case in cases {
        let set = format!("{}={}", case.2, case.3);
        configs(&broker, case, &["--alter", "--add-config", &set]);
    }
    broker.kill();
    broker = setup.start();
    for case in cases {
        let set = format!("{}={}", case.2, case.3);
        let described = configs(&broker, case, &["--describe"]);
        assert!(described.contains(&set), "{case:?}: {described}");
    }
}

#[test]
#[ignore = "needs python"]
fn kafka_python_rebalances_and_resumes() {
    let (_home, broker) = Setup::serve_with(broker::target(), PROMPT);
    let mut command = Command::new(root().join(".cache/python/bin/python"));
    command.arg(root().join("tests/python/groups.py"));
    run(command.arg(broker.bootstrap()), TIMEOUT);
}
