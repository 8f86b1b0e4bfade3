//! `mirror promote`: its conditions, and the transactions and groups that it leaves.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trialog_tests::cli::{Outcome, Process};
use trialog_tests::wait::{Wait, until};
use trialog_wire::wire::ErrorCode;

use super::pair::Pair;
use super::site::{await_markers, begin_transaction, committed, consume, offsets, produce};

#[test]
fn a_live_producer_prevents_the_promotion_of_all_topics() {
    let (source, _target, pair) = Pair::start();
    source.cli().text("topic create idle t");
    let _mirror = pair.run("--topics .*");
    pair.await_copy("idle");
    pair.await_copy("t");
    let mut promotion = pair.spawn("promote idle t --quiet-for 3s");
    write_after_note(&pair, &promotion, "checking that the source has no writes");
    promotion.fails(1, "Stop its producers first");
    for topic in ["idle", "t"] {
        produce(&source.cli(), topic, "mirrored");
        pair.await_copy(topic);
    }
}

#[test]
fn a_write_after_the_promotion_is_reported() {
    let (source, target, pair) = Pair::start();
    let _mirror = start_mirror(&pair, "a");
    let mut promotion = pair.spawn("promote t --quiet-for 3s --json");
    write_after_note(&pair, &promotion, "the topics accept writes");
    assert_eq!(promotion.wait(), 1);
    let result: Value = serde_json::from_str(&promotion.stdout()).expect("JSON");
    assert!(
        result["problem"].to_string().contains("from offset 1 to 2"),
        "{result}"
    );
    produce(&target.cli(), "t", "local");
    assert_eq!(consume(&source.cli(), "t"), "0=a 1=forgotten");
    assert_eq!(consume(&target.cli(), "t"), "0=a 1=local");
}

#[test]
fn an_open_transaction_prevents_the_promotion() {
    let (source, target, pair) = Pair::start();
    let mut mirror = start_mirror(&pair, "a");
    let mut producer = begin_transaction(&source, "t", "pending");
    pair.await_copy("t");
    mirror.stop();
    pair.spawn("promote t --quiet-for 100ms")
        .fails(1, "open transaction at offset 1");

    // No mirror runs, so the promotion itself copies the marker.
    assert_eq!(producer.end(5, true), ErrorCode::NONE);
    await_markers(&source.cli());
    let promotion = pair.promote("t");
    assert_eq!(promotion["topics"], json!({"t": [3]}));
    assert_eq!(promotion["aborted"], 0);
    assert_eq!(
        consume(&target.cli(), "t --read-committed"),
        "0=a 1=pending"
    );
    pair.spawn("promote t").fails(1, "promoted already");
}

#[test]
fn a_forced_promotion_aborts_open_transactions() {
    let (mut source, target, pair) = Pair::start();
    let _mirror = start_mirror(&pair, "a");
    begin_transaction(&source, "t", "first");
    begin_transaction(&source, "t", "second");
    produce(&source.cli(), "t", "b");
    pair.await_copy("t");
    source.kill();

    assert_eq!(
        target.cli().json("mirror promote t --force --yes")["aborted"],
        2
    );
    produce(&target.cli(), "t", "c");
    assert_eq!(consume(&target.cli(), "t --read-committed"), "0=a 3=b 6=c");
    assert_eq!(
        consume(&target.cli(), "t --read-uncommitted"),
        "0=a 1=first 2=second 3=b 6=c"
    );
}

#[test]
fn an_imported_transaction_does_not_count_as_hanging() {
    let (source, target, pair) = Pair::start();
    let _mirror = start_mirror(&pair, "a");
    let mut producer = begin_transaction(&source, "t", "pending");
    pair.await_copy("t");
    let Outcome {
        code,
        stdout: status,
        ..
    } = target.cli().status(&[]);
    assert_eq!(code, 0, "{status}");
    assert!(
        status.contains("being imported") && !status.contains("hanging"),
        "{status}"
    );
    target
        .cli()
        .spawn("transaction abort t --partition 0 --start-offset 1")
        .fails(1, "being imported");

    assert_eq!(producer.end(5, true), ErrorCode::NONE);
    await_markers(&source.cli());
    pair.await_copy("t");
    assert_eq!(
        consume(&target.cli(), "t --read-committed"),
        "0=a 1=pending"
    );
}

#[test]
fn a_forced_promotion_skips_no_input_whose_output_it_aborts() {
    let (source, target, pair) = Pair::start();
    source.cli().text("topic create input output");
    produce(&source.cli(), "input", "a b c d");
    source.cli().text("group reset app --topic input --to 1");
    let mirror = pair.run("--topics .* --json");
    let await_reviews = |count| {
        let times = || {
            let stdout = mirror.stdout();
            let events = stdout
                .lines()
                .filter_map(|line| serde_json::from_str::<Value>(line).ok());
            BTreeSet::from_iter(events.filter_map(|event| event["covers_ms"].as_i64())).len()
        };
        let expected = times() + count;
        until("the mirror has caught up", || times() >= expected);
    };
    await_reviews(1);
    Wait::SLOW.until("the offset is copied", || {
        committed(&target.cli(), "app") == Some(1)
    });

    begin_transaction(&source, "output", "result");
    source.cli().text("group reset app --topic input --to 4");
    source.cli().text("topic delete-records input --before 2");
    await_reviews(3);
    assert_eq!(consume(&target.cli(), "input"), "0=a 1=b 2=c 3=d");

    // The source deletes more input before the mirror can copy it.
    drop(mirror);
    produce(&source.cli(), "input", "e f");
    source.cli().text("topic delete-records input --before 5");
    let _mirror = pair.run("--topics .* --accept-gaps input");
    pair.await_copy("input");
    let mut unconfirmed = target.cli().spawn("mirror promote input output --force");
    unconfirmed.fails(64, "--yes");
    let shown = unconfirmed.stdout();
    assert!(shown.contains("group app skips offsets 1 to 4"), "{shown}");
    assert_eq!(committed(&target.cli(), "app"), Some(1));

    let promotion = target
        .cli()
        .json("mirror promote input output --force --yes");
    assert_eq!(promotion["aborted"], 1);
    let skipped = &promotion["skipped_input"][0];
    assert!(
        skipped["group"] == "app" && skipped["offsets"]["start"] == 1,
        "{promotion}"
    );
    assert_eq!(
        committed(&target.cli(), "app"),
        Some(5),
        "the older offset is raised to the log start"
    );
}

#[test]
fn a_marker_that_streams_has_purged_leaves_no_transaction_open() {
    const TOPIC: &str = "app-words-repartition";
    let (source, target, pair) = Pair::start();
    source.cli().text(&format!("topic create {TOPIC}"));
    let mut mirror = pair.run("--topics .*");
    let mut producer = begin_transaction(&source, TOPIC, "purged");
    pair.await_copy(TOPIC);
    mirror.stop();
    assert_eq!(producer.end(5, true), ErrorCode::NONE);
    await_markers(&source.cli());
    produce(&source.cli(), TOPIC, "a");
    source
        .cli()
        .text(&format!("topic delete-records {TOPIC} --before 2"));

    let _mirror = pair.run("--topics .*");
    pair.await_copy(TOPIC);
    assert_eq!(
        consume(&target.cli(), &format!("{TOPIC} --read-committed")),
        "2=a"
    );
}

#[test]
fn a_promoted_topic_that_is_deleted_does_not_return() {
    let (source, target, pair) = Pair::start();
    source.cli().text("topic create t");
    let mirror = pair.run("--topics .*");
    until("the topic is mirrored", || {
        mirror.stderr().contains("mirroring topic t")
    });
    pair.promote("t");
    until("the mirror has noticed", || {
        mirror.stderr().contains("t was promoted")
    });
    target.cli().text("topic delete t");
    source.cli().text("topic create younger");
    pair.await_copy("younger");
    assert_eq!(offsets(&target.cli(), "t"), None);
}

#[test]
fn a_group_that_moved_first_keeps_its_offsets() {
    let (source, target, pair) = Pair::start();
    let await_offset = |group: &str, offset: i64| {
        Wait::SLOW.until(&format!("{group} is at {offset}"), || {
            committed(&target.cli(), group) == Some(offset)
        });
    };
    let mut mirror = start_mirror(&pair, "a b c d e");
    source.cli().text("consume t -g moved -n 1");
    await_offset("moved", 1);
    mirror.stop();
    assert_eq!(consume(&target.cli(), "t -g moved -n 3"), "1=b 2=c 3=d");

    let mut mirror = pair.run("--topics t");
    source
        .cli()
        .text("group reset queue --share --topic t --to 2");
    await_offset("queue", 2);
    for offset in [4, 1] {
        source
            .cli()
            .text(&format!("group reset staying --topic t --to {offset}"));
        await_offset("staying", offset);
    }
    assert_eq!(committed(&target.cli(), "moved"), Some(4));
    mirror.stop();

    source.cli().text("consume t -g staying -n 2");
    let promotion = pair.promote("t");
    assert_eq!(promotion["groups"], json!(["queue", "staying"]));
    assert_eq!(promotion["kept_groups"], json!(["moved"]));
    assert_eq!(consume(&target.cli(), "t -g moved"), "4=e");
    assert_eq!(consume(&target.cli(), "t -g staying"), "3=d 4=e");
    assert_eq!(
        target.cli().text("consume t --share queue -n 3"),
        "c\nd\ne\n"
    );
}

/// Creates topic `t` with these records, and waits for its copy.
fn start_mirror(pair: &Pair, words: &str) -> Process {
    pair.source.text("topic create t");
    produce(&pair.source, "t", words);
    let mirror = pair.run("--topics t");
    pair.await_copy("t");
    mirror
}

/// The command is frozen in the quiet period that follows its note, so the write can take any time.
fn write_after_note(pair: &Pair, promotion: &Process, note: &str) {
    until(note, || promotion.stderr().contains(note));
    promotion.pause_during(|| produce(&pair.source, "t", "forgotten"));
}
