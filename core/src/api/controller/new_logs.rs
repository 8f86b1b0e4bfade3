//! The response to a committed CreateTopics or CreatePartitions waits until this broker has opened the logs that it leads of those topics.
//!
//! A creation waits for one log at a time, and never for the log of another topic.

use std::collections::BTreeSet;

use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_metadata::Image;
use trialog_partition::Partitions;
use trialog_wire::Str;
use trialog_wire::ids::{LogId, PartitionIndex, RequestId};

use crate::api::connection::{Connections, Response};
use crate::api::context::RequestContext;
use crate::api::delayed::{Delayed, NEW_LOG_TIMEOUT};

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

/// The creations that wait for logs.
#[derive(Clone, Debug, Default)]
pub struct NewLogs {
    requests: Delayed<LogsWait>,
    /// Those that must look for the next log to wait for.
    due: Vec<RequestId>,
    by_log: BTreeSet<(LogId, RequestId)>,
}

#[derive(Clone, Debug)]
struct LogsWait {
    held: HeldResponse,
    /// The partitions of the last topic below this one have their logs.
    partition: i32,
    awaited: Option<LogId>,
}

impl NewLogs {
    pub(super) fn wait(&mut self, now: Instant, held: HeldResponse) {
        let id = held.ctx.id;
        let wait = LogsWait {
            held,
            partition: 0,
            awaited: None,
        };
        self.requests.insert(id, wait, Some(now + NEW_LOG_TIMEOUT));
        self.due.push(id);
    }

    /// A log is open, has failed or is gone.
    pub fn on_log_opened(&mut self, log: LogId) {
        let of_log = (log, RequestId(0))..=(log, RequestId(u64::MAX));
        let waiting = self.by_log.extract_if(of_log, |_| true);
        self.due.extend(waiting.map(|(_, id)| id));
    }

    /// Responds to the creations whose logs are open. The broker must have applied all committed metadata to `partitions`.
    pub fn poll(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        image: &Image,
        partitions: &Partitions,
    ) {
        for id in std::mem::take(&mut self.due) {
            let Some(wait) = self.requests.get_mut(id) else {
                continue;
            };
            wait.awaited = wait.next_opening(image, partitions);
            if let Some(log) = wait.awaited {
                self.by_log.insert((log, id));
            } else if let Some(wait) = self.requests.remove(id) {
                wait.held.send(cx, conns);
            }
        }
    }

    /// Responds to the creations whose logs take too long.
    pub fn expire(&mut self, cx: &mut Cx, conns: &mut Connections) {
        while let Some(wait) = self.requests.pop_expired(cx.now.mono) {
            if let Some(log) = wait.awaited {
                self.by_log.remove(&(log, wait.held.ctx.id));
            }
            wait.held.send(cx, conns);
        }
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.requests.next_deadline()
    }
}

impl LogsWait {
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
