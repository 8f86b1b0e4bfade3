//! The connection of a pipeline's client. It creates the topics, looks up leaders and coordinators, and moves to the broker that the next
//! request needs.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_core::ids::Uuid;
use trialog_core::wire::{
    ApiKey, ErrorCode, FindCoordinatorRequest, MetadataRequest, Request, Str,
};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::message;
use trialog_sim_base::net::ToClient;
use trialog_sim_check::Stream;

use super::Pipeline;
use crate::Cx;
use crate::session::{Profile, Session, SessionEvent};

const RETRY_BACKOFF: u64 = 100 * MILLISECOND;

/// The broker that a request is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Leader(Stream),
    /// The key type and key of FindCoordinator.
    Coordinator(i8, String),
}

/// The outcome of a request of the link's owner.
pub(super) enum Outcome {
    Response(i16, Bytes),
    Lost,
}

#[derive(Clone, Debug)]
enum Tag {
    Owner,
    Metadata,
    CreateTopics,
    FindCoordinator(Target),
}

#[derive(Clone, Debug)]
pub(super) struct Link {
    session: Session<Tag>,
    brokers: BTreeMap<Target, i32>,
    topic_ids: BTreeMap<String, Uuid>,
    /// The topics that the last Metadata response did not know.
    missing: Vec<Str>,
    /// No request is sent before this time.
    resume_at: u64,
}

/// Does a real client send the request again after this error?
pub(super) fn is_retriable(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::NOT_COORDINATOR
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::CONCURRENT_TRANSACTIONS
            | ErrorCode::UNSTABLE_OFFSET_COMMIT
            | ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::REPLICA_NOT_AVAILABLE
            | ErrorCode::OFFSET_NOT_AVAILABLE
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::NOT_ENOUGH_REPLICAS
            | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::KAFKA_STORAGE_ERROR
    )
}

/// Decodes a response; a malformed one is a violation.
pub(super) fn decode<R: Request>(
    cx: &mut Cx<'_>,
    version: i16,
    frame: Bytes,
) -> Option<R::Response> {
    Session::<Tag>::decode::<R>(cx, version, frame)
}

impl Link {
    pub fn new(profile: Profile) -> Link {
        Link {
            session: Session::new(profile),
            brokers: BTreeMap::new(),
            topic_ids: BTreeMap::new(),
            missing: Vec::new(),
            resume_at: 0,
        }
    }

    pub fn next_wake(&self) -> u64 {
        match self.session.is_up() && self.session.in_flight() == 0 {
            true => self.resume_at,
            false => self.session.next_wake(),
        }
    }

    /// May a request be sent now?
    pub fn is_idle(&self, now: u64) -> bool {
        self.session.is_up() && self.session.in_flight() == 0 && self.resume_at <= now
    }

    pub fn pause(&mut self, now: u64, nanos: u64) {
        self.resume_at = self.resume_at.max(now + nanos);
    }

    /// Backs off, and repeats the lookups at another broker, because this one may be isolated. Requests in flight are dropped.
    pub fn retry(&mut self, cx: &mut Cx<'_>) {
        self.brokers.clear();
        self.pause(cx.now, RETRY_BACKOFF);
        if cx.nodes > 1 || self.session.in_flight() > 0 {
            self.session.restart(cx);
        }
    }

    pub fn restart(&mut self, cx: &mut Cx<'_>) {
        self.brokers.clear();
        self.session.restart(cx);
    }

    pub fn topic_id(&self, stream: Stream) -> Uuid {
        let id = self.topic_ids.get(&stream.topic());
        id.copied().unwrap_or_default()
    }

    pub fn broker(&self) -> Option<i32> {
        self.session.node()
    }

    /// True if the link is connected to `target`. Otherwise it takes one step towards that.
    pub fn reach(&mut self, cx: &mut Cx<'_>, pipeline: &Pipeline, target: Target) -> bool {
        let known = self.brokers.get(&target).copied();
        match (known.filter(|_| self.topic_ids.len() == 2), target) {
            (Some(broker), _) => return !self.session.connect_to(cx, broker),
            _ if !self.missing.is_empty() => self.create_topics(cx, pipeline),
            (None, Target::Coordinator(key_type, key)) if self.topic_ids.len() == 2 => {
                let request = message!(FindCoordinatorRequest {
                    key_type,
                    key: key.clone().into()
                });
                let tag = Tag::FindCoordinator(Target::Coordinator(key_type, key));
                self.session.request_in(cx, 3, &request, tag);
            }
            (None, _) => {
                let topics = [false, true].map(|is_output| {
                    let name = Some(pipeline.stream(is_output, 0).topic().into());
                    message!(metadata_request::MetadataRequestTopic { name })
                });
                let request = message!(MetadataRequest {
                    topics: Some(topics.into()),
                    allow_auto_topic_creation: false
                });
                let version = ApiKey::Metadata.latest_stable_version();
                self.session
                    .request_in(cx, version, &request, Tag::Metadata);
            }
        }
        false
    }

    fn create_topics(&mut self, cx: &mut Cx<'_>, pipeline: &Pipeline) {
        let min_isr = if pipeline.replication_factor > 2 {
            "2"
        } else {
            "1"
        };
        let configs = [
            (
                "cleanup.policy",
                if pipeline.compacted {
                    "compact"
                } else {
                    "delete"
                },
            ),
            ("delete.retention.ms", "2000"),
            ("min.cleanable.dirty.ratio", "0.1"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
            ("internal.segment.bytes", "4000"),
            ("min.insync.replicas", min_isr),
            ("unclean.leader.election.enable", "false"),
        ];
        let tiered = pipeline.tiered.then_some(("remote.storage.enable", "true"));
        let configs = configs.into_iter().chain(tiered).map(|(name, value)| {
            message!(create_topics_request::CreatableTopicConfig {
                name: name.into(),
                value: Some(value.into())
            })
        });
        let topics = self.missing.drain(..).map(|name| {
            message!(create_topics_request::CreatableTopic {
                name,
                num_partitions: pipeline.partitions,
                replication_factor: pipeline.replication_factor,
                configs: configs.clone().collect()
            })
        });
        let request = message!(CreateTopicsRequest {
            topics: topics.collect(),
            timeout_ms: 30_000
        });
        self.session.request(cx, &request, Tag::CreateTopics);
    }

    pub fn send<R: Request>(&mut self, cx: &mut Cx<'_>, version: i16, request: &R) {
        self.session.request_in(cx, version, request, Tag::Owner);
    }

    /// Handles an event, and returns the results of the owner's requests in order.
    pub fn on_event(
        &mut self,
        cx: &mut Cx<'_>,
        pipeline: &Pipeline,
        event: Option<ToClient>,
    ) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for session_event in self.session.on_event(cx, event) {
            match session_event {
                SessionEvent::Up => {}
                SessionEvent::Lost(tags) => {
                    self.brokers.clear();
                    let is_owners = tags.iter().any(|tag| matches!(tag, Tag::Owner));
                    outcomes.extend(is_owners.then_some(Outcome::Lost));
                }
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => {
                    let has_learned = match tag {
                        Tag::Owner => {
                            outcomes.push(Outcome::Response(version, frame));
                            continue;
                        }
                        Tag::Metadata => self.learn_leaders(cx, pipeline, version, frame),
                        Tag::CreateTopics => false,
                        Tag::FindCoordinator(target) => {
                            let found = decode::<FindCoordinatorRequest>(cx, version, frame);
                            let found = found.filter(|found| found.error_code == ErrorCode::NONE);
                            let broker = found.map(|found| found.node_id);
                            self.brokers.extend(broker.map(|broker| (target, broker)));
                            broker.is_some()
                        }
                    };
                    if !has_learned {
                        self.retry(cx);
                    }
                }
            }
        }
        outcomes
    }

    /// False unless both topics exist.
    fn learn_leaders(
        &mut self,
        cx: &mut Cx<'_>,
        pipeline: &Pipeline,
        version: i16,
        frame: Bytes,
    ) -> bool {
        let metadata = decode::<MetadataRequest>(cx, version, frame).unwrap_or_default();
        for topic in metadata.topics {
            let name = topic.name.unwrap_or_default();
            if topic.error_code != ErrorCode::NONE {
                if !self.topic_ids.contains_key(name.as_str()) {
                    self.missing.push(name);
                }
                continue;
            }
            self.topic_ids.insert(name.to_string(), topic.topic_id);
            for partition in topic.partitions.iter().filter(|p| p.leader_id >= 0) {
                let index = partition.partition_index.unsigned_abs().into();
                let stream = pipeline.stream(name.ends_with("output"), index);
                self.brokers
                    .insert(Target::Leader(stream), partition.leader_id);
            }
        }
        let streams = || pipeline.streams(false).chain(pipeline.streams(true));
        let is_led = |stream| self.brokers.contains_key(&Target::Leader(stream));
        if !streams().all(is_led) {
            // The next lookup goes to another broker, which may know more.
            self.pause(cx.now, RETRY_BACKOFF);
            if cx.nodes > 1 {
                self.session.restart(cx);
            }
        }
        self.topic_ids.len() == 2
    }
}
