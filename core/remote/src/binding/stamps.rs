//! The records that bind a cluster to its object store.
//!
//! A stamp is stored as the deletion of a partition that does not exist, which Apache Kafka and
//! release 0.4.0 skip. It counts only if its sequence exceeds all earlier ones. So of two brokers
//! that bind different stores at once, exactly one succeeds.

use std::collections::VecDeque;

use bytes::{Buf, BufMut};
use trialog_base::rng::Purpose;
use trialog_extension::message::{stamp_nonce, stamp_topic};
use trialog_wire::batch::crc32c;
use trialog_wire::ids::{PartitionIndex, Uuid};
use trialog_wire::remote_partition_delete_metadata_record::RemotePartitionDeleteMetadataRecord;

use super::lineage::{Signature, Standing};
use crate::context::Context;

/// The partition of the metadata topic that has the stamps.
pub const STAMP_SHARD: usize = 0;

const VERSION: u8 = 1;
const ENCODED_BYTES: usize = 37;
/// With more than half as many brokers, a store outage can make them sign stamps continuously.
const RECENT_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    pub store: Uuid,
    pub sequence: i32,
    pub broker: i32,
    /// Differs between a cluster and its restored copy. It also holds the [`Signature`].
    nonce: u64,
}

impl Stamp {
    pub(super) fn new(ctx: &Context, store: Uuid, sequence: i32, standing: Standing) -> Stamp {
        let random = ctx.cx.rng.below(u64::MAX, Purpose::StoreId, 1, 0);
        Stamp {
            store,
            sequence,
            broker: ctx.logs.config.node_id(),
            nonce: Signature::new(ctx, standing).nonce(random),
        }
    }

    #[cfg(test)]
    pub(super) fn for_test(broker: i32, sequence: i32, nonce: u64) -> Stamp {
        Stamp {
            store: Uuid::ZERO,
            sequence,
            broker,
            nonce,
        }
    }

    /// `None` if release 0.6.0 or an earlier one has written the stamp.
    pub(super) fn signature(self) -> Option<Signature> {
        Signature::of_nonce(self.nonce)
    }

    pub fn of(record: &RemotePartitionDeleteMetadataRecord) -> Option<Stamp> {
        let partition = &record.topic_id_partition;
        Some(Stamp {
            store: partition.id,
            sequence: partition.partition,
            broker: record.broker_id,
            nonce: stamp_nonce(&partition.name)?,
        })
    }

    /// Differs between any two stamps, except by chance.
    pub(super) fn fingerprint(self) -> u64 {
        self.nonce.wrapping_add_signed(self.sequence.into())
    }

    /// Writes the stamp to the metadata topic. It counts only when it is read back.
    pub(super) fn commit(self, ctx: &mut Context) {
        let topic = stamp_topic(self.nonce);
        let author = ctx.author(&topic, (self.store, PartitionIndex(self.sequence)));
        ctx.write(STAMP_SHARD, &[author.partition_deleted()]);
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        bytes.put_slice(&self.store.0);
        bytes.put_i32(self.sequence);
        bytes.put_i32(self.broker);
        bytes.put_u64(self.nonce);
        bytes.put_u32(crc32c(&bytes));
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Stamp> {
        let (mut body, crc) = bytes.split_last_chunk()?;
        let is_intact = bytes.len() == ENCODED_BYTES && crc32c(body) == u32::from_be_bytes(*crc);
        (is_intact && body.get_u8() == VERSION).then(|| Stamp {
            store: Uuid(body.get_u128().to_be_bytes()),
            sequence: body.get_i32(),
            broker: body.get_i32(),
            nonce: body.get_u64(),
        })
    }
}

/// The replay of the committed stamps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stamps {
    /// The last stamp of each earlier store.
    former: Vec<Stamp>,
    /// The last stamps of the current store, by sequence.
    recent: VecDeque<Stamp>,
}

impl Stamps {
    pub fn apply(&mut self, stamp: Stamp) {
        if stamp.sequence <= self.sequence() {
            return;
        }
        if self.store() != Some(stamp.store) {
            self.former.extend(self.latest());
            self.recent.clear();
        } else if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(stamp);
    }

    /// The id of the cluster's store.
    pub fn store(&self) -> Option<Uuid> {
        self.latest().map(|stamp| stamp.store)
    }

    pub(super) fn latest(&self) -> Option<Stamp> {
        self.recent.back().copied()
    }

    /// The last stamps of the current store.
    pub(super) fn newest_first(&self) -> impl Iterator<Item = Stamp> {
        self.recent.iter().rev().copied()
    }

    pub(super) fn sequence(&self) -> i32 {
        self.latest().map_or(0, |stamp| stamp.sequence)
    }

    pub(super) fn has_ever_bound(&self, store: Uuid) -> bool {
        self.store() == Some(store) || self.former.iter().any(|stamp| stamp.store == store)
    }

    /// Whether `stamp` is among the last stamps of the current store.
    pub(super) fn contain(&self, stamp: Stamp) -> bool {
        self.recent.contains(&stamp)
    }

    /// Whether this replay lacks `stamp`, although it is not too old to be remembered.
    pub(super) fn lack(&self, stamp: Stamp) -> bool {
        let oldest = self.recent.front().map_or(0, |oldest| oldest.sequence);
        stamp.sequence >= oldest && !self.contain(stamp)
    }

    pub fn encode(&self, file: &mut Vec<u8>) {
        file.put_u32((self.former.len() + self.recent.len()) as u32);
        for stamp in self.former.iter().chain(&self.recent) {
            file.extend(stamp.encode());
        }
    }

    pub fn decode(file: &mut &[u8]) -> Option<Stamps> {
        let mut stamps = Stamps::default();
        for _ in 0..file.try_get_u32().ok()? {
            stamps.apply(Stamp::decode(file.split_off(..ENCODED_BYTES)?)?);
        }
        Some(stamps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(store: u8, sequence: i32, nonce: u64) -> Stamp {
        Stamp {
            store: Uuid([store; 16]),
            sequence,
            broker: 1,
            nonce,
        }
    }

    fn replay(records: impl IntoIterator<Item = Stamp>) -> Stamps {
        let mut stamps = Stamps::default();
        records.into_iter().for_each(|stamp| stamps.apply(stamp));
        stamps
    }

    #[test]
    fn the_first_of_two_concurrent_bindings_counts() {
        let stamps = replay([stamp(1, 1, 0), stamp(2, 1, 0)]);
        assert_eq!(stamps.store(), Some(Uuid([1; 16])));
        assert!(!stamps.has_ever_bound(Uuid([2; 16])));
    }

    #[test]
    fn a_late_write_is_not_taken_for_another_cluster() {
        let stamps = replay((1..=1000).map(|sequence| stamp(1, sequence, 0)));
        assert!(!stamps.lack(stamp(1, 1, 0)) && !stamps.lack(stamp(1, 999, 0)));
        assert!(stamps.lack(stamp(1, 999, 7)) && stamps.lack(stamp(1, 1001, 0)));
    }

    #[test]
    fn a_snapshot_keeps_the_former_stores() {
        let stamps = replay([stamp(1, 1, 0), stamp(1, 2, 0), stamp(2, 9, 0)]);
        assert!(stamps.has_ever_bound(Uuid([1; 16])) && !stamps.lack(stamp(1, 5, 7)));
        let mut file = Vec::new();
        stamps.encode(&mut file);
        assert_eq!(Stamps::decode(&mut &file[..]), Some(stamps));
        file[10] ^= 1;
        assert_eq!(Stamps::decode(&mut &file[..]), None);
    }
}
