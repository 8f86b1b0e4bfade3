//! The causes that follow from a partition's metadata, its local replica, and the faults of the disk.

use trialog_sim_model::Log;
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::wire::list_offsets_request::ListOffsetsPartition;
use trialog_wire::wire::{
    ApiKey, DeleteRecordsRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest, ProduceRequest,
};

use super::case::Case;
use super::history::ReplicaCondition;
use super::{fetches, imports};

/// A request waits at least this long for a sync, which Kafka would not wait for.
const SYNC_TIMEOUT_MS: i32 = 5_000;

// The special timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;

/// A topic that was deleted and created again did not exist in between.
pub(super) fn is_unknown(case: &Case<'_>) -> bool {
    case.target.is_some_and(|target| {
        case.images().any(|image| target.state(image).is_none())
            || varies(
                case.images()
                    .filter_map(|image| Some(target.topic(image)?.id)),
            )
    })
}

pub(super) fn is_internal(case: &Case<'_>) -> bool {
    case.partition_name()
        .is_some_and(|name| name.starts_with("__"))
}

pub(super) fn has_no_leader(case: &Case<'_>) -> bool {
    let Some(target) = case.target else {
        return false;
    };
    has_new_epoch(case)
        || case.images().any(|image| {
            target
                .state(image)
                .is_none_or(|state| !image.is_unfenced(state.leader.0))
        })
}

pub(super) fn leads_without_log(case: &Case<'_>) -> bool {
    case.states().any(|state| state.leader.0 == case.cx.id) && is_damaged(case)
}

pub(super) fn has_fenced_replica(case: &Case<'_>) -> bool {
    let mut replicas = case.states().flat_map(|state| &state.replicas);
    replicas.any(|id| case.images().any(|image| !image.is_unfenced(*id)))
}

/// Any replica of a partition with a leader serves a consumer's fetch (KIP-392).
pub(super) fn is_led_elsewhere(case: &Case<'_>) -> bool {
    let (id, takes_follower) = (case.cx.id, fetches::takes_follower(case));
    is_unknown(case)
        || has_new_epoch(case)
        || case.states().any(|state| {
            let follows = state.leader != NodeId::NONE && state.replicas.contains(&id);
            let may_serve = state.leader.0 == id || takes_follower && follows;
            !may_serve
        })
}

pub(super) fn is_not_ready(case: &Case<'_>) -> bool {
    case.replica_was(ReplicaCondition::Opening)
        || case.replica_was(ReplicaCondition::Truncating)
        || case.replica_was(ReplicaCondition::Verifying)
}

/// The node had a replica, and has deleted or replaced its log.
pub(super) fn is_removed(case: &Case<'_>) -> bool {
    let hosted = || {
        case.states()
            .map(|state| state.replicas.contains(&case.cx.id))
    };
    let has_no_log = case
        .target
        .is_some_and(|target| target.log(case.cx.node).is_none());
    let is_replaced = (has_no_log || case.replica_was(ReplicaCondition::Opening))
        && (case.cx.has_disk_faults || varies(case.states().map(|state| state.partition_epoch)));
    hosted().any(|is_hosted| is_hosted) && (is_unknown(case) || varies(hosted()) || is_replaced)
}

/// A fault of another replica or of an earlier incarnation counts only if this log shows it.
pub(super) fn is_damaged(case: &Case<'_>) -> bool {
    let (cx, Some(target)) = (case.cx, case.target) else {
        return false;
    };
    if !case.states().any(|state| state.replicas.contains(&cx.id)) {
        return false;
    }
    let is_unusable = case.replica_was(ReplicaCondition::Offline)
        || target
            .view(cx.node)
            .is_none_or(|view| !view.health.is_online() || view.health.is_damaged());
    let mut logs = case.images().filter_map(|image| {
        let (topic, index) = (target.topic(image)?.id, target.index);
        Some(Log { topic, index })
    });
    cx.machine.has_disk_failure
        || logs.any(|log| cx.model.replicas().is_faulty(cx.at, log))
        || cx.has_disk_faults && is_unusable
}

/// Kafka returns the same errors once its file system fails such a read (`ReplicaManager.readFromLog`).
pub(super) fn has_stalled(case: &Case<'_>) -> bool {
    case.cx.machine.has_stalled && case.replica_was(ReplicaCondition::Stalled)
}

pub(super) fn lacks_replicas(case: &Case<'_>) -> bool {
    if case.is(|request: ProduceRequest| request.acks != -1) && !imports::is_import(case) {
        return false;
    }
    let min_isr = case.min_isr().unwrap_or(1);
    case.states()
        .any(|state| state.isr.len() < min_isr.min(state.replicas.len()))
}

pub(super) fn has_older_epoch(case: &Case<'_>) -> bool {
    leader_epoch(case).is_some_and(|epoch| case.states().any(|state| epoch < state.leader_epoch.0))
}

pub(super) fn has_newer_epoch(case: &Case<'_>) -> bool {
    leader_epoch(case).is_some_and(|epoch| case.states().any(|state| epoch > state.leader_epoch.0))
}

/// KIP-207.
pub(super) fn lacks_high_watermark(case: &Case<'_>) -> bool {
    lookup(case).is_none_or(|lookup| lookup.timestamp != EARLIEST)
        && (case.replica_was(ReplicaCondition::NewEpoch) || has_new_epoch(case))
}

pub(super) fn has_timed_out(case: &Case<'_>) -> bool {
    let has_awaited_sync =
        |timeout_ms: i32| case.has_waited(timeout_ms.max(SYNC_TIMEOUT_MS).into());
    case.is(|request: ProduceRequest| {
        // Kafka's `DelayedProduce` is complete from the start for a single replica.
        if request.acks == -1 && case.states().all(|state| state.replicas.len() == 1) {
            has_awaited_sync(request.timeout_ms)
        } else {
            request.acks != 0 && case.has_waited(request.timeout_ms.into())
        }
    }) || case.is(|request: ListOffsetsRequest| has_awaited_sync(request.timeout_ms))
        || case.is(|request: DeleteRecordsRequest| has_awaited_sync(request.timeout_ms))
        || case.call.api == ApiKey::WriteTxnMarkers
            && case.has_waited(case.cx.machine.config().request_timeout_ms())
}

pub(super) fn is_only_compacted(case: &Case<'_>) -> bool {
    case.configs()
        .any(|config| config.compact && !config.delete)
        && imports::was_ordinary_topic(case)
}

pub(super) fn seeks_max_timestamp(case: &Case<'_>) -> bool {
    lookup(case).is_some_and(|lookup| lookup.timestamp == MAX_TIMESTAMP)
}

pub(super) fn may_search_store(case: &Case<'_>) -> bool {
    case.cx.machine.config().remote_log_storage_system_enable()
        && lookup(case).is_some_and(|lookup| !matches!(lookup.timestamp, LATEST | EARLIEST))
}

/// KIP-734, KIP-405, KIP-1005 and KIP-1023 have each added a special timestamp.
pub(super) fn has_unknown_timestamp(case: &Case<'_>) -> bool {
    let min = match case.call.version {
        ..=6 => EARLIEST,
        7 => MAX_TIMESTAMP,
        8 => -4,
        9 | 10 => -5,
        _ => -6,
    };
    lookup(case).is_some_and(|lookup| lookup.timestamp < min)
}

pub(super) fn is_repeated(case: &Case<'_>) -> bool {
    lookups(case).len() > 1
}

/// One step can apply several elections, so the node may have had any role in between.
pub(super) fn has_new_epoch(case: &Case<'_>) -> bool {
    varies(case.states().map(|state| state.leader_epoch))
}

fn varies<T: PartialEq>(mut values: impl Iterator<Item = T>) -> bool {
    values
        .next()
        .is_some_and(|first| values.any(|value| value != first))
}

/// The sender's current leader epoch, if it states one (KIP-320).
fn leader_epoch(case: &Case<'_>) -> Option<i32> {
    let epoch = match case.call.api {
        ApiKey::Fetch => fetches::position(case)?.leader_epoch,
        ApiKey::ListOffsets => lookup(case)?.current_leader_epoch,
        _ => {
            let request = case.call.decode::<OffsetForLeaderEpochRequest>()?;
            let entry = request.topics.iter().find_map(|topic| {
                let mut entries = topic.partitions.iter();
                entries.find(|entry| case.is_target(&topic.topic, Uuid::ZERO, entry.partition))
            });
            entry?.current_leader_epoch
        }
    };
    (epoch != -1).then_some(epoch)
}

fn lookup(case: &Case<'_>) -> Option<ListOffsetsPartition> {
    lookups(case).pop()
}

/// The entries of a ListOffsets for the rejected partition.
fn lookups(case: &Case<'_>) -> Vec<ListOffsetsPartition> {
    let mut lookups = Vec::new();
    for topic in case
        .call
        .decode::<ListOffsetsRequest>()
        .unwrap_or_default()
        .topics
    {
        let (name, entries) = (topic.name, topic.partitions.into_iter());
        lookups.extend(
            entries.filter(|entry| case.is_target(&name, Uuid::ZERO, entry.partition_index)),
        );
    }
    lookups
}
