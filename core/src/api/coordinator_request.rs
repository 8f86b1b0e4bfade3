//! The path of a request to any coordinator: it is split into parts, each part goes to the state machine of one partition, and the request
//! completes when all parts have a response.

use std::fmt::Debug;

use trialog_base::io::Cx;
use trialog_coordinator::{Machine, Waiter};
use trialog_wire::ids::PartitionIndex;

use super::context::RequestContext;
use super::delayed::{DelayedOperation, DelayedOperations};
use super::env::Env;

pub type RequestOf<A> = <<A as CoordinatorApi>::Machine as Machine>::Request;
pub type ResponseOf<A> = <<A as CoordinatorApi>::Machine as Machine>::Response;

/// The APIs of one coordinator. The implementing type describes the form of one request's response.
pub trait CoordinatorApi: Clone + Debug + Send + 'static {
    type Machine: Machine<Response: Send>;
    /// The parts of a request before they are routed.
    type Targets;

    /// Finds the partition of each part.
    fn route(env: &Env, targets: Self::Targets) -> Vec<Part<Self>>;

    /// Passes the parts of one request to the coordinator.
    fn submit(
        cx: &mut Cx,
        env: &mut Env,
        ctx: &RequestContext,
        parts: impl Iterator<Item = (PartitionIndex, Waiter, RequestOf<Self>)>,
    );

    /// Responds to the request, given the responses to its parts in their order.
    fn merge(
        self,
        cx: &mut Cx,
        env: &mut Env,
        ctx: &RequestContext,
        parts: impl Iterator<Item = ResponseOf<Self>>,
    );
}

/// The parts of a request, and how to merge their responses.
pub struct Split<A: CoordinatorApi> {
    pub(super) targets: A::Targets,
    pub(super) shape: A,
}

pub enum Part<A: CoordinatorApi> {
    /// For the state machine of this partition.
    Request(PartitionIndex, RequestOf<A>),
    /// Decided without the coordinator.
    Done(ResponseOf<A>),
}

/// A request that waits for the responses to its parts. It has no deadline, because the coordinator responds to every part.
#[derive(Clone, Debug)]
struct PendingParts<A: CoordinatorApi> {
    ctx: RequestContext,
    shape: A,
    responses: Vec<Option<ResponseOf<A>>>,
    /// The number of responses that are still `None`.
    missing: usize,
}

/// Passes each part of a request to its coordinator.
pub fn submit<A: CoordinatorApi>(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    Split { targets, shape }: Split<A>,
) {
    let (id, parts) = (ctx.id, A::route(env, targets));
    let (mut responses, mut missing) = (Vec::with_capacity(parts.len()), 0);
    let requests = (0_u32..)
        .zip(parts)
        .filter_map(|(part, routed)| match routed {
            Part::Request(partition, request) => {
                responses.push(None);
                missing += 1;
                Some((partition, Waiter { request: id, part }, request))
            }
            Part::Done(response) => {
                responses.push(Some(response));
                None
            }
        });
    A::submit(cx, env, &ctx, requests);
    let pending = Box::new(PendingParts {
        ctx,
        shape,
        responses,
        missing,
    });
    match missing {
        0 => pending.complete(cx, env, delayed),
        _ => delayed.insert(cx, env.logs.partitions, id, pending, None),
    }
}

/// Takes the coordinator's response to one part. Returns it if `waiter` is not a part of a request to this coordinator.
pub fn on_response<A: CoordinatorApi>(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    waiter: Waiter,
    response: ResponseOf<A>,
) -> Option<ResponseOf<A>> {
    let Some(pending) = delayed.get_mut::<PendingParts<A>>(waiter.request) else {
        return Some(response);
    };
    if let Some(part @ None) = pending.responses.get_mut(waiter.part as usize) {
        *part = Some(response);
        pending.missing -= 1;
    }
    if pending.missing == 0
        && let Some(pending) =
            delayed.take::<PendingParts<A>>(cx, env.logs.partitions, waiter.request)
    {
        pending.complete(cx, env, delayed);
    }
    None
}

impl<A: CoordinatorApi> DelayedOperation for PendingParts<A> {
    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, _: &mut DelayedOperations) {
        let responses = self.responses.into_iter().flatten();
        self.shape.merge(cx, env, &self.ctx, responses);
    }
}
