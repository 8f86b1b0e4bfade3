//! Tests of scenario parsing, and of the comparison of output.

use super::*;

fn parse_error(scenario: &str) -> ScenarioError {
    match Scenario::parse(scenario) {
        Ok(_) => panic!("{scenario:?} was parsed"),
        Err(error) => error,
    }
}

#[test]
fn lines_are_parsed_or_rejected() {
    for right in [
        "read my-topic-3 from=7",
        "produce t-0 acks=1 by=5/0/2 a b",
        "power cut keeps all",
        "sleep 5s",
        "nodes 3 directories 2 off",
        "nodes 3 broker.session.timeout.ms=6000\npower cut 1 2\nstart 2 1\non 2 fail sync",
        "nodes 3\ncreate t 2 on=1,2/3,1\ncreate u 1 replicas=3 min.insync.replicas=2",
        "nodes 3\ncut off 1 from 2\nelect t-0 3\nconfigure t min.insync.replicas=",
    ] {
        assert!(
            Scenario::parse(right).is_ok(),
            "{right}: {}",
            parse_error(right).message
        );
    }
    for line in [
        "jump",
        "read",
        "produce t-0",
        "produce t a",
        "produce t-0 at=9223372036854775807 a",
        "produce t-0 step=-9223372036854775808 a",
        "disk reports 101% free",
        "sleep 5",
        "sleep 601s",
        "sleep 18446744073709551615s",
        "fail everything",
        "send stop",
        "metadata batches of 0",
        "memory 18446744073709551615",
        "no room for everything",
        "fail sync in /",
        "hold sync at /data/1",
        "log directories 0",
        "nodes 2",
        "power cut 1",
        "settle",
        "on 1 settle",
        "on 2 list",
        "nodes 3\npower cut 4",
        "nodes 3\npower cut 2 2",
        "nodes 3\nfail sync",
        "nodes 3\non 1 settle",
        "nodes 3\ncreate t 2 on=1,2",
        "nodes 3\ncreate t 2147483647",
        "nodes 3\ncut off 1 from 1",
        "nodes 3\nlog directories 2\nsettle",
    ] {
        assert_eq!(parse_error(line).line, line.lines().count(), "{line}");
    }
}

#[test]
fn invalid_scenarios_are_rejected_early() {
    assert_eq!(parse_error("").message, "the scenario has no command");
    assert_eq!(parse_error("list\n----\n\x1b[2J\n").line, 3);
    assert_eq!(
        parse_error(&"list\n".repeat(COMMANDS_MAX + 1)).line,
        COMMANDS_MAX + 1
    );
    assert!(
        parse_error(&" ".repeat(BYTES_MAX + 1))
            .message
            .contains("bytes")
    );
    let endless = "sleep 600s\n".repeat(10);
    let error = run(&endless, None).expect_err("it takes too long");
    assert_eq!((error.line, error.message.contains("1 h")), (7, true));
    for property in [
        "node.id=7",
        "log.dirs=/a,/b",
        "controller.quorum.voters=1@a:1",
    ] {
        let error = run(&format!("nodes 3 {property}\n"), None).expect_err("it is the world's");
        assert!(
            error.message.contains("cannot be set in a scenario"),
            "{error:?}"
        );
    }
    let error = run("nodes 3 log.segment.bytes=x\n", None).expect_err("no configuration");
    assert!(
        error.message.contains("log.segment.bytes"),
        "{}",
        error.message
    );
}

#[test]
fn a_difference_names_line_and_command() {
    let scenario =
        "# A\ncreate t 1\nlist\ninit\n----\ncreated\nt: 2 partitions\nproducer id 0 epoch 0\n";
    let outcome = run(scenario, None).expect("a valid scenario");
    assert_eq!(outcome.text, scenario.replace('2', "1"));
    let difference = Difference {
        line: 7,
        command: "list".to_owned(),
        expected: vec!["t: 2 partitions".to_owned()],
        actual: vec!["t: 1 partitions".to_owned()],
    };
    assert_eq!(outcome.differences, [difference]);
    let again = run(&outcome.text, None).expect("a valid scenario");
    assert_eq!((again.text, again.differences), (outcome.text, Vec::new()));
}

#[test]
fn missing_output_is_filled_in() {
    let outcome = run("list\n\nlist\n----\n", None).expect("a valid scenario");
    assert_eq!(
        outcome.text,
        "list\n----\nno topics\n\nlist\n----\nno topics\n"
    );
    let lines: Vec<usize> = outcome
        .differences
        .iter()
        .map(|difference| difference.line)
        .collect();
    assert_eq!(lines, [2, 5]);
}
