//! Linux's implementation, which has every optional feature.

mod orphans;
mod priority;
mod sockets;
mod uring;
mod write_uring;

use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FallocateFlags, FsWord, OFlags};
use rustix::io::{Errno, ReadWriteFlags};
use rustix::net::sockopt::socket_peercred;
use rustix::process::{Pid, PidfdFlags, Signal, Uid, geteuid, pidfd_open};

use super::{BufferTuning, FileSystemKind, Platform, Priority, Ring, WriteRing};

const EXT4: FsWord = 0xEF53;
const XFS: FsWord = 0x5846_5342;
/// From `asm-generic/fcntl.h`.
const F_SETSIG: libc::c_int = 10;

pub(super) struct Linux;

impl Platform for Linux {
    fn sync_data(&self, file: &OwnedFd) -> Result<(), Errno> {
        rustix::fs::fdatasync(file)
    }

    fn sync_all(&self, file: &OwnedFd) -> Result<(), Errno> {
        rustix::fs::fsync(file)
    }

    fn die_with_parent(&self) -> io::Result<()> {
        rustix::process::set_parent_process_death_signal(Some(Signal::KILL)).map_err(Into::into)
    }

    fn adopt_orphans(&self) -> io::Result<()> {
        orphans::adopt()
    }

    fn watch_exit(&self, process: Pid) -> Box<dyn FnOnce()> {
        // This needs Linux 5.3.
        let process = pidfd_open(process, PidfdFlags::empty());
        Box::new(move || {
            if let Ok(process) = process {
                let _ = poll(&mut [PollFd::new(&process, PollFlags::IN)], None);
            }
        })
    }

    fn bind_local(&self, name: &str) -> io::Result<UnixListener> {
        UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)
    }

    fn connect_local(&self, name: &str) -> Option<(UnixStream, Pid)> {
        let stream = UnixStream::connect_addr(&SocketAddr::from_abstract_name(name).ok()?).ok()?;
        let pid = socket_peercred(&stream).ok()?.pid;
        self.is_trusted(&stream).then_some((stream, pid))
    }

    /// An abstract socket has no file permissions, so this checks the peer's credentials.
    fn is_trusted(&self, stream: &UnixStream) -> bool {
        socket_peercred(stream).is_ok_and(|peer| [geteuid(), Uid::ROOT].contains(&peer.uid))
    }

    fn abstract_address(&self, name: &[u8]) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(name)
    }

    fn ring(&self, workers_max: usize) -> io::Result<Box<dyn Ring>> {
        Ok(Box::new(uring::Uring::new(workers_max)?))
    }

    fn write_ring(&self, held: &OwnedFd) -> io::Result<Box<dyn WriteRing>> {
        Ok(Box::new(write_uring::WriteUring::new(held)?))
    }

    fn file_system_kind(&self, file: &OwnedFd) -> Option<FileSystemKind> {
        match rustix::fs::fstatfs(file).ok()?.f_type {
            EXT4 => Some(FileSystemKind::Ext4),
            XFS => Some(FileSystemKind::Xfs),
            _ => None,
        }
    }

    fn sync_file_system(&self, file: &OwnedFd) -> Result<(), Errno> {
        rustix::fs::syncfs(file)?;
        // Without a journal, ext4 writes some metadata after the cache flush of `syncfs`. This
        // flushes the device again.
        rustix::fs::fdatasync(file)
    }

    fn direct_flag(&self) -> Option<OFlags> {
        Some(OFlags::DIRECT)
    }

    fn write_synced(&self, file: &OwnedFd, bytes: &[u8], at: u64) -> Result<usize, Errno> {
        rustix::io::pwritev2(file, &[IoSlice::new(bytes)], at, ReadWriteFlags::DSYNC)
    }

    fn start_writeback(&self, file: &OwnedFd, end: u64) {
        let _ = sync_file_range(file, 0..end, libc::SYNC_FILE_RANGE_WRITE);
    }

    fn wait_for_writeback(&self, file: &OwnedFd, range: Range<u64>) -> Result<(), Errno> {
        match sync_file_range(file, range, libc::SYNC_FILE_RANGE_WAIT_BEFORE) {
            // Without flags the call does nothing. If that fails alike, a sandbox forbids the call.
            Err(errno) if sync_file_range(file, 0..0, 0) == Err(errno) => Ok(()),
            result => result,
        }
    }

    fn allocate(&self, file: &OwnedFd, range: Range<u64>) -> Result<(), Errno> {
        let len = range.end - range.start;
        rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, range.start, len)
    }

    /// Linux grants a write lease only if the file has no other open descriptor.
    fn is_only_opener(&self, file: &OwnedFd) -> bool {
        // SAFETY: the descriptor is open, and these commands take an integer, not a pointer.
        let fcntl = |command, value: libc::c_int| unsafe {
            libc::fcntl(file.as_raw_fd(), command, value) == 0
        };
        // An open through `/proc` would break the lease with SIGIO, which ends the process. SIGURG
        // is ignored.
        fcntl(F_SETSIG, libc::SIGURG)
            && fcntl(libc::F_SETLEASE, libc::F_WRLCK)
            && fcntl(libc::F_SETLEASE, libc::F_UNLCK)
    }

    fn procfs(&self) -> Option<&'static Path> {
        Some(Path::new("/proc"))
    }

    fn thread_id(&self) -> Option<Pid> {
        Some(rustix::thread::gettid())
    }

    fn set_thread_priority(&self, priority: Priority) {
        match priority {
            Priority::Normal => {}
            Priority::Low => priority::lower(libc::SCHED_OTHER),
            Priority::Idle => priority::lower(libc::SCHED_IDLE),
        }
    }

    fn minimize_timer_slack(&self) {
        let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(1));
    }

    fn disable_huge_pages(&self) {
        let _ = rustix::thread::disable_transparent_huge_pages(true);
    }

    #[cfg(target_env = "gnu")]
    fn trim_heap(&self) {
        // SAFETY: the call is thread-safe, and touches only memory that is free.
        unsafe { libc::malloc_trim(0) };
    }

    fn tune_receive_buffer(&self, socket: BorrowedFd<'_>, tuning: BufferTuning) -> io::Result<()> {
        sockets::tune_receive_buffer(socket, tuning)
    }

    fn limit_unsent_bytes(&self, socket: BorrowedFd<'_>, bytes: u32) -> io::Result<()> {
        sockets::limit_unsent_bytes(socket, bytes)
    }
}

fn sync_file_range(file: &OwnedFd, range: Range<u64>, flags: libc::c_uint) -> Result<(), Errno> {
    let (start, len) = (
        range.start.cast_signed(),
        (range.end - range.start).cast_signed(),
    );
    // SAFETY: the descriptor is open, and the call takes no pointer.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), start, len, flags) } {
        0 => Ok(()),
        _ => Err(Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO)),
    }
}
