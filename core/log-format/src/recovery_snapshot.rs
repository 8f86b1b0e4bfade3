//! `trialog-recovery`: the state that recovery would derive from a synced prefix of the active segment.

use bytes::{Buf, BufMut, Bytes};
use trialog_wire::batch::{BatchHeader, crc32c};
use trialog_wire::ids::{LeaderEpoch, Offset};

use super::index::{EntryCounts, MaxTimestamp, SegmentIndex};

pub const FILE: &str = "trialog-recovery";
const VERSION: u16 = 2;
/// The length of the fields that both versions have before the first section.
const FIXED_LEN: usize = 8 + (4 + 4 + 8 + 4 + 8) + 8 + (8 + 4);

#[derive(Clone, Debug)]
pub struct RecoverySnapshot {
    /// The base offset of the segment.
    pub segment: Offset,
    pub last_batch: BatchIdentity,
    pub first_timestamp: i64,
    pub max: MaxTimestamp,
    pub index: SegmentIndex,
    /// In the format of a `.snapshot` file.
    pub producers: Bytes,
    /// In the format of a `.txnindex` file.
    pub aborted: Bytes,
}

/// Identifies a batch in a segment. It omits the CRC, which recordings must not reveal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchIdentity {
    pub position: u32,
    pub len: u32,
    pub end: Offset,
    pub epoch: LeaderEpoch,
    max_timestamp: i64,
}

impl BatchIdentity {
    pub fn new(header: &BatchHeader, position: u32) -> BatchIdentity {
        BatchIdentity {
            position,
            len: u32::try_from(header.size()).unwrap_or(u32::MAX),
            end: header.next_offset(),
            epoch: header.leader_epoch,
            max_timestamp: header.max_timestamp,
        }
    }

    pub fn end_position(&self) -> u32 {
        self.position.saturating_add(self.len)
    }
}

impl RecoverySnapshot {
    /// Format: the version, the omitted index entries, the fixed fields, four length-prefixed sections, and a CRC of it all. The end of
    /// a longer, overwritten snapshot may follow. Version 1 has complete indexes, and lacks the two counts.
    pub fn encode(&self) -> Bytes {
        let mut file = Vec::new();
        file.put_u16(VERSION);
        file.put_u32(self.index.omitted().offsets);
        file.put_u32(self.index.omitted().times);
        file.put_i64(self.segment.0);
        file.put_u32(self.last_batch.position);
        file.put_u32(self.last_batch.len);
        file.put_i64(self.last_batch.end.0);
        file.put_i32(self.last_batch.epoch.0);
        file.put_i64(self.last_batch.max_timestamp);
        file.put_i64(self.first_timestamp);
        file.put_i64(self.max.timestamp);
        file.put_u32(self.max.offset);
        for section in [
            &self.index.encode_offsets()[..],
            &self.index.encode_times(),
            &self.producers,
            &self.aborted,
        ] {
            file.put_u64(section.len() as u64);
            file.put_slice(section);
        }
        file.put_u32(crc32c(&file));
        file.into()
    }

    /// Returns `None` if the file is torn, corrupt or of another version.
    pub fn decode(mut file: Bytes) -> Option<RecoverySnapshot> {
        let content = file.clone();
        let omitted = match file.try_get_u16().ok()? {
            1 => EntryCounts::default(),
            VERSION => EntryCounts {
                offsets: file.try_get_u32().ok()?,
                times: file.try_get_u32().ok()?,
            },
            _ => return None,
        };
        if file.len() < FIXED_LEN {
            return None;
        }
        let segment = Offset(file.get_i64());
        let last_batch = BatchIdentity {
            position: file.get_u32(),
            len: file.get_u32(),
            end: Offset(file.get_i64()),
            epoch: LeaderEpoch(file.get_i32()),
            max_timestamp: file.get_i64(),
        };
        let first_timestamp = file.get_i64();
        let max = MaxTimestamp {
            timestamp: file.get_i64(),
            offset: file.get_u32(),
        };
        let mut section = || {
            let len = usize::try_from(file.try_get_u64().ok()?).ok()?;
            (len <= file.len()).then(|| file.split_to(len))
        };
        let (offsets, times, producers, aborted) = (section()?, section()?, section()?, section()?);
        if crc32c(&content[..content.len() - file.len()]) != file.try_get_u32().ok()? {
            return None;
        }
        let size = last_batch.end_position();
        let extent = last_batch
            .end
            .0
            .checked_sub(segment.0)
            .filter(|extent| *extent > 0)?;
        let mut index = SegmentIndex::decode(offsets, times, size, extent)?.after(omitted);
        index.resume_at(size);
        Some(RecoverySnapshot {
            segment,
            last_batch,
            first_timestamp,
            max,
            index,
            producers,
            aborted,
        })
    }
}
