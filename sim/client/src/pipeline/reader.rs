//! Reads the partitions of a pipeline in rotation with `read_committed`, and sometimes seeks back.
//!
//! In an output with a retention, it also deletes records and seeks to the log start. That start
//! often falls inside a transaction.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_sim_base::message;
use trialog_sim_base::net::ToClient;
use trialog_sim_check::{Checker, Stream};
use trialog_wire::wire::{ErrorCode, ListOffsetsRequest};

use super::routing::{Link, Target, decode};
use super::{Member, Pipeline, records};
use crate::{Client, Cx};

/// The timestamp with which ListOffsets names the log start.
const EARLIEST: i64 = -2;
/// The offset with which DeleteRecords also deletes the batches of open transactions.
const HIGH_WATERMARK: i64 = -1;

/// The request that a reader sends next, or whose response it awaits.
#[derive(Clone, Copy, Debug)]
enum Step {
    Fetch,
    /// DeleteRecords below this offset.
    Delete(i64),
    FindStart,
}

/// See the module documentation.
#[derive(Clone, Debug)]
pub struct Reader {
    pipeline: Pipeline,
    settings: Member,
    link: Link,
    positions: BTreeMap<Stream, i64>,
    /// The partition that it reads now.
    current: Stream,
    step: Step,
    is_winding_down: bool,
}

impl Reader {
    /// A reader at the start of every partition.
    #[must_use]
    pub fn new(pipeline: &Pipeline, settings: Member) -> Reader {
        let streams = pipeline.streams(false).chain(pipeline.streams(true));
        Reader {
            link: Link::new(settings.connection, pipeline),
            positions: streams.map(|stream| (stream, 0)).collect(),
            current: pipeline.stream(false, 0),
            step: Step::Fetch,
            is_winding_down: false,
            pipeline: pipeline.clone(),
            settings,
        }
    }

    fn move_on(&mut self, cx: &mut Cx<'_>) {
        let mut streams = self.positions.keys();
        let next = streams.find(|stream| **stream > self.current);
        self.current = next.copied().unwrap_or(self.pipeline.stream(false, 0));
        let pause = cx.below(2 * self.settings.interval.0, 2);
        self.link.pause_at_least(cx.now, cx.paced(pause));
        if !self.is_winding_down && cx.below(8, 3) == 0 {
            let back = cx.below(30, 4) as i64;
            let position = self.positions.entry(self.current).or_default();
            *position = (*position - back).max(0);
        }
        self.step = Step::Fetch;
        if !self.is_winding_down && self.pipeline.deletes_records(self.current) {
            let position = self.positions[&self.current];
            self.step = match cx.below(8, 5) {
                0 => Step::Delete(HIGH_WATERMARK),
                1 => Step::Delete((position - cx.below(12, 6) as i64).max(0)),
                2 | 3 => Step::FindStart,
                _ => Step::Fetch,
            };
        }
    }

    fn on_fetched(&mut self, cx: &mut Cx<'_>, frame: Option<Bytes>) {
        let (stream, from) = (self.current, self.positions[&self.current]);
        let may_be_deleted = from < cx.checker.highest_start_of_dir(&stream.to_string());
        let fetched =
            frame.and_then(|frame| records::fetched(cx, stream, from, may_be_deleted, frame));
        let next = fetched.map(|fetched| fetched.next);
        self.positions.insert(stream, next.unwrap_or(from));
        // At the end, a broker that returns nothing may have lost the leadership.
        let lags = self.is_winding_down && !cx.checker.is_stream_read(stream, from);
        if next.is_none() || (next == Some(from) && lags) {
            self.link.retry(cx);
        }
        if next.is_none() && may_be_deleted {
            self.step = Step::FindStart;
        } else if next.is_none_or(|next| next == from) {
            self.move_on(cx);
        }
    }

    fn on_start_found(&mut self, cx: &mut Cx<'_>, response: Option<(i16, Bytes)>) {
        let start = response.and_then(|(version, frame)| {
            let mut response = decode::<ListOffsetsRequest>(cx, version, frame)?;
            let partition = response.topics.pop()?.partitions.pop()?;
            (partition.error_code == ErrorCode::NONE).then_some(partition.offset)
        });
        if let Some(start) = start {
            self.positions.insert(self.current, start);
            self.step = Step::Fetch;
        } else {
            self.link.retry(cx);
            self.move_on(cx);
        }
    }

    fn send(&mut self, cx: &mut Cx<'_>) {
        let (name, partition_index) = (self.current.topic().into(), self.current.index);
        match self.step {
            Step::Fetch => {
                let (max_bytes, max_wait_ms) = match self.is_winding_down {
                    true => (1 << 20, 0),
                    false => [(1, 0), (400, 500), (1 << 20, 500)][cx.below(3, 1) as usize],
                };
                let from = self.positions[&self.current];
                let request = records::fetch(self.current, from, max_bytes, max_wait_ms);
                self.link.send_in(cx, records::FETCH_VERSION, &request);
            }
            Step::Delete(offset) => {
                let partitions = vec![message!(delete_records_request::DeleteRecordsPartition {
                    partition_index,
                    offset
                })];
                let topics = vec![message!(delete_records_request::DeleteRecordsTopic {
                    name,
                    partitions
                })];
                let request = message!(DeleteRecordsRequest {
                    topics,
                    timeout_ms: 1000
                });
                self.link.send_in(cx, 2, &request);
            }
            Step::FindStart => {
                let partitions = vec![message!(list_offsets_request::ListOffsetsPartition {
                    partition_index,
                    timestamp: EARLIEST
                })];
                let topics = vec![message!(list_offsets_request::ListOffsetsTopic {
                    name,
                    partitions
                })];
                let request = message!(ListOffsetsRequest {
                    replica_id: -1,
                    isolation_level: 1,
                    topics
                });
                self.link.send_in(cx, 6, &request);
            }
        }
    }
}

impl Client for Reader {
    fn name(&self) -> String {
        let (id, pipeline) = (self.settings.id, self.pipeline.id);
        format!("reader {id} of pipeline {pipeline}")
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for reply in self.link.on_event(cx, event) {
            match self.step {
                Step::Fetch => self.on_fetched(cx, reply.response.map(|(_, frame)| frame)),
                Step::Delete(_) => self.step = Step::FindStart,
                Step::FindStart => self.on_start_found(cx, reply.response),
            }
        }
        let target = Target::Leader(self.current);
        if self.link.is_idle(cx.now) && self.link.reach(cx, target) {
            self.send(cx);
        }
    }

    fn next_wake(&self) -> u64 {
        self.link.next_wake()
    }

    /// Starts again at offset 0.
    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.link.restart(cx);
        self.step = Step::Fetch;
        self.positions
            .values_mut()
            .for_each(|position| *position = 0);
    }

    fn wind_down(&mut self, _now: u64) {
        self.is_winding_down = true;
    }

    fn is_done(&self, checker: &Checker) -> bool {
        let mut positions = self.positions.iter();
        positions.all(|(stream, position)| checker.is_stream_read(*stream, *position))
    }

    fn describe_wait(&self) -> String {
        let positions = self.positions.iter();
        let positions = positions.map(|(stream, position)| format!("{stream} at {position}"));
        Vec::from_iter(positions).join(", ")
    }
}
