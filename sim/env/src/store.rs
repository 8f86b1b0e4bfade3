//! The latency and the failures of requests to the object store. An actor of the host owns the
//! store's contents, and applies each request when it is due.

use std::collections::VecDeque;

use trialog_base::io::{Input, Token};
use trialog_base::object::{ObjectError, ObjectRequest, ObjectResult};
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::objects::Location;

use crate::{Env, Event, Host, Stage};

/// The process that waits for a result.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// Its machine.
    pub machine: MachineId,
    /// Its incarnation.
    pub incarnation: u64,
    /// The token of its request.
    pub token: Token,
}

/// A request that has yet to take effect. It outlives its process.
#[derive(Clone, Debug)]
pub struct InFlight {
    at: u64,
    /// The request.
    pub request: ObjectRequest,
    /// Its sender.
    pub caller: Caller,
    /// The store that it reaches.
    pub location: Location,
    /// False if it is reported as failed.
    pub is_awaited: bool,
}

/// What will happen to a request.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    /// When the actor must call [`Requests::take_due`]; `None` if the request is lost.
    pub takes_effect_at: Option<u64>,
    /// A fault delays it or makes it fail.
    pub is_disturbed: bool,
}

/// The requests on their way to the store.
#[derive(Clone, Debug, Default)]
pub struct Requests {
    /// By the time at which they take effect.
    in_flight: VecDeque<InFlight>,
    submitted: u64,
    down_until: u64,
    unreliable_until: u64,
}

impl Requests {
    /// Injects `store-outage` or `store-errors`.
    pub fn disturb(&mut self, kind: Fault, until: u64) {
        if kind == Fault::StoreOutage {
            self.down_until = self.down_until.max(until);
        } else {
            self.unreliable_until = self.unreliable_until.max(until);
        }
    }

    /// Removes the next request to take effect.
    pub fn take_due(&mut self) -> InFlight {
        self.in_flight
            .pop_front()
            .expect("each timer has a request")
    }

    /// Draws the latency of a request, and schedules its error if it fails.
    pub fn submit(
        &mut self,
        env: &mut Env<impl Host>,
        caller: Caller,
        request: &ObjectRequest,
        location: Location,
    ) -> Delivery {
        self.submitted += 1;
        let mut draws = Draws::new(env.seed, "object request", self.submitted);
        let (latency, timeout) = (draws.millis(1, 20), request.timeout.as_nanos() as u64);
        let is_active = |until| env.now < until && env.stage == Stage::Safety;
        let failure = draws.pick(&[
            (latency, ObjectError::Failed),
            (timeout, ObjectError::TimedOut),
        ]);
        let (effect_after, failure) = match draws.below(10) {
            _ if is_active(self.down_until) => (None, Some(failure)),
            _ if !is_active(self.unreliable_until) => (Some(latency), None),
            0 => (None, Some(failure)),
            1 => (Some(latency), Some(failure)),
            2 => (
                Some(draws.between(timeout, timeout * 29 / 10)),
                Some(failure),
            ),
            3 => (Some(draws.below(timeout * 9 / 10)), None),
            _ => (Some(latency), None),
        };
        if let Some((delay, error)) = failure {
            caller.respond_after(env, delay, Err(error));
        }
        let takes_effect_at = effect_after.map(|delay| env.now + delay);
        if let Some(at) = takes_effect_at {
            let index = self.in_flight.partition_point(|other| other.at <= at);
            let in_flight = InFlight {
                at,
                request: request.clone(),
                caller,
                location,
                is_awaited: failure.is_none(),
            };
            self.in_flight.insert(index, in_flight);
        }
        Delivery {
            takes_effect_at,
            is_disturbed: failure.is_some() || effect_after != Some(latency),
        }
    }
}

impl Caller {
    /// Sends the result of a request that has just taken effect.
    pub fn respond(self, env: &mut Env<impl Host>, result: ObjectResult) {
        self.respond_after(env, MILLISECOND, result);
    }

    fn respond_after(self, env: &mut Env<impl Host>, delay: u64, result: ObjectResult) {
        let event = Event::Completed {
            machine: self.machine,
            incarnation: self.incarnation,
            input: Box::new(Input::Object {
                token: self.token,
                result,
            }),
        };
        env.schedule(env.now + delay, event);
    }
}
