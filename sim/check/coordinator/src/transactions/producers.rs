//! Compares the producers that one replica knows with the batches on its disk.
//!
//! A producer may expire only if it has no open transaction, and its last batch is older than
//! `producer.id.expiration.ms` by some broker's clock (Kafka's `ProducerStateManager.isProducerExpired`).
//! Any other must be known with the epoch and sequence of that batch, whatever snapshots, recoveries,
//! truncations and cleaning passes the replica has been through.

use std::collections::BTreeMap;

use trialog_wire::ids::ProducerId;

use super::replay::Batch;
use super::replica::{Difference, OpenReplica, ReplicaLog};

/// `wall_ms_max` is the latest time that a broker's clock has shown.
pub(super) fn wrong_producer(
    log: &ReplicaLog,
    open: &OpenReplica<'_>,
    wall_ms_max: i64,
) -> Option<Difference> {
    // The state also covers the batches that are not on the disk yet.
    if open.view.end != open.view.written {
        return None;
    }
    let batches = log.replay.batches_from(open.view.start.0);
    let batches = batches.filter(|batch| {
        batch.producer().0 >= 0 && (!batch.header.is_control() || batch.marker.is_some())
    });
    let mut last_batches = BTreeMap::new();
    last_batches.extend(batches.map(|batch| (batch.producer().0, batch)));
    let expired_ms = wall_ms_max - open.node.config().producer_id_expiration_ms();
    let mut needed = last_batches
        .into_values()
        .filter(|last| last.is_transactional_data() || last.header.max_timestamp > expired_ms);
    let wrong = needed.find_map(|last| difference(open, last, wall_ms_max));
    wrong.map(Difference::Wrong)
}

fn difference(open: &OpenReplica<'_>, last: &Batch, wall_ms_max: i64) -> Option<String> {
    let ((id, epoch), offset) = (last.producer(), last.offset());
    let Some(state) = open.node.store().producer(open.replica.log, ProducerId(id)) else {
        let why = if last.is_transactional_data() {
            "belongs to an open transaction".to_owned()
        } else {
            format!(
                "is at most {} ms old",
                wall_ms_max - last.header.max_timestamp
            )
        };
        return Some(format!(
            "has forgotten producer {id}, although its batch at offset {offset} {why}"
        ));
    };
    // A marker has no sequence, and neither have the offsets that a coordinator writes.
    let first_sequence = last.header.base_sequence;
    let sequence = first_sequence.wrapping_add(last.header.last_offset_delta) & i32::MAX;
    let is_wrong = first_sequence >= 0 && (state.epoch, state.last_sequence) != (epoch, sequence);
    is_wrong.then(|| {
        format!(
            "has epoch {} and last sequence {} for producer {id}, but its last batch, at offset {offset}, has epoch {epoch} and last sequence {sequence}",
            state.epoch, state.last_sequence
        )
    })
}
