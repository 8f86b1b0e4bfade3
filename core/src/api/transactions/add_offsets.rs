//! AddOffsetsToTxn: adds a group's partition of `__consumer_offsets` to a transaction (KIP-98).
//!
//! A transaction holds only partitions that this broker has seen, because the marker sender skips
//! the others as deleted. So in a new cluster the request creates the topic, and waits for it.
//! Kafka succeeds without the topic, and KafkaJS does not retry this request. Nor does it retry the
//! TxnOffsetCommit that follows, so the request also waits for the group's log on this broker.

use trialog_base::io::Cx;
use trialog_coordinator::partition_for;
use trialog_metadata::OFFSETS_TOPIC;
use trialog_wire::AddOffsetsToTxnRequest;

use super::split;
use crate::api::connection::Response;
use crate::api::context::RequestContext;
use crate::api::coordinator_request;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, NEW_LOG_TIMEOUT};
use crate::api::env::Env;

#[derive(Clone, Debug)]
struct TopicWait {
    ctx: RequestContext,
    request: AddOffsetsToTxnRequest,
    awaited: Key,
}

pub fn handle(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: AddOffsetsToTxnRequest,
) {
    match request_topic(cx, env) {
        Some(awaited) => {
            let wait = TopicWait {
                ctx,
                request,
                awaited,
            };
            Box::new(wait).insert(cx, env, delayed);
        }
        None => submit(cx, env, delayed, ctx, request),
    }
}

/// Starts the creation of the topic if it is missing. Returns the key of the next metadata record,
/// which may create it.
fn request_topic(cx: &mut Cx, env: &mut Env) -> Option<Key> {
    let (config, image) = (env.logs.config, env.logs.image);
    if image.topics.by_name(OFFSETS_TOPIC).is_some() {
        return None;
    }
    let creation = &mut env.handlers.auto_creation;
    creation.request(cx, config, image, vec![OFFSETS_TOPIC.into()]);
    Some(Key::Metadata(image.offset.plus(1)))
}

fn submit(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: AddOffsetsToTxnRequest,
) {
    let split = split::add_offsets(request, env.logs.image);
    coordinator_request::submit(cx, env, delayed, ctx, split);
}

impl TopicWait {
    fn insert(self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        let (id, deadline) = (self.ctx.id, self.ctx.received_at + NEW_LOG_TIMEOUT);
        delayed.insert(cx, env.logs.partitions, id, self, Some(deadline));
    }

    /// The key of the group's log, if this broker is opening it.
    fn opening_log(&self, env: &Env) -> Option<Key> {
        let topic = env.logs.image.topics.by_name(OFFSETS_TOPIC)?;
        let index = partition_for(&self.request.group_id, topic.partitions.len());
        let partition = env.logs.partitions.find(topic.id, index)?;
        partition
            .is_opening()
            .then_some(Key::LogOpened(partition.log))
    }
}

impl DelayedOperation for TopicWait {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        visit(self.awaited);
    }

    fn complete(mut self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        let next = if let Key::Metadata(_) = self.awaited {
            request_topic(cx, env).or(Some(Key::Assigned))
        } else if self.awaited == Key::Assigned {
            self.opening_log(env)
        } else {
            None
        };
        let Some(next) = next else {
            return submit(cx, env, delayed, self.ctx, self.request);
        };
        self.awaited = next;
        self.insert(cx, env, delayed);
    }

    fn expire(self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        submit(cx, env, delayed, self.ctx, self.request);
    }

    /// A client whose connection has failed may be in its next transaction by the time the topic exists.
    fn is_cancellable(&self) -> bool {
        true
    }

    fn cancel(self: Box<Self>, cx: &mut Cx, env: &mut Env) {
        env.conns.complete(cx, &self.ctx, Response::None);
    }
}
