//! The implementation for macOS and other Unix systems, which has no optional feature.

mod socket_directory;

use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::{Duration, Instant};
use std::{io, thread};

// Apple's `fsync` leaves the data in the drive's cache.
#[cfg(target_vendor = "apple")]
use rustix::fs::fcntl_fullfsync as fsync;
#[cfg(not(target_vendor = "apple"))]
use rustix::fs::fsync;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, getppid, kill_process, test_kill_process};

use self::socket_directory::SocketDirectory;
use super::Platform;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// An exited process seems to run until its parent reaps it, which may never happen.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Portable;

impl Platform for Portable {
    fn sync_data(&self, file: &OwnedFd) -> Result<(), Errno> {
        fsync(file)
    }

    fn sync_all(&self, file: &OwnedFd) -> Result<(), Errno> {
        fsync(file)
    }

    /// A paused process cannot poll, but the kernel resumes a process group that becomes orphaned.
    fn die_with_parent(&self) -> io::Result<()> {
        let parent = getppid();
        let watch = move || {
            while getppid() == parent {
                thread::sleep(POLL_INTERVAL);
            }
            kill_process(getpid(), Signal::KILL)
        };
        let thread = thread::Builder::new().name("trialog-parent".to_owned());
        thread.spawn(watch).map(drop)
    }

    fn watch_exit(&self, process: Pid) -> Box<dyn FnOnce()> {
        Box::new(move || {
            let started = Instant::now();
            while test_kill_process(process).is_ok() && started.elapsed() < EXIT_TIMEOUT {
                thread::sleep(POLL_INTERVAL);
            }
        })
    }

    fn bind_local(&self, name: &str) -> io::Result<UnixListener> {
        SocketDirectory::of_user()?.bind(name)
    }

    fn connect_local(&self, name: &str) -> Option<(UnixStream, Pid)> {
        SocketDirectory::of_user().ok()?.connect(name)
    }

    /// The permissions of the socket's directory keep other users out.
    fn is_trusted(&self, _stream: &UnixStream) -> bool {
        true
    }
}
