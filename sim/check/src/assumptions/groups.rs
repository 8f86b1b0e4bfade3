//! What the members and administrators of groups assume. `group-model` checks what a coordinator
//! decides; these rules check what reaches the client, after ACLs, timeouts and old versions.

use trialog_sim_base::text::plain;
use trialog_wire::wire::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, DeleteGroupsRequest, DeleteGroupsResponse,
    DescribeGroupsRequest, DescribeGroupsResponse, ErrorCode, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, LeaveGroupResponse, Str, SyncGroupRequest, SyncGroupResponse,
};

use super::results::{distinct, one_each};
use super::{Checked, Context, ensure};

/// The first version of JoinGroup whose clients know MEMBER_ID_REQUIRED (KIP-394).
const ID_REQUIRED_SINCE: i16 = 4;

pub(super) fn join_group(
    request: &JoinGroupRequest,
    response: &JoinGroupResponse,
    cx: Context<'_>,
) -> Checked {
    let (member, leader) = (&response.member_id, &response.leader);
    if response.error_code == ErrorCode::MEMBER_ID_REQUIRED {
        ensure!(
            cx.version >= ID_REQUIRED_SINCE && !member.is_empty(),
            "requires the member id `{member}`"
        );
    }
    if response.error_code != ErrorCode::NONE {
        return Ok(());
    }
    // A commit with an empty id and no generation would not be fenced.
    ensure!(
        !member.is_empty() && response.generation_id >= 0,
        "admits `{member}` to generation {}",
        response.generation_id
    );
    // Java throws if it has no such assignor (`ConsumerCoordinator.onJoinComplete`).
    let name = response.protocol_name.as_ref();
    ensure!(
        request
            .protocols
            .iter()
            .any(|protocol| Some(&protocol.name) == name),
        "selects the protocol {}, which the member lacks",
        plain(&name)
    );
    same_if_present(
        Some(&request.protocol_type),
        response.protocol_type.as_ref(),
    )?;
    // A client assigns if it is named as the leader, and assigns to the listed members only.
    let members = Vec::from_iter(response.members.iter().map(|member| &member.member_id));
    ensure!(
        if member == leader {
            members.contains(&member)
        } else {
            members.is_empty()
        },
        "gives `{member}` the leader `{leader}` and the members {}",
        plain(&members)
    );
    distinct("a member", members)
}

pub(super) fn sync_group(
    request: &SyncGroupRequest,
    response: &SyncGroupResponse,
    _: Context<'_>,
) -> Checked {
    ensure!(
        response.error_code != ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        "has the error {}, on which Java's consumer throws",
        response.error_code
    );
    if response.error_code != ErrorCode::NONE {
        return Ok(());
    }
    same_if_present(
        request.protocol_type.as_ref(),
        response.protocol_type.as_ref(),
    )?;
    same_if_present(
        request.protocol_name.as_ref(),
        response.protocol_name.as_ref(),
    )
}

/// Java fails for good on another protocol (KIP-559).
fn same_if_present(requested: Option<&Str>, returned: Option<&Str>) -> Checked {
    if let Some((requested, returned)) = requested.zip(returned) {
        ensure!(
            requested == returned,
            "has the protocol `{returned}` instead of `{requested}`"
        );
    }
    Ok(())
}

/// Java's admin client fails a member without a result, and its consumer throws on a second one.
pub(super) fn leave_group(
    request: &LeaveGroupRequest,
    response: &LeaveGroupResponse,
    _: Context<'_>,
) -> Checked {
    let (requested, returned) = (request.members.len(), response.members.len());
    ensure!(
        response.error_code != ErrorCode::NONE || returned == requested,
        "has {returned} results for {requested} members"
    );
    Ok(())
}

pub(super) fn consumer_group_heartbeat(
    request: &ConsumerGroupHeartbeatRequest,
    response: &ConsumerGroupHeartbeatResponse,
    _: Context<'_>,
) -> Checked {
    if response.error_code != ErrorCode::NONE || request.member_epoch < 0 {
        return Ok(());
    }
    // A member repeats the epoch, and 0 or less would join or leave. It sends at this interval.
    let (epoch, interval) = (response.member_epoch, response.heartbeat_interval_ms);
    ensure!(
        epoch > 0 && interval > 0,
        "has the member epoch {epoch} and an interval of {interval} ms"
    );
    // Java's member stays in the state JOINING until it gets an assignment, even an empty one.
    ensure!(
        request.member_epoch > 0 || response.assignment.is_some(),
        "gives a joining member no assignment"
    );
    let topics = response
        .assignment
        .iter()
        .flat_map(|assignment| &assignment.topic_partitions);
    // Java keeps only the last entry of a topic.
    distinct("a topic", topics.map(|topic| topic.topic_id))
}

/// Java's admin client sends a missing group again until it times out. So it does for the next two.
pub(super) fn describe_groups(
    request: &DescribeGroupsRequest,
    response: &DescribeGroupsResponse,
    _: Context<'_>,
) -> Checked {
    one_each(
        &request.groups,
        response.groups.iter().map(|group| &group.group_id),
    )
}

pub(super) fn consumer_group_describe(
    request: &ConsumerGroupDescribeRequest,
    response: &ConsumerGroupDescribeResponse,
    _: Context<'_>,
) -> Checked {
    one_each(
        &request.group_ids,
        response.groups.iter().map(|group| &group.group_id),
    )
}

pub(super) fn delete_groups(
    request: &DeleteGroupsRequest,
    response: &DeleteGroupsResponse,
    _: Context<'_>,
) -> Checked {
    one_each(
        &request.groups_names,
        response.results.iter().map(|result| &result.group_id),
    )
}
