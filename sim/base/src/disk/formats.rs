//! Reads the few names and fields that the disk's checks need, without the node's code. No checksum
//! is verified, because those checks apply only to undamaged files.

use std::ops::RangeInclusive;

use bytes::Buf;
use trialog_wire::ids::Uuid;

pub(super) const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
pub(super) const JOURNAL_MARKER_PREFIX: &str = "trialog-unsynced-";
pub(super) const JOURNAL_PREFIX: &str = "trialog-journal-";
pub(super) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
pub(super) const RECOVERY_SNAPSHOT: &str = "trialog-recovery";
pub(super) const TRUNCATION: &str = "trialog-truncation";

const BATCH_HEADER_LEN: usize = 61;

/// A boundary between two batches of a segment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    pub bytes: usize,
    pub offset: i64,
}

#[derive(Clone, Copy)]
pub(super) struct Batch {
    pub base: i64,
    pub end: Position,
    pub epoch: i32,
    pub has_producer: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Truncation {
    pub count: u32,
    pub pending: Option<Target>,
    /// The records below this offset were synced.
    pub synced: i64,
}

#[derive(Clone, Copy)]
pub(super) enum Target {
    /// The batches that end above this offset go.
    To(i64),
    /// All batches go, and the log begins at this offset.
    All(i64),
}

#[derive(Default)]
pub(super) struct Manifest {
    pub journals: Vec<ListedJournal>,
    /// The topic id and partition of each log.
    pub logs: Vec<(Uuid, i32)>,
}

pub(super) struct ListedJournal {
    pub id: u64,
    /// The numbers of all files that it has had, and of those that it must still have.
    pub numbers: RangeInclusive<u64>,
    pub files: Vec<u64>,
}

/// Only `topic-partition` is a log. The copy of a move and a deleted log have a suffix.
pub(super) fn is_log(folder: &str) -> bool {
    let split = folder.rsplit_once('-');
    split.is_some_and(|(_, index)| index.parse::<u32>().is_ok())
}

pub(super) fn is_segment(name: &str) -> bool {
    name.len() == 24 && name.ends_with(".log")
}

/// The offset with which a name begins, and the rest.
pub(super) fn split_name(name: &str) -> Option<(i64, &str)> {
    let (offset, suffix) = name.split_at_checked(20)?;
    Some((offset.parse().ok()?, suffix))
}

pub(super) fn segment_base(name: &str) -> Option<i64> {
    let (base, _) = is_segment(name).then(|| split_name(name))??;
    Some(base)
}

pub(super) fn file_name(base: i64, suffix: &str) -> String {
    format!("{base:020}{suffix}")
}

/// The base offset and the length that the name of a length marker states.
pub(super) fn length_marker(name: &str) -> Option<(i64, usize)> {
    let fields = name.strip_prefix("trialog-length-")?;
    let (base, bytes) = fields.strip_suffix(".deleted")?.split_once('-')?;
    Some((base.parse().ok()?, bytes.parse().ok()?))
}

/// The batches of a segment from the byte `from` on, as far as they are complete.
pub(super) fn batches(segment: &[u8], mut from: usize) -> impl Iterator<Item = Batch> {
    std::iter::from_fn(move || {
        let mut header = segment.get(from..)?.get(..BATCH_HEADER_LEN)?;
        let (base, len, epoch) = (header.get_i64(), header.get_u32(), header.get_i32());
        let magic = header.get_u8();
        // The CRC and the attributes.
        header.advance(6);
        let last_offset_delta = header.get_i32();
        // The two timestamps.
        header.advance(16);
        from += 12 + len as usize;
        let end = Position {
            bytes: from,
            offset: base.saturating_add(i64::from(last_offset_delta) + 1),
        };
        (magic == 2 && from <= segment.len()).then(|| Batch {
            base,
            end,
            epoch,
            has_producer: header.get_i64() >= 0,
        })
    })
}

pub(super) fn truncation(file: &[u8]) -> Truncation {
    let Some(mut fields) = file.get(2..23) else {
        return Truncation::default();
    };
    let (count, kind, offset) = (fields.get_u32(), fields.get_u8(), fields.get_i64());
    let pending = match kind {
        1 => Some(Target::To(offset)),
        2 => Some(Target::All(offset)),
        _ => None,
    };
    Truncation {
        count,
        pending,
        synced: fields.get_i64(),
    }
}

/// The offset in `trialog-gaps`, or 0.
pub(super) fn gap_limit(file: &[u8]) -> i64 {
    file.get(2..10).map_or(0, |mut limit| limit.get_i64())
}

/// The entry of a log in an offset checkpoint. Of two, the later counts.
pub(super) fn checkpointed(file: &[u8], log: &str) -> Option<i64> {
    let (topic, partition) = log.rsplit_once('-')?;
    let mut lines = str::from_utf8(file).ok()?.lines().rev();
    lines.find_map(|line| {
        let rest = line.strip_prefix(topic)?.strip_prefix(' ')?;
        let offset = rest.strip_prefix(partition)?.strip_prefix(' ')?;
        offset.parse().ok()
    })
}

/// The last epoch in `leader-epoch-checkpoint`.
pub(super) fn last_epoch(file: &[u8]) -> Option<i32> {
    let line = str::from_utf8(file).ok()?.lines().next_back()?;
    line.split_once(' ')?.0.parse().ok()
}

/// A missing manifest lists nothing.
pub(super) fn manifest(file: &[u8]) -> Manifest {
    let mut manifest = Manifest::default();
    let Some(mut body) = file.get(2..) else {
        return manifest;
    };
    for _ in 0..body.get_u32() {
        let (id, numbers) = (body.get_u64(), body.get_u64()..=body.get_u64());
        let files = Vec::from_iter((0..body.get_u32()).map(|_| {
            let number = body.get_u64();
            // The salt, the length and the end.
            body.advance(24);
            number
        }));
        manifest.journals.push(ListedJournal { id, numbers, files });
    }
    for _ in 0..body.get_u32() {
        let topic_id = Uuid(body.get_u128().to_be_bytes());
        let name_len = body.get_u32();
        body.advance(name_len as usize);
        for _ in 0..body.get_u32() {
            manifest.logs.push((topic_id, body.get_i32()));
        }
    }
    manifest
}
