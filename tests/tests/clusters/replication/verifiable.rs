//! Java's VerifiableProducer and VerifiableConsumer as processes, and the events that they report.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use trialog_tests::broker::java;

/// The position of a record: partition and offset.
pub type Position = (i32, i64);

/// Settings of both: they time out quickly on a node that hangs, and discover a new leader soon.
const TIMEOUTS: &str = "request.timeout.ms=3000\nmetadata.max.age.ms=1000\n";

/// A Java program that writes a line of JSON for each event.
struct Tool {
    process: Child,
    path: PathBuf,
    output: File,
    /// The last line may still be in the making.
    partial: Vec<u8>,
}

impl Tool {
    fn start(home: &Path, name: &str, class: &str, settings: &str, arguments: &[&str]) -> Tool {
        let config = home.join(format!("{name}.properties"));
        fs::write(&config, format!("{TIMEOUTS}{settings}")).expect("written");
        let output_path = home.join(format!("{name}.json"));
        let mut command = java(&format!("org.apache.kafka.tools.{class}"));
        command.args(["--topic", "t"]).args(arguments);
        command.arg("--command-config").arg(config);
        command.stdout(File::create(&output_path).expect("a file"));
        command.stderr(File::create(home.join(format!("{name}.log"))).expect("a file"));
        Tool {
            process: command.spawn().expect("java"),
            output: File::open(&output_path).expect("the file"),
            path: output_path,
            partial: Vec::new(),
        }
    }

    /// The events since the last call.
    fn new_events(&mut self) -> Vec<Value> {
        self.output
            .read_to_end(&mut self.partial)
            .expect("readable");
        let end = self.partial.iter().rposition(|byte| *byte == b'\n');
        let rest = self.partial.split_off(end.map_or(0, |end| end + 1));
        let complete = std::mem::replace(&mut self.partial, rest);
        let lines = complete.split(|byte| *byte == b'\n');
        // Java's log goes the same way.
        let lines = lines.filter(|line| line.starts_with(b"{"));
        let events = lines.map(|line| serde_json::from_slice(line).expect("JSON"));
        events.collect()
    }

    /// Lets it finish what it has begun.
    fn stop(&mut self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).expect("it runs");
        self.process.wait().expect("it ends");
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            let output = fs::read_to_string(&self.path).unwrap_or_default();
            let lines: Vec<&str> = output.lines().collect();
            let last = lines[lines.len().saturating_sub(20)..].join("\n");
            eprintln!("--- the end of {}\n{last}\n---", self.path.display());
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
    /// The acknowledged value at each position.
    pub acknowledged: BTreeMap<Position, u64>,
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
            acknowledged: BTreeMap::new(),
        }
    }

    /// Processes its new events.
    pub fn listen(&mut self) {
        for event in self.tool.new_events() {
            // On SIGTERM the tool closes its producer under its own sending thread. That record never left the client.
            if event["message"] == "Producer closed while send in progress"
                || event["message"] == "Cannot perform operation after producer has been closed"
            {
                continue;
            }
            assert_ne!(event["name"], "producer_send_error", "{event}");
            if event["name"] == "producer_send_success" {
                self.acknowledged.insert(position_of(&event), value(&event));
            }
        }
    }

    /// Lets it finish what it has sent.
    pub fn stop(&mut self) {
        self.tool.stop();
        self.listen();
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
    /// The delivered value at each position.
    pub delivered: BTreeMap<Position, u64>,
    /// Acknowledged commits: partition, time and offset.
    commits: Vec<(i32, i64, i64)>,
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
    pub fn listen(&mut self, group: &mut Group) {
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
                    let before = group.delivered.insert((partition, offset), value(&event));
                    assert!(
                        before.is_none_or(|delivered| delivered == value(&event)),
                        "{event}"
                    );
                }
                Some("offsets_committed") if event["success"] == true => {
                    let time = number(&event, "timestamp");
                    for committed in event["offsets"].as_array().expect("offsets") {
                        let (partition, offset) = position_of(committed);
                        group.commits.push((partition, time, offset));
                    }
                }
                Some(_) => {}
                None => panic!("{event}"),
            }
        }
    }

    /// It leaves the group.
    pub fn stop(&mut self, group: &mut Group) {
        self.tool.stop();
        self.listen(group);
    }
}

impl Group {
    /// Checks that every assignment began at or after the last commit that was acknowledged before it.
    pub fn assert_commits_were_kept(&self) {
        assert!(!self.commits.is_empty(), "nobody committed");
        for (partition, since, first) in &self.beginnings {
            let before = self
                .commits
                .iter()
                .filter(|(other, time, _)| other == partition && time < since);
            let committed = before.map(|(.., offset)| *offset).max().unwrap_or(0);
            assert!(
                *first >= committed,
                "partition {partition} went on at {first}, {committed} was committed"
            );
        }
    }
}
