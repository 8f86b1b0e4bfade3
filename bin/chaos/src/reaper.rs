//! The parent process of one instance: `trialog chaos --reaper REACH -- COMMAND`.
//!
//! It adopts the command's orphans, so that every process of the instance stays its descendant. It
//! kills them all when the run drops it, or is killed itself. Its stdin is a socket to the run:
//!
//! 1. The run sends the descriptor that becomes the command's stdin.
//! 2. The reaper sends the command's process id, or the negated error number of its start.
//! 3. It sends the command's wait status when that has ended.

use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus};
use std::thread;

use rustix::io::{Errno, FdFlags, fcntl_setfd, retry_on_intr};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::process::{Pid, Signal, WaitOptions, getpid, wait};
use trialog_platform as platform;

use super::process_tree::{ProcessTree, Reach};

/// The run's side. Dropping it kills the processes, and waits for their end.
pub struct Reaper {
    pub tree: ProcessTree,
    process: Child,
    socket: UnixStream,
    status: Option<ExitStatus>,
}

impl Reaper {
    /// `spawn` adds the application's command line, environment and output, and starts the process.
    pub fn start(
        reach: Reach,
        stdin: BorrowedFd<'_>,
        spawn: impl FnOnce(Command) -> io::Result<Child>,
    ) -> io::Result<Reaper> {
        let (socket, remote) = UnixStream::pair()?;
        send_descriptor(&socket, stdin)?;
        // This link still works after a build has replaced the file.
        let program = match platform::current().procfs() {
            Some(procfs) => procfs.join("self/exe"),
            None => std::env::current_exe()?,
        };
        let mut command = Command::new(program);
        command
            .arg0("trialog")
            .args(["chaos", "--reaper", reach.name(), "--"])
            .stdin(OwnedFd::from(remote))
            .process_group(0);
        let mut process = spawn(command)?;
        let number = read_number(&socket)?;
        let Some(leader) = Pid::from_raw(number.max(0)) else {
            process.wait()?;
            return Err(io::Error::from_raw_os_error(-number));
        };
        socket.set_nonblocking(true)?;
        Ok(Reaper {
            tree: ProcessTree::new(reach, Pid::from_child(&process), leader),
            process,
            socket,
            status: None,
        })
    }

    /// The status of the command, once it has ended. Its descendants may still run.
    pub fn status(&mut self) -> Option<ExitStatus> {
        if self.status.is_none() {
            self.status = match read_number(&self.socket) {
                Ok(status) => Some(ExitStatus::from_raw(status)),
                // The reaper itself may have been killed.
                Err(_) => self.process.try_wait().ok()?,
            };
        }
        self.status
    }
}

impl Drop for Reaper {
    fn drop(&mut self) {
        let _ = self.socket.shutdown(Shutdown::Both);
        if !self.process.wait().is_ok_and(|status| status.success()) {
            self.tree.first_group().signal(Signal::KILL);
        }
    }
}

/// The reaper's side.
pub fn run(reach: Reach, command: &[String]) -> io::Result<()> {
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut statuses = socket.try_clone()?;
    let stdin = receive_descriptor(&socket)?;
    if reach == Reach::Descendants {
        // Without this, only an orphan that has left the command's group is out of reach.
        let _ = platform::current().adopt_orphans();
    }
    let spawned = Command::new(&command[0])
        .args(&command[1..])
        .stdin(stdin)
        .process_group(0)
        .spawn();
    let leader = match spawned {
        Ok(child) => Pid::from_child(&child),
        Err(error) => {
            let number = error.raw_os_error().unwrap_or(Errno::INVAL.raw_os_error());
            return socket.write_all(&(-number).to_ne_bytes());
        }
    };
    // From here on, an error of the socket means that the run has ended.
    let _ = socket.write_all(&leader.as_raw_nonzero().get().to_ne_bytes());
    thread::spawn(move || {
        while let Ok(Some((child, status))) = retry_on_intr(|| wait(WaitOptions::empty())) {
            if child == leader {
                let _ = statuses.write_all(&status.as_raw().to_ne_bytes());
            }
        }
    });
    let _ = io::copy(&mut socket, &mut io::sink());
    ProcessTree::new(reach, getpid(), leader).kill_and_wait();
    Ok(())
}

fn read_number(mut socket: &UnixStream) -> io::Result<i32> {
    let mut bytes = [0; 4];
    socket.read_exact(&mut bytes)?;
    Ok(i32::from_ne_bytes(bytes))
}

fn send_descriptor(socket: &UnixStream, descriptor: BorrowedFd<'_>) -> io::Result<()> {
    let descriptors = [descriptor];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(
        socket,
        &[IoSlice::new(&[0])],
        &mut control,
        SendFlags::empty(),
    )?;
    Ok(())
}

fn receive_descriptor(socket: &UnixStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(
        socket,
        &mut [IoSliceMut::new(&mut [0])],
        &mut control,
        RecvFlags::empty(),
    )?;
    let descriptor = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    let descriptor = descriptor.ok_or(io::ErrorKind::UnexpectedEof)?;
    fcntl_setfd(&descriptor, FdFlags::CLOEXEC)?;
    Ok(descriptor)
}
