//! Apache Kafka as the source.

mod readers;
mod records;
mod streams;

use std::process::Command;

use trialog_tests::broker::{Broker, Kind, java, root};
use trialog_tests::cli::Cli;

use super::site::setup;

fn start_kafka() -> Broker {
    setup()
        .as_kind(Kind::Kafka)
        .with("log.cleaner.backoff.ms", "200")
        .with("log.cleaner.dedupe.buffer.size", "2097152")
        .with("log.cleaner.min.cleanable.ratio", "0")
        .with("log.flush.start.offset.checkpoint.interval.ms", "500")
        .with("log.initial.task.delay.ms", "0")
        .with(
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            "500",
        )
        .format_and_start()
}

/// A program of `tests/java`, with the cluster as its first argument.
fn java_client(name: &str, cli: &Cli) -> Command {
    let source = root().join(format!("tests/java/{name}.java"));
    let mut command = java(source.to_str().expect("a path in UTF-8"));
    command.arg(&cli.0);
    command
}
