//! Decodes the keys, values and transaction markers of an internal topic. A coordinator loads its state from them.

use std::io::Read;

use bytes::Bytes;
use trialog_wire::batch::{BatchView, Compression, stored_batches};

use super::codec::decoder_within;
use super::messages;
use super::records::parse_record;
use super::scan::end_marker;
use super::{RecordsFault, RecordsFaultKind, UnpackedBatch, UnpackedRecord};

/// The limit on a batch's decompressed size. It is far more than any coordinator writes.
const BATCH_BYTES_MAX: u64 = 512 << 20;

/// Decodes `block`, which holds complete batches. Decompressed bytes are subtracted from `budget`.
pub fn unpack(block: &Bytes, budget: &mut u64) -> Result<Vec<UnpackedBatch>, RecordsFault> {
    stored_batches(block)
        .map(|batch| unpack_batch(&batch.map_err(|_| fault("invalid batch"))?, budget))
        .collect()
}

fn fault(message: impl Into<String>) -> RecordsFault {
    RecordsFault {
        kind: RecordsFaultKind::Corrupt,
        message: message.into(),
        records: Vec::new(),
    }
}

fn unpack_batch(batch: &BatchView, budget: &mut u64) -> Result<UnpackedBatch, RecordsFault> {
    let header = &batch.header;
    let mut unpacked = UnpackedBatch {
        last: header.last_offset(),
        producer: header.is_transactional().then_some(header.producer_id),
        marker: end_marker(header, &batch.bytes),
        records: Vec::new(),
    };
    // Copy the fields, so that a retained record does not keep its entire block in memory.
    for_each_record(batch, budget, |key, value| {
        let (key, value) = (
            key.map(Bytes::copy_from_slice),
            value.map(Bytes::copy_from_slice),
        );
        unpacked.records.push(UnpackedRecord { key, value });
    })?;
    Ok(unpacked)
}

/// Passes the key and value of each record to `take`. A control batch has none.
fn for_each_record(
    batch: &BatchView,
    budget: &mut u64,
    mut take: impl FnMut(Option<&[u8]>, Option<&[u8]>),
) -> Result<(), RecordsFault> {
    let header = &batch.header;
    if header.is_control() {
        return Ok(());
    }
    if batch.is_message() {
        let taken = messages::each(batch, budget, |message| take(message.key, message.value));
        return taken.map_err(|error| fault(format!("the messages cannot be read: {error:?}")));
    }
    let codec = header.compression();
    let codec = codec.ok_or_else(|| fault("the compression type is unknown"))?;
    let payload = batch.records();
    let mut left = match codec {
        Compression::None => payload,
        codec => {
            let unreadable = |error| fault(format!("the records cannot be decompressed: {error}"));
            let mut within = BATCH_BYTES_MAX.min(*budget);
            let before = within;
            let mut plain = Vec::new();
            let read = decoder_within(codec, &payload, &mut within)
                .and_then(|mut decoder| decoder.read_to_end(&mut plain));
            *budget -= before - within;
            read.map_err(unreadable)?;
            Bytes::from(plain)
        }
    };
    while !left.is_empty() {
        let (record, size) = parse_record(&left).ok_or_else(|| fault("a record is truncated"))?;
        take(record.key.as_deref(), record.value.as_deref());
        left = left.slice(size..);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use trialog_wire::batch::{
        BatchOptions, RecordToWrite, batches, encode_batch, header_and_body,
    };

    use super::*;
    use crate::work::codec::compress;

    #[test]
    fn records_come_out_as_they_went_in_compressed_or_not() {
        let record = |key: &'static str, value: Option<&'static str>| RecordToWrite {
            key: Some(Bytes::from_static(key.as_bytes())),
            value: value.map(|value| Bytes::from_static(value.as_bytes())),
            headers: vec![("h".to_owned(), None)],
            ..RecordToWrite::default()
        };
        let plain = encode_batch(
            BatchOptions::default(),
            &[record("a", Some("1")), record("b", None)],
        );
        let mut view = batches(&plain).next().expect("one").expect("whole");
        let packed = compress(Compression::Zstd, 3, &mut &view.records()[..], usize::MAX);
        let packed = packed.expect("it compresses");
        view.header.attributes |= Compression::Zstd.id();
        let packed = header_and_body(&mut view.header, &packed);
        for batch in [plain, packed] {
            let unpacked = unpack(&batch, &mut 1_000_000).expect("sound");
            let records: Vec<_> = unpacked[0]
                .records
                .iter()
                .map(|record| (record.key.as_deref(), record.value.as_deref()))
                .collect();
            assert_eq!(
                records,
                [(Some(&b"a"[..]), Some(&b"1"[..])), (Some(&b"b"[..]), None)]
            );
        }
    }

    #[test]
    fn a_truncated_record_is_a_fault() {
        let record = RecordToWrite::default();
        let mut batch = encode_batch(BatchOptions::default(), &[record]).to_vec();
        let last = batch.len() - 1;
        batch[61] = 100;
        batch[last] = 0;
        assert!(unpack(&batch.into(), &mut 1_000_000).is_err());
    }
}
