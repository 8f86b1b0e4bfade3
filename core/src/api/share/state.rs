//! The five APIs of the share coordinator, which brokers call. Each partition of a request goes to its own state machine.

use std::collections::BTreeSet;

use trialog_base::io::Cx;
use trialog_coordinator::Waiter;
use trialog_share::state::messages::StateRequest;
use trialog_share::state::{Operation, Outcome, ShareStates};
use trialog_share::{ShareKey, TopicPartition};
use trialog_wire::ids::PartitionIndex;
use trialog_wire::{self as wire, ApiKey, ErrorCode};

use crate::api::context::RequestContext;
use crate::api::coordinator_request::{CoordinatorApi, Part, Split};
use crate::api::env::Env;

/// The partitions of a request, in its order.
#[derive(Clone, Debug)]
pub struct Shape(Vec<TopicPartition>);

pub fn split<R: StateRequest>(request: R) -> Split<Shape> {
    let (group, mut operations) = request.into_operations();
    // Kafka responds to an empty group id with no results. A repeated partition would amplify a read.
    let mut seen = BTreeSet::new();
    operations.retain(|(partition, _)| !group.is_empty() && seen.insert(*partition));
    Split {
        shape: Shape(operations.iter().map(|(partition, _)| *partition).collect()),
        targets: operations
            .into_iter()
            .map(|(partition, operation)| (ShareKey::new(&group, partition), operation))
            .collect(),
    }
}

impl CoordinatorApi for Shape {
    type Machine = ShareStates;
    type Targets = Vec<(ShareKey, Operation)>;

    fn route(env: &Env, targets: Self::Targets) -> Vec<Part<Shape>> {
        let parts =
            targets
                .into_iter()
                .map(|target| match target.0.state_partition(env.logs.image) {
                    Some(partition) => Part::Request(partition, target),
                    None => Part::Done(Err(ErrorCode::NOT_COORDINATOR)),
                });
        parts.collect()
    }

    fn submit(
        cx: &mut Cx,
        env: &mut Env,
        _: &RequestContext,
        parts: impl Iterator<Item = (PartitionIndex, Waiter, (ShareKey, Operation))>,
    ) {
        for (partition, waiter, request) in parts {
            env.coordinators
                .shares
                .submit(cx, &mut env.logs, (partition, waiter), waiter, request);
        }
    }

    fn merge(
        self,
        cx: &mut Cx,
        env: &mut Env,
        ctx: &RequestContext,
        parts: impl Iterator<Item = Outcome>,
    ) {
        let respond = match ctx.api {
            ApiKey::InitializeShareGroupState => respond::<wire::InitializeShareGroupStateRequest>,
            ApiKey::ReadShareGroupState => respond::<wire::ReadShareGroupStateRequest>,
            ApiKey::WriteShareGroupState => respond::<wire::WriteShareGroupStateRequest>,
            ApiKey::DeleteShareGroupState => respond::<wire::DeleteShareGroupStateRequest>,
            ApiKey::ReadShareGroupStateSummary => {
                respond::<wire::ReadShareGroupStateSummaryRequest>
            }
            other => unreachable!("{other:?} is not an API of the share coordinator"),
        };
        respond(cx, env, ctx, self.0.into_iter().zip(parts).collect());
    }
}

fn respond<R: StateRequest<Response: 'static>>(
    cx: &mut Cx,
    env: &mut Env,
    ctx: &RequestContext,
    outcomes: Vec<(TopicPartition, Outcome)>,
) {
    env.conns.respond(cx, ctx, &R::response(outcomes));
}
