//! Runs programs to their end or in the background. None outlives its timeout or its test.

use std::io::{Read, Seek, SeekFrom, Write};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::wait::{TIMEOUT, Wait, until};

/// Runs a command to its end with its output; panics with the output if it fails or takes longer than `timeout`.
pub fn run(command: &mut Command, timeout: Duration) -> String {
    let shown = format!("{command:?}");
    let (status, out, err) = finish(command, timeout);
    assert!(status.success(), "{status}: {shown}\n{out}\n{err}");
    out
}

/// Runs a command to its end: status, standard output, standard error. Panics if it takes longer than `timeout`.
pub fn finish(command: &mut Command, timeout: Duration) -> (ExitStatus, String, String) {
    let mut process = Process::start(command.stdin(Stdio::null()), None, None);
    let status = await_exit(&mut process.child, timeout);
    let (out, err) = (process.stdout(), process.stderr());
    drop(process);
    let Some(status) = status else {
        panic!("{command:?} did not end in {timeout:?}\n{out}\n{err}");
    };
    (status, out, err)
}

/// Returns the exit status. Kills the child and returns `None` if it takes longer than `timeout`.
pub(crate) fn await_exit(child: &mut Child, timeout: Duration) -> Option<ExitStatus> {
    let wait = Wait::within(timeout).every_ms(5);
    let status = wait.poll(|| child.try_wait().expect("the child is ours"));
    if status.is_none() {
        let _ = child.kill();
        let _ = child.wait();
    }
    status
}

/// How a command has ended, and what it has printed.
#[derive(Debug)]
pub struct Outcome {
    /// The exit code.
    pub code: i32,
    /// The standard output.
    pub stdout: String,
    /// The standard error.
    pub stderr: String,
}

impl Outcome {
    /// Runs a command to its end. Panics if that is a signal, or takes longer than [`TIMEOUT`].
    pub fn of(command: &mut Command) -> Outcome {
        let (status, stdout, stderr) = finish(command, TIMEOUT);
        let Some(code) = status.code() else {
            panic!("{status}: {command:?}\n{stdout}\n{stderr}");
        };
        Outcome {
            code,
            stdout,
            stderr,
        }
    }

    /// Stdout, then stderr.
    pub fn text(&self) -> String {
        self.stdout.clone() + &self.stderr
    }

    /// The JSON document on stdout, or null if there is none.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_default()
    }
}

/// A process whose output goes to files. Dropping it kills it, and prints its stderr if the test is failing.
pub struct Process {
    child: Child,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl Process {
    /// Starts `command` with a pipe as stdin.
    pub fn spawn(command: &mut Command) -> Process {
        Process::start(command.stdin(Stdio::piped()), None, None)
    }

    /// The same with a pipe as stdout, and perhaps with another stderr.
    pub fn spawn_piped(command: &mut Command, stderr: Option<Stdio>) -> (Process, ChildStdout) {
        let mut process =
            Process::start(command.stdin(Stdio::piped()), Some(Stdio::piped()), stderr);
        let stdout = process.child.stdout.take().expect("a pipe");
        (process, stdout)
    }

    fn start(command: &mut Command, out: Option<Stdio>, err: Option<Stdio>) -> Process {
        let [stdout, stderr] = [(); 2].map(|()| NamedTempFile::new().expect("a temporary file"));
        let reopen = |file: &NamedTempFile| file.reopen().expect("the output file").into();
        command.stdout(out.unwrap_or_else(|| reopen(&stdout)));
        command.stderr(err.unwrap_or_else(|| reopen(&stderr)));
        // A simulation of the tests also fails on a suspicion.
        command.env("TRIALOG_SIM_STRICT", "1");
        let child = command
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Process {
            child,
            stdout,
            stderr,
        }
    }

    /// Writes to stdin.
    pub fn write(&mut self, input: impl AsRef<[u8]>) {
        let stdin = self.child.stdin.as_mut().expect("stdin is open");
        stdin
            .write_all(input.as_ref())
            .expect("the process reads stdin");
    }

    /// Closes stdin, and waits for the exit code.
    #[track_caller]
    pub fn wait(&mut self) -> i32 {
        self.child.stdin = None;
        let status = await_exit(&mut self.child, TIMEOUT);
        let status = status.expect("the process exits within the timeout");
        status.code().expect("an exit code")
    }

    /// Its exit status, if it has ended.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("the child is ours")
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends the process a signal.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("a child");
    }

    /// Sends SIGTERM, and expects a clean exit.
    pub fn stop(&mut self) {
        assert_eq!(self.terminate(), 0);
    }

    /// Sends SIGTERM, and returns the exit code.
    pub fn terminate(&mut self) -> i32 {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Freezes the process while `action` runs.
    pub fn pause_during(&self, action: impl FnOnce()) {
        self.signal(Signal::STOP);
        action();
        self.signal(Signal::CONT);
    }

    /// Sends SIGINT, as Ctrl-C does.
    pub fn interrupt(&self) {
        self.signal(Signal::INT);
    }

    /// Expects the process to exit with `code`, and with `message` on stderr.
    pub fn fails(&mut self, code: i32, message: &str) {
        assert_eq!(self.wait(), code, "expected: {message}");
        assert!(self.stderr().contains(message), "expected: {message}");
    }

    /// Stdout so far.
    pub fn stdout(&self) -> String {
        read(&self.stdout)
    }

    /// The bytes of stdout from `position` on.
    pub fn stdout_from(&self, position: usize) -> Vec<u8> {
        let (mut file, mut bytes) = (self.stdout.reopen().expect("the stdout file"), Vec::new());
        file.seek(SeekFrom::Start(position as u64)).expect("a file");
        file.read_to_end(&mut bytes).expect("the stdout file");
        bytes
    }

    /// Waits until stdout has `text`, and returns it so far.
    #[track_caller]
    pub fn await_stdout(&self, text: &str) -> String {
        until(&format!("the process prints {text:?}"), || {
            self.stdout().contains(text)
        });
        self.stdout()
    }

    /// Stderr so far.
    pub fn stderr(&self) -> String {
        read(&self.stderr)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("{}", self.stderr());
        }
    }
}

fn read(file: &NamedTempFile) -> String {
    String::from_utf8_lossy(&std::fs::read(file).expect("the output file")).into_owned()
}
