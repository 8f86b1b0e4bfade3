//! Reads one segment file from start to end, in blocks of verified batches. It bypasses the caches, and has one operation in flight at a time.

use bytes::Bytes;
use trialog_base::io::{Cx, DiskDone, DiskOp, Name, Token};
use trialog_base::work::{Job, ScanRest, Scanned, ScannedBatch};
use trialog_wire::ids::{FileId, Offset};

use super::contents::Contents;
use crate::config::BATCH_MAX;
use crate::disk::{DiskResult, Io, LogOp};

#[derive(Clone, Debug)]
pub struct SegmentReader {
    name: Name,
    waiter: LogOp,
    file: FileId,
    /// Known once the file is open.
    len: Option<u64>,
    /// The position of the next batch.
    position: u64,
    /// The size of that batch, if the last block ended inside it.
    needed: u64,
    block: Bytes,
    /// The end offset of the batches so far.
    pub end: Offset,
}

/// Consecutive batches with valid CRCs and ascending offsets. There may be none.
#[derive(Clone, Debug, Default)]
pub struct Block {
    pub data: Bytes,
    pub batches: Vec<ScannedBatch>,
}

impl SegmentReader {
    /// Opens the file of the segment with this base offset. The results of all operations and jobs go to `waiter`.
    pub fn open(
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        (name, base): (Name, Offset),
        waiter: LogOp,
    ) -> SegmentReader {
        let file = match waiter {
            LogOp::Cleaning => io.ops.new_file().in_background(),
            _ => io.ops.new_file(),
        };
        let open = data.folder().open(name.clone(), file);
        io.ops.issue_for_log(cx, data.id(), waiter, open);
        SegmentReader {
            name,
            waiter,
            file,
            len: None,
            position: 0,
            needed: 0,
            block: Bytes::new(),
            end: base,
        }
    }

    pub fn is_at_end(&self) -> bool {
        self.len == Some(self.position)
    }

    /// Reads `block_bytes`, or one batch if that is larger. Returns the length of the read.
    pub fn read(&self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents, block_bytes: u32) -> usize {
        let len = (self.len.unwrap_or(0) - self.position).min(self.needed.max(block_bytes.into()));
        let read = DiskOp::Read {
            file: self.file,
            at: self.position,
            len: len as u32,
            is_direct: false,
        };
        io.ops.issue_for_log(cx, data.id(), self.waiter, read);
        len as usize
    }

    /// Records that the file is open, if it is. Call this instead of [`on_disk`](SegmentReader::on_disk) before an early `close`.
    pub fn note_opened(&mut self, result: &DiskResult) {
        if let Ok(DiskDone::Opened { len }) = result {
            self.len = Some(*len);
        }
    }

    /// Returns the job that verifies a block, or `None` if the file was opened. An error describes the file and its defect.
    pub fn on_disk(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        result: DiskResult,
    ) -> Result<Option<Token>, String> {
        self.note_opened(&result);
        match result {
            Ok(DiskDone::Read(block)) if (block.len() as u64) < self.needed.max(1) => {
                Err(self.defect("the file is shorter than it was"))
            }
            Ok(DiskDone::Read(block)) => {
                self.block = block.clone();
                let job = Job::Scan { block };
                Ok(Some(io.ops.start_job(cx, data.id(), self.waiter, job)))
            }
            Ok(_) => Ok(None),
            Err(error) => Err(format!("{} cannot be read: {error}", self.name)),
        }
    }

    /// An error describes the file and its defect.
    pub fn on_scanned(&mut self, scanned: Scanned) -> Result<Block, String> {
        let start = self.position;
        for batch in &scanned.batches {
            if !batch.crc_holds {
                return Err(self.defect("CRC mismatch"));
            }
            if batch.header.base_offset < self.end {
                return Err(self.defect("the batch does not have the expected offset"));
            }
            self.end = batch.header.next_offset();
            self.position += batch.header.size() as u64;
        }
        let remaining = self.len.unwrap_or(0).saturating_sub(self.position);
        self.needed = match scanned.rest {
            ScanRest::Nothing => 0,
            ScanRest::Short { need, .. } if need <= remaining.min(BATCH_MAX.into()) => need,
            ScanRest::Short { .. } => return Err(self.defect("invalid batch length")),
            ScanRest::Damage { .. } => return Err(self.defect("expected the start of a batch")),
        };
        Ok(Block {
            data: std::mem::take(&mut self.block).slice(..(self.position - start) as usize),
            batches: scanned.batches,
        })
    }

    /// Describes a defect at the current position.
    pub fn defect(&self, reason: &str) -> String {
        format!(
            "{} is damaged at or before byte {}, offset {}: {reason}",
            self.name, self.position, self.end
        )
    }

    /// No disk operation may be in flight.
    pub fn close(&self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.len.is_some() {
            io.ops.close(cx, self.file);
        }
    }
}
