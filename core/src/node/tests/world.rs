//! A node, its disk and its clients under a test's control. Disk operations and jobs wait until the test runs them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_base::event::Event;
use trialog_base::io::{
    Boot, CloseReason, CloseWhy, DiskError, DiskOp, Effect, Effects, Halt, Input, ListenerBoot,
    LogDirBoot, Name,
};
use trialog_base::mark::MarkId;
use trialog_base::time::{Instant, Now, WallMs};
use trialog_base::work;
use trialog_log::Sizes;
use trialog_test_disk::Disk;
use trialog_wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::ids::{ConnId, DirId, ListenerId};
use trialog_wire::{FetchRequest, FrameDecoder, Request, decode_response, request_frame};

use crate::node::{Comparison, Node};

const ROOT: DirId = DirId(1);

/// A node and its environment.
pub struct World {
    pub node: Node,
    pub now: Now,
    pub marks: Vec<MarkId>,
    pub events: Vec<Event>,
    pub halted: Option<Halt>,
    /// The disk operations and jobs that have not run yet.
    pub waiting: VecDeque<Effect>,
    /// Syncs do not complete while this is true.
    pub hold_syncs: bool,
    /// The node does not learn that its closes have completed while this is true.
    pub hold_closes: bool,
    /// The disk is full: no file grows while this is true.
    pub full: bool,
    /// Produce requests arrive decoded and checked.
    pub prepares: bool,
    /// The creation of the directory with this name does not complete while this is set.
    pub hold_directory: Option<&'static str>,
    config: Config,
    sizes: Sizes,
    incarnations: u8,
    disk: Disk,
    conns: u64,
    clients: BTreeMap<ConnId, Client>,
    correlation: i32,
    steps: u64,
}

#[derive(Default)]
struct Client {
    frames: VecDeque<Bytes>,
    closed: Option<CloseWhy>,
    paused: bool,
    /// The version of each request by correlation id, to decode its response.
    versions: BTreeMap<i32, i16>,
}

impl World {
    /// A node that is ready, on a freshly formatted disk.
    pub fn ready() -> World {
        World::with(&[])
    }

    /// As [`World::ready`], with extra properties.
    pub fn with(properties: &[(&str, &str)]) -> World {
        World::sized(properties, Sizes::default())
    }

    /// As [`World::with`], with custom sizes.
    pub fn sized(properties: &[(&str, &str)], sizes: Sizes) -> World {
        let mut disk = Disk::write_through(ROOT);
        let config = Config::single(1, &["/data"], properties).unwrap();
        super::format(&mut disk, &config);
        let mut world = World {
            node: World::node(&config, 1).with_sizes(sizes),
            now: Now {
                mono: Instant(1),
                wall: WallMs(1_700_000_000_000),
            },
            marks: Vec::new(),
            events: Vec::new(),
            halted: None,
            waiting: VecDeque::new(),
            hold_syncs: false,
            hold_closes: false,
            full: false,
            prepares: false,
            hold_directory: None,
            config,
            sizes,
            incarnations: 1,
            disk,
            conns: 0,
            clients: BTreeMap::new(),
            correlation: 0,
            steps: 0,
        };
        world.start();
        world
    }

    fn start(&mut self) {
        self.step(Input::Start);
        self.settle();
        assert!(
            self.node.is_ready(),
            "not ready: {:?} {:?}",
            self.halted,
            self.events
        );
    }

    /// Kills the process, if it still runs, and starts another on the same disk.
    pub fn restart(&mut self) {
        self.disk.close_all();
        self.waiting.clear();
        self.clients.clear();
        self.marks.clear();
        self.halted = None;
        self.hold_syncs = false;
        self.incarnations += 1;
        self.node = World::node(&self.config, self.incarnations).with_sizes(self.sizes);
        self.start();
    }

    /// Flips one bit of a file in the log directory.
    pub fn corrupt(&mut self, path: &str, at: usize) {
        self.disk.corrupt(path, |content| content[at] ^= 1);
    }

    /// Renames an entry of the log directory.
    pub fn rename(&mut self, from: &str, to: &str) {
        let [from, to] = [from, to].map(|name| Name::new(name).unwrap());
        let dir = ROOT;
        self.disk.run(DiskOp::Rename { dir, from, to }).unwrap();
    }

    /// The names of the entries of the log directory.
    pub fn names(&mut self) -> Vec<String> {
        self.disk.names()
    }

    /// Formats the log directory once more.
    pub fn format(&mut self) {
        super::format(&mut self.disk, &self.config);
    }

    fn node(config: &Config, incarnation: u8) -> Node {
        let listener = |name: &str, port| ListenerBoot {
            name: name.to_owned(),
            host: "127.0.0.1".to_owned(),
            port,
        };
        let boot = Boot {
            boot_id: [1; 16],
            journal_dir: None,
            log_dirs: vec![LogDirBoot {
                dir: ROOT,
                path: "/data".to_owned(),
                fingerprint: 0,
                created_ns: 0,
                copied: false,
            }],
            listeners: vec![listener("PLAINTEXT", 9092), listener("CONTROLLER", 9093)],
        };
        Node::new(config.clone(), [incarnation; 32], boot)
    }

    /// Steps the node once, and queues its disk operations and jobs.
    pub fn step(&mut self, input: Input) {
        let mut out = Effects::default();
        self.node.step(self.now, input, &mut out);
        self.node.check();
        self.steps += 1;
        for event in out.events {
            match event {
                Event::Mark(mark) => self.marks.push(mark),
                other => self.events.push(other),
            }
        }
        let mut closed = Vec::new();
        for effect in out.effects {
            match effect {
                Effect::Disk { .. } | Effect::Work { .. } => self.waiting.push_back(effect),
                Effect::Send { conn, parts } => {
                    let mut frames = FrameDecoder::new(u32::MAX);
                    frames.push(&parts.to_bytes());
                    let frame = frames
                        .next_frame()
                        .unwrap()
                        .expect("a response is a complete frame");
                    self.clients.get_mut(&conn).unwrap().frames.push_back(frame);
                }
                Effect::Spill { .. } => {}
                Effect::Pause { conn } => self.clients.get_mut(&conn).unwrap().paused = true,
                Effect::Resume { conn } => self.clients.get_mut(&conn).unwrap().paused = false,
                Effect::Close { conn, why } => {
                    self.clients.get_mut(&conn).unwrap().closed = Some(why);
                    closed.extend((!self.hold_closes).then_some(conn));
                }
                Effect::FrameLimit { .. } => {}
                Effect::Halt { halt } => self.halted = Some(halt),
                Effect::Object { .. } => panic!("no topic is tiered"),
                Effect::Sasl { .. } => panic!("no listener has SASL"),
                Effect::Connect { .. } => panic!("a single node opens no connections"),
            }
        }
        for conn in closed {
            let reason = CloseReason::CoreClosed;
            self.step(Input::Closed { conn, reason });
        }
    }

    /// Runs one queued effect.
    pub fn happen(&mut self, effect: Effect) {
        if let Effect::Disk { token, op, .. } = effect {
            let grows = matches!(
                op,
                DiskOp::Write { .. } | DiskOp::Create { .. } | DiskOp::Allocate { .. }
            );
            let result = if grows && self.full {
                Err(DiskError::Full)
            } else {
                self.disk.run(op)
            };
            self.step(Input::Disk { token, result });
        } else if let Effect::Work { token, job } = effect {
            let result = work::run(job);
            self.step(Input::Worked { token, result });
        } else {
            panic!("{effect:?} does not wait");
        }
    }

    /// Runs all queued effects except held syncs, without advancing the clock.
    pub fn settle(&mut self) {
        for _ in 0..100_000 {
            let wakeup = self.node.next_wakeup();
            let next = self.waiting.iter().position(|effect| !self.holds(effect));
            if wakeup.is_some_and(|(due, _)| due <= self.now.mono) {
                self.step(Input::Wakeup);
            } else if let Some(effect) = next.and_then(|at| self.waiting.remove(at)) {
                self.happen(effect);
            } else {
                return self
                    .node
                    .check_wakeups(self.now, Comparison::Outputs)
                    .unwrap();
            }
        }
        panic!("the node never comes to rest");
    }

    fn holds(&self, effect: &Effect) -> bool {
        if let Effect::Disk {
            op: DiskOp::MakeDir { name, .. },
            ..
        } = effect
        {
            return self.hold_directory == Some(name.as_str());
        }
        self.hold_syncs && is_sync(effect)
    }

    /// Advances the clock.
    pub fn pass(&mut self, time: Duration) {
        let end = self.now.mono + time;
        while let Some((due, _)) = self.node.next_wakeup().filter(|(due, _)| *due <= end) {
            self.at(due.max(self.now.mono));
            self.step(Input::Wakeup);
            self.settle();
        }
        self.at(end);
    }

    fn at(&mut self, mono: Instant) {
        let passed = mono.since(self.now.mono);
        self.now.wall.0 += i64::try_from(passed.as_millis()).unwrap();
        self.now.mono = mono;
    }

    /// A client connects.
    pub fn connect(&mut self) -> ConnId {
        self.connect_at(ListenerId(0))
    }

    /// A client connects at a listener.
    pub fn connect_at(&mut self, listener: ListenerId) -> ConnId {
        self.conns += 1;
        let conn = ConnId(self.conns);
        self.clients.insert(conn, Client::default());
        let peer = "127.0.0.1:5000".to_owned();
        self.step(Input::Opened {
            conn,
            listener,
            peer,
        });
        conn
    }

    /// A client disconnects.
    pub fn hang_up(&mut self, conn: ConnId) {
        let reason = CloseReason::PeerClosed;
        self.step(Input::Closed { conn, reason });
    }

    /// Sends raw bytes as a frame.
    pub fn send_raw(&mut self, conn: ConnId, frame: impl Into<Bytes>) {
        let frame = frame.into();
        self.step(match self.prepares {
            true => Input::received(conn, work::Received::prepare(frame)),
            false => Input::Frame { conn, frame },
        });
    }

    /// Sends a request; returns its correlation id.
    pub fn send<R: Request>(&mut self, conn: ConnId, version: i16, request: &R) -> i32 {
        self.correlation += 1;
        let id = self.correlation;
        let parts = request_frame(version, id, Some("test".into()), request).unwrap();
        let client = self.clients.get_mut(&conn).unwrap();
        client.versions.insert(id, version);
        self.send_raw(conn, parts.to_bytes().slice(4..));
        id
    }

    /// Takes the next response on a connection, which must be for request `id`.
    pub fn receive<R: Request>(&mut self, conn: ConnId, id: i32) -> R::Response {
        let client = self.clients.get_mut(&conn).unwrap();
        let frame = client.frames.pop_front();
        let frame = frame.unwrap_or_else(|| panic!("no response; closed: {:?}", client.closed));
        let version = client.versions[&id];
        let bytes = frame.len() as u64 + 4;
        let (correlation, response) = decode_response::<R>(frame, version).unwrap();
        assert_eq!(correlation, id, "responses are out of order");
        self.step(Input::Sent { conn, bytes });
        response
    }

    /// Takes the next response on a connection, undecoded.
    pub fn receive_raw(&mut self, conn: ConnId) -> Bytes {
        let frame = self.clients.get_mut(&conn).unwrap().frames.pop_front();
        frame.expect("a response")
    }

    /// Reads and discards all responses.
    pub fn read_all(&mut self, conn: ConnId) {
        let frames = std::mem::take(&mut self.clients.get_mut(&conn).unwrap().frames);
        let bytes: usize = frames.iter().map(|frame| frame.len() + 4).sum();
        if bytes > 0 && self.closed(conn).is_none() {
            let bytes = bytes as u64;
            self.step(Input::Sent { conn, bytes });
        }
    }

    /// The number of unread responses.
    pub fn response_count(&self, conn: ConnId) -> usize {
        self.clients[&conn].frames.len()
    }

    /// Is there an unread response?
    pub fn has_response(&self, conn: ConnId) -> bool {
        !self.clients[&conn].frames.is_empty()
    }

    /// Why the node closed a connection, if it did.
    pub fn closed(&self, conn: ConnId) -> Option<&CloseWhy> {
        self.clients[&conn].closed.as_ref()
    }

    /// Is the connection paused?
    pub fn paused(&self, conn: ConnId) -> bool {
        self.clients[&conn].paused
    }

    /// Sends a request, runs the node until it is idle, and takes the response.
    pub fn call<R: Request>(&mut self, conn: ConnId, version: i16, request: &R) -> R::Response {
        let id = self.send(conn, version, request);
        self.settle();
        self.receive::<R>(conn, id)
    }

    /// Sends a fetch, and takes its response after `wait`.
    pub fn call_after(&mut self, conn: ConnId, request: &FetchRequest, wait: Duration) {
        let id = self.send(conn, 17, request);
        self.settle();
        self.pass(wait);
        self.receive::<FetchRequest>(conn, id);
    }

    /// Sends a request and takes its response, which must come without any disk operation.
    pub fn call_now<R: Request>(&mut self, conn: ConnId, version: i16, request: &R) -> R::Response {
        let id = self.send(conn, version, request);
        self.receive::<R>(conn, id)
    }

    /// Has the node emitted `mark`?
    pub fn marked(&self, mark: impl Into<MarkId>) -> bool {
        self.marks.contains(&mark.into())
    }
}

fn is_sync(effect: &Effect) -> bool {
    let sync = |op: &DiskOp| matches!(op, DiskOp::Sync { .. } | DiskOp::WriteSynced { .. });
    matches!(effect, Effect::Disk { op, .. } if sync(op))
}

/// A batch with these values, as a producer sends it.
pub fn batch(values: &[&'static str]) -> Bytes {
    let record = |value: &&'static str| RecordToWrite {
        timestamp: 1_700_000_000_000,
        value: Some(Bytes::from_static(value.as_bytes())),
        ..Default::default()
    };
    let records: Vec<_> = values.iter().map(record).collect();
    encode_batch(BatchOptions::default(), &records)
}
