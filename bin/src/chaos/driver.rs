//! The event loop: paces the cluster by the wall clock, and connects it to the sockets and the processes.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};

use bytes::Bytes;
use trialog_chaos::{Output, Run};
use trialog_core::ids::ConnId;

use super::args::Args;
use super::instances::Instances;
use super::processed::ProcessedFile;
use super::sockets::{Change, SocketEvent};
use crate::exit::{self, Failure};
use crate::sim::saved_run::RunRecorder;

/// The cluster's events are microseconds apart. Running them in groups saves wake-ups.
const SLEEP_MIN: Duration = Duration::from_millis(2);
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

pub struct Driver<'a> {
    args: &'a Args,
    run: &'a mut Run,
    recorder: &'a mut RunRecorder,
    instances: Instances<'a>,
    processed: Option<ProcessedFile<'a>>,
    sockets: BTreeMap<u64, ConnId>,
    writers: BTreeMap<ConnId, Sender<Bytes>>,
    started: Instant,
    is_interrupted: bool,
    state: State,
    /// The number of faults that were announced, and whether their end was.
    announced: (usize, bool),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    Stopping,
    Draining { until: Instant },
    Done,
}

impl<'a> Driver<'a> {
    pub fn new(
        args: &'a Args,
        run: &'a mut Run,
        recorder: &'a mut RunRecorder,
        instances: Instances<'a>,
        processed: Option<ProcessedFile<'a>>,
    ) -> Driver<'a> {
        Driver {
            args,
            run,
            recorder,
            instances,
            processed,
            sockets: BTreeMap::new(),
            writers: BTreeMap::new(),
            started: Instant::now(),
            is_interrupted: false,
            state: State::Running,
            announced: (0, false),
        }
    }

    /// Runs until the application has ended. Returns the failure of its command, if any.
    pub fn drive(mut self, events: &Receiver<Event>) -> Result<Option<String>, Failure> {
        let (origin, started, mut supervised) = (self.run.now(), self.started, self.started);
        let now = || origin + started.elapsed().as_nanos() as u64;
        while self.state != State::Done {
            let idle = Duration::from_nanos(self.run.next_event_at().saturating_sub(now()));
            let event = events.recv_timeout(idle.max(SLEEP_MIN));
            self.run.advance(now());
            match event {
                Ok(Event::Socket(event)) => self.on_socket(event),
                Ok(Event::Interrupt) => self.on_interrupt()?,
                Err(_) => {}
            }
            self.carry_out();
            if supervised.elapsed() >= SUPERVISION_INTERVAL {
                supervised = Instant::now();
                self.supervise()?;
            }
        }
        Ok(self.instances.failure)
    }

    fn on_socket(&mut self, SocketEvent(socket, change): SocketEvent) {
        match change {
            Change::Opened {
                broker,
                process,
                writer,
            } => {
                let conn = self.run.on_open(broker, process);
                self.sockets.insert(socket, conn);
                self.writers.insert(conn, writer);
            }
            Change::Received(bytes) => self.run.on_bytes(self.sockets[&socket], &bytes),
            Change::Closed => self
                .sockets
                .remove(&socket)
                .into_iter()
                .for_each(|conn| self.run.on_close(conn)),
        }
    }

    fn on_interrupt(&mut self) -> Result<(), Failure> {
        if std::mem::replace(&mut self.is_interrupted, true) {
            return Err(Failure::failed("interrupted, without a verdict"));
        }
        match self.run.is_waiting() || (self.args.command.is_empty() && self.sockets.is_empty()) {
            true => self.stop(),
            false => self.run.end_faults(),
        }
        exit::say("the verdict follows; press Ctrl-C again to quit without one");
        Ok(())
    }

    fn carry_out(&mut self) {
        for output in self.run.take_outputs() {
            match output {
                // If the writer has ended, the reader reports that.
                Output::Send(conn, bytes) => drop(self.writers[&conn].send(bytes)),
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
        for process in self
            .instances
            .reap(!self.run.is_waiting() && !self.run.is_complete())
        {
            self.run.on_terminated(process);
        }
        self.instances.start_due()?;
        self.announce();
        match self.state {
            State::Running if self.is_over() => self.stop(),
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
        self.run.has_failed()
            || self.instances.failure.is_some()
            || (has_command && (self.instances.have_ended() || is_late))
            || (self.run.is_complete() && (self.is_interrupted || (has_command && !self.args.wait)))
    }

    fn stop(&mut self) {
        self.run
            .end(!self.args.command.is_empty() && self.instances.have_ended());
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
        }
    }
}
