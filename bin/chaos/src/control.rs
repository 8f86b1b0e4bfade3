//! The user's commands for an instance that signals do not reach, such as a container.

use std::io::Write;
use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::args::InstanceCommands;
use super::shell::{self, Environment, Job};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Controls one start of one instance. Dropping it kills the instance.
pub struct Control {
    commands: InstanceCommands,
    environment: Environment,
    state: State,
    /// Runs the kill command if its stdin closes without a line, as when `trialog` is killed.
    watchdog: Option<Child>,
    failure: Option<String>,
}

enum State {
    Running,
    Paused,
    Stopping(Job),
    Ended,
}

impl Control {
    /// `None` if the instances are local processes.
    pub fn new(commands: &InstanceCommands, environment: &Environment) -> Option<Control> {
        let kill = commands.kill_command.as_ref()?;
        let mut watchdog = shell::command("read line || exec sh -c \"$0\"", environment);
        watchdog
            .arg(kill)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Some(Control {
            commands: commands.clone(),
            environment: environment.clone(),
            state: State::Running,
            watchdog: watchdog.spawn().ok(),
            failure: None,
        })
    }

    /// Runs the command that stands for a signal. All but the stop command block the cluster: the
    /// instance must not get the response to the request at which it is killed or paused.
    pub fn signal(&mut self, signal: Signal) {
        if let Err(why) = self.try_signal(signal) {
            self.fail(why);
        }
    }

    /// Whether the kill or stop command has returned.
    pub fn has_ended(&mut self) -> bool {
        if let State::Stopping(job) = &mut self.state {
            match job.poll() {
                Ok(None) => {}
                Ok(Some(_)) => self.state = State::Ended,
                Err(why) => self.fail(why),
            }
        }
        matches!(self.state, State::Ended)
    }

    /// Describes the first command that has failed.
    pub fn failure(&self) -> Option<&String> {
        self.failure.as_ref()
    }

    fn fail(&mut self, why: String) {
        self.failure.get_or_insert(why);
        self.state = State::Ended;
    }

    fn try_signal(&mut self, signal: Signal) -> Result<(), String> {
        let commands = &self.commands;
        let start = |option, text: &Option<String>| {
            let text = text
                .as_ref()
                .ok_or_else(|| format!("{option} is missing"))?;
            Job::start(
                option,
                &mut shell::command(text, &self.environment),
                usize::MAX,
                TIMEOUT,
            )
        };
        // A container engine may reject other commands for a paused container.
        if matches!(self.state, State::Paused) {
            start("--resume-command", &commands.resume_command)?.wait()?;
            self.state = State::Running;
        }
        self.state = match (signal, &self.state) {
            (Signal::STOP, State::Running) => {
                start("--pause-command", &commands.pause_command)?.wait()?;
                State::Paused
            }
            (Signal::TERM, State::Running) if commands.stop_command.is_some() => {
                State::Stopping(start("--stop-command", &commands.stop_command)?)
            }
            (Signal::TERM, State::Running)
            | (Signal::KILL, State::Running | State::Stopping(_)) => {
                start("--kill-command", &commands.kill_command)?.wait()?;
                State::Ended
            }
            _ => return Ok(()),
        };
        Ok(())
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        let Some(watchdog) = &mut self.watchdog else {
            return;
        };
        // After a failure the instance may still run, so the watchdog makes a last attempt.
        if let Some(mut stdin) = watchdog.stdin.take().filter(|_| self.failure.is_none()) {
            let _ = stdin.write_all(b"\n");
        }
        // That attempt must not hit the successor.
        let started = Instant::now();
        while matches!(watchdog.try_wait(), Ok(None)) && started.elapsed() < TIMEOUT {
            thread::sleep(shell::POLL_INTERVAL);
        }
    }
}
