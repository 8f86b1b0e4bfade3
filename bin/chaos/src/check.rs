//! Runs `--check-command` after the recovery, until it passes or its time ends.
//!
//! Only the exit code 1 rejects the application. Any other failure is the check's own.

use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use trialog_chaos::Run;
use trialog_chaos::verdict::CheckOutcome;
use trialog_sim::trace::printable;
use trialog_terminal::exit;

use super::query::{self, INTERVAL, TIMEOUT};
use super::shell::{self, Environment, Job, Lines};

const OPTION: &str = "--check-command";
const LINES_MAX: usize = 1_000_000;
/// So much of the end of its output is shown.
const SHOWN_LINES_MAX: usize = 20;
const SHOWN_LINE_BYTES_MAX: usize = 500;
/// With these exit codes, the shell reports a command that it cannot run.
const NOT_RUN: [i32; 2] = [126, 127];

pub struct Check<'a> {
    text: &'a str,
    environment: Environment,
    keeps_output: bool,
    job: Option<Job>,
    next_at: Instant,
    runs: u64,
    /// The end of the output of the last run.
    output: Vec<String>,
}

impl<'a> Check<'a> {
    pub fn new(text: &'a str, environment: Environment, keeps_output: bool) -> Check<'a> {
        Check {
            text,
            environment,
            keeps_output,
            job: None,
            next_at: Instant::now(),
            runs: 0,
            output: Vec::new(),
        }
    }

    /// `None` until the check has had its last run.
    pub fn poll(&mut self, run: &Run) -> Option<CheckOutcome> {
        let deadline = run.check_deadline()?;
        if Instant::now() < self.next_at {
            return None;
        }
        let ended = self.resume(run).transpose()?;
        self.job = None;
        self.next_at = Instant::now() + INTERVAL;
        let status = match ended {
            Ok((status, lines)) => {
                self.output = tail(&lines);
                status
            }
            Err(why) => return Some(self.conclude(CheckOutcome::Undecided(why))),
        };
        let outcome = match status.code() {
            Some(0) => CheckOutcome::Passed,
            Some(code) if NOT_RUN.contains(&code) => {
                CheckOutcome::Undecided(format!("the shell cannot run {OPTION} ({status})"))
            }
            _ if run.now() < deadline => {
                if self.runs == 1 {
                    let left = Duration::from_nanos(deadline - run.now()).as_secs();
                    exit::say(format_args!(
                        "{OPTION} ended with {status}, and is repeated for up to {left} s; see --recovery"
                    ));
                }
                return None;
            }
            Some(1) => CheckOutcome::Failed {
                runs: self.runs,
                output: self.keeps_output.then(|| self.describe_output()),
            },
            _ => CheckOutcome::Undecided(format!(
                "{OPTION} ended with {status}; only the exit code 1 rejects the application"
            )),
        };
        Some(self.conclude(outcome))
    }

    /// Kills a run in progress.
    pub fn cancel(&mut self) -> CheckOutcome {
        self.job = None;
        self.conclude(CheckOutcome::Undecided(format!(
            "the run ended before {OPTION} had passed or used up its time"
        )))
    }

    /// Starts or resumes a run. `None` while it is in progress.
    fn resume(&mut self, run: &Run) -> Result<Option<(ExitStatus, Lines)>, String> {
        if let Some(job) = &mut self.job {
            return job.poll_status();
        }
        if self.runs == 0 {
            exit::say(format_args!("{OPTION} runs"));
        }
        self.runs += 1;
        let mut command = shell::command(&format!("exec 2>&1; {}", self.text), &self.environment);
        command.stdin(query::input_ids(run)?).stdout(Stdio::piped());
        self.job = Some(Job::start(OPTION, &mut command, LINES_MAX, TIMEOUT)?);
        Ok(None)
    }

    fn conclude(&self, outcome: CheckOutcome) -> CheckOutcome {
        for line in &self.output {
            exit::say(format_args!("{OPTION}: {line}"));
        }
        outcome
    }

    fn describe_output(&self) -> String {
        match &self.output[..] {
            [] => "It printed nothing.".to_owned(),
            lines => format!("It printed: {}", lines.join(" | ")),
        }
    }
}

fn tail(lines: &Lines) -> Vec<String> {
    let shown = lines[lines.len().saturating_sub(SHOWN_LINES_MAX)..].iter();
    Vec::from_iter(shown.map(|line| {
        let start = &line[..line.len().min(SHOWN_LINE_BYTES_MAX)];
        printable(String::from_utf8_lossy(start).into_owned())
    }))
}
