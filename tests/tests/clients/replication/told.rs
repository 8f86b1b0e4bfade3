//! Java's VerifiableProducer and VerifiableConsumer as processes, and what they tell, event by event.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use trialog_tests::broker::java;

/// Where a record stands: partition and offset.
pub type Place = (i32, i64);

/// Settings of both: a node that hangs is given up quickly, and a new leader is soon heard of.
const PATIENCE: &str = "request.timeout.ms=3000\nmetadata.max.age.ms=1000\n";

/// A Java program that writes a line of JSON for each event.
struct Teller {
    process: Child,
    path: PathBuf,
    told: File,
    /// The last line may still be in the making.
    partial: Vec<u8>,
}

impl Teller {
    fn start(home: &Path, name: &str, class: &str, settings: &str, arguments: &[&str]) -> Teller {
        let config = home.join(format!("{name}.properties"));
        fs::write(&config, format!("{PATIENCE}{settings}")).expect("written");
        let told = home.join(format!("{name}.json"));
        let mut command = java(&format!("org.apache.kafka.tools.{class}"));
        command.args(["--topic", "t"]).args(arguments);
        command.arg("--command-config").arg(config);
        command.stdout(File::create(&told).expect("a file"));
        command.stderr(File::create(home.join(format!("{name}.log"))).expect("a file"));
        Teller {
            process: command.spawn().expect("java"),
            told: File::open(&told).expect("the file"),
            path: told,
            partial: Vec::new(),
        }
    }

    /// What it has told since this was last asked.
    fn news(&mut self) -> Vec<Value> {
        self.told.read_to_end(&mut self.partial).expect("readable");
        let end = self.partial.iter().rposition(|byte| *byte == b'\n');
        let rest = self.partial.split_off(end.map_or(0, |end| end + 1));
        let whole = std::mem::replace(&mut self.partial, rest);
        let lines = whole.split(|byte| *byte == b'\n');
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

impl Drop for Teller {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            let told = fs::read_to_string(&self.path).unwrap_or_default();
            let lines: Vec<&str> = told.lines().collect();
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

fn place(event: &Value) -> Place {
    (partition(event), number(event, "offset"))
}

fn value(event: &Value) -> u64 {
    let value = event["value"].as_str().and_then(|value| value.parse().ok());
    value.unwrap_or_else(|| panic!("no value in {event}"))
}

/// An idempotent producer that gives nothing up. Its values are numbers that grow.
pub struct Producer {
    teller: Teller,
    /// The value at each place, as it was acknowledged.
    pub acknowledged: BTreeMap<Place, u64>,
}

impl Producer {
    pub fn start(bootstrap: &str, home: &Path) -> Producer {
        let settings = "enable.idempotence=true\nretries=2147483647\ndelivery.timeout.ms=2147483647\nlinger.ms=5\n";
        let arguments = ["--bootstrap-server", bootstrap, "--acks", "-1"];
        // With keys, every partition has its share all the time. The rate lets the consumers keep up on a busy machine.
        let load = ["--throughput", "300", "--repeating-keys", "100"];
        let arguments = [&arguments[..], &load].concat();
        Producer {
            teller: Teller::start(home, "producer", "VerifiableProducer", settings, &arguments),
            acknowledged: BTreeMap::new(),
        }
    }

    /// Reads what it has told since.
    pub fn listen(&mut self) {
        for event in self.teller.news() {
            // On SIGTERM the tool closes its producer under its own sending thread. That record never left the client.
            if event["message"] == "Producer closed while send in progress"
                || event["message"] == "Cannot perform operation after producer has been closed"
            {
                continue;
            }
            assert_ne!(event["name"], "producer_send_error", "{event}");
            if event["name"] == "producer_send_success" {
                self.acknowledged.insert(place(&event), value(&event));
            }
        }
    }

    /// Lets it finish what it has sent.
    pub fn stop(&mut self) {
        self.teller.stop();
        self.listen();
    }
}

/// A member of the group `g`, which commits after each poll.
pub struct Member {
    teller: Teller,
    /// Where it is in each of its partitions: the next offset, none before its first record, and when it was assigned.
    positions: BTreeMap<i32, (Option<i64>, i64)>,
}

/// What the members of a group have told together.
#[derive(Default)]
pub struct Group {
    /// The value at each place, as it was delivered.
    pub delivered: BTreeMap<Place, u64>,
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
            teller: Teller::start(home, name, "VerifiableConsumer", settings, &arguments),
            positions: BTreeMap::new(),
        }
    }

    /// Reads what it has told since: within an assignment it was delivered one record after the other.
    pub fn listen(&mut self, group: &mut Group) {
        for event in self.teller.news() {
            match event["name"].as_str() {
                Some("partitions_assigned") => {
                    let time = number(&event, "timestamp");
                    for own in event["partitions"].as_array().expect("partitions") {
                        self.positions.insert(partition(own), (None, time));
                    }
                }
                Some("record_data") => {
                    let (partition, offset) = place(&event);
                    let position = self.positions.get_mut(&partition).expect("its own");
                    match position {
                        (Some(due), _) => assert_eq!(*due, offset, "{event}"),
                        (None, since) => group.beginnings.push((partition, *since, offset)),
                    }
                    position.0 = Some(offset + 1);
                    let before = group.delivered.insert((partition, offset), value(&event));
                    assert!(before.is_none_or(|own| own == value(&event)), "{event}");
                }
                Some("offsets_committed") if event["success"] == true => {
                    let time = number(&event, "timestamp");
                    for own in event["offsets"].as_array().expect("offsets") {
                        let (partition, offset) = place(own);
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
        self.teller.stop();
        self.listen(group);
    }
}

impl Group {
    /// Whoever was assigned a partition began no earlier than at the last commit that was acknowledged before.
    pub fn assert_commits_were_kept(&self) {
        assert!(!self.commits.is_empty(), "nobody committed");
        for (partition, since, first) in &self.beginnings {
            let before = self
                .commits
                .iter()
                .filter(|(own, time, _)| own == partition && time < since);
            let committed = before.map(|(.., offset)| *offset).max().unwrap_or(0);
            assert!(
                *first >= committed,
                "partition {partition} went on at {first}, {committed} was committed"
            );
        }
    }
}
