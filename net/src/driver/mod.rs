//! The event loop: passes inputs to [`Machine::step`], and its effects to sockets, files and worker threads.
//!
//! One task owns the machine. Each iteration takes a batch from every source of inputs, so none starves another, and then submits the
//! resulting jobs and disk operations together. The task never blocks.

mod alarm;
mod connections;
mod hooks;
mod memory;
mod network;
mod relay;
mod step_time;
#[cfg(all(test, not(madsim)))]
mod tests;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{OptionFuture, join_all};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, Receiver};
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};
use trialog_base::io::{CloseReason, Component, Effect, Effects, Halt, Input, Token};
use trialog_base::work::Job;
use trialog_core::api::connection_quotas::is_from_replica_fetcher;
use trialog_wire::ids::{ConnId, ListenerId};

use self::alarm::Alarm;
use self::connections::{Connections, Queued};
use self::hooks::SyncStarts;
pub use self::hooks::{Hooks, Inspection, Machine, Observer, Witness};
use self::memory::MemoryLink;
use self::network::Network;
use self::step_time::StepTime;
use crate::admission::{Admission, Class, ConnectionLimits, Decision};
use crate::clock::Clock;
use crate::conn::ReceiveBuffers;
use crate::conn::{self, Message, Socket};
use crate::disk::{Completion, Disk, Submission};
use crate::events::{ConnectionWarning, EventLog};
use crate::frame_memory::{FrameLimits, FrameMemory, Traffic};
use crate::objects::Objects;
use crate::sasl::SaslThreads;
use crate::socket::SocketOptions;
use crate::spill::Spill;
use crate::tls::Tls;
use crate::work::{JobCompletion, Work};

/// The capacity of the inbox. Socket tasks wait while it is full.
const INBOX_MAX: usize = 1024;
/// Messages that one iteration takes from the inbox.
const BATCH_MAX: usize = 256;
/// After a halt, connections have this long to send their pending bytes.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The witness is notified after this long without an input.
const IDLE: Duration = Duration::from_millis(200);
/// A busy loop yields to the socket tasks of its thread at this interval.
const YIELD_INTERVAL: Duration = Duration::from_millis(1);

/// An operator's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Finish the requests in flight. A second one ends the loop at once.
    Gracefully,
}

/// How the loop ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The machine halted.
    Halted(Halt),
    /// A second [`Stop`] interrupted the shutdown.
    Forced,
}

/// The resources and settings of the loop.
pub struct World<M> {
    /// The listeners, in the order of the node's `Boot`.
    pub listeners: Vec<TcpListener>,
    /// The log directories.
    pub disk: Box<dyn Disk>,
    /// The operator's requests.
    pub stop: Receiver<Stop>,
    /// New connections beyond these limits are closed.
    pub connection_limits: ConnectionLimits,
    /// The memory for frames that the machine has not taken yet.
    pub frame_limits: FrameLimits,
    /// Buffer sizes and the listen backlog.
    pub sockets: SocketOptions,
    /// Where sockets and jobs run.
    pub threads: Threads,
    /// The watchers of the machine.
    pub hooks: Hooks<M>,
}

/// The threads besides the disk's. By default, everything runs on the stepping thread.
#[derive(Default)]
pub struct Threads {
    /// The runtime of the network threads.
    pub network: Option<Handle>,
    /// Runs the jobs.
    pub work: Work,
    /// Runs the steps of SASL exchanges.
    pub sasl: SaslThreads,
    /// The client of the object store.
    pub objects: Objects,
    /// The TLS settings, with the threads for handshakes.
    pub tls: Tls,
    /// The runtime for TLS connections, if there are no network threads.
    pub tls_network: Option<Handle>,
    /// Takes the responses that clients leave unread.
    pub spill: Option<Spill>,
}

/// Steps `machine` from [`Input::Start`] until it halts. Returns the disk too, because dropping it blocks while a device is stalled.
pub async fn run<M: Machine>(machine: M, world: World<M>) -> (Ended, Box<dyn Disk>) {
    let (sender, mut inbox) = mpsc::channel(INBOX_MAX);
    let runtime = world.threads.network.unwrap_or_else(Handle::current);
    let network = Network {
        tls_inbox: match &world.threads.tls_network {
            Some(runtime) => relay::start(runtime, sender.clone()),
            None => sender.clone(),
        },
        tls_runtime: world.threads.tls_network.unwrap_or_else(|| runtime.clone()),
        tls: world.threads.tls,
        runtime,
        inbox: sender,
        frame_memory: Arc::new(FrameMemory::new(world.frame_limits)),
        spill: world.threads.spill,
        receive_buffers: (world.sockets.all_receive_buffers)
            .map(|bytes| Arc::new(ReceiveBuffers::new(bytes))),
        sockets: world.sockets,
        hosts: Default::default(),
    };
    let listening = watch::Sender::new(());
    let listen = |(socket, index)| network.listen(socket, ListenerId(index), listening.subscribe());
    let acceptors = join_all(world.listeners.into_iter().zip(0..).map(listen));
    let mut driver = Driver {
        machine,
        clock: Clock::start(),
        effects: Effects::default(),
        queues: Queues::default(),
        memory: MemoryLink::new(Arc::clone(&network.frame_memory)),
        network,
        connections: Connections::default(),
        admission: Admission::new(world.connection_limits),
        disk: world.disk,
        work: world.threads.work,
        sasl: world.threads.sasl,
        objects: world.threads.objects,
        event_log: EventLog::default(),
        hooks: world.hooks,
        sync_starts: SyncStarts::new(),
        step_time: StepTime::new(),
        is_in_batch: false,
        halt: None,
    };
    driver.step(Input::Start);
    let ended = driver.run(&mut inbox, world.stop).await;
    drop(listening);
    acceptors.await;
    if ended != Ended::Forced {
        drain(&mut driver.connections, &mut inbox).await;
    }
    if let Some(witness) = &mut driver.hooks.witness {
        witness.end();
    }
    (ended, driver.disk)
}

struct Driver<M> {
    machine: M,
    clock: Clock,
    effects: Effects,
    queues: Queues,
    network: Network,
    memory: MemoryLink,
    connections: Connections,
    admission: Admission,
    disk: Box<dyn Disk>,
    work: Work,
    sasl: SaslThreads,
    objects: Objects,
    event_log: EventLog,
    hooks: Hooks<M>,
    sync_starts: SyncStarts,
    step_time: StepTime,
    /// The machine has had [`Input::BeginBatch`], but not its end.
    is_in_batch: bool,
    halt: Option<Halt>,
}

/// The work of one iteration. All queues are empty while the loop waits.
#[derive(Default)]
struct Queues {
    /// Connections whose queued frames may be delivered again.
    resumed: VecDeque<ConnId>,
    jobs: Vec<(Token, Job)>,
    job_results: Vec<JobCompletion>,
    disk_ops: Vec<Submission>,
    disk_results: Vec<Completion>,
}

impl<M: Machine> Driver<M> {
    async fn run(&mut self, inbox: &mut Receiver<Message>, mut stop: Receiver<Stop>) -> Ended {
        let mut messages = Vec::with_capacity(BATCH_MAX);
        let mut logins = Vec::new();
        let mut stored = Vec::new();
        let mut alarm = Alarm::default();
        let mut stopping = false;
        let mut yielded = Instant::now();
        loop {
            self.flush();
            if let Some(halt) = self.halt.take() {
                return Ended::Halted(halt);
            }
            self.memory.follow(&self.machine);
            let (now, wakeup) = (Instant::now(), self.wakeup());
            if wakeup.is_some_and(|at| at <= now) || now >= yielded + YIELD_INTERVAL {
                yield_now().await;
                yielded = Instant::now();
            }
            let (mut inspection, mut usage) = (None, None);
            let mut has_waited = false;
            let idle = OptionFuture::from(
                self.hooks
                    .witness
                    .as_mut()
                    .map(|witness| sleep(IDLE).map(|()| witness.idle())),
            );
            // Unlike `select!`, this takes from every source that is ready.
            let inputs = poll_fn(|cx| {
                let disk = self.disk.poll(cx, &mut self.queues.disk_results);
                let work = self.work.poll(cx, &mut self.queues.job_results);
                let sasl = self.sasl.poll(cx, &mut logins);
                let objects = self.objects.poll(cx, &mut stored);
                let network = inbox.poll_recv_many(cx, &mut messages, BATCH_MAX).map(drop);
                if let Some(inspections) = &mut self.hooks.inspections
                    && let Poll::Ready(Some(next)) = inspections.poll_recv(cx)
                {
                    inspection = Some(next);
                    return Poll::Ready(());
                }
                if let Some(usages) = &mut self.hooks.disk_usage
                    && let Poll::Ready(Some(next)) = usages.poll_recv(cx)
                {
                    usage = Some(next);
                    return Poll::Ready(());
                }
                // `Ready` sorts before `Pending`.
                let polled = disk.min(work).min(sasl).min(objects).min(network);
                has_waited |= polled.is_pending();
                polled
            });
            tokio::select! {
                biased;
                Some(Stop::Gracefully) = stop.recv() => {
                    if std::mem::replace(&mut stopping, true) {
                        return Ended::Forced;
                    }
                    self.step(Input::Shutdown);
                }
                () = inputs => {}
                () = alarm.wait(wakeup) => {}
                Some(()) = idle => {}
            }
            // The socket tasks have just had their turn, and a yield costs a system call.
            if has_waited {
                yielded = Instant::now();
            }
            // `yielded` is recent enough, and saves a reading of the clock.
            if let Some(report) = self.memory.report(yielded, &self.clock) {
                self.step(report);
            }
            if let Some(input) = inspection.and_then(|inspect| inspect(&self.machine)) {
                self.step(input);
            }
            if let Some(usage) = usage {
                self.step(usage);
            }
            if self.has_several_inputs(&messages) {
                self.begin_batch();
            }
            self.step_results();
            stored.drain(..).for_each(|input| self.step(input));
            for (conn, outcome) in logins.drain(..) {
                self.step(Input::Sasl { conn, outcome });
            }
            messages.drain(..).for_each(|message| self.receive(message));
            self.flush();
            if self.wakeup().is_some_and(|at| at <= Instant::now()) {
                self.step(Input::Wakeup);
            }
        }
    }

    /// A single input is a batch by itself, which saves two steps.
    fn has_several_inputs(&self, messages: &[Message]) -> bool {
        let from_sockets = match messages {
            [Message::Frames { frames, .. }] => frames.len(),
            [Message::Batch(..)] => return true,
            _ => messages.len(),
        };
        from_sockets + self.queues.disk_results.len() + self.queues.job_results.len() > 1
    }

    /// [`Driver::flush`] ends it.
    fn begin_batch(&mut self) {
        if !std::mem::replace(&mut self.is_in_batch, true) {
            self.step(Input::BeginBatch);
        }
    }

    fn wakeup(&self) -> Option<Instant> {
        let (at, _) = self.machine.next_wakeup()?;
        Some(self.clock.moment(at))
    }

    /// Empties the queues and ends the batch. Disk operations go last, so that as many as possible share a submission.
    fn flush(&mut self) {
        while self.halt.is_none() {
            let queues = &mut self.queues;
            if let Some(conn) = queues.resumed.pop_front() {
                self.begin_batch();
                self.deliver(conn);
            } else if !queues.jobs.is_empty() {
                self.work.submit(&mut queues.jobs, &mut queues.job_results);
                if queues.job_results.len() > 1 {
                    self.begin_batch();
                }
            } else if std::mem::take(&mut self.is_in_batch) {
                self.step(Input::EndBatch);
            } else if !queues.disk_ops.is_empty() {
                self.disk
                    .submit(&mut queues.disk_ops, &mut queues.disk_results);
            } else {
                return;
            }
            self.step_results();
        }
    }

    fn step_results(&mut self) {
        let mut results = std::mem::take(&mut self.queues.disk_results);
        for (token, result) in results.drain(..) {
            self.step(Input::Disk { token, result });
        }
        self.queues.disk_results = results;
        let mut results = std::mem::take(&mut self.queues.job_results);
        for (token, result) in results.drain(..) {
            self.step(Input::Worked { token, result });
        }
        self.queues.job_results = results;
    }

    fn step(&mut self, input: Input) {
        if self.halt.is_some() {
            return;
        }
        let now = self.clock.now();
        self.hooks.before_step(now, &input, &mut self.sync_starts);
        self.step_time.measure(now.mono, || {
            self.machine.step(now, input, &mut self.effects)
        });
        for event in &self.effects.events {
            self.event_log
                .log(event, |conn| self.connections.peer(conn));
        }
        self.hooks
            .after_step(now, &self.effects, &mut self.sync_starts);
        self.effects.events.clear();
        let connections = &mut self.connections;
        let mut effects = self.effects.effects.drain(..);
        while let Some(effect) = effects.next() {
            match effect {
                Effect::Connect {
                    token,
                    host,
                    port,
                    timeout,
                } => self.network.connect(token, host, port, timeout),
                Effect::Send { conn, mut parts } => {
                    // One sync completes many pipelined requests, whose responses then share a message.
                    while matches!(effects.as_slice(), [Effect::Send { conn: next, .. }, ..] if *next == conn)
                        && let Some(Effect::Send { parts: next, .. }) = effects.next()
                    {
                        parts.append(next);
                    }
                    connections.send(conn, parts);
                }
                Effect::Spill { conn } => connections.spill(conn),
                Effect::Pause { conn } => {
                    connections.control(conn, |control| control.paused = true)
                }
                Effect::Resume { conn } => {
                    connections.control(conn, |control| control.paused = false);
                    self.queues.resumed.push_back(conn);
                }
                Effect::Close { conn, why: _ } => connections.close(conn),
                Effect::FrameLimit { conn, limit } => {
                    connections.control(conn, |control| control.limit = limit)
                }
                Effect::Disk {
                    token,
                    op,
                    priority,
                } => self.queues.disk_ops.push((token, op, priority)),
                Effect::Work { token, job } => self.queues.jobs.push((token, job)),
                Effect::Sasl { conn, role, step } => self.sasl.submit(conn, role, step),
                Effect::Object { token, request } => self.objects.submit(token, *request),
                Effect::Halt { halt } => self.halt = Some(halt),
            }
        }
    }

    fn receive(&mut self, message: Message) {
        match message {
            Message::Accepted {
                listener,
                socket,
                peer,
                ..
            } => self.admit(listener, socket, &peer),
            Message::Certified { conn, principal } => {
                if self.connections.peer(conn).is_some() {
                    self.step(Input::Certified { conn, principal });
                }
            }
            Message::ProbationExpired { conn } => {
                if self.admission.end_probation(conn) {
                    self.evict(conn);
                }
            }
            Message::Connected { token, result } => match result {
                Ok(socket) => {
                    let traffic = if token.component == Component::Follow {
                        Traffic::Replication
                    } else {
                        Traffic::Responses
                    };
                    _ = self.open(socket, Class::Outgoing, traffic, |conn| Input::Connected {
                        token,
                        conn,
                    })
                }
                Err(reason) => self.step(Input::ConnectFailed { token, reason }),
            },
            Message::Frames {
                conn,
                frames,
                reservation,
                ..
            } => {
                if self.admission.end_probation(conn)
                    && !frames
                        .first()
                        .is_some_and(|first| is_from_replica_fetcher(first.frame()))
                {
                    return self.evict(conn);
                }
                self.connections.queue_frames(conn, frames, reservation);
                self.deliver(conn);
            }
            Message::HalfClosed { conn } => {
                if let Some(peer) = self.connections.queue_half_close(conn) {
                    // A node never half-closes, so a failover need not wait for its responses.
                    self.network.hosts.on_closed(peer, CloseReason::PeerClosed);
                }
                self.deliver(conn);
            }
            Message::Sent { conn, bytes } => {
                if self.connections.peer(conn).is_some() {
                    self.step(Input::Sent { conn, bytes });
                }
            }
            Message::Warning { kind, line } => {
                if let Some(observer) = &mut self.hooks.observer {
                    observer.warned(kind);
                }
                self.event_log.warn(kind, format_args!("{line}"));
            }
            Message::Batch(batch, _permit) => {
                batch.into_iter().for_each(|message| self.receive(message));
            }
            Message::Ended { conn, reason } => {
                // These frames arrived before the end, and a produce with acks=0 needs no response.
                while let Some(frame) = self.connections.next_frame_even_if_paused(conn) {
                    self.step_frame(conn, frame);
                }
                self.remove(conn, reason);
            }
        }
    }

    fn admit(&mut self, listener: ListenerId, socket: Socket, peer: &str) {
        let opened = |conn| Input::Opened {
            conn,
            listener,
            peer: peer.to_owned(),
        };
        let traffic = self.admission.traffic(listener);
        match self.admission.decide(listener) {
            Decision::Admit(class) => _ = self.open(socket, class, traffic, opened),
            Decision::Probation { evict } => {
                if let Some(oldest) = evict {
                    self.evict(oldest);
                }
                let conn = self.open(socket, Class::InterBroker, traffic, opened);
                self.admission.start_probation(conn);
                self.network.start_probation_timer(conn);
            }
            Decision::Reject => self.log_rejection(peer),
        }
    }

    /// Reports a new connection to the core first, so that its task starts with the core's frame limit.
    fn open(
        &mut self,
        socket: Socket,
        class: Class,
        traffic: Traffic,
        input: impl FnOnce(ConnId) -> Input,
    ) -> ConnId {
        let peer = conn::peer_name(&socket.stream);
        self.network.hosts.on_opened(&peer);
        let (conn, control, out) = self.connections.add(peer);
        self.admission.opened(conn, class);
        self.step(input(conn));
        let task = self.network.serve(conn, traffic, socket, control, out);
        self.connections.set_task(conn, task);
        conn
    }

    fn deliver(&mut self, conn: ConnId) {
        while let Some(frame) = self.connections.next_frame(conn) {
            self.step_frame(conn, frame);
        }
        if self.connections.take_half_close(conn) {
            self.step(Input::HalfClosed { conn });
        }
    }

    fn step_frame(&mut self, conn: ConnId, queued: Queued) {
        self.step(Input::received(conn, queued.frame));
        if let Some(reservation) = queued.reservation {
            // If this frame has filled the core's budget, no Produce request may get its memory.
            self.memory.follow(&self.machine);
            drop(reservation);
        }
    }

    /// Closes a connection that failed its probation. It does not linger, since its descriptor is needed.
    fn evict(&mut self, conn: ConnId) {
        if let Some(peer) = self.remove(conn, CloseReason::Failed) {
            self.log_rejection(&peer);
        }
    }

    /// Returns the remote address, if the connection was open.
    fn remove(&mut self, conn: ConnId, reason: CloseReason) -> Option<String> {
        let was_half_closed = self.connections.is_half_closed(conn);
        let peer = self.connections.remove(conn)?;
        self.admission.closed(conn);
        if !was_half_closed {
            self.network.hosts.on_closed(&peer, reason);
        }
        self.step(Input::Closed { conn, reason });
        Some(peer)
    }

    fn log_rejection(&mut self, peer: &str) {
        let open = self.connections.count();
        self.event_log.warn(ConnectionWarning::LimitReached, format_args!("Rejected a connection from {peer}: {open} connections are open, and the file descriptor limit allows no more on this listener. Raise `ulimit -n` and restart the node, or close idle clients."));
    }
}

/// Closes every connection after its pending bytes are sent, or the time is up.
async fn drain(connections: &mut Connections, inbox: &mut Receiver<Message>) {
    connections.close_all();
    let all_ended = async {
        while connections.count() > 0
            && let Some(message) = inbox.recv().await
        {
            let messages = match &message {
                Message::Batch(batch, _) => batch,
                single => std::slice::from_ref(single),
            };
            for message in messages {
                if let Message::Ended { conn, .. } = message {
                    connections.remove(*conn);
                }
            }
        }
    };
    if timeout(DRAIN_TIMEOUT, all_ended).await.is_err() {
        tracing::debug!(
            "Dropped {} connections that were still open at shutdown.",
            connections.count()
        );
    }
}
