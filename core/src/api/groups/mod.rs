//! Group APIs. Each request goes to the coordinator of its group's `__consumer_offsets` partition.
//!
//! A request for several groups is split into parts, and completes when all parts have.

pub mod find_coordinator;
mod merge;
pub mod split;

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::Cx;
use trialog_base::situation::Situation;
use trialog_coordinator::{Coordinator, Waiter, partition_for};
use trialog_group::{Groups, Response};
use trialog_metadata::OFFSETS_TOPIC;
use trialog_partition::LocalLogs;
use trialog_wire::Str;
use trialog_wire::ids::RequestId;

use crate::api::connection::Connections;
use crate::api::context::RequestContext;
use split::{Shape, Split, Targets};

/// The requests that wait for the group coordinator.
#[derive(Clone, Debug, Default)]
pub struct GroupRequests(BTreeMap<RequestId, PendingRequest>);

#[derive(Clone, Debug)]
struct PendingRequest {
    ctx: RequestContext,
    shape: Shape,
    parts: Vec<Option<Response>>,
    /// The number of parts that are still `None`.
    missing: usize,
}

impl GroupRequests {
    /// Passes each part of a request to the coordinator.
    pub fn handle(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        groups: &mut Coordinator<Groups>,
        ctx: RequestContext,
        Split { targets, shape }: Split,
    ) {
        let requests: Vec<_> = match targets {
            Targets::AllPartitions(request) => groups
                .partitions()
                .map(|partition| (partition, (*request).clone()))
                .collect(),
            Targets::Groups(mut requests) => {
                // A group id is short and its description is not, so duplicates would amplify the request.
                let mut seen = BTreeSet::new();
                requests.retain(|(group, _)| seen.insert(group.clone()));
                let topic = logs.image.topics.by_name(OFFSETS_TOPIC);
                let partitions = topic.map_or(1, |topic| topic.partitions.len());
                requests
                    .into_iter()
                    .map(|(group, request)| (partition_for(&group, partitions), request))
                    .collect()
            }
        };
        let missing = requests.len();
        if missing == 0 {
            return merge::respond(cx, conns, logs, &ctx, shape, Vec::new());
        }
        let client_host = Str::from(format!("/{}", ctx.client.address));
        for (part, (partition, request)) in (0_u32..).zip(requests) {
            let waiter = Waiter {
                request: ctx.id,
                part,
            };
            let origin = trialog_group::RequestContext {
                waiter,
                version: ctx.version,
                client_id: ctx.client.id.clone(),
                client_host: client_host.clone(),
                user: ctx.client.principal.0.clone(),
            };
            groups.submit(cx, logs, (partition, waiter), origin, request);
        }
        let parts = vec![None; missing];
        self.0.insert(
            ctx.id,
            PendingRequest {
                ctx,
                shape,
                parts,
                missing,
            },
        );
    }

    /// Collects the coordinator's responses, and completes the requests that have all their parts. True if there were any.
    pub fn collect(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &LocalLogs,
        groups: &mut Coordinator<Groups>,
    ) -> bool {
        let mut progressed = false;
        while let Some((waiter, response)) = groups.next_response() {
            progressed = true;
            let Some(request) = self.0.get_mut(&waiter.request) else {
                continue;
            };
            let part = request.parts.get_mut(waiter.part as usize);
            if let Some(part) = part.filter(|part| part.is_none()) {
                *part = Some(response);
                request.missing -= 1;
            }
            if request.missing == 0
                && let Some(request) = self.0.remove(&waiter.request)
            {
                merge::respond(cx, conns, logs, &request.ctx, request.shape, request.parts);
            }
        }
        progressed
    }

    pub fn describe(&self, out: &mut Situation) {
        for (id, request) in &self.0 {
            out.request(*id);
            out.number(i64::from(request.ctx.api.code()));
            out.count(request.missing);
        }
    }
}
