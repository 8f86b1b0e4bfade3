//! Shows the checkers each segment together with the batches that the journal has for it, as recovery would leave it.
//!
//! The batches come from the node's completed writes to its journal files, which this module parses without the node's code. The node
//! itself reads only the files.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::{Buf, Bytes};
use trialog_base::io::{DiskOp, Parts};
use trialog_wire::ids::Uuid;

use super::{Breach, Disk, File, Inode, InodeId};

/// Batches for the segment `base` of a partition.
pub struct Entry {
    /// The topic of the log.
    pub topic_id: Uuid,
    /// The partition of the log.
    pub partition: i32,
    base: i64,
    position: usize,
    /// The record batches.
    pub batches: Bytes,
}

/// Says that the segments of a partition are synced up to an offset.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    pub topic_id: Uuid,
    pub partition: i32,
    /// How often the log was truncated.
    pub truncations: u32,
    pub end: i64,
}

/// The marks of a synced write, if it is a journal record.
pub(super) fn marks(data: &Parts) -> impl Iterator<Item = Mark> {
    let table = data.slices().first();
    let table = table.filter(|table| table.starts_with(b"TLJR"));
    let marks = table.map_or(&[][..], |table| {
        let count = (&table[44..]).get_u32() as usize;
        &table[52..][..32 * count]
    });
    marks.chunks(32).map(|mut mark| Mark {
        topic_id: Uuid(mark.get_u128().to_be_bytes()),
        partition: mark.get_i32(),
        truncations: mark.get_u32(),
        end: mark.get_i64(),
    })
}

/// The entries of a synced write, if it is a journal record.
pub fn entries(data: &Parts) -> Vec<Entry> {
    if !data
        .slices()
        .first()
        .is_some_and(|table| table.starts_with(b"TLJR"))
    {
        return Vec::new();
    }
    let mut record = data.to_bytes().slice(44..);
    let (marks, entries) = (record.get_u32() as usize, record.get_u32() as usize);
    record.advance(32 * marks);
    let table = record.split_to(64 * entries);
    Vec::from_iter(table.chunks(64).map(|mut entry| {
        let (topic_id, partition) = (Uuid(entry.get_u128().to_be_bytes()), entry.get_i32());
        entry.advance(20);
        Entry {
            topic_id,
            partition,
            base: entry.get_i64(),
            position: entry.get_u32() as usize,
            batches: record.split_to(entry.get_u32() as usize),
        }
    }))
}

/// The journal's batches for one segment.
#[derive(Clone, Debug, Default)]
pub(super) struct Journaled {
    /// The segment up to the end of the last entry.
    image: Vec<u8>,
    /// The part of `image` that the durable segment may lack.
    unsynced: Range<usize>,
    /// The journal file, position and batches of an entry that is being written.
    in_flight: Option<(InodeId, usize, Bytes)>,
    /// The journal file and end position of each entry beyond the durable length.
    entries: Vec<(InodeId, usize)>,
}

/// The segments that a journal file has entries for: topic id, partition and base offset.
pub(super) type Segments = BTreeSet<(Uuid, i32, i64)>;

impl Journaled {
    /// `content` of the segment, or the image if that has batches which `content` lacks.
    pub(super) fn complete<'a>(&'a self, content: &'a [u8]) -> &'a [u8] {
        if self.is_in(content) {
            content
        } else {
            &self.image
        }
    }

    fn is_in(&self, content: &[u8]) -> bool {
        self.is_synced()
            || content.get(self.unsynced.clone()) == self.image.get(self.unsynced.clone())
    }

    pub(super) fn is_synced(&self) -> bool {
        self.unsynced.is_empty()
    }

    /// Whether the journal has batches beyond the durable length of the segment.
    pub(super) fn is_needed(&self) -> bool {
        !self.entries.is_empty()
    }

    pub(super) fn on_synced(&mut self, durable: &[u8]) {
        self.entries.retain(|(_, end)| *end > durable.len());
        if self.is_in(durable) {
            self.unsynced = 0..0;
        }
    }

    pub(super) fn on_truncated(&mut self, len: usize) {
        self.image.truncate(len);
        self.entries.retain(|(_, end)| *end <= len);
        self.unsynced.end = self.unsynced.end.min(len);
        self.in_flight
            .take_if(|(_, position, batches)| *position + batches.len() > len);
    }
}

impl File {
    /// An entry counts only if everything before it is durable.
    fn commit_entry(&mut self) {
        let journaled = &mut self.journaled;
        let Some((journal, position, batches)) = journaled.in_flight.take() else {
            return;
        };
        if position > journaled.image.len() {
            let Some(synced) = self.durable.get(journaled.image.len()..position) else {
                return;
            };
            journaled.image.extend_from_slice(synced);
        }
        journaled.entries.push((journal, position + batches.len()));
        super::overwrite(&mut journaled.image, position as u64, &batches);
        let start = if journaled.is_synced() {
            position
        } else {
            journaled.unsynced.start
        };
        journaled.unsynced = start..journaled.image.len();
        journaled.on_synced(&self.durable);
    }
}

impl Disk {
    /// If the operation writes a journal record, notes its entries and returns their segments.
    pub(super) fn begin_journal_record(&mut self, op: &DiskOp) -> Vec<InodeId> {
        let DiskOp::WriteSynced { file, data, .. } = op else {
            return Vec::new();
        };

        let journal = self.files[file];
        let root = self.root_of_inode(journal);
        let mut segments = Vec::new();
        for Entry {
            topic_id,
            partition,
            base,
            position,
            batches,
        } in entries(data)
        {
            if let Ok(file) = self.open_file(*file) {
                file.has_entries_for.insert((topic_id, partition, base));
            }
            if let Some(inode) = self.segment(root, topic_id, partition, base)
                && let Some(Inode::File(segment)) = self.inodes.get_mut(&inode)
            {
                segment.journaled.in_flight = Some((journal, position, batches));
                segments.push(inode);
            }
        }
        segments
    }

    /// A new header voids the entries of a journal file, so their segments must be synced or deleted.
    pub(super) fn check_journal_reuse(&mut self, op: &DiskOp) -> Result<(), Breach> {
        let DiskOp::WriteSynced { file, at: 0, .. } = op else {
            return Ok(());
        };
        if let Some(segment) = self.segment_that_needs(self.files[file]) {
            return Err(format!(
                "the node reuses a journal file before {segment} is synced"
            ));
        }
        if let Ok(file) = self.open_file(*file) {
            file.has_entries_for.clear();
        }
        Ok(())
    }

    /// Describes a segment of whose batches this journal file has the only durable copy.
    pub(super) fn segment_that_needs(&self, journal: InodeId) -> Option<String> {
        let root = self.root_of_inode(journal);
        let mut segments = self.file(journal)?.has_entries_for.iter();
        segments.find_map(|&(topic_id, partition, base)| {
            let segment = self.file(self.segment(root, topic_id, partition, base)?)?;
            let log = self.log_name(root, topic_id, partition)?;
            let mut entries = segment.journaled.entries.iter();
            (entries.any(|(file, _)| *file == journal)).then(|| format!("segment {base} of {log}"))
        })
    }

    /// The record with entries for these segments is durable.
    pub(super) fn commit_journal_record(&mut self, segments: &[InodeId]) {
        for inode in segments {
            if let Some(Inode::File(segment)) = self.inodes.get_mut(inode) {
                segment.commit_entry();
            }
        }
    }

    fn segment(&self, root: usize, topic_id: Uuid, partition: i32, base: i64) -> Option<InodeId> {
        let log = self.log_name(root, topic_id, partition)?;
        self.inode(root, &[log], &format!("{base:020}.log"))
    }

    /// Finds a log by its topic marker or its `partition.metadata`: a power loss can undo the first, and a fault can corrupt the second.
    pub(super) fn log_name(&self, root: usize, topic_id: Uuid, partition: i32) -> Option<&str> {
        let id = topic_id.to_string();
        let (suffix, marker) = (format!("-{partition}"), format!("trialog-topic-{id}"));
        let logs = self.walk(root, &[])?.now.keys().map(|name| name.as_str());
        let has_id = |log: &str| {
            self.durable_content(root, log, "partition.metadata")
                .is_some_and(|text| text.trim_ascii_end().ends_with(id.as_bytes()))
        };
        logs.filter(|log| log.ends_with(&suffix))
            .find(|log| self.inode(root, &[log], &marker).is_some() || has_id(log))
    }
}
