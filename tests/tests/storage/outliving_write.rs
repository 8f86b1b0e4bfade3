//! A commit that the ring has passed to the device outlives `kill -9`, so the next start waits for it.

use std::future::poll_fn;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::io::{Component, DiskOp, DiskPriority, Name, Parts, Token};
use trialog_net::disk::files::FileDisk;
use trialog_net::disk::{Backend, Disk, DiskOptions};
use trialog_tests::crashfs::CrashFs;
use trialog_tests::loop_device::{FileSystem, Mount};
use trialog_tests::process::Process;
use trialog_tests::wait::{TIMEOUT, until};
use trialog_wire::ids::{DirId, FileId};

use super::stalled_directory::Stall;

const NAME: &str =
    "storage::outliving_write::the_next_start_waits_for_the_write_of_a_killed_process";
/// Makes this test the process that is killed.
const DIRECTORY: &str = "TRIALOG_TEST_WRITER_DIRECTORY";
const ROOT: DirId = DirId(0);
const BLOCK_BYTES: usize = 4096;

#[test]
#[ignore = "needs fuse, loop"]
fn the_next_start_waits_for_the_write_of_a_killed_process() {
    if let Some(dir) = std::env::var_os(DIRECTORY) {
        return write_twice(Path::new(&dir));
    }
    let (home, fs) = (tempfile::tempdir().unwrap(), CrashFs::mount().unwrap());
    let image = fs.path().join("image");
    FileSystem::Ext4.format(&image);
    let mount = Mount::new(FileSystem::Ext4, &image, &home.path().join("volume"));
    let mut writer = Process::spawn(
        Command::new(std::env::current_exe().unwrap())
            .args(["--exact", NAME, "--include-ignored", "--nocapture"])
            .env(DIRECTORY, mount.path()),
    );
    writer.await_stdout("synced");

    std::thread::scope(|scope| {
        let stall = Stall(&fs);
        // The device takes the block, and stalls in the flush after it.
        fs.hold_after(1);
        writer.write("\n");
        assert!(fs.held(TIMEOUT), "the write reaches the device");
        writer.signal(rustix::process::Signal::KILL);
        until("the writer has exited", || writer.exit_status().is_some());
        let start = scope.spawn(|| open(mount.path(), Backend::Threads));
        std::thread::sleep(Duration::from_millis(500));
        assert!(!start.is_finished(), "it started beside the write");
        drop(stall);
        start.join().unwrap();
    });
    let content = std::fs::read(mount.path().join("journal")).unwrap();
    assert_eq!(content, [2; BLOCK_BYTES]);
}

/// The first write opens the file for direct I/O. The second takes the ring, after a line on stdin.
fn write_twice(dir: &Path) {
    let mut disk = open(dir, Backend::uring().expect("io_uring is available"));
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().unwrap();
    let mut run = |op| {
        let token = Token {
            component: Component::Log,
            slot: 0,
            generation: 0,
        };
        let mut done = Vec::new();
        runtime.block_on(async {
            disk.submit(&mut vec![(token, op, DiskPriority::Commit)], &mut done);
            poll_fn(|cx| disk.poll(cx, &mut done)).await;
        });
        done.remove(0).1.unwrap();
    };
    let file = FileId(1);
    let write = |byte| DiskOp::WriteSynced {
        file,
        at: 0,
        data: Parts::from(Bytes::from(vec![byte; BLOCK_BYTES])),
    };
    run(DiskOp::Create {
        dir: ROOT,
        name: Name::new("journal").unwrap(),
        file,
    });
    run(write(1));
    rustix::fs::syncfs(std::fs::File::open(dir).unwrap()).unwrap();
    println!("synced");
    std::io::stdin().read_line(&mut String::new()).unwrap();
    run(write(2));
}

fn open(dir: &Path, backend: Backend) -> FileDisk {
    let options = DiskOptions {
        backend,
        io_threads: 1,
        write_threads: 1,
    };
    FileDisk::open(&[(ROOT, dir.to_owned())], 10, options).unwrap()
}
