//! A connection of a queue's client, with one request in flight. It moves to the broker that the next request needs.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_core::ids::Uuid;
use trialog_core::wire::{
    ApiKey, ErrorCode, FindCoordinatorRequest, MetadataRequest, Request, Str,
};
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::message;
use trialog_sim_base::net::ToClient;

use super::Queue;
use crate::session::{Profile, Session, SessionEvent};
use crate::{Cx, Line};

const RETRY_BACKOFF: u64 = 250 * MILLISECOND;
/// Brokers that disagree on a leader would otherwise send the client back and forth without a pause.
const MOVE_PAUSE: u64 = 20 * MILLISECOND;
const METADATA_MAX_AGE: u64 = 5 * SECOND;

/// A topic id and a partition index.
pub(super) type Partition = (Uuid, i32);

/// The broker that a request is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Any,
    Leader(Partition),
    GroupCoordinator(Str),
    ShareCoordinator(Str, Partition),
}

/// The end of a request.
pub(super) struct Reply {
    pub api: ApiKey,
    /// The version and the frame; `None` if the connection was lost.
    response: Option<(i16, Bytes)>,
}

impl Reply {
    pub fn decode<R: Request>(&self, cx: &mut Cx<'_>) -> Option<R::Response> {
        let (version, frame) = self.response.clone()?;
        Session::<ApiKey>::decode::<R>(cx, version, frame)
    }
}

/// `Some` if there is no error, so that `?` leads to a retry.
pub(super) fn ok(error: ErrorCode) -> Option<()> {
    (error == ErrorCode::NONE).then_some(())
}

#[derive(Clone, Debug)]
pub(super) struct Link {
    session: Session<ApiKey>,
    /// The topics to look up. The queue's own is the first.
    names: Vec<Str>,
    topic_ids: BTreeMap<Str, Uuid>,
    leaders: BTreeMap<Partition, i32>,
    /// The key and the node of the last coordinator that was found.
    coordinator: Option<(Str, i32)>,
    metadata_expires_at: u64,
    resume_at: u64,
}

impl Link {
    pub fn new(line: Line, profile: Profile, queue: &Queue) -> Link {
        Link {
            session: Session::on(line, profile),
            names: [queue.subscription(), vec![queue.dead_letter_topic()]].concat(),
            topic_ids: BTreeMap::new(),
            leaders: BTreeMap::new(),
            coordinator: None,
            metadata_expires_at: 0,
            resume_at: 0,
        }
    }

    /// Whether it is connected, and has no request in flight.
    pub fn is_free(&self) -> bool {
        self.session.is_up() && self.session.in_flight() == 0
    }

    pub fn is_idle(&self, now: u64) -> bool {
        self.is_free() && self.resume_at <= now
    }

    pub fn next_wake(&self) -> u64 {
        if self.is_free() {
            self.resume_at
        } else {
            self.session.next_wake()
        }
    }

    pub fn pause(&mut self, now: u64, nanos: u64) {
        self.resume_at = now.saturating_add(nanos);
    }

    /// Backs off, and repeats the lookups at another broker, because this one may be isolated.
    pub fn retry(&mut self, cx: &mut Cx<'_>) {
        (self.coordinator, self.metadata_expires_at) = (None, 0);
        self.pause(cx.now, cx.paced(RETRY_BACKOFF));
        if cx.nodes > 1 {
            self.restart(cx);
        }
    }

    /// Has the next [`Link::reach`] request the metadata.
    pub fn refresh_metadata(&mut self) {
        self.metadata_expires_at = 0;
    }

    pub fn restart(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
    }

    /// The partitions of a topic; none if it is unknown.
    pub fn partitions(&self, topic: &Str) -> Vec<Partition> {
        let id = self.topic_ids.get(topic);
        self.leaders
            .keys()
            .filter(|(topic, _)| Some(topic) == id)
            .copied()
            .collect()
    }

    pub fn leader(&self, partition: Partition) -> Option<i32> {
        self.leaders
            .get(&partition)
            .copied()
            .filter(|node| *node >= 0)
    }

    /// True if the link is connected to `target`. Otherwise it takes one step towards that.
    ///
    /// The owner creates the topic after it has configured the group, so a broker that lists the topic has the group's properties.
    pub fn reach(&mut self, cx: &mut Cx<'_>, target: Target) -> bool {
        if self.metadata_expires_at <= cx.now {
            let topics = self.names.iter().map(|name| {
                message!(metadata_request::MetadataRequestTopic {
                    name: Some(name.clone())
                })
            });
            let request = message!(MetadataRequest {
                topics: Some(topics.collect()),
                allow_auto_topic_creation: false
            });
            self.send(cx, &request);
            return false;
        }
        let (key_type, key) = match target {
            Target::Any => return true,
            Target::Leader(partition) => return self.move_to(cx, self.leader(partition)),
            Target::GroupCoordinator(group) => (0, group),
            Target::ShareCoordinator(group, (topic, index)) => {
                (2, format!("{group}:{topic}:{index}").into())
            }
        };
        if let Some((_, node)) = self.coordinator.as_ref().filter(|(known, _)| *known == key) {
            return self.move_to(cx, Some(*node));
        }
        self.send(
            cx,
            &message!(FindCoordinatorRequest {
                key_type,
                coordinator_keys: vec![key]
            }),
        );
        false
    }

    fn move_to(&mut self, cx: &mut Cx<'_>, node: Option<i32>) -> bool {
        match node {
            None => self.retry(cx),
            Some(node) if cx.nodes > 1 && self.session.connect_to(cx, node) => {
                self.pause(cx.now, cx.paced(MOVE_PAUSE))
            }
            Some(_) => return true,
        }
        false
    }

    pub fn send<R: Request>(&mut self, cx: &mut Cx<'_>, request: &R) {
        self.send_in(cx, R::API.latest_stable_version(), request);
    }

    pub fn send_in<R: Request>(&mut self, cx: &mut Cx<'_>, version: i16, request: &R) {
        self.session.request_in(cx, version, request, R::API);
    }

    /// Handles an event, and returns the end of a request that the link's owner has sent.
    pub fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) -> Option<Reply> {
        let mut reply = None;
        for event in self.session.on_event(cx, event) {
            match event {
                SessionEvent::Up => self.metadata_expires_at = 0,
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => {
                    reply = Some(Reply {
                        api: tag,
                        response: Some((version, frame)),
                    })
                }
                SessionEvent::Lost(apis) => {
                    self.coordinator = None;
                    reply = reply.or(apis.first().map(|api| Reply {
                        api: *api,
                        response: None,
                    }));
                }
            }
        }
        let reply = reply?;
        let learned = match reply.api {
            ApiKey::Metadata => self.learn_leaders(cx, &reply),
            ApiKey::FindCoordinator => self.learn_coordinator(cx, &reply),
            _ => return Some(reply),
        };
        if learned.is_none() {
            self.retry(cx);
        }
        None
    }

    fn learn_leaders(&mut self, cx: &mut Cx<'_>, reply: &Reply) -> Option<()> {
        let mut has_queue = false;
        for topic in reply
            .decode::<MetadataRequest>(cx)?
            .topics
            .into_iter()
            .filter(|topic| !topic.partitions.is_empty())
        {
            self.leaders
                .extend(topic.partitions.iter().map(|partition| {
                    (
                        (topic.topic_id, partition.partition_index),
                        partition.leader_id,
                    )
                }));
            has_queue |= topic.name.as_ref() == self.names.first();
            self.topic_ids.insert(topic.name?, topic.topic_id);
        }
        self.metadata_expires_at = cx.now + METADATA_MAX_AGE;
        has_queue.then_some(())
    }

    fn learn_coordinator(&mut self, cx: &mut Cx<'_>, reply: &Reply) -> Option<()> {
        let found = reply
            .decode::<FindCoordinatorRequest>(cx)?
            .coordinators
            .pop()?;
        ok(found.error_code).map(|()| self.coordinator = Some((found.key, found.node_id)))
    }
}
