//! A node alone over a disk in memory, and how long each of its steps takes.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};
use trialog_base::config::Config;
use trialog_base::io::{Effect, Effects, Input};
use trialog_base::time::{Instant, Now, WallMs};
use trialog_base::work;
use trialog_core::node::Node;
use trialog_wire::ids::{ConnId, ListenerId, Uuid};
use trialog_wire::wire::create_topics_request::CreatableTopic;
use trialog_wire::wire::{CreateTopicsRequest, Request, decode_response, request_frame};

use crate::disk::{self, Disk};

const CONN: ConnId = ConnId(1);

/// The node and its surroundings.
pub struct Driven {
    config: Config,
    pub node: Node,
    pub now: Now,
    pub disk: Disk,
    out: Effects,
    waiting: VecDeque<Effect>,
    response: Option<Bytes>,
    pub halted: bool,
    incarnations: u8,
    clock: ClockId,
    /// The duration of each step, in ns.
    pub steps: Vec<u32>,
    /// The total duration of all jobs, in ns.
    pub work: i64,
}

impl Driven {
    /// A node that has started, and a connection to it. `clock` measures.
    pub fn start(config: Config, disk: Disk, clock: ClockId) -> Driven {
        let mut driven = Driven {
            node: Node::new(config.clone(), [1; 32], disk::boot(&config)),
            disk,
            config,
            now: Now {
                mono: Instant(1),
                wall: WallMs(1_700_000_000_000),
            },
            out: Effects::default(),
            waiting: VecDeque::new(),
            response: None,
            halted: false,
            incarnations: 1,
            clock,
            steps: Vec::new(),
            work: 0,
        };
        driven.open();
        driven
    }

    fn open(&mut self) {
        self.step(Input::Start);
        self.settle();
        assert!(self.node.is_ready(), "the node is ready");
        self.step(Input::Opened {
            conn: CONN,
            listener: ListenerId(0),
            peer: "127.0.0.1:1".to_owned(),
        });
    }

    /// The process has ended; another one starts.
    pub fn start_again(&mut self) {
        self.incarnations += 1;
        let boot = disk::boot(&self.config);
        self.node = Node::new(self.config.clone(), [self.incarnations; 32], boot);
        self.disk.close_all();
        self.waiting.clear();
        self.halted = false;
        self.open();
    }

    fn nanos(&self) -> i64 {
        let time = clock_gettime(self.clock);
        time.tv_sec * 1_000_000_000 + time.tv_nsec
    }

    /// Runs one step, and queues its effects.
    pub fn step(&mut self, input: Input) {
        let start = self.nanos();
        self.node.step(self.now, input, &mut self.out);
        let took = self.nanos() - start;
        self.steps.push(u32::try_from(took).unwrap_or(u32::MAX));
        self.out.events.clear();
        for effect in self.out.effects.drain(..) {
            match effect {
                Effect::Send { parts, .. } => self.response = Some(parts.to_bytes()),
                Effect::Disk { .. } | Effect::Work { .. } => self.waiting.push_back(effect),
                Effect::Halt { .. } => self.halted = true,
                Effect::Connect { .. }
                | Effect::Object { .. }
                | Effect::Sasl { .. }
                | Effect::Pause { .. }
                | Effect::Resume { .. }
                | Effect::Spill { .. }
                | Effect::Close { .. }
                | Effect::FrameLimit { .. } => {}
            }
        }
    }

    /// Executes the node's effects until it waits for time or a request.
    pub fn settle(&mut self) {
        while !self.halted {
            let wakeup = self.node.next_wakeup();
            if wakeup.is_some_and(|(due, _)| due <= self.now.mono) {
                self.step(Input::Wakeup);
                continue;
            }
            let Some(effect) = self.waiting.pop_front() else {
                return;
            };
            if let Effect::Disk { token, op, .. } = effect {
                let result = self.disk.run(op);
                self.step(Input::Disk { token, result });
            } else if let Effect::Work { token, job } = effect {
                let start = self.nanos();
                let result = work::run(job);
                self.work += self.nanos() - start;
                self.step(Input::Worked { token, result });
            }
        }
    }

    /// Time passes, and what is due in it happens.
    pub fn pass(&mut self, time: Duration) {
        let end = self.now.mono + time;
        loop {
            let due = self.node.next_wakeup().map(|(due, _)| due);
            let Some(due) = due.filter(|due| *due <= end) else {
                break;
            };
            self.now.mono = due.max(self.now.mono);
            self.step(Input::Wakeup);
            self.settle();
        }
        self.now.mono = end;
        self.now.wall.0 += i64::try_from(time.as_millis()).unwrap_or(0);
    }

    /// Sends a request frame without its length, and returns the response.
    pub fn call_raw(&mut self, frame: Bytes) -> Bytes {
        self.step(Input::Frame { conn: CONN, frame });
        self.settle();
        if self.response.is_none() {
            self.pass(Duration::from_secs(1));
        }
        let response = self.response.take().expect("an answer");
        let bytes = response.len() as u64;
        self.step(Input::Sent { conn: CONN, bytes });
        response.slice(4..)
    }

    /// Sends a request, and decodes the response.
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let response = self.call_raw(frame(version, request));
        let response = decode_response::<R>(response, version);
        response.expect("a good answer").1
    }

    /// Creates a topic.
    pub fn create(&mut self, name: String, num_partitions: i32) -> Uuid {
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: name.into(),
                num_partitions,
                replication_factor: 1,
                ..Default::default()
            }],
            timeout_ms: 10_000,
            ..Default::default()
        };
        let response = self.call(7, &request);
        assert_eq!(response.topics[0].error_code.0, 0);
        response.topics[0].topic_id
    }
}

/// A request as a connection gives it to the node.
pub fn frame<R: Request>(version: i16, request: &R) -> Bytes {
    let parts = request_frame(version, 1, Some("bench".into()), request);
    parts.expect("a good request").to_bytes().slice(4..)
}
