//! Searches a partition for the next record that a `read_committed` consumer gets.
//!
//! Offsets alone do not show whether a record waits: a consumer that has read everything often
//! stands before a transaction marker or aborted records. So a search reads the next batches once,
//! from the leader or from the local log, and a job lists their headers.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};

use trialog_base::io::{Component, Cx, Effect, Token};
use trialog_base::peer::PeerResponse;
use trialog_base::pending::Pending;
use trialog_base::trigger::Trigger;
use trialog_base::work::{BatchSpan, Job, JobResult};
use trialog_log::{ReadError, ReadOutcome, Records};
use trialog_metadata::Image;
use trialog_partition::LocalLogs;
use trialog_partition::read::{Isolation, ReadRequest, read};
use trialog_wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::ids::{LogId, NodeId, Offset, PartitionIndex, ProducerId};
use trialog_wire::{ErrorCode, FetchRequest, Parts};

use super::{Finding, Routed};

/// One search reads this much, or one larger batch.
const READ_BYTES: i32 = 32 << 10;
/// Once the searches of a scrape have read this much, no further one starts.
const BUDGET_BYTES: usize = 4 << 20;
const READ_COMMITTED: i8 = 1;

/// The searches that wait for the disk or for a job.
#[derive(Clone, Debug)]
pub struct Searches {
    /// The log and the offset of the disk read in flight.
    reading: Option<(LogId, Offset)>,
    listing: Pending<Search>,
    /// The searches that have ended, each with its leader.
    results: VecDeque<(NodeId, Finding)>,
    spent_bytes: usize,
}

#[derive(Clone, Debug)]
struct Search {
    leader: NodeId,
    from: Offset,
    /// The producer and first offset of each aborted transaction among the batches that were read.
    aborted: Vec<(ProducerId, Offset)>,
}

pub(super) fn request(image: &Image, routed: Routed, from: Offset) -> FetchRequest {
    let partition = FetchPartition {
        partition: routed.query.partition,
        current_leader_epoch: routed.leader_epoch.0,
        fetch_offset: from.0,
        partition_max_bytes: READ_BYTES,
        ..Default::default()
    };
    let topic = image.topics.by_id(routed.query.topic);
    let topic = topic.map(|topic| FetchTopic {
        topic: topic.name.clone(),
        topic_id: topic.id,
        partitions: vec![partition],
        ..Default::default()
    });
    FetchRequest {
        max_bytes: READ_BYTES,
        isolation_level: READ_COMMITTED,
        topics: Vec::from_iter(topic),
        ..Default::default()
    }
}

impl Searches {
    pub(super) fn new() -> Searches {
        Searches {
            reading: None,
            listing: Pending::new(Component::LeaderOffsets),
            results: VecDeque::new(),
            spent_bytes: 0,
        }
    }

    pub(super) fn renew_budget(&mut self) {
        self.spent_bytes = 0;
    }

    pub(super) fn is_budget_spent(&self) -> bool {
        self.spent_bytes >= BUDGET_BYTES
    }

    pub(super) fn next_result(&mut self) -> Option<(NodeId, Finding)> {
        self.results.pop_front()
    }

    /// Starts a search in a partition that this broker leads.
    pub(super) fn read(&mut self, cx: &mut Cx, logs: &mut LocalLogs, routed: Routed, from: Offset) {
        let node = NodeId(logs.config.node_id());
        let index = PartitionIndex(routed.query.partition);
        let Ok(log) = logs.log_by_id(routed.query.topic, index) else {
            return self.end(cx, node, Finding::NoRecordBelow(from));
        };
        let request = ReadRequest {
            component: Component::LeaderOffsets,
            from,
            max_bytes: READ_BYTES.into(),
            at_least_one: true,
            block_bytes_max: u32::MAX,
            is_direct: false,
            current_epoch: Some(routed.leader_epoch),
            last_epoch: None,
            isolation: Isolation::LastStableOffset,
            any_replica: false,
        };
        match read(cx, logs.store, logs.partitions, log, request).map(|result| result.outcome) {
            Ok(ReadOutcome::Ready(records)) => self.on_records(cx, logs, log, from, records),
            Ok(ReadOutcome::Later(_)) => self.reading = Some((log, from)),
            Err(_) => self.end(cx, node, Finding::NoRecordBelow(from)),
        }
    }

    /// Takes the result of the disk read that `read` has started.
    pub fn on_read(&mut self, cx: &mut Cx, logs: &LocalLogs, outcome: Result<Records, ReadError>) {
        let (log, from) = self.reading.take().expect("a result has a read");
        match outcome {
            Ok(records) => self.on_records(cx, logs, log, from, records),
            Err(_) => self.end(
                cx,
                NodeId(logs.config.node_id()),
                Finding::NoRecordBelow(from),
            ),
        }
    }

    /// Takes the response to a [`request`].
    pub(super) fn on_response(
        &mut self,
        cx: &mut Cx,
        leader: NodeId,
        from: Offset,
        response: &PeerResponse,
    ) {
        let response = response.read::<FetchRequest>();
        let data = response.and_then(|mut response| response.responses.pop()?.partitions.pop());
        let Some(data) = data.filter(|data| data.error_code == ErrorCode::NONE) else {
            return self.end(cx, leader, Finding::NoRecordBelow(from));
        };
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted = aborted.map(|it| (ProducerId(it.producer_id), Offset(it.first_offset)));
        let search = Search {
            leader,
            from,
            aborted: aborted.collect(),
        };
        self.list(cx, search, data.records.unwrap_or_default());
    }

    /// Takes the result of a search's job.
    pub fn on_worked(&mut self, cx: &mut Cx, token: Token, result: JobResult) {
        if let Some(search) = self.listing.complete(token, cx.mutants)
            && let JobResult::Listed(batches) = result
        {
            self.end(cx, search.leader, search.find(&batches));
        }
    }

    fn on_records(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        log: LogId,
        from: Offset,
        records: Records,
    ) {
        let search = Search {
            leader: NodeId(logs.config.node_id()),
            from,
            aborted: logs.store.aborted(log, from, records.next).collect(),
        };
        self.list(cx, search, records.parts);
    }

    fn list(&mut self, cx: &mut Cx, search: Search, batches: Parts) {
        self.spent_bytes = self.spent_bytes.saturating_add(batches.len());
        cx.out.push(Effect::Work {
            token: self.listing.wait(search),
            job: Job::ListBatches(batches),
        });
    }

    fn end(&mut self, cx: &mut Cx, leader: NodeId, finding: Finding) {
        self.results.push_back((leader, finding));
        cx.wake(Trigger::LeaderOffsets);
    }
}

impl Search {
    /// Skips markers and aborted records, as a consumer does.
    fn find(mut self, batches: &[BatchSpan]) -> Finding {
        self.aborted.sort_by_key(|(_, first)| Reverse(*first));
        let mut aborting = BTreeSet::new();
        let mut next = self.from;
        for batch in batches.iter().filter(|batch| batch.last >= self.from) {
            while let Some((producer, _)) = self.aborted.pop_if(|(_, first)| *first <= batch.last) {
                aborting.insert(producer);
            }
            match batch.producer {
                Some(producer) if !batch.has_records => _ = aborting.remove(&producer),
                Some(producer) if aborting.contains(&producer) => {}
                _ if batch.has_records => {
                    return Finding::At(batch.first.unwrap_or(next).max(next));
                }
                _ => {}
            }
            next = Offset(batch.last.0.saturating_add(1));
        }
        Finding::NoRecordBelow(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(offset: i64, producer: Option<i64>, has_records: bool) -> BatchSpan {
        BatchSpan {
            first: Some(Offset(offset)),
            last: Offset(offset),
            len: 100,
            producer: producer.map(ProducerId),
            has_records,
        }
    }

    #[test]
    fn markers_and_aborted_records_are_skipped() {
        let search = Search {
            leader: NodeId(1),
            from: Offset(5),
            aborted: vec![(ProducerId(7), Offset(6))],
        };
        let mut batches = vec![
            batch(5, Some(7), false),
            batch(6, Some(7), true),
            batch(7, Some(7), false),
        ];
        let finding = search.clone().find(&batches);
        assert_eq!(finding, Finding::NoRecordBelow(Offset(8)));
        for producer in [None, Some(7)] {
            batches.truncate(3);
            batches.push(batch(8, producer, true));
            assert_eq!(search.clone().find(&batches), Finding::At(Offset(8)));
        }
    }
}
