//! Runs the shell commands that options name, with a limit on their time and their output.

use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};

const OUTPUT_BYTES_MAX: u64 = 256 << 20;
pub const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The variables that the application and all commands get.
pub type Environment = Vec<(&'static str, String)>;

pub type Lines = Vec<Vec<u8>>;

/// A command in progress. Dropping it kills its processes.
pub struct Job {
    /// The option that names it.
    option: &'static str,
    child: Child,
    /// Only for a command that prints. One that controls an instance may outlive the run.
    watchdog: Option<Child>,
    reader: Option<JoinHandle<io::Result<Vec<Vec<u8>>>>>,
    lines: Vec<Vec<u8>>,
    lines_max: usize,
    started: Instant,
    timeout: Duration,
}

/// A command in a process group of its own. Its output goes to stderr.
pub fn command(text: &str, environment: &Environment) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", text]).envs(environment.iter().cloned());
    command
        .stdin(Stdio::null())
        .stdout(io::stderr())
        .process_group(0);
    command
}

/// Kills the group of `leader` when its own stdin closes, as when `trialog` is killed.
fn watchdog(leader: &Child) -> Option<Child> {
    let mut command = command("read line; kill -s KILL -- -$0", &Environment::new());
    command
        .arg(leader.id().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command.spawn().ok()
}

/// The first lines, without their line feeds.
pub fn read_lines(input: impl Read, lines_max: usize) -> io::Result<Vec<Vec<u8>>> {
    let mut input = input.take(OUTPUT_BYTES_MAX);
    let lines = BufReader::new(&mut input)
        .split(b'\n')
        .take(lines_max)
        .collect();
    if input.limit() == 0 {
        return Err(io::Error::other(format!(
            "more than {} MiB",
            OUTPUT_BYTES_MAX >> 20
        )));
    }
    lines
}

impl Job {
    /// If the command's stdout is a pipe, the job collects it, and is complete at `lines_max` lines.
    pub fn start(
        option: &'static str,
        command: &mut Command,
        lines_max: usize,
        timeout: Duration,
    ) -> Result<Job, String> {
        let mut child = command
            .spawn()
            .map_err(|error| format!("cannot run {option}: {error}"))?;
        let reader = child
            .stdout
            .take()
            .map(|pipe| thread::spawn(move || read_lines(pipe, lines_max)));
        Ok(Job {
            option,
            watchdog: reader.as_ref().and_then(|_| watchdog(&child)),
            child,
            reader,
            lines: Vec::new(),
            lines_max,
            started: Instant::now(),
            timeout,
        })
    }

    /// The collected lines, once the command has succeeded.
    pub fn poll(&mut self) -> Result<Option<Lines>, String> {
        self.collect()?;
        if self.lines.len() == self.lines_max {
            return Ok(Some(std::mem::take(&mut self.lines)));
        }
        match self.poll_status()? {
            Some((status, lines)) if status.success() || lines.len() == self.lines_max => {
                Ok(Some(lines))
            }
            Some((status, _)) => Err(format!("{} ended with {status}", self.option)),
            None => Ok(None),
        }
    }

    /// The exit status and the collected lines, once the command has ended.
    pub fn poll_status(&mut self) -> Result<Option<(ExitStatus, Lines)>, String> {
        let option = self.option;
        self.collect()?;
        let status = self
            .child
            .try_wait()
            .map_err(|error| format!("{option}: {error}"))?;
        match status.filter(|_| self.reader.is_none()) {
            Some(status) => Ok(Some((status, std::mem::take(&mut self.lines)))),
            None if self.started.elapsed() > self.timeout => {
                Err(format!("{option} did not end within {:?}", self.timeout))
            }
            None => Ok(None),
        }
    }

    fn collect(&mut self) -> Result<(), String> {
        if let Some(reader) = self.reader.take_if(|reader| reader.is_finished()) {
            let lines = reader.join().expect("the reader does not panic");
            self.lines = lines
                .map_err(|error| format!("cannot read the output of {}: {error}", self.option))?;
        }
        Ok(())
    }

    pub fn wait(mut self) -> Result<Vec<Vec<u8>>, String> {
        loop {
            match self.poll()? {
                Some(lines) => return Ok(lines),
                None => thread::sleep(POLL_INTERVAL),
            }
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if let Some(watchdog) = &mut self.watchdog {
            // This closes its stdin.
            let _ = watchdog.wait();
        }
        if matches!(self.child.try_wait(), Ok(None)) {
            // It may end meanwhile.
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
            let _ = self.child.wait();
        }
    }
}
