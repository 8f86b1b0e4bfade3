//! Finds the batch boundaries in the result of a read. It reads only headers, because the log has checked the CRCs.

use trialog_wire::batch::{HEADER_LEN, PREFIX_LEN};
use trialog_wire::ids::{Offset, ProducerId};
use trialog_wire::{Parts, message_set};

/// The list ends after this many batches, which bounds the step that takes it.
const BATCHES_MAX: usize = 4_096;

/// The offsets and the size of one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSpan {
    /// Its base offset; `None` in the formats before version 2, whose header has only the last offset.
    pub first: Option<Offset>,
    /// Its last offset.
    pub last: Offset,
    /// Its size in bytes.
    pub len: u32,
    /// The producer id, if the batch is transactional.
    pub producer: Option<ProducerId>,
    /// False for a control batch, and for one that compaction has emptied.
    pub has_records: bool,
}

/// Lists the complete batches at the start of `parts`. A batch, and even its header, may span several slices.
pub fn list(parts: &Parts) -> Vec<BatchSpan> {
    let (mut slices, mut skip, mut left) = (parts.slices(), 0, parts.len());
    let (mut spans, mut head) = (Vec::new(), Vec::with_capacity(HEADER_LEN));
    while left > 0 && spans.len() < BATCHES_MAX {
        while skip >= slices[0].len() {
            skip -= slices[0].len();
            slices = &slices[1..];
        }
        let later = slices[1..].iter().flat_map(|slice| slice.iter());
        head.clear();
        head.extend(slices[0][skip..].iter().chain(later).take(HEADER_LEN));
        let Some(header) = message_set::decode(&head)
            .ok()
            .filter(|header| header.size() <= left)
        else {
            break;
        };
        spans.push(BatchSpan {
            first: (!message_set::is_message(head[PREFIX_LEN])).then_some(header.base_offset),
            last: header.last_offset(),
            len: header.size() as u32,
            producer: header.is_transactional().then_some(header.producer_id),
            has_records: header.count > 0 && !header.is_control(),
        });
        skip += header.size();
        left -= header.size();
    }
    spans
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use trialog_wire::batch::{BatchOptions, RecordToWrite, encode_batch};

    use super::*;

    #[test]
    fn slices_may_end_anywhere_and_a_partial_batch_is_left_out() {
        let batch = |count| {
            encode_batch(
                BatchOptions::default(),
                &vec![RecordToWrite::default(); count],
            )
        };
        let bytes = [batch(1), batch(3), batch(2).slice(..65)].concat();
        for size in 1..bytes.len() {
            let mut parts = Parts::new();
            bytes
                .chunks(size)
                .for_each(|chunk| parts.push(Bytes::copy_from_slice(chunk)));
            let found = Vec::from_iter(
                list(&parts)
                    .iter()
                    .map(|span| (span.last.0, span.len as usize)),
            );
            assert_eq!(found, [(0, batch(1).len()), (2, batch(3).len())]);
        }
    }
}
