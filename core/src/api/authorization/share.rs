//! The permissions of the APIs of share groups.

use trialog_base::acl::Operation::{ClusterAction, Delete, Describe, Read};
use trialog_share::state::messages::StateRequest;
use trialog_wire::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use trialog_wire::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use trialog_wire::ids::Uuid;
use trialog_wire::share_group_describe_response::DescribedGroup;
use trialog_wire::{self as wire};

use super::denied::Order;
use super::{Checked, Gate, Rule};

/// Turns a failed check into a response with only a top-level error.
macro_rules! or_reject {
    ($checked:expr, $response:ident) => {
        $checked.map_err(|error_code| wire::$response {
            error_code,
            ..Default::default()
        })
    };
}

pub const HEARTBEAT: Rule<wire::ShareGroupHeartbeatRequest> = Rule(
    "Read on Group, and Describe on each subscribed Topic",
    |gate, request| {
        or_reject!(
            gate.group(Read, &request.group_id),
            ShareGroupHeartbeatResponse
        )?;
        let mut topics = request.subscribed_topic_names.iter().flatten();
        or_reject!(
            topics.try_for_each(|topic| gate.topic(Describe, topic)),
            ShareGroupHeartbeatResponse
        )
    },
);

/// The merge checks the topics.
pub const DESCRIBE: Rule<wire::ShareGroupDescribeRequest> = Rule(
    "Describe on Group, and Describe on each assigned Topic",
    |gate, request| {
        gate.remove(&mut request.group_ids, Order::First, |gate, id| {
            Some(DescribedGroup {
                error_code: gate.group(Describe, id).err()?,
                group_id: id.clone(),
                ..Default::default()
            })
        });
        Ok(())
    },
);

/// The handler checks the topics of the session, and rejects a request without a group.
pub const FETCH: Rule<wire::ShareFetchRequest> =
    Rule("Read on Group, and Read on Topic", |gate, request| {
        or_reject!(
            request
                .group_id
                .iter()
                .try_for_each(|id| gate.group(Read, id)),
            ShareFetchResponse
        )
    });

/// As [`FETCH`].
pub const ACKNOWLEDGE: Rule<wire::ShareAcknowledgeRequest> =
    Rule("Read on Group, and Read on Topic", |gate, request| {
        or_reject!(
            request
                .group_id
                .iter()
                .try_for_each(|id| gate.group(Read, id)),
            ShareAcknowledgeResponse
        )
    });

pub const ALTER_OFFSETS: Rule<wire::AlterShareGroupOffsetsRequest> =
    Rule("Read on Group, and Read on Topic", |gate, request| {
        or_reject!(
            gate.group(Read, &request.group_id),
            AlterShareGroupOffsetsResponse
        )?;
        gate.remove(&mut request.topics, Order::First, |gate, topic| {
            let error_code = gate.topic(Read, &topic.topic_name).err()?;
            Some(AlterShareGroupOffsetsResponseTopic {
                topic_name: topic.topic_name.clone(),
                // Kafka reveals the id, and with it that the topic exists.
                topic_id: Uuid::ZERO,
                partitions: gate.list(&topic.partitions, |_, partition| {
                    AlterShareGroupOffsetsResponsePartition {
                        partition_index: partition.partition_index,
                        error_code,
                        ..Default::default()
                    }
                }),
                ..Default::default()
            })
        });
        Ok(())
    });

pub const DELETE_OFFSETS: Rule<wire::DeleteShareGroupOffsetsRequest> =
    Rule("Delete on Group, and Read on Topic", |gate, request| {
        or_reject!(
            gate.group(Delete, &request.group_id),
            DeleteShareGroupOffsetsResponse
        )?;
        gate.remove(&mut request.topics, Order::First, |gate, topic| {
            Some(DeleteShareGroupOffsetsResponseTopic {
                error_code: gate.topic(Read, &topic.topic_name).err()?,
                topic_name: topic.topic_name.clone(),
                ..Default::default()
            })
        });
        Ok(())
    });

pub const INITIALIZE_STATE: Rule<wire::InitializeShareGroupStateRequest> = state();
pub const READ_STATE: Rule<wire::ReadShareGroupStateRequest> = state();
pub const WRITE_STATE: Rule<wire::WriteShareGroupStateRequest> = state();
pub const DELETE_STATE: Rule<wire::DeleteShareGroupStateRequest> = state();
pub const SUMMARIZE_STATE: Rule<wire::ReadShareGroupStateSummaryRequest> = state();

const fn state<R: StateRequest>() -> Rule<R> {
    Rule("ClusterAction on Cluster", check_state)
}

fn check_state<R: StateRequest>(gate: &mut Gate, request: &mut R) -> Checked<R> {
    gate.cluster(ClusterAction).map_err(|error| {
        let (_, operations) = std::mem::take(request).into_operations();
        R::response(gate.list(operations, |_, (partition, _)| (partition, Err(error))))
    })
}
