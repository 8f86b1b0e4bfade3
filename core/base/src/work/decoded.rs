//! Decodes the records of a batch, for commands and checks outside a node. Keys, values and headers borrow from the batch.

use std::io::Read;

use bytes::Bytes;
use trialog_wire::batch::{self, BatchHeader, BatchView, Compression};

use super::codec;

/// The limit for the decompressed size of one batch.
const BATCH_BYTES_MAX: u64 = 512 << 20;

/// One record. `None` is a null key or value.
pub struct Record<'a> {
    /// Its offset in the partition.
    pub offset: i64,
    /// Milliseconds since the epoch, or -1.
    pub timestamp: i64,
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// Its value.
    pub value: Option<&'a [u8]>,
    /// The name and value of each header.
    pub headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
}

/// A batch that has been verified and decompressed.
pub struct Batch {
    header: BatchHeader,
    body: Bytes,
}

impl Batch {
    /// Verifies the checksum and decompresses the records. The error describes the corruption.
    pub fn open(view: &BatchView) -> Result<Batch, String> {
        if !view.crc_holds() {
            return Err("its checksum is wrong".into());
        }
        let body = match view
            .header
            .compression()
            .ok_or("its compression type is unknown")?
        {
            Compression::None => view.records(),
            compression => {
                let (mut body, mut budget) = (Vec::new(), BATCH_BYTES_MAX);
                codec::decoder_within(compression, &view.records(), &mut budget)
                    .and_then(|mut decoder| decoder.read_to_end(&mut body))
                    .map_err(|error| format!("decompression failed: {error}"))?;
                body.into()
            }
        };
        Ok(Batch {
            header: view.header,
            body,
        })
    }

    /// The records in offset order. Stop at the first error.
    pub fn records(&self) -> impl Iterator<Item = Result<Record<'_>, String>> {
        let mut input = Input(&self.body);
        (0..self.header.count).map(move |_| {
            input
                .record(&self.header)
                .ok_or_else(|| "a record is malformed".to_owned())
        })
    }
}

/// The bytes that remain to be decoded. Methods return `None` for malformed input.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn record(&mut self, batch: &BatchHeader) -> Option<Record<'a>> {
        // The first byte holds the record's attributes, which are unused.
        let mut fields = Input(self.nullable_bytes()??.get(1..)?);
        let create_time = batch.base_timestamp.wrapping_add(fields.varint()?);
        Some(Record {
            timestamp: if batch.is_log_append_time() {
                batch.max_timestamp
            } else {
                create_time
            },
            offset: batch.base_offset.0.checked_add(fields.varint()?)?,
            key: fields.nullable_bytes()?,
            value: fields.nullable_bytes()?,
            headers: (0..fields.varint()?)
                .map(|_| Some((fields.nullable_bytes()??, fields.nullable_bytes()?)))
                .collect::<Option<_>>()?,
        })
    }

    fn varint(&mut self) -> Option<i64> {
        let (value, length) = batch::varlong(self.0)?;
        self.0 = &self.0[length..];
        Some(value)
    }

    fn nullable_bytes(&mut self) -> Option<Option<&'a [u8]>> {
        match usize::try_from(self.varint()?) {
            Ok(length) => self.0.split_off(..length).map(Some),
            Err(_) => Some(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::batch::{BatchOptions, RecordToWrite};

    use super::*;

    #[test]
    fn a_truncated_record_is_an_error() {
        let record = RecordToWrite {
            timestamp: 5,
            key: None,
            value: Some("v".into()),
            headers: vec![("h".into(), None)],
        };
        let encoded = batch::encode_batch(BatchOptions::default(), &[record]);
        let mut batch = Batch::open(&batch::batches(&encoded).next().unwrap().unwrap()).unwrap();
        let decoded = batch.records().next().unwrap().unwrap();
        assert_eq!(
            (decoded.timestamp, decoded.key, decoded.value),
            (5, None, Some(&b"v"[..]))
        );
        assert_eq!(decoded.headers, [(&b"h"[..], None)]);
        for length in (0..batch.body.len()).rev() {
            batch.body.truncate(length);
            assert!(batch.records().next().unwrap().is_err());
        }
    }
}
