//! Reads the metadata log of a stopped node.

use std::fs;
use std::io;
use std::path::Path;

use bytes::Bytes;
use trialog_format::recovery::MetadataCopy;
use trialog_quorum::{QuorumState, SnapshotId, state_file};
use trialog_wire::ids::Offset;

/// The directory of the metadata log in its log directory.
pub const METADATA_LOG: &str = "__cluster_metadata-0";

/// Replays the metadata log of a log directory from its newest intact snapshot. Also returns a warning for each part that is dropped.
pub fn read(dir: &Path) -> Result<(MetadataCopy, Vec<String>), String> {
    let log = dir.join(METADATA_LOG);
    let (snapshots, segments) = list(&log).map_err(|error| error.to_string())?;
    let content = |name: &str| {
        let bytes = fs::read(log.join(name));
        bytes
            .map(Bytes::from)
            .map_err(|error| format!("{name} cannot be read: {error}"))
    };
    let (mut copy, mut warnings) = (MetadataCopy::default(), Vec::new());
    for id in snapshots.iter().rev() {
        let name = id.file_name();
        match MetadataCopy::from_snapshot(*id, &content(&name)?) {
            Ok(intact) => {
                copy = intact;
                break;
            }
            Err(why) => warnings.push(format!("the snapshot {name} is skipped: {why}")),
        }
    }
    let first = segments
        .partition_point(|base| *base <= copy.end)
        .saturating_sub(1);
    for base in &segments[first..] {
        copy.replay_segment(&content(&format!("{:020}.log", base.0))?)?;
    }
    warnings.extend(copy.damage.clone());
    if copy.image.metadata_version() == 0 {
        warnings.push("it holds no metadata".to_owned());
        return Err(warnings.join("; "));
    }
    Ok((copy, warnings))
}

/// The greatest offset and epoch that the file names and `quorum-state` show, even if the log is unreadable.
pub fn greatest_position(dir: &Path) -> SnapshotId {
    let log = dir.join(METADATA_LOG);
    let (snapshots, segments) = list(&log).unwrap_or_default();
    let mut greatest = snapshots.last().copied().unwrap_or(SnapshotId::BOOTSTRAP);
    greatest.end = segments.into_iter().fold(greatest.end, Offset::max);
    let text = fs::read_to_string(log.join(state_file::FILE_NAME)).unwrap_or_default();
    if let Ok(state) = QuorumState::parse(&text) {
        greatest.epoch = greatest.epoch.max(state.epoch);
    }
    greatest
}

/// The snapshots, and the base offsets of the segments, in ascending order.
fn list(log: &Path) -> io::Result<(Vec<SnapshotId>, Vec<Offset>)> {
    let (mut snapshots, mut segments) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(log)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        snapshots.extend(SnapshotId::from_file_name(&name));
        let base = name
            .strip_suffix(".log")
            .filter(|digits| digits.len() == 20);
        segments.extend(base.and_then(|digits| digits.parse().ok()).map(Offset));
    }
    snapshots.sort_unstable();
    segments.sort_unstable();
    Ok((snapshots, segments))
}
