//! Positions, addresses and names as people type them on the command line.

use serde_json::json;
use trialog_tests::broker::{Kind, Setup, free_address};
use trialog_tests::cli::Cli;

const PROPERTIES: &[(&str, &str)] = &[("offsets.topic.num.partitions", "1")];

#[test]
fn a_relative_position_moves_ahead_and_a_time_in_seconds_is_rejected() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, PROPERTIES);
    let cli = broker.cli();
    cli.pipe(
        "produce t",
        String::from_iter((0..50).map(|n| format!("{n}\n"))),
    );
    let reset = |to: &str| cli.json(&format!("group reset g -t t --to {to}"))[0].clone();
    cli.spawn("group reset g -t t --to +10")
        .fails(1, "group g has none for t-0");
    assert_eq!(reset("20")["new_offset"], 20);
    assert_eq!(reset("+10")["new_offset"], 30);
    for (command, hint) in [
        ("group reset g --to @1767225600", "Write @1767225600000"),
        ("group reset g --to @1767225600000000", "microseconds"),
        ("consume t -e --offset @1767225600", "looks like seconds"),
        ("consume t --until @1767225600", "looks like seconds"),
        ("transaction abort t -p 0 --start-offset +1", "a sign"),
    ] {
        cli.spawn(command).fails(64, hint);
    }
    assert_eq!(cli.text("consume t --offset +7 --until +2"), "7\n8\n");
    assert_eq!(cli.text("consume t -g g --until +2"), "30\n31\n");
    assert_eq!(
        reset("+1000"),
        json!({"topic": "t", "partition": 0, "old_offset": 32, "new_offset": 50})
    );
}

#[test]
fn produce_reports_the_topic_that_it_creates() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, PROPERTIES);
    let cli = Cli(format!("PLAINTEXT://{}", broker.bootstrap()));
    cli.text("topic create orders");
    cli.spawn("consume odrers -e")
        .fails(1, "does not exist. Did you mean orders?");
    let stderr_of = |topic: &str| {
        let mut producer = cli.spawn(&format!("produce {topic}"));
        producer.write("record\n");
        assert_eq!(producer.wait(), 0);
        producer.stderr()
    };
    let mistyped = stderr_of("ordrs");
    for part in ["topic ordrs did not exist", "Did you mean orders?"] {
        assert!(mistyped.contains(part), "{mistyped}");
    }
    let new = stderr_of("payments");
    assert!(new.contains("created it") && !new.contains("mean"), "{new}");
    assert_eq!(stderr_of("orders"), "");
}

#[test]
fn an_acl_with_a_shell_pattern_suggests_a_prefix() {
    // No broker listens, so exit code 2 shows that the command went on to connect.
    let cli = Cli(free_address());
    for (flags, code, message) in [
        ("add --topic orders*", 64, "--topic 'orders' --prefixed"),
        ("add --topic orders* --prefixed", 64, "--topic 'orders' "),
        ("add --topic *-audit", 64, "only on its own"),
        ("add --topic a,b", 64, "repeat --topic"),
        ("add --group app-*", 2, "--group 'app-' --prefixed"),
        ("add --cluster --principal app*", 2, "The only wildcard"),
        ("remove --topic orders*", 2, "--topic 'orders' --prefixed"),
    ] {
        cli.spawn(&format!("acl {flags} --principal a --operation describe"))
            .fails(code, message);
    }
}
