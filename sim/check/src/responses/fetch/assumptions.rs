//! Checks what real clients assume of every Fetch response, whatever the node's memory.
//!
//! | Rule | Otherwise | Kafka |
//! |---|---|---|
//! | The first partition with readable records has a batch. | brod skips a record. | `minOneMessage` in `ReplicaManager.readFromLog` |
//! | A full response has each requested partition once, or none and a throttle time. | Java discards it, and librdkafka aborts on a foreign one. | `FetchContext` |
//! | A fetch of one partition without a session gets that partition, unless it exceeds a quota. | `brod:fetch` crashes. | `KafkaApis.handleFetchRequest` |
//! | On the connection of a group's member, that fetch keeps its deadline instead. | sarama misses its heartbeats. | `DelayedFetch` |
//! | Records are not null. | librdkafka and sarama reject the response. | `FetchResponse.recordsOrFail` |
//! | An error has no high watermark. | librdkafka may report the end of the partition. | `LogReadResult` |
//! | Every batch is complete, and reaches the fetch offset. | sarama and KafkaJS skip a record. | `LogSegment.read`, except for its last batch |
//! | An empty batch ends the readable log. | kafka-go panics or starts over, and KafkaJS never advances. | Its cleaner leaves far fewer of them. |
//! | Up to version 10, a fetch of one partition without a session never gets only that batch. | kafka-go starts over. | Its logs hardly ever end with one. |

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use trialog_log::format::names::LOG;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::Model;
use trialog_sim_model::exemptions::Exemption;
use trialog_wire::ids::Offset;
use trialog_wire::wire::batch::BatchHeader;
use trialog_wire::wire::fetch_response::PartitionData;
use trialog_wire::wire::{ErrorCode, FetchResponse, Parts, batch};

use super::{Exchange, FetchParams};
use crate::responses::{Log, Responses};

/// The last version of kafka-go's reader.
const KAFKA_GO_VERSION_MAX: i16 = 10;

impl FetchParams {
    /// Whether it must return its partition, however long that takes.
    pub(in crate::responses) fn is_lone(&self) -> bool {
        self.has_one_partition() && !self.is_from_member
    }

    /// Whether a consumer fetches one partition without a session.
    fn has_one_partition(&self) -> bool {
        self.follower.is_none() && self.epoch == -1 && self.partitions.len() == 1
    }

    /// The end of what the consumer may read, as the response states it.
    fn readable_end(&self, data: &PartitionData) -> i64 {
        if self.is_isolated {
            data.last_stable_offset
        } else {
            data.high_watermark
        }
    }
}

impl Exchange<'_> {
    /// A broker checks a stray as a consumer, but with the client id of its fetcher.
    fn is_from_client(&self) -> bool {
        let client_id = self.request.client_id.as_ref();
        self.params.follower.is_none() && !client_id.is_some_and(|id| id.ends_with("-fetcher"))
    }

    /// The batches in the segment files of `log`, up to the first unreadable one of each.
    fn stored_headers(&self, log: Log) -> Vec<BatchHeader> {
        let Some((root, dir)) = self.node_view.location(log) else {
            return Vec::new();
        };
        let disk = self.node_view.disk;
        let files = disk.list(root, &[&dir]).unwrap_or_default();
        let segments = files.iter().filter(|file| file.ends_with(LOG));
        let batches = segments.flat_map(|file| {
            let content = disk.content(root, &[&dir], file).unwrap_or_default();
            batch::stored_batches(&Bytes::copy_from_slice(content)).flatten()
        });
        batches.map(|batch| batch.header).collect()
    }

    fn may_be_from_kafka_go(&self) -> bool {
        self.params.has_one_partition() && self.request.version <= KAFKA_GO_VERSION_MAX
    }

    /// Whether `log` has no record from `from` up to what the consumer may read, and no empty batch
    /// there that the consumer needs to reach that end.
    ///
    /// Kafka then returns nothing either. `LocalLog.read` finds no batch at the end of a log, and
    /// `LogSegment.read` stops before a batch at the last stable offset or the high watermark. A
    /// follower gets there when it has fetched a compacted log up to an open transaction.
    fn is_at_final_gap(&self, log: Log, from: i64, data: &PartitionData, model: &Model) -> bool {
        let node_view = self.node_view;
        let Some((node, replica)) = node_view.node().zip(node_view.replica(log)) else {
            return false;
        };
        let mut headers = self.stored_headers(log);
        let end = self.params.readable_end(data);
        // Later batches are only in the journal and in memory.
        let files_end = headers.iter().map(|header| header.next_offset().0).max();
        let unwritten_bytes = |offsets: Range<i64>| {
            let start = offsets.start.max(files_end.unwrap_or(0));
            (node.store()).bytes_between(replica.log, Offset(start)..Offset(offsets.end))
        };
        headers.retain(|header| (from..end).contains(&header.last_offset().0));
        let ends_with_batch = headers.iter().any(|header| header.next_offset().0 == end)
            || unwritten_bytes(end - 1..end) > 0;
        let is_explained = if ends_with_batch {
            self.may_be_from_kafka_go()
        } else {
            // Offsets that are remote, or in a damaged file, would look like a gap too.
            self.is_compacted(log, model)
                && !model.replicas().is_faulty(node_view.machine, log)
                && (node_view.view(log)).is_some_and(|view| view.start <= Offset(from))
        };
        is_explained
            && headers.iter().all(|header| header.count == 0)
            && are_batches_empty(from..end, &unwritten_bytes)
    }

    /// Whether Kafka may return nothing for `log`, because its read from the object store has not
    /// ended (`DelayedRemoteFetch.onComplete`). A lone partition must wait for that read.
    fn may_await_download(&self, log: Log, from: i64) -> bool {
        let view = self.node_view.view(log);
        !self.params.is_lone()
            && view.is_some_and(|view| view.config.may_be_tiered && Offset(from) < view.start)
    }
}

impl Responses {
    /// Returns the partition that has rightly got nothing for the offsets at the end of its log.
    pub(super) fn check_assumptions(
        &mut self,
        fetch: &Exchange<'_>,
        response: &FetchResponse,
        model: &mut Model,
    ) -> Option<Log> {
        if !fetch.is_from_client() {
            return None;
        }
        let mut final_gap = None;
        if let Some(problem) = self.wrong_partitions(fetch, response) {
            model.violate_of(
                Subject::Conn(fetch.request.conn),
                Invariant::Protocol,
                format!("a Fetch response {problem}"),
            );
        }
        let mut has_records = false;
        for topic in &response.responses {
            let named = (topic.topic.clone(), topic.topic_id);
            for data in &topic.partitions {
                let (arrived, node_view) = (fetch.request.arrived, fetch.node_view);
                let is_first = !has_records;
                has_records |= data.records.as_ref().is_some_and(|all| !all.is_empty());
                // The requested offset of a deleted topic may be that of its namesake.
                let log = self.log(arrived, &named, data.partition_index, node_view);
                let log = log.filter(|log| node_view.image.topics.by_id(log.topic).is_some());
                let Some((log, partition)) =
                    log.and_then(|log| fetch.partitions.get_key_value(&log))
                else {
                    continue;
                };
                let from = partition.offset;
                let is_starved = is_first && lacks_records(fetch.params, from, data);
                let is_empty_batch = |all: &Parts| all.len() == batch::HEADER_LEN;
                let problem = if fetch.may_be_from_kafka_go()
                    && data.records.as_ref().is_some_and(is_empty_batch)
                {
                    Some(
                        "returned only an empty batch, after which kafka-go starts over".to_owned(),
                    )
                } else if !is_starved {
                    wrong_result(fetch.params, from, data)
                } else if fetch.is_at_final_gap(*log, from, data, model) {
                    model.exempt(Exemption::FinalGap);
                    final_gap = Some(*log);
                    None
                } else if fetch.may_await_download(*log, from) {
                    model.exempt(Exemption::PendingDownload);
                    None
                } else {
                    let end = fetch.params.readable_end(data);
                    Some(format!(
                        "succeeded without a batch, although it is the first partition with records, up to {end}"
                    ))
                };
                if let Some(problem) = problem {
                    let name = node_view.name(*log);
                    model.violate_of(
                        model.topics.subject_of_dir(&name, Some(from)),
                        Invariant::Protocol,
                        format!("a fetch of {name} from {from} {problem}"),
                    );
                }
            }
        }
        final_gap
    }

    fn wrong_partitions(
        &self,
        fetch: &Exchange<'_>,
        response: &FetchResponse,
    ) -> Option<&'static str> {
        if response.throttle_time_ms > 0 && response.responses.is_empty() {
            let is_withheld = fetch.params.is_lone() && !self.quotas.may_limit(fetch.request);
            return is_withheld.then_some("lacks the only requested partition");
        }
        let returned = response.responses.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|data| ((topic.topic.clone(), topic.topic_id), data.partition_index))
        });
        let returned = Vec::from_iter(returned);
        let distinct = BTreeSet::from_iter(returned.iter().cloned());
        let requested = fetch.params.partitions.iter();
        let requested = requested.map(|(topic, index, _)| (topic.clone(), *index));
        if distinct.len() < returned.len() {
            Some("repeats a partition")
        } else if fetch.params.epoch <= 0 && distinct != requested.collect() {
            Some("has other partitions than its request")
        } else {
            None
        }
    }
}

/// Whether the batches that end within `offsets` have no records, given the size of those in any range.
fn are_batches_empty(offsets: Range<i64>, bytes: &impl Fn(Range<i64>) -> u64) -> bool {
    let middle = offsets.start.midpoint(offsets.end);
    bytes(offsets.clone()) <= batch::HEADER_LEN as u64
        || (middle > offsets.start
            && are_batches_empty(offsets.start..middle, bytes)
            && are_batches_empty(middle..offsets.end, bytes))
}

/// Whether a result is a success without records, although it shows that there are some.
fn lacks_records(params: &FetchParams, from: i64, data: &PartitionData) -> bool {
    data.error_code == ErrorCode::NONE
        && data.diverging_epoch.epoch < 0
        && data.preferred_read_replica < 0
        && data.records.as_ref().is_some_and(|all| all.is_empty())
        && from < params.readable_end(data)
}

fn wrong_result(params: &FetchParams, from: i64, data: &PartitionData) -> Option<String> {
    let Some(records) = &data.records else {
        return Some("returned null records".to_owned());
    };
    if data.error_code != ErrorCode::NONE && data.high_watermark != -1 {
        return Some(format!(
            "returned {} with a high watermark",
            data.error_code
        ));
    }
    let end = params.readable_end(data);
    batch::batches(&records.to_bytes()).find_map(|batch| {
        let Ok(batch) = batch else {
            return Some("returned an incomplete batch".to_owned());
        };
        let last = batch.header.last_offset().0;
        if last < from {
            Some(format!("returned a batch that ends at {last}"))
        } else if batch.header.count == 0 && last + 1 < end {
            Some(format!(
                "returned an empty batch at {last}, before the end {end}"
            ))
        } else {
            None
        }
    })
}
