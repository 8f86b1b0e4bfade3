//! Splits and merges the requests that go to the coordinator of a share group.

use trialog_base::acl::{Operation, ResourceType};
use trialog_base::io::Cx;
use trialog_group::share::{Request, Response};
use trialog_wire::share_group_describe_response::DescribedGroup;
use trialog_wire::{ErrorCode, ShareGroupDescribeRequest, ShareGroupDescribeResponse};

use super::split::{Shape, Split, Targets};
use crate::api::authorization::Gate;
use crate::api::connection::Connections;
use crate::api::context::RequestContext;

pub fn single(request: Request) -> Split {
    split([request], false)
}

pub fn describe(request: ShareGroupDescribeRequest) -> Split {
    split(
        request.group_ids.into_iter().map(Request::Describe),
        request.include_authorized_operations,
    )
}

fn split(requests: impl IntoIterator<Item = Request>, operations: bool) -> Split {
    let parts = requests.into_iter().map(|request| {
        (
            request.group_id().clone(),
            trialog_group::Request::Share(request),
        )
    });
    Split {
        targets: Targets::Groups(parts.collect()),
        shape: Shape::Share { operations },
    }
}

pub(super) fn respond(
    cx: &mut Cx,
    conns: &mut Connections,
    gate: &mut Gate,
    ctx: &RequestContext,
    operations: bool,
    parts: Vec<Response>,
) {
    let mut groups = Vec::new();
    for part in parts {
        match part {
            Response::Heartbeat(response) => return conns.respond(cx, ctx, &response),
            Response::AlterOffsets(response) => return conns.respond(cx, ctx, &response),
            Response::DeleteOffsets(response) => return conns.respond(cx, ctx, &response),
            Response::Describe(group) => groups.push(permitted(gate, group, operations)),
        }
    }
    conns.respond(
        cx,
        ctx,
        &ShareGroupDescribeResponse {
            groups,
            ..Default::default()
        },
    );
}

/// The description that the client may see: an error if the group is assigned a topic that the client may not describe.
fn permitted(gate: &mut Gate, mut group: DescribedGroup, operations: bool) -> DescribedGroup {
    let mut topics = group
        .members
        .iter()
        .flat_map(|member| &member.assignment.topic_partitions);
    if let Err(error_code) =
        topics.try_for_each(|topic| gate.topic(Operation::Describe, &topic.topic_name))
    {
        return DescribedGroup {
            group_id: group.group_id,
            error_code,
            ..Default::default()
        };
    }
    if operations && group.error_code == ErrorCode::NONE {
        group.authorized_operations = gate.access.operations(ResourceType::Group, &group.group_id);
    }
    group
}
