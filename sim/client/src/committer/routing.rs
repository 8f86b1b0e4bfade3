//! Takes a committer to a leader or a coordinator. It trusts both until a request fails.

use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::message;
use trialog_wire::wire::metadata_response::MetadataResponseTopic;
use trialog_wire::wire::{ErrorCode, Str};

use crate::lookup::{self, Coordinator, Routing};
use crate::{Cx, Line, Profile};

const RETRY_BACKOFF: u64 = 100 * MILLISECOND;
/// The first version of FindCoordinator that has all kinds of coordinator.
pub(super) const FIND_VERSION: i16 = 6;

pub(super) type Link = lookup::Link<CommitterRouting>;

/// The last lookup of a leader.
#[derive(Clone, Debug, Default)]
pub(super) struct CommitterRouting {
    index: i32,
    is_topic_missing: bool,
}

impl Link {
    pub(super) fn new(profile: Profile) -> Link {
        Link::with_routing(Line::First, profile, CommitterRouting::default())
    }

    /// The leader of a partition. If it is unknown, the link looks it up.
    pub(super) fn find_leader(&mut self, cx: &mut Cx<'_>, topic: Str, index: i32) -> Option<i32> {
        let leader = self.id_of(&topic).and_then(|id| self.leader((id, index)));
        if leader.is_none() {
            self.routing.index = index;
            self.find_leaders(cx, vec![topic]);
        }
        leader
    }

    /// True if the link is connected to the leader of a topic with one partition. Otherwise it
    /// takes one step towards that, which may create the topic.
    pub(super) fn reach_own_topic(&mut self, cx: &mut Cx<'_>, name: Str) -> bool {
        if std::mem::take(&mut self.routing.is_topic_missing) {
            let topic = message!(create_topics_request::CreatableTopic {
                name,
                num_partitions: 1,
                replication_factor: -1
            });
            let request = message!(CreateTopicsRequest {
                topics: vec![topic],
                timeout_ms: 30_000
            });
            self.create_topics(cx, &request);
            return false;
        }
        let leader = self.find_leader(cx, name, 0);
        leader.is_some_and(|node| !self.connect_to(cx, node))
    }

    /// The same for a coordinator.
    pub(super) fn reach_coordinator(&mut self, cx: &mut Cx<'_>, coordinator: Coordinator) -> bool {
        if let Some(node) = self.coordinator(&coordinator) {
            return !self.connect_to(cx, node);
        }
        self.find_coordinator(cx, FIND_VERSION, coordinator);
        false
    }
}

impl Routing for CommitterRouting {
    fn on_disconnected(link: &mut Link, _: &mut Cx<'_>, _: bool) {
        link.forget_leaders();
    }

    fn on_metadata(
        link: &mut Link,
        _: &mut Cx<'_>,
        mut topics: Vec<MetadataResponseTopic>,
    ) -> Option<()> {
        let topic = topics.pop()?;
        link.routing.is_topic_missing = topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let mut partitions = topic.partitions.iter();
        let partition = partitions.find(|each| each.partition_index == link.routing.index)?;
        (partition.leader_id >= 0).then(|| link.learn(topic))
    }

    fn back_off(link: &mut Link, cx: &Cx<'_>) {
        link.forget_leaders();
        link.pause_at_least(cx.now, RETRY_BACKOFF);
    }
}
