//! An exactly-once Kafka Streams application moves with its internal topics.

use std::collections::BTreeMap;

use serde_json::json;
use trialog_tests::broker::Broker;
use trialog_tests::cli::{Cli, Process};
use trialog_tests::wait::Wait;

use super::{java_client, start_kafka};
use crate::migrations::mirror::pair::Pair;
use crate::migrations::mirror::site::{await_markers, await_offsets, start_node};

const TOPICS: [&str; 4] = [
    "lines",
    "counts",
    "word-count-totals-changelog",
    REPARTITION,
];
const REPARTITION: &str = "word-count-totals-repartition";
const WORDS: [&str; 6] = ["one", "two", "three", "four", "five", "six"];
/// How often one feed has each word.
const FEED: usize = 200;

#[test]
#[ignore = "needs kafka"]
fn the_application_continues_with_exact_counts() {
    let (kafka, target) = (start_kafka(), start_node());
    let pair = Pair::new(&kafka.cli(), &target.cli());
    kafka.cli().text("topic create lines counts --partitions 2");
    let mut mirror = pair.run("--topics lines|counts|word-count-.*");
    let application = start_application(&kafka);
    feed(&kafka.cli());
    await_counts(&kafka.cli(), FEED);
    for topic in TOPICS {
        await_offsets(&target.cli(), topic);
    }

    // The application deletes repartitioned records that the mirror has not copied.
    let mut fed = FEED;
    mirror.pause_during(|| {
        let copied = await_offsets(&kafka.cli(), REPARTITION)[0].end;
        Wait::SLOW.until("the repartition topic is purged", || {
            feed(&kafka.cli());
            fed += FEED;
            await_counts(&kafka.cli(), fed);
            await_offsets(&kafka.cli(), REPARTITION)[0].start > copied
        });
    });

    // One feed is being processed at the kill, and another one is not read at the source.
    feed(&kafka.cli());
    drop(application);
    feed(&kafka.cli());
    await_markers(&kafka.cli());
    assert_eq!(
        pair.promote(&TOPICS.join(" "))["groups"],
        json!(["word-count"])
    );
    mirror.stop();
    drop(kafka);

    let _application = start_application(&target);
    await_counts(&target.cli(), fed + 2 * FEED);
    feed(&target.cli());
    await_counts(&target.cli(), fed + 3 * FEED);
}

/// Each cluster has its own state directory, so the counts come from the changelog.
fn start_application(node: &Broker) -> Process {
    let mut command = java_client("WordCount", &node.cli());
    command.arg(node.home().join("state"));
    Process::spawn(command.arg("repartition.purge.interval.ms=100"))
}

fn feed(cli: &Cli) {
    let lines = Vec::from_iter((0..FEED).map(|key| format!("{key}:{}", WORDS.join(" "))));
    cli.pipe("produce lines -K :", lines.join("\n"));
}

/// Lost state would make a count fall, and repeated input would raise it beyond `expected`.
fn await_counts(cli: &Cli, expected: usize) {
    Wait::SLOW.until(&format!("each count is {expected}"), || {
        let output = cli.text(r"consume counts --read-committed -e -f %k=%v\n");
        let mut counts = BTreeMap::new();
        for (word, count) in output.lines().filter_map(|line| line.split_once('=')) {
            let count: usize = count.parse().expect("a number");
            let before = counts.insert(word, count).unwrap_or(0);
            assert!(
                before < count && count <= expected,
                "{word}: {count} after {before}"
            );
        }
        WORDS.iter().all(|word| counts.get(word) == Some(&expected))
    });
}
