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
    /// The latest producer epoch and coordinator epoch of each producer id.
    epochs: BTreeMap<i64, (i16, i32)>,
    /// Each with the time of its commit.
    markers: Vec<(u64, Producer, Marker)>,
}

impl History {
    /// Appends a batch that was committed at `now`. Returns the rule that its leader broke, provided that it has forgotten no producer.
    pub fn push(&mut self, batch: &Batch, now: u64) -> Option<(Invariant, String)> {
        let broken = self.admit(batch);
        self.markers
            .extend(batch.marker.map(|marker| (now, batch.producer(), marker)));
        self.replay.push(batch.clone());
        broken
    }

    fn admit(&mut self, batch: &Batch) -> Option<(Invariant, String)> {
        let (id, epoch) = Some(batch.producer()).filter(|(id, _)| *id >= 0)?;
        let latest = self.epochs.entry(id).or_insert((epoch, i32::MIN));
        let coordinator = batch
            .marker
            .map_or(latest.1, |marker| marker.coordinator_epoch);
        let (epoch_before, coordinator_before) = std::mem::replace(latest, (epoch, coordinator));
        if epoch < epoch_before {
            let what = format!(
                "has epoch {epoch} of producer {id}, after a batch of epoch {epoch_before}"
            );
            return Some((Invariant::Fencing, what));
        }
        if coordinator < coordinator_before && !self.is_compacted {
            let what = format!(
                "is a marker of coordinator epoch {coordinator} for producer {id}, after one of epoch {coordinator_before}"
            );
            return Some((Invariant::Fencing, what));
        }
        let open = self
            .replay
            .open_spans()
            .find(|span| span.producer_id == id)?;
        (!batch.header.is_transactional()).then(|| {
            let what = format!("is not transactional, but producer {id} has had an open transaction since offset {}", open.first);
            (Invariant::TransactionModel, what)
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
