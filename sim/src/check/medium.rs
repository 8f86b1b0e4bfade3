//! How far the medium has the log of a partition: what was told to be committed is there, whatever the page cache does.
//!
//! A power cut shows a promise that came too soon only if it strikes between the promise and the sync. This looks at what would be
//! left of the log at any time. Owns a place in each log, so that nothing is read twice.

use std::collections::BTreeMap;

use trialog_core::wire::batch::{BatchHeader, PREFIX_LEN};

use crate::disk::Disk;

/// A place in a log before which everything is on the medium.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// The first offset of the segment.
    segment: i64,
    /// Bytes of it that were read.
    at: usize,
    /// The offset after them.
    next: i64,
}

impl Place {
    /// Was anything passed over because it was seen before?
    #[must_use]
    pub fn is_on_the_way(&self) -> bool {
        *self != Place::default()
    }

    /// Goes on to `end`, and no further: what nobody was promised may still change.
    ///
    /// # Errors
    /// How far the medium has the log, if that is less.
    pub fn reach(
        &mut self,
        disk: &Disk,
        (root, dir): (usize, &str),
        end: i64,
    ) -> Result<(), String> {
        if self.next >= end {
            return Ok(());
        }
        // Mostly it is all in the segment where it has got to.
        let segment = disk.lasting_in(root, dir, &format!("{:020}.log", self.segment));
        let content = segment.unwrap_or_default();
        while let Some((size, next)) = batch_at(content, self.at, self.next) {
            self.at += size;
            self.next = next;
            if next >= end {
                return Ok(());
            }
        }
        let files = disk.lasting(root, dir);
        let segments = segments(&files);
        if !segments.contains_key(&self.segment) {
            // Its segment is deleted by now, and perhaps some after it.
            let first = segments.keys().find(|base| **base >= self.next);
            let segment = *first.unwrap_or(&self.next);
            *self = Place {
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

    /// As [`Place::reach`] for a compacted log, whose batches have gaps and move. Only the segment with the last offset is read.
    ///
    /// # Errors
    /// How far the medium has the log, if that is less.
    pub fn reach_compacted(
        &mut self,
        disk: &Disk,
        (root, dir): (usize, &str),
        end: i64,
    ) -> Result<(), String> {
        let files = disk.lasting(root, dir);
        let segments = segments(&files);
        let Some((&segment, content)) = segments.range(..end).next_back() else {
            return segments
                .keys()
                .next()
                .map(|_| ())
                .ok_or_else(|| format!("{dir} has no synced segment"));
        };
        *self = Place {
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

/// The log's segments by their first offset.
pub(super) fn segments<'a>(files: &BTreeMap<&str, &'a [u8]>) -> BTreeMap<i64, &'a [u8]> {
    let segments = files.iter().filter_map(|(name, content)| {
        let base = name.strip_suffix(".log")?.parse().ok()?;
        Some((base, *content))
    });
    segments.collect()
}

/// The size of the batch that begins at a byte and an offset, and the offset after it, if it is there to its end.
fn batch_at(content: &[u8], at: usize, offset: i64) -> Option<(usize, i64)> {
    let rest = content.get(at..).filter(|rest| rest.len() > PREFIX_LEN)?;
    let header = BatchHeader::decode(rest).ok()?;
    let whole = header.base_offset.0 == offset && header.size() <= rest.len();
    whole.then(|| (header.size(), header.next_offset().0))
}

/// The first offset that would be left of a log: its first segment's, or what the checkpoint of start offsets says.
#[must_use]
pub fn start(disk: &Disk, (root, dir): (usize, &str)) -> i64 {
    let files = disk.lasting(root, dir);
    let first = segments(&files).keys().next().copied().unwrap_or(0);
    let told = checkpoint(disk, (root, dir), "log-start-offset-checkpoint");
    told.map_or(first, |told| told.max(first))
}

/// What a checkpoint file of offsets says of a log. Of two lines the later counts.
pub(super) fn checkpoint(disk: &Disk, (root, dir): (usize, &str), file: &str) -> Option<i64> {
    let (topic, index) = dir.rsplit_once('-')?;
    let text = String::from_utf8_lossy(disk.lasting_file(root, file)?);
    let mut offsets = text.lines().filter_map(|line| {
        let offset = line.strip_prefix(topic)?.strip_prefix(' ')?;
        let offset = offset.strip_prefix(index)?.strip_prefix(' ')?;
        offset.trim().parse().ok()
    });
    offsets.next_back()
}
