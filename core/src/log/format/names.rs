//! The names of partition directories and of the files in them.

use crate::ids::{Offset, PartitionIndex, Uuid};
use crate::io::Name;

pub const METADATA_TOPIC: &str = "__cluster_metadata";
pub const METADATA_LOG: &str = "__cluster_metadata-0";

pub const LOG: &str = ".log";
pub const OFFSET_INDEX: &str = ".index";
pub const TIME_INDEX: &str = ".timeindex";
pub const TRANSACTION_INDEX: &str = ".txnindex";
pub const PRODUCER_SNAPSHOT: &str = ".snapshot";
/// The suffixes of all files that a segment can have.
pub const SEGMENT_FILES: [&str; 4] = [LOG, OFFSET_INDEX, TIME_INDEX, TRANSACTION_INDEX];

/// Follows the suffix of a file that compaction is writing.
pub const CLEANED: &str = ".cleaned";
/// Follows the suffix of a file whose segment compaction is replacing.
pub const SWAP: &str = ".swap";

/// Ends the name of a deleted log's directory.
pub const DELETE_SUFFIX: &str = "-delete";
/// Ends the name of a directory whose topic is not in the metadata. Only the operator removes it.
pub const STRAY_SUFFIX: &str = "-stray";

const TOPIC_MARKER: &str = "trialog-topic-";

/// Converts text that is known to be a valid file name.
pub fn name(text: impl Into<String>) -> Name {
    Name::new(text).expect("names that the store makes are single path components")
}

/// The offset in 20 digits, then `suffix`.
pub fn file_name(offset: Offset, suffix: &str) -> Name {
    name(format!("{:020}{suffix}", offset.0.max(0)))
}

/// A [`file_name`] followed by [`CLEANED`] or [`SWAP`].
pub fn staged_name(offset: Offset, suffix: &str, stage: &str) -> Name {
    file_name(offset, &format!("{suffix}{stage}"))
}

/// The inverse of [`file_name`].
pub fn parse_file_name(text: &str) -> Option<(Offset, &str)> {
    let (digits, suffix) = text.split_at(text.find('.')?);
    if digits.len() != 20 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some((Offset(digits.parse().ok()?), suffix))
}

/// Splits the name of a partition directory into topic and partition.
pub fn parse_log_name(text: &str) -> Option<(String, PartitionIndex)> {
    let (topic, partition) = text.rsplit_once('-')?;
    let partition: i32 = partition.parse().ok()?;
    (!topic.is_empty() && partition >= 0).then(|| (topic.to_owned(), PartitionIndex(partition)))
}

/// `topic-partition.<32 hex digits><suffix>`, shortened to fit a file name.
pub fn retired_log_name(log_name: &str, random: [u8; 16], suffix: &str) -> Name {
    let suffix = format!(".{:032x}{suffix}", u128::from_be_bytes(random));
    let kept = log_name.len().min(255 - suffix.len());
    name(format!("{}{suffix}", &log_name[..kept]))
}

/// An empty file whose name repeats the topic id. If `partition.metadata` is unreadable, it shows whether the log belongs to a deleted
/// topic. Logs created by Apache Kafka or by earlier releases have none.
pub fn topic_marker(topic_id: Uuid) -> Name {
    name(format!("{TOPIC_MARKER}{topic_id}"))
}

/// The inverse of [`topic_marker`].
pub fn parse_topic_marker(text: &str) -> Option<Uuid> {
    text.strip_prefix(TOPIC_MARKER)?.parse().ok()
}
