//! DescribeShareGroupOffsets, versions 0 and 1: start offsets from the share coordinators, and end offsets from the leaders for the lag.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::acl::Operation::Describe;
use trialog_base::acl::ResourceType;
use trialog_base::io::Cx;
use trialog_coordinator::partition_for;
use trialog_metadata::OFFSETS_TOPIC;
use trialog_share::client::{Caller, Query, Reply};
use trialog_share::state::{NO_START, Operation, Outcome};
use trialog_share::{ShareKey, TopicPartition, by_topic};
use trialog_wire::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as RequestedGroup;
use trialog_wire::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use trialog_wire::ids::{Offset, RequestId, Uuid};
use trialog_wire::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, ErrorCode, Str,
};

use crate::api::authorization::Gate;
use crate::api::context::RequestContext;
use crate::api::delayed::{DelayedOperation, DelayedOperations};
use crate::api::env::Env;

/// The memory of one call, which counts towards the budget for requests.
const CALL_BYTES: u64 = 512;
/// A request may describe this many partitions even if that budget is spent.
const PARTITIONS_FREE: u64 = 1_000;

/// It has no deadline, because every call gets a reply.
#[derive(Clone, Debug)]
struct PendingOffsets {
    ctx: RequestContext,
    /// The response, without the offsets.
    groups: Vec<Group>,
    states: BTreeMap<ShareKey, Outcome>,
    /// `None` while the call is in flight.
    ends: BTreeMap<TopicPartition, Option<Result<Offset, ErrorCode>>>,
    /// The number of calls without a reply.
    missing: usize,
}

pub fn handle(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    mut request: DescribeShareGroupOffsetsRequest,
) {
    // A group id is short and its description is not, so duplicates would amplify the request.
    let mut seen = BTreeSet::new();
    request
        .groups
        .retain(|group| seen.insert(group.group_id.clone()));
    let mut gate = Gate::new(&ctx, env.logs.config, env.logs.image);
    let mut partitions = 0;
    let mut admit = |topics: Vec<Topic>| {
        let is_spent = partitions * CALL_BYTES >= env.conns.requests().free_bytes();
        partitions += topics
            .iter()
            .map(|topic| topic.partitions.len() as u64)
            .sum::<u64>();
        if is_spent && partitions > PARTITIONS_FREE {
            // Admin clients retry after this code.
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        Ok(topics)
    };
    let groups = Vec::from_iter(request.groups.into_iter().map(|group| {
        let group_id = group.group_id.clone();
        match topics(env, &mut gate, group).and_then(&mut admit) {
            Ok(topics) => Group {
                group_id,
                topics,
                ..Default::default()
            },
            Err(error_code) => Group {
                group_id,
                error_code,
                ..Default::default()
            },
        }
    }));
    gate.report(cx);
    let mut keys = BTreeSet::new();
    for group in &groups {
        let partitions = group.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|partition| (topic.topic_id, partition.partition_index))
        });
        let existing = partitions
            .filter(|(topic, index)| env.logs.image.topics.partition(*topic, *index).is_some());
        keys.extend(existing.map(|partition| ShareKey::new(&group.group_id, partition)));
    }
    let (id, missing) = (ctx.id, keys.len());
    env.conns.reserve(&ctx, missing as u64 * CALL_BYTES);
    for key in keys {
        env.handlers.share.client.call(
            cx,
            Caller::Request(id),
            key,
            Query::State(Operation::Summarize),
        );
    }
    let pending = Box::new(PendingOffsets {
        ctx,
        groups,
        states: BTreeMap::new(),
        ends: BTreeMap::new(),
        missing,
    });
    match missing {
        0 => pending.complete(cx, env, delayed),
        _ => delayed.insert(cx, env.logs.partitions, id, pending, None),
    }
}

/// Takes the reply to one of a request's calls.
pub fn on_reply(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    id: RequestId,
    key: ShareKey,
    reply: Reply,
) {
    let Some(pending) = delayed.get_mut::<PendingOffsets>(id) else {
        return;
    };
    let partition = (key.topic, key.partition);
    match reply {
        Reply::State(outcome) => {
            if outcome
                .as_ref()
                .is_ok_and(|state| state.progress().is_some())
            {
                pending.ends.entry(partition).or_insert_with(|| {
                    env.handlers.share.client.call(
                        cx,
                        Caller::Request(id),
                        key.clone(),
                        Query::EndOffset,
                    );
                    pending.missing += 1;
                    None
                });
            }
            pending.states.insert(key, outcome);
        }
        Reply::EndOffset(end) => _ = pending.ends.insert(partition, Some(end)),
    }
    pending.missing -= 1;
    if pending.missing == 0
        && let Some(pending) = delayed.take::<PendingOffsets>(cx, env.logs.partitions, id)
    {
        pending.complete(cx, env, delayed);
    }
}

/// The entries of one group. A topic that is unknown or denied has no id.
fn topics(env: &Env, gate: &mut Gate, group: RequestedGroup) -> Result<Vec<Topic>, ErrorCode> {
    let image = env.logs.image;
    gate.require(Describe, ResourceType::Group, &group.group_id)?;
    if image.share_version() == 0 {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    let requested = match group.topics {
        Some(topics) => Vec::from_iter(
            topics
                .into_iter()
                .map(|topic| (topic.topic_name, topic.partitions)),
        ),
        None => {
            let all = by_topic(initialized(env, &group.group_id)?)
                .filter_map(|(id, indexes)| Some((image.topics.by_id(id)?.name.clone(), indexes)));
            all.filter(|(name, _)| gate.access.allows(Describe, ResourceType::Topic, name))
                .collect()
        }
    };
    let topics = requested.into_iter().map(|(topic_name, indexes)| {
        let denial = gate.topic(Describe, &topic_name).err();
        let partition = |partition_index| Partition {
            partition_index,
            start_offset: NO_START,
            error_code: denial.unwrap_or(ErrorCode::NONE),
            ..Default::default()
        };
        Topic {
            topic_id: image
                .topics
                .id(&topic_name)
                .filter(|_| denial.is_none())
                .unwrap_or(Uuid::ZERO),
            topic_name,
            partitions: indexes.into_iter().map(partition).collect(),
            ..Default::default()
        }
    });
    Ok(topics.collect())
}

/// The partitions for which a group has state. Only its coordinator knows them.
fn initialized(env: &Env, group: &Str) -> Result<Vec<TopicPartition>, ErrorCode> {
    let topic = env.logs.image.topics.by_name(OFFSETS_TOPIC);
    let index = partition_for(group, topic.map_or(1, |topic| topic.partitions.len()));
    let coordinator = &env.coordinators.groups;
    coordinator.epoch(index).ok_or(ErrorCode::NOT_COORDINATOR)?;
    let (.., groups) = coordinator
        .machines()
        .find(|(loaded, ..)| *loaded == index)
        .ok_or(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)?;
    Ok(groups
        .share_partitions(group)
        .into_iter()
        .flatten()
        .copied()
        .collect())
}

impl PendingOffsets {
    fn fill(&self, key: &ShareKey, result: &mut Partition) -> Result<(), ErrorCode> {
        let Some(outcome) = self.states.get(key) else {
            return Ok(());
        };
        // Kafka reports an unavailable state as no state.
        let state = outcome
            .as_ref()
            .map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        (result.start_offset, result.leader_epoch) = (state.start, state.leader_epoch);
        if let (Some(progress), Some(&Some(end))) =
            (state.progress(), self.ends.get(&(key.topic, key.partition)))
        {
            result.lag = end?.0.saturating_sub(progress).max(0);
        }
        Ok(())
    }
}

impl DelayedOperation for PendingOffsets {
    fn complete(mut self: Box<Self>, cx: &mut Cx, env: &mut Env, _: &mut DelayedOperations) {
        let mut groups = std::mem::take(&mut self.groups);
        for group in &mut groups {
            for topic in &mut group.topics {
                for result in &mut topic.partitions {
                    if let Err(error) = self.fill(
                        &ShareKey::new(&group.group_id, (topic.topic_id, result.partition_index)),
                        result,
                    ) {
                        result.error_code = error;
                    }
                }
            }
        }
        env.conns.respond(
            cx,
            &self.ctx,
            &DescribeShareGroupOffsetsResponse {
                groups,
                ..Default::default()
            },
        );
    }
}
