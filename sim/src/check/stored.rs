//! What stands on the disk below what was promised: whole batches, one after the other, and all of them.
//!
//! No client can tell why a broker does not answer for a partition; the disk says it. A batch that recovery kept although it
//! was torn is refused at every read, and nobody gets past it to what was acknowledged behind it. Owns this rule only; who
//! has rotted is the checker's knowledge.

use bytes::Bytes;
use trialog_core::wire::batch;

use crate::disk::Disk;

/// Are the batches of the log in `dir` whole and dense up to `promised_end`? It may begin anywhere up to `deletable`: segments go from
/// the front, and the last one stays. A `compacted` log has gaps within its segments, but none between them.
///
/// # Errors
/// The first one that is not.
pub fn is_whole(
    disk: &Disk,
    root: usize,
    dir: &str,
    deletable: i64,
    promised_end: i64,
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
        if expected >= promised_end {
            return Ok(());
        }
        if base < expected && is_swapping {
            continue;
        }
        if base != expected {
            return Err(format!(
                "found {dir}/{name} where offset {expected} was expected; everything below {promised_end} was committed and must be retained"
            ));
        }
        let segment_end = segment_end(content, base, promised_end, compacted);
        end = Some(segment_end.map_err(|(offset, what)| {
            format!(
                "{dir}/{name} has no intact batch at offset {offset}: {what}; everything below {promised_end} was committed"
            )
        })?);
    }
    match end.unwrap_or(0) {
        end if end < promised_end => Err(format!(
            "{dir} ends at offset {end}, but everything below {promised_end} was committed"
        )),
        _ => Ok(()),
    }
}

/// Where the whole batches of a segment end, or one beyond what was promised.
fn segment_end(
    content: &[u8],
    base: i64,
    promised_end: i64,
    compacted: bool,
) -> Result<i64, (i64, String)> {
    let mut expected = base;
    for view in batch::batches(&Bytes::copy_from_slice(content)) {
        // What nobody was promised may be in the making, or torn.
        if expected >= promised_end {
            break;
        }
        let view = view.map_err(|error| (expected, format!("{error:?}")))?;
        let header = view.header;
        if header.crc != batch::checksum(&view.bytes) {
            return Err((expected, "CRC mismatch".to_owned()));
        }
        if header.base_offset.0 < expected || (header.base_offset.0 > expected && !compacted) {
            let next = header.base_offset.0;
            return Err((expected, format!("the next one is at {next}")));
        }
        expected = header.next_offset().0;
    }
    Ok(expected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::RecordId;
    use crate::client::records::{self, Outgoing};
    use trialog_core::io::Name;
    use trialog_core::wire::batch::Compression;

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

    fn judged_segments(
        segments: &[(i64, &[Vec<u8>])],
        deletable: i64,
        promised_end: i64,
    ) -> Result<(), String> {
        let mut disk = Disk::new(1);
        let name = |name: &str| Name::new(name).expect("a name");
        for (base, batches) in segments {
            let segment = name(&format!("{base:020}.log"));
            disk.install(0, Some(&name("t-0")), &segment, &batches.concat());
        }
        is_whole(&disk, 0, "t-0", deletable, promised_end, false)
    }

    fn judged(batches: &[Vec<u8>], promised_end: i64) -> Result<(), String> {
        judged_segments(&[(0, batches)], 0, promised_end)
    }

    #[test]
    fn segments_follow_one_another_and_reach_the_promise() {
        let batches = [batch_at(0), batch_at(1), batch_at(2), batch_at(3)];
        let [first, second, third] = [(0, &batches[..1]), (1, &batches[1..3]), (3, &batches[3..])];
        let whole = [first, second, third];
        assert_eq!(judged_segments(&whole, 0, 4), Ok(()));
        assert!(judged_segments(&whole, 0, 5).is_err(), "it ends at 4");
        assert_eq!(judged_segments(&whole[1..], 2, 4), Ok(()));
        assert!(judged_segments(&whole[1..], 0, 4).is_err());
        assert_eq!(judged_segments(&whole[1..], 0, 0), Ok(()));
        let hole = [first, third];
        assert!(judged_segments(&hole, 4, 4).is_err(), "in the middle");
        assert_eq!(judged_segments(&hole, 0, 1), Ok(()), "a tail in the making");
        let empty = (4, &[][..]);
        assert_eq!(judged_segments(&[empty], 4, 4), Ok(()), "all is deleted");
        assert!(judged_segments(&[], 4, 4).is_err(), "and the end forgotten");
    }

    #[test]
    fn damage_and_gaps_are_seen_below_the_promise_only() {
        let mut torn = batch_at(1);
        let last = torn.len() - 1;
        torn[last] ^= 1;
        let log = [batch_at(0), torn, batch_at(2)];
        assert_eq!(judged(&log, 1), Ok(()));
        assert!(judged(&log, 2).is_err());
        let gap = [batch_at(0), batch_at(2)];
        assert_eq!(judged(&gap, 1), Ok(()));
        assert!(judged(&[batch_at(7)], 3).is_err());
        assert!(judged(&gap, 3).is_err());
        assert!(judged(&[batch_at(0), vec![0; 70]], 2).is_err());
        assert_eq!(judged(&[vec![0; 70]], 0), Ok(()));
    }
}
