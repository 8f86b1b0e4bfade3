//! Transactions on a running node: the commands that find and end them, and an upgrade of `transaction.version`.

use std::process::Command;

use trialog_core::wire::{ErrorCode, UpdateFeaturesRequest, update_features_request};
use trialog_tests::broker::{Kind, Setup, binary};
use trialog_tests::cli::{Cli, Process};
use trialog_tests::transactional::{Transactional, call};

const OK: ErrorCode = ErrorCode::NONE;
const SMALL: [(&str, &str); 3] = [
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("transaction.partition.verification.enable", "false"),
];

/// The exit code and output of `trialog status`.
fn status(cli: &Cli, flags: &[&str]) -> (i32, String) {
    let mut command = Command::new(binary());
    let mut status = Process::spawn(command.args(["status", "-b", &cli.0]).args(flags));
    (status.wait(), status.stdout())
}

#[test]
fn status_prints_the_commands_that_end_hanging_transactions() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &SMALL);
    let cli = Cli(broker.bootstrap());
    broker.client().create_topic("t", 1, &[]).expect("a topic");
    let mut known = Transactional::connect(&broker.bootstrap(), "known", "t");
    assert_eq!(
        (known.init(5, false), known.produce(12, 0, 0, "known")),
        (OK, OK)
    );
    let json: serde_json::Value = serde_json::from_str(&status(&cli, &["--json"]).1).expect("JSON");
    assert_eq!(json["blocking_transactions"], serde_json::json!([]));

    // Without verification, a producer can write past the coordinator.
    let mut stray = Transactional::connect(&broker.bootstrap(), "stray", "t");
    assert_eq!((stray.init(4, false), stray.stable_offset()), (OK, Ok(-1)));
    assert_eq!(
        (
            stray.produce(11, 0, 0, "stray"),
            stray.commit_offset(4, 7, -1)
        ),
        (OK, OK)
    );
    assert_eq!(known.end(5, true), OK);
    known.describe();
    cli.pipe("produce t", "plain\n");
    assert_eq!(
        stray.stable_offset(),
        Err(ErrorCode::UNSTABLE_OFFSET_COMMIT)
    );

    let (code, text) = status(&cli, &[]);
    assert_eq!(code, 1, "{text}");
    assert!(
        text.contains("blocks read_committed consumers of t-0 at offset 1"),
        "{text}"
    );
    let commands = Vec::from_iter(
        text.lines()
            .filter_map(|line| line.split_once("with: trialog ")),
    );
    assert_eq!(commands.len(), 2, "{text}");
    for (_, command) in commands {
        cli.text(command);
        cli.spawn(command).fails(1, "none is open there");
    }
    assert_eq!(status(&cli, &[]).0, 0);
    assert_eq!(
        cli.text("consume t --read-committed --exit"),
        "known\nplain\n"
    );
    assert_eq!(stray.stable_offset(), Ok(-1));

    assert_eq!(known.produce(12, 0, 0, "fenced"), OK);
    cli.text("transaction fence known");
    assert_eq!(known.end(5, true), ErrorCode::PRODUCER_FENCED);
    cli.spawn("transaction fence misspelt")
        .fails(1, "does not exist");
}

#[test]
fn an_open_transaction_survives_an_upgrade_to_version_2_and_a_kill() {
    let home = tempfile::tempdir().expect("a home");
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"));
    let setup = setup
        .with(SMALL[1].0, "1")
        .with_feature("transaction.version=0");
    setup.format();
    let mut broker = setup.start();
    broker.client().create_topic("t", 1, &[]).expect("a topic");
    let mut old = Transactional::connect(&broker.bootstrap(), "id", "t");
    assert_eq!(
        (old.init(4, false), old.add_partition(3, 0, false)),
        (OK, OK)
    );
    assert_eq!(old.produce(11, 0, 0, "before"), OK);
    let upgrade = UpdateFeaturesRequest {
        timeout_ms: 30_000,
        feature_updates: vec![update_features_request::FeatureUpdateKey {
            feature: "transaction.version".into(),
            max_version_level: 2,
            upgrade_type: 1,
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(call(&mut broker.client(), 2, &upgrade).error_code, OK);
    broker.kill();

    let broker = setup.start();
    let mut new = Transactional::connect(&broker.bootstrap(), "id", "t");
    new.producer = old.producer;
    assert_eq!((new.end(5, true), new.produce(12, 0, 0, "after")), (OK, OK));
    assert_eq!(new.end(5, true), OK);
    assert_eq!(new.describe().producer_epoch, old.producer.1 + 2);
    let read = Cli(broker.bootstrap()).text("consume t --read-committed --exit");
    assert_eq!(read, "before\nafter\n");
}
