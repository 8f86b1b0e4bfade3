//! The answer to a committed CreateTopics or CreatePartitions waits until this broker has opened the logs that it leads of those topics.
//!
//! A creation waits for one log at a time, and never for the log of another topic.

use std::collections::BTreeSet;

use super::connection::Answer;
use super::{Api, LOGS_PATIENCE, Rooms, Waiting};
use crate::ids::{LogId, PartitionIndex, RequestId};
use crate::io::Cx;
use crate::time::Instant;
use crate::wire::Str;

/// The creations that wait for logs.
#[derive(Clone, Debug, Default)]
pub(super) struct Creations {
    /// Those that must look for the next log to wait for.
    due: Vec<RequestId>,
    by_log: BTreeSet<(LogId, RequestId)>,
}

/// One creation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogsWait {
    answer: Answer,
    deadline: Instant,
    /// The topics that may still lack a log.
    topics: Vec<Str>,
    /// The partitions of the last topic below this one have their logs.
    partition: i32,
    awaited: Option<LogId>,
}

impl Creations {
    /// A log is open, has failed or is gone.
    pub(super) fn on_opened(&mut self, log: LogId) {
        let of_log = (log, RequestId(0))..=(log, RequestId(u64::MAX));
        let waiting = self.by_log.extract_if(of_log, |_| true);
        self.due.extend(waiting.map(|(_, id)| id));
    }
}

impl Api {
    /// Once its records are committed, request `id` will wait for the logs of the topics in `names`.
    pub(super) fn expect_logs(&mut self, id: RequestId, names: Vec<Str>) {
        if let Some(Waiting::Commit { topics, .. } | Waiting::Creation { topics, .. }) =
            self.requests.get_mut(&id)
        {
            *topics = names;
        }
    }

    pub(super) fn await_logs(&mut self, cx: &Cx, id: RequestId, answer: Answer, topics: Vec<Str>) {
        let deadline = cx.now.mono + LOGS_PATIENCE;
        let wait = LogsWait {
            answer,
            deadline,
            topics,
            partition: 0,
            awaited: None,
        };
        self.timers.insert((deadline, id));
        self.creations.due.push(id);
        self.requests.insert(id, Waiting::Logs(wait));
    }

    /// The broker has begun to create every log that committed metadata asks for. Answers the creations whose logs are open.
    pub fn on_assigned(&mut self, rooms: &Rooms, cx: &mut Cx) {
        for id in std::mem::take(&mut self.creations.due) {
            let Some(Waiting::Logs(wait)) = self.requests.get_mut(&id) else {
                continue;
            };
            wait.awaited = wait.next_opening(rooms);
            if let Some(log) = wait.awaited {
                self.creations.by_log.insert((log, id));
            } else if let Some(Waiting::Logs(wait)) = self.requests.remove(&id) {
                self.answer_creation(cx, id, wait);
            }
        }
    }

    pub(super) fn answer_creation(&mut self, cx: &mut Cx, id: RequestId, wait: LogsWait) {
        self.timers.remove(&(wait.deadline, id));
        if let Some(log) = wait.awaited {
            self.creations.by_log.remove(&(log, id));
        }
        self.connections.finish(id, wait.answer, cx.out);
    }
}

impl LogsWait {
    /// Goes on to the next log that is not open yet.
    fn next_opening(&mut self, rooms: &Rooms) -> Option<LogId> {
        while let Some(name) = self.topics.last() {
            let opening = rooms.image.topics.by_name(name).and_then(|topic| {
                let indexes = topic.partitions.range(self.partition..);
                indexes
                    .filter_map(|(index, _)| {
                        rooms.partitions.find(topic.id, PartitionIndex(*index))
                    })
                    .find(|partition| partition.is_opening())
            });
            if let Some(partition) = opening {
                self.partition = partition.index.0;
                return Some(partition.log);
            }
            self.topics.pop();
            self.partition = 0;
        }
        None
    }
}
