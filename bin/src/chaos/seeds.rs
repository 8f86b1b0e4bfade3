//! `--seeds`: runs this command again for each seed, several at once, and sums up their verdicts.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use trialog_net::machine;
use trialog_sim::Verdict;
use trialog_sim::trace::printable;

use super::args::Args;
use super::outcome::Outcome;
use super::{junit, replay, working_folder};
use crate::exit::{self, Failure};
use crate::output::counted;
use crate::signals;
use crate::sim::{self, Seeds};

/// A run mostly waits.
const JOBS_PER_CORE: usize = 4;
/// A longer line of an application's output is split.
const LINE_BYTES_MAX: u64 = 64 << 10;

enum Event {
    /// The run of this seed has printed this, and ends.
    Ended(u64, String),
    Interrupt,
}

/// The number of runs at once.
pub fn jobs(args: &Args, seeds: Seeds) -> usize {
    let jobs = match args.jobs {
        Some(jobs) => jobs.into(),
        None if may_share_results(args) => 1,
        None => JOBS_PER_CORE * machine::cores(),
    };
    seeds.range().take(jobs).count()
}

pub fn run(args: &Args, seeds: Seeds) -> Result<(), Failure> {
    working_folder::validate(args)?;
    let (sender, events) = mpsc::channel();
    let interrupts = sender.clone();
    signals::on_stop(move || drop(interrupts.send(Event::Interrupt)))?;
    let jobs = jobs(args, seeds);
    exit::say(format_args!(
        "{} at a time, each in a working folder of its own and without standard input",
        counted(jobs, "seed")
    ));
    if args.jobs.is_none() && may_share_results(args) {
        exit::say(
            "a command that lists ids does not use $TRIALOG_SEED; if each seed has its own database anyway, pass --jobs",
        );
    }
    let mut waiting = seeds.range();
    let mut running = BTreeMap::new();
    let mut outcomes = Vec::new();
    let mut is_interrupted = false;
    // The exit codes of the workers that have rejected their options, and have said why.
    let mut rejections = Vec::new();
    loop {
        while running.len() < jobs
            && !is_interrupted
            && rejections.is_empty()
            && let Some(seed) = waiting.next()
        {
            let worker = start(seed, sender.clone()).map_err(|error| {
                Failure::failed(format_args!("cannot start seed {seed}: {error}"))
            })?;
            running.insert(seed, worker);
        }
        if running.is_empty() {
            break;
        }
        match events.recv().expect("this thread has a sender") {
            Event::Ended(seed, json) => {
                let mut worker = running.remove(&seed).expect("a run ends once");
                // `wait` would close it first.
                let _stdin = worker.stdin.take();
                let status = worker.wait().map_err(Failure::failed)?;
                rejections.extend(status.code().filter(|code| matches!(code, 64 | 78)));
                outcomes.push(collect(seed, status, &json, args)?);
            }
            Event::Interrupt => {
                is_interrupted = true;
                for worker in running.values() {
                    // It may have ended.
                    let _ = kill_process(Pid::from_child(worker), Signal::INT);
                }
            }
        }
    }
    if let Some(&code) = rejections.first()
        && rejections.len() == outcomes.len()
    {
        return Err(Failure {
            code: code as u8,
            message: String::new(),
        });
    }
    outcomes.extend(waiting.next().map(|seed| {
        Outcome::absent(
            seed,
            "this seed and the later ones were not started".to_owned(),
        )
    }));
    outcomes.sort_by_key(|outcome| outcome.seed);
    summarize(&outcomes, args)
}

/// Ends a worker when the command that started it has ended, which closes its standard input.
pub fn exit_with_parent() {
    thread::spawn(|| {
        let _ = io::stdin().read(&mut [0]);
        // The second signal ends the run without a verdict, and still removes its files.
        loop {
            let _ = kill_process(rustix::process::getpid(), Signal::INT);
            thread::sleep(Duration::from_millis(300));
        }
    });
}

/// Seeds that wrote to one database at once would hide each other's losses. One after the other,
/// the second finds the ids of the first, and is rejected.
fn may_share_results(args: &Args) -> bool {
    replay::state_commands(args).any(|text| !replay::names_seed(text))
}

fn start(seed: u64, events: Sender<Event>) -> io::Result<Child> {
    let mut arguments = Vec::from_iter(std::env::args_os().skip(1));
    let end = arguments
        .iter()
        .position(|argument| argument == "--")
        .unwrap_or(arguments.len());
    arguments.insert(end, format!("--worker={seed}").into());
    let mut worker = Command::new(std::env::current_exe()?)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()?;
    let stdout = worker.stdout.take().expect("it is piped");
    let stderr = worker.stderr.take().expect("it is piped");
    let (relaying, relayed) = mpsc::channel::<()>();
    thread::spawn(move || {
        relay(seed, stderr);
        drop(relaying);
    });
    thread::spawn(move || {
        let json = io::read_to_string(stdout).unwrap_or_default();
        // A daemon that the application has started may keep stderr open.
        let _ = relayed.recv_timeout(Duration::from_secs(2));
        let _ = events.send(Event::Ended(seed, json));
    });
    Ok(worker)
}

fn relay(seed: u64, output: impl Read) {
    let mut output = BufReader::new(output);
    loop {
        let mut line = format!("seed {seed} | ").into_bytes();
        let Ok(1..) = output
            .by_ref()
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut line)
        else {
            return;
        };
        if !line.ends_with(b"\n") {
            line.push(b'\n');
        }
        // A closed stderr must not block the application.
        let _ = io::stderr().write_all(&line);
    }
}

fn collect(seed: u64, status: ExitStatus, json: &str, args: &Args) -> Result<Outcome, Failure> {
    let ended = format!("the run ended with {status}; see its output");
    match serde_json::from_str::<Outcome>(json) {
        Ok(mut outcome) => {
            if args.json {
                exit::print(json.trim_end())?;
            }
            if outcome.verdict() == Verdict::Passed && !status.success() {
                outcome.lacking.push(ended);
            }
            Ok(outcome)
        }
        Err(_) => Ok(Outcome::absent(seed, ended)),
    }
}

fn summarize(outcomes: &[Outcome], args: &Args) -> Result<(), Failure> {
    let mut worst = Verdict::Passed;
    let mut counts = Vec::new();
    for verdict in [Verdict::Passed, Verdict::Inconclusive, Verdict::Violated] {
        let seeds = outcomes
            .iter()
            .filter(|outcome| outcome.verdict() == verdict);
        let seeds = Vec::from_iter(seeds.map(|outcome| outcome.seed.to_string()));
        if !seeds.is_empty() {
            worst = verdict;
            counts.push(format!(
                "{} {} ({})",
                seeds.len(),
                verdict.name(),
                seeds.join(", ")
            ));
        }
    }
    let summary = format!("{}: {}", counted(outcomes.len(), "seed"), counts.join(", "));
    let saved = args
        .junit
        .as_ref()
        .map_or(Ok(()), |path| junit::write(path, outcomes));
    if args.json {
        exit::say(summary);
    } else {
        let lines = outcomes
            .iter()
            .flat_map(|outcome| outcome.lines().into_iter().chain(outcome.replay_line(args)));
        for line in lines.chain([summary]) {
            exit::print(printable(line))?;
        }
    }
    saved.and_then(|()| sim::exit_with(worst))
}
