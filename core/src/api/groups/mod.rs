//! Group APIs. Each request goes to the coordinator of its group's `__consumer_offsets` partition.

pub mod find_coordinator;
mod merge;
pub mod share;
pub mod split;
pub mod streams;

use std::collections::BTreeSet;

use trialog_base::config::limits::Limit;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_coordinator::{Submitter, Waiter, partition_for};
use trialog_group::{Groups, Request, Response};
use trialog_metadata::OFFSETS_TOPIC;
use trialog_wire::ids::PartitionIndex;
use trialog_wire::{ApiKey, Str};

use split::{Shape, Targets};

use crate::api::context::RequestContext;
use crate::api::coordinator_request::{CoordinatorApi, Part};
use crate::api::env::Env;
use crate::api::id_reserve::{IdKind, IdRequest};
use crate::instrumentation::Mutant;

impl CoordinatorApi for Shape {
    type Machine = Groups;
    type Targets = Targets;

    fn route(env: &Env, targets: Targets) -> Vec<Part<Shape>> {
        match targets {
            Targets::Rejected(response) => vec![Part::Done(*response)],
            Targets::AllPartitions(request) => {
                let partitions = env.coordinators.groups.partitions();
                partitions
                    .map(|partition| Part::Request(partition, (*request).clone()))
                    .collect()
            }
            Targets::Groups(mut requests) => {
                // A group id is short and its description is not, so duplicates would amplify the request.
                let mut seen = BTreeSet::new();
                requests.retain(|(group, _)| seen.insert(group.clone()));
                let topic = env.logs.image.topics.by_name(OFFSETS_TOPIC);
                let partitions = topic.map_or(1, |topic| topic.partitions.len());
                let part = |(group, request): (Str, Request)| match request
                    .unsupported(env.logs.config, env.logs.image)
                {
                    Some(rejection) => Part::Done(rejection),
                    None => Part::Request(partition_for(&group, partitions), request),
                };
                requests.into_iter().map(part).collect()
            }
        }
    }

    fn submit(
        cx: &mut Cx,
        env: &mut Env,
        ctx: &RequestContext,
        parts: impl Iterator<Item = (PartitionIndex, Waiter, Request)>,
    ) {
        let client_host = Str::from(format!("/{}", ctx.client.address));
        let (config, client) = (env.logs.config, &ctx.client.requester());
        let limit = (config.limit(Limit::Groups)).min(config.limit(Limit::CommittedOffsets));
        let limit = env.coordinators.groups.part_of(env.logs.image, limit);
        let earlier_commits_ms = match ctx.api {
            ApiKey::OffsetCommit => env.conns.note_commit(ctx.conn, cx.now.wall),
            // A tool checks that a group is empty before each reset. A consumer never does.
            ApiKey::DescribeGroups
            | ApiKey::ConsumerGroupDescribe
            | ApiKey::StreamsGroupDescribe => {
                env.conns.forget_commits(ctx.conn);
                None
            }
            _ => None,
        };
        for (partition, waiter, request) in parts {
            mutate!(cx.mutants, Mutant::IgnoreBatchedRequireStable if waiter.part > 0
                => let request = match request.clone() {
                    Request::OffsetFetch { group, .. } => {
                        Request::OffsetFetch { group, require_stable: false }
                    }
                    other => other,
                }
            );
            let origin = trialog_group::RequestContext {
                waiter,
                version: ctx.version,
                client_id: ctx.client.id.clone(),
                client_host: client_host.clone(),
                user: ctx.client.principal.0.clone(),
                earlier_commits_ms: earlier_commits_ms.clone(),
            };
            let group = request.group_id().cloned().unwrap_or_default();
            let id_request = IdRequest {
                kind: IdKind::Group,
                client,
                name: &group,
                limit,
            };
            let (groups, reserve) = (&mut env.coordinators.groups, &mut env.conns.id_reserve);
            let submitter = Submitter {
                client: Some(client),
                reserve: reserve.access(cx, config, id_request),
            };
            let (logs, target) = (&mut env.logs, (partition, waiter));
            let decision = groups.submit_with(cx, logs, target, origin, request, submitter);
            if let Some(decision) = decision {
                reserve.record(cx, id_request, &decision);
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
        let mut parts = parts.peekable();
        if let Some(part) = parts.peek_mut() {
            streams::create_missing_topics(cx, env, ctx, part);
        }
        merge::respond(cx, env.conns, &env.logs, ctx, self, parts);
    }
}
