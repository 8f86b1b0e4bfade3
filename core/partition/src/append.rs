//! The leader's only append path. Client batches, coordinator records and transaction markers all follow the same rules.

use trialog_base::invariant;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::work::ValidBatch;
use trialog_log::{Append, AppendError, Appended, LogStore, Origin};
use trialog_wire::ErrorCode;
use trialog_wire::ids::LogId;

use super::{Acks, Partitions, append_time};
use crate::instrumentation::Mutant;

/// The reason why a batch was not appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AppendRejection<E> {
    /// This node does not have the partition, does not lead it, or cannot use its log.
    Unusable(ErrorCode),
    /// The ISR is smaller than `min.insync.replicas`.
    TooFewReplicas,
    /// The batch failed validation.
    Batch(E),
    /// The log rejected the batch.
    Log(AppendError),
}

/// Appends `batch`. Its validation error, if any, is returned only after the partition's checks have passed. To wait for the acknowledgement,
/// call [`Partition::await_acks`](super::Partition::await_acks).
///
/// # Errors
/// See [`AppendRejection`]. Nothing is appended then.
pub fn append<E>(
    cx: &mut Cx,
    store: &mut LogStore,
    partitions: &Partitions,
    log: LogId,
    acks: Acks,
    origin: Origin,
    batch: Result<ValidBatch, E>,
) -> Result<Appended, AppendRejection<E>> {
    let partition = partitions.of(log);
    let partition =
        partition.ok_or_else(|| AppendRejection::Unusable(partitions.error_of_removed(log)))?;
    if let Err(error) = partition.usable(None) {
        partition.report_rejected_append(cx, error);
        // This broker may lead by the time that the producer's second batch arrives.
        if let Ok(batch) = &batch
            && batch.header.base_sequence == 0
        {
            mutate!(cx.mutants, Mutant::ForgetBatchBeforeLeading
                => return Err(AppendRejection::Unusable(error)));
            store.note_rejected(log, &batch.header);
        }
        return Err(AppendRejection::Unusable(error));
    }
    mutate!(cx.mutants, Mutant::RejectAppendWhileUnderReplicated
        if partition.assignment().isr.len() < partition.assignment().replicas.len()
        => return Err(AppendRejection::Unusable(ErrorCode::NOT_LEADER_OR_FOLLOWER)));
    let lacks_replicas = acks == Acks::All && !partition.has_enough_replicas();
    mutate!(cx.mutants, Mutant::AppendBelowMinIsr => let lacks_replicas = false);
    if lacks_replicas {
        partition.report_rejected_append(cx, ErrorCode::NOT_ENOUGH_REPLICAS);
        if let Ok(batch) = &batch {
            store.note_rejected(log, &batch.header);
        }
        return Err(AppendRejection::TooFewReplicas);
    }
    let append = Append {
        batch: append_time::stamp(batch.map_err(AppendRejection::Batch)?, cx.now.wall),
        epoch: partition.assignment().leader_epoch,
        origin,
    };

    let appended = store
        .append(cx, log, append)
        .map_err(AppendRejection::Log)?;
    invariant!(
        cx.mutants,
        appended.duplicate || appended.base >= partition.high_watermark(),
        "{}-{}: appending at offset {}, below the high watermark {}",
        partition.topic,
        partition.index,
        appended.base,
        partition.high_watermark()
    );
    Ok(appended)
}
