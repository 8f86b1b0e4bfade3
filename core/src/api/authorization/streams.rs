//! The permissions of the streams group APIs.

use trialog_base::acl::Operation::{Describe, Read};
use trialog_wire::streams_group_describe_response::DescribedGroup;
use trialog_wire::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};

use super::denied::Order;
use super::{Gate, Rule};
use crate::api::groups::streams::{check_topic_names, topic_names};

/// The handler rejects invalid names first, as in Kafka, and checks Create once it knows the missing topics.
#[expect(clippy::result_large_err, reason = "the error is the response")]
pub const HEARTBEAT: Rule<StreamsGroupHeartbeatRequest> = Rule(
    "Read on Group, and Describe on each Topic of the topology; for missing internal topics, Create on Topic or on Cluster",
    |gate, request| {
        let checked =
            gate.group(Read, &request.group_id)
                .and_then(|()| match check_topic_names(request) {
                    Ok(()) => {
                        topic_names(request).try_for_each(|topic| gate.topic(Describe, topic))
                    }
                    Err(_) => Ok(()),
                });
        checked.map_err(|error_code| StreamsGroupHeartbeatResponse {
            error_code,
            ..Default::default()
        })
    },
);

/// [`filter_description`] checks the topics.
pub const DESCRIBE: Rule<StreamsGroupDescribeRequest> = Rule(
    "Describe on Group, and Describe on each Topic of the topology",
    |gate, request| {
        gate.remove(&mut request.group_ids, Order::First, |gate, id| {
            let error_code = gate.group(Describe, id).err()?;
            Some(DescribedGroup {
                group_id: id.clone(),
                error_code,
                ..Default::default()
            })
        });
        Ok(())
    },
);

pub const UPDATE_DESCRIPTION: Rule<StreamsGroupTopologyDescriptionUpdateRequest> =
    Rule("Read on Group", |gate, request| {
        let checked = gate.group(Read, &request.group_id);
        checked.map_err(|error_code| StreamsGroupTopologyDescriptionUpdateResponse {
            error_code,
            ..Default::default()
        })
    });

/// Replaces a description with an error if its topology has a topic that the client may not describe.
pub fn filter_description(gate: &mut Gate, group: &mut DescribedGroup) {
    let subtopologies = group
        .topology
        .as_ref()
        .and_then(|topology| topology.subtopologies.as_ref());
    let checked = subtopologies
        .into_iter()
        .flatten()
        .try_for_each(|subtopology| {
            let internal = [
                &subtopology.repartition_source_topics,
                &subtopology.state_changelog_topics,
            ];
            let mut names = (internal.into_iter().flatten().map(|topic| &topic.name))
                .chain(&subtopology.source_topics)
                .chain(&subtopology.repartition_sink_topics);
            names.try_for_each(|name| gate.topic(Describe, name))
        });
    if let Err(error_code) = checked {
        *group = DescribedGroup {
            group_id: group.group_id.clone(),
            error_code,
            error_message: Some("The group uses a topic that the client may not describe.".into()),
            ..Default::default()
        };
    }
}
