//! The scripted machine, which takes the place of a node and checks the driver's contract.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use madsim::rand::{Rng, thread_rng};
use trialog_base::io::{
    CloseWhy, Component, DiskDone, DiskOp, Effect, Effects, Halt, Input, Name, Parts, Token, Wake,
};
use trialog_base::time::{Instant, Now};
use trialog_base::work::Job;
use trialog_net::driver::Machine;
use trialog_wire::ids::{ConnId, DirId, FileId};

use crate::ledger::{Shared, lock};
use crate::protocol::{Kind, LIMIT, framed, response_to};

pub const ROOT: DirId = DirId(0);
const FILE: FileId = FileId(1);
/// Queued requests of a connection at which the machine pauses it.
const PAUSE_AT: usize = 6;

/// Responds to each connection's requests in order, each after a delay, a disk operation or a job. It panics on any input that violates the
/// driver's contract.
pub struct Script {
    shared: Shared,
    sessions: BTreeMap<ConnId, Session>,
    closed: BTreeMap<ConnId, bool>,
    /// Outstanding completions: the connection, the request's number and the step.
    waiting: BTreeMap<Token, (ConnId, u32, Step)>,
    tokens: u32,
    file: Option<FileId>,
    at: u64,
    stopping: bool,
    started: bool,
}

/// One request in work.
struct Waiting {
    request: Bytes,
    /// The earliest time to respond; `None` while a completion is outstanding.
    due: Option<Instant>,
}

#[derive(Default)]
struct Session {
    queue: VecDeque<Waiting>,
    /// Requests taken from the queue so far: a token's slot counts from the connection's first.
    taken: u32,
    paused: bool,
    /// Frames came though it is paused: nothing but its end may follow.
    ending: bool,
    /// Its name, once it has sent a request that needs no response.
    name: Option<u64>,
    closing: bool,
    sent: u64,
    given: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Open,
    Write,
    Sync,
    Work,
}

impl Script {
    pub fn new(shared: Shared) -> Script {
        Script {
            shared,
            sessions: BTreeMap::new(),
            closed: BTreeMap::new(),
            waiting: BTreeMap::new(),
            tokens: 0,
            file: None,
            at: 0,
            stopping: false,
            started: false,
        }
    }

    fn token(&mut self, conn: ConnId, number: u32, step: Step) -> Token {
        self.tokens += 1;
        let token = Token {
            component: Component::Api,
            slot: self.tokens,
            generation: 0,
        };
        self.waiting.insert(token, (conn, number, step));
        token
    }

    fn frame(&mut self, now: Now, conn: ConnId, frame: Bytes, out: &mut Effects) {
        let session = self
            .sessions
            .get_mut(&conn)
            .expect("a frame of an open connection");
        session.ending |= session.paused;
        assert!(!session.closing, "a frame of a connection that was closed");
        assert!(
            frame.len() >= 13,
            "a garbled frame of {} bytes",
            frame.len()
        );
        let number = session.taken + u32::try_from(session.queue.len()).expect("few");
        let mut waiting = Waiting {
            request: frame.clone(),
            due: None,
        };
        let kind = frame[12];
        let ready = self.file.is_some();
        if kind == Kind::Silent as u8 {
            let name = u64::from_be_bytes(frame[..8].try_into().expect("8"));
            *lock(&self.shared).arrived.entry(name).or_default() += 1;
            session.name = Some(name);
        }
        if kind != Kind::Disk as u8 && kind != Kind::Work as u8 || !ready {
            let delay = thread_rng().gen_range(0..20_000_000);
            waiting.due = Some(now.mono + Duration::from_nanos(delay));
        }
        session.queue.push_back(waiting);
        if session.queue.len() >= PAUSE_AT {
            session.paused = true;
            out.push(Effect::Pause { conn });
            lock(&self.shared).pauses += 1;
        }
        if kind == Kind::Disk as u8 && ready {
            let token = self.token(conn, number, Step::Write);
            let (at, data) = (self.at, Parts::from(frame.clone()));
            self.at += frame.len() as u64;
            out.disk(
                token,
                DiskOp::Write {
                    file: FILE,
                    at,
                    data,
                },
            );
        } else if kind == Kind::Work as u8 && ready {
            let token = self.token(conn, number, Step::Work);
            let job = Job::Scan { block: frame };
            out.push(Effect::Work { token, job });
        }
    }

    fn completed(&mut self, now: Now, token: Token, out: &mut Effects) {
        let (conn, number, step) = self.waiting.remove(&token).expect("one completion each");
        match step {
            Step::Open => self.file = Some(FILE),
            Step::Write => {
                let token = self.token(conn, number, Step::Sync);
                let files = vec![FILE];
                out.disk(token, DiskOp::Sync { root: ROOT, files });
            }
            Step::Sync | Step::Work => {
                if let Some(session) = self.sessions.get_mut(&conn) {
                    let index = number.checked_sub(session.taken).map(|n| n as usize);
                    let waiting = index.and_then(|n| session.queue.get_mut(n));
                    waiting.expect("it waits").due = Some(now.mono);
                }
            }
        }
    }

    /// Responds to the requests that are due at the head of each queue.
    fn respond(&mut self, now: Now, out: &mut Effects) {
        for (conn, session) in &mut self.sessions {
            while !session.closing
                && let Some(head) = session.queue.front()
                && head.due.is_some_and(|due| due <= now.mono)
            {
                let head = session.queue.pop_front().expect("seen");
                session.taken += 1;
                if head.request[12] == Kind::Silent as u8 {
                    continue;
                }
                let bytes = framed(&response_to(&head.request));
                session.given += bytes.len() as u64;
                let (conn, parts) = (*conn, scattered(bytes));
                out.push(Effect::Send { conn, parts });
                let name = u64::from_be_bytes(head.request[..8].try_into().expect("8"));
                *lock(&self.shared).responded.entry(name).or_default() += 1;
                if head.request[12] == Kind::Close as u8 {
                    session.closing = true;
                    let why = CloseWhy::Idle;
                    out.push(Effect::Close { conn, why });
                }
            }
            if session.paused && session.queue.len() < PAUSE_AT / 2 && !session.closing {
                session.paused = false;
                out.push(Effect::Resume { conn: *conn });
            }
        }
        if self.stopping
            && self
                .sessions
                .values()
                .all(|s| s.closing || s.queue.is_empty())
        {
            out.push(Effect::Halt { halt: Halt::Clean });
        }
    }
}

/// The same bytes in slices of odd sizes.
fn scattered(bytes: Vec<u8>) -> Parts {
    let mut rest = Bytes::from(bytes);
    let mut parts = Parts::new();
    while !rest.is_empty() {
        let most = rest.len().min(thread_rng().gen_range(1..100_000));
        parts.push(rest.split_to(thread_rng().gen_range(1..=most)));
    }
    parts
}

impl Machine for Script {
    fn step(&mut self, now: Now, input: Input, out: &mut Effects) {
        assert_eq!(
            self.started,
            input != Input::Start,
            "Start comes first, once"
        );
        if let Some((ending, _)) = self.sessions.iter().find(|(_, session)| session.ending) {
            let follows = matches!(&input, Input::Frame { conn, .. } | Input::Produce { conn, .. } | Input::Closed { conn, .. } if conn == ending);
            assert!(follows, "a frame of a paused connection");
        }
        match input {
            Input::Start => {
                self.started = true;
                let token = self.token(ConnId(0), 0, Step::Open);
                let name = Name::new("journal").expect("a name");
                let (dir, file) = (ROOT, FILE);
                out.disk(token, DiskOp::Open { dir, name, file });
            }
            Input::Opened { conn, .. } => {
                let fresh = self.sessions.insert(conn, Session::default()).is_none();
                assert!(
                    fresh && !self.closed.contains_key(&conn),
                    "a name of its own"
                );
                out.push(Effect::FrameLimit { conn, limit: LIMIT });
            }
            Input::Frame { conn, frame } => self.frame(now, conn, frame, out),
            Input::Produce { conn, produce } => self.frame(now, conn, produce.frame, out),
            Input::Sent { conn, bytes } => {
                let session = self.sessions.get_mut(&conn).expect("open");
                session.sent += bytes;
                assert!(session.sent <= session.given, "sent what was never given");
            }
            Input::HalfClosed { conn } => {
                let session = self.sessions.get_mut(&conn).expect("open");
                session.closing = true;
                let why = CloseWhy::Abandoned;
                out.push(Effect::Close { conn, why });
            }
            Input::Closed { conn, .. } => {
                let session = self.sessions.remove(&conn).expect("closed once");
                lock(&self.shared).left.extend(session.name);
                self.closed.insert(conn, true);
            }
            Input::Disk { token, result } => {
                assert!(
                    matches!(
                        result,
                        Ok(DiskDone::Opened { .. } | DiskDone::Written | DiskDone::Synced)
                    ),
                    "{result:?}"
                );
                self.completed(now, token, out);
            }
            Input::Worked { token, .. } => self.completed(now, token, out),
            Input::Wakeup
            | Input::DiskUsage { .. }
            | Input::DriverMemory { .. }
            | Input::OffsetQueries { .. }
            | Input::Object { .. }
            | Input::BeginBatch
            | Input::EndBatch => {}
            Input::Shutdown => self.stopping = true,
            Input::Connected { .. }
            | Input::ConnectFailed { .. }
            | Input::Certified { .. }
            | Input::Sasl { .. } => panic!("it asked for none"),
        }
        self.respond(now, out);
    }

    fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let heads = self.sessions.values().filter(|s| !s.closing);
        let due = heads.filter_map(|s| s.queue.front()?.due);
        due.min().map(|at| (at, Wake::Continue))
    }
}
