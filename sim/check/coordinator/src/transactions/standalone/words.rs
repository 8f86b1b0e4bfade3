//! Describes typed requests, responses and markers in violation messages.

use trialog_sim_base::text::plain;
use trialog_txn::{Ending, Producer, Reply, Request, Response, TopicPartition, Write};

use crate::transactions::state::shown_producer;

pub(super) fn request(request: &Request) -> String {
    let protocol = |bumps_epoch: bool| if bumps_epoch { 2 } else { 1 };
    match request {
        Request::Write(
            id,
            Write::Init {
                timeout_ms,
                expected,
            },
        ) => format!(
            "InitProducerId for {id} from {}, with a timeout of {timeout_ms} ms",
            shown_producer(expected.map(|old| (old.id.0, old.epoch)))
        ),
        Request::Write(
            id,
            Write::Add {
                producer: sender,
                partitions: added,
                bumps_epoch,
            },
        ) => format!(
            "the addition of {} to {id} by {} (transaction version {})",
            partitions(added),
            producer(*sender),
            protocol(*bumps_epoch)
        ),
        Request::Write(
            id,
            Write::End {
                producer: sender,
                commit,
                bumps_epoch,
            },
        ) => format!(
            "the {} of {id} by {} (transaction version {})",
            decision(*commit),
            producer(*sender),
            protocol(*bumps_epoch)
        ),
        Request::Verify(id, sender, verified) => format!(
            "the verification of {} in {id} for {}",
            partitions(verified),
            producer(*sender)
        ),
        Request::Describe(id) => format!("DescribeTransactions for {id}"),
        Request::List(filter) => format!(
            "ListTransactions for the states {}, the producers {} and a duration of {} ms",
            plain(&Vec::from_iter(
                filter.states.iter().map(|state| state.name())
            )),
            plain(&filter.producer_ids),
            filter.older_than_ms
        ),
    }
}

pub(super) fn response(response: &Response) -> String {
    match response {
        Err(error) => error.to_string(),
        Ok(Reply::Producer(granted)) => producer(*granted),
        Ok(Reply::Rejected(errors)) if errors.is_empty() => "success".to_owned(),
        Ok(Reply::Rejected(errors)) => {
            let errors = errors.iter();
            list(errors.map(|((topic, index), error)| format!("{error} for {topic}-{index}")))
        }
        Ok(Reply::Described(state)) => format!(
            "{} ({}, timeout {} ms, start {}, partitions {})",
            state.state.name(),
            producer(state.producer),
            state.timeout_ms,
            state.start_ms,
            partitions(&state.partitions)
        ),
        Ok(Reply::Listed(listed)) => list(listed.iter().map(|one| {
            let (id, state) = (&one.transactional_id, &one.transaction_state);
            format!("{id} in {state} with producer {}", one.producer_id)
        })),
    }
}

pub(super) fn ending(ending: &Ending) -> String {
    format!(
        "{} of {} by {} in {} (transaction version {})",
        decision(ending.marker.commit),
        ending.transactional_id,
        producer(ending.marker.producer),
        partitions(&ending.partitions),
        ending.marker.version
    )
}

pub(super) fn list(items: impl Iterator<Item = String>) -> String {
    plain(&Vec::from_iter(items))
}

fn producer(producer: Producer) -> String {
    shown_producer((producer.id.0, producer.epoch))
}

fn partitions<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> String {
    let partitions = partitions.into_iter();
    list(partitions.map(|(topic, index)| format!("{topic}-{index}")))
}

fn decision(commit: bool) -> &'static str {
    if commit { "commit" } else { "abort" }
}
