//! Routes the parts of a request to the transaction coordinator, with a spare producer id for those that may need one.

use trialog_base::config::limits::Limit;
use trialog_base::io::Cx;
use trialog_coordinator::{Submitter, Waiter};
use trialog_metadata::TRANSACTIONS_TOPIC;
use trialog_txn::{Producer, Request, Response, Sender, Transactions, state_partition};
use trialog_wire::ids::PartitionIndex;
use trialog_wire::{ApiKey, ErrorCode};

use super::init_producer_id::CoordinatorPart;
use super::merge;
use super::split::{self, Shape};
use crate::api::context::RequestContext;
use crate::api::coordinator_request::{CoordinatorApi, Part};
use crate::api::env::Env;
use crate::api::id_reserve::{IdKind, IdRequest};

/// From this version on, only brokers send AddPartitionsToTxn (KIP-890).
const BROKER_ADDS_FROM: i16 = 4;

/// Passes a request to the coordinator, once it has its spare producer id or has timed out.
pub fn submit_with_spare(
    cx: &mut Cx,
    env: &mut Env,
    part: CoordinatorPart,
    spare: Option<Producer>,
) {
    let CoordinatorPart {
        partition,
        waiter,
        client,
        request,
    } = part;
    let id = request.transactional_id().cloned().unwrap_or_default();
    let (config, reserve) = (env.logs.config, &mut env.conns.id_reserve);
    let coordinator = &mut env.coordinators.transactions;
    let id_request = IdRequest {
        kind: IdKind::Transactional,
        client: &client.requester(),
        name: &id,
        limit: coordinator.part_of(env.logs.image, config.limit(Limit::TransactionalIds)),
    };
    let submitter = Submitter {
        client: Some(id_request.client),
        reserve: reserve.access(cx, config, id_request),
    };
    let (target, sender) = ((partition, waiter), Sender { waiter, spare });
    let decision = coordinator.submit_with(cx, &mut env.logs, target, sender, request, submitter);
    if let Some(decision) = decision {
        reserve.record(cx, id_request, &decision);
    }
}

impl CoordinatorApi for Shape {
    type Machine = Transactions;
    type Targets = Vec<split::Part>;

    fn route(env: &Env, targets: Vec<split::Part>) -> Vec<Part<Shape>> {
        let to = |partition: Option<PartitionIndex>, request| match partition
            .filter(|partition| is_current(env, *partition))
        {
            Some(partition) => Part::Request(partition, request),
            None => Part::Done(Err(ErrorCode::NOT_COORDINATOR)),
        };
        let mut parts = Vec::with_capacity(targets.len());
        for target in targets {
            match target {
                split::Part::Done(response) => parts.push(Part::Done(response)),
                split::Part::Pending(request) => match request.transactional_id() {
                    Some(id) => parts.push(to(state_partition(env.logs.image, id), request)),
                    None => {
                        let partitions = env.coordinators.transactions.partitions();
                        parts.extend(
                            partitions.map(|partition| to(Some(partition), request.clone())),
                        );
                    }
                },
            }
        }
        parts
    }

    fn submit(
        cx: &mut Cx,
        env: &mut Env,
        ctx: &RequestContext,
        parts: impl Iterator<Item = (PartitionIndex, Waiter, Request)>,
    ) {
        let is_broker = ctx.api == ApiKey::AddPartitionsToTxn && ctx.version >= BROKER_ADDS_FROM;
        let client = (!is_broker).then(|| ctx.client.requester());
        let submitter = Submitter {
            client: client.as_ref(),
            ..Submitter::default()
        };
        for (partition, waiter, request) in parts {
            if request.may_need_producer_id() {
                let part = CoordinatorPart {
                    partition,
                    waiter,
                    client: ctx.client.clone(),
                    request,
                };
                env.handlers.producer_ids.reserve(cx, env.conns, part);
            } else {
                let sender = Sender {
                    waiter,
                    spare: None,
                };
                let coordinator = &mut env.coordinators.transactions;
                let (logs, target) = (&mut env.logs, (partition, waiter));
                coordinator.submit_with(cx, logs, target, sender, request, submitter);
            }
        }
    }

    fn merge(
        self,
        cx: &mut Cx,
        env: &mut Env,
        ctx: &RequestContext,
        parts: impl Iterator<Item = Response>,
    ) {
        merge::respond(cx, env.conns, &env.logs, ctx, self, parts);
    }
}

/// False once the image has another leader, even before the local replica has applied that. A coordinator thus never adds a partition that
/// is newer than the election of its successor, which would consider it deleted.
fn is_current(env: &Env, partition: PartitionIndex) -> bool {
    let topic = env.logs.image.topics.by_name(TRANSACTIONS_TOPIC);
    let state = topic.and_then(|topic| topic.partitions.get(&partition.0));
    state.is_some_and(|state| {
        env.coordinators.transactions.epoch(partition) == Some(state.leader_epoch)
    })
}
