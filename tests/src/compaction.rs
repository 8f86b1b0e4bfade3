//! Shared by the compaction tests and the benchmark: changing a topic's policy, and following the cleaner in a log directory.
//!
//! Everything here works on Trialog and on Apache Kafka, and refers to partition 0 of a topic.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use crate::client::{Client, text};
use crate::wait::{TIMEOUT, Wait};

/// Broker properties with which the cleaner starts on any dirty segment within 50 ms.
pub const EAGER_CLEANER: [(&str, &str); 2] = [
    ("log.cleaner.backoff.ms", "50"),
    ("log.cleaner.min.cleanable.ratio", "0"),
];

/// Sets `cleanup.policy=compact` on an existing topic.
pub fn enable(client: &mut Client, topic: &str) {
    const TOPIC_RESOURCE: i8 = 2;
    let policy = AlterableConfig::default()
        .with_name(text("cleanup.policy"))
        .with_value(Some(text("compact")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(text(topic))
        .with_configs(vec![policy]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = client.call(1, &request).expect("a response");
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

/// The paths of all files of the log.
pub fn files(data: &Path, topic: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(data.join(format!("{topic}-0"))).expect("the log");
    entries
        .map(|entry| entry.expect("an entry").path())
        .collect()
}

/// The segment files by base offset, without the active one; and the base offset of that one.
pub fn closed_segments(data: &Path, topic: &str) -> (BTreeMap<i64, PathBuf>, i64) {
    let segment = |path: PathBuf| {
        let base = path.file_name()?.to_str()?.strip_suffix(".log")?;
        Some((base.parse().ok()?, path))
    };
    let mut segments: BTreeMap<_, _> = files(data, topic).into_iter().filter_map(segment).collect();
    let (active_base, _) = segments.pop_last().expect("an active segment");
    (segments, active_base)
}

/// The total size of the closed segments.
pub fn closed_bytes(data: &Path, topic: &str) -> u64 {
    let (segments, _) = closed_segments(data, topic);
    let size = |path| fs::metadata(path).expect("a segment").len();
    segments.values().map(size).sum()
}

/// Waits until the cleaner's checkpoint has reached the active segment, and returns that offset. Nothing may be producing.
pub fn wait_until_clean(data: &Path, topic: &str) -> i64 {
    let (_, active_base) = closed_segments(data, topic);
    let entry = format!("{topic} 0 {active_base}");
    // In the benchmark, Kafka's cleaner needs minutes.
    Wait::within(5 * TIMEOUT).until(&format!("the cleaner's checkpoint has `{entry}`"), || {
        fs::read_to_string(data.join("cleaner-offset-checkpoint"))
            .is_ok_and(|checkpoint| checkpoint.lines().any(|line| line == entry))
    });
    active_base
}

/// The records of `history` that must remain when the log is clean below `clean_end`. Tombstones count as records.
pub fn survivors<R: Clone>(
    history: &[R],
    clean_end: i64,
    offset_and_key: impl Fn(&R) -> (i64, &str),
) -> Vec<R> {
    let cleaned = history.iter().map(&offset_and_key);
    let latest: BTreeMap<&str, i64> = cleaned
        .filter(|(offset, _)| *offset < clean_end)
        .map(|(offset, key)| (key, offset))
        .collect();
    let survives = |record: &&R| {
        let (offset, key) = offset_and_key(record);
        offset >= clean_end || latest[key] == offset
    };
    history.iter().filter(survives).cloned().collect()
}
