//! The strays of a compacted partition that was moved while its broker was down.

use std::fs;

use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

const PROPERTIES: &[(&str, &str)] = &[
    ("trialog.stray.retention.ms", "0"),
    ("log.cleaner.backoff.ms", "100"),
    ("log.initial.task.delay.ms", "0"),
];

#[test]
fn a_stray_is_deleted_only_if_later_records_explain_what_the_cleaners_have_removed() {
    let mut cluster = Cluster::start_separate(1, PROPERTIES);
    let cli = cluster.cli();
    let write = |topic: &str, key: &str, value: &str| {
        let line = format!(r#"{{"key": "{key}", "value": {value}}}"#);
        cli.pipe(&format!("produce {topic} --from-json"), line);
    };
    let topics = ["overwritten", "deleted"];
    for topic in topics {
        cli.text(&format!(
            "topic create {topic} -p 1 -r 3 -X min.insync.replicas=1 -X internal.segment.bytes=100"
        ));
        for key in ["first", "a", "b"] {
            write(topic, key, r#""old""#);
        }
    }
    cluster.stop(2);
    for (topic, value) in topics.into_iter().zip([r#""new""#, "null"]) {
        cli.text(&format!(
            "cluster reassign {topic} -p 0 --replicas 1,2 --yes"
        ));
        write(topic, "a", value);
        cli.text(&format!(
            "topic alter {topic} -X cleanup.policy=compact -X delete.retention.ms=0 -X min.cleanable.dirty.ratio=0"
        ));
    }
    let has_text = |topic: &str, text: &[u8]| {
        let logs = (0..2).map(|node| cluster.data(node).join(format!("{topic}-0")));
        let files = logs.flat_map(|log| fs::read_dir(log).expect("a log").flatten());
        let segments = files.filter(|file| file.path().extension().is_some_and(|end| end == "log"));
        let mut contents = segments.flat_map(|file| fs::read(file.path()));
        contents.any(|bytes| bytes.windows(text.len()).any(|window| window == text))
    };
    // The key `a` and the length of its value, which is 3 or, for a tombstone, -1.
    for (topic, texts) in topics
        .into_iter()
        .zip([[b"\x02a\x06o"; 2], [b"\x02a\x06o", b"\x02a\x01\x00"]])
    {
        until("both cleaners have removed the records", || {
            write(topic, "other", "\"new\"");
            texts.iter().all(|text| !has_text(topic, *text))
        });
    }

    cluster.start_node(2);
    let deletion = ["overwritten-0", "the in-sync replicas have its records"];
    cluster.running(2).await_log_line(&deletion);
    let reason = "neither its record at offset 1 nor a later one with that key";
    cli.await_status(&[], "status says what is known", |status| {
        status.stdout.contains("deleted-0") && status.stdout.contains(reason)
    });
}
