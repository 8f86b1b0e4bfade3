//! A source that no longer continues a copy stops that topic, and no other.

use std::fs;
use std::process::Command;

use serde_json::Value;
use trialog_tests::broker::{Broker, free_address, run};
use trialog_tests::cli::Process;
use trialog_tests::metrics;
use trialog_tests::wait::{TIMEOUT, Wait, until};

use super::pair::Pair;
use super::site::{committed, consume, outcome, produce};

/// The rewritten log has the leader, the epoch and the batch boundaries of the copied one.
#[test]
fn a_running_mirror_detects_a_truncation() {
    let (mut source, _target, pair) = Pair::start();
    let mirror = mirror_past_a_snapshot(&mut source, &pair);
    mirror.pause_during(|| roll_back(&mut source));
    assert_truncated(&pair);
}

#[test]
fn a_restarted_mirror_detects_a_truncation() {
    let (mut source, _target, pair) = Pair::start();
    drop(mirror_past_a_snapshot(&mut source, &pair));
    roll_back(&mut source);
    let _mirror = pair.run("--topics .*");
    assert_truncated(&pair);
}

#[test]
fn verify_and_promote_find_a_difference_without_a_mirror() {
    let (mut source, _target, pair) = Pair::start();
    drop(mirror_past_a_snapshot(&mut source, &pair));
    assert_eq!(
        entry(&pair.json("verify")["partitions"], "rewritten")["records"],
        3
    );
    roll_back(&mut source);

    let (code, verdict) = pair.outcome("verify");
    assert_eq!(code, 1, "{verdict}");
    let difference = |topic: &str| entry(&verdict["partitions"], topic)["difference"].clone();
    assert_eq!(difference("healthy"), Value::Null);
    assert_eq!(difference("rewritten"), "the records at offset 1 differ");
    assert_eq!(difference("shorter"), "the source lacks offsets 1 to 2");
    for topic in ["rewritten", "shorter"] {
        pair.spawn(&format!("promote {topic} --quiet-for 100ms"))
            .fails(1, "was truncated");
    }
}

#[test]
fn a_deleted_or_recreated_source_leaves_the_copy_as_it_is() {
    let (source, target, pair) = Pair::start();
    source.cli().text("topic create healthy deleted recreated");
    let mirror = pair.run("--topics .*");
    for topic in ["deleted", "recreated"] {
        produce(&source.cli(), topic, "old");
        pair.await_copy(topic);
    }
    mirror.pause_during(|| {
        source.cli().text("topic delete deleted recreated");
        source.cli().text("topic create recreated");
        produce(&source.cli(), "recreated", "new");
        produce(&source.cli(), "recreated", "newer");
    });
    for (topic, why) in [
        ("deleted", "deleted at the source"),
        ("recreated", "created again"),
    ] {
        until("the mirror warns", || {
            mirror
                .stderr()
                .contains(&format!("topic {topic} is stopped"))
        });
        assert_stopped(&pair, topic, why);
        assert_eq!(consume(&target.cli(), topic), "0=old");
    }

    // These are the two choices that the reason offers.
    target.cli().text("topic delete recreated");
    pair.await_copy("recreated");
    source.cli().text("group reset app --topic healthy --to 1");
    Wait::SLOW.until("the deleted topic holds back no offset", || {
        committed(&target.cli(), "app") == Some(1)
    });
    target.cli().text("mirror promote deleted --force --yes");
    assert_eq!(pair.json("status")["topics"][1]["topic"], "recreated");
}

#[test]
fn an_overtaken_topic_lags_until_its_gap_is_accepted() {
    const LAG: &str = r#"lag_offsets{topic="t"}"#;
    let (source, target, pair) = Pair::start();
    source.cli().text("topic create healthy t");
    produce(&source.cli(), "t", "a");
    let mut mirror = pair.run("--topics .* --json");
    // Until then, a mirror accepts gaps.
    until("the first copy is complete", || {
        mirror.stdout().lines().any(|line| {
            serde_json::from_str::<Value>(line).is_ok_and(|event| event["covers_ms"].is_number())
        })
    });
    mirror.stop();
    produce(&source.cli(), "t", "b c d e f");
    assert_eq!(entry(&pair.json("status")["topics"], "t")["lag"], 5);
    source.cli().text("topic delete-records t --before 3");

    let address = free_address();
    let mut mirror = pair.run(&format!(
        "--topics .* --accept-gaps healthy --metrics {address}"
    ));
    await_saved_stop(&pair, "t");
    assert_stopped(&pair, "t", "deleted offsets 1 to 2");
    await_metric(&address, LAG, 3.0);
    await_metric(&address, "stopped_topics", 1.0);
    assert_eq!(consume(&target.cli(), "t"), "0=a");
    mirror.stop();

    let address = free_address();
    let _mirror = pair.run(&format!("--topics .* --accept-gaps t --metrics {address}"));
    pair.await_copy("t");
    await_metric(&address, "skipped_offsets_total", 2.0);
    await_metric(&address, LAG, 0.0);
    await_metric(&address, "stopped_topics", 0.0);
    Wait::SLOW.until("no topic is stopped", || pair.outcome("status").0 == 0);
    pair.promote("t");
    assert_eq!(consume(&target.cli(), "t"), "3=d 4=e 5=f");
}

/// Takes a snapshot of the source's disk, and mirrors two later records of two topics.
fn mirror_past_a_snapshot(source: &mut Broker, pair: &Pair) -> Process {
    source.cli().text("topic create healthy rewritten shorter");
    for topic in ["healthy", "rewritten", "shorter"] {
        produce(&source.cli(), topic, "a");
    }
    let mut copy = Command::new("cp");
    copy.arg("-a")
        .arg(source.data())
        .arg(source.home().join("snapshot"));
    source.while_stopped(|| drop(run(&mut copy, TIMEOUT)));
    let mirror = pair.run("--topics .*");
    for topic in ["rewritten", "shorter"] {
        produce(&source.cli(), topic, "b c");
        pair.await_copy(topic);
    }
    pair.await_copy("healthy");
    mirror
}

/// Restores the snapshot, and writes other records beyond the end of one copy.
fn roll_back(source: &mut Broker) {
    source.kill();
    fs::remove_dir_all(source.data()).expect("the log directory");
    fs::rename(source.home().join("snapshot"), source.data()).expect("the snapshot");
    source.restart();
    produce(&source.cli(), "rewritten", "x y");
    produce(&source.cli(), "rewritten", "z");
}

fn assert_truncated(pair: &Pair) {
    for topic in ["shorter", "rewritten"] {
        await_saved_stop(pair, topic);
        assert_stopped(pair, topic, "the source was truncated");
        assert_eq!(consume(&pair.target, topic), "0=a 1=b 2=c");
    }
}

/// Without a source, `status` knows only the stops that a mirror has found.
fn await_saved_stop(pair: &Pair, topic: &str) {
    Wait::SLOW.until(&format!("the mirror has stopped {topic}"), || {
        let (_, status) = outcome(&pair.target, "mirror status");
        entry(&status["topics"], topic)["stopped"].is_string()
    });
}

/// The topic has this reason and cannot be promoted, while topic `healthy` continues.
fn assert_stopped(pair: &Pair, topic: &str, why: &str) {
    produce(&pair.source, "healthy", "more");
    pair.await_copy("healthy");
    let (code, status) = pair.outcome("status");
    let reason = entry(&status["topics"], topic)["stopped"].to_string();
    assert!(code == 1 && reason.contains(why), "{code}: {status}");
    assert_eq!(entry(&status["topics"], "healthy")["stopped"], Value::Null);
    pair.spawn(&format!("promote {topic} --quiet-for 100ms"))
        .fails(1, why);
}

fn entry<'a>(list: &'a Value, topic: &str) -> &'a Value {
    let mut entries = list.as_array().expect("a list").iter();
    entries.find(|entry| entry["topic"] == topic).expect(topic)
}

fn await_metric(address: &str, series: &str, expected: f64) {
    metrics::await_value(address, &format!("trialog_mirror_{series}"), expected);
}
