//! The names of partition directories and of the files in them.

use trialog_base::io::Name;
use trialog_wire::ids::{Offset, PartitionIndex, Uuid};

pub const METADATA_TOPIC: &str = "__cluster_metadata";
pub const METADATA_LOG: &str = "__cluster_metadata-0";
/// The file in each log directory whose removal makes space on a full disk.
pub const RESERVE: &str = "trialog-reserve";

pub const LOG: &str = ".log";
pub const OFFSET_INDEX: &str = ".index";
pub const TIME_INDEX: &str = ".timeindex";
pub const TRANSACTION_INDEX: &str = ".txnindex";
pub const PRODUCER_SNAPSHOT: &str = ".snapshot";
/// The suffixes of all files that a segment can have.
pub const SEGMENT_FILES: [&str; 4] = [LOG, OFFSET_INDEX, TIME_INDEX, TRANSACTION_INDEX];

/// Follows the suffix of a file that compaction is writing.
pub const CLEANED: &str = ".cleaned";
/// Follows the suffix of a file that retention is about to unlink.
pub const DELETED: &str = ".deleted";
/// Follows the suffix of a file whose segment compaction is replacing.
pub const SWAP: &str = ".swap";

/// Ends the name of a deleted log's directory.
pub const DELETE_SUFFIX: &str = "-delete";
/// Ends the name of a directory with a log that the broker keeps, but does not serve.
pub const STRAY_SUFFIX: &str = "-stray";
/// Begins the name of each file with records that a follower has set aside.
pub const TAIL_FILE_PREFIX: &str = "trialog-tail-";
/// Ends the name of the directory that a log is being moved to.
pub const FUTURE_SUFFIX: &str = "-future";
/// End the names of files that an interrupted or delayed operation has left.
pub const LEFTOVER_SUFFIXES: [&str; 4] = [SWAP, DELETED, CLEANED, ".tmp"];

/// Begin the tags of directories: a corrupt log during and after its repair, and a future log that Trialog created.
const REPAIRING_TAG: &str = "repairing-";
const CORRUPT_TAG: &str = "corrupt-";
/// Begin the tags of any other log that a broker has set aside, and of those that only an operator deletes.
const UNUSED_TAG: &str = "unused-";
const UNIDENTIFIED_TAG: &str = "unidentified-";
const MANUAL_TAGS: [&str; 4] = ["recovery-", "staging", MOVE_TAG, UNIDENTIFIED_TAG];
const MOVE_TAG: &str = "move";

const TOPIC_MARKER: &str = "trialog-topic-";

/// Why a directory has the suffix `-stray`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StrayKind {
    /// A log that the metadata does not assign to this broker, or that another one has replaced.
    Unused,
    /// A corrupt log whose replacement is incomplete.
    Repairing,
    /// A corrupt log whose repair has ended.
    Corrupt,
    /// The files that `trialog recover` has replaced, the copy of an interrupted move, or a log with an unreadable topic id.
    Manual,
    /// Its name has no topic id, as with Apache Kafka and the releases up to 0.6.0.
    Untagged,
}

/// Converts text that is known to be a valid file name.
pub fn name(text: impl Into<String>) -> Name {
    Name::new(text).expect("names that the store makes are single path components")
}

/// The offset in 20 digits, then `suffix`.
pub fn file_name(offset: Offset, suffix: &str) -> Name {
    name(format!("{:020}{suffix}", offset.0.max(0)))
}

/// A [`file_name`] followed by [`CLEANED`], [`SWAP`] or [`DELETED`].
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

/// `topic-partition.<32 hex digits><suffix>`.
pub fn retired_log_name(log_name: &str, random: [u8; 16], suffix: &str) -> Name {
    tagged_name(log_name, &hex(&random), suffix)
}

/// `topic-partition.<tag><suffix>`. As in Kafka, which parses such names at startup, only the topic is shortened to fit a file name.
pub fn tagged_name(log_name: &str, tag: &str, suffix: &str) -> Name {
    let (topic, partition) = log_name.split_at(log_name.rfind('-').unwrap_or(0));
    let ending = format!("{partition}.{tag}{suffix}");
    let kept = topic.floor_char_boundary(255_usize.saturating_sub(ending.len()));
    name(format!("{}{ending}", &topic[..kept]))
}

/// The inverse of [`tagged_name`]: the topic and partition, and the tag.
pub fn parse_tagged_name<'a>(
    text: &'a str,
    suffix: &str,
) -> Option<((String, PartitionIndex), &'a str)> {
    let (log_name, tag) = text.strip_suffix(suffix)?.rsplit_once('.')?;
    Some((parse_log_name(log_name)?, tag))
}

/// The name of a future directory. Its tag is as long as Kafka's random one, and includes a part of the topic id.
pub fn future_name(log_name: &str, topic_id: Uuid, random: [u8; 16]) -> Name {
    let tag = format!("{MOVE_TAG}{}{}", hex(&topic_id.0[6..]), hex(&random[..4]));
    tagged_name(log_name, &tag, FUTURE_SUFFIX)
}

/// Whether a future directory may belong to this topic. A name that Apache Kafka chose does not say.
pub fn is_future_of(text: &str, topic_id: Uuid) -> bool {
    let move_tag =
        parse_tagged_name(text, FUTURE_SUFFIX).and_then(|(_, tag)| tag.strip_prefix(MOVE_TAG));
    move_tag.is_none_or(|tag| tag.starts_with(&hex(&topic_id.0[6..])))
}

/// `topic-partition.repairing-<topic id in hex>-<8 hex digits>-stray`: a corrupt log whose replacement is incomplete.
pub fn repairing_name(log_name: &str, topic_id: Uuid, random: [u8; 16]) -> Name {
    stray_name(log_name, REPAIRING_TAG, topic_id, random)
}

/// `topic-partition.unused-<topic id in hex>-<8 hex digits>-stray`, unless the topic id is unknown.
pub fn unused_name(log_name: &str, topic_id: Uuid, random: [u8; 16]) -> Name {
    if topic_id == Uuid::ZERO {
        return stray_name(log_name, UNIDENTIFIED_TAG, topic_id, random);
    }
    stray_name(log_name, UNUSED_TAG, topic_id, random)
}

fn stray_name(log_name: &str, kind: &str, topic_id: Uuid, random: [u8; 16]) -> Name {
    let tag = format!("{kind}{}-{}", hex(&topic_id.0), hex(&random[..4]));
    tagged_name(log_name, &tag, STRAY_SUFFIX)
}

/// The name that replaces a [`repairing_name`] when the replacement has caught up.
pub fn repaired_name(repairing: &str) -> Name {
    let (log_name, tag) = repairing.rsplit_once('.').unwrap_or_default();
    name(format!(
        "{log_name}.{}",
        tag.replacen(REPAIRING_TAG, CORRUPT_TAG, 1)
    ))
}

/// The kind of a `-stray` directory, and its topic id and partition if the name has them.
pub fn parse_stray_name(text: &str) -> Option<(StrayKind, Option<(Uuid, PartitionIndex)>)> {
    const KINDS: [(&str, StrayKind); 3] = [
        (UNUSED_TAG, StrayKind::Unused),
        (REPAIRING_TAG, StrayKind::Repairing),
        (CORRUPT_TAG, StrayKind::Corrupt),
    ];
    let ((_, partition), tag) = parse_tagged_name(text, STRAY_SUFFIX)?;
    if MANUAL_TAGS.iter().any(|prefix| tag.starts_with(prefix)) {
        return Some((StrayKind::Manual, None));
    }
    let tagged = KINDS.into_iter().find_map(|(prefix, kind)| {
        let digits = tag.strip_prefix(prefix)?.get(..32)?;
        let topic_id = Uuid(u128::from_str_radix(digits, 16).ok()?.to_be_bytes());
        Some((kind, Some((topic_id, partition))))
    });
    Some(tagged.unwrap_or((StrayKind::Untagged, None)))
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().map(|byte| format!("{byte:02x}"));
    digits.collect::<Vec<String>>().concat()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_topic_keeps_its_partition_and_id_when_it_is_set_aside() {
        let (id, log_name) = (Uuid([9; 16]), format!("a.{}-12", "b".repeat(247)));
        let key = (id, PartitionIndex(12));
        let repairing = repairing_name(&log_name, id, [1; 16]);
        let recovery = tagged_name(&log_name, "recovery-17", STRAY_SUFFIX);
        for (name, kind, key) in [
            (
                repaired_name(repairing.as_str()),
                StrayKind::Corrupt,
                Some(key),
            ),
            (repairing, StrayKind::Repairing, Some(key)),
            (
                unused_name(&log_name, id, [1; 16]),
                StrayKind::Unused,
                Some(key),
            ),
            (
                unused_name(&log_name, Uuid::ZERO, [1; 16]),
                StrayKind::Manual,
                None,
            ),
            (recovery, StrayKind::Manual, None),
        ] {
            assert_eq!(parse_stray_name(name.as_str()), Some((kind, key)));
        }
    }

    #[test]
    fn a_future_directory_of_a_deleted_topic_is_recognized() {
        let (id, other) = (Uuid([9; 16]), Uuid([8; 16]));
        let ours = future_name("t-0", id, [1; 16]);
        let kafkas = retired_log_name("t-0", [1; 16], FUTURE_SUFFIX);
        assert_eq!(ours.as_str().len(), kafkas.as_str().len());
        assert!(is_future_of(ours.as_str(), id) && !is_future_of(ours.as_str(), other));
        assert!(is_future_of(kafkas.as_str(), other));
    }
}
