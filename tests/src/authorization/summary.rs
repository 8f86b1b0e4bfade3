//! Reduces a response to a line that two correct nodes agree on: lists are sorted, and ids, times and sizes only show whether they are set.

use std::fmt::Debug;

use trialog_wire::wire::ApiKey;

/// Fields that say nothing about permissions.
const OMITTED: &[&str] = &[
    "error_message",
    "throttle_time_ms",
    "unknown_tagged",
    "session_id",
    "supported_features",
    "finalized_features",
    "total_bytes",
    "usable_bytes",
];
/// Fields whose values differ between any two nodes. A denied request must still leave them unset.
const OPAQUE: &[&str] = &[
    "api_keys",
    "assignment_epoch",
    "client_host",
    "cluster_id",
    "configs",
    "finalized_features_epoch",
    "group_epoch",
    "last_timestamp",
    "log_dir",
    "member_epoch",
    "ongoing_txn_producer_id",
    "partition_size",
    "port",
    "producer_id",
    "records",
    "response_data",
    "timestamp",
    "topic_id",
    "transaction_start_time_ms",
];
/// The same for the metadata log, which has other records.
const OPAQUE_IN_QUORUM: &[&str] = &[
    "current_voters",
    "high_watermark",
    "leader_epoch",
    "nodes",
    "observers",
];
/// How `Debug` prints a value that is not set.
const UNSET: &[&str] = &[
    "-1",
    "None",
    "[]",
    "Some([])",
    "\"\"",
    "AAAAAAAAAAAAAAAAAAAAAA",
    "Uuid(AAAAAAAAAAAAAAAAAAAAAA)",
    "Some(Parts {slices: [], len: 0})",
];

pub fn of(api: ApiKey, response: &impl Debug) -> String {
    let text = format!("{response:#?}");
    items(
        api,
        &mut text.lines().map(|line| line.trim().trim_end_matches(',')),
    )
    .join(", ")
}

/// Consumes the lines of a `Debug` text up to the end of the current block.
fn items<'a>(api: ApiKey, lines: &mut impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut found = Vec::new();
    while let Some(line) = lines.next().filter(|line| !["}", "]", ")"].contains(line)) {
        let field = line.split_once(": ").filter(|_| !line.starts_with('"'));
        let (name, start) = field.unwrap_or(("", line));
        let value = match start.chars().last() {
            Some('[') => {
                let mut elements = items(api, lines);
                elements.sort();
                format!("[{}]", elements.join(", "))
            }
            Some('(') => format!("{start}{})", items(api, lines).join(", ")),
            Some('{') if start == "Parts {" => format!("{start}{}}}", items(api, lines).join(", ")),
            Some('{') => format!("{{{}}}", items(api, lines).join(", ")),
            _ => start.to_owned(),
        };
        let is_opaque = OPAQUE.contains(&name)
            || (api == ApiKey::DescribeQuorum && OPAQUE_IN_QUORUM.contains(&name));
        match name {
            "" => found.push(value),
            _ if OMITTED.contains(&name) => {}
            _ if !is_opaque => found.push(format!("{name}: {value}")),
            _ if UNSET.contains(&value.as_str()) => found.push(format!("{name}: unset")),
            _ => found.push(format!("{name}: set")),
        }
    }
    found
}

/// The parts of two summaries in which they differ, with some context.
pub fn excerpts(left: &str, right: &str) -> [String; 2] {
    const CONTEXT: usize = 70;
    const LENGTH_MAX: usize = 420;
    let same = |(left, right): &(char, char)| left == right;
    let before = left.chars().zip(right.chars()).take_while(same).count();
    let after = left
        .chars()
        .rev()
        .zip(right.chars().rev())
        .take_while(same)
        .count();
    [left, right].map(|text| {
        let (start, end) = (
            before.saturating_sub(CONTEXT),
            (text.len() - after).max(before) + 20,
        );
        text.chars()
            .take(end)
            .skip(start)
            .take(LENGTH_MAX)
            .collect()
    })
}
