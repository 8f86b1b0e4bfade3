//! A log directory whose device stops responding, or whose file system is frozen: the broker keeps its session and serves its other directory.

use std::path::Path;
use std::time::{Duration, Instant};

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::client::{Client, PLAIN, PRODUCE, batch, produce_request};
use trialog_tests::crashfs::CrashFs;
use trialog_tests::loop_device::{FileSystem, Mount};
use trialog_tests::wait::until;

/// Each directory gets more partitions than it has threads.
const PARTITIONS: i32 = 24;
/// Records of each partition before the stall. After the first, they go through the journal.
const RECORDS: i64 = 3;
const SESSION_TIMEOUT: Duration = Duration::from_secs(4);

/// A killed broker cannot exit while the file system holds its requests, so a failing test must release them too.
pub struct Stall<'a>(pub &'a CrashFs);

impl Stall<'_> {
    fn begin(fs: &CrashFs) -> Stall<'_> {
        fs.hold_after(0);
        Stall(fs)
    }
}

impl Drop for Stall<'_> {
    fn drop(&mut self) {
        self.0.release();
    }
}

#[test]
#[ignore = "needs fuse"]
fn a_stalled_directory_is_isolated() {
    with_both_drivers(|with_driver| {
        let fs = CrashFs::mount().expect("FUSE is available");
        stall_one_directory(with_driver, &fs.path(), 1, || Stall::begin(&fs));
    });
}

#[test]
#[ignore = "needs loop"]
fn a_frozen_ext4_or_xfs_is_isolated() {
    for kind in [FileSystem::Ext4, FileSystem::Xfs] {
        with_both_drivers(|with_driver| {
            let home = tempfile::tempdir().unwrap();
            let image = home.path().join("image");
            kind.format(&image);
            let mount = Mount::new(kind, &image, &home.path().join("volume"));
            stall_one_directory(with_driver, mount.path(), 1, || mount.freeze());
        });
    }
}

#[test]
#[ignore = "needs fuse, loop"]
fn a_stalled_device_below_ext4_is_isolated() {
    with_both_drivers(|with_driver| {
        let (home, fs) = (tempfile::tempdir().unwrap(), CrashFs::mount().unwrap());
        let image = fs.path().join("image");
        FileSystem::Ext4.format(&image);
        let mount = Mount::new(FileSystem::Ext4, &image, &home.path().join("volume"));
        // The page cache still takes the records, which suffices for `acks=1`.
        stall_one_directory(with_driver, mount.path(), -1, || Stall::begin(&fs));
    });
}

fn with_both_drivers(test: impl Fn(fn(Setup) -> Setup) + Sync) {
    std::thread::scope(|scope| {
        scope.spawn(|| test(|setup| setup));
        test(Setup::with_second_driver);
    });
}

/// `volume` is stalled until the result of `stall` is dropped. Until then, no write with `acks` succeeds.
fn stall_one_directory<S>(
    with_driver: fn(Setup) -> Setup,
    volume: &Path,
    acks: i16,
    stall: impl FnOnce() -> S,
) {
    let home = tempfile::tempdir().unwrap();
    let node = |name| {
        let home = home.path().join(name);
        Setup::new(Kind::Trialog, &home, &home.join("data"))
            .with(
                "broker.session.timeout.ms",
                &SESSION_TIMEOUT.as_millis().to_string(),
            )
            .with("broker.heartbeat.interval.ms", "200")
    };
    let (controller, broker) = (
        node("controller").only_controller(),
        node("broker").only_broker(),
    );
    let healthy_dir = broker.data().to_owned();
    let broker = with_driver(broker)
        .with("node.id", "2")
        .with(
            "controller.quorum.voters",
            &format!("1@{}", controller.controllers()),
        )
        .with(
            "log.dirs",
            &format!("{},{}/data", healthy_dir.display(), volume.display()),
        );
    let [_controller, broker] = [controller, broker].map(|setup| {
        setup.format();
        setup.start()
    });
    let mut client = broker.client();
    client.create_topic("t", PARTITIONS, &[]).unwrap();
    for _ in 0..RECORDS {
        client.touch("t", PARTITIONS).unwrap();
    }
    let (healthy, stalled): (Vec<i32>, Vec<i32>) =
        (0..PARTITIONS).partition(|index| healthy_dir.join(format!("t-{index}")).exists());
    assert!(healthy.len() > 8 && stalled.len() > 8, "{stalled:?}");
    let leaders_before = leaders(&mut client);

    let stall = stall();
    let record = batch(&[b"value".to_vec()], PLAIN, Compression::None);
    let mut blocked = broker.client();
    let send = |&index| {
        blocked
            .send(PRODUCE, &produce_request("t", index, acks, record.clone()))
            .unwrap()
    };
    let requests: Vec<i32> = stalled.iter().map(send).collect();
    let started = Instant::now();
    until("the session timeout has passed", || {
        for &index in &healthy {
            let (error, offset) = client.produce("t", index, -1, record.clone()).unwrap();
            assert_eq!(error, 0);
            assert_eq!(
                client.fetch("t", index, offset).unwrap().high_watermark,
                offset + 1
            );
        }
        std::thread::sleep(Duration::from_millis(300));
        started.elapsed() > SESSION_TIMEOUT + Duration::from_secs(1)
    });
    assert_eq!(
        leaders(&mut client),
        leaders_before,
        "the broker was fenced"
    );
    assert_eq!(
        rustix::io::ioctl_fionread(blocked.stream()),
        Ok(0),
        "a stalled write was acknowledged"
    );

    drop(stall);
    for request in requests {
        assert_eq!(blocked.produced(request).unwrap(), (0, RECORDS));
    }
}

/// The leader and leader epoch of each partition.
fn leaders(client: &mut Client) -> Vec<(i32, i32)> {
    let metadata = client.metadata().unwrap();
    let partitions = metadata.topics[0].partitions.iter();
    partitions
        .map(|partition| (partition.leader_id.0, partition.leader_epoch))
        .collect()
}
