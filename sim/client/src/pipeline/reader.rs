//! Reads the partitions of a pipeline in rotation with `read_committed`, and sometimes seeks back.

use std::collections::BTreeMap;

use trialog_sim_base::net::ToClient;
use trialog_sim_check::{Checker, Stream};

use super::routing::{Link, Target};
use super::{Member, Pipeline, records};
use crate::{Client, Cx};

/// See the module documentation.
#[derive(Clone, Debug)]
pub struct Reader {
    pipeline: Pipeline,
    settings: Member,
    link: Link,
    positions: BTreeMap<Stream, i64>,
    /// The partition that it reads now.
    current: Stream,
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
    }
}

impl Client for Reader {
    fn name(&self) -> String {
        let (id, pipeline) = (self.settings.id, self.pipeline.id);
        format!("reader {id} of pipeline {pipeline}")
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for reply in self.link.on_event(cx, event) {
            let (stream, from) = (self.current, self.positions[&self.current]);
            let fetched = match reply.response {
                Some((_, frame)) => records::fetched(cx, stream, from, frame),
                None => None,
            };
            let next = fetched.map(|fetched| fetched.next);
            self.positions.insert(stream, next.unwrap_or(from));
            // At the end, a broker that returns nothing may have lost the leadership.
            let lags = self.is_winding_down && !cx.checker.is_stream_read(stream, from);
            if next.is_none() || (next == Some(from) && lags) {
                self.link.retry(cx);
            }
            if next.is_none_or(|next| next == from) {
                self.move_on(cx);
            }
        }
        let target = Target::Leader(self.current);
        if self.link.is_idle(cx.now) && self.link.reach(cx, target) {
            let (max_bytes, max_wait_ms) = match self.is_winding_down {
                true => (1 << 20, 0),
                false => [(1, 0), (400, 500), (1 << 20, 500)][cx.below(3, 1) as usize],
            };
            let from = self.positions[&self.current];
            let request = records::fetch(self.current, from, max_bytes, max_wait_ms);
            self.link.send_in(cx, records::FETCH_VERSION, &request);
        }
    }

    fn next_wake(&self) -> u64 {
        self.link.next_wake()
    }

    /// Starts again at offset 0.
    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.link.restart(cx);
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
