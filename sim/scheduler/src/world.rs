//! Runs the flows in the order of time, and checks each decision of the scheduler.

use std::time::Duration;

use trialog_base::io::DiskPriority;
use trialog_base::time::Instant;
use trialog_scheduler::{Direction, Scheduler, UrgentSync, Wait};
use trialog_sim_base::text::span;
use trialog_sim_harness::{Checked, Runtime, require, suspect_unless};

use crate::device::Device;
use crate::flow::{Flow, NAMES, Operation, Request, Size, State};

const WRITE_WAIT_MAX: Duration = Duration::from_millis(600);
/// For reads and paced operations.
const SHORT_WAIT_MAX: Duration = Duration::from_millis(50);
/// After so long in the queue, a transfer may overtake others, and exceed the window.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);
const READ_TIMEOUT: Duration = Duration::from_millis(20);
const PACE_INTERVAL_MIN: Duration = Duration::from_millis(1);
const WINDOW_TIME_MAX: Duration = Duration::from_millis(32);
const WINDOW_BYTES_MIN: u64 = 2 << 20;
const READ_BYTES_MAX: u64 = 1 << 20;
/// The size of a sync or a paced operation.
const SMALL_BYTES: u64 = 4096;

pub struct World {
    pub runtime: Runtime,
    scheduler: Scheduler,
    device: Device,
    flows: [Option<Flow>; NAMES.len()],
    steps: u64,
    /// By [`Direction`]: a transfer has completed, so the next one yields for about as long.
    has_completed: [bool; 2],
    /// The turn of the last paced operation that was requested during a commit.
    last_paced: Option<Instant>,
    pub transfers: u64,
    pub syncs: u64,
}

impl World {
    pub fn new(mut runtime: Runtime) -> World {
        let device = Device::draw(&mut runtime.draws);
        runtime.note(format_args!("{device}"));
        World {
            runtime,
            scheduler: Scheduler::default(),
            device,
            flows: Default::default(),
            steps: 0,
            has_completed: [false; 2],
            last_paced: None,
            transfers: 0,
            syncs: 0,
        }
    }

    /// Stalls the device, or starts or stops a flow. Then lets some time pass.
    pub fn act(&mut self) -> Checked {
        let (now, draws) = (self.runtime.now(), &mut self.runtime.draws);
        let index = draws.index(NAMES.len());
        let (name, end) = (NAMES[index], Instant(now.0 + draws.millis(10, 700)));
        if draws.one_in(10) {
            let duration = Duration::from_nanos(draws.millis(100, 2000));
            self.device.stall(now, duration);
            (self.runtime).note(format_args!("the device stalls for {duration:?}"));
        } else if let Some(flow) = &mut self.flows[index] {
            flow.is_stopping = true;
            self.runtime.note(format_args!("{name} stops"));
        } else {
            let flow = Flow::draw(draws, now);
            self.runtime.note(format_args!(
                "{name} {}, with pauses of {:?}",
                flow.operation, flow.pause
            ));
            self.flows[index] = Some(flow);
        }
        self.run_until(end)
    }

    /// Runs for long enough that a wait which began in the last action can become overdue.
    pub fn finish(&mut self) -> Checked {
        self.run_until(self.runtime.now() + 2 * WRITE_WAIT_MAX)
    }

    fn run_until(&mut self, end: Instant) -> Checked {
        loop {
            let flows = self.flows.iter().enumerate();
            let due = flows.filter_map(|(index, flow)| Some((flow.as_ref()?.wake_at, index)));
            let Some((at, index)) = due.min().filter(|(at, _)| *at <= end) else {
                self.runtime.advance(end);
                return Ok(());
            };
            if at > self.runtime.now() {
                self.check_queues()?;
            }
            self.runtime.advance(at);
            self.steps += 1;
            let changes = self.scheduler.changes();
            let flow = self.flows[index].take().expect("it is due");
            self.flows[index] = self.step(NAMES[index], flow)?;
            if self.scheduler.changes() != changes {
                self.wake_waiting_flows();
            }
        }
    }

    fn wake_waiting_flows(&mut self) {
        for flow in self.flows.iter_mut().flatten() {
            if let State::Waiting(request) = &flow.state
                && !matches!(request.wait, Some(Wait::Turn(_)))
            {
                flow.wake_at = self.runtime.now();
            }
        }
    }

    /// Runs a flow until it waits again. `None`: it has ended.
    fn step(&mut self, name: &str, mut flow: Flow) -> Checked<Option<Flow>> {
        (flow.state, flow.wake_at) = match flow.state {
            State::Idle if flow.is_stopping => return Ok(None),
            State::Idle => self.begin(name, flow.operation)?,
            State::Pacing => self.submit(SMALL_BYTES, None),
            State::Waiting(request) => self.advance(name, request)?,
            State::OnDevice(request) => {
                self.complete(name, flow.operation, request)?;
                (State::Idle, self.runtime.now() + flow.pause)
            }
        };
        Ok(Some(flow))
    }

    fn begin(&mut self, name: &str, operation: Operation) -> Checked<(State, Instant)> {
        let now = self.runtime.now();
        match operation {
            Operation::Sync(kind) => {
                self.scheduler.on_syncs_started(kind, 1);
                Ok(self.submit(SMALL_BYTES, None))
            }
            Operation::Paced => {
                let turn = self.scheduler.pace(now);
                let wait = turn - now;
                require!(
                    wait <= SHORT_WAIT_MAX,
                    Progress,
                    "{name} has to wait {} for the turn of a small operation",
                    span(&wait)
                );
                if self.is_syncing(UrgentSync::Commit) {
                    let last = self.last_paced.replace(turn);
                    suspect_unless!(
                        self.runtime,
                        last.is_none_or(|last| turn - last >= PACE_INTERVAL_MIN),
                        Late,
                        "{name} runs a small operation right after another one, beside a commit"
                    );
                }
                Ok((State::Pacing, turn))
            }
            Operation::Transfer(priority, direction, size) => {
                self.request(name, priority, direction, size)
            }
        }
    }

    fn request(
        &mut self,
        name: &str,
        priority: DiskPriority,
        direction: Direction,
        size: Size,
    ) -> Checked<(State, Instant)> {
        let (now, window_bytes) = (self.runtime.now(), self.scheduler.window_bytes());
        let bytes = match size {
            Size::Bytes(bytes) => bytes,
            Size::HalfWindow => window_bytes / 2,
        };
        let bytes_max = match direction {
            Direction::Read => self.scheduler.read_bytes_max(now, priority),
            Direction::Write => Some(window_bytes),
        };
        let Some(bytes_max) = bytes_max else {
            suspect_unless!(
                self.runtime,
                !self.is_syncing(UrgentSync::Commit),
                Late,
                "{name} reads without a limit beside a commit"
            );
            return Ok(self.submit(bytes, None));
        };
        // The check of admissions uses this figure. A write checks the window when it completes.
        suspect_unless!(
            self.runtime,
            direction == Direction::Write || bytes_max <= READ_BYTES_MAX,
            Late,
            "the reads of {name} may have {bytes_max} bytes in flight beside a commit, instead of at most {READ_BYTES_MAX}"
        );
        let request = Request {
            transfer: self.scheduler.request(now, priority, direction, bytes),
            priority,
            direction,
            bytes,
            bytes_max,
            requested: now,
            wait: Some(Wait::Turn(now)),
            queued: None,
        };
        self.advance(name, request)
    }

    fn advance(&mut self, name: &str, mut request: Request) -> Checked<(State, Instant)> {
        self.check_wait(name, &request)?;
        let (scheduler, transfer) = (&mut self.scheduler, &mut request.transfer);
        let (wait, _) =
            (self.runtime).call(|cx| scheduler.advance(cx.now.mono, transfer, cx.mutants))?;
        let was_admitted = request.is_admitted();
        if std::mem::replace(&mut request.wait, wait) != wait {
            (self.runtime).note_io(format_args!("{name} waits for {}", cause_of(wait)));
        }
        if !matches!(wait, Some(Wait::Turn(_))) {
            (request.queued).get_or_insert((self.runtime.now(), self.steps));
        }
        if request.is_admitted() && !was_admitted {
            self.check_admission(name, &request)?;
            self.check_yield(name, &request)?;
        }
        Ok(match wait {
            Some(Wait::Turn(at) | Wait::Transfers(at) | Wait::Sync(at)) => {
                (State::Waiting(request), at)
            }
            None => self.submit(request.bytes, Some(request)),
        })
    }

    fn submit(&mut self, bytes: u64, request: Option<Request>) -> (State, Instant) {
        let end = self.device.submit(self.runtime.now(), bytes);
        (State::OnDevice(request), end)
    }

    fn complete(&mut self, name: &str, operation: Operation, request: Option<Request>) -> Checked {
        if let Operation::Sync(kind) = operation {
            self.syncs += 1;
            self.scheduler.on_sync_ended(self.runtime.now(), kind);
        }
        let Some(request) = request else {
            return Ok(());
        };
        self.has_completed[request.direction as usize] = true;
        let transfer = request.transfer;
        self.transfers += 1;
        let scheduler = &mut self.scheduler;
        (self.runtime).call(|cx| scheduler.complete(cx.now.mono, &transfer, cx.mutants))?;
        let window = self.scheduler.window_bytes();
        let bytes_max = self.device.bytes_in(WINDOW_TIME_MAX).unwrap_or(u64::MAX);
        suspect_unless!(
            self.runtime,
            window <= bytes_max.max(WINDOW_BYTES_MIN),
            Late,
            "after a write of {name}, the window has {window} bytes, so a commit can wait more than {} for the device",
            span(&WINDOW_TIME_MAX)
        );
        Ok(())
    }

    fn is_syncing(&self, kind: UrgentSync) -> bool {
        self.flows.iter().flatten().any(|flow| {
            flow.operation == Operation::Sync(kind) && matches!(flow.state, State::OnDevice(_))
        })
    }

    /// The transfers that have left the queue, and those that have not.
    fn requests(&self, direction: Direction) -> (Vec<&Request>, Vec<&Request>) {
        let flows = self.flows.iter().flatten();
        let requests = flows.filter_map(|flow| flow.request(direction));
        requests.partition(|request| request.is_admitted())
    }

    /// A lost wake-up would only cost time, because every wait has a timeout.
    fn check_queues(&mut self) -> Checked {
        for direction in [Direction::Read, Direction::Write] {
            let (admitted, waiting) = self.requests(direction);
            let queued = waiting.iter().filter(|request| request.queued.is_some());
            let first = queued.min_by_key(|request| request.queued);
            suspect_unless!(
                self.runtime,
                first.is_none_or(|first| !fits(first, &admitted)),
                Late,
                "the first transfer of a queue waits, although it fits"
            );
        }
        Ok(())
    }

    fn check_yield(&mut self, name: &str, request: &Request) -> Checked {
        let must_yield = self.is_syncing(UrgentSync::Metadata)
            || (self.is_syncing(UrgentSync::Commit) && request.priority >= DiskPriority::Bulk);
        suspect_unless!(
            self.runtime,
            request.wait.is_some()
                || !must_yield
                || !self.has_completed[request.direction as usize],
            Late,
            "{name} starts a transfer without yielding to an urgent sync"
        );
        Ok(())
    }

    fn check_wait(&self, name: &str, request: &Request) -> Checked {
        let waited = self.runtime.now() - request.requested;
        let wait_max = match request.direction {
            Direction::Read => SHORT_WAIT_MAX,
            Direction::Write => WRITE_WAIT_MAX,
        };
        require!(
            waited <= wait_max,
            Progress,
            "{name} starves: after {} its transfer still waits for {}",
            span(&waited),
            cause_of(request.wait)
        );
        Ok(())
    }

    fn check_admission(&mut self, name: &str, request: &Request) -> Checked {
        let (queued_at, _) = request.queued.expect("it has passed the queue");
        let timeout = match request.direction {
            Direction::Read => READ_TIMEOUT,
            Direction::Write => WRITE_TIMEOUT,
        };
        if self.runtime.now() - queued_at >= timeout {
            return Ok(());
        }
        let (admitted, waiting) = self.requests(request.direction);
        let is_earlier = |other: &&Request| other.queued.is_some() && other.queued < request.queued;
        let (overtakes, fits) = (waiting.iter().any(is_earlier), fits(request, &admitted));
        suspect_unless!(
            self.runtime,
            !overtakes,
            Late,
            "{name} overtakes a transfer that has waited longer"
        );
        suspect_unless!(
            self.runtime,
            fits,
            Late,
            "{name} adds {} bytes to others in flight, and exceeds the limit of {}",
            request.bytes,
            request.bytes_max
        );
        Ok(())
    }
}

fn fits(request: &Request, admitted: &[&Request]) -> bool {
    let in_flight: u64 = admitted.iter().map(|other| other.bytes).sum();
    in_flight == 0 || in_flight + request.bytes <= request.bytes_max
}

fn cause_of(wait: Option<Wait>) -> &'static str {
    match wait {
        Some(Wait::Turn(_)) => "its turn",
        Some(Wait::Transfers(_)) => "other transfers",
        Some(Wait::Sync(_)) => "the end of a sync",
        None => "the device",
    }
}
