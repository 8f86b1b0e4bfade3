//! Streams the batches of a segment or a metadata snapshot, and finds the next intact batch after damage.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;
use trialog_base::work;
use trialog_base::work::decoded::{Batch, Record};
use trialog_log::format::journal_summary::JournaledLog;
use trialog_wire::ids::Offset;
use trialog_wire::wire::batch::{
    BatchError, BatchHeader, BatchView, Compression, HEADER_LEN, MAGIC, PREFIX_LEN,
};
use trialog_wire::wire::message_set;

use super::files;

const BLOCK_BYTES: u64 = 1 << 20;
/// The broker's limit for a stored batch. It bounds the memory that a corrupt length can claim.
const BATCH_BYTES_MAX: u64 = 128 << 20;
const DECOMPRESSED_BYTES_MAX: u64 = 512 << 20;

pub enum Item {
    /// A batch with a valid checksum, and its position.
    Batch(u64, BatchView),
    Damage(Damage),
}

/// The bytes between two intact batches.
pub struct Damage {
    pub position: u64,
    pub length: u64,
    pub cause: String,
    /// The file ends within a batch, or with zeros, as after an interrupted write.
    pub is_incomplete_end: bool,
}

pub struct Segment {
    file: File,
    file_length: u64,
    /// Batches from the journal with their positions, in order. They replace the file's bytes.
    journaled: Vec<(u64, Bytes)>,
    pub length: u64,
    /// The position of the next item.
    pub position: u64,
    block: Bytes,
    block_position: u64,
    /// Bytes that may still fail their checksum before searches stop. A file full of false headers would take quadratic time otherwise.
    failure_budget: u64,
}

enum Defect {
    Incomplete,
    Invalid(String),
    /// Holds the header, whose length may still be right.
    Checksum(BatchHeader),
}

impl Segment {
    pub fn open(path: &Path) -> io::Result<Segment> {
        let file = files::open(path)?;
        let length = file.metadata()?.len();
        Ok(Segment {
            file,
            file_length: length,
            journaled: Vec::new(),
            length,
            position: 0,
            block: Bytes::new(),
            block_position: 0,
            failure_budget: length.saturating_mul(8),
        })
    }

    /// The segment with this `base` as it will be after the replay of the journal.
    pub fn with_journal(mut self, log: &JournaledLog, base: Offset) -> Segment {
        for (entry, batches) in &log.entries {
            let position = u64::from(entry.position);
            if entry.segment == base && position <= self.length {
                self.length = self.length.max(position + batches.len() as u64);
                self.journaled.push((position, batches.clone()));
            }
        }
        self
    }

    pub fn next_item(&mut self) -> io::Result<Option<Item>> {
        let position = self.position;
        if position >= self.length {
            return Ok(None);
        }
        let defect = match self.batch_at(position)? {
            Ok(batch) => {
                self.position += batch.bytes.len() as u64;
                return Ok(Some(Item::Batch(position, batch)));
            }
            Err(defect) => defect,
        };
        let is_zeros = self.is_zeros_from(position)?;
        self.position = match &defect {
            _ if is_zeros => self.length,
            Defect::Checksum(header) if self.is_boundary(position + header.size() as u64)? => {
                position + header.size() as u64
            }
            _ => self.search(position + 1)?,
        };
        let is_last = self.position == self.length;
        Ok(Some(Item::Damage(Damage {
            position,
            length: self.position - position,
            is_incomplete_end: is_zeros || (is_last && matches!(defect, Defect::Incomplete)),
            cause: match defect {
                _ if is_zeros => "the rest of the file is zeros".to_owned(),
                Defect::Incomplete => "the batch extends past the end of the file".to_owned(),
                Defect::Invalid(cause) => cause,
                Defect::Checksum(_) => "the checksum of the batch is wrong".to_owned(),
            },
        })))
    }

    fn batch_at(&mut self, position: u64) -> io::Result<Result<BatchView, Defect>> {
        let invalid = |cause: String| Ok(Err(Defect::Invalid(cause)));
        let header = match message_set::decode(&self.read(position, HEADER_LEN as u64)?) {
            Ok(header) => header,
            Err(BatchError::Short { .. }) => return Ok(Err(Defect::Incomplete)),
            Err(BatchError::Length(length)) => {
                return invalid(format!("the batch length {length} is too small"));
            }
            Err(BatchError::Magic(magic)) => {
                return invalid(format!("the batch has the unknown magic byte {magic}"));
            }
        };
        let size = header.size() as u64;
        if size > self.length - position {
            return Ok(Err(Defect::Incomplete));
        }
        if size > BATCH_BYTES_MAX {
            return invalid(format!("the batch length {size} is too large"));
        }
        let bytes = self.read(position, size)?;
        let batch = BatchView {
            header,
            bytes,
            at: 0,
        };
        if batch.crc_holds() {
            return Ok(Ok(batch));
        }
        self.failure_budget = self.failure_budget.saturating_sub(size);
        Ok(Err(Defect::Checksum(header)))
    }

    /// Whether the file ends at `position`, or an intact batch starts there.
    fn is_boundary(&mut self, position: u64) -> io::Result<bool> {
        Ok(
            position == self.length
                || (self.failure_budget > 0 && self.batch_at(position)?.is_ok()),
        )
    }

    fn is_zeros_from(&mut self, mut position: u64) -> io::Result<bool> {
        // The first read is short, because most damage is not zeros.
        let mut length = HEADER_LEN as u64;
        while position < self.length {
            let block = self.read(position, length)?;
            if block.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
            (position, length) = (position + length, BLOCK_BYTES);
        }
        Ok(true)
    }

    /// The position of the next intact v2 batch, or the end of the file.
    fn search(&mut self, mut from: u64) -> io::Result<u64> {
        const STEP: u64 = 4096;
        while from < self.length {
            let block = self.read(from, STEP + HEADER_LEN as u64 - 1)?;
            for (position, bytes) in (from..).zip(block.windows(HEADER_LEN)) {
                if bytes[PREFIX_LEN].cast_signed() != MAGIC {
                    continue;
                }
                if self.failure_budget == 0 {
                    return Ok(self.length);
                }
                let header = BatchHeader::decode(bytes);
                if header.is_ok_and(|header| is_plausible(&header))
                    && self.batch_at(position)?.is_ok()
                {
                    return Ok(position);
                }
            }
            from += STEP;
        }
        Ok(self.length)
    }

    /// Returns `length` bytes, or fewer at the end of the file.
    fn read(&mut self, position: u64, length: u64) -> io::Result<Bytes> {
        let remaining = self.length - position;
        let length = length.min(remaining);
        let block_end = self.block_position + self.block.len() as u64;
        if position < self.block_position || position + length > block_end {
            let mut block = vec![0; length.max(BLOCK_BYTES).min(remaining) as usize];
            let end = position + block.len() as u64;
            let stored = end.min(self.file_length).saturating_sub(position);
            self.file
                .read_exact_at(&mut block[..stored as usize], position)?;
            for (start, batches) in &self.journaled {
                let (from, to) = (position.max(*start), end.min(start + batches.len() as u64));
                if from < to {
                    block[(from - position) as usize..(to - position) as usize]
                        .copy_from_slice(&batches[(from - start) as usize..(to - start) as usize]);
                }
            }
            (self.block, self.block_position) = (block.into(), position);
        }
        let start = (position - self.block_position) as usize;
        Ok(self.block.slice(start..start + length as usize))
    }
}

fn is_plausible(header: &BatchHeader) -> bool {
    header.base_offset.0 >= 0
        && (0..0x80).contains(&header.attributes)
        && (0..=i64::from(header.last_offset_delta) + 1).contains(&i64::from(header.count))
}

/// The number of records in a batch whose checksum is valid. The error says how they are malformed.
pub fn count_records(batch: &BatchView) -> Result<usize, String> {
    let (mut previous, mut is_ordered, mut count) = (None, true, 0);
    each_record(batch, |record| {
        is_ordered &=
            previous < Some(record.offset) && record.offset <= batch.header.last_offset().0;
        previous = Some(record.offset);
        count += 1;
    })?;
    is_ordered
        .then_some(count)
        .ok_or_else(|| "its records are out of order".to_owned())
}

/// Passes each record of a batch to `visit`, also for the message formats v0 and v1. The error describes a malformed batch.
pub fn each_record(batch: &BatchView, mut visit: impl FnMut(Record<'_>)) -> Result<(), String> {
    let header = &batch.header;
    if !batch.is_message() {
        for record in Batch::open(batch)?.records() {
            visit(record?);
        }
        return Ok(());
    }
    let malformed = |_| "a message is malformed".to_owned();
    // The offsets in a compressed set may be relative. The wrapper has the offset of the last message.
    let (mut last, mut budget) = (header.base_offset.0, DECOMPRESSED_BYTES_MAX);
    if header.compression() != Some(Compression::None) {
        work::each_message(batch, &mut budget, |message| last = message.offset)
            .map_err(malformed)?;
    }
    let shift = header.base_offset.0.saturating_sub(last);
    budget = DECOMPRESSED_BYTES_MAX;
    work::each_message(batch, &mut budget, |message| {
        visit(Record {
            offset: message.offset.saturating_add(shift),
            timestamp: match header.is_log_append_time() {
                true => header.max_timestamp,
                false => message.timestamp,
            },
            key: message.key,
            value: message.value,
            headers: Vec::new(),
        });
    })
    .map_err(malformed)
}
