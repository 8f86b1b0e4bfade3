//! Records the reads that bypass the page cache, to show which batches a scrubber has verified.

use std::ops::Range;

use trialog_wire::ids::FileId;

use super::{Disk, InodeId, formats, index};

/// The file and the bytes of each completed direct read.
pub(super) type DirectReads = Vec<(InodeId, Range<usize>)>;

impl Disk {
    /// Forgets the direct reads so far, and records the later ones.
    pub fn record_direct_reads(&mut self) {
        self.direct_reads = Some(Vec::new());
    }

    /// The segment and position of the first batch of a log that no recorded read has had entirely.
    /// A part of a batch has no checksum.
    #[must_use]
    pub fn first_unread_batch(&self, root: usize, log: &str) -> Option<(&str, usize)> {
        let entries = self.walk(root, &[log])?.now.iter();
        let mut segments = entries.filter(|(name, _)| formats::is_segment(name.as_str()));
        segments.find_map(|(name, inode)| {
            let reads = self.direct_reads.iter().flatten();
            let reads = reads.filter(|(read, _)| read == inode);
            let mut start = 0;
            for batch in formats::batches(&self.file(*inode)?.cache, 0) {
                let end = batch.end.bytes;
                if !(reads.clone()).any(|(_, bytes)| bytes.start <= start && end <= bytes.end) {
                    return Some((name.as_str(), start));
                }
                start = end;
            }
            None
        })
    }

    pub(super) fn note_direct_read(&mut self, file: FileId, at: u64, len: usize) {
        if let Some(reads) = &mut self.direct_reads {
            reads.push((self.files[&file], index(at)..index(at) + len));
        }
    }
}
