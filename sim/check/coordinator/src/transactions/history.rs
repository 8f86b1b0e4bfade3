//! The committed batches of one partition, before any compaction or deletion, and the rules of their order.

use std::collections::BTreeMap;

use trialog_sim_base::Invariant;
use trialog_wire::wire::Str;

use super::replay::{Batch, Marker, Producer, Replay};

/// A topic name and a partition index.
pub(super) type PartitionName = (Str, i32);

pub(super) type Histories = BTreeMap<PartitionName, History>;

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    pub replay: Replay,
    /// Compaction may remove a producer's last marker, and a new replica then lacks its coordinator epoch (`Cleaner.cleanInto`).
    pub is_compacted: bool,
    /// By producer id.
    latest: BTreeMap<i64, Latest>,
    /// Each with the time of its commit.
    markers: Vec<(u64, Producer, Marker)>,
}

/// The latest epochs of a producer, each with the offset of the last batch that had one.
#[derive(Clone, Copy, Debug)]
struct Latest {
    epoch: (i16, i64),
    coordinator_epoch: (i32, i64),
}

/// A rule that a leader has broken, provided that it knew an earlier batch of the producer.
pub(super) struct Broken {
    pub invariant: Invariant,
    pub what: String,
    /// The offset of that earlier batch.
    pub known_offset: i64,
}

impl History {
    /// Appends a batch that was committed at `now`.
    pub fn push(&mut self, batch: &Batch, now: u64) -> Option<Broken> {
        let broken = self.admit(batch);
        self.markers
            .extend(batch.marker.map(|marker| (now, batch.producer(), marker)));
        self.replay.push(batch.clone());
        broken
    }

    fn admit(&mut self, batch: &Batch) -> Option<Broken> {
        let (id, epoch) = Some(batch.producer()).filter(|(id, _)| *id >= 0)?;
        let latest = self.latest.entry(id).or_insert(Latest {
            epoch: (epoch, batch.offset()),
            coordinator_epoch: (i32::MIN, batch.offset()),
        });
        let ((epoch_before, last_batch), (coordinator_before, last_marker)) =
            (latest.epoch, latest.coordinator_epoch);
        latest.epoch = (epoch, batch.offset());
        if let Some(marker) = batch.marker {
            latest.coordinator_epoch = (marker.coordinator_epoch, batch.offset());
        }
        let (coordinator, _) = latest.coordinator_epoch;
        let broken = |invariant, what, known_offset| Broken {
            invariant,
            what,
            known_offset,
        };
        if epoch < epoch_before {
            let what = format!(
                "has epoch {epoch} of producer {id}, after a batch of epoch {epoch_before}"
            );
            return Some(broken(Invariant::Fencing, what, last_batch));
        }
        if coordinator < coordinator_before && !self.is_compacted {
            let what = format!(
                "is a marker of coordinator epoch {coordinator} for producer {id}, after one of epoch {coordinator_before}"
            );
            return Some(broken(Invariant::Fencing, what, last_marker));
        }
        let open = self
            .replay
            .open_spans()
            .find(|span| span.producer_id == id)?;
        (!batch.header.is_transactional()).then(|| {
            let what = format!("is not transactional, but producer {id} has had an open transaction since offset {}", open.first);
            broken(Invariant::TransactionModel, what, last_batch)
        })
    }

    /// The markers of `producer` that were committed at or after `since`.
    pub fn markers_since(&self, since: u64, producer: Producer) -> impl Iterator<Item = Marker> {
        let recent = self
            .markers
            .iter()
            .rev()
            .take_while(move |(at, ..)| *at >= since);
        recent
            .filter(move |(_, of, _)| *of == producer)
            .map(|(.., marker)| *marker)
    }
}
