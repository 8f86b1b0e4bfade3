//! Groups the disruptive faults into episodes, between which the cluster commits records.
//!
//! An episode has a few overlapping faults, mostly on one node, so that the others continue. Most
//! of them end with it. The next episode follows after a pause, or now and then in the recovery.
//! If each kind drew its own times instead, the faults would pile up, and most would hit a cluster
//! that has nothing in flight.

use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::{DISASTERS, Fault};
use trialog_sim_base::text::Nanos;

use super::{Kinds, Schedule, WARM_UP};
use crate::plan::draw::Scale;
use crate::plan::draw::themes::Emphasis;
use crate::plan::{NodeTarget, PlannedFault, When};

/// The basic faults that can keep a producer's writes from being committed.
const DISRUPTIONS: [Fault; 14] = [
    Fault::Clog,
    Fault::ProcessCrash,
    Fault::PowerCut,
    Fault::CleanRestart,
    Fault::Pause,
    Fault::LinkClog,
    Fault::SlowConnect,
    Fault::Isolation,
    Fault::FirewallRejects,
    Fault::ProxyRestarts,
    Fault::ConnectionLimit,
    Fault::SlowDisk,
    Fault::DiskError,
    Fault::DiskFull,
];
/// The faults of such an episode last as long as they can, so they outlast a default broker session.
const LONG_MS: u64 = 12_000;
const LENGTHS_MS: [u64; 10] = [300, 300, 700, 700, 1500, 1500, 2500, 4000, 4000, LONG_MS];
/// All faults of an episode begin within this time, and within its first half.
const ONSET_MS_MAX: u64 = 2000;
const FAULT_COUNTS: [u64; 6] = [1, 2, 3, 3, 4, 5];

/// Whether the kind belongs into episodes. A disaster takes effect only after the final read, and a
/// load during a compaction only at the next cleaning pass.
pub(super) fn is_disruptive(kind: Fault) -> bool {
    let mut steps = kind.spec().involves.iter().chain([&kind]);
    !DISASTERS.contains(&kind)
        && kind != Fault::LoadDuringCompaction
        && steps.any(|step| DISRUPTIONS.contains(step))
}

/// Fits a fault into the `remaining` time of its episode. A kind that needs more to have its effect
/// outlasts the episode.
fn duration(fault: &PlannedFault, remaining: u64, is_long: bool) -> Option<Nanos> {
    let (Nanos(drawn), (min_ms, max_ms)) = fault.duration.zip(fault.kind.spec().duration_ms)?;
    let (min, max) = (min_ms * MILLISECOND, max_ms * MILLISECOND);
    Some(Nanos(if min >= 5 * SECOND {
        drawn
    } else if is_long {
        remaining.min(max)
    } else {
        drawn.min(remaining).max(min)
    }))
}

impl Schedule<'_> {
    pub(super) fn episodes(&mut self, kinds: &Kinds) {
        let lots = self.lots(kinds);
        let mut nth = 0;
        // Only a broker that starts with it can propose a wrong store as the first one.
        if kinds.contains(&Fault::WrongStore) && self.draws("wrong first store", 0).one_in(2) {
            self.push(self.draw(Fault::WrongStore, nth, When::At(WARM_UP)).0);
        }
        let mut start = WARM_UP + self.draws("first episode", 0).millis(0, 3000);
        for episode in 0.. {
            if lots.is_empty() || start >= self.plan.duration.0 {
                return;
            }
            let mut draws = self.draws("episode", episode);
            let longest_ms = self.scale.choose(4000, LONG_MS);
            let length_ms = draws.pick(&LENGTHS_MS).min(longest_ms);
            let end = start + length_ms * MILLISECOND;
            let victim = NodeTarget::Id(1 + draws.index(self.plan.nodes));
            let has_one_victim = !draws.one_in(3);
            for _ in 0..draws.pick(&FAULT_COUNTS) {
                nth += 1;
                let kind = draws.pick(&lots);
                let at = start + draws.millis(0, ONSET_MS_MAX.min(length_ms / 2));
                let (mut fault, details) = self.draw(kind, nth, When::At(at));
                if has_one_victim && fault.node.is_some() {
                    if fault.peer == Some(victim) {
                        fault.peer = fault.node;
                    }
                    fault.node = Some(victim);
                }
                fault.duration = duration(&fault, end - at, length_ms == LONG_MS);
                self.push_with_companions(fault, at, details);
            }
            start = end + self.pause(&mut draws);
        }
    }

    /// Lists each kind in proportion to its rate, and those of the seed's themes three times as often.
    fn lots(&self, kinds: &Kinds) -> Vec<Fault> {
        let lots = kinds.iter().flat_map(|kind| {
            let gap_seconds = kind.spec().rate.map_or(60, |(_, seconds)| seconds);
            let is_themed = self.themes.emphasis_of_fault(*kind) == Emphasis::On;
            vec![*kind; (60 / gap_seconds * if is_themed { 3 } else { 1 }) as usize]
        });
        lots.collect()
    }

    /// The time between two episodes. A single node recovers without elections and timeouts.
    fn pause(&self, draws: &mut Draws) -> u64 {
        if draws.one_in(5) {
            draws.millis(0, 1000)
        } else if self.scale == Scale::Tiny {
            draws.millis(500, 2000)
        } else if self.plan.nodes == 1 {
            draws.millis(1500, 4000)
        } else {
            draws.millis(2500, 5500)
        }
    }
}
