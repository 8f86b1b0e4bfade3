//! Runs the commands of `trialog`, most of them against a cluster that the test has started.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::process::run;
use crate::tools::binary;
use crate::wait::{TIMEOUT, Wait};

pub use crate::process::{Outcome, Process};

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

    /// Runs `trialog status`, which has no `--timeout`. Its exit code says whether the cluster is healthy.
    pub fn status(&self, flags: &[&str]) -> Outcome {
        trialog(&[&["status", "-b", &self.0], flags].concat())
    }

    /// Returns the first status for which `holds` is true. A timeout shows the last one.
    #[track_caller]
    pub fn await_status(
        &self,
        flags: &[&str],
        what: &str,
        mut holds: impl FnMut(&Outcome) -> bool,
    ) -> Outcome {
        Wait::within(TIMEOUT).every_ms(50).until_ok(what, || {
            let status = self.status(flags);
            if holds(&status) {
                Ok(status)
            } else {
                Err(status)
            }
        })
    }

    /// Waits until `trialog status` succeeds.
    #[track_caller]
    pub fn await_health(&self) {
        self.await_status(&[], "the cluster is healthy", |status| status.code == 0);
    }
}

/// Runs `trialog` to its end.
pub fn trialog(arguments: &[&str]) -> Outcome {
    Outcome::of(Command::new(binary()).args(arguments))
}

/// Replays the recordings of a node, which must succeed.
pub fn replay(recordings: impl AsRef<OsStr>) {
    run(
        Command::new(binary())
            .args(["sim", "replay"])
            .arg(recordings),
        TIMEOUT,
    );
}

/// The first two lines that `trialog dev` prints.
pub struct Greeting {
    /// The addresses of the nodes, separated by commas.
    pub bootstrap: String,
    /// The directory of their data.
    pub data: String,
}

/// Starts a `trialog dev` command, and returns the moment that it has greeted. Its stdout is closed then.
pub fn start_dev(command: &mut Command) -> (Process, Greeting) {
    start_dev_with(command, None)
}

/// The same with another stderr than the file of the [`Process`].
pub fn start_dev_with(command: &mut Command, stderr: Option<Stdio>) -> (Process, Greeting) {
    let (process, stdout) = Process::spawn_piped(command, stderr);
    let mut lines = BufReader::new(stdout).lines();
    let mut field = |prefix: &str| {
        let line = lines.next().expect("a line").expect("text");
        let rest = line.strip_prefix(prefix);
        rest.unwrap_or_else(|| panic!("no {prefix} in {line}"))
            .to_owned()
    };
    let bootstrap = field("bootstrap.servers=");
    let data = field("Data: ")
        .split(' ')
        .next()
        .expect("a path")
        .to_owned();
    (process, Greeting { bootstrap, data })
}
