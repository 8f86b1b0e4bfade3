//! InitProducerId: ids for idempotent producers (KIP-98), from blocks that the controller allocates (KIP-730).
//!
//! The transaction coordinator decides on a request with a transactional id, and takes its ids from the same block.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_coordinator::Waiter;
use trialog_metadata::Image;
use trialog_txn::{Producer, Request};
use trialog_wire::ids::PartitionIndex;
use trialog_wire::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, ErrorCode, InitProducerIdRequest,
    InitProducerIdResponse,
};

use super::split::is_valid_id;
use crate::api::connection::Connections;
use crate::api::context::{Client, RequestContext};
use crate::api::controller::Purpose;
use crate::controller_client::ControllerClient;
use crate::instrumentation::Mutant;

/// A request waits this long for a block, then gets COORDINATOR_LOAD_IN_PROGRESS. Kafka returns that error without waiting.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);
const ALLOCATION_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// This broker's block of producer ids, and the requests that wait for the next one.
#[derive(Clone, Debug, Default)]
pub struct ProducerIds {
    /// The epoch of a new transactional id. It is 0, except in simulations of exhausted epochs.
    pub first_epoch: i16,
    /// The unused ids. Their allocation is committed, so no other broker or incarnation can have them.
    block: Range<i64>,
    /// Claims with their deadlines, oldest first.
    waiting: VecDeque<(Instant, Claim)>,
    /// The results of [`ProducerIds::reserve`].
    reserved: VecDeque<(CoordinatorPart, Option<Producer>)>,
    is_allocating: bool,
    retry_at: Instant,
}

/// A waiter for a producer id.
#[derive(Clone, Debug)]
enum Claim {
    /// A request and its validation result. Only a mutant lets an invalid one wait.
    Client(RequestContext, Result<(), ErrorCode>),
    Coordinator(CoordinatorPart),
}

/// A part of a request to the transaction coordinator.
#[derive(Clone, Debug)]
pub struct CoordinatorPart {
    pub partition: PartitionIndex,
    pub waiter: Waiter,
    pub client: Client,
    pub request: Request,
}

impl ProducerIds {
    /// Returns the context of a valid request with a transactional id, and responds to any other.
    pub fn handle(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        config: &Config,
        ctx: RequestContext,
        request: &InitProducerIdRequest,
    ) -> Option<RequestContext> {
        let valid = validate(request, config.transaction_max_timeout_ms());
        if valid.is_ok() && request.transactional_id.is_some() {
            return Some(ctx);
        }
        let must_wait = self.block.is_empty() && valid.is_ok();
        mutate!(cx.mutants, Mutant::AwaitIdsBeforeValidation
            => let must_wait = self.block.is_empty());
        if must_wait {
            self.waiting
                .push_back((cx.now.mono + WAIT_TIMEOUT, Claim::Client(ctx, valid)));
            cx.wake(Trigger::Forward);
        } else {
            conns.respond(cx, &ctx, &self.response(valid));
        }
        None
    }

    /// Takes an id for a request to the transaction coordinator, which may leave it unused. [`ProducerIds::next_reserved`] returns the request.
    pub fn reserve(&mut self, cx: &mut Cx, conns: &mut Connections, part: CoordinatorPart) {
        let claim = Claim::Coordinator(part);
        if self.block.is_empty() {
            self.waiting.push_back((cx.now.mono + WAIT_TIMEOUT, claim));
            cx.wake(Trigger::Forward);
        } else {
            self.settle(cx, conns, claim);
        }
    }

    /// The next request for the coordinator. It has no spare id if none was allocated in time.
    pub fn next_reserved(&mut self) -> Option<(CoordinatorPart, Option<Producer>)> {
        self.reserved.pop_front()
    }

    /// Serves a claim from the block, or fails it if that is empty.
    fn settle(&mut self, cx: &mut Cx, conns: &mut Connections, claim: Claim) {
        match claim {
            Claim::Client(ctx, valid) => conns.respond(cx, &ctx, &self.response(valid)),
            Claim::Coordinator(part) => {
                let spare = self
                    .block
                    .next()
                    .map(|id| Producer::new(id, self.first_epoch));
                self.reserved.push_back((part, spare));
                cx.wake(Trigger::Transaction);
            }
        }
    }

    /// Takes the next id for a valid request.
    fn response(&mut self, valid: Result<(), ErrorCode>) -> InitProducerIdResponse {
        let id = valid.and_then(|()| {
            self.block
                .next()
                .ok_or(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
        });
        let (error_code, producer_id, producer_epoch) = match id {
            Ok(id) => (ErrorCode::NONE, id, 0),
            Err(error) => (error, -1, -1),
        };
        InitProducerIdResponse {
            error_code,
            producer_id,
            producer_epoch,
            ..Default::default()
        }
    }

    /// Requests a block if producers wait for one.
    pub fn allocate(&mut self, cx: &mut Cx, client: &mut ControllerClient<Purpose>, image: &Image) {
        if self.waiting.is_empty() || self.is_allocating || self.retry_at > cx.now.mono {
            return;
        }
        self.is_allocating = true;
        let request = AllocateProducerIdsRequest {
            broker_id: client.node().0,
            broker_epoch: image.broker_epoch(client.node()),
            ..Default::default()
        };
        client.send(cx, Purpose::ProducerIds, request, ALLOCATION_TIMEOUT);
    }

    /// Takes the controller's response; `None` if the request failed.
    pub fn on_allocated(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        response: Option<AllocateProducerIdsResponse>,
    ) {
        self.is_allocating = false;
        if let Some(block) = response.filter(|block| block.error_code == ErrorCode::NONE) {
            let start = block.producer_id_start;
            self.block = start..start.saturating_add(block.producer_id_len.into());
        }
        mutate!(cx.mutants, Mutant::RetryProducerIdsForever => {
            self.block = 0..0;
            for (deadline, _) in &mut self.waiting {
                *deadline = cx.now.mono + WAIT_TIMEOUT;
            }
            return;
        });
        if self.block.is_empty() {
            self.retry_at = cx.now.mono + RETRY_BACKOFF;
        }
        while !self.block.is_empty()
            && let Some((_, claim)) = self.waiting.pop_front()
        {
            self.settle(cx, conns, claim);
        }
    }

    /// Fails the requests that have waited too long.
    pub fn expire(&mut self, cx: &mut Cx, conns: &mut Connections) {
        let now = cx.now.mono;
        while let Some((_, claim)) = self.waiting.pop_front_if(|(deadline, _)| *deadline <= now) {
            mutate!(cx.mutants, Mutant::AwaitProducerIdsForever => {
                self.waiting.push_back((now + WAIT_TIMEOUT, claim));
                continue;
            });
            self.settle(cx, conns, claim);
        }
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        let &(deadline, ..) = self.waiting.front()?;
        Some(if self.is_allocating {
            deadline
        } else {
            deadline.min(self.retry_at)
        })
    }
}

fn validate(request: &InitProducerIdRequest, timeout_ms_max: i64) -> Result<(), ErrorCode> {
    let timeout_ms = i64::from(request.transaction_timeout_ms);
    if (request.producer_id == -1) != (request.producer_epoch == -1) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    match request.transactional_id.as_deref() {
        None => Ok(()),
        Some(id) if !is_valid_id(id) => Err(ErrorCode::INVALID_REQUEST),
        Some(_) if timeout_ms < 1 || timeout_ms > timeout_ms_max => {
            Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT)
        }
        Some(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_requests_use_up_an_id() {
        let cases = [
            (Some(""), 1, -1, -1, ErrorCode::INVALID_REQUEST),
            (Some("t"), 1000, -1, -1, ErrorCode::NONE),
            (
                Some("t"),
                1001,
                -1,
                -1,
                ErrorCode::INVALID_TRANSACTION_TIMEOUT,
            ),
            (Some("t"), 0, -1, -1, ErrorCode::INVALID_TRANSACTION_TIMEOUT),
            (Some("t"), 0, 5, -1, ErrorCode::INVALID_REQUEST),
            (None, 0, 5, -1, ErrorCode::INVALID_REQUEST),
            (None, 0, -1, 0, ErrorCode::INVALID_REQUEST),
            (None, 0, 5, 0, ErrorCode::NONE),
        ];
        for (transactional_id, transaction_timeout_ms, producer_id, producer_epoch, code) in cases {
            let request = InitProducerIdRequest {
                transaction_timeout_ms,
                transactional_id: transactional_id.map(Into::into),
                producer_id,
                producer_epoch,
                ..Default::default()
            };
            let mut ids = ProducerIds {
                block: 7..8,
                ..Default::default()
            };
            assert_eq!(ids.response(validate(&request, 1000)).error_code, code);
            assert_eq!(ids.block.is_empty(), code == ErrorCode::NONE);
        }
    }
}
