//! A worker is this command again, as a child process that does one run in a working folder.

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use trialog_terminal::exit::Failure;
use trialog_terminal::signals;

/// A longer line of an application's output is split.
const LINE_BYTES_MAX: u64 = 64 << 10;

pub enum Event {
    /// The run of this seed has printed this, and ends.
    Ended(u64, String),
    Interrupt,
}

/// Starts workers, and receives their ends and the user's interrupts.
pub struct Workers {
    sender: Sender<Event>,
    events: Receiver<Event>,
}

pub struct Worker(Child);

impl Workers {
    pub fn new() -> Result<Workers, Failure> {
        let (sender, events) = mpsc::channel();
        let interrupts = sender.clone();
        signals::on_stop(move || drop(interrupts.send(Event::Interrupt)))?;
        Ok(Workers { sender, events })
    }

    /// `options` are added to those of this process. `on_line` gets each line of the worker's
    /// stderr, with its line feed.
    pub fn start(
        &self,
        seed: u64,
        options: &[OsString],
        on_line: impl FnMut(Vec<u8>) + Send + 'static,
    ) -> Result<Worker, Failure> {
        let mut child = spawn(seed, options)
            .map_err(|error| Failure::failed(format_args!("cannot start seed {seed}: {error}")))?;
        let stdout = child.stdout.take().expect("it is piped");
        let stderr = child.stderr.take().expect("it is piped");
        let (relaying, relayed) = mpsc::channel::<()>();
        thread::spawn(move || {
            relay(stderr, on_line);
            drop(relaying);
        });
        let events = self.sender.clone();
        thread::spawn(move || {
            let json = io::read_to_string(stdout).unwrap_or_default();
            // A daemon that the application has started may keep stderr open.
            let _ = relayed.recv_timeout(Duration::from_secs(2));
            let _ = events.send(Event::Ended(seed, json));
        });
        Ok(Worker(child))
    }

    pub fn next_event(&self) -> Event {
        self.events.recv().expect("this value has a sender")
    }
}

impl Worker {
    /// Ends its faults. It still gives a verdict.
    pub fn interrupt(&self) {
        // It may have ended.
        let _ = kill_process(Pid::from_child(&self.0), Signal::INT);
    }

    /// Ends it at once, without a verdict.
    pub fn abort(&mut self) {
        drop(self.0.stdin.take());
    }

    pub fn wait(mut self) -> Result<ExitStatus, Failure> {
        // `wait` would close it first.
        let _stdin = self.0.stdin.take();
        self.0.wait().map_err(Failure::failed)
    }
}

/// The option for a worker that is one of several, of which so many run at once.
pub fn overlap(jobs: usize) -> OsString {
    format!("--overlap={jobs}").into()
}

/// The exit code of a worker that has rejected its options, and has said why.
pub fn rejection(status: ExitStatus) -> Option<u8> {
    status
        .code()
        .and_then(|code| [64, 78].into_iter().find(|own| i32::from(*own) == code))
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

fn spawn(seed: u64, options: &[OsString]) -> io::Result<Child> {
    let mut arguments = Vec::from_iter(std::env::args_os().skip(1));
    let end = arguments
        .iter()
        .position(|argument| argument == "--")
        .unwrap_or(arguments.len());
    arguments.insert(end, format!("--worker={seed}").into());
    arguments.splice(end..end, options.iter().cloned());
    Command::new(std::env::current_exe()?)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
}

fn relay(output: impl Read, mut on_line: impl FnMut(Vec<u8>)) {
    let mut output = BufReader::new(output);
    loop {
        let mut line = Vec::new();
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
        on_line(line);
    }
}
