//! Compares the files that are derived from a log with that log: indexes, the leader epoch checkpoint and producer snapshots.
//!
//! After a restart, a node trusts these files below the recovery point, or entirely after a clean shutdown. An error in one would surface only
//! much later, in a read, retry or deletion. This module parses Kafka's formats without the node's code, and reads only synced data, which is
//! what a power loss would leave. Owns no state.

use std::collections::BTreeMap;

use crate::disk::Disk;
use crate::text::plain;
use trialog_wire::wire::batch::{BatchHeader, crc32c};

use crate::medium;

/// The byte position of a batch in its segment, and its header.
type Batch = (usize, BatchHeader);

/// Checks that the derived files of the log in `dir` match the log, as far as recovery would trust them.
///
/// The node may have expired any producer whose last batch has a timestamp of at most `expired`.
///
/// # Errors
/// The first mismatch, with the offset in the file's name if it has one.
pub fn agrees(
    disk: &Disk,
    (root, dir): (usize, &str),
    stopped: bool,
    expired: i64,
    compacted: bool,
) -> Result<(), (Option<i64>, String)> {
    let trusted = match stopped {
        true => i64::MAX,
        false => {
            medium::checkpoint(disk, (root, dir), "recovery-point-offset-checkpoint").unwrap_or(0)
        }
    };
    let files = disk.durable_files(root, dir);
    let trusted = trusted.min(truncation_offset(&files));
    let is_clean = stopped
        && disk
            .durable_root_file(root, ".kafka_cleanshutdown")
            .is_some();
    let is_temporary = |name: &&&str| name.ends_with(".swap") || name.ends_with(".cleaned");
    match files.keys().find(is_temporary) {
        Some(name) if is_clean => {
            return Err((None, format!("a clean shutdown left {dir}/{name}")));
        }
        // Recovery rebuilds the indexes of a swap that is in progress, and removes the segments that it replaces.
        Some(_) if files.keys().any(|name| name.ends_with(".swap")) => return Ok(()),
        Some(_) | None => {}
    }
    let segments = medium::segments(&files);
    let mut all: Vec<BatchHeader> = Vec::new();
    let mut next = segments.keys().skip(1);
    for (base, content) in &segments {
        // Recovery rebuilds the indexes of the segment that ends at the recovery point.
        let is_rolled = next.next().is_some_and(|next| *next < trusted);
        let batches = batches(
            content,
            *base,
            if compacted { gaps_limit(&files) } else { 0 },
        );
        if is_rolled
            && batches
                .last()
                .is_none_or(|(at, last)| at + last.size() < content.len())
            && !content.is_empty()
        {
            let message = format!(
                "the disk has {dir}/{base:020}.log, which is incomplete or has a gap that trialog-gaps does not permit"
            );
            return Err((Some(*base), message));
        }
        if is_rolled {
            let file = |suffix: &str| files.get(format!("{base:020}{suffix}").as_str()).copied();
            offsets_agree(*base, &batches, file(".index").unwrap_or_default())
                .and_then(|()| times_agree(*base, &batches, file(".timeindex").unwrap_or_default()))
                .map_err(|what| {
                    let message = format!("the disk has {dir}/{base:020}.log, {what}");
                    (Some(*base), message)
                })?;
        }
        all.extend(batches.into_iter().map(|(_, header)| header));
    }
    if is_clean {
        check_clean_shutdown(disk, (root, dir), &all)
            .map_err(|what| (None, format!("the shutdown is marked clean, but {what}")))?;
    }
    if let Some(epochs) = files.get("leader-epoch-checkpoint") {
        let start = medium::start(disk, (root, dir));
        let count = all.partition_point(|header| header.last_offset().0 < trusted);
        epochs_agree(&all[..count], epochs, start)
            .map_err(|what| (None, format!("the disk has {dir}, {what}")))?;
    }
    for (name, content) in &files {
        let end = name
            .strip_suffix(".snapshot")
            .and_then(|end| end.parse().ok());
        if let Some(end) = end.filter(|end| *end <= trusted) {
            producers_agree(&all, content, end, expired, compacted)
                .map_err(|what| (Some(end), format!("{dir}/{name}: {what}")))?;
        }
    }
    Ok(())
}

/// The offset to which recovery will truncate the log, if `trialog-truncation` records a truncation in progress.
fn truncation_offset(files: &BTreeMap<&str, &[u8]>) -> i64 {
    let file = files.get("trialog-truncation").copied().unwrap_or_default();
    match file.get(6) {
        Some(1) => i64::from_be_bytes(number(file, 7)),
        // A full truncation.
        Some(2) => 0,
        _ => i64::MAX,
    }
}

/// The offset up to which recovery accepts gaps.
fn gaps_limit(files: &BTreeMap<&str, &[u8]>) -> i64 {
    let file = files.get("trialog-gaps").copied().unwrap_or_default();
    i64::from_be_bytes(number(file, 2))
}

/// A clean shutdown skips recovery, so the recovery point must be the log end offset, and a producer snapshot must exist there.
fn check_clean_shutdown(
    disk: &Disk,
    (root, dir): (usize, &str),
    all: &[BatchHeader],
) -> Result<(), String> {
    let Some(end) = all.last().map(|last| last.next_offset().0) else {
        return Ok(());
    };
    let file = "recovery-point-offset-checkpoint";
    let point = medium::checkpoint(disk, (root, dir), file);
    if point != Some(end) {
        return Err(format!(
            "the recovery point of {dir} is {}, not {end}",
            plain(&point)
        ));
    }
    let snapshot = format!("{end:020}.snapshot");
    match disk
        .durable_files(root, dir)
        .contains_key(snapshot.as_str())
    {
        true => Ok(()),
        false => Err(format!("{dir}/{snapshot} is not on disk")),
    }
}

/// The complete batches at the start of a segment.
fn batches(content: &[u8], base: i64, gaps_limit: i64) -> Vec<Batch> {
    let mut batches = Vec::new();
    let (mut at, mut next) = (0, base);
    while let Some(header) = content
        .get(at..)
        .and_then(|rest| BatchHeader::decode(rest).ok())
    {
        if !(next..=next.max(gaps_limit)).contains(&header.base_offset.0)
            || at + header.size() > content.len()
        {
            break;
        }
        next = header.next_offset().0;
        batches.push((at, header));
        at += header.size();
    }
    batches
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut number = [0; N];
    let bytes = bytes.get(at..at + N).unwrap_or(&[0; N]);
    number.copy_from_slice(bytes);
    number
}

/// Each offset index entry must point to a batch that begins at or before the entry's offset.
fn offsets_agree(base: i64, batches: &[Batch], index: &[u8]) -> Result<(), String> {
    for entry in index.as_chunks::<8>().0 {
        let offset = base + i64::from(i32::from_be_bytes(number(entry, 0)));
        let position = i32::from_be_bytes(number(entry, 4));
        let at = usize::try_from(position).unwrap_or(usize::MAX);
        let found = batches.binary_search_by_key(&at, |(at, _)| *at);
        let header = found.ok().map(|found| &batches[found].1);
        if header.is_none_or(|header| header.base_offset.0 > offset) {
            return Err(format!(
                "but its index maps offset {offset} to byte {position}, which is not the start of that batch or an earlier one"
            ));
        }
    }
    Ok(())
}

/// Each time index entry must have the max timestamp up to its offset, and the last entry that of the segment.
fn times_agree(base: i64, batches: &[Batch], index: &[u8]) -> Result<(), String> {
    let greatest = |end: i64| {
        let before = batches
            .iter()
            .take_while(|(_, header)| header.last_offset().0 <= end);
        before.map(|(_, header)| header.max_timestamp).max()
    };
    let mut last = None;
    for entry in index.as_chunks::<12>().0 {
        let time = i64::from_be_bytes(number(entry, 0));
        let offset = base + i64::from(i32::from_be_bytes(number(entry, 8)));
        if greatest(offset) != Some(time) {
            return Err(format!(
                "but its time index has {time} as the max timestamp up to offset {offset}; expected {}",
                plain(&greatest(offset))
            ));
        }
        last = Some(time);
    }
    match greatest(i64::MAX) {
        most if last.is_some() && most != last => Err(format!(
            "but its time index ends with {}; the max timestamp is {}",
            plain(&last),
            plain(&most)
        )),
        _ => Ok(()),
    }
}

/// Each batch must have the leader epoch that the checkpoint gives for its offset. Batches below the first entry, or below `start`, are deleted
/// and not checked.
fn epochs_agree(batches: &[BatchHeader], checkpoint: &[u8], start: i64) -> Result<(), String> {
    let text = String::from_utf8_lossy(checkpoint);
    let entries = text.lines().skip(2).filter_map(|line| {
        let (epoch, start) = line.trim().split_once(' ')?;
        Some((start.parse::<i64>().ok()?, epoch.parse::<i32>().ok()?))
    });
    let entries: BTreeMap<i64, i32> = entries.collect();
    let first = entries
        .keys()
        .next()
        .map_or(start, |first| start.max(*first));
    let mut kept = batches
        .iter()
        .filter(|header| header.base_offset.0 >= first);
    let wrong = kept.find_map(|header| {
        let entry = entries.range(..=header.base_offset.0).next_back();
        let recorded = entry.map(|(_, epoch)| *epoch);
        (recorded != Some(header.leader_epoch.0)).then_some((header, recorded))
    });
    if let Some((header, recorded)) = wrong {
        return Err(format!(
            "but leader-epoch-checkpoint puts offset {} in epoch {}; expected {}",
            header.base_offset,
            plain(&recorded),
            header.leader_epoch
        ));
    }
    // A follower that replicates this log learns the start of each epoch from its first batch.
    let after_gap = batches.windows(2).find(|pair| {
        pair[0].leader_epoch != pair[1].leader_epoch
            && entries
                .range(pair[0].next_offset().0.max(first + 1)..)
                .next()
                .is_some_and(|(start, _)| *start < pair[1].base_offset.0)
    });
    after_gap.map_or(Ok(()), |pair| {
        Err(format!(
            "but the first batch of a leader epoch before offset {} is missing",
            pair[1].base_offset
        ))
    })
}

/// The snapshot's last batch of each producer must be that producer's last batch below `end`.
fn producers_agree(
    batches: &[BatchHeader],
    snapshot: &[u8],
    end: i64,
    expired: i64,
    compacted: bool,
) -> Result<(), String> {
    const HEADER: usize = 10;
    const ENTRY: usize = 46;
    let is_intact = snapshot.len() >= HEADER
        && u32::from_be_bytes(number(snapshot, 2)) == crc32c(&snapshot[6..]);
    if !is_intact {
        return Ok(());
    }
    let mut recorded: BTreeMap<i64, (i64, i32)> = BTreeMap::new();
    for entry in snapshot[HEADER..].as_chunks::<ENTRY>().0 {
        let sequence = i32::from_be_bytes(number(entry, 10));
        let offset = i64::from_be_bytes(number(entry, 14));
        let last = recorded
            .entry(i64::from_be_bytes(number(entry, 0)))
            .or_insert((offset, sequence));
        *last = (*last).max((offset, sequence));
    }
    let mut last: BTreeMap<i64, ((i64, i32), i64)> = BTreeMap::new();
    for header in batches
        .iter()
        .filter(|header| header.producer_id.0 >= 0 && header.last_offset().0 < end)
    {
        let batch = (header.last_offset().0, header.last_sequence());
        last.insert(header.producer_id.0, (batch, header.max_timestamp));
    }
    let wrong = last
        .iter()
        .find(|(producer, (last, time))| match recorded.get(producer) {
            // Compaction keeps the header of a producer's last batch, but the producer may have written more since the snapshot.
            Some(entry) if compacted && entry > last => {
                batches.iter().all(|header| {
                    header.producer_id.0 != **producer || header.last_offset().0 < end
                }) && *time > expired
            }
            Some(entry) => entry != last,
            None => *time > expired,
        });
    wrong.map_or(Ok(()), |(producer, ((offset, sequence), _))| {
        let found = match recorded.get(producer) {
            Some((offset, sequence)) => format!("has offset {offset} and sequence {sequence}"),
            None => "lacks that producer".to_owned(),
        };
        Err(format!("the last batch of producer {producer} before it ends at offset {offset} with sequence {sequence}, but the snapshot {found}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{self, Outgoing, ProducerSequence, RecordId};
    use trialog_wire::wire::batch::Compression;

    /// Two batches of producer 7, each with one record, with the timestamps 100 and 200.
    fn two_batches() -> Vec<Batch> {
        let mut log = Vec::new();
        for nth in 0..2_i32 {
            let record = Outgoing {
                id: RecordId {
                    producer: 0,
                    nth: 1,
                },
                timestamp: 100 + 100 * i64::from(nth),
                len: 20,
            };
            let writer = ProducerSequence {
                producer_id: 7,
                epoch: 0,
                sequence: nth,
            };
            let mut batch = records::batch(&[record], Some(writer), Compression::None).to_vec();
            batch[..8].copy_from_slice(&i64::from(nth).to_be_bytes());
            log.extend(batch);
        }
        batches(&log, 0, 0)
    }

    #[test]
    fn an_offset_index_entry_points_to_its_batch_or_an_earlier_one() {
        let batches = two_batches();
        let second = i32::try_from(batches[1].0).expect("small");
        let entry =
            |offset: i32, position: i32| [offset.to_be_bytes(), position.to_be_bytes()].concat();
        assert_eq!(offsets_agree(0, &batches, &entry(1, second)), Ok(()));
        assert!(offsets_agree(0, &batches, &entry(0, second)).is_err());
        assert!(offsets_agree(0, &batches, &entry(1, second + 1)).is_err());
    }

    #[test]
    fn a_time_index_entry_has_the_max_timestamp_so_far() {
        let batches = two_batches();
        let entry = |time: i64, offset: i32| {
            let mut entry = time.to_be_bytes().to_vec();
            entry.extend(offset.to_be_bytes());
            entry
        };
        let complete = [entry(100, 0), entry(200, 1)].concat();
        assert_eq!(times_agree(0, &batches, &complete), Ok(()));
        assert!(
            times_agree(0, &batches, &entry(100, 0)).is_err(),
            "the last is missing"
        );
        assert!(times_agree(0, &batches, &entry(100, 1)).is_err());
    }

    #[test]
    fn leader_epochs_and_producer_snapshots_match_the_log() {
        let headers: Vec<BatchHeader> = two_batches()
            .into_iter()
            .map(|(_, header)| header)
            .collect();
        let epoch = headers[0].leader_epoch.0;
        let good = format!("0\n1\n{epoch} 0\n");
        assert_eq!(epochs_agree(&headers, good.as_bytes(), 0), Ok(()));
        let wrong = format!("0\n2\n{epoch} 0\n{} 1\n", epoch + 1);
        assert!(epochs_agree(&headers, wrong.as_bytes(), 0).is_err());
        assert!(epochs_agree(&headers, b"", 0).is_err());

        let snapshot = |offset: i64, sequence: i32| {
            let mut body = 1_i32.to_be_bytes().to_vec();
            body.extend(7_i64.to_be_bytes());
            body.extend([0; 2]);
            body.extend(sequence.to_be_bytes());
            body.extend(offset.to_be_bytes());
            body.extend([0; 24]);
            let mut file = vec![0, 1];
            file.extend(crc32c(&body).to_be_bytes());
            file.extend(body);
            file
        };
        assert_eq!(
            producers_agree(&headers, &snapshot(1, 1), 2, 0, false),
            Ok(())
        );
        assert_eq!(
            producers_agree(&headers, &snapshot(0, 0), 1, 0, false),
            Ok(())
        );
        assert!(producers_agree(&headers, &snapshot(0, 0), 2, 0, false).is_err());
    }
}
