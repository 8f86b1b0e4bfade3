//! A node as a process: Trialog or Apache Kafka, from the same server.properties.
//!
//! Owns the process: whatever happens to a test, dropping the [`Broker`] ends it. Never looks inside a data directory.

mod setup;

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::cli::Cli;
use crate::client::Client;
use crate::metrics;
use crate::process::await_exit;
use crate::wait::{TIMEOUT, Wait, until};

pub use crate::ports::{free_address, free_port};
pub use crate::process::{finish, run};
pub use crate::tools::{
    at_full_size, binary, full_or_smoke, java, kafka_jars, previous_release, root,
};
pub use setup::Setup;

/// The id with which every node is formatted.
pub const CLUSTER_ID: &str = "dHJpYWxvZy10ZXN0cy0wMQ";

/// Whose broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Apache Kafka 4.4.0.
    Kafka,
    /// The `trialog` binary.
    Trialog,
}

/// The broker under test: `TRIALOG_TARGET=kafka` checks the tests themselves against Apache Kafka.
pub fn target() -> Kind {
    match std::env::var("TRIALOG_TARGET").as_deref() {
        Ok("kafka") => Kind::Kafka,
        Ok("trialog") | Err(_) => Kind::Trialog,
        Ok(other) => panic!("TRIALOG_TARGET={other}: kafka or trialog"),
    }
}

/// Starts nodes at the same time, because one voter alone cannot serve. An error holds the end of the node's log.
pub fn try_start_together<'a>(
    setups: impl IntoIterator<Item = &'a Setup>,
) -> Vec<Result<Broker, String>> {
    std::thread::scope(|scope| {
        let start = |setup: &'a Setup| scope.spawn(|| setup.try_start(TIMEOUT));
        let starts = Vec::from_iter(setups.into_iter().map(start));
        Vec::from_iter(
            starts
                .into_iter()
                .map(|start| start.join().expect("no panic")),
        )
    })
}

/// The same, and panics with the log of a node that does not serve.
pub fn start_together<const N: usize>(setups: [&Setup; N]) -> [Broker; N] {
    let mut results = try_start_together(setups).into_iter();
    setups.map(|_| {
        results
            .next()
            .expect("a result")
            .unwrap_or_else(|why| panic!("{why}"))
    })
}

/// A node that was started. Dropping it kills the process.
pub struct Broker {
    setup: Setup,
    /// `None` once the process is killed or stopped.
    child: Option<Child>,
    log: PathBuf,
    /// The length of the log before this incarnation.
    log_start: u64,
    started_in: Duration,
}

impl Broker {
    /// Starts the process, and waits up to `timeout` until it serves.
    fn start(setup: &Setup, timeout: Duration) -> Result<Broker, String> {
        let mut command = setup.command();
        let log = setup.home().join("broker.log");
        let out = File::options()
            .create(true)
            .append(true)
            .open(&log)
            .expect("the log file");
        let log_start = out.metadata().expect("the log file").len();
        command.stdin(Stdio::null());
        command.stderr(out.try_clone().expect("the log file"));
        command.stdout(out);
        let began = Instant::now();
        let child = command
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let mut broker = Broker {
            setup: setup.clone(),
            child: Some(child),
            log,
            log_start,
            started_in: Duration::ZERO,
        };
        let outcome = Wait::within(timeout)
            .every_ms(10)
            .poll(|| match broker.exit_status() {
                Some(status) => Some(Err(status)),
                None => broker.serves().then_some(Ok(())),
            });
        broker.started_in = began.elapsed();
        let failure = match outcome {
            Some(Ok(())) => return Ok(broker),
            Some(Err(status)) => format!("ended with {status} instead of serving"),
            None => format!("did not serve in {timeout:?}"),
        };
        Err(format!(
            "{:?} {failure}\n{}",
            setup.kind(),
            broker.log_tail()
        ))
    }

    fn serves(&self) -> bool {
        if self.setup.is_only_controller() {
            return Client::connect(&self.controllers()).is_ok();
        }
        // Apache Kafka serves before its logs are open. Trialog by then responds for every partition, if only that it is offline.
        let all_open = self.setup.kind() == Kind::Kafka;
        Client::connect(&self.bootstrap()).is_ok_and(|mut client| client.serves(all_open))
    }

    /// The settings with which it was started.
    pub fn setup(&self) -> &Setup {
        &self.setup
    }

    /// The directory of its properties and its output. A test may keep its own files there.
    pub fn home(&self) -> &Path {
        self.setup.home()
    }

    /// Its log directory.
    pub fn data(&self) -> &Path {
        self.setup.data()
    }

    /// The client commands for this node.
    pub fn cli(&self) -> Cli {
        Cli(self.bootstrap())
    }

    /// The body of `/metrics`. See [`Setup::with_metrics`].
    pub fn scrape(&self) -> String {
        metrics::scrape(self.setup.metrics())
    }

    /// Where clients connect.
    pub fn bootstrap(&self) -> String {
        self.setup.bootstrap()
    }

    /// Where administrators connect to its controller.
    pub fn controllers(&self) -> String {
        self.setup.controllers()
    }

    /// A new connection.
    pub fn client(&self) -> Client {
        Client::connect(&self.bootstrap()).expect("the broker accepts connections")
    }

    /// From the start of the process to the first response.
    pub fn started_in(&self) -> Duration {
        self.started_in
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the broker runs").id()
    }

    /// kill -9, and waits for the process to be gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("kill our child");
            child.wait().expect("reap our child");
        }
    }

    /// Sends the process a signal.
    pub fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("the broker runs");
        kill_process(Pid::from_child(child), signal).expect("signal our child");
    }

    /// Freezes the process while `action` runs.
    pub fn pause_during(&self, action: impl FnOnce()) {
        self.signal(Signal::STOP);
        action();
        self.signal(Signal::CONT);
    }

    /// SIGTERM, without waiting for the end.
    pub fn begin_stop(&self) {
        self.signal(Signal::TERM);
    }

    /// Its exit status, if it has ended.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let child = self.child.as_mut().expect("the broker was started");
        child.try_wait().expect("the child is ours")
    }

    /// SIGTERM, and how it ended.
    pub fn stop(&mut self) -> (ExitStatus, Duration) {
        let began = Instant::now();
        self.begin_stop();
        let mut child = self.child.take().expect("the broker runs");
        let Some(status) = await_exit(&mut child, Duration::from_secs(60)) else {
            panic!(
                "{:?} did not stop in a minute\n{}",
                self.setup.kind(),
                self.log_tail()
            );
        };
        (status, began.elapsed())
    }

    /// SIGTERM, and expects a clean exit.
    #[track_caller]
    pub fn stop_cleanly(&mut self) {
        let (status, _) = self.stop();
        // A JVM that SIGTERM has stopped exits with 143.
        let is_jvm_stop = self.setup.kind() == Kind::Kafka && status.code() == Some(143);
        assert!(
            status.success() || is_jvm_stop,
            "{status}\n{}",
            self.log_tail()
        );
    }

    /// Kills the process if it still runs, and starts the node again.
    pub fn restart(&mut self) {
        self.restart_with(|setup| setup);
    }

    /// The same with changed settings, which later restarts keep.
    pub fn restart_with(&mut self, change: impl FnOnce(Setup) -> Setup) {
        self.kill();
        *self = change(self.setup.clone()).start();
    }

    /// Stops a single node cleanly, runs `action`, and starts the node again.
    pub fn while_stopped(&mut self, action: impl FnOnce()) {
        self.stop_cleanly();
        action();
        self.restart();
        until("the partitions have a leader", || {
            self.client().serves(true)
        });
    }

    /// CPU seconds that the process has used.
    pub fn cpu_seconds(&self) -> f64 {
        let stat =
            fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("/proc/PID/stat");
        let fields: Vec<&str> = stat
            .rsplit_once(')')
            .expect("a name in brackets")
            .1
            .split_whitespace()
            .collect();
        let ticks: f64 =
            fields[11].parse::<f64>().expect("utime") + fields[12].parse::<f64>().expect("stime");
        ticks / rustix::param::clock_ticks_per_second() as f64
    }

    /// Resident memory, in bytes.
    pub fn resident_bytes(&self) -> u64 {
        self.memory_bytes("VmRSS:")
    }

    /// The peak of the resident memory, in bytes.
    pub fn peak_resident_bytes(&self) -> u64 {
        self.memory_bytes("VmHWM:")
    }

    fn memory_bytes(&self, field: &str) -> u64 {
        let status =
            fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("/proc/PID/status");
        let line = status
            .lines()
            .find(|line| line.starts_with(field))
            .expect(field);
        line.split_whitespace()
            .nth(1)
            .and_then(|kib| kib.parse::<u64>().ok())
            .expect("kB")
            * 1024
    }

    /// The file with its stdout and stderr.
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// The output of all incarnations of the node.
    pub fn log(&self) -> String {
        self.log_from(0)
    }

    /// The last lines of [`Broker::log`].
    pub fn log_tail(&self) -> String {
        let len = fs::metadata(&self.log).map_or(0, |file| file.len());
        let text = self.log_from(len.saturating_sub(64 << 10));
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(60)..].join("\n")
    }

    /// Waits until this incarnation has logged `text`.
    #[track_caller]
    pub fn await_log(&self, text: &str) {
        self.await_log_line(&[text]);
    }

    /// Waits until this incarnation has logged a line with all these parts.
    #[track_caller]
    pub fn await_log_line(&self, parts: &[&str]) {
        until(&format!("the node logs {parts:?}"), || {
            let log = self.log_from(self.log_start);
            log.lines()
                .any(|line| parts.iter().all(|part| line.contains(part)))
        });
    }

    /// A failing test may have removed the file, and still prints its tail.
    fn log_from(&self, position: u64) -> String {
        let mut bytes = Vec::new();
        let read = File::open(&self.log).and_then(|mut file| {
            file.seek(SeekFrom::Start(position))?;
            file.read_to_end(&mut bytes)
        });
        match read {
            Ok(_) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if std::thread::panicking() => error.to_string(),
            Err(error) => panic!("{}: {error}", self.log.display()),
        }
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
            if std::thread::panicking() {
                eprintln!("--- the end of the broker's log\n{}\n---", self.log_tail());
            }
        }
    }
}
