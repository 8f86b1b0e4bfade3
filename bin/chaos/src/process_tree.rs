//! Finds and signals the processes of one instance.
//!
//! `timeout`, `setsid` and shells with job control start process groups of their own, so a signal
//! goes to the group of every descendant. Without `/proc`, it reaches only the command's group.

use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, getpgrp, kill_process_group, test_kill_process_group};

use super::procfs::{self, Entry};
use super::shell::POLL_INTERVAL;

/// A process of another user, as under `sudo`, cannot be killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a signal follows processes that have started a group since the last search.
const SEARCHES_MAX: usize = 8;

/// The processes that belong to a command.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Reach {
    Descendants,
    /// Only its process group. A `--start-command` may start a daemon that all instances share.
    Group,
}

#[derive(Clone, Copy)]
pub struct ProcessTree {
    /// The parent of the command and of its orphans, if all descendants count.
    root: Option<Pid>,
    /// The command's process group.
    group: Pid,
}

impl Reach {
    pub fn name(self) -> &'static str {
        match self {
            Reach::Descendants => "descendants",
            Reach::Group => "group",
        }
    }
}

impl ProcessTree {
    pub fn new(reach: Reach, reaper: Pid, group: Pid) -> ProcessTree {
        ProcessTree {
            root: (reach == Reach::Descendants).then_some(reaper),
            group,
        }
    }

    /// The command's process group alone.
    pub fn first_group(self) -> ProcessTree {
        ProcessTree { root: None, ..self }
    }

    /// Signals each group once, and a supervisor before the workers that it would replace.
    pub fn signal(self, signal: Signal) {
        // A process that a SIGTERM handler starts is part of the graceful stop.
        let searches = if signal == Signal::TERM {
            1
        } else {
            SEARCHES_MAX
        };
        let mut signalled = vec![getpgrp()];
        // On a busy machine, a search takes so long that the moment of the fault would pass.
        if signal != Signal::TERM && !signalled.contains(&self.group) {
            let _ = kill_process_group(self.group, signal);
            signalled.push(self.group);
        }
        for _ in 0..searches {
            let before = signalled.len();
            for group in self.groups() {
                if !signalled.contains(&group) {
                    // Its processes may all have ended.
                    let _ = kill_process_group(group, signal);
                    signalled.push(group);
                }
            }
            if signalled.len() == before {
                break;
            }
        }
    }

    pub fn kill_and_wait(self) {
        let started = Instant::now();
        while !self.is_empty() && started.elapsed() < KILL_TIMEOUT {
            self.signal(Signal::KILL);
            thread::sleep(POLL_INTERVAL);
        }
    }

    pub fn is_empty(self) -> bool {
        self.groups().is_empty()
    }

    /// Its processes among `all`. An exited descendant counts until it is reaped, because its other
    /// threads may still hold sockets and locks.
    pub fn members(self, all: &[Entry]) -> Vec<&Entry> {
        let (mut members, mut others): (Vec<_>, Vec<_>) = all.iter().partition(|process| {
            Some(process.parent) == self.root
                || (process.group == self.group && !process.has_exited)
        });
        let mut visited = 0;
        while self.root.is_some()
            && let Some(&parent) = members.get(visited)
        {
            members.extend(others.extract_if(.., |process| process.parent == parent.id));
            visited += 1;
        }
        members
    }

    fn groups(self) -> Vec<Pid> {
        match procfs::processes() {
            Some(all) => Vec::from_iter(self.members(&all).iter().map(|process| process.group)),
            None => Vec::from_iter(test_kill_process_group(self.group).map(|()| self.group)),
        }
    }
}
