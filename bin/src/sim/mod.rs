//! `trialog sim`: chaos runs, their replay, scripted stories, and the bank of known bugs.
//!
//! Owns threads, progress and wall time of the runs; a run itself is data from `trialog_sim`. stdout carries results only.

mod mutants;
mod pool;
mod replay;
mod run;
mod script;

use std::str::FromStr;

use clap::Subcommand;
use trialog_sim::{NODES_MAX, Options, Report};

use crate::exit::Failure;

/// The verbs below `sim`.
#[derive(Subcommand)]
pub enum Command {
    /// Run one simulation per seed: inject faults into the broker code and check invariants.
    Run(run::Args),
    /// Run a seed again with its event log, or re-execute a recording of a real node.
    Replay(replay::Args),
    /// Run scripted scenarios on a simulated node or cluster, and compare with their expected output.
    Script(script::Args),
    /// Enable known bugs (mutants) one at a time, and count the seeds needed to find each.
    Mutants(mutants::Args),
}

/// Runs one of them.
pub fn run(command: Command) -> Result<(), Failure> {
    match command {
        Command::Run(args) => run::run(&args),
        Command::Replay(args) => replay::run(&args),
        Command::Script(args) => script::run(&args),
        Command::Mutants(args) => mutants::run(&args),
    }
}

/// A length of time as people write it: `90s`, `500ms`, `2m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    ms: u64,
}

impl FromStr for Span {
    type Err = String;
    fn from_str(text: &str) -> Result<Span, String> {
        let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let unit = match &text[digits.len()..] {
            "ms" => 1,
            "s" => 1000,
            "m" => 60_000,
            other => return Err(format!("unknown unit `{other}`: write 500ms, 90s or 2m")),
        };
        let number: u64 = digits
            .parse()
            .map_err(|_| format!("`{digits}` is not an integer"))?;
        let ms = number
            .checked_mul(unit)
            .filter(|ms| (1..=86_400_000).contains(ms));
        ms.map(|ms| Span { ms })
            .ok_or_else(|| "must be between 1 ms and 24 hours".to_owned())
    }
}

/// Seeds from the first to the last, both included: `7..99`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    first: u64,
    last: u64,
}

impl FromStr for Seeds {
    type Err = String;
    fn from_str(text: &str) -> Result<Seeds, String> {
        let (first, last) = text
            .split_once("..")
            .ok_or_else(|| "expected an inclusive range, such as 1..20".to_owned())?;
        let number = |text: &str| {
            text.trim_start_matches('=')
                .parse::<u64>()
                .map_err(|_| format!("`{text}` is not a seed: expected a non-negative integer"))
        };
        let (first, last) = (number(first)?, number(last)?);
        match first <= last {
            true => Ok(Seeds { first, last }),
            false => Err(format!("{first} is above {last}")),
        }
    }
}

/// How many nodes a world may have.
fn nodes(text: &str) -> Result<usize, String> {
    let nodes = text
        .parse()
        .ok()
        .filter(|nodes| (1..=NODES_MAX).contains(nodes));
    nodes.ok_or_else(|| format!("a simulation has 1 to {NODES_MAX} nodes"))
}

/// How to run one seed again.
fn replay_line(seed: u64, options: &Options) -> String {
    let nodes = match options.nodes {
        1 => String::new(),
        many => format!(" --nodes {many}"),
    };
    let mutant = options.mutant.map_or(String::new(), |mutant| {
        format!(" --mutant {}", mutant.name())
    });
    format!(
        "trialog sim replay {seed} --duration {}ms{nodes}{mutant}",
        options.duration_ms
    )
}

/// How a violation came about, and the line that shows it again; nothing if there is none. Runs the seed once more.
fn story(report: &Report, options: &Options) -> Vec<String> {
    let Some(violation) = &report.violation else {
        return Vec::new();
    };
    let mut story = trialog_sim::story(report.seed, options, violation);
    story.push(again(&replay_line(report.seed, options)));
    story
}

fn again(replay: &str) -> String {
    format!("  replay with: {replay}")
}

/// The options of a run, if nodes take the configuration that they would have in it.
fn accepted(options: Options) -> Result<Options, Failure> {
    trialog_sim::refusal(&options).map_or(Ok(options), |why| Err(Failure::config(why)))
}

/// A violation as one object, with the line that shows it again.
fn violation_json(
    violation: Option<&trialog_sim::Violation>,
    replay: impl FnOnce() -> String,
) -> serde_json::Value {
    violation.map_or(serde_json::Value::Null, |violation| {
        serde_json::json!({
            "invariant": violation.invariant.name(),
            "at_ms": violation.at / 1_000_000,
            "message": violation.message,
            "replay": replay(),
        })
    })
}

#[cfg(test)]
mod tests {
    use trialog_core::mutant::Mutant;

    use super::*;

    /// A member of a group loses its partition, and its commit is accepted all the same.
    #[test]
    fn a_story_has_the_promise_the_fault_and_the_line_that_replays_it() {
        let options = Options {
            duration_ms: 40_000,
            mutant: Some(Mutant::AcceptCommitOfFormerMember),
            ..Options::default()
        };
        // A seed takes seconds without optimization, so the search begins at one that is known to show it.
        let told = (31..200).find_map(|seed| {
            let report = trialog_sim::run(seed, &options);
            let lines = story(&report, &options);
            let has = |words: &str| lines.iter().any(|line| line.contains(words));
            (has(" s  FAULT ") && has(" has committed offset ")).then_some((report, lines))
        });
        let (report, lines) = told.expect("some seed shows it after a fault");
        let replay = format!(
            "trialog sim replay {} --duration 40000ms --mutant AcceptCommitOfFormerMember",
            report.seed
        );
        let last = lines.last().expect("it has lines");
        assert!(last.ends_with(&replay), "{lines:#?}");
        assert!(
            lines.iter().any(|line| line.contains(" s  VIOLATED ")),
            "{lines:#?}"
        );
        assert!(
            lines[0].starts_with("What happened to group-"),
            "{lines:#?}"
        );
        assert!(lines.len() < 40, "{lines:#?}");
        assert_eq!(story(&report, &options), lines, "it is the same each time");
    }

    #[test]
    fn a_run_without_a_violation_has_no_story() {
        let options = Options {
            duration_ms: 5_000,
            ..Options::default()
        };
        let report = trialog_sim::run(1, &options);
        assert_eq!(report.violation, None);
        assert!(story(&report, &options).is_empty());
    }

    #[test]
    fn spans_and_seeds_are_read_as_people_write_them() {
        assert_eq!("60s".parse(), Ok(Span { ms: 60_000 }));
        assert_eq!("5ms".parse(), Ok(Span { ms: 5 }));
        assert_eq!("2m".parse(), Ok(Span { ms: 120_000 }));
        for wrong in ["", "60", "s", "1h", "0s", "99999999999999m", "-1s"] {
            assert!(wrong.parse::<Span>().is_err(), "{wrong}");
        }
        assert_eq!("3..7".parse(), Ok(Seeds { first: 3, last: 7 }));
        for wrong in ["3", "7..3", "a..b", ".."] {
            assert!(wrong.parse::<Seeds>().is_err(), "{wrong}");
        }
    }
}
