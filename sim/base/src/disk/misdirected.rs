//! Misdirected writes: sectors that were written to the wrong position.
//!
//! A batch does not identify its log, so a node cannot detect a complete batch that lands exactly where another began. Such undetectable faults
//! are not injected.

use std::ops::Range;

use trialog_wire::wire::batch::{BatchHeader, checksum};

use super::{Disk, FilePosition, Inode, SECTOR};

impl Disk {
    /// Simulates that the write of sector `from` went to sector `to`: `from` holds zeros, and `to` holds the data of `from`. Returns false and
    /// changes nothing if the fault would be undetectable.
    pub fn misdirect(&mut self, from: &FilePosition<'_>, to: &FilePosition<'_>) -> bool {
        self.was_damaged = true;
        let content = |position: &FilePosition<'_>| {
            self.content(position.root, &[position.dir], position.name)
        };
        let (Some(source), Some(target)) = (content(from), content(to)) else {
            return false;
        };
        let (source_at, target_at) = (sector(from.at, source.len()), sector(to.at, target.len()));
        let moved = source[source_at.clone()].to_vec();
        if is_undetectable(&moved, target, &target_at) {
            return false;
        }
        self.overwrite(from, source_at, &vec![0; moved.len()]);
        self.overwrite(to, target_at, &moved);
        self.misdirected.push(moved);
        true
    }

    /// Whether a misdirected write has put these bytes where they do not belong.
    #[must_use]
    pub fn is_misplaced(&self, bytes: &[u8]) -> bool {
        let mut sectors = self.misdirected.iter();
        sectors.any(|sector| sector.windows(bytes.len()).any(|part| part == bytes))
    }

    /// Overwrites a range of a file with as much of `bytes` as fits.
    fn overwrite(&mut self, position: &FilePosition<'_>, range: Range<usize>, bytes: &[u8]) {
        let inode = self.inode(position.root, &[position.dir], position.name);
        if let Some(Inode::File(file)) = inode.and_then(|inode| self.inodes.get_mut(&inode)) {
            file.hidden_flip = None;
            for content in [&mut file.cache, &mut file.durable] {
                for (old, new) in content[range.clone()].iter_mut().zip(bytes) {
                    *old = *new;
                }
            }
        }
    }
}

fn sector(at: usize, len: usize) -> Range<usize> {
    let begin = at - at % SECTOR as usize;
    begin..(begin + SECTOR as usize).min(len)
}

/// Whether a batch that begins in sector `at` of `target` would be replaced by another complete batch.
fn is_undetectable(moved: &[u8], target: &[u8], at: &Range<usize>) -> bool {
    let mut begin = 0;
    while begin < at.end {
        let Ok(batch) = BatchHeader::decode(&target[begin..]) else {
            return false;
        };
        if begin >= at.start && is_batch(moved.get(begin - at.start..).unwrap_or_default()) {
            return true;
        }
        begin += batch.size();
    }
    false
}

fn is_batch(bytes: &[u8]) -> bool {
    BatchHeader::decode(bytes).is_ok_and(|header| {
        let batch = bytes.get(..header.size());
        batch.is_some_and(|batch| checksum(batch) == header.crc)
    })
}

#[cfg(test)]
mod tests {
    use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};

    use super::*;

    #[test]
    fn a_complete_batch_where_another_begins_is_undetectable() {
        let batch = encode_batch(BatchOptions::default(), &[RecordToWrite::default()]);
        let log = [&batch[..], &batch[..]].concat();
        let first_sector = sector(0, log.len());
        assert!(is_undetectable(&log, &log, &first_sector));
        assert!(is_undetectable(&batch, &log, &first_sector));
        assert!(
            !is_undetectable(&log[1..], &log, &first_sector),
            "at another position"
        );
        let half = &batch[..batch.len() - 1];
        assert!(!is_undetectable(half, &log, &first_sector), "incomplete");
        let second = batch.len()..log.len();
        assert!(is_undetectable(&batch, &log, &second));
        assert!(!is_undetectable(&[0; 100], &log, &first_sector));
    }
}
