//! Messages of the metadata quorum, and between brokers and the controller.

use trialog_sim_machine::voter_set::Replica;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{
    AddRaftVoterRequest, AlterPartitionRequest, BeginQuorumEpochRequest, BrokerHeartbeatRequest,
    BrokerRegistrationRequest, EndQuorumEpochRequest, ErrorCode, FetchSnapshotRequest,
    RemoveRaftVoterRequest, UpdateRaftVoterRequest, VoteRequest,
};

use super::{Exchange, Part, Parts, each, echo};

fn metadata_log(exchange: &Exchange) -> Part {
    exchange.partition("", Uuid::METADATA_TOPIC, 0)
}

/// A message about the metadata log, with the error code of the response if there is one.
fn single(part: Part, code: Option<ErrorCode>) -> Vec<Part> {
    vec![code.into_iter().fold(part.notable(), Part::error)]
}

pub fn vote(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<VoteRequest>()?;
    let requested = each(
        &request.topics,
        |topic| &topic.partitions,
        |_, candidate| {
            metadata_log(exchange)
                .notable()
                .flag("pre_vote", candidate.pre_vote)
                .with("epoch", candidate.replica_epoch)
                .with("candidate_log_end", candidate.last_offset)
                .with("candidate_last_epoch", candidate.last_offset_epoch)
        },
    );
    Some(echo(requested, response, |response| {
        let votes = each(
            &response.topics,
            |topic| &topic.partitions,
            |_, vote| {
                metadata_log(exchange)
                    .error(vote.error_code)
                    .with("granted", vote.vote_granted)
            },
        );
        (response.error_code, votes)
    }))
}

pub fn begin_epoch(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<BeginQuorumEpochRequest>()?;
    let epoch = request.topics.first()?.partitions.first()?.leader_epoch;
    let code = response.map(|begun| {
        begun
            .topics
            .first()
            .and_then(|topic| topic.partitions.first())
            .map_or(begun.error_code, |result| result.error_code)
    });
    Some(single(metadata_log(exchange).with("epoch", epoch), code))
}

pub fn end_epoch(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<EndQuorumEpochRequest>()?;
    let epoch = request.topics.first()?.partitions.first()?.leader_epoch;
    let code = response.map(|ended| {
        ended
            .topics
            .first()
            .and_then(|topic| topic.partitions.first())
            .map_or(ended.error_code, |result| result.error_code)
    });
    Some(single(metadata_log(exchange).with("epoch", epoch), code))
}

pub fn fetch_snapshot(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<FetchSnapshotRequest>()?;
    let requested = request.topics.first()?.partitions.first()?;
    let code = response.map(|chunk| {
        chunk
            .topics
            .first()
            .and_then(|topic| topic.partitions.first())
            .map_or(chunk.error_code, |result| result.error_code)
    });
    Some(single(
        metadata_log(exchange)
            .with("end_offset", requested.snapshot_id.end_offset)
            .with("position", requested.position),
        code,
    ))
}

pub fn add_voter(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<AddRaftVoterRequest>()?;
    let part = voter(exchange, request.voter_id, request.voter_directory_id);
    Some(single(part, response.map(|response| response.error_code)))
}

pub fn remove_voter(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<RemoveRaftVoterRequest>()?;
    let part = voter(exchange, request.voter_id, request.voter_directory_id);
    Some(single(part, response.map(|response| response.error_code)))
}

pub fn update_voter(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<UpdateRaftVoterRequest>()?;
    let part = voter(exchange, request.voter_id, request.voter_directory_id).with(
        "host",
        request.listeners.first().map(|listener| &*listener.host),
    );
    Some(single(part, response.map(|response| response.error_code)))
}

fn voter(exchange: &Exchange, id: i32, directory: Uuid) -> Part {
    metadata_log(exchange).with("voter", Replica { id, directory }.to_string())
}

pub fn alter_partition(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<AlterPartitionRequest>()?;
    let requested = each(
        &request.topics,
        |topic| &topic.partitions,
        |topic, change| {
            let (mut isr, epochs): (Vec<i32>, Vec<i64>) = change
                .new_isr_with_epochs
                .iter()
                .map(|broker| (broker.broker_id, broker.broker_epoch))
                .unzip();
            isr.extend(&change.new_isr);
            exchange
                .partition("", topic.topic_id, change.partition_index)
                .notable()
                .with("isr", isr)
                .with("broker_epochs", (!epochs.is_empty()).then_some(epochs))
                .with("leader_epoch", change.leader_epoch)
                .with("partition_epoch", change.partition_epoch)
        },
    );
    Some(echo(requested, response, |response| {
        let results = each(
            &response.topics,
            |topic| &topic.partitions,
            |topic, result| {
                exchange
                    .partition("", topic.topic_id, result.partition_index)
                    .error(result.error_code)
            },
        );
        (response.error_code, results)
    }))
}

pub fn register(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<BrokerRegistrationRequest>()?;
    let part = Part::default().notable().with("broker", request.broker_id);
    Some(vec![match response {
        None => part
            .with("previous_broker_epoch", request.previous_broker_epoch)
            .with("rack", request.rack.as_deref()),
        Some(response) => part.result(response.error_code, |part| {
            part.with("broker_epoch", response.broker_epoch)
        }),
    }])
}

pub fn heartbeat(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<BrokerHeartbeatRequest>()?;
    let part = Part::default().with("broker", request.broker_id);
    Some(vec![match response {
        None => part
            .with("broker_epoch", request.broker_epoch)
            .with("metadata_offset", request.current_metadata_offset)
            .flag("want_fence", request.want_fence)
            .flag("want_shut_down", request.want_shut_down),
        Some(response) => part.result(response.error_code, |part| {
            part.with("fenced", response.is_fenced)
                .with("caught_up", response.is_caught_up)
                .flag("should_shut_down", response.should_shut_down)
        }),
    }])
}
