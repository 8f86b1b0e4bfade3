//! The output of the commands in a terminal of 80 columns.

use std::process::Command;

use trialog_tests::broker::{Kind, Setup, binary};
use trialog_tests::cli::{Process, trialog};
use trialog_tests::wait::until;

const TOPIC: &str = "payments.settlements.authorized.version-2";

#[test]
fn no_line_is_too_long_and_no_word_is_broken() {
    let properties = [
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("super.users", "User:ANONYMOUS"),
        ("offsets.topic.num.partitions", "1"),
    ];
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &properties);
    let cli = broker.cli();
    cli.text(&format!("topic create {TOPIC} -p 4"));
    cli.text(&format!(
        "acl add --principal settlement-service --topic {TOPIC} --operation describe-configs"
    ));
    cli.pipe(&format!("produce {TOPIC}"), "a\n");
    let member = cli.spawn(&format!("consume {TOPIC} --group billing"));
    until("the group has a member", || member.stdout() == "a\n");

    for (command, word) in [
        ("status", "active controller"),
        ("acl list", "User:settlement-service"),
        ("group describe billing", &format!("{TOPIC}-3")),
    ] {
        let piped = trialog(&Vec::from_iter(command.split(' ').chain(["-b", &cli.0]))).stdout;
        assert!(piped.lines().any(|line| line.len() > 80), "{piped}");
        let line = format!(
            "stty cols 80 rows 24; {} {command} -b {}",
            binary().display(),
            cli.0
        );
        let mut terminal =
            Process::spawn(Command::new("script").args(["-qefc", &line, "/dev/null"]));
        assert_eq!(terminal.wait(), 0);
        let shown = terminal.stdout();
        assert!(shown.lines().all(|line| line.len() <= 80), "{shown}");
        assert!(shown.contains(word), "{shown}");
    }
}
