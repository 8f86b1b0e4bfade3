//! Reads topics at both isolation levels with the Java client, librdkafka and franz-go.

use std::process::Command;

use trialog_tests::broker::{root, run};
use trialog_tests::cli::Cli;
use trialog_tests::wait::TIMEOUT;

use super::java_client;
use crate::migrations::mirror::site::await_offsets;

pub const COMMITTED: &str = "read_committed";
pub const UNCOMMITTED: &str = "read_uncommitted";

/// A record as a consumer gets it. Each reader returns them sorted. A null key or value is `NULL`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    pub isolation: String,
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub key: String,
    pub value: String,
    pub timestamp: i64,
    pub headers: String,
}

pub fn java(cli: &Cli, topics: &[&str]) -> Vec<Record> {
    parse(&run(
        java_client("ReadRecords", cli).arg("all").args(topics),
        TIMEOUT,
    ))
}

/// Reads the next committed records as a member of `group`, and commits their offsets.
pub fn java_group(cli: &Cli, group: &str, topic: &str, count: usize) -> Vec<Record> {
    let mut command = java_client("ReadRecords", cli);
    command.args(["next", group, topic]).arg(count.to_string());
    parse(&run(&mut command, TIMEOUT))
}

pub fn librdkafka(cli: &Cli, topics: &[&str]) -> Vec<Record> {
    let mut output = String::new();
    for isolation in [COMMITTED, UNCOMMITTED] {
        for topic in topics {
            let mut kcat = Command::new("kcat");
            kcat.arg("-b").arg(&cli.0).arg("-t").arg(topic);
            kcat.args(
                "-C -e -q -Z -o beginning -X fetch.wait.max.ms=50 -X check.crcs=true".split(' '),
            );
            kcat.arg("-X").arg(format!("isolation.level={isolation}"));
            kcat.arg("-f")
                .arg(format!("{isolation} %t %p %o %k %s %T %h\n"));
            output += &run(&mut kcat, TIMEOUT);
        }
    }
    parse(&output)
}

pub fn franz_go(cli: &Cli, topics: &[&str]) -> Vec<Record> {
    let home = tempfile::tempdir().expect("a directory");
    let program = home.path().join("read_records");
    let mut build = Command::new("go");
    build
        .args(["build", "-buildvcs=false", "-o"])
        .arg(&program)
        .arg(root().join("tests/go/read_records.go"))
        .current_dir(root().join("sim/examples/chaos/go"));
    // The first build also compiles Go's standard library.
    run(&mut build, 5 * TIMEOUT);

    let mut command = Command::new(program);
    command.arg(&cli.0);
    for topic in topics {
        for (index, offsets) in await_offsets(cli, topic).iter().enumerate() {
            command.arg(format!("{topic} {index} {} {}", offsets.start, offsets.end));
        }
    }
    parse(&run(&mut command, TIMEOUT))
}

fn parse(output: &str) -> Vec<Record> {
    // The Java client logs to stdout.
    let lines = output.lines().filter(|line| line.starts_with("read_"));
    let mut records = Vec::from_iter(lines.map(|line| parse_line(line).expect(line)));
    records.sort();
    records
}

fn parse_line(line: &str) -> Option<Record> {
    let mut fields = line.splitn(8, ' ').map(str::to_owned);
    Some(Record {
        isolation: fields.next()?,
        topic: fields.next()?,
        partition: fields.next()?.parse().ok()?,
        offset: fields.next()?.parse().ok()?,
        key: fields.next()?,
        value: fields.next()?,
        timestamp: fields.next()?.parse().ok()?,
        headers: fields.next()?,
    })
}
