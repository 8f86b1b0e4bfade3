//! Runs the commands that the manual and `trialog cluster check` print, with Kafka's scripts replaced by their classes.

use std::process::Command;
use std::time::Duration;

use crate::broker::{binary, java, root, run};

/// The address in the manual's commands.
const EXAMPLE_ADDRESS: &str = "127.0.0.1:9092";

/// The first line of `docs/PAGE` that starts with `prefix`, aimed at `bootstrap`.
pub fn line(page: &str, prefix: &str, bootstrap: &str) -> String {
    let text = std::fs::read_to_string(root().join("docs").join(page)).expect("the page");
    let line = text
        .lines()
        .map(str::trim)
        .find(|line| line.starts_with(prefix));
    let line = line.unwrap_or_else(|| panic!("docs/{page} has no command `{prefix}`"));
    line.replace(EXAMPLE_ADDRESS, bootstrap)
}

/// The process for a command line without quotes.
pub fn command(line: &str) -> Command {
    let mut words = line.split_whitespace();
    let tool = |class: &str| java(&format!("org.apache.kafka.tools.{class}"));
    let mut command = match words.next() {
        Some("trialog") => Command::new(binary()),
        Some("kafka-share-groups.sh") => tool("consumer.group.ShareGroupCommand"),
        Some("kafka-streams-groups.sh") => tool("streams.StreamsGroupCommand"),
        _ => panic!("an unknown program in `{line}`"),
    };
    command.args(words);
    command
}

/// Runs a command line that must succeed, and returns its stdout.
pub fn execute(line: &str) -> String {
    run(&mut command(line), Duration::from_secs(120))
}

/// The lines of a code block in `docs/PAGE` that follow the comment `# TITLE`.
pub fn properties(page: &str, title: &str) -> String {
    let text = std::fs::read_to_string(root().join("docs").join(page)).expect("the page");
    let (_, block) = text.split_once(&format!("\n# {title}\n")).expect(title);
    block.split_once("```").expect("its end").0.to_owned()
}
