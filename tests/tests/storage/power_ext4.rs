//! Power loss below a real ext4, whose image is a file on the crash file system. This covers wide sync rounds and the barrier that
//! unchanged logs share, which use `syncfs` on ext4 but never on FUSE. It needs root and a loop device.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{self, Broker, Kind, Setup};
use trialog_tests::crashfs::{CrashFs, Plan};

/// Enough for both uses of `syncfs`.
const PARTITIONS: i32 = 70;
const TIMEOUT: Duration = Duration::from_secs(120);

struct Mount(PathBuf);

impl Mount {
    fn new(image: &Path, target: &Path) -> Mount {
        broker::run(
            Command::new("mount")
                .args(["-o", "loop,X-mount.mkdir"])
                .args([image, target]),
            TIMEOUT,
        );
        Mount(target.to_owned())
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        broker::finish(Command::new("umount").arg(&self.0), TIMEOUT);
    }
}

#[test]
#[ignore = "needs fuse, loop"]
fn wide_sync_rounds_survive_power_loss_on_ext4() {
    for journal in ["has_journal", "^has_journal"] {
        let write = |_: &Setup, running: Broker, fs: &CrashFs| {
            // The broker avoids `syncfs` for a moment after it has seen much dirty data on the machine.
            rustix::fs::sync();
            fs.settle();
            std::thread::sleep(Duration::from_millis(300));
            for _ in 1..5 {
                running.client().touch("t", PARTITIONS).unwrap();
            }
            running
        };
        lose_power_after(journal, write, |running| assert_records(running, 5));
    }
}

#[test]
#[ignore = "needs fuse, loop"]
fn a_start_after_a_kill_makes_unchanged_logs_durable_on_ext4() {
    // It stands for a name that the killed process has not synced.
    const UNSYNCED: &str = "t-7/unsynced";
    let restart = |setup: &Setup, mut running: Broker, _: &CrashFs| {
        running.stop();
        setup.start().kill();
        std::fs::write(setup.data().join(UNSYNCED), "").unwrap();
        setup.start()
    };
    lose_power_after("^has_journal", restart, |running| {
        assert!(running.data().join(UNSYNCED).exists());
        assert_records(running, 1);
    });
}

fn assert_records(running: &Broker, count: usize) {
    for partition in 0..PARTITIONS {
        let records = running.client().read_all("t", partition).unwrap();
        assert_eq!(records.len(), count, "partition {partition}");
    }
}

/// Gives `prepare` a node with one record in each partition, and `check` that node after a power loss.
fn lose_power_after(
    journal: &str,
    prepare: impl FnOnce(&Setup, Broker, &CrashFs) -> Broker,
    check: impl FnOnce(&Broker),
) {
    println!("ext4 with {journal}");
    let home = tempfile::tempdir().unwrap();
    let mut fs = CrashFs::mount().expect("FUSE is available");
    let (image, target) = (fs.path().join("image"), home.path().join("ext4"));
    let mut mkfs = Command::new("mkfs.ext4");
    mkfs.args(["-q", "-b4096", "-O", journal]);
    broker::run(mkfs.arg(&image).arg("96M"), TIMEOUT);
    fs.settle();
    let mount = Mount::new(&image, &target);
    let setup = Setup::new(Kind::Trialog, home.path(), &target.join("data"));
    setup.format();
    let running = setup.start();
    running.client().create_topic("t", PARTITIONS, &[]).unwrap();
    running.client().touch("t", PARTITIONS).unwrap();
    let mut running = prepare(&setup, running, &fs);
    fs.hold_after(0);
    let power_off = || {
        running.kill();
        drop(mount);
    };
    fs.power_cut(Plan::lost(), power_off).unwrap();

    let (status, report, _) = broker::finish(Command::new("e2fsck").arg("-y").arg(&image), TIMEOUT);
    assert!(matches!(status.code(), Some(0 | 1)), "{report}");
    let _mount = Mount::new(&image, &target);
    check(&setup.start());
}
