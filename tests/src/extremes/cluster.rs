//! Nodes in this process, with their disks, network and object store. A clone is a snapshot.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_base::io::{
    Boot, CloseReason, ConnectError, DiskError, DiskOp, Effect, Effects, Input, ListenerBoot,
    LogDirBoot,
};
use trialog_base::object::{ObjectDone, ObjectError, ObjectOp, ObjectResult};
use trialog_base::time::{Instant, Now, WallMs};
use trialog_base::work::{self, Received};
use trialog_core::node::Node;
use trialog_format::Format;
use trialog_log::Sizes;
use trialog_test_disk::Disk;
use trialog_wire::ids::{ConnId, DirId, ListenerId, Uuid};

pub const CLUSTER_ID: &str = "AAAAAAAAQACAAAAAAAAAAQ";
pub const BROKER_LISTENER: ListenerId = ListenerId(0);
pub const CONTROLLER_LISTENER: ListenerId = ListenerId(1);
const ROOT: DirId = DirId(1);
const LATENCY: Duration = Duration::from_millis(1);
/// The disk is full for a longer file.
const FILE_BYTES_MAX: u64 = 8 << 20;
/// A run ends after this many events, because an interval of zero keeps a node busy.
const EVENTS_MAX: usize = 1500;

/// A node's index, and one of its connections.
pub type End = (usize, ConnId);

#[derive(Clone)]
pub struct Machine {
    pub node: Option<Node>,
    pub config: Config,
    pub disk: Disk,
    incarnation: u8,
}

#[derive(Clone)]
pub struct Cluster {
    pub machines: Vec<Machine>,
    /// The inputs in flight, in the order of their arrival.
    pub network: VecDeque<(Instant, usize, Input)>,
    /// The other end of each connection between nodes.
    pub peers: BTreeMap<End, End>,
    /// The open connections of clients, each with its last response.
    pub clients: BTreeMap<End, Option<Bytes>>,
    /// The number of disk writes so far.
    pub writes: u64,
    objects: BTreeMap<String, Vec<u8>>,
    now: Now,
    connections: u64,
}

impl Cluster {
    /// Formats a machine for each configuration, and starts none.
    pub fn new(configs: Vec<Config>) -> Cluster {
        let machine = |(index, config): (usize, Config)| {
            let mut disk = Disk::write_through(ROOT);
            let directories = [Uuid([9 + index as u8; 16])];
            let files = Format::new(&config, CLUSTER_ID, &directories).files();
            for file in files.expect("a valid configuration").remove(0) {
                let dir = file.dir.map(|dir| format!("{dir}/")).unwrap_or_default();
                disk.put(&format!("{dir}{}", file.name), &file.content);
            }
            Machine {
                node: None,
                config,
                disk,
                incarnation: 0,
            }
        };
        Cluster {
            machines: configs.into_iter().enumerate().map(machine).collect(),
            network: VecDeque::new(),
            peers: BTreeMap::new(),
            clients: BTreeMap::new(),
            writes: 0,
            objects: BTreeMap::new(),
            now: Now {
                mono: Instant(1),
                wall: WallMs(super::CLOCK_MS),
            },
            connections: 0,
        }
    }

    pub fn start(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        machine.incarnation += 1;
        let listener = |name: &str, port| ListenerBoot {
            name: name.to_owned(),
            host: format!("node-{index}"),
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
        let sizes = Sizes {
            journal_file_bytes: 64 << 10,
            recovery_snapshot_bytes: 256,
            ..Sizes::default()
        };
        let seed = [machine.incarnation * 3 + index as u8; 32];
        machine.node = Some(Node::new(machine.config.clone(), seed, boot).with_sizes(sizes));
        self.step(index, Input::Start);
    }

    pub fn kill(&mut self, index: usize) {
        self.machines[index].node = None;
        self.machines[index].disk.close_all();
        self.network.retain(|(_, to, _)| *to != index);
        self.clients.retain(|end, _| end.0 != index);
        for end in Vec::from_iter(self.peers.keys().copied().filter(|end| end.0 == index)) {
            self.disconnect(end);
        }
    }

    pub fn is_ready(&self) -> bool {
        let mut nodes = self.machines.iter().map(|machine| machine.node.as_ref());
        nodes.all(|node| node.is_some_and(Node::is_ready))
    }

    /// Sends a client's request on a new connection.
    pub fn send(&mut self, index: usize, listener: ListenerId, frame: Bytes) -> End {
        let conn = self.new_connection();
        self.clients.insert((index, conn), None);
        self.step(index, opened(conn, listener));
        if self.clients.contains_key(&(index, conn)) {
            self.step(index, Input::received(conn, Received::prepare(frame)));
        }
        (index, conn)
    }

    /// Waits for the response on a client's connection.
    pub fn receive(&mut self, end: End, timeout: Duration) -> Option<Bytes> {
        self.run_until(timeout, |cluster| cluster.clients.get(&end) != Some(&None));
        self.clients.get(&end)?.clone()
    }

    pub fn close(&mut self, end: End) {
        if self.clients.remove(&end).is_some() {
            let (conn, reason) = (end.1, CloseReason::PeerClosed);
            self.step(end.0, Input::Closed { conn, reason });
        }
    }

    /// Moves the clocks at once, as if all processes were paused. The overdue timers then run.
    pub fn skip(&mut self, time: Duration) {
        self.advance_to(self.now.mono + time);
    }

    pub fn run(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    /// Calls `is_done` before each event.
    pub fn run_until(&mut self, timeout: Duration, mut is_done: impl FnMut(&Cluster) -> bool) {
        let end = self.now.mono + timeout;
        for _ in 0..EVENTS_MAX {
            if is_done(self) {
                return;
            }
            let wakeups = self.machines.iter().enumerate();
            let wakeups = wakeups
                .filter_map(|(index, it)| Some((it.node.as_ref()?.next_wakeup()?.0, Some(index))));
            let arrival = self.network.front().map(|(at, ..)| (*at, None));
            let Some((at, woken)) = wakeups.chain(arrival).min().filter(|next| next.0 <= end)
            else {
                return self.advance_to(end);
            };
            self.advance_to(at);
            if let Some(index) = woken {
                self.step(index, Input::Wakeup);
            } else if let Some((_, index, input)) = self.network.pop_front() {
                self.step(index, input);
            }
        }
    }

    /// Disk operations, jobs and object requests complete at once.
    pub fn step(&mut self, index: usize, input: Input) {
        let mut inputs = VecDeque::from([input]);
        for _ in 0..100_000 {
            let (Some(input), Some(node)) = (inputs.pop_front(), &mut self.machines[index].node)
            else {
                return;
            };
            let mut out = Effects::default();
            node.step(self.now, input, &mut out);
            for effect in out.effects {
                inputs.extend(self.carry_out(index, effect));
            }
        }
        panic!("the node never becomes idle");
    }

    fn carry_out(&mut self, index: usize, effect: Effect) -> Option<Input> {
        self.machines[index].node.as_ref()?;
        match effect {
            Effect::Disk { token, op, .. } => {
                let end = if let DiskOp::Write { at, .. }
                | DiskOp::WriteSynced { at, .. }
                | DiskOp::Truncate { len: at, .. } = op
                {
                    Some(at)
                } else {
                    None
                };
                self.writes += u64::from(end.is_some());
                let result = if end > Some(FILE_BYTES_MAX) {
                    Err(DiskError::Full)
                } else {
                    self.machines[index].disk.run(op)
                };
                return Some(Input::Disk { token, result });
            }
            Effect::Work { token, job } => {
                let result = work::run(job);
                return Some(Input::Worked { token, result });
            }
            Effect::Object { token, request } => {
                let result = self.serve_object(request.key, request.op);
                return Some(Input::Object { token, result });
            }
            Effect::Connect {
                token, host, port, ..
            } => {
                let mut running = 0..self.machines.len();
                let other = running.find(|other| {
                    host == format!("node-{other}") && self.machines[*other].node.is_some()
                });
                let (Some(other), 9092 | 9093) = (other, port) else {
                    let reason = ConnectError::ConnectionRefused;
                    self.transmit(index, Input::ConnectFailed { token, reason });
                    return None;
                };
                let (conn, there) = (self.new_connection(), self.new_connection());
                self.peers.insert((index, conn), (other, there));
                self.peers.insert((other, there), (index, conn));
                self.transmit(other, opened(there, ListenerId(port - 9092)));
                self.transmit(index, Input::Connected { token, conn });
            }
            Effect::Send { conn, parts } => {
                let frame = parts.to_bytes().slice(4..);
                if let Some(&(other, conn)) = self.peers.get(&(index, conn)) {
                    self.transmit(other, Input::Frame { conn, frame });
                } else if let Some(response) = self.clients.get_mut(&(index, conn)) {
                    *response = Some(frame);
                }
                let bytes = parts.len() as u64;
                return Some(Input::Sent { conn, bytes });
            }
            Effect::Close { conn, .. } => {
                self.disconnect((index, conn));
                self.clients.remove(&(index, conn));
                let reason = CloseReason::CoreClosed;
                return Some(Input::Closed { conn, reason });
            }
            Effect::Halt { .. } => self.kill(index),
            Effect::Sasl { .. } => unreachable!("no listener has SASL"),
            Effect::Pause { .. }
            | Effect::Resume { .. }
            | Effect::Spill { .. }
            | Effect::FrameLimit { .. } => {}
        }
        None
    }

    fn serve_object(&mut self, key: String, op: ObjectOp) -> ObjectResult {
        let stored = self.objects.get(&key).ok_or(ObjectError::NotFound);
        match op {
            ObjectOp::Head => return Ok(ObjectDone::Size(stored?.len() as u64)),
            ObjectOp::Get(range) => {
                let stored = stored?;
                let [start, end] = [range.start, range.end].map(|at| stored.len().min(at as usize));
                return Ok(ObjectDone::Read(stored[start..end].to_vec().into()));
            }
            ObjectOp::CreateUpload => return Ok(ObjectDone::Id("upload".to_owned())),
            ObjectOp::PutPart { at, data, .. } => {
                let object = self.objects.entry(key).or_default();
                let range = at as usize..at as usize + data.len();
                object.resize(object.len().max(range.end), 0);
                object[range].copy_from_slice(&data.to_bytes());
                return Ok(ObjectDone::Id("part".to_owned()));
            }
            ObjectOp::Put(data) => drop(self.objects.insert(key, data.to_bytes().to_vec())),
            ObjectOp::Delete | ObjectOp::AbortUpload { .. } => drop(self.objects.remove(&key)),
            ObjectOp::CompleteUpload { .. } => {}
        }
        Ok(ObjectDone::Done)
    }

    fn disconnect(&mut self, end: End) {
        if let Some((other, conn)) = self.peers.remove(&end) {
            self.peers.remove(&(other, conn));
            let reason = CloseReason::PeerClosed;
            self.transmit(other, Input::Closed { conn, reason });
        }
    }

    fn transmit(&mut self, to: usize, input: Input) {
        self.network.push_back((self.now.mono + LATENCY, to, input));
    }

    fn new_connection(&mut self) -> ConnId {
        self.connections += 1;
        ConnId(self.connections)
    }

    fn advance_to(&mut self, mono: Instant) {
        self.now.mono = self.now.mono.max(mono);
        self.now.wall = WallMs(super::CLOCK_MS + (self.now.mono.0 / 1_000_000) as i64);
    }
}

fn opened(conn: ConnId, listener: ListenerId) -> Input {
    Input::Opened {
        conn,
        listener,
        peer: "10.0.0.1:5000".to_owned(),
    }
}
