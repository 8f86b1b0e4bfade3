//! An unreliable group member that also acts as an operator. It sends every group API in every version, and reads no records.
//!
//! It follows the protocol often enough for its group to stabilize. In between it hangs, keeps heartbeating while it ignores a
//! rebalance, restarts, changes protocol and subscription, and uses stale epochs or the ids of other members. The model in
//! The model of the coordinator knows the right response to each request, so this client checks little.

mod admin;
mod membership;
mod offsets;
mod transaction;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::{GroupNo, TopicNo};
use trialog_sim_base::names::{group_name, topic_number};
use trialog_sim_base::net::ToClient;
use trialog_sim_base::text::plain;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{
    ApiKey, ErrorCode, FindCoordinatorRequest, MetadataRequest, Request, Str,
};

use crate::lookup::{Coordinator, coordinator_node};
use crate::session::{Profile, Session, SessionEvent};
use crate::{Client, Cx};
use membership::Membership;
pub use offsets::METADATA_MAX_BYTES;
use offsets::Selection;
use transaction::Transaction;

/// The group that all fuzzers join. They use the next number for a group without members.
pub const GROUP: GroupNo = 8;
/// In the last fifth of each period all fuzzers leave, so that their group can be deleted, expire or change its type.
const PERIOD: u64 = 20 * SECOND;

/// The behaviour of a fuzzer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Its client id in the plan.
    pub id: usize,
    /// The average number of incarnations, out of four, that use the classic protocol.
    pub classic_share: u64,
    /// The usual subscription.
    pub topics: Vec<TopicNo>,
    /// Each kind of misbehaviour affects about one in this many requests.
    pub rarity: u64,
    /// The transaction protocol in which it also commits offsets: 1 or 2, or 0 for none.
    #[serde(default)]
    pub transaction_version: u8,
    /// How it connects.
    pub connection: Profile,
}

/// How a request identifies its member.
#[derive(Clone, Debug, Default)]
struct Identity {
    member: Str,
    instance: Option<Str>,
    /// The generation or member epoch.
    epoch: i32,
}

impl Identity {
    /// A client that is no member.
    fn anonymous() -> Identity {
        Identity {
            epoch: -1,
            ..Identity::default()
        }
    }
}

/// See the module documentation.
#[derive(Clone, Debug)]
pub struct GroupFuzzer {
    settings: Settings,
    session: Session<ApiKey>,
    coordinator: Option<i32>,
    /// The id and partition count of each topic.
    topics: BTreeMap<TopicNo, (Uuid, i32)>,
    membership: Option<Membership>,
    transaction: Transaction,
    /// The partitions of its last commit.
    committed: Selection,
    /// Recent identities of other members and of earlier incarnations.
    seen: Vec<Identity>,
    /// The request in flight has a wrong identity, so its response says nothing about the membership.
    is_forged: bool,
    next_request: u64,
    next_metadata: u64,
    stopped: bool,
}

fn one_in(cx: &mut Cx<'_>, count: u64) -> bool {
    cx.below(count, 1) == 0
}

fn pick<T: Clone>(cx: &mut Cx<'_>, options: &[T]) -> T {
    options[usize::try_from(cx.below(options.len() as u64, 2)).unwrap_or(0)].clone()
}

/// The latest version for half of the requests, else any from `min` on.
fn pick_version(cx: &mut Cx<'_>, api: ApiKey, min: i16) -> i16 {
    let latest = api.latest_stable_version();
    let all: Vec<i16> = (min.max(*api.versions().start())..=latest).collect();
    if one_in(cx, 2) {
        latest
    } else {
        pick(cx, &all)
    }
}

fn pick_instance(cx: &mut Cx<'_>) -> Str {
    format!("instance-{}", cx.below(4, 3)).into()
}

fn decode<R: Request>(cx: &mut Cx<'_>, version: i16, frame: Bytes) -> Option<R::Response> {
    Session::<ApiKey>::decode::<R>(cx, version, frame)
}

impl GroupFuzzer {
    /// A fuzzer that starts at once.
    #[must_use]
    pub fn new(settings: Settings) -> GroupFuzzer {
        GroupFuzzer {
            session: Session::new(settings.connection),
            settings,
            coordinator: None,
            topics: BTreeMap::new(),
            membership: None,
            transaction: Transaction::default(),
            committed: Selection::new(),
            seen: vec![Identity {
                member: "unknown".into(),
                instance: None,
                epoch: 1,
            }],
            is_forged: false,
            next_request: 0,
            next_metadata: 0,
            stopped: false,
        }
    }

    fn is_idle(&self) -> bool {
        self.session.is_free()
    }

    /// `factor` makes one kind of misbehaviour rarer than the others.
    fn misbehaves(&self, cx: &mut Cx<'_>, factor: u64) -> bool {
        one_in(cx, self.settings.rarity * factor)
    }

    fn send<R: Request>(&mut self, cx: &mut Cx<'_>, version: i16, request: &R) {
        self.session.request_in(cx, version, request, R::API);
    }

    fn send_next(&mut self, cx: &mut Cx<'_>) {
        self.is_forged = false;
        if self.next_metadata <= cx.now {
            self.next_metadata = cx.now
                + if self.topics.is_empty() {
                    SECOND
                } else {
                    5 * SECOND
                };
            return self.send(
                cx,
                12,
                &MetadataRequest {
                    topics: None,
                    ..Default::default()
                },
            );
        }
        if self.advance_transaction(cx) {
            return;
        }
        let Some(coordinator) = self.coordinator else {
            let version = pick_version(cx, ApiKey::FindCoordinator, 0);
            let request = Coordinator::Group(group_name(GROUP).into()).request(version);
            return self.send(cx, version, &request);
        };
        if cx.nodes > 1 && self.session.connect_to(cx, coordinator) {
            return;
        }
        if let Some(group_id) = self.transactional_commit_due(cx) {
            return self.commit(cx, Some(group_id));
        }
        let is_break = cx.now % PERIOD >= PERIOD / 5 * 4;
        match cx.below(10, 5) {
            _ if self.membership.is_some() && (is_break || self.misbehaves(cx, 6)) => {
                self.leave(cx)
            }
            0 | 1 => self.commit(cx, None),
            2 => self.fetch(cx),
            3 => self.administer(cx),
            4 | 5 if self.transaction.is_open() => {
                self.delete_offsets(cx, self.transaction.group_id.clone())
            }
            _ if is_break => self.administer(cx),
            _ => self.participate(cx),
        }
    }

    /// Returns the error code, if it may come from the coordinator.
    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        api: ApiKey,
        version: i16,
        frame: Bytes,
    ) -> Option<ErrorCode> {
        match api {
            ApiKey::Metadata => {
                let topics = decode::<MetadataRequest>(cx, version, frame)?
                    .topics
                    .into_iter();
                let topics = topics.filter_map(|topic| {
                    Some((
                        topic_number(&topic.name?)?,
                        (topic.topic_id, i32::try_from(topic.partitions.len()).ok()?),
                    ))
                });
                self.topics = topics.collect();
                None
            }
            ApiKey::FindCoordinator => {
                let response = decode::<FindCoordinatorRequest>(cx, version, frame)?;
                self.coordinator = coordinator_node(&response).ok();
                let text = response.error_message.as_deref();
                if self.coordinator.is_some() && (1..4).contains(&version) && text != Some("NONE") {
                    cx.violate(
                        Invariant::Protocol,
                        format!(
                            "FindCoordinator v{version} succeeded with the message {}, not NONE",
                            plain(&text)
                        ),
                    );
                }
                None
            }
            ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::Heartbeat
            | ApiKey::ConsumerGroupHeartbeat => self.on_member_response(cx, api, version, frame),
            _ => self.on_admin_response(cx, api, version, frame),
        }
    }

    fn remember(&mut self, identity: Identity) {
        self.seen.insert(0, identity);
        self.seen.truncate(6);
    }

    fn end_membership(&mut self) {
        if let Some(membership) = self.membership.take() {
            self.remember(membership.identity);
        }
    }

    /// The group for the next request: sometimes the one without members, or an invalid one.
    fn group_id(&mut self, cx: &mut Cx<'_>) -> Str {
        if !self.misbehaves(cx, 4) {
            return group_name(GROUP).into();
        }
        self.is_forged = true;
        if one_in(cx, 4) {
            Str::EMPTY
        } else {
            group_name(GROUP + 1).into()
        }
    }

    /// The identity for the next request, which is sometimes wrong.
    fn identity(&mut self, cx: &mut Cx<'_>) -> Identity {
        let mut identity = self
            .membership
            .as_ref()
            .map_or_else(Identity::anonymous, |membership| {
                membership.identity.clone()
            });
        if self.misbehaves(cx, 1) {
            self.is_forged = true;
            match cx.below(8, 6) {
                0 => identity = Identity::anonymous(),
                1 | 2 => identity = pick(cx, &self.seen),
                3 => identity.instance = Some(pick_instance(cx)),
                _ => identity.epoch += pick(cx, &[-3, -2, -1, -1, -1, 1]),
            }
        }
        identity
    }
}

impl Client for GroupFuzzer {
    fn name(&self) -> String {
        "a group fuzzer".to_owned()
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for session_event in self.session.on_event(cx, event) {
            match session_event {
                SessionEvent::Up => {}
                SessionEvent::Lost(lost) => {
                    self.coordinator = None;
                    if !lost.is_empty() || !self.transaction.is_open() {
                        self.transaction = Transaction::default();
                    }
                }
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } if self.transaction.is_waiting => {
                    self.on_transaction_response(cx, tag, version, frame);
                }
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => {
                    let error = self.on_response(cx, tag, version, frame);
                    if matches!(
                        error,
                        Some(ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE)
                    ) {
                        self.coordinator = None;
                    }
                    let pause_max = if self.misbehaves(cx, 4) {
                        6 * SECOND
                    } else {
                        300 * MILLISECOND
                    };
                    self.next_request = cx.now + cx.below(pause_max, 4);
                }
            }
        }
        if !self.stopped && self.is_idle() && self.next_request <= cx.now {
            if cx.is_load_paused && !self.transaction.is_open() {
                self.next_request = cx.now + SECOND;
            } else {
                self.send_next(cx);
            }
        }
    }

    fn next_wake(&self) -> u64 {
        match (self.stopped, self.is_idle()) {
            (true, _) => u64::MAX,
            (false, true) => self.next_request,
            (false, false) => self.session.next_wake(),
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
        self.transaction = Transaction::default();
        self.end_membership();
    }

    fn wind_down(&mut self, _now: u64) {
        self.stopped = true;
    }
}
