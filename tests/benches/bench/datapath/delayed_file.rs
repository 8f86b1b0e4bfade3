//! A file in memory whose writes complete late, served through FUSE. As the image of a loop device,
//! it is a disk with the latency of a network volume: writes overlap, and a flush costs nothing.

use std::ffi::OsStr;
use std::io;
use std::path::PathBuf;
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant, UNIX_EPOCH};

use fuser::{
    BackgroundSession, FileAttr, FileHandle, FileType, Filesystem, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry, ReplyWrite,
    Request, WriteFlags,
};
use tempfile::TempDir;

const FILE: INodeNo = INodeNo(2);
const CACHE_TIME: Duration = Duration::from_secs(86_400);
const REQUESTS_MAX: u16 = 256;

/// Dropping it unmounts its file system.
pub struct DelayedFile {
    _session: BackgroundSession,
    directory: TempDir,
}

struct Server {
    content: Mutex<Vec<u8>>,
    delay: Duration,
    /// The writes to complete, each with its time and its length.
    pending: mpsc::Sender<(Instant, u32, ReplyWrite)>,
}

impl DelayedFile {
    pub fn serve(len: u64, delay: Duration) -> DelayedFile {
        let (pending, due) = mpsc::channel::<(Instant, u32, ReplyWrite)>();
        std::thread::spawn(move || {
            for (at, len, reply) in due {
                std::thread::sleep(at.saturating_duration_since(Instant::now()));
                reply.written(len);
            }
        });
        let server = Server {
            // A first write to memory is slow in a virtual machine, and zeros would not be written.
            content: Mutex::new(vec![1; len as usize]),
            delay,
            pending,
        };
        let directory = tempfile::tempdir().expect("a temporary directory");
        let session = fuser::spawn_mount(server, directory.path(), &fuser::Config::default());
        DelayedFile {
            _session: session.expect("FUSE is available"),
            directory,
        }
    }

    pub fn path(&self) -> PathBuf {
        self.directory.path().join("image")
    }
}

impl Server {
    fn attributes(&self, ino: INodeNo) -> FileAttr {
        let size = self.content.lock().expect("no panic").len() as u64;
        FileAttr {
            ino,
            size,
            blocks: size / 512,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: if ino == FILE {
                FileType::RegularFile
            } else {
                FileType::Directory
            },
            perm: 0o700,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        }
    }
}

impl Filesystem for Server {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Without these, the kernel would have only one or a few writes in flight.
        let has_async_writes = config.add_capabilities(InitFlags::FUSE_ASYNC_DIO).is_ok();
        if has_async_writes && config.set_max_background(REQUESTS_MAX).is_ok() {
            Ok(())
        } else {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    fn lookup(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEntry) {
        reply.entry(&CACHE_TIME, &self.attributes(FILE), Generation(0));
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&CACHE_TIME, &self.attributes(ino));
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let content = self.content.lock().expect("no panic");
        let rest = content.get(offset as usize..).unwrap_or_default();
        reply.data(&rest[..rest.len().min(size as usize)]);
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let due = Instant::now() + self.delay;
        let mut content = self.content.lock().expect("no panic");
        content[offset as usize..][..bytes.len()].copy_from_slice(bytes);
        let sent = self.pending.send((due, bytes.len() as u32, reply));
        sent.expect("its thread ends after this server");
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        reply.ok();
    }
}
