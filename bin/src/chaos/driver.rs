//! The event loop: paces the cluster by the wall clock, and connects it to the sockets and the processes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};

use bytes::Bytes;
use trialog_chaos::{Output, Run};
use trialog_core::ids::ConnId;

use super::args::Args;
use super::check::Check;
use super::instances::Instances;
use super::load::Load;
use super::processed::ProcessedFile;
use super::query::Query;
use super::security::{Channel, Security, Traffic};
use super::sockets::{Change, Peer, SocketEvent};
use crate::exit::{self, Failure};
use crate::sim::saved_run::RunRecorder;

/// The cluster's events are microseconds apart. Running them in groups saves wake-ups.
const SLEEP_MIN: Duration = Duration::from_millis(2);
/// The cluster's clock advances by at most this much at once. Time in which the machine did not
/// run the cluster must count neither against the application nor towards a fault.
const STEP_MAX: Duration = Duration::from_millis(250);
/// So many different reasons for rejected connections are reported.
const REJECTIONS_MAX: usize = 5;
const SUPERVISION_INTERVAL: Duration = Duration::from_millis(50);
/// How long the sockets of an application that has ended may take to deliver its last requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

pub enum Event {
    Socket(SocketEvent),
    Interrupt,
}

impl From<SocketEvent> for Event {
    fn from(event: SocketEvent) -> Event {
        Event::Socket(event)
    }
}

/// What only the driver knows about a run.
pub struct Observations {
    /// The failure of the application's command.
    pub failure: Option<String>,
    /// The reasons for which the run cannot pass.
    pub lacking: Vec<String>,
    /// Why TLS or SASL rejected connections.
    pub rejections: BTreeSet<String>,
}

pub struct Driver<'a> {
    args: &'a Args,
    run: &'a mut Run,
    recorder: &'a mut RunRecorder,
    instances: Instances<'a>,
    processed: Option<ProcessedFile<'a>>,
    queries: Vec<Query<'a>>,
    /// Until it has had its last run.
    check: Option<Check<'a>>,
    security: &'a Security,
    load: Load,
    /// The reasons for which the run cannot pass. The first one ends it.
    lacking: Vec<String>,
    rejections: BTreeSet<String>,
    /// When the application last sent records.
    written_at: Option<Instant>,
    sockets: BTreeMap<u64, ConnId>,
    writers: BTreeMap<ConnId, (Channel<'a>, Sender<Bytes>)>,
    started: Instant,
    is_interrupted: bool,
    state: State,
    /// The number of faults that were announced, and whether their end was.
    announced: (usize, bool),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    /// The application and the cluster keep running for the user's check.
    Checking,
    Stopping,
    Draining {
        until: Instant,
    },
    Done,
}

impl<'a> Driver<'a> {
    pub fn new(
        args: &'a Args,
        run: &'a mut Run,
        recorder: &'a mut RunRecorder,
        instances: Instances<'a>,
        processed: Option<ProcessedFile<'a>>,
        queries: Vec<Query<'a>>,
        security: &'a Security,
        load: Load,
    ) -> Driver<'a> {
        Driver {
            args,
            run,
            recorder,
            instances,
            processed,
            queries,
            check: None,
            security,
            load,
            lacking: Vec::new(),
            rejections: BTreeSet::new(),
            written_at: None,
            sockets: BTreeMap::new(),
            writers: BTreeMap::new(),
            started: Instant::now(),
            is_interrupted: false,
            state: State::Running,
            announced: (0, false),
        }
    }

    /// Runs until the application has ended.
    pub fn drive(
        mut self,
        events: &Receiver<Event>,
        check: Option<Check<'a>>,
    ) -> Result<Observations, Failure> {
        self.check = check;
        let mut advanced = self.started;
        let mut supervised = self.started;
        while self.state != State::Done {
            let idle =
                Duration::from_nanos(self.run.next_event_at().saturating_sub(self.run.now()));
            let idle_since = Instant::now();
            let timeout = idle.saturating_sub(advanced.elapsed()).max(SLEEP_MIN);
            let event = events.recv_timeout(timeout);
            let now = Instant::now();
            // Beyond the timeout, the thread has waited for a core.
            self.load.on_idle((now - idle_since).min(timeout));
            let step = (now - std::mem::replace(&mut advanced, now)).min(STEP_MAX);
            self.run.advance(self.run.now() + step.as_nanos() as u64);
            self.instances.capture.set_time(self.run.now());
            match event {
                Ok(Event::Socket(event)) => self.on_socket(event)?,
                Ok(Event::Interrupt) => self.on_interrupt()?,
                Err(_) => {}
            }
            self.carry_out();
            if supervised.elapsed() >= SUPERVISION_INTERVAL {
                supervised = Instant::now();
                self.supervise()?;
            }
        }
        if self
            .written_at
            .is_some_and(|at| self.instances.was_killed_near(at))
        {
            self.lacking.push("the application was killed while it still wrote, at the limit of 30 s after SIGTERM; lower the load, or see --wait".to_owned());
        }
        self.lacking.extend(self.instances.control_failure);
        for query in self.queries {
            self.lacking.extend(query.finish(self.run).err());
        }
        Ok(Observations {
            failure: self.instances.failure,
            lacking: self.lacking,
            rejections: self.rejections,
        })
    }

    fn on_socket(&mut self, SocketEvent(socket, change): SocketEvent) -> Result<(), Failure> {
        match change {
            Change::Opened {
                broker,
                peer,
                writer,
                ports,
            } => {
                let conn = match peer {
                    Peer::Application(process) => self.run.on_open(broker, process),
                    Peer::Check => self.run.on_open_by_check(broker),
                };
                self.sockets.insert(socket, conn);
                self.run.translate_ports(conn, ports);
                self.writers.insert(conn, (self.security.accept()?, writer));
            }
            Change::Received(bytes) => self.on_bytes(self.sockets[&socket], bytes),
            Change::Closed => self
                .sockets
                .remove(&socket)
                .into_iter()
                .for_each(|conn| self.run.on_close(conn)),
        }
        Ok(())
    }

    fn on_bytes(&mut self, conn: ConnId, bytes: Vec<u8>) {
        self.load.on_bytes(bytes.len());
        let Some((channel, _)) = self.writers.get_mut(&conn) else {
            return;
        };
        let mut traffic = Traffic::default();
        let received = channel.receive(bytes, &mut traffic);
        self.send(conn, traffic.to_client.into());
        let batches = self.run.batches();
        self.run.on_bytes(conn, &traffic.to_broker);
        if self.run.batches() > batches {
            self.written_at = Some(Instant::now());
        }
        if let Err(why) = received {
            let rejection = format!("a client was rejected: {why}");
            if self.rejections.len() < REJECTIONS_MAX && self.rejections.insert(rejection.clone()) {
                crate::sim::warn(rejection);
            }
            self.run.on_close(conn);
        }
    }

    fn send(&mut self, conn: ConnId, bytes: Bytes) {
        if let Some((channel, writer)) = self.writers.get_mut(&conn) {
            let bytes = channel.encode(bytes);
            if !bytes.is_empty() {
                // If the writer has ended, the reader reports that.
                drop(writer.send(bytes));
            }
        }
    }

    fn on_interrupt(&mut self) -> Result<(), Failure> {
        if std::mem::replace(&mut self.is_interrupted, true) {
            return Err(Failure::failed("interrupted, without a verdict"));
        }
        if self.state == State::Checking {
            self.stop();
        } else if self.run.is_waiting() || (self.args.command.is_empty() && self.sockets.is_empty())
        {
            self.conclude();
        } else {
            self.run.end_faults();
        }
        exit::say("the verdict follows; press Ctrl-C again to quit without one");
        Ok(())
    }

    fn carry_out(&mut self) {
        for output in self.run.take_outputs() {
            match output {
                Output::Send(conn, bytes) => self.send(conn, bytes),
                Output::Close(conn) => drop(self.writers.remove(&conn)),
                Output::Disrupt(process, disruption, nanos) => {
                    self.instances
                        .disrupt(process, disruption, Duration::from_nanos(nanos))
                }
            }
        }
    }

    fn supervise(&mut self) -> Result<(), Failure> {
        // A command that fails before or long after the faults would only fail again.
        let is_awaited = !self.run.is_complete() || self.state == State::Checking;
        for process in self.instances.reap(!self.run.is_waiting() && is_awaited) {
            self.run.on_terminated(process);
        }
        if !self.instances.is_any_paused() {
            self.run.on_resumed();
        }
        self.instances.start_due()?;
        self.announce();
        let has_faults = self.run.is_healed() || !self.run.faults().is_empty();
        self.lacking.extend(self.load.advance(has_faults).err());
        if self.run.is_healed() && !self.run.is_complete() {
            for query in &mut self.queries {
                query.poll(self.run);
            }
        }
        match self.state {
            State::Running if self.is_over() => self.conclude(),
            State::Checking if self.has_failed() => self.stop(),
            State::Checking => {
                if let Some(outcome) = self.check.as_mut().and_then(|check| check.poll(self.run)) {
                    self.check = None;
                    self.run.on_checked(outcome);
                    self.stop();
                }
            }
            State::Stopping if self.args.command.is_empty() => self.state = State::Done,
            State::Stopping if self.instances.have_ended() => {
                self.state = State::Draining {
                    until: Instant::now() + DRAIN_TIMEOUT,
                }
            }
            State::Draining { until } if self.sockets.is_empty() || until <= Instant::now() => {
                self.state = State::Done
            }
            _ => {}
        }
        self.run
            .take_steps(|incarnation| self.recorder.record(incarnation));
        match &mut self.processed {
            Some(file) => file.read(self.state == State::Done, |id| self.run.on_processed(id)),
            None => Ok(()),
        }
    }

    fn is_over(&self) -> bool {
        let has_command = !self.args.command.is_empty();
        let is_late = self.run.is_waiting()
            && self.started.elapsed() > Duration::from_nanos(self.args.startup.nanos());
        self.has_failed()
            || (has_command && (self.instances.have_ended() || is_late))
            || (self.run.is_complete() && (self.is_interrupted || (has_command && !self.args.wait)))
    }

    fn has_failed(&self) -> bool {
        self.run.has_failed()
            || self.instances.failure.is_some()
            || self.instances.control_failure.is_some()
            || !self.lacking.is_empty()
    }

    /// Runs the user's check, if the application has done any work for it, and then stops.
    fn conclude(&mut self) {
        if self.check.is_none() || self.has_failed() || self.run.is_waiting() {
            return self.stop();
        }
        let has_exited = !self.args.command.is_empty() && self.instances.have_ended();
        if has_exited || !self.run.is_complete() {
            self.run.end(has_exited);
        }
        self.state = State::Checking;
    }

    fn stop(&mut self) {
        if let Some(mut check) = self.check.take().filter(|_| self.state == State::Checking) {
            self.run.on_checked(check.cancel());
        }
        let has_exited = !self.args.command.is_empty() && self.instances.have_ended();
        if !has_exited {
            self.lacking.extend(self.load.limit(Instant::now()));
        }
        if !self.lacking.is_empty() || self.instances.control_failure.is_some() {
            self.run.abort();
        }
        self.run.end(has_exited);
        self.instances.stop();
        self.state = State::Stopping;
    }

    fn announce(&mut self) {
        let (faults, is_healed) = std::mem::replace(
            &mut self.announced,
            (self.run.faults().len(), self.run.is_healed()),
        );
        self.run.faults()[faults..]
            .iter()
            .for_each(crate::sim::warn);
        if self.run.is_healed() && !is_healed && self.state == State::Running {
            exit::say("the faults are over; the application catches up");
        } else if is_healed && !self.run.is_healed() {
            exit::say("the faults resume, because the application has sent a new kind of request");
        }
    }
}
