//! What producers assume.

use trialog_sim_base::text::plain;
use trialog_wire::wire::produce_response::PartitionProduceResponse;
use trialog_wire::wire::{ErrorCode, ProduceRequest, ProduceResponse};

use super::metadata::address;
use super::results::{Topic, distinct, one_per_partition};
use super::{Checked, Context, ensure};

pub(super) fn produce(
    request: &ProduceRequest,
    response: &ProduceResponse,
    _: Context<'_>,
) -> Checked {
    // Java throws on another partition, and waits for a missing one until the delivery times out
    // (`Sender.handleProduceResponse`). The producer of brod crashes on both.
    one_per_partition(
        request.topic_data.iter().map(|topic| {
            Topic::new(&topic.name, topic.topic_id, &topic.partition_data, |data| {
                data.index
            })
        }),
        response.responses.iter().map(|topic| {
            Topic::new(
                &topic.name,
                topic.topic_id,
                &topic.partition_responses,
                |result| result.index,
            )
        }),
    )?;
    // Clients replace a broker's address with one from here (KIP-951).
    let endpoints = &response.node_endpoints;
    distinct("an endpoint", endpoints.iter().map(|node| node.node_id))?;
    for node in endpoints {
        address(node.node_id, &node.host, node.port)?;
    }
    let topics = response.responses.iter();
    topics
        .flat_map(|topic| &topic.partition_responses)
        .try_for_each(partition)
}

fn partition(result: &PartitionProduceResponse) -> Checked {
    let (index, error) = (result.index, result.error_code);
    // sarama and brod add a record's index to it, also for a duplicate.
    ensure!(
        error != ErrorCode::NONE || result.base_offset >= 0,
        "acknowledges partition {index} without an offset"
    );
    // librdkafka walks them along with the batch, and fails every record of it
    // (`rd_kafka_msgbatch_handle_Produce_result_record_errors`).
    let invalid = Vec::from_iter(result.record_errors.iter().map(|record| record.batch_index));
    ensure!(
        invalid.is_empty()
            || (error != ErrorCode::NONE && invalid[0] >= 0 && invalid.is_sorted_by(|a, b| a < b)),
        "has {error} for partition {index}, with errors for the records {}",
        plain(&invalid)
    );
    // Clients keep the leader with the highest epoch.
    let leader = &result.current_leader;
    ensure!(
        leader.leader_id < 0 || (error != ErrorCode::NONE && leader.leader_epoch >= 0),
        "has {error} for partition {index}, with the leader {} in epoch {}",
        leader.leader_id,
        leader.leader_epoch
    );
    Ok(())
}
