//! The event loop of a run: supervises the application's processes, passes on the calls of a test,
//! and ends the run.

use std::ops::ControlFlow;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use serde_json::Value;
use trialog_chaos::{Report, Run};
use trialog_runs::saved_run::RunRecorder;
use trialog_terminal::exit;
use trialog_terminal::exit::Failure;

use super::args::Args;
use super::check::Check;
use super::instances::Instances;
use super::processed::ProcessedFile;
use super::query::Query;
use super::relay::Relay;
use super::sharing::Decoy;
use super::sockets::{Change, Peer, SocketEvent};
use super::test_api::{Call, Caller, Session};

const SUPERVISION_INTERVAL: Duration = Duration::from_millis(50);
/// How long the sockets of an application that has ended may take to deliver its last requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

pub enum Event {
    Socket(SocketEvent),
    Call(Call, Caller),
    /// For a test, also the end of its stdin.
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
    instances: Instances<'a>,
    processed: Option<ProcessedFile<'a>>,
    queries: Vec<Query<'a>>,
    /// Until it has had its last run.
    check: Option<Check<'a>>,
    relay: Relay<'a>,
    /// Set if the run serves a test, which decides when the faults end.
    test: Option<Session<'a>>,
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
    /// The application has ended. A test has yet to request the verdict.
    Recovered,
    Done,
}

impl<'a> Driver<'a> {
    pub fn new(
        args: &'a Args,
        run: &'a mut Run,
        instances: Instances<'a>,
        processed: Option<ProcessedFile<'a>>,
        queries: Vec<Query<'a>>,
        check: Option<Check<'a>>,
        relay: Relay<'a>,
    ) -> Driver<'a> {
        Driver {
            args,
            run,
            instances,
            processed,
            queries,
            check,
            relay,
            test: args.test_api.then(|| Session::new(args)),
            lacking: Vec::new(),
            started: Instant::now(),
            is_interrupted: false,
            state: State::Running,
            announced: (0, false),
        }
    }

    /// Runs until the application has ended. `None` if a test has ended without requesting the verdict.
    pub fn drive(
        &mut self,
        events: &Receiver<Event>,
        recorder: &mut RunRecorder,
        decoy: Option<Decoy<'_>>,
    ) -> Result<Option<Report>, Failure> {
        let mut supervised = self.started;
        while self.state != State::Done {
            if self.step(events)?.is_break() {
                return Ok(None);
            }
            if supervised.elapsed() >= SUPERVISION_INTERVAL {
                supervised = Instant::now();
                self.supervise()?;
                self.run
                    .take_steps(|incarnation| recorder.record(incarnation));
            }
        }
        let report = self.finish(decoy);
        self.run
            .take_steps(|incarnation| recorder.record(incarnation));
        Ok(Some(report))
    }

    /// Gives a test its verdict. The cluster then serves without checks until that test ends, so
    /// that it can read its topics and close its clients.
    pub fn serve_test(&mut self, events: &Receiver<Event>, result: &Value) -> Result<(), Failure> {
        self.test
            .iter_mut()
            .for_each(|test| test.on_verdict(result));
        while self.step(events)?.is_continue() {
            self.run.take_steps(|_| {});
        }
        Ok(())
    }

    /// Handles at most one event. Breaks when a test has ended.
    fn step(&mut self, events: &Receiver<Event>) -> Result<ControlFlow<()>, Failure> {
        let event = self.relay.next_event(self.run, events);
        self.instances.capture.set_time(self.run.now());
        match event {
            Some(Event::Socket(mut event)) => {
                if let Change::Opened { peer, .. } = &mut event.1
                    && self.state == State::Done
                {
                    *peer = Peer::Check;
                }
                self.relay.on_socket(self.run, event)?;
            }
            Some(Event::Call(call, caller)) => {
                let test = self.test.as_mut().expect("only a test has an interface");
                test.on_call(call, caller, self.run, &mut self.instances);
            }
            Some(Event::Interrupt) if self.test.is_some() => return Ok(ControlFlow::Break(())),
            Some(Event::Interrupt) => self.on_interrupt()?,
            None => {}
        }
        self.relay
            .carry_out(self.run, |process, disruption, duration| {
                self.instances.disrupt(process, disruption, duration)
            });
        Ok(ControlFlow::Continue(()))
    }

    /// The run's report, with what only the driver knows.
    fn finish(&mut self, decoy: Option<Decoy<'_>>) -> Report {
        let mut lacking = std::mem::take(&mut self.lacking);
        if self
            .relay
            .written_at
            .is_some_and(|at| self.instances.was_killed_near(at))
        {
            lacking.push("the application was killed while it still wrote, at the limit of 30 s after SIGTERM; lower the load, or see --wait".to_owned());
        }
        lacking.extend(self.instances.control_failure.take());
        for query in self.queries.drain(..) {
            lacking.extend(query.finish(self.run).err());
        }
        lacking.extend(
            self.test
                .as_ref()
                .and_then(|test| test.discard_stale_list(self.run)),
        );
        let sharing =
            decoy.and_then(|decoy| decoy.inspect(self.run, self.relay.has_check_connected));
        let mut report = self.run.finish(self.instances.failure.take());
        // A rejection matters only as the reason for a run that has tested too little.
        if !report.lacking.is_empty() {
            report.lacking.splice(..0, self.relay.rejections.clone());
        }
        report
            .lacking
            .splice(..0, sharing.into_iter().chain(lacking));
        report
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
        let has_faults = has_faults || self.test.is_some();
        self.lacking
            .extend(self.relay.load.advance(has_faults).err());
        let failures = [&self.instances.failure, &self.instances.control_failure];
        if let Some(test) = &mut self.test {
            let failure = failures.into_iter().flatten().chain(&self.lacking).next();
            if let Some(why) = failure.map(String::as_str).or(self.run.proxy_failure()) {
                test.on_failure(why);
            }
            if !test.is_testing() {
                self.run.end_faults_of_test();
            }
        }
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
            State::Stopping if self.args.command.is_empty() => self.state = State::Recovered,
            State::Stopping if self.instances.have_ended() => {
                self.state = State::Draining {
                    until: Instant::now() + DRAIN_TIMEOUT,
                }
            }
            State::Draining { until } if !self.relay.has_sockets() || until <= Instant::now() => {
                self.state = State::Recovered
            }
            _ => {}
        }
        if self.state == State::Recovered {
            self.test.iter_mut().for_each(Session::on_recovered);
            if self.test.as_ref().is_none_or(Session::awaits_verdict) {
                self.state = State::Done;
            }
        }
        if let Some(file) = &mut self.processed {
            file.read(self.state == State::Done, |id| self.run.on_processed(id))?;
            self.run.on_processed_read(self.run.now());
        }
        Ok(())
    }

    fn is_over(&self) -> bool {
        if let Some(test) = &self.test {
            let is_finished = self.run.is_complete() || self.has_exited();
            return self.has_failed() || (!test.is_testing() && is_finished);
        }
        let has_command = !self.args.command.is_empty();
        let is_late = self.run.is_waiting()
            && self.started.elapsed() > Duration::from_nanos(self.args.startup.nanos());
        self.has_failed()
            || (has_command && (self.instances.have_ended() || is_late))
            || (self.run.is_complete() && (self.is_interrupted || (has_command && !self.args.wait)))
    }

    /// Whether the application has ended by itself. Inside a test, it has then closed its clients.
    fn has_exited(&self) -> bool {
        if self.instances.have_started() {
            self.instances.have_ended()
        } else {
            self.run.has_closed_clients()
        }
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
        let has_exited = self.has_exited();
        if has_exited || !self.run.is_complete() {
            self.run.end(has_exited);
        }
        self.state = State::Checking;
    }

    fn stop(&mut self) {
        if let Some(mut check) = self.check.take().filter(|_| self.state == State::Checking) {
            self.run.on_checked(check.cancel());
        }
        let has_exited = self.has_exited();
        if !has_exited {
            self.lacking.extend(self.relay.load.limit(Instant::now()));
        }
        if !self.lacking.is_empty() || self.instances.control_failure.is_some() {
            self.run.abort();
        }
        self.run.end(has_exited);
        self.relay.proxy.check_services(self.run);
        self.instances.stop();
        self.state = State::Stopping;
    }

    fn announce(&mut self) {
        let (faults, is_healed) = std::mem::replace(
            &mut self.announced,
            (self.run.faults().len(), self.run.is_healed()),
        );
        // In a test, the list shrinks if a fault has had no effect.
        self.run
            .faults()
            .iter()
            .skip(faults)
            .for_each(trialog_seeds::warn);
        if self.run.is_healed() && !is_healed && self.state == State::Running {
            exit::say("the faults are over; the application catches up");
        } else if is_healed && !self.run.is_healed() {
            exit::say("the faults resume, because the application has sent a new kind of request");
        }
    }
}
