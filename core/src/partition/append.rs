//! The one way into a partition: clients' batches, a coordinator's records and the markers of transactions are appended by the same rules.

use super::{Acks, Partitions};
use crate::ids::LogId;
use crate::io::Cx;
use crate::log::{Append, AppendError, Appended, LogStore, Origin};
use crate::mutant::Mutant;
use crate::wire::ErrorCode;
use crate::work::ValidBatch;

/// Why nothing was appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal<E> {
    /// This node does not have the partition, does not lead it, or cannot use its log.
    Unusable(ErrorCode),
    /// Fewer replicas are in sync than `min.insync.replicas` asks for.
    TooFewReplicas,
    /// The batch had a fault of its own.
    Batch(E),
    /// The log does not take it.
    Log(AppendError),
}

/// Appends `batch`, or tells what was found wrong with it once the partition could have taken it. Whoever wants to know when it is
/// acknowledged asks [`Partition::await_acks`](super::Partition::await_acks).
///
/// # Errors
/// As [`Refusal`] says; nothing has changed then.
pub fn append<E>(
    cx: &mut Cx,
    store: &mut LogStore,
    partitions: &Partitions,
    log: LogId,
    acks: Acks,
    origin: Origin,
    batch: Result<ValidBatch, E>,
) -> Result<Appended, Refusal<E>> {
    let partition = partitions.of(log);
    let partition = partition.ok_or(Refusal::Unusable(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
    partition.usable(None).map_err(Refusal::Unusable)?;
    if acks == Acks::All
        && !partition.has_enough_replicas()
        && !cx.mutants.has(Mutant::AppendBelowMinIsr)
    {
        if let Ok(batch) = &batch {
            store.note_rejected(log, &batch.header);
        }
        return Err(Refusal::TooFewReplicas);
    }
    let append = Append {
        batch: batch.map_err(Refusal::Batch)?,
        epoch: partition.assignment().leader_epoch,
        origin,
    };
    let is_awaited = acks == Acks::All || partition.has_consumers();
    store
        .append_with(cx, log, append, is_awaited)
        .map_err(Refusal::Log)
}
