//! The records that a typed request calls for, and the responses that it may get.

use std::collections::BTreeMap;

use trialog_base::time::Instant;
use trialog_txn::{Filter, Reply, Request, Response, Write};
use trialog_wire::wire::list_transactions_response::TransactionState;
use trialog_wire::wire::{ErrorCode, Str};

use crate::transactions::replay::Producer;
use crate::transactions::responses::{
    explains_add, explains_end, explains_grant, explains_init_error,
};
use crate::transactions::state::{LAST_EPOCH, State, Status};

/// A request without a response.
#[derive(Debug)]
pub(super) struct OpenRequest {
    pub request: Request,
    /// The unused producer id that came with it.
    pub spare: Option<trialog_txn::Producer>,
    /// Until then it waits for the markers of its transactional id.
    pub deadline: Instant,
}

impl OpenRequest {
    /// Whether it is a cause of this legal transition of `id`.
    pub fn calls_for(&self, id: &Str, before: Option<&State>, next: &State) -> bool {
        let write = match &self.request {
            Request::Write(of, write) if of == id => write,
            _ => return false,
        };
        let Some(before) = before else {
            return matches!(write, Write::Init { .. })
                && self.spare.map(pair) == Some(next.producer);
        };
        let (next_id, _) = next.successor();
        if next_id != before.producer.0 && self.spare.is_none_or(|spare| spare.id.0 != next_id) {
            return false;
        }
        match (write, next.status) {
            (Write::Init { .. }, status) => status == Status::Empty || is_fence(before, next),
            (
                Write::Add {
                    producer,
                    partitions,
                    ..
                },
                Status::Ongoing,
            ) => {
                pair(*producer) == before.producer
                    && before.partitions.union(partitions).eq(&next.partitions)
            }
            (
                &Write::End {
                    producer,
                    commit,
                    bumps_epoch,
                },
                Status::Prepare(decided),
            ) => {
                (pair(producer), commit, bumps_epoch)
                    == (before.producer, decided, next.bumps_epoch)
            }
            (
                &Write::End {
                    producer,
                    commit,
                    bumps_epoch: false,
                },
                Status::Complete(_),
            ) => (pair(producer), Status::Complete(commit)) == (before.producer, before.status),
            (Write::End { producer, .. }, Status::Complete(_)) => before.follows(pair(*producer)),
            (Write::Add { .. } | Write::End { .. }, _) => false,
        }
    }

    /// Whether `response` fits the successive `states` of its transactional id.
    pub fn may_get(&self, response: &Response, states: &[Option<&State>]) -> bool {
        let error = response.as_ref().err().copied().unwrap_or(ErrorCode::NONE);
        let granted = match response {
            Ok(Reply::Producer(producer)) => pair(*producer),
            _ => (-1, -1),
        };
        // These requests do not say which transaction they mean, and a deposed coordinator has an
        // earlier one. So only a record that is written for the request explains its success.
        let needs_record = response.is_ok()
            && matches!(
                self.request,
                Request::Write(
                    _,
                    Write::Add {
                        bumps_epoch: false,
                        ..
                    } | Write::End {
                        bumps_epoch: false,
                        ..
                    }
                )
            );
        let mut candidates = states.iter().skip(usize::from(needs_record));
        candidates.any(|&state| match &self.request {
            request if error == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {
                let needs_id = state.is_none_or(|state| state.producer.1 >= LAST_EPOCH);
                needs_id && request.may_need_producer_id() && self.spare.is_none()
            }
            &Request::Write(
                _,
                Write::Init {
                    timeout_ms,
                    expected,
                },
            ) => match error {
                ErrorCode::NONE => explains_grant(states, expected.map(pair), granted, timeout_ms),
                _ => explains_init_error(state, expected.map(pair), error),
            },
            &Request::Write(
                _,
                Write::End {
                    producer,
                    commit,
                    bumps_epoch,
                },
            ) => explains_end(state, pair(producer), commit, bumps_epoch, (error, granted)),
            Request::Write(
                _,
                Write::Add {
                    producer,
                    partitions,
                    ..
                },
            )
            | Request::Verify(_, producer, partitions) => partitions.iter().all(|partition| {
                let rejected = match response {
                    Ok(Reply::Rejected(errors)) => errors.get(partition).copied(),
                    _ => None,
                };
                explains_add(state, pair(*producer), partition, rejected.unwrap_or(error))
            }),
            Request::Describe(_) => describes(response, state),
            Request::List(_) => false,
        })
    }
}

pub(super) fn pair(producer: trialog_txn::Producer) -> Producer {
    (producer.id.0, producer.epoch)
}

/// Whether a legal transition aborts an open transaction in a new epoch.
pub(super) fn is_fence(before: &State, next: &State) -> bool {
    (before.status, next.status) == (Status::Ongoing, Status::Prepare(false))
        && next.producer != before.producer
}

pub(super) fn describes(response: &Response, state: Option<&State>) -> bool {
    match (response, state) {
        (Ok(Reply::Described(described)), Some(state)) => {
            described.state.name() == state.status.name()
                && pair(described.producer) == state.producer
                && described.timeout_ms == state.timeout_ms
                && described.start_ms == state.start_ms
                && described.partitions == state.partitions
        }
        (Err(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND), None) => true,
        _ => false,
    }
}

pub(super) fn is_list_of(
    states: &BTreeMap<Str, State>,
    filter: &Filter,
    now_ms: i64,
    listed: &[TransactionState],
) -> bool {
    let expected = states.iter().filter(|(_, state)| {
        filter
            .states
            .iter()
            .any(|named| named.name() == state.status.name())
            && (filter.producer_ids.is_empty() || filter.producer_ids.contains(&state.producer.0))
            && now_ms - state.start_ms > filter.older_than_ms
    });
    let expected = expected.map(|(id, state)| (id, state.producer.0, state.status.name()));
    expected.eq(listed.iter().map(|row| {
        (
            &row.transactional_id,
            row.producer_id,
            &*row.transaction_state,
        )
    }))
}
