//! A connection that looks up leaders and coordinators, and caches them. Its owner receives only
//! the replies to its own requests. A [`Routing`] decides when the cache is stale.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_sim_base::net::ToClient;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::metadata_response::MetadataResponseTopic;
use trialog_wire::wire::{
    ApiKey, CreateTopicsRequest, FindCoordinatorRequest, MetadataRequest, Request, Str,
};

use super::{Coordinator, Leaders, coordinator_node, metadata_request};
use crate::session::{Session, SessionEvent};
use crate::{Cx, Line, Profile};

/// A topic id and a partition index.
pub type Partition = (Uuid, i32);

/// When a kind of client repeats its lookups, and which metadata it needs.
pub trait Routing: Sized {
    /// Called on every new connection.
    fn on_connected(&mut self) {}

    /// The connection is lost, and the coordinators are forgotten.
    fn on_disconnected(link: &mut Link<Self>, cx: &mut Cx<'_>, was_looking_up: bool);

    /// Applies a Metadata response with [`Link::learn`]. `None` leads to a retry.
    fn on_metadata(
        link: &mut Link<Self>,
        cx: &mut Cx<'_>,
        topics: Vec<MetadataResponseTopic>,
    ) -> Option<()>;

    /// Pauses after a failure, and has the leaders looked up again.
    fn back_off(link: &mut Link<Self>, cx: &Cx<'_>);
}

/// The end of a request.
pub struct Reply {
    pub api: ApiKey,
    /// The version and the frame; `None` if the connection was lost, with all later requests.
    pub response: Option<(i16, Bytes)>,
}

impl Reply {
    pub fn decode<R: Request>(&self, cx: &mut Cx<'_>) -> Option<R::Response> {
        let (version, frame) = self.response.clone()?;
        Session::<Tag>::decode::<R>(cx, version, frame)
    }
}

#[derive(Clone, Debug)]
enum Tag {
    Owner(ApiKey),
    Metadata,
    CreateTopics,
    FindCoordinator(Coordinator),
}

#[derive(Clone, Debug)]
pub struct Link<P> {
    pub routing: P,
    session: Session<Tag>,
    topic_ids: BTreeMap<Str, Uuid>,
    leaders: Leaders<Partition>,
    /// The highest leader epoch that it has learned for each partition, and its leader.
    newest: BTreeMap<Partition, (i32, i32)>,
    coordinators: BTreeMap<Coordinator, i32>,
    /// No request is sent before this time.
    resume_at: u64,
}

impl<P: Routing> Link<P> {
    pub fn with_routing(line: Line, profile: Profile, routing: P) -> Link<P> {
        Link {
            routing,
            session: Session::on(line, profile),
            topic_ids: BTreeMap::new(),
            leaders: Leaders::default(),
            newest: BTreeMap::new(),
            coordinators: BTreeMap::new(),
            resume_at: 0,
        }
    }

    /// Whether it is connected, and has no request in flight.
    pub fn is_free(&self) -> bool {
        self.session.is_free()
    }

    /// Whether a request may be sent now.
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

    /// Replaces the current pause, if any.
    pub fn pause(&mut self, now: u64, nanos: u64) {
        self.resume_at = now.saturating_add(nanos);
    }

    pub fn pause_at_least(&mut self, now: u64, nanos: u64) {
        self.resume_at = self.resume_at.max(now + nanos);
    }

    /// Backs off, and repeats the lookups at another broker, because this one may be isolated.
    /// Requests in flight are dropped.
    pub fn retry(&mut self, cx: &mut Cx<'_>) {
        self.forget_coordinators();
        P::back_off(self, cx);
        if cx.nodes > 1 || self.session.in_flight() > 0 {
            self.reconnect(cx);
        }
    }

    /// Reconnects to any broker, and keeps the cache.
    pub fn reconnect(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
    }

    /// Reconnects to `node`; false if it is already there.
    pub fn connect_to(&mut self, cx: &mut Cx<'_>, node: i32) -> bool {
        self.session.connect_to(cx, node)
    }

    pub fn broker(&self) -> Option<i32> {
        self.session.node()
    }

    pub fn id_of(&self, topic: &str) -> Option<Uuid> {
        self.topic_ids.get(topic).copied()
    }

    /// The partitions of a topic; none if it is unknown.
    pub fn partitions(&self, topic: &str) -> Vec<Partition> {
        let id = self.id_of(topic);
        let all = self.leaders.partitions();
        all.filter(|(topic, _)| Some(*topic) == id).collect()
    }

    pub fn leader(&self, partition: Partition) -> Option<i32> {
        self.leaders.of(partition)
    }

    /// Whether it has returned to the leader of an earlier epoch, which an isolated broker has named.
    pub fn has_outdated_leader(&self, partition: Partition) -> bool {
        let leaders = self.leader(partition).zip(self.newest.get(&partition));
        leaders.is_some_and(|(cached, (_, newest))| cached != *newest)
    }

    pub fn coordinator(&self, coordinator: &Coordinator) -> Option<i32> {
        self.coordinators.get(coordinator).copied()
    }

    /// Caches a topic's id and leaders, whatever their epochs.
    pub fn learn(&mut self, topic: MetadataResponseTopic) {
        let id = topic.topic_id;
        for partition in topic.partitions {
            let key = (id, partition.partition_index);
            self.leaders.insert(key, &partition);
            let learned = (partition.leader_epoch, partition.leader_id);
            let newest = self.newest.entry(key).or_insert(learned);
            *newest = learned.max(*newest);
        }
        self.topic_ids.extend(topic.name.map(|name| (name, id)));
    }

    pub fn forget_leaders(&mut self) {
        self.leaders = Leaders::default();
    }

    pub fn forget_coordinators(&mut self) {
        self.coordinators.clear();
    }

    pub fn find_leaders(&mut self, cx: &mut Cx<'_>, topics: Vec<Str>) {
        let version = ApiKey::Metadata.latest_stable_version();
        let request = metadata_request(Some(version), Some(topics));
        self.session
            .request_in(cx, version, &request, Tag::Metadata);
    }

    pub fn find_coordinator(&mut self, cx: &mut Cx<'_>, version: i16, coordinator: Coordinator) {
        let tag = Tag::FindCoordinator(coordinator.clone());
        self.session
            .request_in(cx, version, &coordinator.request(version), tag);
    }

    /// Creates topics that a lookup did not find. The next lookup shows the result.
    pub fn create_topics(&mut self, cx: &mut Cx<'_>, request: &CreateTopicsRequest) {
        self.session.request(cx, request, Tag::CreateTopics);
    }

    pub fn send<R: Request>(&mut self, cx: &mut Cx<'_>, request: &R) {
        self.send_in(cx, R::API.latest_stable_version(), request);
    }

    pub fn send_in<R: Request>(&mut self, cx: &mut Cx<'_>, version: i16, request: &R) {
        self.session
            .request_in(cx, version, request, Tag::Owner(R::API));
    }

    /// Handles an event, and returns the replies to the owner's requests in order.
    pub fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) -> Vec<Reply> {
        let mut replies = Vec::new();
        for event in self.session.on_event(cx, event) {
            match event {
                SessionEvent::Up => self.routing.on_connected(),
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => replies.extend(self.on_response(cx, tag, version, frame)),
                SessionEvent::Lost(tags) => replies.extend(self.on_lost(cx, &tags)),
            }
        }
        replies
    }

    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        tag: Tag,
        version: i16,
        frame: Bytes,
    ) -> Option<Reply> {
        let learned = match tag {
            Tag::Owner(api) => {
                let response = Some((version, frame));
                return Some(Reply { api, response });
            }
            Tag::Metadata => Session::<Tag>::decode::<MetadataRequest>(cx, version, frame)
                .and_then(|response| P::on_metadata(self, cx, response.topics)),
            Tag::FindCoordinator(coordinator) => {
                Session::<Tag>::decode::<FindCoordinatorRequest>(cx, version, frame)
                    .and_then(|response| coordinator_node(&response).ok())
                    .map(|node| _ = self.coordinators.insert(coordinator, node))
            }
            Tag::CreateTopics => None,
        };
        if learned.is_none() {
            self.retry(cx);
        }
        None
    }

    fn on_lost(&mut self, cx: &mut Cx<'_>, tags: &[Tag]) -> Option<Reply> {
        // A lookup is never in flight together with another request.
        let reply = match tags.first() {
            Some(&Tag::Owner(api)) => Some(Reply {
                api,
                response: None,
            }),
            Some(_) | None => None,
        };
        let was_looking_up = reply.is_none() && !tags.is_empty();
        self.forget_coordinators();
        P::on_disconnected(self, cx, was_looking_up);
        reply
    }
}
