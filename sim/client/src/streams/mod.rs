//! The instances of a Kafka Streams application that uses a streams group (KIP-1071).
//!
//! They join, run their tasks, commit offsets and restart, but read no records: the coordinator's model checks every response that they get.
//! Once the faults end, the group must become stable, and each thread must run the tasks that the coordinator shows for it.

mod instance;
mod operator;
mod thread;

use serde::{Deserialize, Serialize};
use trialog_metadata::OFFSETS_TOPIC;
use trialog_sim_base::ids::TopicNo;
use trialog_sim_base::message;
use trialog_sim_base::names::topic_name;
use trialog_sim_base::net::ClientId;
use trialog_sim_base::text::Nanos;
use trialog_wire::wire::Str;
use trialog_wire::wire::streams_group_heartbeat_request::{TopicInfo, Topology};

pub use instance::Instance;

use crate::{Cx, Profile};

/// The subtopology that reads the repartition topic. The other one writes it.
const STATEFUL: &str = "1";

/// An application, whose group is `streams-<id>`. It repartitions one topic, and aggregates that in a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Application {
    /// Its number.
    pub id: u32,
    /// The source topic, and optionally a second one that is joined with the repartition topic.
    pub topics: Vec<TopicNo>,
    /// The replication factor of its internal topics.
    pub replication_factor: i16,
    /// Its instances.
    pub members: Vec<Settings>,
}

/// One process of an application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Its client id in the plan.
    pub id: ClientId,
    /// `num.stream.threads`. Each thread is a member of the group.
    pub threads: u8,
    /// Its threads have instance ids.
    #[serde(rename = "static")]
    pub is_static: bool,
    /// The mean time between the requests of a thread.
    pub interval: Nanos,
    /// Restarts, lost responses, stalls and invalid joins each occur about once in this many opportunities; 0 for none.
    pub rarity: u64,
    /// How it connects.
    pub connection: Profile,
}

impl Application {
    /// The id of its group.
    #[must_use]
    pub fn group(&self) -> Str {
        format!("streams-{}", self.id).into()
    }

    /// The repartition topic and the changelog.
    fn internal_topics(&self) -> [Str; 2] {
        ["repartition", "changelog"].map(|suffix| format!("streams-{}-{suffix}", self.id).into())
    }

    /// The first input topic of a subtopology.
    fn input(&self, subtopology: &str) -> Str {
        let [repartition, _] = self.internal_topics();
        if subtopology == STATEFUL {
            repartition
        } else {
            topic_name(self.topics[0]).into()
        }
    }

    fn topology(&self) -> Topology {
        let [repartition, changelog] = self.internal_topics();
        let joined = Vec::from_iter(
            self.topics
                .get(1)
                .map(|topic| Str::from(topic_name(*topic))),
        );
        let copartitioned = message!(streams_group_heartbeat_request::CopartitionGroup {
            source_topics: vec![0],
            repartition_source_topics: vec![0]
        });
        let stateless = message!(streams_group_heartbeat_request::Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec![self.input("0")],
            repartition_sink_topics: vec![repartition.clone()]
        });
        let stateful = message!(streams_group_heartbeat_request::Subtopology {
            subtopology_id: STATEFUL.into(),
            copartition_groups: vec![copartitioned; joined.len()],
            source_topics: joined,
            repartition_source_topics: vec![self.internal(repartition, "delete")],
            state_changelog_topics: vec![self.internal(changelog, "compact")]
        });
        Topology {
            epoch: 1,
            subtopologies: vec![stateless, stateful],
            ..Default::default()
        }
    }

    /// A topology that is invalid, or stale, or another than the group's. The last two need a group, which would otherwise adopt them.
    fn wrong_topology(&self, cx: &mut Cx<'_>, has_group: bool) -> Topology {
        let mut topology = self.topology();
        let [first, second] = &mut topology.subtopologies[..] else {
            unreachable!("two subtopologies")
        };
        match cx.below(if has_group { 6 } else { 2 }, 1) {
            0 => first.source_topics.push(OFFSETS_TOPIC.into()),
            1 => {
                // A cycle without a source.
                second.repartition_sink_topics = std::mem::take(&mut first.repartition_sink_topics);
                (second.source_topics, second.copartition_groups) = Default::default();
            }
            2 => topology.epoch -= 1,
            3 => topology.epoch += 1,
            _ => second.state_changelog_topics.clear(),
        }
        topology
    }

    fn internal(&self, name: Str, policy: &'static str) -> TopicInfo {
        let configs = [("retention.ms", "-1"), ("cleanup.policy", policy)].map(|(key, value)| {
            message!(streams_group_heartbeat_request::KeyValue {
                key: key.into(),
                value: value.into()
            })
        });
        TopicInfo {
            name,
            replication_factor: self.replication_factor,
            topic_configs: configs.into(),
            ..Default::default()
        }
    }
}

/// True once in `odds` times, and never for 0.
fn one_in(cx: &mut Cx<'_>, odds: u64) -> bool {
    odds > 0 && cx.below(odds, 2) == 0
}
