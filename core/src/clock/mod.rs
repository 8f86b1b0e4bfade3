//! The times that a node works with. With them an age is never overestimated, even if one clock of
//! the cluster is wrong.
//!
//! Each broker reads the wall clocks of the others (`peers`). From those and its own it derives
//! two times at the start of every step (`votes`):
//!
//! - [`Now::wall`] is the latest plausible present, for every time that the node writes. It is this
//!   node's clock, unless a majority is earlier or half of the clocks are later. So no node writes a
//!   time that the others would take for old.
//! - [`Cx::expiry`] is the earliest plausible present, for whatever deletes by age. Both this node's
//!   clock and a majority of all known clocks have reached it. A forward jump counts only after a
//!   delay (`steady`, `uptime`), which is all the protection that a lone node has.
//!
//! A time that was written too late only delays expiry, and [`ExpiryTime::written_age_ms`] bounds
//! that delay.
//!
//! Never sets the machine's clock, and never delays a request or retention by size.

mod peers;
mod steady;
mod uptime;
mod votes;

use std::mem::discriminant;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::{ExpiryTime, Instant, Now, WallMs};
use trialog_extension::report::clock::{ClockReport, TIME_MS_MAX};
use trialog_metadata::Image;
use trialog_wire::ids::NodeId;

use crate::instrumentation::Mutant;
use peers::PeerClocks;
use steady::SteadyClock;
use uptime::Uptime;
use votes::{Verdict, Votes};

/// Clocks that differ by no more than this agree, and a shorter step of a clock is no jump.
const TOLERANCE_MS: i64 = 60_000;

#[derive(Clone, Debug)]
pub struct Clock {
    pub peers: PeerClocks,
    node: NodeId,
    machine: MachineClocks,
    /// The votes change only at the start of a step, so that all of a step sees one time.
    votes: Votes,
    /// As of the last step.
    verdict: Verdict,
    /// `None` before the first step.
    run: Option<Run>,
    /// See [`Clock::take_late_start`].
    has_started_late: bool,
}

/// The machine's own clocks, as of the last step.
#[derive(Clone, Copy, Debug)]
struct MachineClocks {
    uptime: Uptime,
    wall: Offset,
    steady: SteadyClock,
}

/// The period in which the node's time has advanced without a step.
#[derive(Clone, Copy, Debug)]
struct Run {
    /// On the monotonic clock.
    since: Instant,
    wall: Offset,
}

/// A wall clock as its distance from this node's [`Uptime`], in milliseconds. It stays the same
/// while time passes, so one reading of another node's clock serves until the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Offset(i64);

impl Clock {
    pub fn new(config: &Config) -> Clock {
        let hold = Duration::from_millis(config.trialog_clock_hold_ms().unsigned_abs());
        Clock {
            peers: PeerClocks::new(config, hold),
            node: NodeId(config.node_id()),
            machine: MachineClocks {
                uptime: Uptime::default(),
                wall: Offset::default(),
                steady: SteadyClock::new(hold),
            },
            votes: Votes::AWAITED,
            verdict: Verdict::Agrees,
            run: None,
            has_started_late: false,
        }
    }

    /// Begins a step: replaces the driver's wall clock in `cx` with the node's times. `recorded` is
    /// the latest timestamp that the node has seen in the metadata log.
    pub fn advance(&mut self, cx: &mut Cx, recorded: WallMs) {
        let now = cx.now;
        mutate!(cx.mutants, Mutant::TrustMonotonicClock if self.machine.uptime.leap(now.mono).is_some()
            => self.machine.uptime.trust(now.mono));
        let (has_leapt, has_jumped) = self.machine.observe(now);
        let uptime = self.machine.uptime.at(now.mono);
        if has_jumped {
            self.peers.on_jump(cx);
        }
        if recorded.0.unsigned_abs() <= TIME_MS_MAX {
            self.peers.note_recorded(Offset::of(recorded, uptime));
        }
        let was_uncompared = self.votes.is_awaited();
        if let Some(votes) = self.peers.recount() {
            self.votes = votes;
        }
        let (local, steady) = (self.machine.wall, self.machine.steady.offset());
        mutate!(cx.mutants, Mutant::WriteOwnTimeWithoutMajority
            if self.votes.wall(local) > Offset(self.votes.majority_only().wall(local).0 + DAY_MS)
            => self.votes = self.votes.majority_only());
        let wall = self.votes.wall(local);
        let was_behind = self.run.is_some_and(|run| wall.lead_ms(run.wall).is_some());
        if has_leapt || !self.run.is_some_and(|run| run.wall.agrees(wall)) {
            let since = now.mono;
            self.run = Some(Run { since, wall });
        }

        let (corrected, expiry) = self.times(now);
        mutate!(cx.mutants, Mutant::ExpireByLocalClock if is_days_ahead(now.wall, expiry)
            => let expiry = ExpiryTime::trusting(now.wall));
        mutate!(cx.mutants, Mutant::IgnoreClocksOfPeers if is_days_ahead(steady.at(uptime), expiry)
            => let expiry = ExpiryTime::trusting(steady.at(uptime)));
        cx.now = corrected;
        cx.expiry = expiry;

        let verdict = self.votes.verdict(local, steady);
        let previous = std::mem::replace(&mut self.verdict, verdict);
        if discriminant(&previous) != discriminant(&verdict) {
            self.log_verdict(cx);
        }
        let is_in_doubt = self.votes.is_awaited() || wall != local || verdict != Verdict::Agrees;
        self.peers.set_doubt(cx, is_in_doubt);
        self.has_started_late |= was_uncompared && was_behind;
    }

    /// Whether the node has just learned that its time has been too early since its start.
    pub fn take_late_start(&mut self) -> bool {
        std::mem::take(&mut self.has_started_late)
    }

    /// Follows the brokers of `image`, which has been current, and reads their clocks.
    pub fn poll(&mut self, cx: &mut Cx, image: &Image) {
        let uptime = self.machine.uptime.at(cx.now.mono);
        self.peers.poll(cx, image, uptime);
    }

    /// The times of the last step, moved on to the driver's time `now`.
    pub fn times(&self, now: Now) -> (Now, ExpiryTime) {
        let mut machine = self.machine;
        let (has_leapt, _) = machine.observe(now);
        let (latest, uptime) = (self.votes.wall(machine.wall), machine.uptime.at(now.mono));
        let run = self.run.filter(|run| !has_leapt && run.wall.agrees(latest));
        let steady = run.map_or(Duration::ZERO, |run| now.mono.since(run.since));
        let wall = latest.at(uptime);
        let expiry = match self.votes.expiry(machine.steady.offset()) {
            Some(earliest) => ExpiryTime::new(earliest.min(latest).at(uptime), wall, steady),
            None => ExpiryTime::UNKNOWN,
        };
        (Now { wall, ..now }, expiry)
    }

    /// What the other brokers and `trialog status` read.
    pub fn report(&self, now: Instant) -> ClockReport {
        let uptime = self.machine.uptime.at(now);
        ClockReport {
            wall_ms: self.machine.wall.at(uptime).0,
            steady_ms: self.machine.steady.offset().at(uptime).0,
            warning: self.verdict.warning(self.node),
        }
    }

    /// How far the machine's clock is ahead of the time that the node trusts; negative if it is
    /// behind, and 0 within the tolerance.
    pub fn error_ms(&self) -> i64 {
        self.verdict.error_ms()
    }

    fn log_verdict(&self, cx: &mut Cx) {
        let (level, message) = match self.verdict.warning(self.node) {
            Some(warning) => (Level::Warn, warning),
            None => (Level::Info, "This node trusts its clock again.".to_owned()),
        };
        cx.out.event(Event::Note { level, message });
    }
}

impl MachineClocks {
    /// Returns whether the monotonic clock has just leapt, and whether the wall clock has just
    /// jumped forward.
    fn observe(&mut self, now: Now) -> (bool, bool) {
        let has_leapt = self.uptime.observe(now.mono);
        let mono = self.uptime.at(now.mono);
        self.wall = Offset::of(now.wall, mono);
        (has_leapt, self.steady.observe(Now { mono, ..now }))
    }
}

impl Offset {
    fn of(wall: WallMs, mono: Instant) -> Offset {
        Offset(wall.0.saturating_sub(millis(mono)))
    }

    fn at(self, mono: Instant) -> WallMs {
        WallMs(self.0.saturating_add(millis(mono)))
    }

    /// How far this clock is ahead of `other`, if that exceeds the tolerance.
    fn lead_ms(self, other: Offset) -> Option<i64> {
        Some(self.0.saturating_sub(other.0)).filter(|ms| *ms > TOLERANCE_MS)
    }

    fn agrees(self, other: Offset) -> bool {
        self.0.abs_diff(other.0) <= TOLERANCE_MS.unsigned_abs()
    }
}

/// For the guards of the mutants. A smaller error deletes nothing within a simulated run.
const DAY_MS: i64 = 86_400_000;

fn is_days_ahead(clock: WallMs, expiry: ExpiryTime) -> bool {
    expiry != ExpiryTime::UNKNOWN && expiry.age_ms(clock.0) < -DAY_MS
}

fn millis(mono: Instant) -> i64 {
    (mono.0 / 1_000_000).cast_signed()
}
