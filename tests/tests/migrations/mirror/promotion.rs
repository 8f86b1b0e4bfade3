//! `mirror promote`: its conditions, and the transactions and groups that it leaves.

use serde_json::{Value, json};
use trialog_core::wire::ErrorCode;
use trialog_tests::cli::Process;
use trialog_tests::cluster::until;

use super::pair::Pair;
use super::site::{await_markers, committed, consume, poll, produce};

#[test]
fn a_live_producer_prevents_the_promotion_of_all_topics() {
    let (source, _target, pair) = Pair::start();
    source.cli.text("topic create idle t");
    let _mirror = pair.run("--topics .*");
    pair.await_copy("idle");
    pair.await_copy("t");
    let mut promotion = pair.spawn("promote idle t --quiet-for 3s");
    write_after_note(&pair, &promotion, "checking that the source has no writes");
    promotion.fails(1, "Stop its producers first");
    for topic in ["idle", "t"] {
        produce(&source.cli, topic, "mirrored");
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
    produce(&target.cli, "t", "local");
    assert_eq!(consume(&source.cli, "t"), "0=a 1=forgotten");
    assert_eq!(consume(&target.cli, "t"), "0=a 1=local");
}

#[test]
fn an_open_transaction_prevents_the_promotion() {
    let (source, target, pair) = Pair::start();
    let mut mirror = start_mirror(&pair, "a");
    let mut producer = source.begin_transaction("t", "pending");
    pair.await_copy("t");
    mirror.stop();
    pair.spawn("promote t --quiet-for 100ms")
        .fails(1, "open transaction at offset 1");

    // No mirror runs, so the promotion itself copies the marker.
    assert_eq!(producer.end(5, true), ErrorCode::NONE);
    await_markers(&source.cli);
    let promotion = pair.promote("t");
    assert_eq!(promotion["topics"], json!({"t": [3]}));
    assert_eq!(promotion["aborted"], 0);
    assert_eq!(consume(&target.cli, "t --read-committed"), "0=a 1=pending");
    pair.spawn("promote t").fails(1, "promoted already");
}

#[test]
fn a_forced_promotion_aborts_open_transactions() {
    let (mut source, target, pair) = Pair::start();
    let _mirror = start_mirror(&pair, "a");
    source.begin_transaction("t", "first");
    source.begin_transaction("t", "second");
    produce(&source.cli, "t", "b");
    pair.await_copy("t");
    source.broker.kill();

    assert_eq!(
        target.cli.json("mirror promote t --force --yes")["aborted"],
        2
    );
    produce(&target.cli, "t", "c");
    assert_eq!(consume(&target.cli, "t --read-committed"), "0=a 3=b 6=c");
    assert_eq!(consume(&target.cli, "t"), "0=a 1=first 2=second 3=b 6=c");
}

#[test]
fn a_group_that_moved_first_keeps_its_offsets() {
    let (source, target, pair) = Pair::start();
    let await_offset = |group: &str, offset: i64| {
        poll(&format!("{group} is at {offset}"), || {
            committed(&target.cli, group) == Some(offset)
        });
    };
    let mut mirror = start_mirror(&pair, "a b c d e");
    source.cli.text("consume t -g moved -n 1");
    await_offset("moved", 1);
    mirror.stop();
    assert_eq!(consume(&target.cli, "t -g moved -n 3"), "1=b 2=c 3=d");

    let mut mirror = pair.run("--topics t");
    source
        .cli
        .text("group reset queue --share --topic t --to 2");
    await_offset("queue", 2);
    for offset in [4, 1] {
        source
            .cli
            .text(&format!("group reset staying --topic t --to {offset}"));
        await_offset("staying", offset);
    }
    assert_eq!(committed(&target.cli, "moved"), Some(4));
    mirror.stop();

    source.cli.text("consume t -g staying -n 2");
    let promotion = pair.promote("t");
    assert_eq!(promotion["groups"], json!(["queue", "staying"]));
    assert_eq!(promotion["kept_groups"], json!(["moved"]));
    assert_eq!(consume(&target.cli, "t -g moved"), "4=e");
    assert_eq!(consume(&target.cli, "t -g staying"), "3=d 4=e");
    assert_eq!(target.cli.text("consume t --share queue -n 3"), "c\nd\ne\n");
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
