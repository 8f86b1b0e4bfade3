//! Power loss below a real ext4, whose image is a file on the crash file system. This covers wide sync rounds, which use `syncfs` on ext4
//! but never on FUSE. It needs root and a loop device.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{self, Kind, Setup};
use trialog_tests::crashfs::{CrashFs, Plan};

const PARTITIONS: i32 = 50;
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
        let home = tempfile::tempdir().unwrap();
        let mut fs = CrashFs::mount().expect("FUSE is available");
        let (image, target) = (fs.path().join("image"), home.path().join("ext4"));
        let mut mkfs = Command::new("mkfs.ext4");
        broker::run(
            mkfs.args(["-q", "-b4096", "-O", journal])
                .arg(&image)
                .arg("96M"),
            TIMEOUT,
        );
        let mount = Mount::new(&image, &target);
        let setup = Setup::new(Kind::Trialog, home.path(), &target.join("data"));
        setup.format();
        let mut running = setup.start();
        running.client().create_topic("t", PARTITIONS, &[]).unwrap();
        running.client().touch("t", PARTITIONS).unwrap();
        // The broker avoids `syncfs` for a moment after it has seen much dirty data on the machine.
        rustix::fs::sync();
        fs.settle();
        std::thread::sleep(Duration::from_millis(300));
        for _ in 1..5 {
            running.client().touch("t", PARTITIONS).unwrap();
        }
        fs.hold_after(0);
        let power_off = || {
            running.kill();
            drop(mount);
        };
        fs.power_cut(Plan::lost(), power_off).unwrap();

        let (status, report, _) =
            broker::finish(Command::new("e2fsck").arg("-y").arg(&image), TIMEOUT);
        assert!(matches!(status.code(), Some(0 | 1)), "{report}");
        let _mount = Mount::new(&image, &target);
        let running = setup.start();
        for partition in 0..PARTITIONS {
            let records = running.client().read_all("t", partition).unwrap();
            assert_eq!(records.len(), 5, "{journal}, partition {partition}");
        }
    }
}
