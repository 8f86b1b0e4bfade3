//! Consumer groups: who may join, the responses to members of either protocol, and the admin APIs.

use super::{Pair, Side, comparable, name};
use crate::client::text;
use crate::wait::until;
use bytes::Bytes;
use kafka_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    FindCoordinatorRequest, GroupId, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    ListGroupsRequest, OffsetCommitRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::Request;
use std::fmt::Debug;
use std::io;

/// Groups are tried without the wait for further members.
pub const PROPERTIES: &[(&str, &str)] = &[
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "1"),
];
const UNKNOWN_MEMBER_ID: i16 = 25;
const MEMBER_ID_REQUIRED: i16 = 79;

/// Subscribed to `t`, as `ConsumerProtocol` writes it in version 0.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";
/// Partitions 0 to 2 of `t`.
const ASSIGNMENT: &[u8] =
    b"\0\0\0\0\0\x01\0\x01t\0\0\0\x03\0\0\0\0\0\0\0\x01\0\0\0\x02\xff\xff\xff\xff";

fn group(name: &str) -> GroupId {
    GroupId(text(name))
}

/// Waits until groups are served.
pub(super) fn prepare(side: &mut Side) -> io::Result<()> {
    side.client().create_topic("t", 3, &[])?;
    let find = FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g")]);
    let beat = heartbeat("nobody", "x", 1);
    until("groups are served", || {
        side.client().call(4, &find).expect("a response");
        side.client().call(4, &beat).expect("a response").error_code == UNKNOWN_MEMBER_ID
    });
    Ok(())
}

fn join(of: &str, member: &str, protocols: &[&str]) -> JoinGroupRequest {
    let protocols = protocols.iter().map(|name| {
        JoinGroupRequestProtocol::default()
            .with_name(text(name))
            .with_metadata(Bytes::from_static(SUBSCRIPTION))
    });
    JoinGroupRequest::default()
        .with_group_id(group(of))
        .with_member_id(text(member))
        .with_protocol_type(text("consumer"))
        .with_session_timeout_ms(10_000)
        .with_rebalance_timeout_ms(10_000)
        .with_protocols(protocols.collect())
}

fn heartbeat(of: &str, member: &str, generation: i32) -> HeartbeatRequest {
    HeartbeatRequest::default()
        .with_group_id(group(of))
        .with_member_id(text(member))
        .with_generation_id(generation)
}

fn leave(version: i16, of: &str, member: &str) -> LeaveGroupRequest {
    let request = LeaveGroupRequest::default().with_group_id(group(of));
    if version < 3 {
        return request.with_member_id(text(member));
    }
    let member = MemberIdentity::default().with_member_id(text(member));
    request.with_members(vec![member, MemberIdentity::default()])
}

/// A member of the consumer protocol; with epoch 0 it joins.
fn beat(of: &str, member: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group(of))
        .with_member_id(text(member))
        .with_member_epoch(epoch)
        .with_rebalance_timeout_ms(-1)
        .with_topic_partitions(None);
    if epoch != 0 {
        return request;
    }
    request
        .with_rebalance_timeout_ms(10_000)
        .with_topic_partitions(Some(Vec::new()))
        .with_subscribed_topic_names(Some(vec![name("t")]))
}

/// Requests that are rejected for any member.
pub fn group_rejections(pair: &mut Pair) {
    pair.both(prepare);
    let none: &[&str] = &[];
    for (case, request) in [
        ("no group", join("", "", &["range"])),
        ("an unknown member", join("r", "nobody", &["range"])),
        ("no protocol", join("r", "", none)),
        (
            "no type of protocols",
            join("r", "", &["range"]).with_protocol_type(text("")),
        ),
        (
            "too short a session",
            join("r", "", &["range"]).with_session_timeout_ms(1),
        ),
    ] {
        pair.every_version(&format!("JoinGroup with {case}"), |_, _| request.clone());
    }
    for of in ["", "unknown"] {
        pair.every_version(&format!("Heartbeat in '{of}'"), |_, _| {
            heartbeat(of, "x", 1)
        });
        pair.every_version(&format!("LeaveGroup of '{of}'"), |_, version| {
            leave(version, of, "x")
        });
        pair.every_version(&format!("SyncGroup in '{of}'"), |_, version| {
            let request = SyncGroupRequest::default().with_group_id(group(of));
            if version < 5 {
                return request;
            }
            request
                .with_protocol_type(Some(text("consumer")))
                .with_protocol_name(Some(text("range")))
        });
        pair.every_version(&format!("DescribeGroups of '{of}'"), |_, _| {
            DescribeGroupsRequest::default().with_groups(vec![group(of)])
        });
        pair.every_version(&format!("ConsumerGroupDescribe of '{of}'"), |_, _| {
            ConsumerGroupDescribeRequest::default().with_group_ids(vec![group(of)])
        });
        pair.every_version(&format!("DeleteGroups of '{of}' twice"), |_, _| {
            DeleteGroupsRequest::default().with_groups_names(vec![group(of), group(of)])
        });
    }
    pair.every_version("SyncGroup without a protocol", |_, _| {
        SyncGroupRequest::default().with_group_id(group("unknown"))
    });
    let joining = || beat("c", "m", 0);
    for (case, request) in [
        ("no group", joining().with_group_id(group(""))),
        ("a blank member", joining().with_member_id(text(" "))),
        (
            "an empty instance",
            joining().with_instance_id(Some(text(""))),
        ),
        ("an empty rack", joining().with_rack_id(Some(text("")))),
        ("no timeout", joining().with_rebalance_timeout_ms(-1)),
        ("no partitions", joining().with_topic_partitions(None)),
        ("no topics", joining().with_subscribed_topic_names(None)),
        (
            "an unknown assignor",
            joining().with_server_assignor(Some(text("x"))),
        ),
        ("epoch -3", beat("c", "m", -3)),
        ("epoch -2 and no instance", beat("c", "m", -2)),
        ("epoch -1 in no group", beat("unknown", "m", -1)),
        ("epoch 5 in no group", beat("unknown", "m", 5)),
    ] {
        pair.every_version(&format!("ConsumerGroupHeartbeat with {case}"), |_, _| {
            request.clone()
        });
    }
}

/// One broker's responses in a scenario, each with the name of its case.
struct Transcript<'a> {
    side: &'a mut Side,
    responses: Vec<(String, Vec<String>)>,
}

impl Transcript<'_> {
    fn call<R: Request>(&mut self, case: &str, version: i16, request: &R) -> R::Response
    where
        R::Response: Debug,
    {
        let response = self.side.client().call(version, request);
        let response =
            response.unwrap_or_else(|error| panic!("{case}, version {version}: {error}"));
        let text = comparable(&format!("{response:#?}"));
        self.responses
            .push((format!("{case}, version {version}"), text));
        response
    }

    fn describe(&mut self, of: &str) {
        let request = DescribeGroupsRequest::default().with_groups(vec![group(of)]);
        self.call("DescribeGroups", 6, &request);
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group(of)]);
        self.call("ConsumerGroupDescribe", 1, &request);
    }

    /// Joins, and with the id that it is given if it needs one.
    fn join(&mut self, case: &str, version: i16, of: &str) -> (String, i32) {
        let mut response = self.call(case, version, &join(of, "", &["range", "other"]));
        if response.error_code == MEMBER_ID_REQUIRED {
            let request = join(of, &response.member_id, &["range", "other"]);
            response = self.call(case, version, &request);
        }
        (response.member_id.to_string(), response.generation_id)
    }

    fn sync(&mut self, version: i16, of: &str, (member, generation): &(String, i32)) {
        let assignment = SyncGroupRequestAssignment::default()
            .with_member_id(text(member))
            .with_assignment(Bytes::from_static(ASSIGNMENT));
        let request = SyncGroupRequest::default()
            .with_group_id(group(of))
            .with_member_id(text(member))
            .with_generation_id(*generation)
            .with_assignments(vec![assignment]);
        let request = if version < 5 {
            request
        } else {
            request
                .with_protocol_type(Some(text("consumer")))
                .with_protocol_name(Some(text("range")))
        };
        self.call("SyncGroup", version, &request);
    }
}

impl Pair {
    /// Runs the same scenario on both brokers. Its requests may depend on earlier responses.
    fn scenario(&mut self, play: impl Fn(&mut Transcript)) {
        let [expected, found] = [&mut self.kafka, &mut self.ours].map(|side| {
            let responses = Vec::new();
            let mut transcript = Transcript { side, responses };
            play(&mut transcript);
            transcript.responses
        });
        for ((case, expected), (_, found)) in expected.iter().zip(&found) {
            self.compared += 1;
            if expected != found {
                let difference = super::first_differences(expected, found);
                self.differences.push(format!("{case}:{difference}"));
            }
        }
    }
}

/// A member of the classic protocol comes, stays and goes, in every version.
pub fn classic_group_lifecycle(pair: &mut Pair) {
    pair.both(prepare);
    for version in 0..=9 {
        pair.scenario(|transcript| {
            let of = format!("life-{version}");
            let member = transcript.join("JoinGroup", version, &of);
            let (id, generation) = &member;
            transcript.describe(&of);
            let beats = version.min(4);
            transcript.call("Heartbeat", beats, &heartbeat(&of, id, *generation));
            transcript.sync(version.min(5), &of, &member);
            transcript.call("Heartbeat", beats, &heartbeat(&of, id, generation - 1));
            transcript.call("JoinGroup by others", version, &join(&of, "", &["x"]));
            transcript.describe(&of);
            let leaves = version.min(5);
            transcript.call("LeaveGroup", leaves, &leave(leaves, &of, id));
            transcript.call("LeaveGroup again", leaves, &leave(leaves, &of, id));
            transcript.describe(&of);
            let delete = DeleteGroupsRequest::default().with_groups_names(vec![group(&of)]);
            transcript.call("DeleteGroups", 2, &delete);
        });
    }
    pair.every_version("ListGroups", |_, _| ListGroupsRequest::default());
}

/// A group moves to the consumer protocol and back while a member stays.
pub fn migration_of_a_group(pair: &mut Pair) {
    pair.both(prepare);
    pair.scenario(|transcript| {
        let of = "moves";
        let member = transcript.join("JoinGroup", 9, of);
        transcript.sync(5, of, &member);
        let (id, generation) = &member;
        transcript.call("a consumer joins", 1, &beat(of, "m", 0));
        transcript.describe(of);
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(1);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(name("t"))
            .with_partitions(vec![partition]);
        let commit = OffsetCommitRequest::default()
            .with_group_id(group(of))
            .with_member_id(text(id))
            .with_generation_id_or_member_epoch(*generation)
            .with_topics(vec![topic]);
        transcript.call("OffsetCommit", 8, &commit);
        transcript.call("Heartbeat", 4, &heartbeat(of, id, *generation));
        let again = transcript.call("JoinGroup again", 9, &join(of, id, &["range", "other"]));
        let member = (id.clone(), again.generation_id);
        transcript.sync(5, of, &member);
        transcript.call("the consumer goes on", 1, &beat(of, "m", 3));
        transcript.describe(of);
        transcript.call("the consumer leaves", 1, &beat(of, "m", -1));
        transcript.describe(of);
        let member = transcript.call("JoinGroup after all", 9, &join(of, id, &["other"]));
        transcript.sync(5, of, &(id.clone(), member.generation_id));
        transcript.describe(of);
    });
}
