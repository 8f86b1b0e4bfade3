//! `trialog-index-intervals`: a line with the version, then a line with the name and `index.interval.bytes` of each topic that overrides it.

use std::collections::BTreeMap;

use bytes::Bytes;

pub const FILE: &str = "trialog-index-intervals";
const VERSION_LINE: &str = "0\n";

pub fn encode(intervals: &BTreeMap<String, u32>) -> Bytes {
    let mut text = VERSION_LINE.to_owned();
    text.extend(
        intervals
            .iter()
            .map(|(topic, interval)| format!("{topic} {interval}\n")),
    );
    text.into()
}

/// Skips malformed lines, because the file is only a hint.
pub fn decode(file: &[u8]) -> BTreeMap<String, u32> {
    let text = String::from_utf8_lossy(file);
    let lines = text.strip_prefix(VERSION_LINE).unwrap_or_default().lines();
    let entries = lines.filter_map(|line| {
        let (topic, interval) = line.split_once(' ')?;
        Some((topic.to_owned(), interval.parse().ok()?))
    });
    entries.collect()
}
