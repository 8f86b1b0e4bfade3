//! Maps a request to the partitions of its coordinators, whose state explains their unavailability.

use trialog_coordinator::partition_for;
use trialog_metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use trialog_sim_model::traffic::Call;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{self, ApiKey, Str};

use super::case::{Case, is_disk_full};
use super::history::ReplicaCondition;
use super::partitions;
use super::targets::Target;

/// A request waits this long for a block of producer ids.
const PRODUCER_ID_TIMEOUT_MS: i64 = 2_000;
/// AddOffsetsToTxn waits this long for the creation of `__consumer_offsets`.
const OFFSETS_TOPIC_TIMEOUT_MS: i64 = 5000;

/// The partitions of an internal topic that the request needs; none if it is not for a coordinator.
pub(super) fn targets(case: &Case<'_>) -> Vec<Target> {
    let Some((topic, keys)) = keys(case.call) else {
        return Vec::new();
    };
    let known = case.cx.node.image().topics.by_name(topic);
    let count = known.map_or(1, |topic| topic.partitions.len());
    let target = |index: i32| Target::new(&Str::from(topic), Uuid::ZERO, index);
    if matches!(case.call.api, ApiKey::ListGroups | ApiKey::ListTransactions) {
        (0..).take(count).map(target).collect()
    } else {
        keys.iter()
            .map(|key| target(partition_for(key, count).0))
            .collect()
    }
}

/// A short load begins and ends within the step that causes it.
pub(super) fn is_loading(case: &Case<'_>) -> bool {
    case.replica_was(ReplicaCondition::Loading)
        || partitions::has_new_epoch(case)
        || partitions::is_not_ready(case)
}

/// A failed append also makes the coordinator release its requests and reload.
pub(super) fn cannot_append(case: &Case<'_>) -> bool {
    partitions::lacks_replicas(case) || is_disk_full(case) || partitions::is_damaged(case)
}

pub(super) fn has_timed_out(case: &Case<'_>) -> bool {
    let is_share_state = case
        .target
        .is_some_and(|target| target.name == SHARE_STATE_TOPIC);
    let mut metadata = case.process.history.metadata.since(case.pending.since);
    metadata.any(|(_, config)| {
        case.has_waited(if is_share_state {
            config.share_coordinator_write_timeout_ms()
        } else {
            config.offsets_commit_timeout_ms()
        })
    })
}

pub(super) fn has_awaited_producer_id(case: &Case<'_>) -> bool {
    case.has_waited(PRODUCER_ID_TIMEOUT_MS)
}

pub(super) fn lacks_offsets_topic(case: &Case<'_>) -> bool {
    case.has_waited(OFFSETS_TOPIC_TIMEOUT_MS)
        && case
            .images()
            .any(|image| image.topics.id(OFFSETS_TOPIC).is_none())
}

/// The internal topic of a request's coordinator, and the keys that select its partitions.
fn keys(call: &Call) -> Option<(&'static str, Vec<Str>)> {
    macro_rules! keys {
        ($($($type:ident)+ => |$request:pat_param| $result:expr;)+) => {$($(
            if let Some($request) = call.decode::<wire::$type>() {
                return Some($result);
            }
        )+)+};
    }
    keys! {
        JoinGroupRequest SyncGroupRequest HeartbeatRequest LeaveGroupRequest OffsetCommitRequest
        OffsetDeleteRequest TxnOffsetCommitRequest ConsumerGroupHeartbeatRequest
        StreamsGroupHeartbeatRequest ShareGroupHeartbeatRequest
            => |request| (OFFSETS_TOPIC, vec![request.group_id]);
        ConsumerGroupDescribeRequest StreamsGroupDescribeRequest ShareGroupDescribeRequest
            => |request| (OFFSETS_TOPIC, request.group_ids);
        DescribeGroupsRequest => |request| (OFFSETS_TOPIC, request.groups);
        DeleteGroupsRequest => |request| (OFFSETS_TOPIC, request.groups_names);
        OffsetFetchRequest => |request| {
            let groups = request.groups.into_iter().map(|group| group.group_id);
            (OFFSETS_TOPIC, batched_or(groups.collect(), request.group_id))
        };
        ListGroupsRequest => |_request| (OFFSETS_TOPIC, Vec::new());
        ListTransactionsRequest => |_request| (TRANSACTIONS_TOPIC, Vec::new());
        InitProducerIdRequest => |request| (TRANSACTIONS_TOPIC, vec![request.transactional_id?]);
        AddOffsetsToTxnRequest EndTxnRequest
            => |request| (TRANSACTIONS_TOPIC, vec![request.transactional_id]);
        DescribeTransactionsRequest => |request| (TRANSACTIONS_TOPIC, request.transactional_ids);
        AddPartitionsToTxnRequest => |request| {
            let ids = request.transactions.into_iter().map(|entry| entry.transactional_id);
            (TRANSACTIONS_TOPIC, batched_or(ids.collect(), request.v3_and_below_transactional_id))
        };
        InitializeShareGroupStateRequest ReadShareGroupStateRequest WriteShareGroupStateRequest
        DeleteShareGroupStateRequest ReadShareGroupStateSummaryRequest => |request| {
            let mut keys = Vec::new();
            for topic in &request.topics {
                for entry in &topic.partitions {
                    let key = format!("{}:{}:{}", request.group_id, topic.topic_id, entry.partition);
                    keys.push(Str::from(key));
                }
            }
            (SHARE_STATE_TOPIC, keys)
        };
        FindCoordinatorRequest => |request| {
            let topics = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC];
            let topic = *topics.get(usize::try_from(request.key_type).ok()?)?;
            (topic, batched_or(request.coordinator_keys, request.key))
        };
    }
    None
}

/// Old versions have one key instead of a list.
fn batched_or(keys: Vec<Str>, single: Str) -> Vec<Str> {
    if keys.is_empty() { vec![single] } else { keys }
}
