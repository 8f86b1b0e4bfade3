//! The suite of I/O semantics of the simulator on the disks of the driver: its real files, which the simulated disk is calibrated
//! against, and its files in memory.

use std::future::poll_fn;
use std::path::Path;
use std::time::Duration;

use trialog_base::io::{Component, DiskDone, DiskError, DiskOp, DiskPriority, Token};
use trialog_net::disk::files::FileDisk;
use trialog_net::disk::{Backend, Disk, DiskOptions};
use trialog_sim::disk::conformance::{
    BoundedDevice, CASES, Device, FULL_DISK_CASES, POWER_CASES, PoweredDevice,
};
use trialog_tests::crashfs::{CrashFs, Plan};
use trialog_tests::memory_disk::{MemoryDisk, Volume};
use trialog_wire::ids::DirId;

const ROOT: DirId = DirId(0);
/// The suite issues one operation at a time, so the ring must take single ones.
const BACKENDS: [Backend; 2] = [Backend::Threads, Backend::Uring { always: true }];

/// The operations take these in turn, because no result may depend on them.
const PRIORITIES: [DiskPriority; 6] = [
    DiskPriority::Metadata,
    DiskPriority::Commit,
    DiskPriority::Bypass,
    DiskPriority::Writeback,
    DiskPriority::Bulk,
    DiskPriority::Background,
];

/// A disk of the driver, one operation at a time.
struct Driven {
    disk: Box<dyn Disk>,
    runtime: tokio::runtime::Runtime,
    next: u32,
}

impl Device for Driven {
    fn run(&mut self, op: DiskOp) -> Result<DiskDone, DiskError> {
        self.next += 1;
        let token = Token {
            component: Component::Log,
            slot: self.next,
            generation: 0,
        };
        let priority = PRIORITIES[self.next as usize % PRIORITIES.len()];
        let disk = &mut self.disk;
        self.runtime.block_on(async {
            let mut done = Vec::new();
            disk.submit(&mut vec![(token, op, priority)], &mut done);
            if done.is_empty() {
                let completion = poll_fn(|cx| disk.poll(cx, &mut done));
                tokio::time::timeout(Duration::from_secs(10), completion)
                    .await
                    .expect("every operation completes");
            }
            assert_eq!(done.len(), 1, "one completion");
            let (completed, result) = done.remove(0);
            assert_eq!(completed, token);
            result
        })
    }
}

impl Driven {
    fn new(disk: impl Disk + 'static) -> Driven {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        Driven {
            disk: Box::new(disk),
            runtime,
            next: 0,
        }
    }

    fn files(home: &Path, descriptors_max: usize, backend: Backend) -> Driven {
        let options = DiskOptions {
            backend,
            io_threads: 2,
            write_threads: 2,
        };
        Driven::new(
            FileDisk::open(&[(ROOT, home.to_owned())], descriptors_max, options).expect("it opens"),
        )
    }
}

/// The driver's disk on a file system that can be full or lose power.
struct OnCrashFs {
    /// `None` while the power is off.
    files: Option<Driven>,
    backend: Backend,
    fs: CrashFs,
}

impl OnCrashFs {
    fn new(backend: Backend) -> OnCrashFs {
        let fs = CrashFs::mount().expect("the crash file system mounts: /dev/fuse and fusermount3");
        let files = Some(Driven::files(&fs.path(), 100, backend));
        OnCrashFs { files, backend, fs }
    }
}

impl PoweredDevice for OnCrashFs {
    fn power_cut(&mut self) -> DirId {
        self.fs
            .power_cut(Plan::lost(), || self.files = None)
            .expect("it mounts again");
        self.files = Some(Driven::files(&self.fs.path(), 100, self.backend));
        ROOT
    }
}

impl Device for OnCrashFs {
    fn run(&mut self, op: DiskOp) -> Result<DiskDone, DiskError> {
        self.files.as_mut().expect("it has power").run(op)
    }
}

impl BoundedDevice for OnCrashFs {
    fn set_free_bytes(&mut self, bytes: Option<u64>) {
        self.fs.set_free_bytes(bytes);
    }
}

#[test]
fn real_files_pass_the_suite_of_the_simulated_disk() {
    for (name, case) in CASES {
        println!("{name}");
        for (backend, descriptors_max) in BACKENDS
            .into_iter()
            .flat_map(|backend| [(backend, 1), (backend, 100)])
        {
            let home = tempfile::tempdir().expect("a directory");
            case(
                &mut Driven::files(home.path(), descriptors_max, backend),
                ROOT,
            );
        }
    }
}

#[test]
fn files_in_memory_pass_it_too() {
    for (name, case) in CASES {
        println!("{name}");
        let volume = Volume::new(ROOT);
        let slowest = Duration::from_millis(2);
        let disk = MemoryDisk::new(volume, 7, slowest);
        case(&mut Driven::new(disk), ROOT);
    }
}

#[test]
#[ignore = "needs fuse"]
fn real_files_pass_the_suite_of_a_full_disk() {
    for (name, case) in FULL_DISK_CASES {
        println!("{name}");
        for backend in BACKENDS {
            case(&mut OnCrashFs::new(backend), ROOT);
        }
    }
}

#[test]
#[ignore = "needs fuse"]
fn real_files_pass_the_suite_of_a_power_loss() {
    for (name, case) in POWER_CASES {
        println!("{name}");
        for backend in BACKENDS {
            case(&mut OnCrashFs::new(backend), ROOT);
        }
    }
}
