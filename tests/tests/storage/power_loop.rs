//! Power loss below a real ext4 or XFS, whose image is a file on the crash file system. This covers what FUSE never reaches: commits
//! through the ring or with `RWF_DSYNC`, and `syncfs` for wide sync rounds and for the barrier that unchanged logs share.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{self, Broker, Kind, Setup};
use trialog_tests::crashfs::{CrashFs, Plan};
use trialog_tests::load::Loads;
use trialog_tests::loop_device::{FileSystem, Mount};
use trialog_tests::wait::{TIMEOUT, Wait};

/// Enough for both uses of `syncfs`.
const PARTITIONS: i32 = 70;
/// Requests of a load before its power cut. Only the first few bypass the journal.
const REQUESTS: u64 = 200;

/// A file system on a device that can lose power.
struct Volume {
    mount: Option<Mount>,
    kind: FileSystem,
    image: PathBuf,
    device: CrashFs,
    home: tempfile::TempDir,
}

#[test]
#[ignore = "needs fuse, loop"]
fn commits_survive_power_cuts_on_ext4() {
    cut_power_under_load(FileSystem::Ext4);
}

#[test]
#[ignore = "needs fuse, loop"]
fn commits_survive_power_cuts_on_xfs() {
    cut_power_under_load(FileSystem::Xfs);
}

#[test]
#[ignore = "needs loop"]
fn a_volume_can_be_unmounted_right_after_a_clean_stop() {
    let home = tempfile::tempdir().unwrap();
    let image = home.path().join("image");
    FileSystem::Ext4.format(&image);
    let mount = Mount::new(FileSystem::Ext4, &image, &home.path().join("volume"));
    let setup = Setup::new(Kind::Trialog, home.path(), &mount.path().join("data"));
    setup.format();
    setup.start().stop_cleanly();
    broker::run(Command::new("umount").arg(mount.path()), TIMEOUT);
}

#[test]
#[ignore = "needs fuse, loop"]
fn wide_sync_rounds_survive_power_loss_on_ext4() {
    for kind in [FileSystem::Ext4, FileSystem::Ext4WithoutJournal] {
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
        lose_power_after(kind, write, |running| assert_records(running, 5));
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
    lose_power_after(FileSystem::Ext4WithoutJournal, restart, |running| {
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
    kind: FileSystem,
    prepare: impl FnOnce(&Setup, Broker, &CrashFs) -> Broker,
    check: impl FnOnce(&Broker),
) {
    let mut volume = Volume::new(kind);
    let setup = volume.format_node();
    let running = setup.start();
    running.client().create_topic("t", PARTITIONS, &[]).unwrap();
    running.client().touch("t", PARTITIONS).unwrap();
    let mut running = prepare(&setup, running, &volume.device);
    volume.cut_power(&mut running, Plan::lost());
    check(&setup.start());
}

/// The drivers take turns, so each also recovers what the other has written.
fn cut_power_under_load(kind: FileSystem) {
    let mut volume = Volume::new(kind);
    let first = volume.format_node();
    let setups = [first.clone(), first.with_second_driver()];
    let mut loads = Loads::new("power", 4, &[]);
    let mut running = setups[0].start();
    for round in 0..broker::full_or_smoke(24, 3) {
        let load = loads.next(&mut running.client()).unwrap();
        let requests_min = load.requests() + REQUESTS;
        let has_ring = running
            .log()
            .rsplit("I/O driver: ")
            .next()
            .unwrap()
            .starts_with("uring");
        let ring_writes = load.run(&running.bootstrap(), || {
            Wait::within(TIMEOUT).poll(|| (load.requests() >= requests_min).then_some(()));
            let ring_writes = count_ring_writes(&running, has_ring);
            let plan = if round < 2 {
                Plan::lost()
            } else {
                Plan::drawn(round)
            };
            volume.cut_power(&mut running, plan);
            ring_writes
        });
        assert!(load.requests() >= requests_min, "too little was written");
        assert_eq!(ring_writes > 0, has_ring, "{ring_writes} writes");
        running = setups[(round as usize + 1) % 2].start();
        let verdict = loads.check_last(&mut running.client());
        assert!(verdict.complaints.is_empty(), "round {round}: {verdict:#?}");
    }
}

/// The writes of the node's commit ring, which is the ring with a registered file.
fn count_ring_writes(node: &Broker, has_ring: bool) -> u64 {
    let writes = |entry: std::io::Result<std::fs::DirEntry>| {
        let info = std::fs::read_to_string(entry.ok()?.path()).ok()?;
        let tail = info.lines().find_map(|line| line.strip_prefix("CqTail:"))?;
        // The first completion has only started a worker.
        let writes = tail.trim().parse::<u64>().ok()?.checked_sub(1);
        writes.filter(|_| info.contains("UserFiles:\t1"))
    };
    let find = || {
        let descriptors = std::fs::read_dir(format!("/proc/{}/fdinfo", node.pid()));
        descriptors.ok()?.find_map(writes)
    };
    // The kernel omits these fields while a submission holds the ring's lock.
    let timeout = if has_ring { TIMEOUT } else { Duration::ZERO };
    Wait::within(timeout).poll(find).unwrap_or(0)
}

impl Volume {
    fn new(kind: FileSystem) -> Volume {
        println!("{kind:?}");
        let device = CrashFs::mount().expect("FUSE is available");
        let mut volume = Volume {
            mount: None,
            kind,
            image: device.path().join("image"),
            device,
            home: tempfile::tempdir().unwrap(),
        };
        kind.format(&volume.image);
        volume.device.settle();
        volume.mount();
        volume
    }

    fn mount(&mut self) {
        self.mount = Some(Mount::new(
            self.kind,
            &self.image,
            &self.home.path().join("volume"),
        ));
    }

    fn format_node(&self) -> Setup {
        let home = self.home.path();
        let setup = Setup::new(Kind::Trialog, home, &home.join("volume/data"));
        setup.format();
        setup
    }

    /// The power comes back at once, and the file system is mounted again.
    fn cut_power(&mut self, node: &mut Broker, plan: Plan) {
        self.device.hold_after(0);
        let power_off = || {
            node.kill();
            self.mount = None;
        };
        self.device.power_cut(plan, power_off).unwrap();
        self.kind.check(&self.image);
        self.mount();
    }
}
