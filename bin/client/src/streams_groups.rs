//! Describes streams groups (KIP-1071).

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trialog_wire::wire::streams_group_describe_response::{Member, Subtopology, TaskIds};
use trialog_wire::wire::{ApiKey, ErrorCode, Str, StreamsGroupDescribeRequest};

use super::cluster::Client;
use super::error::{Error, Result};
use super::groups::{Description, MemberDescription};
use super::topic_partition::TopicPartition;

/// A stream thread and its tasks, which are named as in Kafka Streams: subtopology, underscore, partition.
#[derive(Clone, Serialize)]
#[allow(missing_docs)]
pub struct Thread {
    pub process_id: String,
    /// `application.server`.
    pub endpoint: Option<String>,
    pub active_tasks: Vec<String>,
    pub standby_tasks: Vec<String>,
}

/// `None` if there is no such streams group.
pub(super) fn describe(client: &mut Client, id: &Str) -> Result<Option<Description>> {
    let broker = client.coordinator(id)?;
    if !client.supports(&broker, ApiKey::StreamsGroupDescribe)? {
        return Ok(None);
    }
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![id.clone()],
        ..Default::default()
    };
    let mut groups = client.call(&broker, &request)?.groups;
    let group = groups.pop().ok_or_else(|| Error::omitted(id))?;
    match group.error_code {
        ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNSUPPORTED_VERSION => return Ok(None),
        code => Error::check(
            code,
            group.error_message.as_ref(),
            format_args!("describe group {id}"),
        )?,
    }
    let subtopologies = group
        .topology
        .and_then(|topology| topology.subtopologies)
        .unwrap_or_default();
    let inputs = task_inputs(client, &subtopologies)?;
    Ok(Some(Description {
        group_type: "streams",
        protocol_type: "streams".into(),
        state: group.group_state,
        assignor: group.assignor_name.unwrap_or_default(),
        members: group
            .members
            .into_iter()
            .map(|thread| member(thread, &inputs))
            .collect(),
    }))
}

/// The partitions that each task reads. The topics of one subtopology may have different partition counts.
fn task_inputs(
    client: &mut Client,
    subtopologies: &[Subtopology],
) -> Result<BTreeMap<String, Vec<TopicPartition>>> {
    let mut inputs: BTreeMap<String, Vec<TopicPartition>> = BTreeMap::new();
    for subtopology in subtopologies {
        let repartitioned = subtopology
            .repartition_source_topics
            .iter()
            .map(|topic| &topic.name);
        for name in subtopology.source_topics.iter().chain(repartitioned) {
            for partition in client
                .find_topic(name)?
                .iter()
                .flat_map(|topic| &topic.partitions)
            {
                let index = partition.partition_index;
                inputs
                    .entry(task_name(&subtopology.subtopology_id, index))
                    .or_default()
                    .push(TopicPartition::new(name, index));
            }
        }
    }
    Ok(inputs)
}

fn member(member: Member, inputs: &BTreeMap<String, Vec<TopicPartition>>) -> MemberDescription {
    let names = |list: &[TaskIds]| {
        Vec::from_iter(list.iter().flat_map(|tasks| {
            tasks
                .partitions
                .iter()
                .map(|index| task_name(&tasks.subtopology_id, *index))
        }))
    };
    let thread = Thread {
        process_id: member.process_id.to_string(),
        endpoint: member
            .user_endpoint
            .map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)),
        active_tasks: names(&member.assignment.active_tasks),
        standby_tasks: names(&member.assignment.standby_tasks),
    };
    let partitions = BTreeSet::from_iter(
        thread
            .active_tasks
            .iter()
            .filter_map(|task| inputs.get(task))
            .flatten(),
    );
    MemberDescription {
        id: member.member_id,
        client_id: member.client_id,
        host: member.client_host,
        partitions: partitions.into_iter().cloned().collect(),
        thread: Some(thread),
    }
}

fn task_name(subtopology: &str, partition: i32) -> String {
    format!("{subtopology}_{partition}")
}
