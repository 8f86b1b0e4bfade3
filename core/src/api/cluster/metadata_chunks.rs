//! Builds a large Metadata response in chunks.
//!
//! Each chunk reflects the metadata at its own step, so a topic that is created or deleted meanwhile may be missing. A topic is never
//! split across chunks.

use std::collections::{BTreeSet, VecDeque};

use trialog_base::io::Cx;
use trialog_metadata::Topic;
use trialog_wire::ids::Uuid;
use trialog_wire::metadata_request::MetadataRequestTopic;
use trialog_wire::{EncodeError, MetadataRequest, MetadataResponse, Str};

use super::metadata::{self, View};
use crate::api::chunks::{Chunks, ITEMS};
use crate::api::connection::{Connections, Response};
use crate::api::context::RequestContext;
use crate::api::controller::auto_creation::AutoCreation;

/// A chunk ends at this many partitions. A response of up to four times as many is built in one step.
const PARTITIONS: usize = 250;
/// The controller rejects a request that creates more topics, so further names need not be collected.
const CREATED_MAX: usize = 10_000;
/// The first version with tagged fields.
const FLEXIBLE_SINCE: i16 = 9;

/// The progress of one response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topics {
    /// The request without its topics.
    request: MetadataRequest,
    next: Next,
    /// Topics to create automatically. They go to the controller in one request, so that its limit applies to all together.
    missing: Vec<Str>,
    has_reported_denial: bool,
}

/// The remaining topics.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Next {
    /// All topics after this one, by name.
    After(Str),
    /// These, each once.
    Named(VecDeque<MetadataRequestTopic>),
}

/// The requested topics, if they are too many for one step and their list fits in `free_bytes`.
fn large_selection(
    request: &MetadataRequest,
    version: i16,
    view: View,
    free_bytes: u64,
) -> Option<Next> {
    let limit = 4 * PARTITIONS;
    if metadata::wants_all_topics(request, version) {
        let many = view.image.topics.len() > ITEMS || view.partitions.len() > limit;
        return many.then_some(Next::After(Str::EMPTY));
    }
    let requested = request.topics.as_deref().unwrap_or_default();
    let mut partitions = 0;
    let mut is_long = |topic: &MetadataRequestTopic| {
        partitions += partitions_of(view, topic);
        partitions > limit
    };
    let many = requested.len() > limit || requested.iter().any(&mut is_long);
    let fits = bytes_of(requested.len()) <= free_bytes;
    if !many || !fits || metadata::request_error(request, version).is_some() {
        return None;
    }
    // Names are ignored if any topic has an id.
    let by_id = requested.iter().any(|topic| topic.topic_id != Uuid::ZERO);
    let mut seen = BTreeSet::new();
    let named = requested.iter().filter(|topic| match by_id {
        true => topic.topic_id != Uuid::ZERO && seen.insert((topic.topic_id, None)),
        false => seen.insert((Uuid::ZERO, topic.name.as_ref())),
    });
    Some(Next::Named(named.cloned().collect()))
}

/// The memory of that many decoded topics.
fn bytes_of(topics: usize) -> u64 {
    (topics * size_of::<MetadataRequestTopic>()) as u64
}

fn partitions_of(view: View, topic: &MetadataRequestTopic) -> usize {
    let topics = &view.image.topics;
    let known = match topic.topic_id {
        Uuid::ZERO => topic.name.as_ref().and_then(|name| topics.by_name(name)),
        id => topics.by_id(id),
    };
    known.map_or(0, |known: &Topic| known.partitions.len())
}

impl Topics {
    /// `None` if the response should be built in one step.
    pub fn start(
        conns: &mut Connections,
        view: View,
        ctx: &RequestContext,
        request: &mut MetadataRequest,
    ) -> Option<Topics> {
        let next = large_selection(request, ctx.version, view, conns.requests().free_bytes())?;
        if let Next::Named(topics) = &next {
            conns.reserve(ctx, bytes_of(topics.len()));
        }
        request.topics = None;
        Some(Topics {
            request: std::mem::take(request),
            next,
            missing: Vec::new(),
            has_reported_denial: false,
        })
    }

    /// Adds the next chunk. Returns the response once it is complete.
    pub fn resume(
        &mut self,
        cx: &mut Cx,
        ctx: &RequestContext,
        view: View,
        creation: &mut AutoCreation,
        chunks: &mut Chunks,
    ) -> Result<Option<Response>, EncodeError> {
        let version = ctx.version;
        let topics = match &mut self.next {
            Next::After(last) => {
                metadata::topics_after(&self.request, version, view, last, (ITEMS, PARTITIONS))
            }
            Next::Named(left) if left.is_empty() => None,
            Next::Named(left) => {
                let request = MetadataRequest {
                    topics: Some(next_named(left, view)),
                    ..self.request.clone()
                };
                let (mut chunk, missing) = metadata::handle(&request, version, view);
                (creation.rejection).predict(cx.now.mono, &missing, &mut chunk.topics);
                if self.missing.len() <= CREATED_MAX {
                    self.missing.extend(missing);
                }
                self.has_reported_denial = self.has_reported_denial
                    || metadata::report_denial(cx, ctx, view, &chunk.topics);
                Some(chunk.topics)
            }
        };
        let end = after_topics(version);
        let Some(topics) = topics else {
            creation.request_for(
                cx,
                view.config,
                view.image,
                std::mem::take(&mut self.missing),
                Some(&ctx.client),
            );
            let head = metadata::build_response(&self.request, version, view, Vec::new());
            return chunks.assemble(ctx, &head, end).map(Some);
        };
        let items = topics.len();
        let chunk = MetadataResponse {
            topics,
            ..Default::default()
        };
        chunks.push(&chunk, items, version, end)?;
        Ok(None)
    }
}

/// Takes the topics of the next chunk.
fn next_named(left: &mut VecDeque<MetadataRequestTopic>, view: View) -> Vec<MetadataRequestTopic> {
    let (mut topics, mut partitions) = (Vec::new(), 0);
    while topics.len() < ITEMS
        && partitions < PARTITIONS
        && let Some(topic) = left.pop_front()
    {
        partitions += partitions_of(view, &topic);
        topics.push(topic);
    }
    topics
}

/// Bytes of a response after its topics.
fn after_topics(version: i16) -> usize {
    let operations = if (8..=10).contains(&version) { 4 } else { 0 };
    let error = if version >= 13 { 2 } else { 0 };
    operations + error + usize::from(version >= FLEXIBLE_SINCE)
}
