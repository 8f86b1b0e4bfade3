//! Schedules the large Metadata and DescribeConfigs responses: one chunk per step, in round-robin order.

use std::collections::VecDeque;

use trialog_base::acl::{Access, Operation, ResourceType};
use trialog_base::config::Config;
use trialog_base::config::memory::Budget;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_wire::{DescribeConfigsRequest, MetadataRequest, MetadataResponse};

use super::chunks::Chunks;
use super::cluster::metadata::{self, View};
use super::cluster::metadata_chunks::Topics;
use super::configs::describe_chunks::Configs;
use super::connection::{Connections, Response};
use super::context::RequestContext;
use super::controller::auto_creation::AutoCreation;
use crate::instrumentation::Mutant;

/// Above this size of all unfinished responses, one is finished before the next one grows.
const INTERLEAVED_BYTES_MAX: u64 = 32 << 20;

/// The responses under construction.
#[derive(Clone, Debug, Default)]
pub struct Listings {
    queue: VecDeque<(RequestContext, Source, Chunks)>,
    /// The size of all chunks in `queue`.
    bytes: u64,
}

#[derive(Clone, Debug)]
enum Source {
    Topics(Topics),
    Configs(Configs),
}

impl Listings {
    /// Handles Metadata. A small response is sent at once.
    pub fn metadata(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        mut view: View,
        creation: &mut AutoCreation,
        ctx: &RequestContext,
        mut request: MetadataRequest,
    ) {
        if let Some(topics) = Topics::start(conns, view, ctx, &mut request) {
            cx.wake(Trigger::LargeRequests);
            return self
                .queue
                .push_back((ctx.clone(), Source::Topics(topics), Chunks::default()));
        }
        mutate!(cx.mutants, Mutant::AutoCreateWithoutRight
            if may_describe_missing_topic(view, &request) == Some(true)
            => view.access = Access::UNRESTRICTED);
        mutate!(cx.mutants, Mutant::RevealMissingTopic
            if may_describe_missing_topic(view, &request) == Some(false)
            => view.access = Access::UNRESTRICTED);
        let (mut response, missing) = metadata::handle(&request, ctx.version, view);
        (creation.rejection).predict(cx.now.mono, &missing, &mut response.topics);
        mutate!(cx.mutants, Mutant::ListNoBroker if response.controller_id < 0
            => let response = MetadataResponse { brokers: Vec::new(), ..response.clone() });
        metadata::report_denial(cx, ctx, view, &response.topics);
        creation.request_for(cx, view.config, view.image, missing, Some(&ctx.client));
        conns.respond(cx, ctx, &response);
    }

    pub fn describe_configs(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        ctx: RequestContext,
        request: DescribeConfigsRequest,
    ) {
        cx.wake(Trigger::LargeRequests);
        let configs = Configs::start(conns, &ctx, request);
        self.queue
            .push_back((ctx, Source::Configs(configs), Chunks::default()));
    }

    /// The request that [`Listings::resume`] works on next.
    pub fn next_request(&self) -> Option<&RequestContext> {
        self.queue.front().map(|(ctx, ..)| ctx)
    }

    /// Adds a chunk to the next response. `file` is `server.properties`.
    pub fn resume(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        view: View,
        file: &Config,
        creation: &mut AutoCreation,
    ) {
        let Some((ctx, mut source, mut chunks)) = self.queue.pop_front() else {
            return;
        };
        self.bytes -= chunks.len();
        let result = match &mut source {
            _ if conns.is_gone(&ctx) => Ok(Some(Response::None)),
            Source::Topics(topics) => topics.resume(cx, &ctx, view, creation, &mut chunks),
            Source::Configs(configs) => {
                let limit_bytes = view
                    .config
                    .budget(Budget::Responses)
                    .max(INTERLEAVED_BYTES_MAX);
                configs.resume(&ctx, (file, view.image), &mut chunks, limit_bytes)
            }
        };
        match result.unwrap_or_else(|error| Some(Response::unencodable(cx, &ctx, &error))) {
            Some(response) => conns.complete(cx, &ctx, response),
            None => {
                self.bytes += chunks.len();
                if self.bytes > INTERLEAVED_BYTES_MAX {
                    self.queue.push_front((ctx, source, chunks));
                } else {
                    self.queue.push_back((ctx, source, chunks));
                }
            }
        }
    }

    pub fn check(&self) {
        let bytes: u64 = self.queue.iter().map(|(.., chunks)| chunks.len()).sum();
        assert_eq!(bytes, self.bytes, "bytes of unfinished responses");
    }
}

/// The guard of two mutants. `None` unless a restricted client names one topic, which is missing.
fn may_describe_missing_topic(view: View, request: &MetadataRequest) -> Option<bool> {
    let View { access, image, .. } = view;
    let [topic] = request.topics.as_deref()? else {
        return None;
    };
    let name = topic.name.as_ref()?;
    (!access.is_unrestricted() && image.topics.id(name).is_none())
        .then(|| access.allows(Operation::Describe, ResourceType::Topic, name))
}
