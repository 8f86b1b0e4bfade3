//! Checks that the committed part of a log is on disk: intact, contiguous batches, with none missing.
//!
//! A client cannot see why a broker fails to serve a partition, but the disk shows it. If recovery keeps a torn batch, every read of it fails,
//! and no consumer reaches the acknowledged records after it. Owns only this rule; the model tracks which replicas a fault
//! has corrupted.

use bytes::Bytes;
use trialog_sim_base::disk::Disk;
use trialog_wire::wire::batch;
use trialog_wire::wire::batch::BatchError;

/// Checks that the batches of the log in `dir` are intact and contiguous up to `committed_end`. The log may start anywhere up to `deletable`:
/// segments are deleted from the start, and the last one stays. A `compacted` log has gaps within its segments, but none between them.
///
/// # Errors
/// The first damaged or missing batch.
pub fn is_intact(
    disk: &Disk,
    root: usize,
    dir: &str,
    deletable: i64,
    committed_end: i64,
    compacted: bool,
) -> Result<(), String> {
    let mut end = None;
    let names = disk.list(root, &[dir]).unwrap_or_default();
    let is_swapping = compacted && names.iter().any(|name| name.ends_with(".swap"));
    for name in names {
        let base = name.strip_suffix(".log");
        let base = base.and_then(|base| base.parse::<i64>().ok());
        let (Some(base), Some(content)) = (base, disk.content(root, &[dir], &name)) else {
            continue;
        };
        let expected = *end.get_or_insert(base.min(deletable));
        if expected >= committed_end {
            return Ok(());
        }
        if base < expected && is_swapping {
            continue;
        }
        if base != expected {
            return Err(format!(
                "found {dir}/{name} where offset {expected} was expected; everything below {committed_end} was committed and must be retained"
            ));
        }
        let segment_end = segment_end(content, base, committed_end, compacted);
        end = Some(segment_end.map_err(|(offset, what)| {
            format!(
                "{dir}/{name} has no intact batch at offset {offset}: {what}; everything below {committed_end} was committed"
            )
        })?);
    }
    match end.unwrap_or(0) {
        end if end < committed_end => Err(format!(
            "{dir} ends at offset {end}, but everything below {committed_end} was committed"
        )),
        _ => Ok(()),
    }
}

/// The offset after the intact batches of a segment. Stops at the first batch that reaches `committed_end`.
fn segment_end(
    content: &[u8],
    base: i64,
    committed_end: i64,
    compacted: bool,
) -> Result<i64, (i64, String)> {
    let mut expected = base;
    for view in batch::batches(&Bytes::copy_from_slice(content)) {
        // An uncommitted batch may be partly written, or torn.
        if expected >= committed_end {
            break;
        }
        let view = view.map_err(|error| (expected, describe(error)))?;
        let header = view.header;
        if header.crc != batch::checksum(&view.bytes) {
            return Err((expected, "CRC mismatch".to_owned()));
        }
        if header.base_offset.0 < expected || (header.base_offset.0 > expected && !compacted) {
            let next = header.base_offset.0;
            return Err((expected, format!("the next one is at {next}")));
        }
        // Kafka's `LogSegment.canConvertToRelativeOffset`.
        if header.last_offset().0 - base > i32::MAX.into() {
            let last = header.last_offset();
            let what =
                format!("no index holds its last offset {last}, 2^31 or more above the base");
            return Err((expected, what));
        }
        expected = header.next_offset().0;
    }
    Ok(expected)
}

fn describe(error: BatchError) -> String {
    match error {
        BatchError::Short { need } => format!("the file ends within its {need} bytes"),
        BatchError::Length(length) => format!("its length of {length} bytes is below a header"),
        BatchError::Magic(magic) => format!("it has the format version {magic}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trialog_base::io::Name;
    use trialog_sim_base::records::{self, Outgoing, RecordId};
    use trialog_wire::wire::batch::Compression;

    fn batch_at(offset: i64) -> Vec<u8> {
        let record = Outgoing {
            id: RecordId {
                producer: 0,
                nth: 0,
            },
            timestamp: 0,
            len: 20,
        };
        let mut bytes = records::batch(&[record], None, Compression::None).to_vec();
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        bytes
    }

    fn check_segments(
        segments: &[(i64, &[Vec<u8>])],
        deletable: i64,
        committed_end: i64,
    ) -> Result<(), String> {
        let mut disk = Disk::new(1);
        let name = |name: &str| Name::new(name).expect("a name");
        for (base, batches) in segments {
            let segment = name(&format!("{base:020}.log"));
            disk.install(0, Some(&name("t-0")), &segment, &batches.concat());
        }
        is_intact(&disk, 0, "t-0", deletable, committed_end, false)
    }

    fn check_batches(batches: &[Vec<u8>], committed_end: i64) -> Result<(), String> {
        check_segments(&[(0, batches)], 0, committed_end)
    }

    #[test]
    fn segments_are_contiguous_and_reach_the_committed_end() {
        let batches = [batch_at(0), batch_at(1), batch_at(2), batch_at(3)];
        let [first, second, third] = [(0, &batches[..1]), (1, &batches[1..3]), (3, &batches[3..])];
        let complete = [first, second, third];
        assert_eq!(check_segments(&complete, 0, 4), Ok(()));
        assert!(check_segments(&complete, 0, 5).is_err(), "it ends at 4");
        assert_eq!(check_segments(&complete[1..], 2, 4), Ok(()));
        assert!(check_segments(&complete[1..], 0, 4).is_err());
        assert_eq!(check_segments(&complete[1..], 0, 0), Ok(()));
        let hole = [first, third];
        assert!(check_segments(&hole, 4, 4).is_err(), "in the middle");
        assert_eq!(check_segments(&hole, 0, 1), Ok(()), "an uncommitted tail");
        let empty = (4, &[][..]);
        assert_eq!(check_segments(&[empty], 4, 4), Ok(()), "all is deleted");
        assert!(
            check_segments(&[], 4, 4).is_err(),
            "the log end offset is lost"
        );
    }

    #[test]
    fn damage_and_gaps_count_only_below_the_committed_end() {
        let mut torn = batch_at(1);
        let last = torn.len() - 1;
        torn[last] ^= 1;
        let log = [batch_at(0), torn, batch_at(2)];
        assert_eq!(check_batches(&log, 1), Ok(()));
        assert!(check_batches(&log, 2).is_err());
        let gap = [batch_at(0), batch_at(2)];
        assert_eq!(check_batches(&gap, 1), Ok(()));
        assert!(check_batches(&[batch_at(7)], 3).is_err());
        assert!(check_batches(&gap, 3).is_err());
        assert!(check_batches(&[batch_at(0), vec![0; 70]], 2).is_err());
        assert_eq!(check_batches(&[vec![0; 70]], 0), Ok(()));
    }
}
