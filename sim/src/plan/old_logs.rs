//! The logs of a plan that do not begin at offset 0.

use serde::{Deserialize, Serialize};
use trialog_extension::import::OFFSETS_MAX;
use trialog_sim_base::names::topic_name;
use trialog_sim_base::net::ClientId;
use trialog_sim_check::Stream;
use trialog_sim_client::gap_importer::OldTopic;
use trialog_sim_client::{pipeline, queue};
use trialog_sim_env::plan::OldMetadata;
use trialog_sim_env::plan::document::Field;

use super::{ADMIN, Plan, PlanError};

/// Above this, a node takes its metadata for the result of `trialog recover`.
const METADATA_OFFSET_MAX: i64 = 1 << 39;
const METADATA_EPOCH_MAX: i32 = 1 << 30;

/// What a cluster has behind it when the run begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OldLogs {
    /// `None`: the cluster is newly formatted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<OldMetadata>,
    /// One that no client of the plan creates is ignored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<OldTopic>,
}

impl OldLogs {
    pub(super) fn is_empty(&self) -> bool {
        *self == OldLogs::default()
    }

    pub(super) fn validate(&self, field: &Field<'_>, plan: &Plan) -> Result<(), PlanError> {
        if let Some(OldMetadata {
            offset,
            epoch,
            next_producer_id,
        }) = self.metadata
        {
            let is_static = plan.cluster.dynamic_quorum.is_none();
            field.require("metadata", is_static, "expected a static quorum")?;
            let field = field.get("metadata");
            field.within("offset", offset, 1..=METADATA_OFFSET_MAX)?;
            field.within("epoch", epoch, 1..=METADATA_EPOCH_MAX)?;
            field.within(
                "next_producer_id",
                next_producer_id.unwrap_or(0),
                0..=1 << 39,
            )?;
        }
        for (index, topic) in self.topics.iter().enumerate() {
            let field = field.get("topics").at(index);
            field.within("first_offset", topic.first_offset, 1..=OFFSETS_MAX)?;
            let is_unique = (self.topics[..index].iter()).all(|other| other.name != topic.name);
            field.require("name", is_unique, "expected each topic once")?;
            field.require(
                "deletes_gap",
                !topic.deletes_gap || plan.creator_of(&topic.name).is_none_or(|id| id == ADMIN),
                "expected false: the clients of pipelines and queues read from offset 0",
            )?;
        }
        Ok(())
    }
}

impl Plan {
    /// The topics that can be old, each with a client that creates it. The admin never deletes them.
    pub(crate) fn lasting_topics(&self) -> Vec<(String, ClientId)> {
        let (clients, mut topics) = (&self.clients, Vec::new());
        for topic in &self.topics {
            if !clients.admin.deleted_topics.contains(&topic.id) {
                topics.push((topic_name(topic.id), ADMIN));
            }
        }
        for pipeline in &clients.pipelines {
            let mut members = pipeline.members.iter();
            // The other members would also write.
            if let Some(reader) = members.find(|member| member.role == pipeline::Role::Reader) {
                topics.extend([false, true].map(|is_output| {
                    let stream = Stream {
                        pipeline: pipeline.id,
                        is_output,
                        index: 0,
                    };
                    (stream.topic(), reader.id)
                }));
            }
        }
        for queue in &clients.queues {
            let owner = (queue.members.iter()).find(|member| member.role == queue::Role::Owner);
            topics.extend(owner.map(|owner| (queue.topic().to_string(), owner.id)));
        }
        topics
    }

    /// The client that creates one of [`Plan::lasting_topics`].
    pub(crate) fn creator_of(&self, topic: &str) -> Option<ClientId> {
        let mut topics = self.lasting_topics().into_iter();
        topics.find_map(|(name, creator)| (name == topic).then_some(creator))
    }
}
