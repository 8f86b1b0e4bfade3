//! The times that a node works with, which one wrong wall clock cannot spoil.
//!
//! Each broker reads the wall clocks of the others (`peers`). From those and its own it derives
//! two times at the start of every step (`votes`):
//!
//! - [`Cx::expiry`], for whatever deletes by age. Both this node's clock and a majority of all
//!   known clocks have reached it. A forward jump counts only after a delay (`steady`), which is all
//!   the protection that a lone node has.
//! - [`Now::wall`], for timestamps. It is this node's clock, unless a majority contradicts that. So
//!   a node whose clock is behind writes no timestamp that the others would take for old.
//!
//! Never sets the machine's clock, and never delays a request or retention by size.

mod peers;
mod steady;
mod votes;

use std::mem::discriminant;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::{ExpiryTime, Instant, Now, WallMs};
use trialog_wire::ids::NodeId;

use crate::api::clock_report::ClockReport;
use crate::instrumentation::Mutant;
use peers::PeerClocks;
use steady::SteadyClock;
use votes::{Verdict, Votes};

/// Clocks that differ by no more than this agree, and a shorter step of a clock is no jump.
const TOLERANCE_MS: i64 = 60_000;

#[derive(Clone, Debug)]
pub struct Clock {
    pub peers: PeerClocks,
    node: NodeId,
    steady: SteadyClock,
    /// They change only at the start of a step, so that all of a step sees one time.
    votes: Votes,
    /// As of the last step.
    verdict: Verdict,
    /// The machine's own clock at the last step.
    local: Offset,
}

/// A wall clock as its distance from this node's monotonic clock, in milliseconds. It stays the
/// same while time passes, so one reading of another node's clock serves until the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Offset(i64);

impl Clock {
    pub fn new(config: &Config) -> Clock {
        let hold = Duration::from_millis(config.trialog_clock_hold_ms().unsigned_abs());
        Clock {
            peers: PeerClocks::new(config, hold),
            node: NodeId(config.node_id()),
            steady: SteadyClock::new(hold),
            votes: Votes::AWAITED,
            verdict: Verdict::Agrees,
            local: Offset::default(),
        }
    }

    /// Begins a step: replaces the driver's wall clock in `cx` with the node's times.
    pub fn advance(&mut self, cx: &mut Cx) {
        let now = cx.now;
        self.local = Offset::of(now.wall, now.mono);
        if self.steady.observe(now) {
            self.peers.on_jump(cx);
        }
        if let Some(votes) = self.peers.recount() {
            self.votes = votes;
        }
        let (corrected, expiry) = self.times(now);
        mutate!(cx.mutants, Mutant::ExpireByLocalClock if is_days_ahead(now.wall, expiry)
            => let expiry = ExpiryTime::trusting(now.wall));
        mutate!(cx.mutants, Mutant::IgnoreClocksOfPeers
            if is_days_ahead(self.steady.offset().at(now.mono), expiry)
            => let expiry = ExpiryTime::trusting(self.steady.offset().at(now.mono)));
        cx.now = corrected;
        cx.expiry = expiry;
        let verdict = self.votes.verdict(self.local, self.steady.offset());
        let previous = std::mem::replace(&mut self.verdict, verdict);
        if discriminant(&previous) != discriminant(&verdict) {
            self.log_verdict(cx);
        }
    }

    /// The times of the last step, moved on to the driver's time `now`.
    pub fn times(&self, now: Now) -> (Now, ExpiryTime) {
        let mut steady = self.steady;
        steady.observe(now);
        let wall = self.votes.wall(Offset::of(now.wall, now.mono));
        let expiry = match self.votes.expiry(steady.offset()) {
            Some(expiry) => ExpiryTime::trusting(expiry.min(wall).at(now.mono)),
            None => ExpiryTime::UNKNOWN,
        };
        let wall = wall.at(now.mono);
        (Now { wall, ..now }, expiry)
    }

    /// What the other brokers and `trialog status` read.
    pub fn report(&self, now: Instant) -> ClockReport {
        ClockReport {
            wall: self.local.at(now),
            steady: self.steady.offset().at(now),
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
}

/// The guard of the mutants. A smaller error deletes nothing within a simulated run.
fn is_days_ahead(clock: WallMs, expiry: ExpiryTime) -> bool {
    expiry != ExpiryTime::UNKNOWN && expiry.age_ms(clock.0) < -86_400_000
}

fn millis(mono: Instant) -> i64 {
    (mono.0 / 1_000_000).cast_signed()
}
