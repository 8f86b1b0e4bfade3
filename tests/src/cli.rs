//! Runs the client commands against a cluster that the test started, and other programs in the background.

use std::io::Write;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::broker::binary;
use crate::cluster::until;

/// The bootstrap servers for every command. Arguments are separated by single spaces.
pub struct Cli(pub String);

impl Cli {
    /// Starts a command in the background.
    pub fn spawn(&self, arguments: &str) -> Process {
        Process::spawn(Command::new(binary()).args(arguments.split(' ')).args([
            "-b",
            &self.0,
            "--timeout",
            "100s",
        ]))
    }

    /// Runs a command with `input` on stdin. It must succeed; returns its stdout.
    pub fn pipe(&self, arguments: &str, input: impl AsRef<[u8]>) -> String {
        let mut process = self.spawn(arguments);
        process.write(input);
        assert_eq!(process.wait(), 0, "{arguments}");
        process.stdout()
    }

    /// Runs a command that must succeed, and returns its stdout.
    pub fn text(&self, arguments: &str) -> String {
        self.pipe(arguments, "")
    }

    /// The same with `--json`.
    pub fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.text(&format!("{arguments} --json"))).expect("JSON")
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
        let [stdout, stderr] = [(); 2].map(|()| NamedTempFile::new().expect("a temporary file"));
        command.stdin(Stdio::piped());
        command.stdout(stdout.reopen().expect("the stdout file"));
        command.stderr(stderr.reopen().expect("the stderr file"));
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
    pub fn wait(&mut self) -> i32 {
        self.child.stdin = None;
        until("the process exits", || {
            self.child.try_wait().expect("a child").is_some()
        });
        self.child
            .wait()
            .expect("a child")
            .code()
            .expect("an exit code")
    }

    /// Sends SIGTERM, and expects a clean exit.
    pub fn stop(&mut self) {
        assert_eq!(self.terminate(), 0);
    }

    /// Sends SIGTERM, and returns the exit code.
    pub fn terminate(&mut self) -> i32 {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("a child");
        self.wait()
    }

    /// Freezes the process while `action` runs.
    pub fn pause_during(&self, action: impl FnOnce()) {
        kill_process(Pid::from_child(&self.child), Signal::STOP).expect("a child");
        action();
        kill_process(Pid::from_child(&self.child), Signal::CONT).expect("a child");
    }

    /// Sends SIGINT, as Ctrl-C does.
    pub fn interrupt(&self) {
        kill_process(Pid::from_child(&self.child), Signal::INT).expect("a child");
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
