//! Transactions on a running node: the commands that find and end them, deleted topics, and an upgrade of `transaction.version`.

use trialog_tests::broker::{Kind, Setup, target};
use trialog_tests::cli::Outcome;
use trialog_tests::transactional::{Transactional, call};
use trialog_wire::wire::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use trialog_wire::wire::{
    AddPartitionsToTxnRequest, ErrorCode, UpdateFeaturesRequest, update_features_request,
};

const OK: ErrorCode = ErrorCode::NONE;
const SMALL: [(&str, &str); 3] = [
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("transaction.partition.verification.enable", "false"),
];

#[test]
fn status_prints_the_commands_that_end_hanging_transactions() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &SMALL);
    let cli = broker.cli();
    broker.client().create_topic("t", 1, &[]).expect("a topic");
    let mut known = Transactional::connect(&broker.bootstrap(), "known", "t");
    assert_eq!(
        (known.init(5, false), known.produce(12, 0, 0, "known")),
        (OK, OK)
    );
    let json = cli.status(&["--json"]).json();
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

    let Outcome {
        code, stdout: text, ..
    } = cli.status(&[]);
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
    assert_eq!(cli.status(&[]).code, 0);
    assert_eq!(cli.text("consume t --exit"), "known\nplain\n");
    let all = cli.text("consume t --read-uncommitted --exit");
    assert!(all.lines().count() > 2, "{all}");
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
    let read = broker.cli().text("consume t --read-committed --exit");
    assert_eq!(read, "before\nafter\n");
}

#[test]
fn a_transaction_ends_although_one_of_its_topics_is_deleted() {
    let (_home, broker) = Setup::serve_with(target(), &SMALL[..2]);
    let cli = broker.cli();
    let create = |topic: &str| {
        broker
            .client()
            .create_topic(topic, 1, &[])
            .expect("a topic")
    };
    let read = |topic: &str| cli.text(&format!("consume {topic} --read-committed --exit"));
    for (commit, is_recreated) in [(true, false), (false, false), (true, true), (false, true)] {
        let id = format!("{commit}-{is_recreated}");
        let (kept, deleted) = (format!("kept-{id}"), format!("deleted-{id}"));
        let [mut on_kept, mut on_deleted] = [&kept, &deleted].map(|topic| {
            create(topic);
            Transactional::connect(&broker.bootstrap(), &id, topic)
        });
        assert_eq!(
            (on_kept.init(5, false), on_kept.stable_offset()),
            (OK, Ok(-1))
        );
        on_deleted.producer = on_kept.producer;
        for client in [&mut on_kept, &mut on_deleted] {
            assert_eq!(client.produce(12, 0, 0, "first"), OK);
        }
        assert_eq!(on_kept.commit_offset(5, 7, -1), OK);
        cli.text(&format!("topic delete {deleted}"));
        if is_recreated {
            create(&deleted);
        }

        assert_eq!(on_kept.end(5, commit), OK);
        let (state, records, offset) = match commit {
            true => ("CompleteCommit", "first\n", 7),
            false => ("CompleteAbort", "", -1),
        };
        assert_eq!(on_kept.describe().transaction_state, state);
        assert_eq!(
            (read(&kept).as_str(), on_kept.stable_offset()),
            (records, Ok(offset))
        );

        // A new topic of that name takes part in the next transaction.
        if !is_recreated {
            create(&deleted);
        }
        on_deleted.producer = on_kept.producer;
        assert_eq!(
            (
                on_deleted.produce(12, 0, 0, "next"),
                on_deleted.end(5, true)
            ),
            (OK, OK)
        );
        on_deleted.describe();
        assert_eq!(read(&deleted), "next\n");
    }
}

#[test]
fn a_batch_of_transactions_cannot_repeat_partitions_without_limit() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &SMALL);
    broker.client().create_topic("t", 1, &[]).expect("a topic");
    for (transactions, partitions, expected) in [
        (2, 49_999, (OK, 2)),
        (2, 50_000, (ErrorCode::INVALID_REQUEST, 0)),
        (1, 200_000, (OK, 1)),
    ] {
        let transactions = (0..transactions).map(|nth| AddPartitionsToTxnTransaction {
            transactional_id: format!("id-{nth}").into(),
            topics: vec![AddPartitionsToTxnTopic {
                name: "t".into(),
                partitions: vec![0; partitions],
                ..Default::default()
            }],
            ..Default::default()
        });
        let request = AddPartitionsToTxnRequest {
            transactions: transactions.collect(),
            ..Default::default()
        };
        let response = call(&mut broker.client(), 5, &request);
        assert_eq!(
            (response.error_code, response.results_by_transaction.len()),
            expected
        );
    }
}
