//! The transaction model for a state machine that runs outside a node.
//!
//! It has the transitions and responses of the cluster's model. It also knows which requests wait at
//! each decision, and there are no delays, so its causes and deadlines are exact.

mod request;
mod words;

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::limits::Limit;
use trialog_base::config::{Config, broker_key};
use trialog_base::time::{Instant, Now};
use trialog_coordinator::{Cause, Record, TraceEvent, Waiter};
use trialog_sim_base::Invariant;
use trialog_txn::{Ending, Reply, Request, Response, Transactions};
use trialog_wire::wire::{ErrorCode, Str};

use super::state::{self, Shown, State, Status};
use request::{OpenRequest, describes, is_fence, is_list_of, pair};

type Checked = Result<(), (Invariant, String)>;

/// The checker of one coordinator and its successors.
#[derive(Debug, Default)]
pub struct Standalone {
    /// The record at each offset, before any compaction.
    log: Vec<(Str, Option<State>)>,
    /// The replay of `log`.
    states: BTreeMap<Str, State>,
    requests: BTreeMap<Waiter, OpenRequest>,
    /// The wall-clock time of the last load.
    loaded_ms: i64,
    next_deadline: Option<Instant>,
}

/// One call of the state machine.
struct Call<'a> {
    now: Now,
    config: &'a Config,
    cause: Cause,
    /// The offset of its first record.
    start: usize,
}

impl Standalone {
    /// Checks the events up to the end of one call of the machine, which has returned `endings`.
    ///
    /// # Errors
    /// The violated invariant, and the difference from the model.
    pub fn check(
        &mut self,
        now: Now,
        config: &Config,
        events: Vec<TraceEvent<Transactions>>,
        endings: &[Ending],
    ) -> Checked {
        let mut requested_id = None;
        for event in events {
            if let TraceEvent::Loaded { end, .. } = event {
                self.load(end.0 as usize, now);
            } else if let TraceEvent::Request {
                context, request, ..
            } = event
            {
                requested_id = request.transactional_id().cloned();
                let wait_ms = config.get(broker_key::ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MAX_MS);
                let open = OpenRequest {
                    request,
                    spare: context.spare,
                    deadline: after(now, wait_ms),
                };
                self.requests.insert(context.waiter, open);
            } else if let TraceEvent::Decided {
                cause,
                records,
                responses,
                state,
                ..
            } = event
            {
                let call = Call {
                    now,
                    config,
                    cause,
                    start: self.log.len(),
                };
                for record in records {
                    self.check_record(&call, record)?;
                }
                for (waiter, response) in responses {
                    self.check_response(&call, waiter, &response)?;
                }
                self.check_state(requested_id.as_ref(), &state)?;
                self.check_endings(&call, endings)?;
                self.check_progress(&call)?;
            }
        }
        self.next_deadline = self.earliest_deadline(now, config);
        Ok(())
    }

    /// The time by which the coordinator must act without a request.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.next_deadline
    }

    fn load(&mut self, end: usize, now: Now) {
        self.log.truncate(end);
        let latest = BTreeMap::from_iter(self.log.iter().map(|(id, state)| (id, state)));
        self.states = latest
            .into_iter()
            .filter_map(|(id, state)| Some((id.clone(), state.clone()?)))
            .collect();
        self.requests.clear();
        self.loaded_ms = now.wall.0;
    }

    fn is_full(&self, config: &Config) -> bool {
        self.states.len() >= config.limit(Limit::TransactionalIds)
    }

    fn check_record(&mut self, call: &Call<'_>, record: Record) -> Checked {
        let Some((id, next)) = state::decode(record.key, record.value) else {
            return mismatch("a record is not a state of a transactional id".to_owned());
        };
        if let Some(why) = self.wrong_change(call, &id, next.as_ref()) {
            let (before, next) = (Shown(self.states.get(&id)), Shown(next.as_ref()));
            return mismatch(format!(
                "a record changes {id} from {before} to {next} {why}"
            ));
        }
        match &next {
            Some(next) => self.states.insert(id.clone(), next.clone()),
            None => self.states.remove(&id),
        };
        self.log.push((id, next));
        Ok(())
    }

    fn wrong_change(
        &self,
        call: &Call<'_>,
        id: &Str,
        next: Option<&State>,
    ) -> Option<&'static str> {
        let before = self.states.get(id);
        let is_due = |state: &State| {
            let expiry = state.expiry(call.config);
            call.now.wall.0 - expiry.since_ms >= expiry.limit_ms
        };
        match (before, next) {
            _ if !state::is_legal(before, next) => Some("although Kafka has no such transition"),
            (_, None) => (!before.is_some_and(is_due)).then_some("before it has expired"),
            (_, Some(next)) if next.update_ms != call.now.wall.0 => Some("with a wrong time"),
            (None, _) if self.is_full(call.config) => Some("beyond the limit on transactional ids"),
            (Some(before), _) if before.status.is_ending() => {
                let is_reported = call.cause == Cause::Action && call.start == self.log.len();
                (!is_reported).then_some("before its markers are committed")
            }
            (Some(before), Some(next)) if is_fence(before, next) && is_due(before) => None,
            (_, Some(next)) => {
                let mut requests = self.requests.values();
                let is_requested = requests.any(|open| open.calls_for(id, before, next));
                (!is_requested).then_some("without a request for that")
            }
        }
    }

    /// The state of `id` before the call, and after each of its records.
    fn states_during(&self, call: &Call<'_>, id: &Str) -> Vec<Option<&State>> {
        let (earlier, written) = self.log.split_at(call.start);
        let before = earlier.iter().rfind(|(of, _)| of == id);
        let mut states = vec![before.and_then(|(_, state)| state.as_ref())];
        states.extend(
            written
                .iter()
                .filter(|(of, _)| of == id)
                .map(|(_, state)| state.as_ref()),
        );
        states
    }

    fn check_response(&mut self, call: &Call<'_>, waiter: Waiter, response: &Response) -> Checked {
        let Some(open) = self.requests.remove(&waiter) else {
            return mismatch(format!(
                "no request waits for the response {}",
                words::response(response)
            ));
        };
        let request = &open.request;
        let states = match request.transactional_id() {
            Some(id) => self.states_during(call, id),
            None => Vec::from_iter(self.states.values().map(Some)),
        };
        let is_explained = match (request, response) {
            (Request::List(filter), Ok(Reply::Listed(listed))) => {
                is_list_of(&self.states, filter, call.now.wall.0, listed)
            }
            (Request::Write(..), Err(ErrorCode::POLICY_VIOLATION)) => {
                states == [None] && self.is_full(call.config)
            }
            (Request::Write(..), Err(ErrorCode::CONCURRENT_TRANSACTIONS))
                if call.now.mono < open.deadline =>
            {
                false
            }
            _ => open.may_get(response, &states),
        };
        if is_explained {
            return Ok(());
        }
        let states = shown(states);
        mismatch(format!(
            "the response to {} is {}, but the records give {states}",
            words::request(request),
            words::response(response)
        ))
    }

    /// `described` has all ids, or `only` one.
    fn check_state(&self, only: Option<&Str>, described: &[Response]) -> Checked {
        let states = self
            .states
            .iter()
            .filter(|(id, _)| only.is_none_or(|only| only == *id));
        let states = Vec::from_iter(states.map(|(_, state)| Some(state)));
        let mut pairs = described.iter().zip(&states);
        if described.len() == states.len()
            && pairs.all(|(response, state)| describes(response, *state))
        {
            return Ok(());
        }
        let states = shown(states);
        let described = words::list(described.iter().map(words::response));
        let message = format!("the coordinator has {described}, but its records give {states}");
        Err((Invariant::Replay, message))
    }

    /// Each decision that is written or loaded needs its markers.
    fn check_endings(&self, call: &Call<'_>, endings: &[Ending]) -> Checked {
        let is_new = |id| {
            call.cause == Cause::Loaded || self.log[call.start..].iter().any(|(of, _)| of == id)
        };
        let decided = Vec::from_iter(
            self.states
                .iter()
                .filter(|&(id, state)| state.status.is_ending() && is_new(id)),
        );
        let has_ending = |&(id, state): &(&Str, &State)| {
            endings.iter().any(|ending| {
                ending.transactional_id == *id
                    && ending.partitions == state.partitions
                    && pair(ending.marker.producer) == state.producer
                    && Status::Prepare(ending.marker.commit) == state.status
                    && (ending.marker.version >= 2) == state.bumps_epoch
            })
        };
        if endings.len() == decided.len() && decided.iter().all(has_ending) {
            return Ok(());
        }
        let decided = shown(decided.into_iter().map(|(_, state)| Some(state)));
        mismatch(format!(
            "the coordinator requests the markers {} for the decisions {decided}",
            words::list(endings.iter().map(words::ending))
        ))
    }

    fn check_progress(&self, call: &Call<'_>) -> Checked {
        if call.cause == Cause::Action && call.start == self.log.len() {
            let message = "a transaction is not completed after its markers".to_owned();
            return Err((Invariant::Progress, message));
        }
        for OpenRequest { request, .. } in self.requests.values() {
            let state = request
                .transactional_id()
                .and_then(|id| self.states.get(id));
            if !state.is_some_and(|state| state.status.is_ending()) {
                let message = format!(
                    "there is no response to {} in {}",
                    words::request(request),
                    Shown(state)
                );
                return Err((Invariant::Progress, message));
            }
        }
        Ok(())
    }

    fn earliest_deadline(&self, now: Now, config: &Config) -> Option<Instant> {
        let expiring = self
            .states
            .values()
            .filter(|state| !state.status.is_ending());
        let expiries = expiring.map(|state| {
            let expiry = state.expiry(config);
            let due_ms = self.loaded_ms.max(expiry.since_ms + expiry.limit_ms);
            after(now, due_ms + expiry.interval_ms - now.wall.0)
        });
        expiries
            .chain(self.requests.values().map(|open| open.deadline))
            .min()
    }
}

fn after(now: Now, ms: i64) -> Instant {
    now.mono + Duration::from_millis(ms.max(0).unsigned_abs())
}

fn shown<'a>(states: impl IntoIterator<Item = Option<&'a State>>) -> String {
    let states = Vec::from_iter(states.into_iter().map(|state| Shown(state).to_string()));
    format!("[{}]", states.join(", "))
}

fn mismatch(message: String) -> Checked {
    Err((Invariant::TransactionModel, message))
}
