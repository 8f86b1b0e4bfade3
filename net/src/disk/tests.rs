//! Tests specific to the driver of real files: many operations submitted at once, ids that are not open, unusable directories. The suite of the
//! simulated disk covers the semantics of single operations.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use rustix::fs::{Mode, OFlags};
use trialog_base::io::{Component, DiskDone, DiskError, DiskOp, DiskPriority, Name, Parts, Token};
use trialog_wire::ids::{DirId, FileId};

use super::files::{FileDisk, OpenError};
use super::{Backend, Completion, Disk, DiskOptions};

const ROOT: DirId = DirId(0);
/// The size of the cache of descriptors.
const CACHED: usize = 2;

macro_rules! with_both_backends {
    ($($case:ident,)*) => {$(
        mod $case {
            #[tokio::test]
            async fn threads() {
                super::$case(super::Backend::Threads).await;
            }

            #[tokio::test]
            async fn uring() {
                super::$case(super::Backend::Uring { always: true }).await;
            }
        }
    )*};
}

with_both_backends! {
    writes_of_one_batch_land_where_they_belong,
    synced_writes_of_every_shape_land_where_they_belong,
    entries_of_a_directory_change_in_the_order_of_issue,
    what_is_not_open_fails,
    a_directory_that_cannot_be_opened_fails_alone,
    many_open_files_share_a_few_descriptors,
    an_id_without_a_descriptor_keeps_its_file_when_names_change,
    a_write_error_outlives_the_descriptor,
    a_direct_read_fails_if_another_process_has_removed_the_file,
    a_listing_has_modification_times,
    preallocation_changes_neither_size_nor_content,
    a_batch_may_exceed_the_limits_of_the_kernel,
    a_wide_sync_reaches_a_file_on_another_file_system,
    a_large_removed_file_is_truncated_only_if_unshared,
    dropping_the_disk_ends_its_operations_and_closes_its_files,
}

fn options(backend: Backend) -> DiskOptions {
    DiskOptions {
        backend,
        io_threads: 4,
        write_threads: 2,
    }
}

/// A disk and the tokens of what it has in flight.
struct Bench {
    disk: FileDisk,
    tokens: u32,
}

impl Bench {
    fn over(backend: Backend, roots: &[(DirId, PathBuf)]) -> Bench {
        let disk = FileDisk::open(roots, CACHED, options(backend)).expect("a directory opens");
        Bench { disk, tokens: 0 }
    }

    /// Submits all of `ops` together and returns their results in the order of issue.
    async fn all(&mut self, ops: Vec<DiskOp>) -> Vec<Result<DiskDone, DiskError>> {
        let from = self.tokens;
        let mut batch = Vec::new();
        for op in ops {
            let token = Token {
                component: Component::Log,
                slot: self.tokens,
                generation: 0,
            };
            self.tokens += 1;
            // These priorities have the rings.
            let priority = if matches!(op, DiskOp::Write { .. }) {
                DiskPriority::Bypass
            } else {
                DiskPriority::Commit
            };
            batch.push((token, op, priority));
        }
        let mut results: BTreeMap<u32, _> = BTreeMap::new();
        let mut done: Vec<Completion> = Vec::new();
        self.disk.submit(&mut batch, &mut done);
        assert!(batch.is_empty(), "every operation was taken");
        loop {
            for (token, result) in done.drain(..) {
                assert!(
                    results.insert(token.slot, result).is_none(),
                    "one completion each"
                );
            }
            if results.len() == (self.tokens - from) as usize {
                return results.into_values().collect();
            }
            let polled = poll_fn(|cx| self.disk.poll(cx, &mut done));
            tokio::time::timeout(Duration::from_secs(10), polled)
                .await
                .expect("every operation completes");
        }
    }

    async fn one(&mut self, op: DiskOp) -> Result<DiskDone, DiskError> {
        self.all(vec![op]).await.remove(0)
    }

    async fn create(&mut self, dir: DirId, name: &str, file: u64) -> FileId {
        let file = FileId(file);
        let name = self::name(name);
        assert_eq!(
            self.one(DiskOp::Create { dir, name, file }).await,
            Ok(DiskDone::Done)
        );
        file
    }

    /// Opens so many other files that the cache closes every descriptor that it may.
    async fn crowd_out(&mut self) {
        for _ in 0..=CACHED {
            let id = 1000 + u64::from(self.tokens);
            self.create(ROOT, &format!("other-{id}"), id).await;
        }
    }

    async fn must(&mut self, op: DiskOp) {
        self.one(op).await.expect("it succeeds");
    }

    async fn names(&mut self, dir: DirId) -> Vec<String> {
        let list = DiskOp::List {
            dir,
            after: None,
            limit: 100,
        };
        match self.one(list).await {
            Ok(DiskDone::Listed { entries, .. }) => entries
                .into_iter()
                .map(|entry| entry.name.to_string())
                .filter(|name| name != ".lock")
                .collect(),
            other => panic!("not a listing: {other:?}"),
        }
    }
}

fn name(name: &str) -> Name {
    Name::new(name).expect("a component")
}

fn write(file: FileId, at: u64, slices: &[&[u8]]) -> DiskOp {
    let mut data = Parts::new();
    for slice in slices {
        data.push(Bytes::copy_from_slice(slice));
    }
    DiskOp::Write { file, at, data }
}

fn read(file: FileId, at: u64, len: u32) -> DiskOp {
    DiskOp::Read {
        file,
        at,
        len,
        is_direct: false,
    }
}

fn bytes(content: &[u8]) -> Result<DiskDone, DiskError> {
    Ok(DiskDone::Read(Bytes::copy_from_slice(content)))
}

async fn writes_of_one_batch_land_where_they_belong(backend: Backend) {
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
    let a = bench.create(ROOT, "a", 1).await;
    let b = bench.create(ROOT, "b", 2).await;
    let results = bench
        .all(vec![
            write(a, 0, &[b"ab", b"c"]),
            write(a, 3, &[b"def"]),
            write(b, 4, &[b"late"]),
            write(a, 6, &[b"", b"g"]),
            write(a, 20, &[b"far"]),
            write(a, 30, &[]),
        ])
        .await;
    assert_eq!(results, vec![Ok(DiskDone::Written); 6]);
    assert_eq!(
        bench.one(read(a, 0, 100)).await,
        bytes(b"abcdefg\0\0\0\0\0\0\0\0\0\0\0\0\0far")
    );
    assert_eq!(bench.one(read(b, 0, 9)).await, bytes(b"\0\0\0\0late"));
}

/// More of them than the commit ring takes, with large and unaligned ones, and a close behind them.
async fn synced_writes_of_every_shape_land_where_they_belong(backend: Backend) {
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
    let file = bench.create(ROOT, "a", 1).await;
    let mut expected = Vec::new();
    let mut append = |len| {
        let (at, content) = (expected.len(), vec![(expected.len() % 251) as u8; len]);
        expected.extend_from_slice(&content);
        DiskOp::WriteSynced {
            file,
            at: at as u64,
            data: Parts::from(Bytes::from(content)),
        }
    };
    bench.must(append(4096)).await;
    let lengths = [4096; 40].into_iter().chain([1 << 20, 8192, 100, 4096]);
    let mut ops: Vec<_> = lengths.map(append).collect();
    ops.push(DiskOp::Close { file });
    let mut results = bench.all(ops).await;
    assert_eq!(results.pop(), Some(Ok(DiskDone::Done)));
    assert_eq!(results, vec![Ok(DiskDone::Synced); 44]);
    drop(bench);
    assert_eq!(descriptors_below(home.path()), 0);
    assert!(std::fs::read(home.path().join("a")).expect("it exists") == expected);
}

async fn entries_of_a_directory_change_in_the_order_of_issue(backend: Backend) {
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
    let create = |n: &str, file| DiskOp::Create {
        dir: ROOT,
        name: name(n),
        file: FileId(file),
    };
    let rename = |from: &str, to: &str| DiskOp::Rename {
        dir: ROOT,
        from: name(from),
        to: name(to),
    };
    let results = bench
        .all(vec![
            create("a.tmp", 1),
            rename("a.tmp", "a"),
            create("a.tmp", 2),
            rename("a.tmp", "a"),
            create("a", 3),
            rename("none", "b"),
            DiskOp::Unlink {
                dir: ROOT,
                name: name("none"),
            },
            DiskOp::SyncDir { dir: ROOT },
        ])
        .await;
    let (done, exists) = (Ok(DiskDone::Done), Err(DiskError::Exists));
    let missing = Err(DiskError::NotFound);
    let synced = Ok(DiskDone::Synced);
    let want = [
        done.clone(),
        done.clone(),
        done.clone(),
        done,
        exists,
        missing.clone(),
        missing,
        synced,
    ];
    assert_eq!(results, want);
    assert_eq!(bench.names(ROOT).await, ["a"]);
}

async fn what_is_not_open_fails(backend: Backend) {
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
    let a = bench.create(ROOT, "a", 1).await;
    let sync = DiskOp::Sync {
        root: ROOT,
        files: vec![a, FileId(77)],
    };
    assert_eq!(bench.one(sync).await, Err(DiskError::Failed));
    let close = DiskOp::Close { file: a };
    assert_eq!(bench.one(close).await, Ok(DiskDone::Done));
    assert_eq!(bench.one(read(a, 0, 1)).await, Err(DiskError::Failed));
}

async fn a_directory_that_cannot_be_opened_fails_alone(backend: Backend) {
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = home.path().join("file");
    std::fs::write(&file, "").expect("written");
    let (good, bad) = ((ROOT, home.path().into()), (DirId(1), file));
    let none = FileDisk::open(
        std::slice::from_ref(&bad),
        CACHED,
        options(Backend::Threads),
    );
    assert!(matches!(none, Err(OpenError::Directory(..))));
    let mut bench = Bench::over(backend, &[good, bad]);
    let list = |dir| DiskOp::List {
        dir,
        after: None,
        limit: 9,
    };
    assert!(bench.one(list(ROOT)).await.is_ok());
    assert_eq!(bench.one(list(DirId(1))).await, Err(DiskError::Failed));
}

/// POSIX locks do not exclude their own process, so the second opener is another one: this test, run again.
#[test]
fn a_directory_that_is_in_use_is_rejected() {
    const DIRECTORY: &str = "TRIALOG_TEST_LOCKED_DIRECTORY";
    if let Some(path) = std::env::var_os(DIRECTORY) {
        let rejected = FileDisk::open(&[(ROOT, path.into())], CACHED, options(Backend::Threads));
        assert!(matches!(rejected, Err(OpenError::Locked(_))));
        return;
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let _held = FileDisk::open(
        &[(ROOT, dir.path().into())],
        CACHED,
        options(Backend::Threads),
    )
    .expect("free");
    let me = std::env::current_exe().expect("the test itself");
    let output = std::process::Command::new(me)
        .args([
            "--exact",
            "disk::tests::a_directory_that_is_in_use_is_rejected",
        ])
        .env(DIRECTORY, dir.path())
        .output()
        .expect("it runs");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains(" 1 passed"), "{report}");
}

/// How many descriptors this process has below `dir`.
fn descriptors_below(dir: &std::path::Path) -> usize {
    let dir = dir.canonicalize().expect("it exists");
    let all = std::fs::read_dir("/proc/self/fd").expect("a listing");
    let targets = all.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    targets.filter(|target| target.starts_with(&dir)).count()
}

async fn many_open_files_share_a_few_descriptors(backend: Backend) {
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
    let mut files = Vec::new();
    for id in 0..60 {
        files.push(bench.create(ROOT, &id.to_string(), id).await);
    }
    // The threads open files by path while their names change.
    let ops = files.iter().flat_map(|&file| {
        let (from, to) = (name(&file.0.to_string()), name(&format!("{}.new", file.0)));
        [
            write(file, 0, &[&file.0.to_be_bytes()]),
            DiskOp::Rename {
                dir: ROOT,
                from,
                to,
            },
        ]
    });
    let results = bench.all(ops.collect()).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    bench
        .must(DiskOp::Sync {
            root: ROOT,
            files: files.clone(),
        })
        .await;
    for file in files {
        assert_eq!(
            bench.one(read(file, 0, 9)).await,
            bytes(&file.0.to_be_bytes())
        );
    }
    let open = descriptors_below(home.path());
    assert!((CACHED..=16).contains(&open), "{open} descriptors");
}

async fn an_id_without_a_descriptor_keeps_its_file_when_names_change(backend: Backend) {
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
    let dir = DirId(1);
    bench
        .must(DiskOp::MakeDir {
            parent: ROOT,
            name: name("t-0"),
            dir,
        })
        .await;
    let files = [(1, "renamed"), (2, "replaced"), (3, "unlinked")];
    for (id, text) in files {
        let file = bench.create(dir, text, id).await;
        bench.must(write(file, 0, &[text.as_bytes()])).await;
    }
    let rename = |dir, from, to| DiskOp::Rename {
        dir,
        from: name(from),
        to: name(to),
    };
    let unlink = DiskOp::Unlink {
        dir,
        name: name("unlinked"),
    };
    for op in [
        rename(dir, "renamed", "replaced"),
        unlink,
        rename(ROOT, "t-0", "t-0-delete"),
    ] {
        bench.crowd_out().await;
        bench.must(op).await;
    }
    bench.create(dir, "renamed", 4).await;
    bench.create(dir, "unlinked", 5).await;
    for (id, text) in files {
        bench.crowd_out().await;
        let file = FileId(id);
        assert_eq!(bench.one(read(file, 0, 99)).await, bytes(text.as_bytes()));
        bench.must(DiskOp::Close { file }).await;
    }
    bench.crowd_out().await;
    assert_eq!(descriptors_below(&home.path().join("t-0-delete")), 0);
}

async fn a_write_error_outlives_the_descriptor(backend: Backend) {
    for (written, synced) in [
        (false, Ok(DiskDone::Synced)),
        (true, Err(DiskError::Failed)),
    ] {
        let home = tempfile::tempdir().expect("a temporary directory");
        let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
        // The null device takes writes, and fails every sync.
        let (path, file) = (home.path().join("a"), FileId(1));
        std::os::unix::fs::symlink("/dev/null", &path).expect("linked");
        bench
            .must(DiskOp::Open {
                dir: ROOT,
                name: name("a"),
                file,
            })
            .await;
        if written {
            bench.must(write(file, 0, &[b"lost"])).await;
        }
        bench.crowd_out().await;
        // A new descriptor knows of no error.
        std::fs::remove_file(&path).expect("removed");
        std::fs::write(&path, "").expect("written");
        let sync = DiskOp::Sync {
            root: ROOT,
            files: vec![file],
        };
        assert_eq!(bench.one(sync).await, synced);
    }
}

async fn a_direct_read_fails_if_another_process_has_removed_the_file(backend: Backend) {
    let home = tempfile::tempdir().unwrap();
    let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
    let file = bench.create(ROOT, "segment", 1).await;
    bench.must(write(file, 0, &[b"abcd"])).await;
    let direct = || DiskOp::Read {
        file,
        at: 1,
        len: 2,
        is_direct: true,
    };
    assert_eq!(bench.one(direct()).await, bytes(b"bc"));
    std::fs::remove_file(home.path().join("segment")).unwrap();
    assert_eq!(bench.one(read(file, 1, 2)).await, bytes(b"bc"));
    if trialog_platform::current().direct_flag().is_some() {
        assert_eq!(bench.one(direct()).await, Err(DiskError::Failed));
    }
}

async fn preallocation_changes_neither_size_nor_content(backend: Backend) {
    use std::os::unix::fs::MetadataExt;

    let home = tempfile::tempdir().unwrap();
    let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
    let (file, at) = (bench.create(ROOT, "large", 1).await, (64 << 20) - 2);
    bench.must(write(file, at, &[b"abcd"])).await;
    assert_eq!(bench.one(read(file, at, 100)).await, bytes(b"abcd"));
    let metadata = std::fs::metadata(home.path().join("large")).unwrap();
    assert_eq!(metadata.len(), at + 4);
    let disk = rustix::fs::statfs(home.path()).unwrap();
    if disk.f_type == 0xEF53 && disk.f_bavail > 1 << 20 {
        assert_eq!((metadata.blocks() * 512) >> 20, 2, "MiB on ext4");
    }
}

async fn a_listing_has_modification_times(backend: Backend) {
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = std::fs::File::create(home.path().join("a")).expect("created");
    let then = std::time::UNIX_EPOCH + Duration::from_millis(1_500_000_000_123);
    file.set_modified(then).expect("ours");
    let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
    let list = DiskOp::List {
        dir: ROOT,
        after: Some(name(".lock")),
        limit: 1,
    };
    let Ok(DiskDone::Listed { entries, .. }) = bench.one(list).await else {
        panic!("a listing");
    };
    assert_eq!(entries[0].modified.map(|at| at.0), Some(1_500_000_000_123));
}

/// More writes than the ring has entries, more slices than one write takes, and enough syncs for `syncfs`.
async fn a_batch_may_exceed_the_limits_of_the_kernel(backend: Backend) {
    let home = tempfile::tempdir().expect("a temporary directory");
    let disk = FileDisk::open(&[(ROOT, home.path().into())], 10_000, options(backend));
    let mut bench = Bench {
        disk: disk.expect("it opens"),
        tokens: 0,
    };
    let mut files = Vec::new();
    for id in 0..20 {
        files.push(bench.create(ROOT, &id.to_string(), id).await);
    }
    let content: Vec<u8> = (0..=250).cycle().take(4000).collect();
    let slices: Vec<&[u8]> = content.chunks(1).collect();
    // Descending positions are not merged.
    let mut writes: Vec<_> = (0..1000)
        .rev()
        .map(|at| write(files[0], at as u64, &slices[at..=at]))
        .collect();
    writes.push(write(files[0], 1000, &slices[1000..]));
    assert_eq!(bench.all(writes).await, vec![Ok(DiskDone::Written); 1001]);
    let syncs = vec![DiskOp::Sync { root: ROOT, files }; 3];
    assert_eq!(bench.all(syncs).await, vec![Ok(DiskDone::Synced); 3]);
    assert_eq!(
        bench.all(vec![read(FileId(0), 0, 5000); 40]).await,
        vec![bytes(&content); 40]
    );
}

async fn a_wide_sync_reaches_a_file_on_another_file_system(backend: Backend) {
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
    // Only its own sync fails.
    std::os::unix::fs::symlink("/dev/null", home.path().join("link")).expect("linked");
    let mut files = vec![FileId(99)];
    bench
        .must(DiskOp::Open {
            dir: ROOT,
            name: name("link"),
            file: files[0],
        })
        .await;
    for id in 0..20 {
        files.push(bench.create(ROOT, &id.to_string(), id).await);
    }
    assert_eq!(
        bench.one(DiskOp::Sync { root: ROOT, files }).await,
        Err(DiskError::Failed)
    );
}

async fn dropping_the_disk_ends_its_operations_and_closes_its_files(backend: Backend) {
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
    let file = bench.create(ROOT, "a", 1).await;
    let payload = Bytes::from(vec![7; 1 << 20]);
    let ops = (0..50).map(|slot| {
        let data = Parts::from(payload.clone());
        (
            Token {
                component: Component::Log,
                slot,
                generation: 1,
            },
            DiskOp::Write { file, at: 0, data },
            DiskPriority::Bulk,
        )
    });
    bench.disk.submit(&mut ops.collect(), &mut Vec::new());
    while std::fs::metadata(home.path().join("a"))
        .expect("it exists")
        .len()
        == 0
    {
        std::thread::yield_now();
    }
    drop(bench);
    assert!(payload.is_unique());
    assert_eq!(descriptors_below(home.path()), 0);
    assert_eq!(
        std::fs::read(home.path().join("a")).expect("it exists"),
        payload
    );
}

async fn a_large_removed_file_is_truncated_only_if_unshared(backend: Backend) {
    const LEN: u64 = 32 << 20;
    let home = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| home.path().join(name);
    let mut bench = Bench::over(backend, &[(ROOT, home.path().into())]);
    // An `O_PATH` descriptor shows a file's size, but does not count as opening it.
    let [linked, opened, in_use, replaced, unlinked] =
        ["linked", "opened", "in-use", "replaced", "unlinked"].map(|name| {
            let file = std::fs::File::create(path(name)).expect("a file");
            file.set_len(LEN).expect("a sparse file");
            let probe = rustix::fs::open(path(name), OFlags::PATH, Mode::empty());
            std::fs::File::from(probe.expect("it exists"))
        });
    let len = |probe: &std::fs::File| probe.metadata().expect("its metadata").len();
    let until_empty = async |probe| {
        let empty = async {
            while len(probe) > 0 {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let timeout = tokio::time::timeout(Duration::from_secs(60), empty);
        timeout.await.expect("the file is truncated");
    };
    std::fs::hard_link(path("linked"), path("backup")).expect("a link");
    let _reader = std::fs::File::open(path("opened")).expect("it opens");
    let (dir, file) = (ROOT, FileId(1));
    let open = DiskOp::Open {
        dir,
        name: name("in-use"),
        file,
    };
    bench.must(open).await;
    bench.create(ROOT, "new", 2).await;

    for name in ["linked", "opened", "in-use", "unlinked"].map(name) {
        bench.must(DiskOp::Unlink { dir, name }).await;
    }
    let (from, to) = (name("new"), name("replaced"));
    bench.must(DiskOp::Rename { dir, from, to }).await;
    // The files are freed in the order of their removal.
    until_empty(&replaced).await;
    assert_eq!(
        [&linked, &opened, &in_use, &unlinked].map(len),
        [LEN, LEN, LEN, 0]
    );
    assert_eq!(bench.one(read(file, LEN - 1, 1)).await, bytes(&[0]));
    bench.must(DiskOp::Close { file }).await;
    until_empty(&in_use).await;
}
