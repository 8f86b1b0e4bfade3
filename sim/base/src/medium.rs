//! Checks how far the log of a partition is synced: every record reported as committed must be on the medium, not only in the page cache.
//!
//! A power loss exposes a premature acknowledgement only if it falls between the acknowledgement and the sync. This check instead reads, at any
//! time, the data that a power loss would leave. Owns a cursor in each log, so that nothing is read twice.

use std::collections::BTreeMap;

use crate::disk::Disk;
use trialog_wire::wire::batch::{BatchHeader, PREFIX_LEN};

/// A position in a log. Everything before it is synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The base offset of the segment.
    segment: i64,
    /// The bytes of that segment that were read.
    at: usize,
    /// The offset that follows those bytes.
    next: i64,
}

impl Cursor {
    /// Whether the cursor skips batches that an earlier call has read.
    #[must_use]
    pub fn has_advanced(&self) -> bool {
        *self != Cursor::default()
    }

    /// Advances to `end`, and no further: uncommitted batches may still change.
    ///
    /// # Errors
    /// How far the log is synced, if that is below `end`.
    pub fn reach(
        &mut self,
        disk: &Disk,
        (root, dir): (usize, &str),
        end: i64,
    ) -> Result<(), String> {
        if self.next >= end {
            return Ok(());
        }
        // Fast path: the new batches are usually in the current segment.
        let segment = disk.durable_content(root, dir, &format!("{:020}.log", self.segment));
        let content = segment.unwrap_or_default();
        while let Some((size, next)) = batch_at(content, self.at, self.next) {
            self.at += size;
            self.next = next;
            if next >= end {
                return Ok(());
            }
        }
        let files = disk.durable_files(root, dir);
        let segments = segments(&files);
        if !segments.contains_key(&self.segment) {
            // The current segment has been deleted, and perhaps later ones too.
            let first = segments.keys().find(|base| **base >= self.next);
            let segment = *first.unwrap_or(&self.next);
            *self = Cursor {
                segment,
                at: 0,
                next: segment,
            };
        }
        while self.next < end {
            let content = segments.get(&self.segment).copied().unwrap_or_default();
            match batch_at(content, self.at, self.next) {
                Some((size, next)) => {
                    self.at += size;
                    self.next = next;
                }
                None if self.next > self.segment && segments.contains_key(&self.next) => {
                    self.segment = self.next;
                    self.at = 0;
                }
                None => return Err(format!("{dir} is synced only up to {}", self.next)),
            }
        }
        Ok(())
    }

    /// Like [`Cursor::reach`], for a compacted log, whose batches have gaps and move. Only the segment with the last offset is read.
    ///
    /// # Errors
    /// How far the log is synced, if that is below `end`.
    pub fn reach_compacted(
        &mut self,
        disk: &Disk,
        (root, dir): (usize, &str),
        end: i64,
    ) -> Result<(), String> {
        let files = disk.durable_files(root, dir);
        let segments = segments(&files);
        let Some((&segment, content)) = segments.range(..end).next_back() else {
            return segments
                .keys()
                .next()
                .map(|_| ())
                .ok_or_else(|| format!("{dir} has no synced segment"));
        };
        *self = Cursor {
            segment,
            at: 0,
            next: segment,
        };
        while self.next < end {
            let rest = &content[self.at..];
            let header = BatchHeader::decode(rest).ok();
            let Some(header) =
                header.filter(|h| h.base_offset.0 >= self.next && h.size() <= rest.len())
            else {
                return Err(format!("{dir} is synced only up to {}", self.next));
            };
            (self.at, self.next) = (self.at + header.size(), header.next_offset().0);
        }
        Ok(())
    }
}

/// The log's segments by base offset.
pub fn segments<'a>(files: &BTreeMap<&str, &'a [u8]>) -> BTreeMap<i64, &'a [u8]> {
    let segments = files.iter().filter_map(|(name, content)| {
        let base = name.strip_suffix(".log")?.parse().ok()?;
        Some((base, *content))
    });
    segments.collect()
}

/// The size and next offset of the batch at byte `at`, if it is complete and its base offset is `offset`.
fn batch_at(content: &[u8], at: usize, offset: i64) -> Option<(usize, i64)> {
    let rest = content.get(at..).filter(|rest| rest.len() > PREFIX_LEN)?;
    let header = BatchHeader::decode(rest).ok()?;
    let is_complete = header.base_offset.0 == offset && header.size() <= rest.len();
    is_complete.then(|| (header.size(), header.next_offset().0))
}

/// The log start offset after a power loss: the first segment's base offset or the checkpointed one, whichever is greater.
#[must_use]
pub fn start(disk: &Disk, (root, dir): (usize, &str)) -> i64 {
    let files = disk.durable_files(root, dir);
    let first = segments(&files).keys().next().copied().unwrap_or(0);
    let checkpointed = checkpoint(disk, (root, dir), "log-start-offset-checkpoint");
    checkpointed.map_or(first, |offset| offset.max(first))
}

/// The offset of a log in a checkpoint file. If it has two lines, the later one counts.
pub fn checkpoint(disk: &Disk, (root, dir): (usize, &str), file: &str) -> Option<i64> {
    let (topic, index) = dir.rsplit_once('-')?;
    let text = String::from_utf8_lossy(disk.durable_root_file(root, file)?);
    let mut offsets = text.lines().filter_map(|line| {
        let offset = line.strip_prefix(topic)?.strip_prefix(' ')?;
        let offset = offset.strip_prefix(index)?.strip_prefix(' ')?;
        offset.trim().parse().ok()
    });
    offsets.next_back()
}
