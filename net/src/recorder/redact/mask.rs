//! Overwrites parts of a buffer without changing its length.

use std::ops::Range;

use bytes::Bytes;
use trialog_wire::wire::batch::{CRC_COVERS_FROM, HEADER_LEN, LOG_OVERHEAD, MAGIC, PREFIX_LEN};
use trialog_wire::wire::message_set;

/// The checksum field of a batch.
pub(super) const CRC: Range<usize> = CRC_COVERS_FROM - 4..CRC_COVERS_FROM;

/// A buffer that is copied at its first change. A `part` must be a slice of the original, as the fields of a decoded message are.
pub(super) struct Mask<'a> {
    original: &'a Bytes,
    changed: Option<Vec<u8>>,
}

impl<'a> Mask<'a> {
    pub(super) fn new(original: &'a Bytes) -> Mask<'a> {
        Mask {
            original,
            changed: None,
        }
    }

    pub(super) fn range(&self, part: &[u8]) -> Range<usize> {
        if part.is_empty() {
            return 0..0;
        }
        let start = part.as_ptr().addr() - self.original.as_ptr().addr();
        start..start + part.len()
    }

    pub(super) fn edit(&mut self, part: &[u8]) -> &mut [u8] {
        if part.is_empty() {
            return &mut [];
        }
        let range = self.range(part);
        &mut self.changed.get_or_insert_with(|| self.original.to_vec())[range]
    }

    pub(super) fn erase(&mut self, part: &[u8]) {
        self.edit(part).fill(0);
    }

    /// Erases a decoded string. One that was not UTF-8 is a copy, whose position is unknown, so
    /// the entire buffer is erased.
    pub(super) fn erase_text(&mut self, text: &str) {
        if text.is_empty() || self.original.as_ptr_range().contains(&text.as_ptr()) {
            self.erase(text.as_bytes());
        } else {
            self.erase(self.original);
        }
    }

    /// Erases a message body that failed to decode, so that it still fails: these bytes are an overlong varint in a flexible version, and
    /// a null array in an older one.
    pub(super) fn erase_malformed(&mut self, body: &[u8]) {
        self.erase(body);
        self.edit(&body[..body.len().min(16)]).fill(0xff);
    }

    /// Erases `records` except for the header of the first batch, which loses its checksum.
    pub(super) fn keep_first_header(&mut self, records: &[u8]) {
        let magic = message_set::decode(records).map(|_| records[PREFIX_LEN].cast_signed());
        let (header_len, crc) = match magic {
            Ok(MAGIC) => (HEADER_LEN, CRC),
            Ok(1) => (26, LOG_OVERHEAD..PREFIX_LEN),
            Ok(0) => (18, LOG_OVERHEAD..PREFIX_LEN),
            _ => (0, 0..0),
        };
        self.erase(&records[crc]);
        self.erase(records.get(header_len..).unwrap_or_default());
    }

    /// Keeps the header of each batch up to the first damage. The core reads their format versions.
    pub(super) fn keep_intact_headers(&mut self, records: &Bytes) {
        let batches = trialog_wire::wire::batch::stored_batches(records).map_while(Result::ok);
        let mut end = 0;
        for batch in batches.take_while(|batch| batch.crc_holds()) {
            self.keep_first_header(&batch.bytes);
            end += batch.bytes.len();
        }
        self.erase(&records[end..]);
    }

    pub(super) fn finish(self) -> Bytes {
        self.changed
            .map_or_else(|| self.original.clone(), Bytes::from)
    }
}

pub(super) fn zeros(len: usize) -> Bytes {
    vec![0; len].into()
}
