//! Merges the coordinator's responses for the parts of a request into the response of its API and version.

use trialog_base::acl::{Access, ResourceType};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_group::Response;
use trialog_partition::LocalLogs;
use trialog_wire::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use trialog_wire::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use trialog_wire::{
    ConsumerGroupDescribeResponse, DeleteGroupsResponse, DescribeGroupsResponse, ErrorCode,
    ListGroupsResponse, OffsetCommitResponse, OffsetFetchResponse, Str, TxnOffsetCommitResponse,
};

use super::split::{Shape, txn_offset_commit_error};
use super::streams::DESCRIPTION_NOT_STORED;
use crate::api::authorization::{Gate, groups as permitted, streams};
use crate::api::connection::Connections;
use crate::api::context::RequestContext;
use crate::instrumentation::Mutant;

/// The first version in which JoinGroup returns null for no protocol, rather than an empty name.
const NULL_PROTOCOL_SINCE: i16 = 7;

pub(super) fn respond(
    cx: &mut Cx,
    conns: &mut Connections,
    logs: &LocalLogs,
    ctx: &RequestContext,
    shape: Shape,
    mut parts: impl Iterator<Item = Response>,
) {
    let mut gate = Gate::new(ctx, logs.config, logs.image);
    let is_restricted = !gate.access.is_unrestricted();
    let access = gate.access;
    let operations_on = |group: &Str, are_requested: bool| match are_requested {
        true => access.operations(ResourceType::Group, group),
        false => i32::MIN,
    };
    macro_rules! all {
        ($variant:ident) => {
            Vec::from_iter(parts.filter_map(|part| match part {
                Response::$variant(part) => Some(part),
                _ => None,
            }))
        };
    }
    match shape {
        Shape::Share { operations } => {
            super::share::respond(cx, conns, &mut gate, ctx, operations, all!(Share))
        }
        Shape::Single => {
            if let Some(only) = parts.next() {
                respond_single(cx, conns, ctx, only);
            }
        }
        Shape::DescribeGroups { operations } => {
            let mut groups = all!(DescribeGroup);
            for group in &mut groups {
                group.authorized_operations = operations_on(
                    &group.group_id,
                    operations && group.error_code == ErrorCode::NONE,
                );
            }
            mutate!(cx.mutants, Mutant::ReportAllGroupOperations if operations && is_restricted => {
                for group in groups.iter_mut().filter(|group| group.error_code == ErrorCode::NONE) {
                    group.authorized_operations =
                        Access::UNRESTRICTED.operations(ResourceType::Group, &group.group_id);
                }
            });
            let response = DescribeGroupsResponse {
                groups,
                ..Default::default()
            };
            conns.respond(cx, ctx, &response);
        }
        Shape::ConsumerGroupDescribe { operations } => {
            let mut groups = all!(ConsumerGroupDescribe);
            for group in &mut groups {
                group.authorized_operations = operations_on(
                    &group.group_id,
                    operations && group.error_code == ErrorCode::NONE,
                );
                if is_restricted {
                    mutate!(cx.mutants, Mutant::ShowHiddenAssignment => continue);
                    permitted::filter_description(&mut gate, group);
                }
            }
            let response = ConsumerGroupDescribeResponse {
                groups,
                ..Default::default()
            };
            conns.respond(cx, ctx, &response);
        }
        Shape::DeleteGroups => {
            let response = DeleteGroupsResponse {
                results: all!(DeleteGroup),
                ..Default::default()
            };
            conns.respond(cx, ctx, &response);
        }
        Shape::ListGroups => {
            let mut response = ListGroupsResponse::default();
            for part in all!(ListGroups) {
                match part {
                    Ok(groups) => response.groups.extend(groups),
                    // The partition has moved, and its new leader lists its groups.
                    Err(ErrorCode::NOT_COORDINATOR) => {}
                    Err(error) => response.error_code = error,
                }
            }
            mutate!(cx.mutants, Mutant::ListHiddenGroups => let is_restricted = false);
            if is_restricted {
                permitted::filter_list(&gate, &mut response.groups);
            }
            conns.respond(cx, ctx, &response);
        }
        Shape::StreamsGroupDescribe {
            operations,
            description,
        } => {
            let mut groups = all!(StreamsGroupDescribe);
            for group in groups
                .iter_mut()
                .filter(|group| group.error_code == ErrorCode::NONE)
            {
                group.authorized_operations = operations_on(&group.group_id, operations);
                if description {
                    group.topology_description_status = DESCRIPTION_NOT_STORED;
                }
                streams::filter_description(&mut gate, group);
            }
            let response = trialog_wire::StreamsGroupDescribeResponse {
                groups,
                ..Default::default()
            };
            conns.respond(cx, ctx, &response);
        }
        Shape::OffsetFetch(unnamed) => {
            let mut groups = all!(OffsetFetch);
            for group in &mut groups {
                let are_topics_named = !unnamed.contains(&group.group_id);
                if is_restricted {
                    mutate!(cx.mutants, Mutant::ShowHiddenOffsets if !are_topics_named => continue);
                    permitted::filter_offsets(&mut gate, group, are_topics_named);
                }
            }
            let response = OffsetFetchResponse {
                groups,
                ..Default::default()
            };
            conns.respond(cx, ctx, &response);
        }
        Shape::TxnOffsetCommit => {
            let commit = all!(OffsetCommit).pop().unwrap_or_default();
            conns.respond(cx, ctx, &txn_offset_commit(commit, ctx.version));
        }
        Shape::LegacyOffsetFetch {
            are_topics_named,
            requested,
        } => {
            let mut group = all!(OffsetFetch).pop().unwrap_or_default();
            permitted::filter_offsets(&mut gate, &mut group, are_topics_named);
            conns.respond(cx, ctx, &legacy_offset_fetch(group, requested));
        }
    }
    gate.report(cx);
}

fn respond_single(cx: &mut Cx, conns: &mut Connections, ctx: &RequestContext, response: Response) {
    match response {
        Response::JoinGroup(mut response) => {
            let name = response
                .protocol_name
                .take()
                .filter(|name| !name.is_empty());
            response.protocol_name = match name {
                None if ctx.version < NULL_PROTOCOL_SINCE => Some(Str::EMPTY),
                name => name,
            };
            conns.respond(cx, ctx, &response);
        }
        Response::SyncGroup(response) => conns.respond(cx, ctx, &response),
        Response::Heartbeat(response) => conns.respond(cx, ctx, &response),
        Response::LeaveGroup(response) => conns.respond(cx, ctx, &response),
        Response::ConsumerGroupHeartbeat(response) => conns.respond(cx, ctx, &response),
        Response::OffsetCommit(response) => conns.respond(cx, ctx, &response),
        Response::OffsetDelete(response) => conns.respond(cx, ctx, &response),
        Response::StreamsGroupHeartbeat(result) => conns.respond(cx, ctx, &result.response),
        Response::OffsetFetch(_)
        | Response::StreamsGroupDescribe(_)
        | Response::DescribeGroup(_)
        | Response::ConsumerGroupDescribe(_)
        | Response::DeleteGroup(_)
        | Response::Share(_)
        | Response::ListGroups(_) => {}
    }
}

fn txn_offset_commit(commit: OffsetCommitResponse, version: i16) -> TxnOffsetCommitResponse {
    let topics = commit.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter();
        let partitions = partitions.map(|partition| TxnOffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: txn_offset_commit_error(version, partition.error_code),
            ..Default::default()
        });
        TxnOffsetCommitResponseTopic {
            partitions: partitions.collect(),
            name: topic.name,
            topic_id: topic.topic_id,
            ..Default::default()
        }
    });
    TxnOffsetCommitResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn legacy_offset_fetch(
    group: OffsetFetchResponseGroup,
    requested: Option<Vec<(Str, Vec<i32>)>>,
) -> OffsetFetchResponse {
    let mut response = OffsetFetchResponse {
        error_code: group.error_code,
        ..Default::default()
    };
    if group.error_code != ErrorCode::NONE
        && let Some(requested) = requested
    {
        let error_code = group.error_code;
        let topics = requested.into_iter();
        response.topics = topics
            .map(|(name, partitions)| OffsetFetchResponseTopic {
                name,
                partitions: partitions
                    .into_iter()
                    .map(|partition_index| OffsetFetchResponsePartition {
                        partition_index,
                        committed_offset: -1,
                        metadata: Some(Str::EMPTY),
                        error_code,
                        ..Default::default()
                    })
                    .collect(),
                ..Default::default()
            })
            .collect();
        return response;
    }
    let topics = group.topics.into_iter();
    response.topics = topics
        .map(|topic| OffsetFetchResponseTopic {
            name: topic.name,
            partitions: topic
                .partitions
                .into_iter()
                .map(|partition| OffsetFetchResponsePartition {
                    partition_index: partition.partition_index,
                    committed_offset: partition.committed_offset,
                    committed_leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.metadata,
                    error_code: partition.error_code,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        })
        .collect();
    response
}
