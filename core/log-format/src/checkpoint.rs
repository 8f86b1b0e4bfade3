//! The small text files of a log directory and of a partition, in Kafka's formats.
//!
//! Kafka's offset checkpoints have no checksum, and a wrong digit in a log start offset would delete records. So [some](CheckpointKind::has_checksum)
//! end with the line `#crc32c 0 N`, where N covers the other entries. Kafka takes it for a partition that it does not have,
//! and leaves it out when it writes the file. A file without the line is trusted.
//!
//! An older copy of the log start offsets would delete records too, if a log has since begun again
//! at a lower offset. So once that file has had an entry, the line `#generation 0 N` before its
//! checksum counts its writes, and the [manifest](super::manifest) has the lowest valid number.

use std::fmt::Write;

use bytes::{Buf, Bytes};
use trialog_wire::batch::crc32c;
use trialog_wire::ids::{LeaderEpoch, Offset, PartitionIndex, Uuid};

/// The files of a log directory that hold one offset per log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointKind {
    RecoveryPoints,
    /// Only the log start offsets that are above the first segment's base.
    StartOffsets,
    HighWatermarks,
    /// The first dirty offsets of the logs that compaction has cleaned.
    CleanerOffsets,
}

impl CheckpointKind {
    pub const ALL: [CheckpointKind; 4] = [
        CheckpointKind::RecoveryPoints,
        CheckpointKind::StartOffsets,
        CheckpointKind::HighWatermarks,
        CheckpointKind::CleanerOffsets,
    ];

    /// A wrong recovery point loses no record: the log is scanned, or goes offline. A wrong cleaner
    /// offset is limited by [`trialog-compacted`](super::compacted). Apache Kafka also merges that
    /// file across log directories, and its cleaner fails on a line that two of them have.
    pub fn has_checksum(self) -> bool {
        matches!(
            self,
            CheckpointKind::StartOffsets | CheckpointKind::HighWatermarks
        )
    }

    pub fn file(self) -> &'static str {
        match self {
            CheckpointKind::RecoveryPoints => "recovery-point-offset-checkpoint",
            CheckpointKind::StartOffsets => "log-start-offset-checkpoint",
            CheckpointKind::HighWatermarks => "replication-offset-checkpoint",
            CheckpointKind::CleanerOffsets => "cleaner-offset-checkpoint",
        }
    }
}

/// Exists after a clean shutdown.
pub const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
/// Holds the node, cluster and directory ids.
pub const META_PROPERTIES: &str = "meta.properties";
/// Holds a partition's topic id.
pub const PARTITION_METADATA: &str = "partition.metadata";
/// Holds a partition's leader epochs.
pub const LEADER_EPOCHS: &str = "leader-epoch-checkpoint";

/// A log in a checkpoint file: its topic's name and its number.
pub type Key = (String, PartitionIndex);

/// Stands for the topic in the line with the checksum. No topic can have this name.
const CHECKSUM: &str = "#crc32c";
/// The same for the line with the generation.
const GENERATION: &str = "#generation";

/// Bytes reserved for the version and count, which are written last.
const HEADER_SPACE: usize = 24;

/// Builds an offset checkpoint file: version 0, count, and one `topic partition offset` per line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetsWriter {
    text: String,
    lines: usize,
}

impl Default for OffsetsWriter {
    fn default() -> OffsetsWriter {
        OffsetsWriter {
            text: " ".repeat(HEADER_SPACE),
            lines: 0,
        }
    }
}

impl OffsetsWriter {
    /// Adds an entry. Of two entries for one log, readers use the later.
    pub fn add(&mut self, topic: &str, partition: PartitionIndex, offset: Offset) {
        let _ = writeln!(self.text, "{topic} {partition} {offset}");
        self.lines += 1;
    }

    pub fn is_empty(&self) -> bool {
        self.lines == 0
    }

    /// Adds the line that precedes the checksum.
    pub fn add_generation(&mut self, generation: i64) {
        self.add(GENERATION, PartitionIndex(0), Offset(generation));
    }

    /// Adds the last line: the checksum of the others, if there are any.
    pub fn add_checksum(&mut self) {
        if self.lines > 0 {
            let crc = crc32c(&self.text.as_bytes()[HEADER_SPACE..]);
            self.add(CHECKSUM, PartitionIndex(0), Offset(crc.into()));
        }
    }

    /// The file.
    pub fn finish(self) -> Bytes {
        let head = format!("0\n{}\n", self.lines);
        let mut file = self.text.into_bytes();
        let from = HEADER_SPACE - head.len();
        file[from..HEADER_SPACE].copy_from_slice(head.as_bytes());
        Bytes::from(file).slice(from..)
    }
}

/// Reads an offset checkpoint file line by line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetsReader {
    left: Bytes,
    /// Lines that must still come.
    lines: usize,
}

impl OffsetsReader {
    /// Reads `file`; `None` if it is damaged where it begins. Kafka creates these files empty.
    pub fn new(file: Bytes) -> Option<OffsetsReader> {
        let mut reader = OffsetsReader {
            left: file,
            lines: 0,
        };
        if !reader.left.is_empty() {
            if text(&reader.line()?)? != "0" {
                return None;
            }
            reader.lines = text(&reader.line()?)?.parse().ok()?;
        }
        Some(reader)
    }

    /// Whether the file ends with a checksum that does not match. Call it before reading entries.
    pub fn has_wrong_checksum(&self) -> bool {
        let lines = self.left.trim_ascii_end();
        let last = lines.iter().rposition(|byte| *byte == b'\n');
        let (entries, last) = lines.split_at(last.map_or(0, |at| at + 1));
        let stored = text(last).and_then(|last| last.strip_prefix(CHECKSUM));
        stored.is_some_and(|stored| stored != format!(" 0 {}", crc32c(entries)))
    }

    /// The generation, if the line before the checksum has one. Call it before reading entries.
    pub fn generation(&self) -> Option<i64> {
        let mut lines = self.left.trim_ascii_end().rsplit(|byte| *byte == b'\n');
        let line = text(lines.nth(1)?)?.strip_prefix(GENERATION)?;
        line.strip_prefix(" 0 ")?.parse().ok()
    }

    /// The next `limit` entries, and whether there are more; `None` if a line is corrupt or missing.
    pub fn next_chunk(&mut self, limit: usize) -> Option<(Vec<(Key, Offset)>, bool)> {
        let mut offsets = Vec::new();
        for _ in 0..limit {
            let Some(line) = self.line() else { break };
            let mut words = text(&line)?.split_whitespace();
            let Some(topic) = words.next() else { continue };
            let partition = PartitionIndex(words.next()?.parse().ok()?);
            let offset = Offset(words.next()?.parse().ok()?);
            if words.next().is_some() {
                return None;
            }
            self.lines = self.lines.checked_sub(1)?;
            if topic != CHECKSUM && topic != GENERATION {
                offsets.push(((topic.to_owned(), partition), offset));
            }
        }
        let more = !self.left.is_empty();
        (more || self.lines == 0).then_some((offsets, more))
    }

    fn line(&mut self) -> Option<Bytes> {
        if self.left.is_empty() {
            return None;
        }
        let end = self.left.iter().position(|byte| *byte == b'\n');
        let line = self.left.split_to(end.unwrap_or(self.left.len()));
        if end.is_some() {
            self.left.advance(1);
        }
        Some(line)
    }
}

fn text(line: &[u8]) -> Option<&str> {
    std::str::from_utf8(line).ok().map(str::trim)
}

/// The lines after version and count; `None` if the file is damaged. Kafka creates these files empty.
fn lines(file: &[u8]) -> Option<Vec<&str>> {
    let text = std::str::from_utf8(file).ok()?;
    if text.is_empty() {
        return Some(Vec::new());
    }
    let mut lines = text.lines();
    if lines.next()?.trim() != "0" {
        return None;
    }
    let count: usize = lines.next()?.trim().parse().ok()?;
    let entries: Vec<&str> = lines.filter(|line| !line.trim().is_empty()).collect();
    (entries.len() == count).then_some(entries)
}

/// A `leader-epoch-checkpoint`: version 0, count, one `epoch offset` a line.
pub fn encode_epochs(entries: &[(LeaderEpoch, Offset)]) -> Vec<u8> {
    encode_trimmed_epochs(entries, None)
}

/// The same, with a plus sign before the offset of the last deleted record. `4 +29` says that the
/// log starts at 30, while `4 29` may also be the oldest record that a recovery has read. Kafka and
/// earlier releases read both as 29.
pub fn encode_trimmed_epochs(
    entries: &[(LeaderEpoch, Offset)],
    last_deleted: Option<Offset>,
) -> Vec<u8> {
    let mut text = format!("0\n{}\n", entries.len());
    for (epoch, offset) in entries {
        let sign = if last_deleted == Some(*offset) {
            "+"
        } else {
            ""
        };
        let _ = writeln!(text, "{epoch} {sign}{offset}");
    }
    text.into_bytes()
}

/// Whether the first entry of a `leader-epoch-checkpoint` is the last deleted record.
pub fn are_epochs_trimmed(file: &[u8]) -> bool {
    lines(file).is_some_and(|lines| lines.first().is_some_and(|line| line.contains(" +")))
}

/// Reads a `leader-epoch-checkpoint`; `None` if it is damaged.
pub fn decode_epochs(file: &[u8]) -> Option<Vec<(LeaderEpoch, Offset)>> {
    lines(file)?
        .into_iter()
        .map(|line| {
            let (epoch, offset) = line.trim().split_once(' ')?;
            Some((
                LeaderEpoch(epoch.parse().ok()?),
                Offset(offset.trim().parse().ok()?),
            ))
        })
        .collect()
}

/// A `partition.metadata`.
pub fn encode_partition_metadata(topic_id: Uuid) -> Vec<u8> {
    format!("version: 0\ntopic_id: {topic_id}").into_bytes()
}

/// The topic's id in a `partition.metadata`; `None` if it is damaged.
pub fn decode_partition_metadata(file: &[u8]) -> Option<Uuid> {
    let text = std::str::from_utf8(file).ok()?;
    let mut lines = text.lines();
    if lines.next()?.trim() != "version: 0" {
        return None;
    }
    lines
        .next()?
        .trim()
        .strip_prefix("topic_id:")?
        .trim()
        .parse()
        .ok()
}

/// The content of a clean-shutdown marker. KIP-966.
pub fn encode_clean_shutdown(broker_epoch: i64) -> Vec<u8> {
    format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}").into_bytes()
}

/// The epoch of the broker's registration in a clean-shutdown marker; `None` if it has none, as before Kafka 3.8.
pub fn decode_clean_shutdown(file: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(file).ok()?;
    let (_, value) = text.split_once("\"brokerEpoch\"")?;
    let value = value.trim_start().strip_prefix(':')?;
    let value = value.split([',', '}']).next()?;
    let epoch: i64 = value.trim().parse().ok()?;
    (epoch >= 0).then_some(epoch)
}

/// The contents of `meta.properties`. KIP-631, KIP-858.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetaProperties {
    pub cluster_id: Option<String>,
    pub node_id: Option<i32>,
    pub directory_id: Option<Uuid>,
    pub version: VersionDigit,
}

/// The `version` in `meta.properties` while the journal may hold records that the segments lack.
pub const JOURNAL_VERSION: u8 = b'2';

/// The value of `version` in `meta.properties`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionDigit {
    /// Its position in the file.
    pub position: u64,
    /// It is [`JOURNAL_VERSION`].
    pub has_journal: bool,
    /// Its value without a journal.
    pub original: u8,
}

/// Parses `meta.properties`. The error is a message for the operator.
pub fn decode_meta_properties(file: &[u8]) -> Result<MetaProperties, String> {
    let text = std::str::from_utf8(file).map_err(|_| "it is not text".to_owned())?;
    let mut meta = MetaProperties::default();
    let (mut version, mut has_node_id, mut line_start) = (None, false, 0);
    for line in text.split_inclusive('\n') {
        let last_digit = line_start + line.rfind(|c: char| c.is_ascii_digit()).unwrap_or(0);
        line_start += line.len();
        let line = line.trim();
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let Some((key, value)) = line.split_once(['=', ':']) else {
            continue;
        };
        // Java's properties escape what could be a separator.
        let value = value.trim().replace('\\', "");
        has_node_id |= key.trim() == "node.id";
        match key.trim() {
            "version" => (version, meta.version.position) = (Some(value), last_digit as u64),
            "cluster.id" => meta.cluster_id = Some(value),
            "node.id" | "broker.id" => {
                meta.node_id = Some(
                    value
                        .parse()
                        .map_err(|_| format!("node.id '{value}' is not a number"))?,
                );
            }
            "directory.id" => {
                meta.directory_id = Some(
                    value
                        .parse()
                        .map_err(|_| format!("directory.id '{value}' is not a valid id"))?,
                );
            }
            _ => {}
        }
    }
    (meta.version.has_journal, meta.version.original) = match version.as_deref() {
        Some("0") => (false, b'0'),
        Some("1") => (false, b'1'),
        // Version 0 has `broker.id` instead.
        Some("2") => (true, if has_node_id { b'1' } else { b'0' }),
        Some(other) => return Err(format!("its version '{other}' is unknown")),
        None => return Err("it has no version".to_owned()),
    };
    Ok(meta)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode_offsets(file: &'static str, limit: usize) -> Option<Vec<(Key, Offset)>> {
        let mut reader = OffsetsReader::new(Bytes::from_static(file.as_bytes()))?;
        let mut offsets = Vec::new();
        loop {
            let (chunk, more) = reader.next_chunk(limit)?;
            offsets.extend(chunk);
            if !more {
                return Some(offsets);
            }
        }
    }

    #[test]
    fn offset_checkpoints_are_kafkas() {
        let mut writer = OffsetsWriter::default();
        assert_eq!(writer.clone().finish(), "0\n0\n");
        writer.add("t", PartitionIndex(0), Offset(5));
        writer.add("u-1", PartitionIndex(12), Offset(0));
        let file = "0\n2\nt 0 5\nu-1 12 0\n";
        assert_eq!(writer.finish(), file);
        let offsets = vec![
            (("t".to_owned(), PartitionIndex(0)), Offset(5)),
            (("u-1".to_owned(), PartitionIndex(12)), Offset(0)),
        ];
        for limit in [1, 2, 9] {
            assert_eq!(decode_offsets(file, limit), Some(offsets.clone()));
            assert_eq!(
                decode_offsets(file.trim_end(), limit),
                Some(offsets.clone())
            );
            assert_eq!(decode_offsets("0\n0\n", limit), Some(Vec::new()));
            assert_eq!(decode_offsets("0\r\n0\r\n\n", limit), Some(Vec::new()));
            assert_eq!(decode_offsets("", limit), Some(Vec::new()));
            for bad in [
                "1\n0\n",
                "0\n2\nt 0 5\n",
                "0\n1\nt 0 5\nu 0 5\n",
                "0\n1\nt 0\n",
                "0\n1\nt 0 5 6\n",
                "0\nx\n",
                "0\n",
            ] {
                assert_eq!(decode_offsets(bad, limit), None, "{bad:?}");
            }
        }
    }

    #[test]
    fn epoch_checkpoints_are_kafkas() {
        let entries = [(LeaderEpoch(0), Offset(0)), (LeaderEpoch(3), Offset(17))];
        let file = encode_epochs(&entries);
        assert_eq!(file, b"0\n2\n0 0\n3 17\n");
        assert_eq!(decode_epochs(&file).as_deref(), Some(&entries[..]));
        assert_eq!(decode_epochs(b"0\n1\n"), None);
    }

    #[test]
    fn small_files_are_kafkas() {
        let id = Uuid::random_from(*b"0123456789abcdef");
        let file = encode_partition_metadata(id);
        assert_eq!(decode_partition_metadata(&file), Some(id));
        assert_eq!(decode_partition_metadata(b""), None);
        assert_eq!(
            encode_clean_shutdown(42),
            b"{\"version\":0,\"brokerEpoch\":42}"
        );
        assert_eq!(decode_clean_shutdown(&encode_clean_shutdown(42)), Some(42));
        let spaced = b"{ \"brokerEpoch\" : 7 , \"version\" : 0 }\n";
        assert_eq!(decode_clean_shutdown(spaced), Some(7));
        let useless: [&[u8]; 4] = [
            b"",
            b"{\"version\":0}",
            &encode_clean_shutdown(-1),
            b"{\"brokerEpoch\":x}",
        ];
        assert!(
            useless
                .iter()
                .all(|file| decode_clean_shutdown(file).is_none())
        );
    }

    #[test]
    fn meta_properties_are_read_as_java_writes_them() {
        let text = "#\n#Sun Nov 22 00:00:00 UTC 2026\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\nversion=1\nnode.id=3\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAQ\n";
        let meta = decode_meta_properties(text.as_bytes()).expect("readable");
        assert_eq!(meta.node_id, Some(3));
        assert_eq!(meta.cluster_id.as_deref(), Some("MkU3OEVBNTcwNTJENDM2Qg"));
        assert_eq!(meta.directory_id, Some(Uuid::METADATA_TOPIC));
        assert!(decode_meta_properties(b"version=7\n").is_err());
        assert!(decode_meta_properties(b"").is_err());
        assert!(decode_meta_properties(b"version=1\nnode.id=x\n").is_err());
    }
}
