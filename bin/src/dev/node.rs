//! One node of a cluster to develop against: a process of `trialog start`.
//!
//! Owns the process and passes on what it says, each line with the node's number.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, IsTerminal, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};
use std::{io, thread};

use rustix::process::{Pid, Signal, kill_process};
use trialog_core::config::Config;

use super::control::Asker;
use crate::exit::Failure;
use crate::format;

/// A node, whether it runs or not.
pub struct Node {
    /// Its number.
    pub id: u16,
    /// Where clients reach it.
    pub address: String,
    /// Its server.properties, and what stands there.
    file: PathBuf,
    config: Config,
    /// Further arguments of `trialog start`.
    arguments: Vec<OsString>,
    /// Its process, if it runs.
    pub process: Option<Child>,
    /// Is the process to be started again when it has ended?
    pub restarts: bool,
    /// Whoever asked for a restart, until the node serves clients.
    pub asker: Option<Asker>,
}

impl Node {
    /// A node that does not run yet, with its server.properties and what stands there.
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
            asker: None,
        }
    }

    /// Starts the process; `ended` is called when it is over, with its number.
    ///
    /// # Errors
    /// Why there is none.
    pub fn start(
        &mut self,
        program: &Path,
        cluster_id: &str,
        ended: impl FnOnce(u32) + Send + 'static,
    ) -> Result<u32, Failure> {
        // Whoever removed its directory wants to see how it starts with an empty disk.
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
        // Ctrl-C in the terminal is for the cluster, which stops its nodes.
        command.process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let spawned = command.stderr(Stdio::piped()).spawn();
        let mut process = spawned.map_err(|error| {
            let program = program.display();
            Failure::failed(format_args!("cannot run {program}: {error}"))
        })?;
        let (id, number) = (process.id(), self.id);
        if let Some(said) = process.stderr.take() {
            thread::spawn(move || {
                pass_on(number, said);
                ended(id);
            });
        }
        self.process = Some(process);
        Ok(id)
    }

    /// Is this its process?
    pub fn is(&self, process: u32) -> bool {
        let own = self.process.as_ref();
        own.is_some_and(|own| own.id() == process)
    }

    /// Sends a signal, if it runs.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        match &self.process {
            Some(process) => Ok(kill_process(Pid::from_child(process), signal)?),
            None => Ok(()),
        }
    }

    /// Asks it to end; it is told so even if it stands still.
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

/// Repeats each line with the number of who says it, until the node has ended.
fn pass_on(id: u16, said: ChildStderr) {
    let mut said = BufReader::new(said);
    let mut line = Vec::new();
    let who = match io::stderr().is_terminal() {
        // Green, yellow, blue and so on: a colour for each.
        true => format!("\x1b[{}mnode {id}:\x1b[0m ", 32 + (id - 1) % 5),
        false => format!("node {id}: "),
    };
    loop {
        line.clear();
        // In one piece, so that nodes do not interrupt each other.
        line.extend_from_slice(who.as_bytes());
        if !said.read_until(b'\n', &mut line).is_ok_and(|read| read > 0) {
            return;
        }
        if !line.ends_with(b"\n") {
            line.push(b'\n');
        }
        if line[who.len()..].starts_with(b"{\"") {
            // A JSON line gets a field instead of the prefix.
            line.splice(..=who.len(), format!("{{\"dev_node\":{id},").into_bytes());
        }
        // The node goes on if nobody can read it.
        let _ = io::stderr().write_all(&line);
    }
}
