//! Takes a pipeline's client to the broker that its next request needs. The client creates missing
//! topics, and trusts its leaders and coordinators until a request fails.

use bytes::Bytes;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::message;
use trialog_sim_check::Stream;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::metadata_response::MetadataResponseTopic;
use trialog_wire::wire::{ErrorCode, Request, Str};

use super::Pipeline;
use crate::lookup::{self, Coordinator, Routing};
use crate::session::Session;
use crate::{Cx, Line, Profile};

const RETRY_BACKOFF: u64 = 100 * MILLISECOND;

pub(super) type Link = lookup::Link<PipelineRouting>;

/// The broker that a request is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Leader(Stream),
    GroupCoordinator(String),
    TransactionCoordinator(String),
}

#[derive(Clone, Debug)]
pub(super) struct PipelineRouting {
    pipeline: Pipeline,
    /// The input and the output.
    topics: [Str; 2],
    /// The topics that the last Metadata response did not know.
    missing: Vec<Str>,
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
    Session::<()>::decode::<R>(cx, version, frame)
}

impl Link {
    pub(super) fn new(profile: Profile, pipeline: &Pipeline) -> Link {
        let routing = PipelineRouting {
            pipeline: pipeline.clone(),
            topics: [false, true].map(|is_output| pipeline.stream(is_output, 0).topic().into()),
            missing: Vec::new(),
        };
        Link::with_routing(Line::First, profile, routing)
    }

    pub(super) fn restart(&mut self, cx: &mut Cx<'_>) {
        self.forget_leaders();
        self.forget_coordinators();
        self.reconnect(cx);
    }

    pub(super) fn topic_id(&self, stream: Stream) -> Uuid {
        self.id_of(&stream.topic()).unwrap_or_default()
    }

    /// True if the link is connected to `target`. Otherwise it takes one step towards that.
    pub(super) fn reach(&mut self, cx: &mut Cx<'_>, target: Target) -> bool {
        if !self.has_topics() {
            self.find_topics(cx);
            return false;
        }
        let coordinator = match target {
            Target::Leader(stream) => {
                let Some(node) = self.leader_of(stream) else {
                    self.find_topics(cx);
                    return false;
                };
                return !self.connect_to(cx, node);
            }
            Target::GroupCoordinator(group) => Coordinator::Group(group.into()),
            Target::TransactionCoordinator(id) => Coordinator::Transaction(id.into()),
        };
        if let Some(node) = self.coordinator(&coordinator) {
            return !self.connect_to(cx, node);
        }
        self.find_coordinator(cx, 3, coordinator);
        false
    }

    fn has_topics(&self) -> bool {
        let mut topics = self.routing.topics.iter();
        topics.all(|topic| self.id_of(topic).is_some())
    }

    fn leader_of(&self, stream: Stream) -> Option<i32> {
        self.leader((self.topic_id(stream), stream.index))
    }

    fn find_topics(&mut self, cx: &mut Cx<'_>) {
        if self.routing.missing.is_empty() {
            self.find_leaders(cx, self.routing.topics.to_vec());
        } else {
            self.create_missing(cx);
        }
    }

    fn create_missing(&mut self, cx: &mut Cx<'_>) {
        let pipeline = &self.routing.pipeline;
        let topics = self.routing.missing.drain(..).map(|name| {
            let is_output = name == self.routing.topics[1];
            let configs = topic_configs(pipeline, is_output).map(|(name, value)| {
                message!(create_topics_request::CreatableTopicConfig {
                    name: name.into(),
                    value: Some(value.into())
                })
            });
            message!(create_topics_request::CreatableTopic {
                name,
                num_partitions: pipeline.partitions,
                replication_factor: pipeline.replication_factor,
                configs: configs.collect()
            })
        });
        let request = message!(CreateTopicsRequest {
            topics: topics.collect(),
            timeout_ms: 30_000
        });
        self.create_topics(cx, &request);
    }
}

fn topic_configs(
    pipeline: &Pipeline,
    is_output: bool,
) -> impl Iterator<Item = (&'static str, String)> {
    let retention_bytes = pipeline.output_retention_bytes.filter(|_| is_output);
    let policy = match (pipeline.compacted, retention_bytes) {
        (false, _) => "delete",
        (true, None) => "compact",
        (true, Some(_)) => "compact,delete",
    };
    // The output has few records, and retention deletes only closed segments.
    let segment_bytes = retention_bytes.map_or(4000, |_| 1500);
    let min_isr = if pipeline.replication_factor > 2 {
        2
    } else {
        1
    };
    let numbers = [
        (
            "delete.retention.ms",
            pipeline.delete_retention_ms.map_or(2000, i64::from),
        ),
        ("retention.ms", -1),
        ("retention.bytes", retention_bytes.map_or(-1, i64::from)),
        ("internal.segment.bytes", segment_bytes),
        ("min.insync.replicas", min_isr),
    ];
    let rolled = pipeline.segment_ms.map(|ms| ("segment.ms", ms.into()));
    // The broker's local retention may exceed the topic's total one, which is invalid.
    let local = retention_bytes.filter(|_| pipeline.tiered);
    let local = local.map(|bytes| ("local.retention.bytes", i64::from(bytes / 4)));
    let numbers = numbers.into_iter().chain(rolled).chain(local);
    let texts = [
        ("cleanup.policy", policy),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("unclean.leader.election.enable", "false"),
    ];
    let tiered = pipeline.tiered.then_some(("remote.storage.enable", "true"));
    let texts = texts.into_iter().chain(tiered);
    (texts.map(|(name, text)| (name, text.to_owned())))
        .chain(numbers.map(|(name, number)| (name, number.to_string())))
}

impl Routing for PipelineRouting {
    fn on_disconnected(link: &mut Link, _cx: &mut Cx<'_>, _was_looking_up: bool) {
        link.forget_leaders();
    }

    fn on_metadata(
        link: &mut Link,
        cx: &mut Cx<'_>,
        topics: Vec<MetadataResponseTopic>,
    ) -> Option<()> {
        for mut topic in topics {
            if topic.error_code == ErrorCode::NONE {
                // A leader that another broker has named stays in the cache.
                topic
                    .partitions
                    .retain(|partition| partition.leader_id >= 0);
                link.learn(topic);
            } else {
                let missing = topic.name.filter(|name| link.id_of(name).is_none());
                link.routing.missing.extend(missing);
            }
        }
        let pipeline = &link.routing.pipeline;
        let mut streams = pipeline.streams(false).chain(pipeline.streams(true));
        if streams.any(|stream| link.leader_of(stream).is_none()) {
            // The next lookup goes to another broker, which may know more.
            link.pause_at_least(cx.now, RETRY_BACKOFF);
            if cx.nodes > 1 {
                link.reconnect(cx);
            }
        }
        link.has_topics().then_some(())
    }

    fn back_off(link: &mut Link, cx: &Cx<'_>) {
        link.forget_leaders();
        link.pause_at_least(cx.now, RETRY_BACKOFF);
    }
}
