//! The boundary between the core and its driver.
//!
//! # The contract
//! A driver owns connections, files and clocks. It calls `Node::step` with one [`Input`] and carries out the
//! [`Effect`]s in list order. The core makes every decision: the driver never retries, reorders a connection's bytes, acts on a frame's content, or
//! drops an effect.
//!
//! **Connections.** The driver gives each connection a [`ConnId`] that it never reuses, listens on the listeners of [`Boot`], and splits bytes
//! into frames with [`wire::frame`](trialog_wire::frame), up to the limit that the core has set (initially [`FRAME_LIMIT_UNTRUSTED`]). After
//! [`Effect::Pause`] it delivers no frame of that connection, not even one already decoded, until [`Effect::Resume`]. If a paused connection
//! ends by itself, those frames are delivered right before its [`Input::Closed`]. A connection's [`Effect::Send`]s are written in order and
//! completely; [`Input::Sent`] reports the bytes that have reached the operating system. After [`Effect::Close`] the driver writes the earlier
//! sends, closes the connection, and delivers one [`Input::Closed`]. A connection that ends by itself also yields one `Closed`. No input of a
//! connection follows its `Closed`. An accepted connection does not end with its input: [`Input::HalfClosed`] follows its last frame, and it
//! stays open until the core closes it or the transport fails.
//!
//! **Memory.** A driver may leave a large frame unread until it has memory for it, and a large
//! Produce request until `Node::accepts_large_produce`. The core sees only a slow network.
//!
//! **Disk.** The core chooses the ids of files and directories. Every [`DiskOp`] completes with exactly one [`Input::Disk`] that carries its
//! [`Token`], in any order; the core issues a dependent operation only after that completion. Operations on the entries of one directory take
//! effect in the order of issue. An id follows its file through renames.
//! - [`DiskDone::Written`]: the data survives a process crash, and reads issued afterwards see it.
//! - [`DiskDone::Synced`]: the data survives power loss.
//! - [`DiskOp::Sync`] covers the writes, truncations and size changes of its files that *completed before it was issued*.
//! - A `Sync` does not cover the files' directory entries, blocks no other operation, and is not atomic.
//! - [`DiskOp::WriteSynced`] covers only its own bytes and the file length that they need. It waits for no write or sync of another file.
//! - [`DiskOp::SyncDir`] makes the directory's entries durable as of its issue: creations, renames, removals.
//! - [`DiskOp::SyncFileSystem`] covers a log directory, except what is [on another device](Entry::is_on_other_device) or a failed sync has dropped.
//! - Overwriting synced bytes leaves each 512-byte sector either old or new after power loss.
//! - Neither side ever retries a failed sync.
//! - An operation may wait for those of a higher [`DiskPriority`], and a write for the device to take earlier ones. All make progress.
//!
//! **Work.** [`Effect::Work`] is a pure job over payload bytes. The driver calls [`work::run`](crate::work::run), inline or on another thread,
//! and returns the result with [`Input::Worked`], in any order.
//!
//! **Objects.** [`object`](crate::object) has the contract of [`Effect::Object`].
//!
//! **Batches.** A driver may put the inputs that are ready between [`Input::BeginBatch`] and [`Input::EndBatch`]. The core may then delay
//! work until the end, so that requests share it. The driver still carries out the effects of each step, and never waits within a batch.
//!
//! **Security.** The driver runs TLS, and reports a client's certificate with [`Input::Certified`] before the connection's first frame. It also
//! holds the secrets and the randomness of SASL: each [`Effect::Sasl`] gets one [`Input::Sasl`], even after the connection's `Closed`.
//!
//! **Time.** Each step receives [`Now`]. After each batch or single step the driver reads `Node::next_wakeup` and sends
//! [`Input::Wakeup`] at that time or soon after, unless an earlier input has changed it.
//!
//! **Shutdown.** [`Input::Shutdown`] requests a graceful stop. The core ends with [`Effect::Halt`] and accepts no step after it.

mod disk;
mod offset_query;

use std::time::Duration;

use bytes::Bytes;
use trialog_sasl::{Mechanism, Outcome, Step};
use trialog_wire::ids::{ConnId, DirId, ListenerId};

use crate::chunk::ChunkLimits;
use crate::config::Channel;
use crate::config::memory::BudgetUsage;
use crate::decision::Decisions;
use crate::event::{AdminChange, AuditEvent, Event, Requester};
use crate::mark::MarkId;
use crate::mutant::Mutants;
use crate::object::{ObjectRequest, ObjectResult};
use crate::rng::Rng;
use crate::time::{ExpiryTime, Now, WallMs};
use crate::trigger::{Trigger, Triggers};
use crate::work::{Job, JobResult, PreparedProduce, Received};

pub use crate::event::CloseWhy;
pub use disk::{DIRECT_ALIGNMENT, DiskDone, DiskError, DiskOp, DiskPriority, Entry, Name};
pub use offset_query::{OffsetQuery, OffsetTarget};
pub use trialog_wire::Parts;

/// The frame limit of a connection that has not authenticated: 64 KiB.
pub const FRAME_LIMIT_UNTRUSTED: u32 = 64 * 1024;

/// The component of the core that waits for a completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Component {
    /// The log store.
    Log,
    /// The metadata quorum.
    Quorum,
    /// The handlers of client requests.
    Api,
    /// The group coordinator.
    Group,
    /// The broker lifecycle: registration, heartbeats and shutdown.
    Broker,
    /// Client requests that are forwarded to the active controller.
    Forward,
    /// The replica fetchers.
    Follow,
    /// The transaction coordinator, and requests to other brokers for transactions.
    Transaction,
    /// The broker's own producer.
    Producer,
    /// The share partitions that this broker leads, and its requests to share coordinators.
    Share,
    /// The share coordinator.
    ShareState,
    /// Tiered storage.
    Remote,
    /// A controller's probes of brokers. Their connections carry no bytes, not even a TLS handshake.
    Monitor,
    /// The self-healing of the active controller.
    Controller,
    /// A broker's requests for the clocks of the others.
    Clock,
    /// The group coordinator's requests for the offsets of partition leaders.
    LeaderOffsets,
}

impl Component {
    /// The kind of connections that this component opens, which selects their security settings.
    #[must_use]
    pub fn channel(self) -> Channel {
        match self {
            Component::Follow
            | Component::Transaction
            | Component::Producer
            | Component::Share
            | Component::Clock
            | Component::LeaderOffsets
            | Component::Remote => Channel::InterBroker,
            Component::Quorum | Component::Broker | Component::Forward => Channel::Controller,
            Component::Monitor => unreachable!("a probe has no security settings"),
            Component::Log
            | Component::Api
            | Component::Group
            | Component::ShareState
            | Component::Controller => {
                unreachable!("{self:?} opens no connections")
            }
        }
    }

    /// The trigger that wakes the tasks of this component.
    #[must_use]
    pub fn trigger(self) -> Trigger {
        match self {
            Component::Log => Trigger::Storage,
            Component::Remote => Trigger::Remote,
            Component::Controller => Trigger::Controller,
            Component::Monitor => Trigger::Monitor,
            Component::Clock => Trigger::Clock,
            Component::LeaderOffsets => Trigger::LeaderOffsets,
            Component::Quorum => Trigger::Quorum,
            Component::Api => Trigger::Requests,
            Component::Group => Trigger::Group,
            Component::Broker => Trigger::Broker,
            Component::Forward => Trigger::Forward,
            Component::Follow => Trigger::Follow,
            Component::Transaction => Trigger::Transaction,
            Component::Producer => Trigger::Producer,
            Component::Share | Component::ShareState => Trigger::Share,
        }
    }
}

/// This node's side of a SASL exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaslRole {
    /// The node authenticates a client of a listener.
    Server(ListenerId, Mechanism),
    /// The node logs in to another node.
    Client(Channel),
}

/// Identifies one operation in flight. `slot` is reused, but the pair (`slot`, `generation`) never is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token {
    /// The component that receives the completion.
    pub component: Component,
    /// The index in the component's [`Pending`](crate::pending::Pending).
    pub slot: u32,
    /// How often the slot was used before.
    pub generation: u32,
}

/// The startup parameters of a node, besides its configuration and seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Boot {
    /// The kernel's boot id. It changes with every reboot, which loses the page cache. All zero if unknown.
    pub boot_id: [u8; 16],
    /// The log directories, in the order of `log.dirs`. Each exists; the core discovers its content.
    pub log_dirs: Vec<LogDirBoot>,
    /// The listeners that the driver has bound, in the order of `listeners`.
    pub listeners: Vec<ListenerBoot>,
    /// `trialog.journal.dir`, if it is set.
    pub journal_dir: Option<JournalDirBoot>,
}

/// The directory in which the log directories keep their journals. It exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalDirBoot {
    /// The id of the directory itself.
    pub dir: DirId,
    /// Its absolute path.
    pub path: String,
}

/// One of `log.dirs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirBoot {
    /// The id of the directory itself.
    pub dir: DirId,
    /// Its absolute path, for messages and the admin APIs.
    pub path: String,
    /// Survives reboots and renames, but changes when the directory's files are copied. 0 if unknown.
    pub fingerprint: u64,
    /// When the directory's files were created or copied, by the file system's account. It stays
    /// where inode numbers, and so the fingerprint, change at a mount. 0 if unknown.
    pub created_ns: u64,
    /// The file system shows that files of the node were replaced by copies.
    pub copied: bool,
}

/// One bound listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerBoot {
    /// `PLAINTEXT`, `CONTROLLER`, … as in `listeners`.
    pub name: String,
    /// The host that it is bound to, as configured (empty: loopback).
    pub host: String,
    /// The port that it is really bound to, never 0.
    pub port: u16,
}

/// An event that the driver passes to the core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The node starts: the first input, once.
    Start,
    /// A peer opened a connection to `listener`.
    Opened {
        /// The id of the new connection.
        conn: ConnId,
        /// The listener that accepted it.
        listener: ListenerId,
        /// The peer's address and port as text (`10.0.0.1:5000`, `[2001:db8::5]:5000`), for messages, quotas and ACLs.
        peer: String,
    },
    /// The client of an accepted connection has shown a trusted certificate.
    Certified {
        /// The connection.
        conn: ConnId,
        /// The user's name, after `ssl.principal.mapping.rules`.
        principal: String,
    },
    /// The step of an [`Effect::Sasl`] is done.
    Sasl {
        /// The connection.
        conn: ConnId,
        /// The step's result.
        outcome: Outcome,
    },
    /// An [`Effect::Connect`] has succeeded.
    Connected {
        /// The effect's token.
        token: Token,
        /// The id of the new connection.
        conn: ConnId,
    },
    /// An [`Effect::Connect`] has failed.
    ConnectFailed {
        /// The effect's token.
        token: Token,
        /// The cause, for logging.
        reason: ConnectError,
    },
    /// A complete frame arrived. The length prefix is removed.
    Frame {
        /// The connection.
        conn: ConnId,
        /// Header and body.
        frame: Bytes,
    },
    /// As [`Input::Frame`], for a frame of an accepted connection that the driver has passed through [`Received::prepare`].
    Produce {
        /// The connection.
        conn: ConnId,
        /// The frame and its request.
        produce: Box<PreparedProduce>,
    },
    /// Bytes of earlier [`Effect::Send`]s reached the operating system.
    Sent {
        /// The connection.
        conn: ConnId,
        /// The number of bytes since the previous `Sent`.
        bytes: u64,
    },
    /// The peer of an accepted connection sends nothing more. It may still read, or be gone.
    HalfClosed {
        /// The connection.
        conn: ConnId,
    },
    /// The connection has ended; its id never appears again.
    Closed {
        /// The connection.
        conn: ConnId,
        /// The cause.
        reason: CloseReason,
    },
    /// A disk operation completed.
    Disk {
        /// The effect's token.
        token: Token,
        /// The operation's result.
        result: Result<DiskDone, DiskError>,
    },
    /// A job of [`Effect::Work`] is done.
    Worked {
        /// The effect's token.
        token: Token,
        /// The job's result.
        result: JobResult,
    },
    /// A request of [`Effect::Object`] has ended.
    Object {
        /// The effect's token.
        token: Token,
        /// The request's result.
        result: ObjectResult,
    },
    /// The file system of a log directory has this much space. A driver may send it rarely or never; the node then assumes that there is enough.
    DiskUsage {
        /// The index in [`Boot::log_dirs`]. The one after the last stands for [`Boot::journal_dir`].
        dir: u32,
        /// The size of the file system.
        total_bytes: u64,
        /// The free space that the node's user may fill.
        usable_bytes: u64,
    },
    /// The state of the memory budgets in the driver. The node only reports it to operators, so a
    /// driver may send it rarely or never.
    DriverMemory {
        /// Replaces the previous list. Where the core has a part of the same budget, both add up.
        budgets: Vec<BudgetUsage>,
    },
    /// A metrics scrape needs offsets that only the partitions' leaders have. The node requests
    /// them, and keeps the results until the next such input. A driver may never send it.
    OffsetQueries {
        /// Replaces the previous queries. Each leader gets its own in this order.
        queries: Vec<OffsetQuery>,
    },
    /// The following inputs are ready together. It has no effects.
    BeginBatch,
    /// No further input is ready.
    EndBatch,
    /// The time of `Node::next_wakeup` is reached. It also ends a batch.
    Wakeup,
    /// The operator requests a graceful stop.
    Shutdown,
}

impl Input {
    /// The input for a frame of `conn`.
    #[inline]
    #[must_use]
    pub fn received(conn: ConnId, received: Received) -> Input {
        match received {
            Received::Frame(frame) => Input::Frame { conn, frame },
            Received::Produce(produce) => Input::Produce { conn, produce },
        }
    }
}

/// Why an outgoing connection failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectError {
    /// Every routable address of the host has refused: no process listens there, or a firewall says so.
    /// The driver also reports this for a host that has closed all its connections and is then silent.
    ConnectionRefused,
    /// The peer did not respond in time.
    TimedOut,
    /// The host name does not resolve.
    Unresolved,
    /// The TLS handshake failed.
    Tls,
    /// Anything else.
    Other,
}

/// Why a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The peer closed its side.
    PeerClosed,
    /// Reset, or another error of the transport.
    Failed,
    /// A frame's length was negative or above the limit.
    FrameLimit,
    /// The core closed it with [`Effect::Close`].
    CoreClosed,
}

/// An action that the driver must carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Open a connection to a peer, with the TLS settings of the token's [`Component::channel`]. Completes with `Connected` or `ConnectFailed`.
    Connect {
        /// Returned with the completion.
        token: Token,
        /// The host name or IP address.
        host: String,
        /// The TCP port.
        port: u16,
        /// The attempt fails if it takes longer than this.
        timeout: Duration,
    },
    /// Send one complete frame, with its length prefix, after all earlier sends on that connection.
    Send {
        /// The connection.
        conn: ConnId,
        /// The frame's bytes.
        parts: Parts,
    },
    /// Free the memory of the earlier sends, by moving their unsent bytes to a file. They then count
    /// as [`Input::Sent`], and still reach the peer in order. A driver without space does nothing.
    Spill {
        /// The connection.
        conn: ConnId,
    },
    /// Stop reading the connection and delivering its frames, until it is resumed or ends.
    Pause {
        /// The connection.
        conn: ConnId,
    },
    /// Deliver frames again.
    Resume {
        /// The connection.
        conn: ConnId,
    },
    /// Finish the earlier sends, then close the connection.
    Close {
        /// The connection.
        conn: ConnId,
        /// The reason, for logging.
        why: CloseWhy,
    },
    /// Set the connection's maximum frame size, in bytes.
    FrameLimit {
        /// The connection.
        conn: ConnId,
        /// `socket.request.max.bytes` once the peer is trusted.
        limit: u32,
    },
    /// Run a disk operation. Completes with [`Input::Disk`].
    Disk {
        /// Returned with the completion.
        token: Token,
        /// The operation.
        op: DiskOp,
        /// What waits for it.
        priority: DiskPriority,
    },
    /// Run a job over payload bytes. Completes with [`Input::Worked`].
    Work {
        /// Returned with the completion.
        token: Token,
        /// The job.
        job: Job,
    },
    /// Run one step of a SASL exchange; the result is [`Input::Sasl`]. A connection has at most one in flight.
    Sasl {
        /// The connection.
        conn: ConnId,
        /// Selects the credentials.
        role: SaslRole,
        /// The step's input.
        step: Box<Step>,
    },
    /// Send a request to the object store. Completes with [`Input::Object`].
    Object {
        /// Returned with the completion.
        token: Token,
        /// The request.
        request: Box<ObjectRequest>,
    },
    /// The node has ended; the driver closes everything and stops.
    Halt {
        /// Whether the stop is clean or fatal.
        halt: Halt,
    },
}

/// How a node ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// After [`Input::Shutdown`]: everything is synced, the clean-shutdown markers are written.
    Clean,
    /// The node cannot continue. The message gives the problem, its cause and the remedy. Exit code 1.
    Fatal(String),
    /// The node's configuration does not fit its cluster, so a restart cannot help. Exit code 78.
    Misconfigured(String),
}

/// The output of one step. A driver reuses one value and drains it after each step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// To be carried out, in this order.
    pub effects: Vec<Effect>,
    /// Events for logs, metrics, traces and coverage. They require no action.
    pub events: Vec<Event>,
    /// For a tracer, which enables them before a step and takes them after it.
    pub decisions: Decisions,
}

impl Effects {
    /// Adds an effect.
    #[inline]
    pub fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Adds a disk operation with the priority of a commit.
    #[inline]
    pub fn disk(&mut self, token: Token, op: DiskOp) {
        let priority = DiskPriority::Commit;
        self.effects.push(Effect::Disk {
            token,
            op,
            priority,
        });
    }

    /// Emits an event.
    #[inline]
    pub fn event(&mut self, event: Event) {
        self.events.push(event);
    }

    /// Reports the administrative changes of a request, if it has made any.
    pub fn audit(
        &mut self,
        by: impl FnOnce() -> Requester,
        changes: impl IntoIterator<Item = AdminChange>,
    ) {
        self.events
            .extend(AuditEvent::new(by, changes).map(Event::from));
    }

    /// Records that a rare branch was reached.
    #[inline]
    pub fn mark(&mut self, mark: impl Into<MarkId>) {
        self.events.push(Event::Mark(mark.into()));
    }
}

/// The context that `Node::step` passes to a component: the time, the output, the keyed randomness and the active
/// mutant, if any. Borrowed for one call, never stored.
#[derive(Debug)]
pub struct Cx<'a> {
    /// Both clocks at this step.
    pub now: Now,
    /// The time by which things expire.
    pub expiry: ExpiryTime,
    /// The machine's own wall clock, which dates its files. `now` has another time if this clock is
    /// wrong.
    pub machine_wall: WallMs,
    /// Collects effects and events.
    pub out: &'a mut Effects,
    /// The node's randomness.
    pub rng: &'a Rng,
    /// The active mutant; none outside the simulator's mutant runs.
    pub mutants: &'a mut Mutants,
    /// Lowers the sizes of chunks; only the simulator sets any.
    pub chunks: ChunkLimits,
    /// The triggers that the scheduler has not taken yet.
    pub triggers: Triggers,
}

impl<'a> Cx<'a> {
    /// The context at the start of a step. It trusts the wall clock, until the node replaces the times.
    pub fn new(now: Now, out: &'a mut Effects, rng: &'a Rng, mutants: &'a mut Mutants) -> Cx<'a> {
        let triggers = Triggers::default();
        Cx {
            now,
            expiry: ExpiryTime::trusting(now.wall),
            machine_wall: now.wall,
            out,
            rng,
            mutants,
            chunks: ChunkLimits::NONE,
            triggers,
        }
    }

    /// Wakes the tasks that depend on this state. They run later in this step, or in the next one.
    #[inline]
    pub fn wake(&mut self, trigger: Trigger) {
        self.triggers.insert(trigger);
    }
}

/// The reason for a wakeup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Wake {
    /// The next chunk of long-running work is due now.
    Continue,
    /// A delayed operation expires, or a throttled fetch may continue.
    DelayedOperation,
    /// Appends wait for a sync round.
    SyncRound,
    /// A log is due for a time-based roll, flush or retention.
    LogMaintenance,
    /// Connections are due for the idle check, or a login has reached its deadline.
    IdleConnections,
    /// A quota's delay is over, or its state is due for expiry.
    Throttle,

    /// Checkpoints are due.
    Checkpoint,
    /// A request to the controller is retried, or a wait for its response ends.
    ControllerTimeout,
    /// A timer of a coordinator is due, such as a session, a rebalance or a transaction timeout.
    Groups,
    /// A timer of the metadata quorum is due: an election, a fetch, or the leader's check of its followers.
    Quorum,
    /// A timer of a connection or request to another node is due.
    Peers,
    /// A broker heartbeat is due, or a broker's session expires.
    Broker,
    /// A replica fetch or an ISR check is due.
    Replicas,
    /// Tiered storage has a periodic check, a retry or a deadline.
    Remote,
}
