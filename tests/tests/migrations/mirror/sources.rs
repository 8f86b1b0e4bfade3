//! Sources that are unusual, old or frozen, and topics that a mirror cannot continue.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use trialog_tests::broker::Broker;
use trialog_tests::cli::Process;
use trialog_tests::client::{PLAIN, Producer, batch_at, now_ms};
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::{Wait, until};

use super::pair::Pair;
use super::site::{committed, consume, outcome, produce, setup, start_node};
use crate::tiered::backup::harness::proxy::{Proxy, Quirks};
use crate::tiered::backup::harness::{AUTHORIZER, start_node_with};

const COMPACTED: &str = "-X cleanup.policy=compact -X segment.ms=1";

#[test]
fn an_empty_topic_in_the_target_fails_status_and_verify_and_holds_back_offsets() {
    let (source, target, pair) = Pair::start();
    source.cli().text("topic create t");
    target.cli().text("topic create t");
    produce(&source.cli(), "t", "a");
    let _mirror = pair.run("--topics t|u");
    await_stop(&pair, "an ordinary topic of that name existed here");
    let (code, verdict) = pair.outcome("verify");
    assert!(
        code == 1 && verdict.to_string().contains("ordinary topic"),
        "{verdict}"
    );
    source.cli().text("topic create u");
    produce(&source.cli(), "u", "a");
    pair.await_copy("u");
    source.cli().text("group reset app --topic u --to 1");
    let offset = || Wait::SLOW.until_some("an offset", || committed(&target.cli(), "app"));
    assert_eq!(offset(), 0);
    target.cli().text("topic delete t");
    pair.await_copy("t");
    Wait::SLOW.until("the offset is copied", || offset() == 1);
    assert_eq!(pair.outcome("status").0, 0);
}

#[test]
fn a_topic_that_lacks_a_tombstone_stops_and_holds_back_group_offsets() {
    let source = setup()
        .with_all(&trialog_tests::compaction::EAGER_CLEANER)
        .format_and_start();
    let target = start_node();
    let (cli, pair) = (source.cli(), Pair::new(&source.cli(), &target.cli()));
    cli.text(&format!(
        "topic create a-output {COMPACTED} -X delete.retention.ms=1000"
    ));
    cli.text("topic create input");
    produce(&cli, "a-output -K :", "deleted:1 kept:1");
    produce(&cli, "input", "a b c");
    cli.text("group reset app --topic input --to 1");
    let mut mirror = pair.run("--topics .*");
    Wait::SLOW.until("the offset is copied", || {
        committed(&target.cli(), "app") == Some(1)
    });
    mirror.stop();
    produce(&cli, "a-output -K : --tombstones", "deleted:");
    cli.text("group reset app --topic input --to 3");
    cli.text("group reset late --topic input --to 3");
    Wait::SLOW.until("the tombstone is removed", || {
        produce(&cli, "a-output -K :", "last:1");
        !consume(&cli, "a-output")
            .split(' ')
            .any(|record| record.starts_with("2="))
    });

    let _mirror = pair.run("--topics .*");
    await_stop(&pair, "delete.retention.ms");
    let (code, verdict) = pair.outcome("verify");
    assert!(
        code == 1 && verdict["partitions"][0]["difference"].is_string(),
        "{verdict}"
    );
    Wait::SLOW.until("the new group has the log start", || {
        committed(&target.cli(), "late") == Some(0)
    });
    target
        .cli()
        .text("mirror promote a-output input --force --yes");
    assert_eq!(committed(&target.cli(), "app"), Some(1));
}

#[test]
fn a_hidden_offline_or_unreadable_topic_holds_back_offsets_and_new_groups_get_the_log_start() {
    let source = start_node_with(&[AUTHORIZER[0], ("allow.everyone.if.no.acl.found", "true")]);
    let (cli, target) = (source.cli(), start_node());
    let proxy = Proxy::start(&source, Quirks::default());
    let pair = Pair::new(&proxy.cli(), &target.cli());
    cli.text("topic create a-output input");
    produce(&cli, "input", "a b c");
    cli.text("group reset app --topic input --to 1");
    let mirror = pair.run("--topics .*");
    let await_offset =
        |group: &str| Wait::SLOW.until_some(group, || committed(&target.cli(), group));
    Wait::SLOW.until("the offset is copied", || await_offset("app") == 1);
    let assert_held = |group: &str| {
        cli.text("group reset app --topic input --to 3");
        cli.text(&format!("group reset {group} --topic input --to 3"));
        assert_eq!([await_offset(group), await_offset("app")], [0, 1]);
    };

    // The mirror can describe this topic, but its copy stays behind.
    let allowed = "--principal ANONYMOUS --topic a-output --operation write,describe-configs";
    cli.text(&format!("acl add {allowed}"));
    until("the topic is unreadable", || {
        mirror.stderr().contains("cannot fetch a-output-0")
    });
    produce(&cli, "a-output", "x");
    assert_held("while-behind");
    proxy.set(Quirks {
        offline: Some("a-output"),
        ..Quirks::default()
    });
    assert_held("while-offline");
    cli.text("acl add --principal ANONYMOUS --deny --topic a-output --operation describe");
    await_stop(&pair, "an ACL hides it");
    assert_held("while-hidden");
}

#[test]
fn defaults_unlisted_groups_and_late_changes_reach_the_target() {
    let defaults = [
        ("log.message.timestamp.after.max.ms", "9223372036854775807"),
        ("compression.type", "zstd"),
    ];
    let (source, target) = (setup().with_all(&defaults).format_and_start(), start_node());
    let proxy = Proxy::start(
        &source,
        Quirks {
            hides_replicas: true,
            hides_groups: true,
            ..Quirks::default()
        },
    );
    let pair = Pair::new(&proxy.cli(), &target.cli());
    source.cli().text("topic create t");
    let largest = Producer {
        id: i64::MAX,
        epoch: 0,
        sequence: 0,
    };
    assert_eq!(append(&source, "t", 0, now_ms(), largest), 0);
    source.cli().text("group reset idle --topic t --to 0");
    let mut mirror = pair.run("--topics t --groups idle --set segment.ms=600000");
    Wait::SLOW.until("the offset is copied", || {
        committed(&target.cli(), "idle") == Some(0)
    });
    mirror.stop();
    source.cli().text("group reset idle --topic t --to 1");
    source
        .cli()
        .text("topic alter t -X max.message.bytes=5000000 -X segment.ms=700000");

    pair.promote("t");
    assert_eq!(committed(&target.cli(), "idle"), Some(1));
    let properties = &target.cli().json("topic describe t")["configs"];
    for (name, value) in [
        ("compression.type", "zstd"),
        ("max.message.bytes", "5000000"),
        ("segment.ms", "600000"),
    ] {
        assert_eq!(properties[name], value);
    }
    assert_eq!(append(&target, "t", 0, now_ms() + 86_400_000, PLAIN), 0);
}

#[test]
fn without_topic_ids_a_recreated_compacted_topic_stops_or_is_in_doubt() {
    let source = setup()
        .with_all(&trialog_tests::compaction::EAGER_CLEANER)
        .format_and_start();
    let (cli, target) = (source.cli(), start_node());
    let proxy = Proxy::start(
        &source,
        Quirks {
            is_old: true,
            ..Quirks::default()
        },
    );
    let pair = Pair::new(&proxy.cli(), &target.cli());
    let topics = ["cleaned", "different", "same"];
    cli.text(&format!("topic create {} {COMPACTED}", topics.join(" ")));
    let mut mirror = pair.run("--topics .*");
    for topic in topics {
        produce(&cli, &format!("{topic} -K :"), "a:old");
        produce(&cli, &format!("{topic} -K :"), "b:old");
        pair.await_copy(topic);
    }
    mirror.stop();
    cli.text("topic delete cleaned different");
    cli.text(&format!("topic create cleaned different {COMPACTED}"));
    // The cleaner removes the last copied offset everywhere, and also the first in one topic.
    for (topic, keys) in topics.into_iter().zip(["bbbc", "abbc", "bc"]) {
        keys.chars()
            .for_each(|key| produce(&cli, &format!("{topic} -K :"), &format!("{key}:new")));
        Wait::SLOW.until("the topic is compacted", || {
            !consume(&cli, topic).contains("1=")
        });
    }

    let _mirror = pair.run("--topics .*");
    let status = Wait::SLOW.until_some("the mirror has compared the logs", || {
        let topics = pair.outcome("status").1["topics"].take();
        (topics[0]["doubt"].is_string()
            && topics[1]["stopped"].is_string()
            && topics[2]["lag"] == 0)
            .then_some(topics)
    });
    assert_eq!(
        [&status[2]["doubt"], &status[2]["stopped"]],
        [&Value::Null; 2]
    );
}

#[test]
fn a_frozen_broker_on_either_side_delays_only_its_partitions() {
    let mut cluster = Cluster::start(&[("broker.session.timeout.ms", "120000")]);
    let node = start_node();
    let pairs = [
        ("out", Pair::new(&cluster.cli(), &node.cli())),
        ("in", Pair::new(&node.cli(), &cluster.cli())),
    ];
    let _mirrors: [Process; 2] = pairs.each_ref().map(|(topic, pair)| {
        pair.source.text(&format!("topic create {topic} -p 3 -r 1"));
        let mirror = pair.run(&format!("--topics {topic}"));
        (0..3).for_each(|index| produce(&pair.source, &format!("{topic} -p {index}"), "a"));
        pair.await_same_offsets(topic);
        mirror
    });
    let leaders = cluster.topics(0);
    let led_by = |topic: &str, id| {
        leaders[topic]
            .iter()
            .position(|leader| *leader == id)
            .expect("a partition") as i32
    };
    cluster.signal(2, Signal::STOP);
    assert_eq!(append(&node, "in", led_by("in", 3), now_ms(), PLAIN), 0);
    let healthy = cluster.running(0);
    for end in 2..5 {
        for (topic, from, to) in [("out", &*healthy, &node), ("in", &node, &*healthy)] {
            let index = led_by(topic, 1);
            assert_eq!(append(from, topic, index, now_ms(), PLAIN), 0);
            // A request to the frozen broker times out after 33 s.
            Wait::within(Duration::from_secs(25)).until("the record is copied", || {
                to.client()
                    .offset_of(topic, index, -1)
                    .is_ok_and(|found| found == (0, end))
            });
        }
    }
    cluster.signal(2, Signal::CONT);
    until("the other partition continues", || {
        cluster
            .running(2)
            .client()
            .offset_of("in", led_by("in", 3), -1)
            .is_ok_and(|found| found == (0, 2))
    });
}

/// Returns the error code.
fn append(node: &Broker, topic: &str, partition: i32, timestamp: i64, producer: Producer) -> i16 {
    let batch = batch_at(timestamp, &[b"value".to_vec()], producer);
    node.client()
        .produce(topic, partition, -1, batch)
        .expect("a response")
        .0
}

/// Waits until `status` fails with this reason for its first topic, also without the source.
fn await_stop(pair: &Pair, reason: &str) {
    Wait::SLOW.until(reason, || {
        let (code, status) = outcome(&pair.target, "mirror status");
        code == 1 && status["topics"][0]["stopped"].to_string().contains(reason)
    });
}
