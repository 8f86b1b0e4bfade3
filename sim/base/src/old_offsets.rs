//! The offsets of a log that has been in use for years.
//!
//! An index holds offsets relative to its segment, in 31 bits, and a careless cast keeps 31 or 32.
//! A log that starts a few records before such a limit crosses it within a run.

use std::ops::Range;

use bytes::Bytes;
use trialog_wire::ids::{LeaderEpoch, Offset, ProducerId};
use trialog_wire::wire::batch::{BatchHeader, NO_SEQUENCE, NO_TIMESTAMP, header_and_body};

use crate::choice::Draws;

/// The first offset of a log: at most `lead_max` below a limit.
pub fn draw_first_offset(draws: &mut Draws, lead_max: u64) -> i64 {
    let limit: i64 = draws.pick(&[1 << 31, 1 << 31, 1 << 32, 1 << 32, 1 << 33]);
    limit - draws.between(1, lead_max).cast_signed()
}

/// The batches with which an import passes over `offsets`. They have no records.
#[must_use]
pub fn empty_batches(offsets: Range<i64>) -> Bytes {
    let batches = offsets.clone().step_by(i32::MAX as usize).map(|base| {
        let len = i32::try_from(offsets.end - base).unwrap_or(i32::MAX);
        let mut header = BatchHeader {
            base_offset: Offset(base),
            length: 0,
            leader_epoch: LeaderEpoch::NONE,
            crc: 0,
            attributes: 0,
            last_offset_delta: len - 1,
            base_timestamp: NO_TIMESTAMP,
            max_timestamp: NO_TIMESTAMP,
            producer_id: ProducerId::NONE,
            producer_epoch: -1,
            base_sequence: NO_SEQUENCE,
            count: 0,
        };
        header_and_body(&mut header, &[])
    });
    Bytes::from(Vec::from_iter(batches).concat())
}

#[cfg(test)]
mod tests {
    use trialog_wire::wire::batch::batches;

    use super::*;

    #[test]
    fn empty_batches_cover_their_offsets_without_a_gap() {
        let (mut next, end) = (5, 1 << 33);
        for batch in batches(&empty_batches(next..end)) {
            let batch = batch.expect("a complete batch");
            assert!(batch.crc_holds());
            assert_eq!(batch.header.base_offset.0, next);
            next = batch.header.next_offset().0;
        }
        assert_eq!(next, end);
        assert!(empty_batches(end..end).is_empty());
    }
}
