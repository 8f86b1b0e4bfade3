//! Searches with a function in place of the application.

use std::collections::VecDeque;

use serde_json::json;
use trialog_sim_base::clock::SECOND;

use super::{Candidate, Count, Job, JobResult, Search, Setup, Shrinker, Target, Trial};
use crate::faults::{Condition, Disruption, Kind, TimedFault};
use crate::plan::{Plan, parse_fault};

const KILL: Kind = Kind::Instance(Disruption::Kill);

/// 24 faults, 2.5 s apart. The only kill has the index 13, and the only rebalance 5.
fn original() -> Vec<TimedFault> {
    let faults = (0..24).map(|index| {
        let (kind, request) = match index {
            13 => ("instance-kill", "fetch"),
            5 => ("forced-rebalance", "heartbeat"),
            _ if index % 2 == 0 => ("lost-response", "commit"),
            _ => ("leader-crash", "fetch"),
        };
        let on = json!({"request": request, "nth": 10 * index + 1, "deadline": "3s"});
        let at = format!("{}ms", 1000 + 2500 * index);
        parse_fault(&json!({"kind": kind, "at": at, "on": on})).unwrap()
    });
    faults.collect()
}

/// The result and the number of runs. `reproduces` gets the number of its plan's earlier runs too.
fn shrink(
    suspects: &[usize],
    jobs: usize,
    reproduces: impl Fn(&[TimedFault], usize) -> bool,
) -> (Option<Candidate>, usize) {
    let mut shrinker = Shrinker::new(original(), suspects, jobs);
    let mut running = VecDeque::new();
    loop {
        while running.len() < jobs
            && let Some(id) = shrinker.start_next()
        {
            running.push_back(id);
        }
        let Some(id) = running.pop_front() else {
            return (shrinker.best().cloned(), shrinker.runs());
        };
        let candidate = shrinker.candidate(id);
        let trial = if !shrinker.is_needed(id) {
            Trial::Cancelled
        } else if reproduces(&candidate.faults, candidate.runs) {
            Trial::Reproduced
        } else {
            Trial::NotReproduced
        };
        shrinker.on_result(id, trial);
    }
}

fn count(faults: &[TimedFault], kind: Kind) -> usize {
    faults.iter().filter(|fault| fault.kind == kind).count()
}

fn words(candidate: &Candidate) -> Vec<String> {
    candidate.faults.iter().map(ToString::to_string).collect()
}

#[test]
fn the_fault_on_the_path_is_tried_first_and_early() {
    for (jobs, runs) in [(8, 10), (1, 5)] {
        let (best, total) = shrink(&[13], jobs, |faults, _| count(faults, KILL) > 0);
        let best = best.unwrap();
        assert_eq!(
            words(&best),
            ["after 2.0 s, kill an instance at the next fetch"]
        );
        assert_eq!((best.reproductions, best.runs, total), (runs, runs, runs));
    }
}

#[test]
fn a_wrong_suspect_or_none_does_not_mislead() {
    for suspects in [&[2, 99][..], &[]] {
        let (best, _) = shrink(suspects, 8, |faults, _| count(faults, KILL) > 0);
        assert_eq!(best.unwrap().faults.len(), 1);
    }
}

#[test]
fn two_faults_that_are_far_apart_are_found() {
    let (best, _) = shrink(&[13], 8, |faults, _| {
        count(faults, KILL) > 0 && count(faults, Kind::ForcedRebalance) > 0
    });
    let best = best.unwrap();
    assert_eq!((best.faults.len(), best.reproductions), (2, 10), "{best:?}");
    assert!(best.faults[1].at <= Some(6 * SECOND));
}

#[test]
fn a_fault_moves_only_as_far_as_it_still_reproduces() {
    let is_late_kill = |fault: &TimedFault| fault.kind == KILL && fault.at >= Some(7 * SECOND);
    let (best, _) = shrink(&[13], 8, |faults, _| faults.iter().any(is_late_kill));
    assert_eq!(
        words(&best.unwrap()),
        ["after 8.3 s, kill an instance at the next fetch"]
    );
}

#[test]
fn an_unreliable_kill_gets_the_condition_that_makes_it_harmful() {
    let condition = Some(Condition::ReceivedWithoutCommit);
    let (best, _) = shrink(&[13], 8, |faults, runs| {
        let mut kills = faults.iter().filter(|fault| fault.kind == KILL);
        kills.any(|kill| runs % 2 == 0 || kill.on.as_ref().unwrap().condition == condition)
    });
    let best = best.unwrap();
    assert_eq!((best.faults.len(), best.reproductions), (1, 10));
    assert_eq!(best.faults[0].on.as_ref().unwrap().condition, condition);
}

#[test]
fn a_fault_that_is_unreliable_while_the_application_starts_comes_later() {
    let (best, total) = shrink(&[13], 8, |faults, runs| {
        let mut kills = faults.iter().filter(|fault| fault.kind == KILL);
        kills.any(|kill| runs % 2 == 0 || kill.at >= Some(5 * SECOND))
    });
    let best = best.unwrap();
    assert_eq!(
        words(&best),
        ["after 6.0 s, kill an instance at the next fetch"]
    );
    assert!(best.reproductions == 10 && total <= 25, "{total}");
}

#[test]
fn a_fault_that_stays_unreliable_comes_twice() {
    let (best, _) = shrink(&[13], 8, |faults, runs| count(faults, KILL) > runs % 2);
    let best = best.unwrap();
    assert_eq!(
        (
            count(&best.faults, KILL),
            best.faults.len(),
            best.reproductions
        ),
        (2, 2, 10)
    );
}

#[test]
fn a_rare_finding_ends_with_an_honest_tally_and_an_absent_one_with_nothing() {
    for jobs in [1, 8] {
        let (best, total) = shrink(&[13], jobs, |faults, runs| {
            count(faults, KILL) > 0 && runs % 4 == 0
        });
        let best = best.unwrap();
        assert_eq!(
            (best.faults.len(), best.reproductions, best.runs),
            (1, 3, 10)
        );
        assert!(total <= 100);
        let (best, total) = shrink(&[13], jobs, |_, _| false);
        assert!(best.is_none() && total < 20);
    }
}

#[test]
fn a_condition_is_dropped_only_if_the_finding_returns_without_it() {
    let on = json!({"condition": "received-without-commit", "deadline": "10s"});
    let fault = parse_fault(&json!({"kind": "instance-kill", "at": "2s", "on": on})).unwrap();
    for (trial, condition) in [
        (Trial::Reproduced, Condition::ReceivedWithoutCommit),
        (Trial::ReproducedLate, Condition::AtWork),
    ] {
        let mut shrinker = Shrinker::new(vec![fault.clone()], &[0], 1);
        while let Some(id) = shrinker.start_next() {
            shrinker.on_result(id, trial);
        }
        let anchor = shrinker.best().unwrap().faults[0].on.as_ref().unwrap();
        assert_eq!(anchor.condition, Some(condition));
    }
}

fn setup() -> Setup {
    Setup {
        faults: original(),
        target: target("missing", 13),
        is_target_chosen: false,
        fallbacks: Vec::new(),
        jobs: 8,
        is_recovery_long: false,
    }
}

fn target(kind: &str, suspect: usize) -> Target {
    Target {
        kind: kind.to_owned(),
        suspects: vec![suspect],
    }
}

/// Runs a search to its end. `run` gets the number of runs in progress too.
fn search(setup: Setup, mut run: impl FnMut(&Job, usize) -> JobResult) -> Search {
    let mut search = Search::new(setup);
    let mut running = VecDeque::new();
    loop {
        running.extend(std::iter::from_fn(|| search.start_next()));
        let load = running.len();
        let Some(job) = running.pop_front() else {
            return search;
        };
        let result = search.is_needed(&job).then(|| run(&job, load));
        search.on_ended(&job, result.as_ref());
    }
}

fn result(kinds: &[(&str, bool)], is_starved: bool) -> JobResult {
    let found = kinds.iter().filter(|(_, is_found)| *is_found);
    JobResult {
        kinds: found.map(|(kind, _)| (*kind).to_owned()).collect(),
        is_late: false,
        is_starved,
    }
}

/// The number of its faults, and its count.
fn summary(search: &Search) -> (usize, String) {
    let best = search.best().unwrap();
    (best.faults.len(), best.count.to_string())
}

#[test]
fn a_fault_for_which_the_load_stands_in_is_kept() {
    for (calm_jobs, expected) in [
        (8, (2, "10 of 10 runs")),
        (2, (2, "10 of 10 runs")),
        (1, (2, "5 of 5 runs")),
        (0, (1, "(unreliable: the machine was overloaded)")),
    ] {
        let search = search(setup(), |job, load| {
            let is_starved = load > calm_jobs;
            let has_outage = is_starved || count(&job.faults, Kind::LeaderCrash) > 0;
            let is_found = has_outage && count(&job.faults, KILL) > 0;
            result(&[("missing", is_found)], is_starved)
        });
        let (faults, count) = summary(&search);
        assert!(
            faults == expected.0 && count.ends_with(expected.1),
            "{calm_jobs}: {faults}, {count}"
        );
    }
}

#[test]
fn a_search_does_not_chase_what_only_the_load_causes_now_and_then() {
    let mut starved_runs = 0_usize;
    let search = search(setup(), |job, load| {
        let is_starved = load > 2;
        starved_runs += usize::from(is_starved);
        let is_stalled = is_starved && !starved_runs.is_multiple_of(3);
        let has_outage = is_stalled || count(&job.faults, Kind::LeaderCrash) > 0;
        let is_found = has_outage && count(&job.faults, KILL) > 0;
        result(&[("missing", is_found)], is_starved)
    });
    let best = search.best().unwrap();
    assert_eq!(count(&best.faults, Kind::LeaderCrash), 1);
    assert!(starved_runs < 40, "{starved_runs}");
}

#[test]
fn a_finding_of_the_short_recovery_alone_gives_no_plan() {
    let setup = Setup {
        is_recovery_long: true,
        ..setup()
    };
    let slow = |job: &Job, _| result(&[("missing", job.has_short_recovery)], false);
    assert!(search(setup.clone(), slow).best().is_none());
    let faulty = |_: &Job, _| result(&[("missing", true)], false);
    assert_eq!(summary(&search(setup, faulty)), (1, "8 of 8 runs".into()));
}

#[test]
fn a_target_gives_way_to_a_kind_that_returns() {
    for (is_target_chosen, stalls, kind, runs_max) in [
        (false, true, "missing", 35),
        (true, true, "stalled", 150),
        (true, false, "missing", 45),
    ] {
        let setup = Setup {
            target: target("stalled", 5),
            fallbacks: vec![target("lost", 0), target("missing", 13)],
            is_target_chosen,
            ..setup()
        };
        let search = search(setup, |job, _| {
            let has_kill = count(&job.faults, KILL) > 0;
            let has_rebalance = count(&job.faults, Kind::ForcedRebalance) > 0;
            let is_stalled = stalls && has_kill && has_rebalance;
            let is_missing = has_kill || count(&job.faults, Kind::LeaderCrash) > 0 || has_rebalance;
            result(&[("stalled", is_stalled), ("missing", is_missing)], false)
        });
        assert_eq!(search.kind(), kind);
        assert_eq!(summary(&search).1, "10 of 10 runs");
        assert!(search.runs() <= runs_max, "{}", search.runs());
    }
}

#[test]
fn a_plan_keeps_its_count_which_sets_the_number_of_replays() {
    for (reproductions, runs, is_starved, replays) in [
        (10, 10, false, 3),
        (5, 5, false, 4),
        (5, 10, false, 10),
        (1, 10, false, 20),
        (10, 10, true, 20),
    ] {
        let count = Count {
            reproductions,
            runs,
            is_starved,
        };
        let saved = Plan {
            count: Some(count),
            ..Plan::default().with_only(original())
        };
        let plan: Plan = saved.to_json().parse().unwrap();
        assert_eq!((plan.count, count.replays()), (Some(count), replays));
        assert_eq!(plan.with_only(original()).count, None);
    }
    let impossible = r#"{"count": {"reproductions": 3, "runs": 2}}"#.parse::<Plan>();
    assert!(impossible.unwrap_err().starts_with("count: "));
}
