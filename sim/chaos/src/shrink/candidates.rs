//! Derives plans with fewer, earlier or better aimed faults from those of a run.
//!
//! The first candidates have the faults on the path of the affected record. A plan that reproduces
//! is tried with fewer and earlier faults, and without its conditions. An unreliable plan is tried
//! at a later time, with other conditions and requests, and then with the same faults twice.

use crate::history::Action;
use std::num::{NonZeroU64, NonZeroUsize};
use std::ops::Range;

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::text::Nanos;

use crate::faults::{
    Anchor, CONDITION_TIMEOUT, COUNT_TIMEOUT, CallFault, Condition, Disruption, Kind, Moment,
    TimedFault,
};

type Faults = Vec<TimedFault>;

/// The time of a moved plan's first fault. By then, most applications have records in progress.
pub const EARLY: u64 = 2 * SECOND;
/// By then, most are past their start too, at which batches are small and pauses long.
const SETTLED: u64 = 6 * SECOND;
/// These calls of an instance come after its login, and cover a transaction of up to four calls.
const CALL_NUMBERS: Range<u64> = 30..34;
/// A moved fault begins at most this long after the end of the one before.
const GAP_MAX: u64 = 4 * SECOND;
/// So many suspects are tried alone.
const SUSPECTS_MAX: usize = 3;
/// A plan of up to so many faults is tried without each of them.
const SINGLE_REMOVALS_MAX: usize = 8;
/// An unreliable plan is repeated until it has so many faults.
const REPEATED_FAULTS_MAX: usize = 4;

/// The first candidates, the most suspect first, each with its number of tries.
pub fn initial(faults: &[TimedFault], suspects: &[usize], jobs: usize) -> Vec<(Faults, usize)> {
    let suspects = Vec::from_iter(
        suspects
            .iter()
            .copied()
            .filter(|index| *index < faults.len()),
    );
    let alone = |index: usize| moved(&faults[index..=index], EARLY);
    let prime = distinct(faults, suspects.iter().copied(), SUSPECTS_MAX);
    let mut plans = Vec::from_iter(prime.iter().map(|index| (alone(*index), 2)));

    // A finding may name no fault, or the wrong one. Kills expose the most mistakes.
    let mut others = Vec::from_iter(0..faults.len());
    others.sort_by_key(|index| {
        let fault = &faults[*index];
        let is_of_instance = matches!(fault.kind, Kind::Instance(_));
        let is_kill = fault.kind == Kind::Instance(Disruption::Kill);
        let is_at_call = fault.on.as_ref().is_some_and(Anchor::is_external);
        (!is_at_call, !is_kill, !is_of_instance, fault.on.is_none())
    });
    let all = prime.iter().copied().chain(others);
    let guesses = distinct(faults, all, prime.len() + jobs.clamp(4, 12));
    plans.extend(
        guesses[prime.len()..]
            .iter()
            .map(|index| (alone(*index), 1)),
    );

    plans.extend(chains(faults, &suspects).map(|plan| (plan, 2)));
    plans.extend(
        prime
            .iter()
            .map(|index| (relinked(&faults[*index..=*index]), 1)),
    );
    if let Some(&first) = prime.first() {
        let end = faults.len().min(first + 2);
        plans.push((moved(&faults[first.saturating_sub(1)..=first], EARLY), 1));
        plans.push((moved(&faults[first..end], EARLY), 1));
        let together = (0..faults.len()).filter(|index| suspects.contains(index));
        let together = Vec::from_iter(together.map(|index| faults[index].clone()));
        plans.push((moved(&together, EARLY), 1));
        plans.push((faults[..end].to_vec(), 1));
    }
    plans.push((faults.to_vec(), 2));
    plans
}

/// The plans to try once `faults` has reproduced: its parts, and the same faults earlier.
pub fn reductions(faults: &[TimedFault]) -> Vec<Faults> {
    let mut plans = vec![moved(faults, EARLY)];
    if start(faults) > 3 * EARLY {
        plans.push(moved(faults, start(faults) / 2));
    }
    let count = faults.len();
    let finest = if count <= SINGLE_REMOVALS_MAX {
        1
    } else {
        count.div_ceil(SINGLE_REMOVALS_MAX)
    };
    for size in [count.div_ceil(2), count.div_ceil(4), finest] {
        for first in (0..count).step_by(size) {
            let rest = [&faults[..first], &faults[count.min(first + size)..]].concat();
            plans.extend([moved(&rest, EARLY), relinked(&rest)]);
        }
    }
    plans.retain(|plan| plan != faults);
    plans
}

/// The plans to try if `faults` reproduces only now and then. They number its call, come later, or
/// aim a fault at another condition, or at another request that the `original` run has met.
pub fn variations(faults: &[TimedFault], original: &[TimedFault]) -> Vec<Faults> {
    let delay = SETTLED.saturating_sub(start(faults));
    let later = faults.iter().map(|fault| TimedFault {
        at: Some(time(fault) + delay),
        ..fault.clone()
    });
    let mut plans = Vec::from_iter(numbered(faults));
    plans.push(Vec::from_iter(later));
    for (index, fault) in faults.iter().enumerate().filter(|_| faults.len() <= 2) {
        let Some(anchor) = &fault.on else {
            continue;
        };
        // The name of a group or a topic may be new in each run.
        let mut anchors = vec![Anchor {
            group: None,
            topic: None,
            ..anchor.clone()
        }];
        if matches!(fault.kind, Kind::Instance(_)) {
            let conditions = [
                Condition::CommittedWithoutResult,
                Condition::ReceivedWithoutCommit,
                Condition::AtWork,
            ];
            anchors.extend(conditions.map(|condition| Anchor {
                condition: Some(condition),
                deadline: Some(Nanos(CONDITION_TIMEOUT)),
                ..anchor.clone()
            }));
            anchors
                .retain(|new| new.condition != anchor.condition || new.deadline == anchor.deadline);
        }
        let met = original.iter().filter_map(|fault| fault.on.as_ref());
        let suits = |other: &&Anchor| {
            let is_direct = |action: Action| action.is_external() && fault.kind.is_of_instance();
            other
                .request
                .is_some_and(|action| fault.kind.waits_for(action) || is_direct(action))
        };
        let has_moments = fault.kind != Kind::Dependency(CallFault::LostReply);
        if anchor.request == Some(Action::Call) && has_moments {
            anchors.push(Anchor {
                moment: anchor.moment.xor(Some(Moment::Response)),
                ..anchor.clone()
            });
        }
        anchors.extend(met.filter(suits).map(|other| Anchor {
            request: other.request,
            group: other.group.clone(),
            topic: other.topic.clone(),
            dependency: other.dependency.clone(),
            pattern: other.pattern.clone(),
            bytes: other.bytes,
            moment: if other.is_external() {
                other.moment.filter(|_| has_moments)
            } else {
                anchor.moment
            },
            ..without_counts(anchor)
        }));
        for anchor in anchors {
            let mut plan = faults.to_vec();
            plan[index].on = Some(anchor);
            plans.push(plan);
        }
    }
    plans.retain(|plan| plan != faults);
    plans
}

/// The first fault at each of a few successive calls, if no pattern identifies its call. Prepared
/// statements may not differ even in size, but their order is the same in each run.
fn numbered(faults: &[TimedFault]) -> impl Iterator<Item = Faults> {
    let anchor = faults.first().and_then(|fault| fault.on.as_ref());
    let anchor = anchor.filter(|on| on.request == Some(Action::Call) && on.pattern.is_none());
    CALL_NUMBERS.filter_map(move |nth| {
        let on = Anchor {
            instance: NonZeroUsize::new(1),
            nth: NonZeroU64::new(nth),
            bytes: None,
            condition: None,
            deadline: None,
            ..anchor?.clone()
        };
        let mut plan = faults.to_vec();
        plan[0].at = Some(0);
        plan[0].on = Some(on);
        Some(plan)
    })
}

/// The same faults, which only wait until their instances are at work.
pub fn without_conditions(faults: &[TimedFault]) -> Faults {
    let mut plan = faults.to_vec();
    let anchors = plan.iter_mut().flat_map(|fault| &mut fault.on);
    for anchor in anchors.filter(|anchor| anchor.condition.is_some()) {
        anchor.condition = Some(Condition::AtWork);
        anchor.deadline = Some(Nanos(COUNT_TIMEOUT));
    }
    plan
}

/// The same faults twice, which gives an unreliable plan a second chance in each run.
pub fn repetition(faults: &[TimedFault]) -> Option<Faults> {
    let last = faults
        .last()
        .filter(|_| 2 * faults.len() <= REPEATED_FAULTS_MAX)?;
    let shift = end(last) + GAP_MAX - start(faults);
    let again = faults.iter().map(|fault| TimedFault {
        at: Some(time(fault) + shift),
        on: fault.on.as_ref().map(without_counts),
        ..fault.clone()
    });
    Some(faults.iter().cloned().chain(again).collect())
}

/// The time of the first fault.
pub fn start(faults: &[TimedFault]) -> u64 {
    faults.first().map_or(0, time)
}

/// Each fault that followed a fault of a dependency, together with that one. Suspects come first.
fn chains(faults: &[TimedFault], suspects: &[usize]) -> impl Iterator<Item = Faults> {
    let pairs = (0..faults.len()).filter_map(|index| Some([leader(faults, index)?, index]));
    let mut pairs = Vec::from_iter(pairs);
    pairs.sort_by_key(|pair| !pair.iter().any(|index| suspects.contains(index)));
    let pairs = pairs.into_iter().take(SUSPECTS_MAX);
    pairs.map(|pair| moved(&pair.map(|index| faults[index].clone()), EARLY))
}

/// The index of the fault that the one at `index` follows.
fn leader(faults: &[TimedFault], index: usize) -> Option<usize> {
    faults[index].on.as_ref().filter(|anchor| anchor.follows)?;
    let mut earlier = faults[..index].iter();
    earlier.rposition(|fault| matches!(fault.kind, Kind::Dependency(_)))
}

/// A fault that has lost its leader comes at its own time.
fn relinked(faults: &[TimedFault]) -> Faults {
    let mut plan = faults.to_vec();
    for (index, fault) in plan.iter_mut().enumerate() {
        if let Some(anchor) = &mut fault.on {
            anchor.follows = leader(faults, index).is_some();
        }
    }
    plan
}

/// The faults from no later than `start` on, without long gaps.
fn moved(faults: &[TimedFault], start: u64) -> Faults {
    let mut plan = Faults::new();
    for (index, fault) in faults.iter().enumerate() {
        let at = match plan.last() {
            Some(previous) => {
                let gap = time(fault).saturating_sub(time(&faults[index - 1]));
                (time(previous) + gap).min(end(previous) + GAP_MAX)
            }
            None => time(fault).min(start),
        };
        plan.push(TimedFault {
            at: Some(at - at % (100 * MILLISECOND)),
            on: fault.on.as_ref().map(without_counts),
            ..fault.clone()
        });
    }
    relinked(&plan)
}

/// A count and a record belong to their time. Which instance has the work differs between runs.
fn without_counts(anchor: &Anchor) -> Anchor {
    Anchor {
        instance: None,
        nth: None,
        record: None,
        id: None,
        ..anchor.clone()
    }
}

/// The first of these indexes for each kind of fault, request and condition.
fn distinct(faults: &[TimedFault], indexes: impl Iterator<Item = usize>, max: usize) -> Vec<usize> {
    let signature = |index: usize| {
        let anchor = faults[index].on.as_ref();
        let aim = anchor.map(|on| (on.request, &on.group, &on.topic, on.condition));
        let call = anchor.map(|on| (&on.dependency, &on.pattern, on.bytes, on.moment));
        (faults[index].kind, aim, call)
    };
    let mut kept = Vec::new();
    for index in indexes {
        if kept.len() < max
            && kept
                .iter()
                .all(|known| signature(*known) != signature(index))
        {
            kept.push(index);
        }
    }
    kept
}

fn time(fault: &TimedFault) -> u64 {
    fault.at.unwrap_or(0)
}

fn end(fault: &TimedFault) -> u64 {
    time(fault) + fault.duration.unwrap_or(0)
}
