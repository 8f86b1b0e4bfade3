//! The mirror commands for a source and a target, and a comparison that uses none of them.

use serde_json::Value;
use trialog_tests::broker::Broker;
use trialog_tests::cli::{Cli, Process};
use trialog_tests::wait::Wait;

use super::site::{await_offsets, offsets, outcome, start_node};

pub struct Pair {
    pub source: Cli,
    pub target: Cli,
}

impl Pair {
    pub fn new(source: &Cli, target: &Cli) -> Pair {
        Pair {
            source: Cli(source.0.clone()),
            target: Cli(target.0.clone()),
        }
    }

    /// Starts Trialog as a source and as a target.
    pub fn start() -> (Broker, Broker, Pair) {
        let (source, target) = (start_node(), start_node());
        let pair = Pair::new(&source.cli(), &target.cli());
        (source, target, pair)
    }

    /// Starts a subcommand of `mirror`. Dropping the result is a `kill -9`.
    pub fn spawn(&self, subcommand: &str) -> Process {
        self.target.spawn(&self.arguments(subcommand))
    }

    /// Runs a subcommand that must succeed.
    pub fn json(&self, subcommand: &str) -> Value {
        self.target.json(&self.arguments(subcommand))
    }

    pub fn outcome(&self, subcommand: &str) -> (i32, Value) {
        outcome(&self.target, &self.arguments(subcommand))
    }

    pub fn run(&self, arguments: &str) -> Process {
        self.spawn(&format!("run --interval 300ms {arguments}"))
    }

    pub fn promote(&self, topics: &str) -> Value {
        self.json(&format!("promote {topics} --quiet-for 100ms"))
    }

    /// Waits until a topic without writes has the same starts and ends on both sides.
    pub fn await_same_offsets(&self, topic: &str) {
        let expected = Some(await_offsets(&self.source, topic));
        Wait::SLOW.until(&format!("{topic} has the offsets {expected:?}"), || {
            offsets(&self.target, topic) == expected
        });
    }

    /// The same, and then compares all fields of the records.
    pub fn await_copy(&self, topic: &str) {
        self.await_same_offsets(topic);
        let [original, copy] = [&self.source, &self.target].map(|cli| {
            let output = cli.text(&format!("consume {topic} --read-uncommitted -e --json"));
            let mut records = Vec::from_iter(output.lines().map(str::to_owned));
            records.sort();
            records
        });
        assert_eq!(copy, original);
    }

    fn arguments(&self, subcommand: &str) -> String {
        format!("mirror {subcommand} --from {}", self.source.0)
    }
}
