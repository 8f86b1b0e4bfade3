//! The response to a committed CreateTopics or CreatePartitions waits until this broker has opened the logs that it leads of those topics.
//!
//! A creation waits for one log at a time, and never for the log of another topic.

use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_metadata::Image;
use trialog_partition::Partitions;
use trialog_wire::Str;
use trialog_wire::ids::{LogId, PartitionIndex};

use crate::api::connection::{Connections, Response};
use crate::api::context::RequestContext;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, NEW_LOG_TIMEOUT};
use crate::api::env::Env;

/// An encoded response that may not be sent yet.
#[derive(Clone, Debug)]
pub(super) struct HeldResponse {
    pub ctx: RequestContext,
    pub response: Response,
    /// The topics that may still lack a log.
    pub topics: Vec<Str>,
}

impl HeldResponse {
    pub fn send(self, cx: &mut Cx, conns: &mut Connections) {
        conns.complete(cx, &self.ctx, self.response);
    }
}

#[derive(Clone, Debug)]
struct LogsWait {
    held: HeldResponse,
    /// The partitions of the last topic below this one have their logs.
    partition: i32,
    /// `None` while it waits until the broker has applied the committed metadata to its partitions.
    awaited: Option<LogId>,
    deadline: Instant,
}

/// Sends a committed response once the logs of its topics are open.
pub(super) fn send_when_open(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    held: HeldResponse,
) {
    if held.topics.is_empty() {
        return held.send(cx, env.conns);
    }
    let wait = Box::new(LogsWait {
        held,
        partition: 0,
        awaited: None,
        deadline: cx.now.mono + NEW_LOG_TIMEOUT,
    });
    wait.wait(cx, env, delayed);
}

impl DelayedOperation for LogsWait {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        visit(self.awaited.map_or(Key::Assigned, Key::LogOpened));
    }

    fn complete(mut self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        if self.awaited.take().is_none() {
            self.awaited = self.next_opening(env.logs.image, env.logs.partitions);
            if self.awaited.is_none() {
                return self.held.send(cx, env.conns);
            }
        }
        self.wait(cx, env, delayed);
    }

    fn expire(self: Box<Self>, cx: &mut Cx, env: &mut Env, _: &mut DelayedOperations) {
        self.held.send(cx, env.conns);
    }
}

impl LogsWait {
    fn wait(self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        let (id, deadline) = (self.held.ctx.id, Some(self.deadline));
        delayed.insert(cx, env.logs.partitions, id, self, deadline);
    }

    /// Advances to the next log that is not open yet.
    fn next_opening(&mut self, image: &Image, partitions: &Partitions) -> Option<LogId> {
        while let Some(name) = self.held.topics.last() {
            let opening = image.topics.by_name(name).and_then(|topic| {
                let indexes = topic.partitions.range(self.partition..);
                indexes
                    .filter_map(|(index, _)| partitions.find(topic.id, PartitionIndex(*index)))
                    .find(|partition| partition.is_opening())
            });
            if let Some(partition) = opening {
                self.partition = partition.index.0;
                return Some(partition.log);
            }
            self.held.topics.pop();
            self.partition = 0;
        }
        None
    }
}
