//! Reads the lists of ids that a rule compares: `--processed-command`, `--expected-command` and
//! `--expected`. Each reading replaces the one before.

use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use trialog_chaos::Run;
use trialog_terminal::exit::Failure;

use super::args::Args;
use super::processed::id_of;
use super::shell::{self, Environment, Job, Lines};

pub const INTERVAL: Duration = Duration::from_secs(2);
pub const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Query<'a> {
    source: Source<'a>,
    environment: &'a Environment,
    job: Option<Job>,
    /// The cluster's time at the start of the latest reading.
    started_at: u64,
    next_at: Instant,
}

#[derive(Clone, Copy)]
enum Source<'a> {
    ProcessedCommand(&'a str),
    ExpectedCommand(&'a str),
    ExpectedFile(&'a Path),
}

impl<'a> Query<'a> {
    /// Call before the application starts.
    pub fn all(args: &'a Args, environment: &'a Environment) -> Result<Vec<Query<'a>>, Failure> {
        if let Some(text) = &args.processed_command {
            require_no_results(text, environment)?;
        }
        let sources = [
            args.processed_command
                .as_deref()
                .map(Source::ProcessedCommand),
            args.expected_command
                .as_deref()
                .map(Source::ExpectedCommand),
            args.expected.as_deref().map(Source::ExpectedFile),
        ];
        let queries = sources.into_iter().flatten().map(|source| Query {
            source,
            environment,
            job: None,
            started_at: 0,
            next_at: Instant::now(),
        });
        Ok(queries.collect())
    }

    /// Shows the run how far the application has caught up. A failure only delays that.
    pub fn poll(&mut self, run: &mut Run) {
        if Instant::now() < self.next_at {
            return;
        }
        if let Some(result) = self.read(run, Stdio::null).transpose() {
            if let Ok(lines) = result {
                self.report(&lines, run);
            }
            self.job = None;
            self.next_at = Instant::now() + INTERVAL;
        }
    }

    /// Reads the processed ids as soon as an instance is paused, and during that pause. A result
    /// that appears only later can be that of a zombie.
    pub fn poll_during_faults(&mut self, run: &mut Run, is_any_paused: bool) {
        if !matches!(self.source, Source::ProcessedCommand(_)) {
            return;
        }
        if is_any_paused || self.job.is_some() {
            self.poll(run);
        } else {
            self.next_at = Instant::now();
        }
    }

    /// Reads the list for the last time, after the application has ended.
    pub fn finish(mut self, run: &mut Run) -> Result<(), String> {
        self.job = None;
        loop {
            match self.read(run, Stdio::inherit) {
                Ok(None) => std::thread::sleep(shell::POLL_INTERVAL),
                Ok(Some(lines)) => {
                    self.report(&lines, run);
                    return Ok(());
                }
                Err(why) => {
                    run.skip_rule();
                    return Err(format!("{why}, so the rule was not checked"));
                }
            }
        }
    }

    /// Starts or resumes a reading. `None` while its command runs.
    fn read(&mut self, run: &Run, stderr: fn() -> Stdio) -> Result<Option<Lines>, String> {
        if let Some(job) = &mut self.job {
            return job.poll();
        }
        self.started_at = run.now();
        let (option, text, stdin) = match self.source {
            Source::ExpectedFile(path) => {
                let lines = File::open(path).and_then(|file| shell::read_lines(file, usize::MAX));
                return lines
                    .map(Some)
                    .map_err(|error| format!("cannot read {}: {error}", path.display()));
            }
            Source::ExpectedCommand(text) => ("--expected-command", text, input_ids(run)?.into()),
            Source::ProcessedCommand(text) => ("--processed-command", text, Stdio::null()),
        };
        let mut command = shell::command(text, self.environment);
        command.stdin(stdin).stdout(Stdio::piped()).stderr(stderr());
        self.job = Some(Job::start(option, &mut command, usize::MAX, TIMEOUT)?);
        Ok(None)
    }

    fn report(&self, lines: &Lines, run: &mut Run) {
        match self.source {
            Source::ProcessedCommand(_) => report_processed(run, self.started_at, lines),
            Source::ExpectedCommand(_) | Source::ExpectedFile(_) => {
                run.on_expected(self.started_at, lines.iter().filter_map(|line| id_of(line)))
            }
        }
    }
}

/// Replaces the processed ids with those of a reading that began at `read_at`.
pub fn report_processed(run: &mut Run, read_at: u64, lines: &[impl AsRef<[u8]>]) {
    run.clear_processed();
    for id in lines.iter().filter_map(|line| id_of(line.as_ref())) {
        run.on_processed(id);
    }
    run.on_processed_read(read_at);
}

/// The ids of an earlier run would pass for results, so the command must print none yet. It may
/// fail, because the application has yet to create its table.
fn require_no_results(text: &str, environment: &Environment) -> Result<(), Failure> {
    let mut command = shell::command(text, environment);
    command.stdout(Stdio::piped()).stderr(Stdio::null());
    let job = Job::start("--processed-command", &mut command, usize::MAX, TIMEOUT);
    let lines = job.and_then(Job::wait).unwrap_or_default();
    if lines.iter().any(|line| id_of(line).is_some()) {
        return Err(Failure::usage(
            "--processed-command prints lines before the application has started. Delete the results of earlier runs, give each seed its own database with $TRIALOG_SEED, and print no heading",
        ));
    }
    Ok(())
}

/// A file without a name, with the id of each input record on a line.
pub fn input_ids(run: &Run) -> Result<File, String> {
    write_input_ids(run).map_err(|error| format!("cannot write a temporary file: {error}"))
}

fn write_input_ids(run: &Run) -> io::Result<File> {
    let mut file = BufWriter::new(tempfile::tempfile()?);
    for id in run.input_ids() {
        file.write_all(id)?;
        file.write_all(b"\n")?;
    }
    file.rewind()?;
    Ok(file.into_inner()?)
}
