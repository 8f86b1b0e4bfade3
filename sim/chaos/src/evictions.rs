//! Removes members from their groups, as the expiry of their sessions would. A default session of 45 s would take most of a run.

use std::task::Poll;

use trialog_coordinator::partition_for;
use trialog_sim_base::clock::SECOND;
use trialog_sim_hosted::{Call, Hosted};
use trialog_wire::wire::leave_group_request::MemberIdentity;
use trialog_wire::wire::{
    ConsumerGroupHeartbeatRequest, ErrorCode, LeaveGroupRequest, Request,
    ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest,
};

use crate::history::{Member, Protocol};

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const LEAVE_EPOCH: i32 = -1;
const RETRIABLE: [ErrorCode; 3] = [
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
];

#[derive(Debug, Default)]
pub struct Evictions {
    pending: Vec<Eviction>,
}

#[derive(Debug)]
struct Eviction {
    member: Member,
    at: u64,
    call: Option<Call>,
}

impl Evictions {
    pub fn add(&mut self, members: impl IntoIterator<Item = Member>, at: u64) {
        self.pending
            .extend(members.into_iter().map(|member| Eviction {
                member,
                at,
                call: None,
            }));
    }

    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Retries each eviction until the coordinator has decided it.
    pub fn advance(&mut self, cluster: &mut Hosted) {
        self.pending.retain_mut(|eviction| {
            eviction.at > cluster.now()
                || eviction
                    .advance(cluster)
                    .is_none_or(|code| RETRIABLE.contains(&code))
        });
    }
}

impl Eviction {
    fn advance(&mut self, cluster: &mut Hosted) -> Option<ErrorCode> {
        let (group_id, member_id) = (
            self.member.group.clone().into(),
            self.member.id.clone().into(),
        );
        let member_epoch = LEAVE_EPOCH;
        Some(match self.member.protocol {
            Protocol::Classic => {
                let members = vec![MemberIdentity {
                    member_id,
                    ..Default::default()
                }];
                self.exchange(
                    cluster,
                    &LeaveGroupRequest {
                        group_id,
                        members,
                        ..Default::default()
                    },
                )?
                .error_code
            }
            Protocol::Consumer => {
                self.exchange(
                    cluster,
                    &ConsumerGroupHeartbeatRequest {
                        group_id,
                        member_id,
                        member_epoch,
                        ..Default::default()
                    },
                )?
                .error_code
            }
            Protocol::Share => {
                self.exchange(
                    cluster,
                    &ShareGroupHeartbeatRequest {
                        group_id,
                        member_id,
                        member_epoch,
                        ..Default::default()
                    },
                )?
                .error_code
            }
            Protocol::Streams => {
                self.exchange(
                    cluster,
                    &StreamsGroupHeartbeatRequest {
                        group_id,
                        member_id,
                        member_epoch,
                        ..Default::default()
                    },
                )?
                .error_code
            }
        })
    }

    /// Sends the request to the coordinator, or takes its response.
    fn exchange<R: Request>(&mut self, cluster: &mut Hosted, request: &R) -> Option<R::Response> {
        if let Some(call) = &self.call {
            let Poll::Ready(response) = cluster.poll_call::<R>(call) else {
                return None;
            };
            self.call = None;
            return response;
        }
        let partitions = cluster
            .view()
            .image()?
            .topics
            .by_name(OFFSETS_TOPIC)?
            .partitions
            .len();
        let coordinator = cluster.view().leader(
            OFFSETS_TOPIC,
            partition_for(&self.member.group, partitions).0,
        )?;
        self.call = Some(cluster.call(coordinator, request, SECOND));
        None
    }
}
