//! A bounded cache of file descriptors, so that the core may keep more files open than the process may.
//!
//! A [`Handle`] stands for a file or directory that the core has open. The cache closes the descriptor that was used least recently, and
//! the handle opens its path again when an operation needs it. Three rules hide that from the core:
//!
//! - The cache syncs a file with unsynced changes before it closes the descriptor. Linux may forget a failed writeback of a file that
//!   no process has open.
//! - Linux reports a failed writeback once. So after any sync of a file has failed, every later one in that log directory fails.
//! - A handle follows renames. The cache never closes the descriptor of a file that was unlinked or replaced.
//!
//! Opening and syncing may wait for a device, so only the disk's threads do them.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, RwLock, Weak};

use rustix::fs::{AtFlags, Dev, Mode, OFlags};
use rustix::io::{Errno, retry_on_intr};
use trialog_base::io::Name;
use trialog_platform as platform;

use crate::id_map::IdMap;
use crate::pool::lock;

pub(super) const FILE_MODE: Mode = Mode::from_raw_mode(0o644);
pub(super) const FILE: OFlags = OFlags::RDWR.union(OFlags::CLOEXEC);
pub(super) const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);
pub(super) const NEW: OFlags = OFlags::CREATE.union(OFlags::EXCL);
/// The `O_DIRECT` descriptors that stay open for one journal.
pub(super) const DIRECT_MAX: usize = 2;

/// The open descriptors of one log directory. Descriptors that are in use may exceed `capacity`: a few for each thread.
struct Cache {
    capacity: usize,
    next_key: AtomicU64,
    /// Never held during a system call.
    table: Mutex<Table>,
}

/// A file or directory that the core has open. All ids of one file share its handle.
pub(super) struct Handle {
    key: u64,
    log_dir: Arc<LogDir>,
    /// `None` for the log directory itself.
    parent: Option<Arc<Handle>>,
    /// Its entry in `parent`; `None` once that is removed.
    name: Mutex<Option<Name>>,
    flags: OFlags,
    /// The entries of this directory that have a handle.
    children: Mutex<HashMap<Name, Weak<Handle>>>,
    /// The descriptor of a file or directory that cannot be opened again.
    pinned: OnceLock<Arc<OwnedFd>>,
    /// The file system that it is on.
    device: Dev,
    /// Counts the completed writes and truncations.
    version: AtomicU64,
    /// The greatest `version` at the start of a sync that has ended. The file is dirty while this is lower.
    synced_version: AtomicU64,
    /// Held from a sync until its failure is noted: of two concurrent syncs only one would see the error.
    syncing: Mutex<()>,
}

/// The state that the handles of one log directory share.
struct LogDir {
    descriptor: Arc<OwnedFd>,
    index: usize,
    cache: Cache,
    /// `O_DIRECT` descriptors by key, oldest first. They are not in the cache, where a free slot may cost a sync of another file.
    direct: Mutex<Vec<(u64, Arc<OwnedFd>)>>,
    direct_max: usize,
    /// Held for reading while a handle opens its path, and for writing while a path changes.
    paths: RwLock<()>,
    sync_failed: AtomicBool,
}

#[derive(Default)]
struct Table {
    by_key: IdMap<u64, Slot>,
    /// The keys, least recently used first.
    by_use: BTreeMap<u64, u64>,
    uses: u64,
    /// So many of the latest entries of `by_use` are far from eviction, and keep their position when they are used again.
    recent: u64,
}

struct Slot {
    /// It is in use while anybody holds a clone.
    descriptor: Arc<OwnedFd>,
    handle: Weak<Handle>,
    last_use: u64,
}

impl Cache {
    /// Frees a slot for one descriptor and calls `open`. If the system has none left all the same, closes further ones and tries again.
    fn with_slot<T>(&self, open: impl Fn() -> Result<T, Errno>) -> Result<T, Errno> {
        let is_full = || lock(&self.table).by_key.len() >= self.capacity;
        while is_full() && self.evict() {}
        loop {
            match open() {
                Err(Errno::MFILE | Errno::NFILE) if self.evict() => {}
                result => return result,
            }
        }
    }

    /// Closes the idle descriptor that was used least recently. If its file is dirty, syncs it instead, so that the next call can close it.
    /// False if all are in use.
    fn evict(&self) -> bool {
        let mut table = lock(&self.table);
        let Some((handle, descriptor)) = table.oldest_idle() else {
            return false;
        };
        let dirty = handle.synced_version.load(Ordering::SeqCst) < handle.version();
        if !dirty {
            table.remove(handle.key);
        }
        drop(table);
        if dirty {
            // The next sync in the log directory reports a failure.
            let _ = handle.sync_through(&descriptor);
        }
        true
    }
}

impl Handle {
    /// The handle of a log directory, or of a volume with so many `journals`.
    pub(super) fn root(
        index: usize,
        descriptor: OwnedFd,
        device: Dev,
        cache_size: usize,
        journals: usize,
    ) -> Arc<Handle> {
        let descriptor = Arc::new(descriptor);
        let log_dir = Arc::new(LogDir {
            descriptor: Arc::clone(&descriptor),
            index,
            cache: Cache {
                capacity: cache_size,
                next_key: AtomicU64::new(0),
                table: Mutex::new(Table {
                    recent: cache_size as u64 / 2,
                    ..Table::default()
                }),
            },
            direct: Mutex::default(),
            direct_max: DIRECT_MAX * journals,
            paths: RwLock::default(),
            sync_failed: AtomicBool::new(false),
        });
        let root = Handle::new(log_dir, None, DIRECTORY, device);
        root.pinned.get_or_init(|| descriptor);
        root
    }

    /// The descriptor, if it is open. Never waits for a device.
    pub(super) fn cached(&self) -> Option<Arc<OwnedFd>> {
        let pinned = self.pinned.get().cloned();
        pinned.or_else(|| lock(&self.log_dir.cache.table).touch(self.key))
    }

    /// The descriptor, opened again if the cache has closed it. It stays open while the caller holds it.
    pub(super) fn descriptor(self: &Arc<Handle>) -> Result<Arc<OwnedFd>, Errno> {
        match self.cached() {
            Some(descriptor) => Ok(descriptor),
            None => self.log_dir.cache.with_slot(|| self.reopen()),
        }
    }

    /// A descriptor with `O_DIRECT`. Fails if the file system has no direct I/O, or the file no path.
    pub(super) fn direct_descriptor(&self) -> Result<Arc<OwnedFd>, Errno> {
        let log_dir = &self.log_dir;
        if let Some(open) = self.find_direct(&lock(&log_dir.direct)) {
            return Ok(open);
        }
        let _paths = log_dir.paths.read();
        let flags = self.flags | platform::current().direct_flag().ok_or(Errno::INVAL)?;
        let path = self.path().ok_or(Errno::NOENT)?;
        let descriptor = Arc::new(self.open_at(&path, flags)?);
        let mut direct = lock(&log_dir.direct);
        let _closed_after_unlock = (direct.len() >= log_dir.direct_max).then(|| direct.remove(0));
        direct.push((self.key, Arc::clone(&descriptor)));
        drop(direct);
        Ok(descriptor)
    }

    /// That descriptor, if it is open and no other thread holds its lock. Never waits.
    pub(super) fn cached_direct_descriptor(&self) -> Option<Arc<OwnedFd>> {
        self.find_direct(&self.log_dir.direct.try_lock().ok()?)
    }

    fn find_direct(&self, direct: &[(u64, Arc<OwnedFd>)]) -> Option<Arc<OwnedFd>> {
        let (_, open) = direct.iter().find(|(key, _)| *key == self.key)?;
        Some(Arc::clone(open))
    }

    /// A descriptor for one direct read, which displaces none of the journal. `None` if this process has removed the file.
    pub(super) fn open_for_direct_read(&self) -> Result<Option<OwnedFd>, Errno> {
        let direct = platform::current().direct_flag().ok_or(Errno::INVAL)?;
        let flags = self.flags.difference(OFlags::RDWR) | direct;
        self.log_dir.cache.with_slot(|| {
            let _paths = self.log_dir.paths.read();
            self.path()
                .map(|path| self.open_at(&path, flags))
                .transpose()
        })
    }

    /// The descriptor, if the handle's entry has been removed.
    pub(super) fn removed_descriptor(&self) -> Option<&OwnedFd> {
        self.parent.as_ref()?;
        self.pinned.get().map(Arc::as_ref)
    }

    /// Syncs the directory that has or had its entry. After an I/O error, every later sync of a file in the log directory fails.
    pub(super) fn sync_parent(&self) -> Result<(), Errno> {
        let parent = self.parent.as_ref().ok_or(Errno::NOENT)?.descriptor()?;
        // Each descriptor reports an error once, so the core's own syncs must not share this one.
        let dir = rustix::fs::openat(&parent, ".", DIRECTORY, Mode::empty())?;
        retry_on_intr(|| platform::current().sync_all(&dir)).inspect_err(|errno| {
            (self.log_dir.sync_failed).fetch_or(*errno == Errno::IO, Ordering::SeqCst);
        })
    }

    /// Unique within its log directory.
    pub(super) fn key(&self) -> u64 {
        self.key
    }

    pub(super) fn log_dir_index(&self) -> usize {
        self.log_dir.index
    }

    pub(super) fn device(&self) -> Dev {
        self.device
    }

    /// The file system of its log directory.
    pub(super) fn log_dir_device(&self) -> Dev {
        (self.parent.as_ref()).map_or(self.device, |parent| parent.log_dir_device())
    }

    pub(super) fn is_directory(&self) -> bool {
        self.flags.contains(OFlags::DIRECTORY)
    }

    pub(super) fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    /// Call this after a write or truncation, while still holding the descriptor: a sync that began during the change may not cover it.
    pub(super) fn mark_changed(&self) {
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    /// Waits until the device has taken the started pages in `range`. That consumes the error of a
    /// failed writeback, so it counts as a failed sync.
    pub(super) fn wait_for_writeback(&self, descriptor: &OwnedFd, range: Range<u64>) {
        let _lock = self.lock_for_sync();
        let result =
            retry_on_intr(|| platform::current().wait_for_writeback(descriptor, range.clone()));
        // The next sync in the log directory reports a failure.
        let _ = self.mark_range_synced(result);
    }

    /// Hold this from a sync of the descriptor until [`Handle::mark_synced`].
    pub(super) fn lock_for_sync(&self) -> MutexGuard<'_, ()> {
        lock(&self.syncing)
    }

    /// Records the result of a sync that began at `version`. For a file, fails if any sync of a file in its log directory ever has.
    pub(super) fn mark_synced(&self, version: u64, result: Result<(), Errno>) -> Result<(), Errno> {
        if self.is_directory() {
            return result;
        }
        let failed_before = self
            .log_dir
            .sync_failed
            .fetch_or(result.is_err(), Ordering::SeqCst);
        self.synced_version.fetch_max(version, Ordering::SeqCst);
        if failed_before {
            Err(Errno::IO)
        } else {
            result
        }
    }

    /// As [`Handle::mark_synced`], for a sync that covers only its own write.
    pub(super) fn mark_range_synced(&self, result: Result<(), Errno>) -> Result<(), Errno> {
        self.mark_synced(0, result.map_err(|_| Errno::IO))
    }

    /// Opens an entry of this directory, and also returns its length. One thread makes all calls of this, [`Handle::rename`] and [`Handle::unlink`].
    pub(super) fn open(
        self: &Arc<Handle>,
        name: Name,
        flags: OFlags,
    ) -> Result<(Arc<Handle>, u64), Errno> {
        let dir = self.descriptor()?;
        let open = || rustix::fs::openat(&dir, name.as_str(), flags, FILE_MODE);
        let descriptor = self.log_dir.cache.with_slot(|| retry_on_intr(open))?;
        let stat = rustix::fs::fstat(&descriptor)?;
        let device = stat.st_dev;
        let len = u64::try_from(stat.st_size).map_err(|_| Errno::IO)?;
        // Another process may have replaced the file. The earlier ids then keep the old one.
        let known = self.child(&name).filter(|known| {
            let old = known.cached().and_then(|old| rustix::fs::fstat(&old).ok());
            !flags.contains(NEW) && old.is_none_or(|old| old.st_ino == stat.st_ino)
        });
        let child = known.unwrap_or_else(|| {
            self.forget(&name);
            let parent = Some(Arc::clone(self));
            let child = Handle::new(Arc::clone(&self.log_dir), parent, flags - NEW, device);
            self.adopt(name, &child);
            child
        });
        child.cache(descriptor);
        Ok((child, len))
    }

    /// Renames an entry of this directory.
    pub(super) fn rename(self: &Arc<Handle>, from: &Name, to: Name) -> Result<(), Errno> {
        let dir = self.descriptor()?;
        let _replaced = self.hold_open(&to)?;
        let _paths = self.log_dir.paths.write();
        rustix::fs::renameat(&dir, from.as_str(), &dir, to.as_str())?;
        let moved = lock(&self.children).remove(from);
        self.forget(&to);
        if let Some(moved) = moved.as_ref().and_then(Weak::upgrade) {
            self.adopt(to, &moved);
        }
        Ok(())
    }

    /// Removes an entry of this directory.
    pub(super) fn unlink(self: &Arc<Handle>, name: &Name, flags: AtFlags) -> Result<(), Errno> {
        let dir = self.descriptor()?;
        let removed = self.hold_open(name)?;
        // Freeing a large file takes long. Other threads need not wait for one that has no handle.
        let _paths = removed.as_ref().map(|_| self.log_dir.paths.write());
        rustix::fs::unlinkat(&dir, name.as_str(), flags)?;
        self.forget(name);
        Ok(())
    }

    fn new(
        log_dir: Arc<LogDir>,
        parent: Option<Arc<Handle>>,
        flags: OFlags,
        device: Dev,
    ) -> Arc<Handle> {
        Arc::new(Handle {
            key: log_dir.cache.next_key.fetch_add(1, Ordering::Relaxed),
            log_dir,
            parent,
            name: Mutex::default(),
            flags,
            children: Mutex::default(),
            pinned: OnceLock::new(),
            device,
            version: AtomicU64::new(0),
            synced_version: AtomicU64::new(0),
            syncing: Mutex::default(),
        })
    }

    fn reopen(self: &Arc<Handle>) -> Result<Arc<OwnedFd>, Errno> {
        let _paths = self.log_dir.paths.read();
        // Another thread may have opened and unlinked it while this one waited.
        if let Some(descriptor) = self.cached() {
            return Ok(descriptor);
        }
        let path = self.path().ok_or(Errno::IO)?;
        Ok(self.cache(self.open_at(&path, self.flags)?))
    }

    /// Opens the handle's own `path`. The caller holds the lock on the paths.
    fn open_at(&self, path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
        let root = &self.log_dir.descriptor;
        match retry_on_intr(|| rustix::fs::openat(root, path, flags, Mode::empty())) {
            // Another process has removed it. That is damage, whereas the core often expects an entry to be missing.
            Err(Errno::NOENT) => Err(Errno::IO),
            result => result,
        }
    }

    /// Its path within the log directory, if it still has one.
    pub(super) fn path(&self) -> Option<PathBuf> {
        match &self.parent {
            Some(parent) => Some(parent.path()?.join(lock(&self.name).as_ref()?.as_str())),
            None => Some(PathBuf::new()),
        }
    }

    /// Puts `descriptor` into the cache unless the handle has one there. Returns the one in the cache.
    fn cache(self: &Arc<Handle>, descriptor: OwnedFd) -> Arc<OwnedFd> {
        let mut table = lock(&self.log_dir.cache.table);
        match table.touch(self.key) {
            Some(cached) => cached,
            None => table.insert(self, descriptor),
        }
    }

    /// Syncs the file through its cached `descriptor`.
    pub(super) fn sync_through(&self, descriptor: &OwnedFd) -> Result<(), Errno> {
        let (_lock, version) = (self.lock_for_sync(), self.version());
        let result = retry_on_intr(|| platform::current().sync_data(descriptor));
        self.mark_synced(version, result.map_err(|_| Errno::IO))
    }

    fn child(&self, name: &Name) -> Option<Arc<Handle>> {
        lock(&self.children).get(name)?.upgrade()
    }

    /// The descriptor of an entry that has a handle and is about to be removed.
    fn hold_open(&self, name: &Name) -> Result<Option<Arc<OwnedFd>>, Errno> {
        self.child(name).map(|child| child.descriptor()).transpose()
    }

    fn adopt(&self, name: Name, child: &Arc<Handle>) {
        *lock(&child.name) = Some(name.clone());
        lock(&self.children).insert(name, Arc::downgrade(child));
    }

    /// An entry was removed. Its handle, if it has one, keeps its descriptor from now on.
    fn forget(&self, name: &Name) {
        let child = lock(&self.children).remove(name);
        if let Some(child) = child.as_ref().and_then(Weak::upgrade) {
            *lock(&child.name) = None;
            if let Some(descriptor) = child.cached() {
                child.pinned.get_or_init(|| descriptor);
            }
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // The descriptor closes at the end, when no lock is held.
        let _slot = lock(&self.log_dir.cache.table).remove(self.key);
        let _direct: Vec<_> = lock(&self.log_dir.direct)
            .extract_if(.., |(key, _)| *key == self.key)
            .collect();
        let name = lock(&self.name).take();
        if let (Some(parent), Some(name)) = (&self.parent, name) {
            let mut children = lock(&parent.children);
            // The entry may have a new handle by now.
            if children
                .get(&name)
                .is_some_and(|child| child.strong_count() == 0)
            {
                children.remove(&name);
            }
        }
    }
}

impl Table {
    /// Returns the descriptor of `key`, and makes it a recently used one.
    fn touch(&mut self, key: u64) -> Option<Arc<OwnedFd>> {
        let slot = self.by_key.get_mut(&key)?;
        if self.uses - slot.last_use < self.recent {
            return Some(Arc::clone(&slot.descriptor));
        }
        self.uses += 1;
        self.by_use.remove(&slot.last_use);
        self.by_use.insert(self.uses, key);
        slot.last_use = self.uses;
        Some(Arc::clone(&slot.descriptor))
    }

    fn insert(&mut self, handle: &Arc<Handle>, descriptor: OwnedFd) -> Arc<OwnedFd> {
        let descriptor = Arc::new(descriptor);
        self.uses += 1;
        let slot = Slot {
            descriptor: Arc::clone(&descriptor),
            handle: Arc::downgrade(handle),
            last_use: self.uses,
        };
        self.by_use.insert(self.uses, handle.key);
        self.by_key.insert(handle.key, slot);
        descriptor
    }

    fn remove(&mut self, key: u64) -> Option<Slot> {
        let slot = self.by_key.remove(&key)?;
        self.by_use.remove(&slot.last_use);
        Some(slot)
    }

    fn oldest_idle(&mut self) -> Option<(Arc<Handle>, Arc<OwnedFd>)> {
        self.by_use.values().find_map(|key| {
            let slot = self.by_key.get_mut(key)?;
            // Unlike a look at the count, this makes what the last user did visible: it may have raised `version`.
            Arc::get_mut(&mut slot.descriptor)?;
            Some((slot.handle.upgrade()?, Arc::clone(&slot.descriptor)))
        })
    }
}
