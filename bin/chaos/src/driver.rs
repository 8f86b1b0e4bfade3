//! The event loop of a run that starts the application: supervises its processes, and ends the run.

use std::collections::BTreeSet;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use trialog_chaos::Run;
use trialog_runs::saved_run::RunRecorder;
use trialog_terminal::exit::{self, Failure};

use super::args::Args;
use super::check::Check;
use super::instances::Instances;
use super::processed::ProcessedFile;
use super::query::Query;
use super::relay::Relay;
use super::sockets::SocketEvent;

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
    /// The user's check has used the brokers.
    pub has_check_connected: bool,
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
    relay: Relay<'a>,
    /// The reasons for which the run cannot pass. The first one ends it.
    lacking: Vec<String>,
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
        relay: Relay<'a>,
    ) -> Driver<'a> {
        Driver {
            args,
            run,
            recorder,
            instances,
            processed,
            queries,
            check: None,
            relay,
            lacking: Vec::new(),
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
        let mut supervised = self.started;
        while self.state != State::Done {
            let event = self.relay.next_event(self.run, events);
            self.instances.capture.set_time(self.run.now());
            match event {
                Some(Event::Socket(event)) => self.relay.on_socket(self.run, event)?,
                Some(Event::Interrupt) => self.on_interrupt()?,
                None => {}
            }
            self.relay
                .carry_out(self.run, |process, disruption, duration| {
                    self.instances.disrupt(process, disruption, duration)
                });
            if supervised.elapsed() >= SUPERVISION_INTERVAL {
                supervised = Instant::now();
                self.supervise()?;
            }
        }
        if self
            .relay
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
            rejections: self.relay.rejections,
            has_check_connected: self.relay.has_check_connected,
        })
    }

    fn on_interrupt(&mut self) -> Result<(), Failure> {
        if std::mem::replace(&mut self.is_interrupted, true) {
            return Err(Failure::failed("interrupted, without a verdict"));
        }
        if self.state == State::Checking {
            self.stop();
        } else if self.run.is_waiting()
            || (self.args.command.is_empty() && !self.relay.has_sockets())
        {
            self.conclude();
        } else {
            self.run.end_faults();
        }
        exit::say("the verdict follows; press Ctrl-C again to quit without one");
        Ok(())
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
        self.lacking
            .extend(self.relay.load.advance(has_faults).err());
        if self.run.is_healed() && !self.run.is_complete() {
            for query in &mut self.queries {
                query.poll(self.run);
            }
        } else if !self.run.is_healed() && self.args.instances > 1 {
            for query in &mut self.queries {
                query.poll_during_faults(self.run, self.instances.is_any_paused());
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
            State::Draining { until } if !self.relay.has_sockets() || until <= Instant::now() => {
                self.state = State::Done
            }
            _ => {}
        }
        self.run
            .take_steps(|incarnation| self.recorder.record(incarnation));
        if let Some(file) = &mut self.processed {
            file.read(self.state == State::Done, |id| self.run.on_processed(id))?;
            self.run.on_processed_read(self.run.now());
        }
        Ok(())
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
            || self.run.proxy_failure().is_some()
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
            self.lacking.extend(self.relay.load.limit(Instant::now()));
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
            .for_each(trialog_seeds::warn);
        if self.run.is_healed() && !is_healed && self.state == State::Running {
            exit::say("the faults are over; the application catches up");
        } else if is_healed && !self.run.is_healed() {
            exit::say("the faults resume, because the application has sent a new kind of request");
        }
    }
}
