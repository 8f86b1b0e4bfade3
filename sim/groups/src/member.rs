//! A group member of either protocol. It follows the responses that reach it, and has no timers.

use bytes::Bytes;
use trialog_group::{Request, Response};
use trialog_metadata::Image;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::message;
use trialog_wire::wire::consumer_group_heartbeat_request::TopicPartitions;
use trialog_wire::wire::{ErrorCode, OffsetCommitRequest, Str};

use crate::application::Application;

pub const TOPICS: [&str; 2] = ["t0", "t1"];
/// Most members share the first group.
pub const GROUPS: &[&str] = &["g0", "g0", "g0", "g1"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Classic,
    Consumer,
}

/// The next request of a classic member.
#[derive(Clone, Debug)]
enum Next {
    Join,
    /// The leader has the ids of all members.
    Sync(Vec<Str>),
    Heartbeat,
}

#[derive(Clone, Debug)]
pub struct Member {
    protocol: Protocol,
    application: Application,
    group: Str,
    instance: Option<Str>,
    rack: Option<Str>,
    id: Str,
    /// Its generation or member epoch.
    epoch: i32,
    topics: Vec<Str>,
    /// A consumer member's regular expression, if it is not empty.
    pattern: &'static str,
    assignors: &'static [&'static str],
    rebalance_timeout_ms: i32,
    next: Next,
    /// The protocol name in its last JoinGroup response.
    selected_assignor: Str,
    /// The assignment in its last successful SyncGroup response.
    assignment: Bytes,
    owned: Vec<TopicPartitions>,
}

impl Member {
    pub fn draw(
        draws: &mut Draws,
        protocols: &[Protocol],
        application: Option<Application>,
    ) -> Member {
        let protocol = draws.pick(protocols);
        let mut member = Member {
            protocol,
            application: application
                .filter(|_| !draws.one_in(3))
                .unwrap_or(Application::Eager),
            group: draws.pick(GROUPS).into(),
            instance: draws
                .pick(&[None, None, None, Some("i0"), Some("i1")])
                .map(Str::from),
            rack: draws.one_in(3).then(|| "r0".into()),
            id: match protocol {
                Protocol::Classic => Str::EMPTY,
                Protocol::Consumer => format!("m{}", draws.below(100_000)).into(),
            },
            epoch: 0,
            topics: Vec::new(),
            pattern: "",
            assignors: draws.pick(&[&["range"][..], &["range", "sticky"], &["sticky", "range"]]),
            rebalance_timeout_ms: draws.pick(&[3_000, 20_000]),
            next: Next::Join,
            selected_assignor: Str::EMPTY,
            assignment: Bytes::new(),
            owned: Vec::new(),
        };
        member.subscribe(draws);
        member
    }

    pub fn group(&self) -> Str {
        self.group.clone()
    }

    /// Draws its topics, which may be the same ones, and has a classic member join again.
    pub fn subscribe(&mut self, draws: &mut Draws) {
        let topics = draws.pick(&[&TOPICS[..], &TOPICS[..1], &TOPICS[1..]]);
        self.topics = topics.iter().copied().map(Str::from).collect();
        self.pattern = draws.pick(&["", "", "", "", "t.*", "t1|x"]);
        self.next = Next::Join;
    }

    /// The version and the request with which it continues its protocol.
    pub fn poll(&self, draws: &mut Draws, image: &Image) -> (i16, Request) {
        match (self.protocol, &self.next) {
            (Protocol::Consumer, _) => self.consumer_heartbeat(self.epoch, draws),
            (Protocol::Classic, Next::Join) => self.join(draws),
            (Protocol::Classic, Next::Sync(members)) => {
                // A leader may leave out a member.
                let omitted = usize::from(members.len() > 1 && draws.one_in(4));
                self.sync(&members[omitted..], draws, image)
            }
            (Protocol::Classic, Next::Heartbeat) => {
                let request = message!(HeartbeatRequest {
                    group_id: self.group(),
                    generation_id: self.epoch,
                    member_id: self.id.clone(),
                    group_instance_id: self.instance.clone(),
                });
                (4, Request::Heartbeat(request))
            }
        }
    }

    pub fn leave(&self, draws: &mut Draws) -> (i16, Request) {
        if self.protocol == Protocol::Consumer && !draws.one_in(4) {
            let will_return = self.instance.is_some() && !draws.one_in(3);
            return self.consumer_heartbeat(if will_return { -2 } else { -1 }, draws);
        }
        // An admin removes a static member by its instance id alone.
        let is_admin = self.instance.is_some() && draws.one_in(2);
        let members = vec![message!(leave_group_request::MemberIdentity {
            member_id: if is_admin {
                Str::EMPTY
            } else {
                self.id.clone()
            },
            group_instance_id: self.instance.clone(),
        })];
        (
            5,
            Request::LeaveGroup(message!(LeaveGroupRequest {
                group_id: self.group(),
                members
            })),
        )
    }

    /// A commit of one partition, which it need not own. Some commits name no member.
    pub fn commit(&self, draws: &mut Draws) -> OffsetCommitRequest {
        let partitions = vec![message!(
            offset_commit_request::OffsetCommitRequestPartition {
                partition_index: draws.pick(&[0, 0, 0, 1, 2]),
                committed_offset: draws.below(1_000) as i64,
                committed_leader_epoch: draws.pick(&[-1, 0]),
            }
        )];
        let name = draws.pick(&TOPICS).into();
        let mut request = message!(OffsetCommitRequest {
            group_id: self.group(),
            topics: vec![message!(offset_commit_request::OffsetCommitRequestTopic {
                name,
                partitions
            })],
        });
        if !draws.one_in(4) {
            request.generation_id_or_member_epoch = self.epoch - i32::from(draws.one_in(4));
            request.member_id = self.id.clone();
            request.group_instance_id = self.instance.clone();
        }
        request
    }

    pub fn receive(&mut self, response: Response) {
        let error = match (self.protocol, response) {
            (Protocol::Classic, Response::JoinGroup(response)) => {
                if [ErrorCode::NONE, ErrorCode::MEMBER_ID_REQUIRED].contains(&response.error_code) {
                    self.id = response.member_id;
                    self.epoch = response.generation_id;
                    self.selected_assignor = response.protocol_name.unwrap_or_default();
                    self.next = Next::Sync(
                        response
                            .members
                            .into_iter()
                            .map(|member| member.member_id)
                            .collect(),
                    );
                }
                response.error_code
            }
            (Protocol::Classic, Response::SyncGroup(response)) => {
                self.next = Next::Heartbeat;
                if response.error_code == ErrorCode::NONE {
                    self.assignment = response.assignment;
                }
                response.error_code
            }
            (Protocol::Classic, Response::Heartbeat(response)) => response.error_code,
            (Protocol::Consumer, Response::ConsumerGroupHeartbeat(response)) => {
                self.epoch = response.member_epoch.max(0);
                if let Some(assignment) = response.assignment {
                    let topics =
                        assignment
                            .topic_partitions
                            .into_iter()
                            .map(|topic| TopicPartitions {
                                topic_id: topic.topic_id,
                                partitions: topic.partitions,
                                ..Default::default()
                            });
                    self.owned = topics.collect();
                }
                if self.epoch == 0 {
                    self.owned.clear();
                }
                return;
            }
            _ => return,
        };
        if error != ErrorCode::NONE {
            self.next = Next::Join;
        }
        if [ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::FENCED_INSTANCE_ID].contains(&error) {
            self.id = Str::EMPTY;
        }
    }

    fn join(&self, draws: &mut Draws) -> (i16, Request) {
        let subscription = message!(ConsumerProtocolSubscription {
            topics: self.topics.clone(),
            rack_id: self.rack.clone(),
        });
        let metadata = self
            .application
            .subscription(subscription, &self.assignment);
        let protocols = self.assignors.iter().map(|name| {
            message!(join_group_request::JoinGroupRequestProtocol {
                name: (*name).into(),
                metadata: metadata.clone()
            })
        });
        let request = message!(JoinGroupRequest {
            group_id: self.group(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: self.application.protocol_type(),
            protocols: protocols.collect(),
        });
        let old_version = if self.instance.is_some() { 5 } else { 3 };
        (draws.pick(&[old_version, 9]), Request::JoinGroup(request))
    }

    /// The leader deals the partitions of its topics to `members`.
    fn sync(&self, members: &[Str], draws: &mut Draws, image: &Image) -> (i16, Request) {
        let assignments = members.iter().zip(0..).map(|(member, first)| {
            let topics = self
                .topics
                .iter()
                .filter_map(|name| image.topics.by_name(name));
            let topics = topics.map(|topic| {
                message!(consumer_protocol_assignment::TopicPartition {
                    topic: topic.name.clone(),
                    partitions: (first..topic.partitions.len() as i32)
                        .step_by(members.len())
                        .collect(),
                })
            });
            let assignment = message!(ConsumerProtocolAssignment {
                assigned_partitions: topics.collect()
            });
            message!(sync_group_request::SyncGroupRequestAssignment {
                member_id: member.clone(),
                assignment: self.application.assignment(assignment),
            })
        });
        let mut request = message!(SyncGroupRequest {
            group_id: self.group(),
            generation_id: self.epoch,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            assignments: assignments.collect(),
        });
        if self.application == Application::Eager {
            return (4, Request::SyncGroup(request));
        }
        // KIP-559: the request repeats the protocol type and name. Some are wrong.
        let mut repeat = |name: Str| {
            if draws.one_in(16) {
                Str::from("other")
            } else {
                name
            }
        };
        request.protocol_type = Some(repeat(self.application.protocol_type()));
        request.protocol_name = Some(repeat(self.selected_assignor.clone()));
        (5, Request::SyncGroup(request))
    }

    fn consumer_heartbeat(&self, epoch: i32, draws: &mut Draws) -> (i16, Request) {
        let mut request = message!(ConsumerGroupHeartbeatRequest {
            group_id: self.group(),
            member_id: self.id.clone(),
            member_epoch: epoch,
            instance_id: self.instance.clone(),
        });
        if epoch == 0 || !draws.one_in(3) {
            request.rack_id = self.rack.clone();
            request.rebalance_timeout_ms = self.rebalance_timeout_ms;
            request.subscribed_topic_names = Some(self.topics.clone());
            request.subscribed_topic_regex = Some(self.pattern.into());
            request.server_assignor = (self.assignors == ["range"]).then(|| "range".into());
            request.topic_partitions = Some(self.owned.clone());
        }
        (1, Request::ConsumerGroupHeartbeat(request))
    }
}
