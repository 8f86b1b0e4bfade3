//! A member of a streams group that a test drives heartbeat by heartbeat.

use trialog_wire::wire::streams_group_describe_response::DescribedGroup;
use trialog_wire::wire::streams_group_heartbeat_request::{
    Endpoint, KeyValue, Subtopology, TaskIds, TopicInfo, Topology,
};
use trialog_wire::wire::{
    ErrorCode, FindCoordinatorRequest, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};

use crate::client::Client;
use crate::transactional::call;
use crate::wait::until;

/// A topology that only reads `source`.
pub fn stateless(source: &'static str) -> Topology {
    let reader = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![source.into()],
        ..Default::default()
    };
    Topology {
        subtopologies: vec![reader],
        ..Default::default()
    }
}

/// The topology of a word count, with the internal topics "repartition" and "changelog".
pub fn stateful(source: &'static str) -> Topology {
    let topic = |name: &'static str, policy: &'static str| TopicInfo {
        name: name.into(),
        topic_configs: vec![KeyValue {
            key: "cleanup.policy".into(),
            value: policy.into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut topology = stateless(source);
    topology.subtopologies[0].repartition_sink_topics = vec!["repartition".into()];
    topology.subtopologies.push(Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: vec![topic("repartition", "delete")],
        state_changelog_topics: vec![topic("changelog", "compact")],
        ..Default::default()
    });
    topology
}

/// The first heartbeat of a member that is alone in its process.
pub fn join(
    group: &'static str,
    member: &'static str,
    topology: Topology,
) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member.into(),
        process_id: Some(member.into()),
        user_endpoint: Some(Endpoint {
            host: member.into(),
            port: 8080,
            ..Default::default()
        }),
        client_tags: Some(Vec::new()),
        rebalance_timeout_ms: 900_000,
        topology: Some(topology),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

/// Sends a heartbeat, and changes it into the next one, which acknowledges the response.
pub fn heartbeat(
    client: &mut Client,
    request: &mut StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    let response = call(client, 0, request);
    assert_eq!(response.error_code, ErrorCode::NONE, "{response:?}");
    request.member_epoch = response.member_epoch;
    request.topology = None;
    for (running, assigned) in [
        (&mut request.active_tasks, &response.active_tasks),
        (&mut request.standby_tasks, &response.standby_tasks),
    ] {
        let Some(assigned) = assigned else { continue };
        *running = Some(Vec::from_iter(assigned.iter().map(|tasks| TaskIds {
            subtopology_id: tasks.subtopology_id.clone(),
            partitions: tasks.partitions.clone(),
            ..Default::default()
        })));
    }
    response
}

/// Sends the heartbeats of a group's members until it is stable, and describes it.
pub fn stabilize(
    client: &mut Client,
    members: &mut [StreamsGroupHeartbeatRequest],
) -> DescribedGroup {
    let group = members[0].group_id.clone();
    until("the streams group is stable", || {
        let responses = Vec::from_iter(members.iter_mut().map(|member| heartbeat(client, member)));
        responses.iter().all(|response| {
            response.status.as_ref().is_none_or(Vec::is_empty) && response.active_tasks.is_none()
        }) && describe(client, &group).group_state == "Stable"
    });
    describe(client, &group)
}

/// Waits until the only broker has loaded the group's partition, and describes the group.
pub fn describe(client: &mut Client, group: &str) -> DescribedGroup {
    let find = FindCoordinatorRequest {
        key: group.to_owned().into(),
        ..Default::default()
    };
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![find.key.clone()],
        ..Default::default()
    };
    let mut described = DescribedGroup::default();
    until("the coordinator has loaded", || {
        call(client, 3, &find);
        described = call(client, 0, &request).groups.remove(0);
        matches!(
            described.error_code,
            ErrorCode::NONE | ErrorCode::GROUP_ID_NOT_FOUND
        )
    });
    described
}
