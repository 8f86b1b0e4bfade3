//! One node of a cluster to develop against: a process of `trialog start`.
//!
//! Owns the process and forwards its log, with the node id before each line.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, IsTerminal, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};
use std::{io, thread};

use rustix::process::{Pid, Signal, kill_process};
use trialog_base::config::{Config, SecurityProtocol};
use trialog_cluster::dev_control::Responder;
use trialog_files::format;
use trialog_terminal::exit::Failure;

use super::readiness::Probe;
use crate::logging;

/// A node, whether it runs or not.
pub struct Node {
    /// Its number.
    pub id: u16,
    /// Where clients reach it.
    pub address: String,
    /// Its server.properties, and the configuration in that file.
    file: PathBuf,
    config: Config,
    /// Further arguments of `trialog start`.
    arguments: Vec<OsString>,
    /// Its process, if it runs.
    pub process: Option<Child>,
    /// Is the process to be started again when it has ended?
    pub restarts: bool,
    /// The command that waits until the node serves clients after a restart.
    pub responder: Option<Responder>,
}

impl Node {
    /// A node that does not run yet.
    pub fn new(
        id: u16,
        address: String,
        file: PathBuf,
        config: Config,
        arguments: Vec<OsString>,
    ) -> Node {
        Node {
            id,
            address,
            file,
            config,
            arguments,
            process: None,
            restarts: false,
            responder: None,
        }
    }

    /// Starts the process, and calls `ended` with its pid when it exits.
    ///
    /// # Errors
    /// If the node cannot be formatted or spawned.
    pub fn start(
        &mut self,
        program: &Path,
        cluster_id: &str,
        ended: impl FnOnce(u32) + Send + 'static,
    ) -> Result<u32, Failure> {
        // If the user removed the node's directory, it starts with an empty disk.
        format::if_needed(&self.config, Some(cluster_id))?;
        let mut command = Command::new(program);
        command.args(["start", "--with-parent"]);
        command.arg(&self.file).args(&self.arguments);
        // They are in the file, where they apply.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"KAFKA_") {
                command.env_remove(name);
            }
        }
        command.env_remove("CLUSTER_ID");
        command.env("TRIALOG_LOG", logging::dev_setting());
        // Ctrl-C in the terminal is for the cluster, which stops its nodes.
        command.process_group(0);
        // The first listener is that of the clients.
        let stdout = match self.config.listeners()[0].protocol {
            SecurityProtocol::Plaintext => Stdio::null(),
            _ => Stdio::piped(),
        };
        command.stdin(Stdio::null()).stdout(stdout);
        let spawned = command.stderr(Stdio::piped()).spawn();
        let mut process = spawned.map_err(|error| {
            let program = program.display();
            Failure::failed(format_args!("cannot run {program}: {error}"))
        })?;
        let (id, number) = (process.id(), self.id);
        if let Some(stderr) = process.stderr.take() {
            thread::spawn(move || {
                pass_on(number, stderr);
                ended(id);
            });
        }
        self.process = Some(process);
        Ok(id)
    }

    /// The sign that the process which has just started serves clients, together with `brokers`.
    pub fn probe(&mut self, brokers: Vec<i32>) -> Probe {
        match self.process.as_mut().and_then(|child| child.stdout.take()) {
            Some(stdout) => Probe::Stdout(stdout),
            None => Probe::Metadata(self.address.clone(), brokers),
        }
    }

    /// Is this its process?
    pub fn is(&self, process: u32) -> bool {
        let child = self.process.as_ref();
        child.is_some_and(|child| child.id() == process)
    }

    /// Sends a signal, if it runs.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        match &self.process {
            Some(process) => Ok(kill_process(Pid::from_child(process), signal)?),
            None => Ok(()),
        }
    }

    /// Sends SIGTERM, and SIGCONT in case the process is paused.
    pub fn stop(&self) -> io::Result<()> {
        self.signal(Signal::TERM)?;
        self.signal(Signal::CONT)
    }

    /// Waits for the end of its process, which has come or is near.
    pub fn reap(&mut self) -> io::Result<Option<ExitStatus>> {
        let process = self.process.take();
        process.map(|mut process| process.wait()).transpose()
    }
}

/// Forwards each log line with the node id, until the node exits.
fn pass_on(id: u16, stderr: ChildStderr) {
    let mut stderr = BufReader::new(stderr);
    let mut line = Vec::new();
    let prefix = match io::stderr().is_terminal() {
        // Green, yellow, blue and so on: a colour for each.
        true => format!("\x1b[{}mnode {id}:\x1b[0m ", 32 + (id - 1) % 5),
        false => format!("node {id}: "),
    };
    loop {
        line.clear();
        // One write per line, so that the lines of different nodes do not interleave.
        line.extend_from_slice(prefix.as_bytes());
        if !stderr
            .read_until(b'\n', &mut line)
            .is_ok_and(|read| read > 0)
        {
            return;
        }
        if !line.ends_with(b"\n") {
            line.push(b'\n');
        }
        if line[prefix.len()..].starts_with(b"{\"") {
            // A JSON line gets a field instead of the prefix.
            line.splice(
                ..=prefix.len(),
                format!("{{\"dev_node\":{id},").into_bytes(),
            );
        }
        // The node keeps running if stderr is closed.
        let _ = io::stderr().write_all(&line);
    }
}
