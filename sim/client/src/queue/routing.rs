//! Takes a queue's client to the broker that its next request needs. The client requests the
//! metadata from every broker that it connects to, and remembers one coordinator.

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_wire::wire::metadata_response::MetadataResponseTopic;
use trialog_wire::wire::{ApiKey, ErrorCode, Str};

use super::Queue;
use crate::lookup::{self, Coordinator, Partition, Routing};
use crate::{Cx, Line, Profile};

const RETRY_BACKOFF: u64 = 250 * MILLISECOND;
/// Brokers that disagree on a leader would otherwise send the client back and forth without a pause.
const MOVE_PAUSE: u64 = 20 * MILLISECOND;
const METADATA_MAX_AGE: u64 = 5 * SECOND;

pub(super) type Link = lookup::Link<QueueRouting>;

/// The broker that a request is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Any,
    Leader(Partition),
    GroupCoordinator(Str),
    ShareCoordinator(Str, Partition),
}

/// `Some` if there is no error, so that `?` leads to a retry.
pub(super) fn ok(error: ErrorCode) -> Option<()> {
    (error == ErrorCode::NONE).then_some(())
}

#[derive(Clone, Debug)]
pub(super) struct QueueRouting {
    /// The topics to look up. The queue's own is the first.
    topics: Vec<Str>,
    metadata_expires_at: u64,
}

impl Link {
    pub(super) fn new(line: Line, profile: Profile, queue: &Queue) -> Link {
        let routing = QueueRouting {
            topics: [queue.subscription(), vec![queue.dead_letter_topic()]].concat(),
            metadata_expires_at: 0,
        };
        Link::with_routing(line, profile, routing)
    }

    /// Has the next [`Link::reach`] request the metadata.
    pub(super) fn refresh_metadata(&mut self) {
        self.routing.metadata_expires_at = 0;
    }

    /// True if the link is connected to `target`. Otherwise it takes one step towards that.
    ///
    /// The owner creates the topic after it has configured the group, so a broker that lists the
    /// topic has the group's properties.
    pub(super) fn reach(&mut self, cx: &mut Cx<'_>, target: Target) -> bool {
        if self.routing.metadata_expires_at <= cx.now {
            self.find_leaders(cx, self.routing.topics.clone());
            return false;
        }
        let coordinator = match target {
            Target::Any => return true,
            Target::Leader(partition) => return self.move_to(cx, self.leader(partition)),
            Target::GroupCoordinator(group) => Coordinator::Group(group),
            Target::ShareCoordinator(group, partition) => Coordinator::Share(group, partition),
        };
        if let Some(node) = self.coordinator(&coordinator) {
            return self.move_to(cx, Some(node));
        }
        self.forget_coordinators();
        let version = ApiKey::FindCoordinator.latest_stable_version();
        self.find_coordinator(cx, version, coordinator);
        false
    }

    fn move_to(&mut self, cx: &mut Cx<'_>, node: Option<i32>) -> bool {
        match node {
            None => self.retry(cx),
            Some(node) if cx.nodes > 1 && self.connect_to(cx, node) => {
                self.pause(cx.now, cx.paced(MOVE_PAUSE))
            }
            Some(_) => return true,
        }
        false
    }
}

impl Routing for QueueRouting {
    fn on_connected(&mut self) {
        self.metadata_expires_at = 0;
    }

    fn on_disconnected(link: &mut Link, cx: &mut Cx<'_>, was_looking_up: bool) {
        if was_looking_up {
            link.retry(cx);
        }
    }

    fn on_metadata(
        link: &mut Link,
        cx: &mut Cx<'_>,
        mut topics: Vec<MetadataResponseTopic>,
    ) -> Option<()> {
        topics.retain(|topic| !topic.partitions.is_empty());
        let queue = link.routing.topics.first();
        let has_queue = topics.iter().any(|topic| topic.name.as_ref() == queue);
        topics.into_iter().for_each(|topic| link.learn(topic));
        link.routing.metadata_expires_at = cx.now + METADATA_MAX_AGE;
        has_queue.then_some(())
    }

    fn back_off(link: &mut Link, cx: &Cx<'_>) {
        link.refresh_metadata();
        link.pause(cx.now, cx.paced(RETRY_BACKOFF));
    }
}
