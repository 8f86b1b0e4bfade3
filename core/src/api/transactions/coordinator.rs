//! The requests that wait for the transaction coordinator. A request completes when all its parts have.

use std::collections::BTreeMap;

use trialog_base::io::Cx;
use trialog_base::situation::Situation;
use trialog_coordinator::{Coordinator, Waiter};
use trialog_metadata::TRANSACTIONS_TOPIC;
use trialog_partition::LocalLogs;
use trialog_txn::{Producer, Request, Response, Sender, Transactions, state_partition};
use trialog_wire::ErrorCode;
use trialog_wire::ids::{PartitionIndex, ProducerId, RequestId};

use super::init_producer_id::ProducerIds;
use super::merge;
use super::split::{Part, Shape, Split};
use crate::api::connection::Connections;
use crate::api::context::RequestContext;

#[derive(Clone, Debug, Default)]
pub struct TransactionRequests {
    /// The epoch of a new transactional id. It is 0, except in simulations of exhausted epochs.
    pub first_epoch: i16,
    pending: BTreeMap<RequestId, PendingRequest>,
    /// Parts that wait for a spare producer id.
    awaiting_id: BTreeMap<Waiter, (PartitionIndex, Request)>,
}

#[derive(Clone, Debug)]
struct PendingRequest {
    ctx: RequestContext,
    shape: Shape,
    parts: Vec<Option<Response>>,
    /// The number of parts that are still `None`.
    missing: usize,
}

impl TransactionRequests {
    /// Passes each part of a request to the coordinator.
    pub fn handle(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        coordinator: &mut Coordinator<Transactions>,
        ids: &mut ProducerIds,
        ctx: RequestContext,
        split: Split,
    ) {
        let mut parts = Vec::new();
        for part in split.parts {
            let request = match part {
                Part::Pending(request) => request,
                Part::Done(response) => {
                    parts.push(Some(response));
                    continue;
                }
            };
            let targets = match request.transactional_id() {
                Some(id) => vec![state_partition(logs.image, id)],
                None => coordinator.partitions().map(Some).collect(),
            };
            for index in targets {
                let Some(index) = index.filter(|index| is_current(logs, coordinator, *index))
                else {
                    parts.push(Some(Err(ErrorCode::NOT_COORDINATOR)));
                    continue;
                };
                let waiter = Waiter {
                    request: ctx.id,
                    part: u32::try_from(parts.len()).unwrap_or(u32::MAX),
                };
                parts.push(None);
                if request.may_need_producer_id() {
                    self.awaiting_id.insert(waiter, (index, request.clone()));
                    ids.reserve(cx.now.mono, waiter);
                } else {
                    let spare = None;
                    let sender = Sender { waiter, spare };
                    coordinator.submit(cx, logs, (index, waiter), sender, request.clone());
                }
            }
        }
        let (shape, missing) = (split.shape, parts.iter().filter(|p| p.is_none()).count());
        if missing == 0 {
            return merge::respond(cx, conns, logs, &ctx, shape, parts);
        }
        let request = PendingRequest {
            ctx,
            shape,
            parts,
            missing,
        };
        self.pending.insert(request.ctx.id, request);
    }

    /// Passes on a part that waited for a producer id. `id` is `None` if the controller allocated none in time.
    pub fn on_producer_id(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        coordinator: &mut Coordinator<Transactions>,
        waiter: Waiter,
        id: Option<ProducerId>,
    ) {
        if let Some((index, request)) = self.awaiting_id.remove(&waiter) {
            let epoch = self.first_epoch;
            let spare = id.map(|id| Producer { id, epoch });
            coordinator.submit(cx, logs, (index, waiter), Sender { waiter, spare }, request);
        }
    }

    /// Takes a response of the coordinator. Ignores one that is for another handler.
    pub fn on_response(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &LocalLogs,
        waiter: Waiter,
        response: Response,
    ) {
        let Some(request) = self.pending.get_mut(&waiter.request) else {
            return;
        };
        if let Some(part @ None) = request.parts.get_mut(waiter.part as usize) {
            *part = Some(response);
            request.missing -= 1;
        }
        if request.missing == 0
            && let Some(request) = self.pending.remove(&waiter.request)
        {
            merge::respond(cx, conns, logs, &request.ctx, request.shape, request.parts);
        }
    }

    pub fn describe(&self, out: &mut Situation) {
        for (id, request) in &self.pending {
            out.request(*id);
            out.number(i64::from(request.ctx.api.code()));
            out.count(request.missing);
        }
    }
}

/// False once the image has another leader, even before the local replica has applied that. A coordinator thus never adds a partition that is
/// newer than the election of its successor, which would treat it as deleted.
fn is_current(
    logs: &LocalLogs,
    coordinator: &Coordinator<Transactions>,
    index: PartitionIndex,
) -> bool {
    let topic = logs.image.topics.by_name(TRANSACTIONS_TOPIC);
    let state = topic.and_then(|topic| topic.partitions.get(&index.0));
    state.is_some_and(|state| coordinator.epoch(index) == Some(state.leader_epoch))
}
