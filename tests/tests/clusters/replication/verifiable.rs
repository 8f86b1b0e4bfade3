//! Java's VerifiableProducer and VerifiableConsumer as processes, and the events that they report.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::Value;
use trialog_tests::broker::java;
use trialog_tests::cli::Process;
use trialog_tests::ledger::{Commits, Ledger, Position};

/// Settings of both: they time out quickly on a node that hangs, and discover a new leader soon.
const TIMEOUTS: &str = "request.timeout.ms=3000\nmetadata.max.age.ms=1000\n";

/// A Java program that writes a line of JSON for each event.
struct Tool {
    process: Process,
    /// The bytes of stdout that have been returned as events.
    position: usize,
}

impl Tool {
    fn start(home: &Path, name: &str, class: &str, settings: &str, arguments: &[&str]) -> Tool {
        let config = home.join(format!("{name}.properties"));
        fs::write(&config, format!("{TIMEOUTS}{settings}")).expect("written");
        let mut command = java(&format!("org.apache.kafka.tools.{class}"));
        command.args(["--topic", "t"]).args(arguments);
        command.arg("--command-config").arg(config);
        Tool {
            process: Process::spawn(&mut command),
            position: 0,
        }
    }

    /// The events since the last call. The last line may be incomplete.
    fn new_events(&mut self) -> Vec<Value> {
        let output = self.process.stdout_from(self.position);
        let end = output.iter().rposition(|byte| *byte == b'\n');
        let complete = &output[..end.map_or(0, |end| end + 1)];
        self.position += complete.len();
        let lines = complete.split(|byte| *byte == b'\n');
        // Java's log goes the same way.
        let lines = lines.filter(|line| line.starts_with(b"{"));
        let events = lines.map(|line| serde_json::from_slice(line).expect("JSON"));
        events.collect()
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let output = self.process.stdout();
            let lines: Vec<&str> = output.lines().collect();
            let last = lines[lines.len().saturating_sub(20)..].join("\n");
            eprintln!("--- the end of a Java client's output\n{last}\n---");
        }
    }
}

fn number(event: &Value, name: &str) -> i64 {
    let number = event[name].as_i64();
    number.unwrap_or_else(|| panic!("no {name} in {event}"))
}

fn partition(event: &Value) -> i32 {
    i32::try_from(number(event, "partition")).expect("a partition")
}

fn position_of(event: &Value) -> Position {
    (partition(event), number(event, "offset"))
}

fn value(event: &Value) -> u64 {
    let value = event["value"].as_str().and_then(|value| value.parse().ok());
    value.unwrap_or_else(|| panic!("no value in {event}"))
}

/// An idempotent producer that gives nothing up. Its values are numbers that grow.
pub struct Producer {
    tool: Tool,
}

impl Producer {
    pub fn start(bootstrap: &str, home: &Path) -> Producer {
        let settings = "enable.idempotence=true\nretries=2147483647\ndelivery.timeout.ms=2147483647\nlinger.ms=5\n";
        let arguments = ["--bootstrap-server", bootstrap, "--acks", "-1"];
        // With keys, every partition has its share all the time. The rate lets the consumers keep up on a busy machine.
        let load = ["--throughput", "300", "--repeating-keys", "100"];
        let arguments = [&arguments[..], &load].concat();
        Producer {
            tool: Tool::start(home, "producer", "VerifiableProducer", settings, &arguments),
        }
    }

    /// Processes its new events.
    pub fn listen(&mut self, ledger: &mut Ledger<u64>) {
        for event in self.tool.new_events() {
            // On SIGTERM the tool closes its producer under its own sending thread. That record never left the client.
            if event["message"] == "Producer closed while send in progress"
                || event["message"] == "Cannot perform operation after producer has been closed"
            {
                continue;
            }
            assert_ne!(event["name"], "producer_send_error", "{event}");
            if event["name"] == "producer_send_success" {
                ledger.acknowledge(position_of(&event), value(&event));
            }
        }
    }

    /// Lets it finish what it has sent.
    pub fn stop(&mut self, ledger: &mut Ledger<u64>) {
        self.tool.process.terminate();
        self.listen(ledger);
    }
}

/// A member of the group `g`, which commits after each poll.
pub struct Member {
    tool: Tool,
    /// Where it is in each of its partitions: the next offset, none before its first record, and when it was assigned.
    positions: BTreeMap<i32, (Option<i64>, i64)>,
}

/// The combined events of a group's members.
#[derive(Default)]
pub struct Group {
    commits: Commits,
    /// The first offset after each assignment: partition, time of the assignment and offset.
    beginnings: Vec<(i32, i64, i64)>,
}

impl Member {
    pub fn start(bootstrap: &str, home: &Path, name: &str, protocol: &str) -> Member {
        let arguments = ["--bootstrap-server", bootstrap, "--group-id", "g"];
        let how = ["--verbose", "--group-protocol", protocol];
        let arguments = [&arguments[..], &how].concat();
        let settings = "max.poll.records=100\n";
        Member {
            tool: Tool::start(home, name, "VerifiableConsumer", settings, &arguments),
            positions: BTreeMap::new(),
        }
    }

    /// Processes its new events, and checks that offsets are consecutive within an assignment.
    pub fn listen(&mut self, group: &mut Group, ledger: &mut Ledger<u64>) {
        for event in self.tool.new_events() {
            match event["name"].as_str() {
                Some("partitions_assigned") => {
                    let time = number(&event, "timestamp");
                    for assigned in event["partitions"].as_array().expect("partitions") {
                        self.positions.insert(partition(assigned), (None, time));
                    }
                }
                Some("record_data") => {
                    let (partition, offset) = position_of(&event);
                    let position = self.positions.get_mut(&partition).expect("its own");
                    match position {
                        (Some(due), _) => assert_eq!(*due, offset, "{event}"),
                        (None, since) => group.beginnings.push((partition, *since, offset)),
                    }
                    position.0 = Some(offset + 1);
                    ledger.deliver((partition, offset), value(&event));
                }
                Some("offsets_committed") if event["success"] == true => {
                    let time = number(&event, "timestamp");
                    let offsets = event["offsets"].as_array().expect("offsets");
                    group
                        .commits
                        .acknowledge(time, offsets.iter().map(position_of));
                }
                Some(_) => {}
                None => panic!("{event}"),
            }
        }
    }

    /// It leaves the group.
    pub fn stop(&mut self, group: &mut Group, ledger: &mut Ledger<u64>) {
        self.tool.process.terminate();
        self.listen(group, ledger);
    }
}

impl Group {
    /// Checks that every assignment began at or after the last commit that was acknowledged before it.
    pub fn assert_commits_were_kept(&self) {
        assert!(self.commits.count() > 0, "no member has committed");
        for (partition, since, first) in &self.beginnings {
            let committed = self.commits.before(*since).highest(*partition);
            assert!(
                *first >= committed,
                "partition {partition} went on at {first}, {committed} was committed"
            );
        }
    }
}
