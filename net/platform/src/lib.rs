//! The operating system, for nodes and commands: the allocator, the system calls that only Linux
//! has, and what other Unix systems do instead.
//!
//! The portable implementation is as durable, but slower. Linux compiles both, so that its tests
//! can run both.

pub mod allocator;
pub mod earlier_writes;
#[cfg(target_os = "linux")]
mod linux;
mod portable;
pub mod resolver;
pub mod ring;
pub mod systemd;
#[cfg(all(test, target_os = "linux"))]
mod tests;
pub mod wildcard;
pub mod write_ring;

use std::io;
use std::ops::Range;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;
use std::sync::OnceLock;

use rustix::fs::OFlags;
use rustix::io::Errno;
use rustix::process::Pid;

#[cfg(target_os = "linux")]
use self::linux::Linux as Native;
#[cfg(not(target_os = "linux"))]
use self::portable::Portable as Native;
use self::ring::Ring;
use self::write_ring::WriteRing;

static CURRENT: OnceLock<&dyn Platform> = OnceLock::new();

/// The implementation that this process uses.
pub fn current() -> &'static dyn Platform {
    *CURRENT.get_or_init(|| &Native)
}

/// Selects the portable implementation, also on Linux.
///
/// # Panics
/// If the process has already used an implementation.
pub fn select_portable() {
    let selected = CURRENT.set(&portable::Portable);
    assert!(selected.is_ok(), "the platform is already in use");
}

/// The text of a file below `/proc`, where the system has it.
#[must_use]
pub fn read_proc(path: &str) -> Option<String> {
    std::fs::read_to_string(current().procfs()?.join(path)).ok()
}

/// Whether this process was started to outlive its terminal, as by `nohup`.
#[must_use]
pub fn ignores_hangup() -> bool {
    // SAFETY: all zeros are a valid `sigaction`. Without a new action, the call only fills it.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

/// The file systems whose behaviour the disk driver knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystemKind {
    /// Also ext2 and ext3.
    Ext4,
    /// XFS.
    Xfs,
}

/// Whether the kernel may grow the buffer of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BufferTuning {
    /// It keeps its size.
    Fixed,
    /// It grows with the traffic.
    Automatic,
}

/// The CPU priority of a thread. Compaction and the TLS handshakes of clients can wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// The priority that the thread has inherited.
    Normal,
    /// The thread yields to the others, but its work always completes.
    Low,
    /// The thread is preempted at once, and may wait for a second on a saturated machine.
    Idle,
}

impl Priority {
    /// Wraps the constructor of a pool's workers, so that it also sets their threads' priority.
    pub fn apply<W>(self, new_worker: impl Fn() -> W) -> impl Fn() -> W {
        move || {
            current().set_thread_priority(self);
            new_worker()
        }
    }
}

/// The calls that differ between operating systems.
///
/// A method with a default is optional: the default does nothing, or reports that the feature is
/// missing, and every caller has to work without it.
pub trait Platform: Sync {
    /// Makes a file's content and size survive a power loss.
    fn sync_data(&self, file: &OwnedFd) -> Result<(), Errno>;

    /// Makes a file or a directory survive a power loss, with all its metadata.
    fn sync_all(&self, file: &OwnedFd) -> Result<(), Errno>;

    /// Kills this process when its parent exits.
    fn die_with_parent(&self) -> io::Result<()>;

    /// Returns a function that waits for the exit of `process`, as far as the system can see it.
    /// Call that function only once the process is about to exit.
    fn watch_exit(&self, process: Pid) -> Box<dyn FnOnce()>;

    /// Listens under a name that is free again when this process ends in any way. Fails with
    /// `AddrInUse` if the name is taken.
    fn bind_local(&self, name: &str) -> io::Result<UnixListener>;

    /// Connects to the trusted process that listens under `name`.
    fn connect_local(&self, name: &str) -> Option<(UnixStream, Pid)>;

    /// Whether the peer of a connection to [`Platform::bind_local`] runs as this user or as root.
    fn is_trusted(&self, stream: &UnixStream) -> bool;

    /// Makes this process the parent of each descendant whose parent exits. It must reap them.
    fn adopt_orphans(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// The address of an abstract Unix socket.
    fn abstract_address(&self, _name: &[u8]) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// A ring for the calling thread. At most `workers_max` of its operations block at a time.
    fn ring(&self, _workers_max: usize) -> io::Result<Box<dyn Ring>> {
        Err(io::Error::other("only portable system calls are in use"))
    }

    /// A ring for an event loop. It keeps `held` open until its last write has ended, even if the
    /// process is killed.
    fn write_ring(&self, _held: &OwnedFd) -> io::Result<Box<dyn WriteRing>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// The file system that holds `file`.
    fn file_system_kind(&self, _file: &OwnedFd) -> Option<FileSystemKind> {
        None
    }

    /// Syncs every file of the file system that holds `file`.
    fn sync_file_system(&self, _file: &OwnedFd) -> Result<(), Errno> {
        Err(Errno::OPNOTSUPP)
    }

    /// The flag that opens a file for direct I/O.
    fn direct_flag(&self) -> Option<OFlags> {
        None
    }

    /// Writes and syncs with one call. Returns the number of bytes written.
    fn write_synced(&self, _file: &OwnedFd, _bytes: &[u8], _at: u64) -> Result<usize, Errno> {
        Err(Errno::OPNOTSUPP)
    }

    /// Starts to write a file's dirty pages below `end` to its device. The next sync reports any error.
    fn start_writeback(&self, _file: &OwnedFd, _end: u64) {}

    /// Waits until the device has taken the pages in `range` that were started. They are not durable yet.
    /// An error is that of a failed writeback, which the next sync will *not* report again.
    fn wait_for_writeback(&self, _file: &OwnedFd, _range: Range<u64>) -> Result<(), Errno> {
        Ok(())
    }

    /// Allocates disk blocks without changing the file's size.
    fn allocate(&self, _file: &OwnedFd, _range: Range<u64>) -> Result<(), Errno> {
        Err(Errno::OPNOTSUPP)
    }

    /// Whether the file is known to have no other open descriptor, in any process.
    fn is_only_opener(&self, _file: &OwnedFd) -> bool {
        false
    }

    /// The mount point of Linux's process file system.
    fn procfs(&self) -> Option<&'static Path> {
        None
    }

    /// The id of the calling thread in that file system.
    fn thread_id(&self) -> Option<Pid> {
        None
    }

    /// Sets the priority of the calling thread.
    fn set_thread_priority(&self, _priority: Priority) {}

    /// Makes the calling thread's sleeps end as punctually as possible.
    fn minimize_timer_slack(&self) {}

    /// Keeps this process to small pages.
    fn disable_huge_pages(&self) {}

    /// Returns the free pages of the C library's heap to the system.
    fn trim_heap(&self) {}

    /// Switches the tuning of a TCP socket's receive buffer, and keeps its size.
    fn tune_receive_buffer(
        &self,
        _socket: BorrowedFd<'_>,
        _tuning: BufferTuning,
    ) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Limits the bytes that a TCP socket buffers beyond those in flight. The connections of a
    /// listener inherit the limit.
    fn limit_unsent_bytes(&self, _socket: BorrowedFd<'_>, _bytes: u32) -> io::Result<()> {
        Ok(())
    }
}
