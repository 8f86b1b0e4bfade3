//! Runs `--processed-command`, which prints all ids that the application has processed.

use std::process::Stdio;
use std::time::{Duration, Instant};

use trialog_chaos::Run;

use super::processed::id_of;
use super::shell::{self, Environment, Job};
use crate::exit::Failure;

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Query<'a> {
    text: &'a str,
    environment: &'a Environment,
    job: Option<Job>,
    next_at: Instant,
}

impl<'a> Query<'a> {
    /// The ids of an earlier run would pass for results, so the command must print none yet. It may
    /// fail, because the application has yet to create its table.
    pub fn new(text: &'a str, environment: &'a Environment) -> Result<Query<'a>, Failure> {
        let query = Query {
            text,
            environment,
            job: None,
            next_at: Instant::now(),
        };
        let lines = query
            .start(Stdio::null())
            .and_then(Job::wait)
            .unwrap_or_default();
        if lines.iter().any(|line| id_of(line).is_some()) {
            return Err(Failure::usage(
                "--processed-command prints lines before the application has started. Delete the results of earlier runs, give each seed its own database with $TRIALOG_SEED, and print no heading",
            ));
        }
        Ok(query)
    }

    /// Shows the run how far the application has caught up. A failure only delays that.
    pub fn poll(&mut self, run: &mut Run) {
        match self.job.as_mut().map(Job::poll) {
            None if self.next_at <= Instant::now() => self.job = self.start(Stdio::null()).ok(),
            None | Some(Ok(None)) => {}
            Some(result) => {
                if let Ok(Some(lines)) = result {
                    report(&lines, run);
                }
                self.job = None;
                self.next_at = Instant::now() + INTERVAL;
            }
        }
    }

    /// Reads the list that counts, after the application has ended.
    pub fn finish(mut self, run: &mut Run) -> Result<(), String> {
        self.job = None;
        match self.start(Stdio::inherit()).and_then(Job::wait) {
            Ok(lines) => {
                report(&lines, run);
                Ok(())
            }
            Err(why) => {
                run.skip_rule();
                Err(format!("{why}, so the rule was not checked"))
            }
        }
    }

    fn start(&self, stderr: Stdio) -> Result<Job, String> {
        let mut command = shell::command(self.text, self.environment);
        command.stdout(Stdio::piped()).stderr(stderr);
        Job::start("--processed-command", &mut command, usize::MAX, TIMEOUT)
    }
}

fn report(lines: &[Vec<u8>], run: &mut Run) {
    run.clear_processed();
    for id in lines.iter().filter_map(|line| id_of(line)) {
        run.on_processed(id);
    }
}
