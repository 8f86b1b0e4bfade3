//! The instances of the application: starts, disrupts, stops and replaces them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IsTerminal};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use trialog_chaos::Process;
use trialog_chaos::faults::Disruption;
use trialog_terminal::exit::{self, Failure};

use super::args::Args;
use super::capture::Capture;
use super::control::Control;
use super::dependencies::{self, Dependency};
use super::process_tree::{ProcessTree, Reach};
use super::procfs;
use super::reaper::Reaper;
use super::shell::Environment;

/// The time from SIGTERM to SIGKILL, as in Kubernetes.
const GRACE: Duration = Duration::from_secs(30);
const RESTART_DELAY: Duration = Duration::from_secs(1);

pub struct Instances<'a> {
    args: &'a Args,
    access: &'a Access,
    list: Vec<Instance>,
    owners: Owners,
    pub capture: Capture,
    /// Describes the first instance that has failed.
    pub failure: Option<String>,
    /// Describes the first of the user's instance commands that has failed.
    pub control_failure: Option<String>,
}

/// What the application needs to reach the cluster.
pub struct Access {
    pub seed: u64,
    /// The bootstrap servers of each instance, or of all.
    pub servers: Vec<String>,
    /// The certificate to trust.
    pub ca_file: Option<String>,
    /// The dependencies of each instance.
    pub dependencies: Vec<Vec<Dependency>>,
}

impl Access {
    /// The variables of an instance, and of the commands that control it.
    pub fn environment(&self, instance: usize) -> Environment {
        let mut environment = vec![
            (
                "KAFKA_BOOTSTRAP_SERVERS",
                self.servers_of(instance).to_owned(),
            ),
            (
                "TRIALOG_BOOTSTRAP_SERVER",
                self.servers_of(instance).to_owned(),
            ),
            ("TRIALOG_INSTANCE", instance.to_string()),
            ("TRIALOG_SEED", self.seed.to_string()),
        ];
        environment.extend(self.ca_file.clone().map(|path| ("TRIALOG_CA_FILE", path)));
        environment.extend(dependencies::environment(&self.dependencies[instance - 1]));
        environment
    }

    fn expand(&self, argument: &str, instance: usize) -> String {
        let argument = argument.replace("{bootstrap}", self.servers_of(instance));
        let argument = dependencies::expand(&argument, &self.dependencies[instance - 1]);
        match &self.ca_file {
            Some(path) => argument.replace("{ca}", path),
            None => argument,
        }
    }

    fn servers_of(&self, instance: usize) -> &str {
        self.servers.get(instance - 1).unwrap_or(&self.servers[0])
    }
}

/// The latest process of each instance, for the threads that accept connections.
#[derive(Clone, Default)]
pub struct Owners(Arc<Mutex<BTreeMap<usize, (ProcessTree, Process)>>>);

struct Instance {
    process: Process,
    group: Option<Group>,
    /// When the run had to kill it, because it did not stop at the end.
    timed_out_at: Option<Instant>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// It waits for [`Instances::start`].
    Unstarted,
    Down {
        until: Instant,
    },
    Running,
    Paused {
        until: Instant,
    },
    /// It starts again after `downtime`, if it has one.
    Stopping {
        deadline: Instant,
        downtime: Option<Duration>,
    },
    Ended,
}

/// The processes of one start of an instance. Dropping it kills them.
struct Group {
    /// Takes the place of signals. It is dropped first, so the user's kill command runs first.
    control: Option<Control>,
    reaper: Reaper,
}

impl<'a> Instances<'a> {
    pub fn new(args: &'a Args, access: &'a Access) -> Instances<'a> {
        let numbers = (1..=usize::from(args.instances)).filter(|_| !args.command.is_empty());
        let list = numbers.map(|instance| Instance {
            process: Process {
                instance,
                incarnation: 0,
            },
            group: None,
            timed_out_at: None,
            state: State::Unstarted,
        });
        Instances {
            args,
            access,
            control_failure: None,
            list: list.collect(),
            owners: Owners::default(),
            capture: Capture::default(),
            failure: None,
        }
    }

    pub fn owners(&self) -> Owners {
        self.owners.clone()
    }

    /// True without a command, too.
    pub fn have_ended(&self) -> bool {
        self.list
            .iter()
            .all(|instance| instance.state == State::Ended)
    }

    pub fn have_started(&self) -> bool {
        self.list
            .iter()
            .any(|instance| instance.state != State::Unstarted)
    }

    pub fn is_any_paused(&self) -> bool {
        self.list
            .iter()
            .any(|instance| matches!(instance.state, State::Paused { .. }))
    }

    /// Whether an instance was killed at the end, soon after this time or before it.
    pub fn was_killed_near(&self, time: Instant) -> bool {
        self.list
            .iter()
            .filter_map(|instance| instance.timed_out_at)
            .any(|at| at < time + GRACE / 6)
    }

    /// Starts each instance that has never run.
    pub fn start(&mut self) -> Result<(), Failure> {
        self.start_those(|state| state == State::Unstarted)
    }

    /// Starts each instance whose downtime is over.
    pub fn start_due(&mut self) -> Result<(), Failure> {
        self.start_those(|state| matches!(state, State::Down { until } if until <= Instant::now()))
    }

    fn start_those(&mut self, is_due: impl Fn(State) -> bool) -> Result<(), Failure> {
        // A connection of a new process must wait for its entry.
        let mut owners = self.owners.lock();
        for instance in &mut self.list {
            if is_due(instance.state) {
                let group = Group::start(
                    self.args,
                    self.access,
                    &self.capture,
                    instance.process.instance,
                )?;
                owners.insert(
                    instance.process.instance,
                    (group.reaper.tree, instance.process),
                );
                (instance.group, instance.state) = (Some(group), State::Running);
            }
        }
        Ok(())
    }

    pub fn disrupt(&mut self, process: Process, disruption: Disruption, duration: Duration) {
        let Some(instance) = self
            .list
            .iter_mut()
            .find(|instance| instance.process == process)
        else {
            return;
        };
        match (disruption, instance.state) {
            (Disruption::Pause, State::Running) => {
                instance.signal(Signal::STOP);
                instance.state = State::Paused {
                    until: Instant::now() + duration,
                };
            }
            (Disruption::Pause, _) | (_, State::Unstarted | State::Down { .. } | State::Ended) => {}
            (Disruption::Kill, _) => instance.stop(Signal::KILL, Some(duration)),
            (Disruption::Restart, _) => instance.stop(Signal::TERM, Some(duration)),
        }
    }

    /// Begins to stop all instances for good.
    pub fn stop(&mut self) {
        for instance in &mut self.list {
            match instance.group {
                Some(_) => instance.stop(Signal::TERM, None),
                None => instance.state = State::Ended,
            }
        }
    }

    /// Returns the processes that have ended, and will be replaced. With `--restart`, a failed one is replaced if `may_restart`.
    pub fn reap(&mut self, may_restart: bool) -> Vec<Process> {
        let mut replaced = Vec::new();
        for instance in &mut self.list {
            let status = instance.poll();
            if let Some(why) = instance
                .group
                .as_ref()
                .and_then(|group| group.control.as_ref()?.failure())
            {
                self.control_failure.get_or_insert_with(|| why.clone());
            }
            let Some(status) = status else {
                continue;
            };
            let name = if self.args.instances > 1 {
                format!("instance {}", instance.process.instance)
            } else {
                "the command".to_owned()
            };
            let downtime = match instance.state {
                // Programs such as kcat report an error when they are stopped in the middle of their input.
                State::Stopping { downtime, .. } => {
                    if !status.success() && !is_stopped(status) {
                        exit::say(format_args!("{name} was stopped, and ended with {status}"));
                    }
                    downtime
                }
                _ if status.success() => None,
                State::Running if self.args.restart && may_restart => {
                    exit::say(format_args!(
                        "{name} ended with {status}, and is started again"
                    ));
                    Some(RESTART_DELAY)
                }
                _ => {
                    self.failure
                        .get_or_insert(format!("{name} ended with {status}"));
                    None
                }
            };
            replaced.extend(downtime.map(|_| instance.process));
            instance.process.incarnation += 1;
            (instance.group, instance.state) = (
                None,
                downtime.map_or(State::Ended, |downtime| State::Down {
                    until: Instant::now() + downtime,
                }),
            );
        }
        replaced
    }
}

impl Instance {
    fn signal(&mut self, signal: Signal) {
        self.group.iter_mut().for_each(|group| group.signal(signal));
    }

    fn stop(&mut self, signal: Signal, downtime: Option<Duration>) {
        self.signal(signal);
        self.signal(Signal::CONT);
        self.state = State::Stopping {
            deadline: Instant::now() + GRACE,
            downtime,
        };
    }

    /// Sends the signals that are due. Returns the status once the instance has ended.
    fn poll(&mut self) -> Option<ExitStatus> {
        match self.state {
            State::Paused { until } if until <= Instant::now() => {
                self.signal(Signal::CONT);
                self.state = State::Running;
            }
            State::Stopping { deadline, downtime } if deadline <= Instant::now() => {
                exit::say(format_args!(
                    "instance {} is killed, because it has ignored SIGTERM for {GRACE:?}",
                    self.process.instance
                ));
                self.timed_out_at = downtime.is_none().then(Instant::now);
                self.stop(Signal::KILL, downtime);
            }
            _ => {}
        }
        let group = self.group.as_mut()?;
        if let Some(control) = &mut group.control {
            return match self.state {
                State::Stopping { .. } => control.has_ended().then(ExitStatus::default),
                // A start command that succeeds has left the instance running.
                _ => group.reaper.status().filter(|status| !status.success()),
            };
        }
        let status = group.reaper.status()?;
        // A shell ends at SIGTERM, while its child still flushes.
        (!matches!(self.state, State::Stopping { .. }) || group.reaper.tree.is_empty())
            .then_some(status)
    }
}

/// Whether the status is that of a process which a stop has ended. Shells and the JVM add 128 to the signal.
fn is_stopped(status: ExitStatus) -> bool {
    [Signal::TERM, Signal::KILL]
        .map(Signal::as_raw)
        .into_iter()
        .any(|signal| status.signal() == Some(signal) || status.code() == Some(128 + signal))
}

impl Group {
    fn start(
        args: &Args,
        access: &Access,
        capture: &Capture,
        instance: usize,
    ) -> Result<Group, Failure> {
        let environment = access.environment(instance);
        let spawn = |mut command: Command| {
            let arguments = args.command[1..]
                .iter()
                .map(|argument| access.expand(argument, instance));
            command
                .arg(&args.command[0])
                .args(arguments)
                .envs(environment.iter().cloned());
            if args.worker.is_some()
                && let Ok(folder) = std::env::current_dir()
            {
                command.env("PWD", folder);
            }
            let is_captured = args.record_payloads || !args.dependencies.mark.is_empty();
            // The stdout and stdin of a run for a test belong to that test.
            match (is_captured, args.json || args.test_api) {
                (true, true) => capture.spawn(&mut command, instance, io::stderr()),
                (true, false) => capture.spawn(&mut command, instance, io::stdout()),
                (false, true) => command.stdout(io::stderr()).spawn(),
                (false, false) => command.spawn(),
            }
        };
        let reach = match args.commands.start_command {
            Some(_) => Reach::Group,
            None => Reach::Descendants,
        };
        // A background process group that reads the terminal is stopped.
        let is_stdin_taken = instance > 1 || args.worker.is_some() || args.test_api;
        let reaper = if io::stdin().is_terminal() || is_stdin_taken {
            File::open("/dev/null").and_then(|empty| Reaper::start(reach, empty.as_fd(), spawn))
        } else {
            Reaper::start(reach, io::stdin().as_fd(), spawn)
        };
        Ok(Group {
            reaper: reaper.map_err(|error| {
                Failure::usage(format_args!("cannot run {}: {error}", args.command[0]))
            })?,
            control: Control::new(&args.commands, &environment),
        })
    }

    fn signal(&mut self, signal: Signal) {
        match &mut self.control {
            Some(control) => control.signal(signal),
            None => self.reaper.tree.signal(signal),
        }
    }
}

impl Owners {
    pub fn latest(&self, instance: usize) -> Option<Process> {
        self.lock().get(&instance).map(|(_, process)| *process)
    }

    /// The process that has opened an accepted connection.
    pub fn of(&self, stream: &TcpStream) -> Option<Process> {
        let owners = Vec::from_iter(self.lock().values().copied());
        if owners.len() < 2 {
            return owners.first().map(|(_, process)| *process);
        }
        let socket = procfs::peer(stream)?;
        let all = procfs::processes()?;
        owners.into_iter().find_map(|(tree, process)| {
            tree.members(&all)
                .iter()
                .any(|member| member.has_socket(&socket))
                .then_some(process)
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, (ProcessTree, Process)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
