//! The disk model served to the kernel through FUSE, and the power switch.
//!
//! Every write reaches the model when the system call returns (no write-back cache), except through shared memory maps, which the kernel writes
//! back on sync, on unmap or at any time. The kernel does not pass `syncfs` on to FUSE, so here it makes nothing durable. A power cut remounts
//! the file system, which drops the kernel's caches too.

use super::disk::{Disk, Missing, Plan, PowerCutReport, ROOT, Rule, Stat, SyncKind};
use fuser::{
    BackgroundSession, Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem,
    FopenFlags, Generation, INodeNo, InitFlags, KernelConfig, LockOwner, Mode, MountOption,
    OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty,
    ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr, WriteFlags,
};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

/// Only the kernel changes this file system, so its cache never goes stale.
const FOREVER: Duration = Duration::from_secs(86_400);

struct Shared {
    disk: Mutex<State>,
    changed: Condvar,
}

struct State {
    disk: Disk,
    /// Operations block once the disk has seen this many.
    hold_at: Option<u64>,
    /// The power is off: nothing that still arrives counts.
    off: bool,
}

impl State {
    /// Whether a new operation would run now.
    fn is_responsive(&self) -> bool {
        let held = self.hold_at.is_some_and(|at| self.disk.operations() >= at);
        !held && !self.disk.is_frozen()
    }

    /// May operations be waiting?
    fn holds(&self) -> bool {
        self.hold_at.is_some() || self.disk.is_frozen()
    }
}

/// A mounted crash file system; unmounted and forgotten when dropped.
pub struct CrashFs {
    shared: Arc<Shared>,
    session: Option<BackgroundSession>,
    directory: tempfile::TempDir,
    power_cuts: u64,
}

impl CrashFs {
    /// An empty file system at a fresh place. Needs `/dev/fuse` and `fusermount3`, or root.
    pub fn mount() -> io::Result<CrashFs> {
        let directory = tempfile::Builder::new().prefix("crashfs-").tempdir()?;
        std::fs::create_dir(directory.path().join("mnt"))?;
        let mut fs = CrashFs {
            shared: shared(Disk::default()),
            session: None,
            directory,
            power_cuts: 0,
        };
        fs.serve()?;
        Ok(fs)
    }

    /// Where it is mounted.
    pub fn path(&self) -> PathBuf {
        self.directory.path().join("mnt")
    }

    fn serve(&mut self) -> io::Result<()> {
        let mut config = fuser::Config::default();
        config.mount_options = vec![MountOption::FSName("crashfs".into()), MountOption::NoAtime];
        self.session = Some(fuser::spawn_mount(
            Served(self.shared.clone()),
            self.path(),
            &config,
        )?);
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state()
    }

    /// Ignores syncs from now on, across power cuts.
    pub fn ignore(&self, kind: SyncKind, suffix: &str) {
        self.add_rule(Rule::new(kind, suffix, Missing::Every));
    }

    /// Some syncs are not done from now on.
    pub fn add_rule(&self, rule: Rule) {
        self.state().disk.add_rule(rule);
    }

    /// Names that differ only in case are one entry from now on, as on a Mac.
    pub fn ignore_case(&self) {
        self.state().disk.ignore_case();
    }

    /// Every sync is done from now on.
    pub fn clear_rules(&self) {
        self.state().disk.clear_rules();
    }

    /// A file as a reader sees it, also while the disk is frozen.
    pub fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let disk = &self.state().disk;
        let file = resolve(disk, path)?;
        disk.read(file.ino, 0, file.length as usize)
            .map_err(io::Error::from_raw_os_error)
    }

    /// The entries of a directory. Unlike a listing of the mount, it does not block while the disk is frozen.
    pub fn names(&self, path: &str) -> io::Result<Vec<String>> {
        let disk = &self.state().disk;
        let entries = disk.entries(resolve(disk, path)?.ino);
        let entries = entries.map_err(io::Error::from_raw_os_error)?;
        Ok(entries.keys().cloned().collect())
    }

    /// Whether operations block, because of a hold or a rule.
    pub fn is_frozen(&self) -> bool {
        !self.state().is_responsive()
    }

    /// From now on files grow by so many bytes at most; `None`: without end.
    pub fn set_free_bytes(&self, bytes: Option<u64>) {
        self.state().disk.set_free_bytes(bytes);
    }

    /// Makes everything durable that was written until now, for a start from known ground.
    pub fn settle(&self) {
        self.state().disk.sync_all();
    }

    /// Syncs since the last power cut, by kind and path.
    pub fn syncs(&self) -> BTreeMap<(SyncKind, String), u64> {
        self.state().disk.syncs().clone()
    }

    /// Syncs that a rule ignored since the last power cut.
    pub fn ignored(&self) -> u64 {
        self.state().disk.ignored()
    }

    /// Changes and syncs so far.
    pub fn operations(&self) -> u64 {
        self.state().disk.operations()
    }

    /// Blocks all operations after `more` further ones, so that the power can fail between any two.
    pub fn hold_after(&self, more: u64) {
        let mut state = self.state();
        state.hold_at = Some(state.disk.operations() + more);
    }

    /// Ends a hold: the waiting operations continue.
    pub fn release(&self) {
        self.state().hold_at = None;
        self.shared.changed.notify_all();
    }

    /// Waits until the hold takes effect; false after `timeout`.
    pub fn held(&self, timeout: Duration) -> bool {
        let due = |state: &mut State| state.hold_at.is_none_or(|at| state.disk.operations() < at);
        match self
            .shared
            .changed
            .wait_timeout_while(self.state(), timeout, due)
        {
            Ok((_, waited)) => !waited.timed_out(),
            Err(poisoned) => panic!("a thread of the file system died: {poisoned}"),
        }
    }

    /// The power fails and comes back. `kill` must SIGKILL and reap the processes that use the file system. If operations are held, the disk's
    /// state is fixed before it runs, else after.
    pub fn power_cut(&mut self, plan: Plan, kill: impl FnOnce()) -> io::Result<PowerCutReport> {
        // A held operation fails, but the killed process never returns from the call to see it.
        if self.state().holds() {
            let frozen = std::thread::spawn({
                let shared = self.shared.clone();
                move || {
                    std::thread::sleep(Duration::from_millis(100));
                    shared.state().off = true;
                    shared.changed.notify_all();
                }
            });
            kill();
            frozen.join().expect("the switch thread only sets a flag");
        } else {
            kill();
        }
        let (disk, report) = {
            let mut state = self.state();
            state.off = true;
            self.shared.changed.notify_all();
            state.disk.after_power_cut(plan)
        };
        self.unmount()?;
        self.shared = shared(disk);
        self.power_cuts += 1;
        self.serve()?;
        Ok(report)
    }

    /// How often the power failed.
    pub fn power_cuts(&self) -> u64 {
        self.power_cuts
    }

    fn unmount(&mut self) -> io::Result<()> {
        let Some(session) = self.session.take() else {
            return Ok(());
        };
        // A process that was killed a moment ago may still be closing its files. Only a forced unmount ends the session if a new mount
        // namespace has copied the mount.
        for _ in 0..200 {
            match rustix::mount::unmount(self.path(), rustix::mount::UnmountFlags::FORCE) {
                Ok(()) => {
                    // A forced unmount aborts the connection, which fails a read of the device that is in progress.
                    return session.join().or_else(|error| match error.kind() {
                        io::ErrorKind::ConnectionAborted => Ok(()),
                        _ => Err(error),
                    });
                }
                Err(rustix::io::Errno::BUSY) => std::thread::sleep(Duration::from_millis(10)),
                Err(_) => break, // without root the session unmounts by fusermount3
            }
        }
        session.umount_and_join()
    }
}

impl Drop for CrashFs {
    fn drop(&mut self) {
        let mut state = self.state();
        state.off = true;
        drop(state);
        self.shared.changed.notify_all();
        if let Err(error) = self.unmount() {
            eprintln!("{} stays mounted: {error}", self.path().display());
        }
    }
}

fn shared(disk: Disk) -> Arc<Shared> {
    Arc::new(Shared {
        disk: Mutex::new(State {
            disk,
            hold_at: None,
            off: false,
        }),
        changed: Condvar::new(),
    })
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.disk
            .lock()
            .expect("no thread of the file system panics with the lock")
    }

    /// Waits until operations run again, or the power is off.
    fn awaited<'a>(&self, state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        if state.is_responsive() {
            return state;
        }
        self.changed.notify_all();
        self.changed
            .wait_while(state, |state| !state.off && !state.is_responsive())
            .expect("no thread of the file system panics with the lock")
    }

    /// Runs an operation on the disk, unless the power is off.
    fn with<T>(&self, operation: impl FnOnce(&mut Disk) -> Result<T, i32>) -> Result<T, Errno> {
        let mut state = self.awaited(self.state());
        if state.off {
            return Err(Errno::EIO);
        }
        let result = operation(&mut state.disk);
        if state.holds() {
            self.changed.notify_all();
        }
        // The operation that froze the disk does not complete either.
        if state.disk.is_frozen() && self.awaited(state).off {
            return Err(Errno::EIO);
        }
        result.map_err(Errno::from_i32)
    }
}

fn resolve(disk: &Disk, path: &str) -> io::Result<Stat> {
    let mut found = disk.stat(ROOT);
    for name in path.split('/').filter(|name| !name.is_empty()) {
        found = found.and_then(|directory| disk.lookup(directory.ino, name));
    }
    found.map_err(io::Error::from_raw_os_error)
}

struct Served(Arc<Shared>);

fn attributes(stat: Stat) -> FileAttr {
    let now = SystemTime::now();
    FileAttr {
        ino: INodeNo(stat.ino),
        size: stat.length,
        blocks: stat.length.div_ceil(512),
        atime: now,
        mtime: now,
        ctime: now,
        crtime: now,
        kind: if stat.directory {
            FileType::Directory
        } else {
            FileType::RegularFile
        },
        perm: if stat.directory { 0o755 } else { 0o644 },
        nlink: if stat.directory { 2 } else { 1 },
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: 4096,
        flags: 0,
    }
}

fn text(name: &OsStr) -> Result<&str, i32> {
    name.to_str().ok_or(libc::EILSEQ)
}

fn empty(reply: ReplyEmpty, result: Result<(), Errno>) {
    match result {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(errno),
    }
}

fn entry(reply: ReplyEntry, result: Result<Stat, Errno>) {
    match result {
        Ok(stat) => reply.entry(&FOREVER, &attributes(stat), Generation(0)),
        Err(errno) => reply.error(errno),
    }
}

impl Filesystem for Served {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Larger requests and read-ahead; the write-back cache stays off, or the model would not see writes.
        let _ = config.set_max_write(1 << 20);
        let _ = config.set_max_readahead(1 << 20);
        let _ = config.add_capabilities(InitFlags::FUSE_PARALLEL_DIROPS);
        // With it, the kernel would turn a short direct write on a full disk into EIO.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        entry(
            reply,
            self.0.with(|disk| disk.lookup(parent.0, text(name)?)),
        );
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.0.with(|disk| disk.stat(ino.0)) {
            Ok(stat) => reply.attr(&FOREVER, &attributes(stat)),
            Err(errno) => reply.error(errno),
        }
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let result = self.0.with(|disk| {
            if let Some(length) = changes.size {
                disk.resize(ino.0, length)?;
            }
            disk.stat(ino.0)
        });
        match result {
            Ok(stat) => reply.attr(&FOREVER, &attributes(stat)),
            Err(errno) => reply.error(errno),
        }
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        entry(
            reply,
            self.0.with(|disk| disk.create(parent.0, text(name)?, true)),
        );
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        _: Mode,
        _: Mode,
        _: u32,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        entry(
            reply,
            self.0.with(|disk| {
                if kind == FileType::RegularFile {
                    disk.create(parent.0, text(name)?, false)
                } else {
                    Err(libc::EPERM)
                }
            }),
        );
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        match self
            .0
            .with(|disk| disk.create(parent.0, text(name)?, false))
        {
            Ok(stat) => reply.created(
                &FOREVER,
                &attributes(stat),
                Generation(0),
                FileHandle(0),
                FopenFlags::empty(),
            ),
            Err(errno) => reply.error(errno),
        }
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        empty(
            reply,
            self.0
                .with(|disk| disk.remove(parent.0, text(name)?, false)),
        );
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        empty(
            reply,
            self.0.with(|disk| disk.remove(parent.0, text(name)?, true)),
        );
    }

    fn rename(
        &self,
        _: &Request,
        from: INodeNo,
        name: &OsStr,
        to: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let result = self.0.with(|disk| match flags.bits() {
            0 => disk.rename(from.0, text(name)?, to.0, text(new_name)?),
            libc::RENAME_NOREPLACE if disk.lookup(to.0, text(new_name)?).is_ok() => {
                Err(libc::EEXIST)
            }
            libc::RENAME_NOREPLACE => disk.rename(from.0, text(name)?, to.0, text(new_name)?),
            _ => Err(libc::EINVAL),
        });
        empty(reply, result);
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE);
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.0.with(|disk| disk.read(ino.0, offset, size as usize)) {
            Ok(bytes) => reply.data(&bytes),
            Err(errno) => reply.error(errno),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        match self.0.with(|disk| disk.write(ino.0, offset, bytes)) {
            Ok(written) => reply.written(written as u32),
            Err(errno) => reply.error(errno),
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        empty(reply, self.0.with(|disk| disk.sync_file(ino.0)));
    }

    fn fsyncdir(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        empty(reply, self.0.with(|disk| disk.sync_directory(ino.0)));
    }

    fn fallocate(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let result = self.0.with(|disk| match mode.bits() {
            0 if disk.stat(ino.0)?.length < offset + length => disk.resize(ino.0, offset + length),
            0 | libc::FALLOC_FL_KEEP_SIZE => disk.allocate(ino.0, offset + length),
            _ => Err(libc::EOPNOTSUPP),
        });
        empty(reply, result);
    }

    fn readdir(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let listing = self.0.with(|disk| {
            let named = disk
                .entries(ino.0)?
                .iter()
                .map(|(name, ino)| (*ino, name.clone()));
            let all = [(ino.0, ".".to_owned()), (ROOT, "..".to_owned())]
                .into_iter()
                .chain(named);
            Ok(all
                .map(|(ino, name)| (ino, disk.stat(ino).is_ok_and(|s| s.directory), name))
                .collect::<Vec<_>>())
        });
        match listing {
            Err(errno) => reply.error(errno),
            Ok(listing) => {
                for (at, (ino, directory, name)) in
                    listing.into_iter().enumerate().skip(offset as usize)
                {
                    let kind = if directory {
                        FileType::Directory
                    } else {
                        FileType::RegularFile
                    };
                    if reply.add(INodeNo(ino), at as u64 + 1, kind, name) {
                        break;
                    }
                }
                reply.ok();
            }
        }
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let blocks = 64 << 18; // 64 GiB of 4 KiB
        reply.statfs(blocks, blocks, blocks, 1 << 20, 1 << 20, 4096, 255, 4096);
    }
}
