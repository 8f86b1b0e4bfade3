//! A start that has given up a log directory does not touch it again, because its device may hang.

use std::fs;

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Kind, Setup, full_or_smoke};
use trialog_tests::client::{PLAIN, PRODUCE, batch, produce_request};
use trialog_tests::crashfs::CrashFs;
use trialog_tests::loop_device::{FileSystem, Mount};
use trialog_tests::wait::{TIMEOUT, until};

use super::stalled_directory::Stall;

#[test]
#[ignore = "needs fuse, loop"]
fn the_healthy_directory_serves_after_a_kill_during_a_commit_to_a_hung_xfs() {
    let (home, device) = (tempfile::tempdir().unwrap(), CrashFs::mount().unwrap());
    let image = device.path().join("image");
    FileSystem::Xfs.format(&image);
    let mount = Mount::new(FileSystem::Xfs, &image, &home.path().join("volume"));
    let (healthy, hung) = (home.path().join("data"), mount.path().join("data"));
    let dirs = format!("{},{}", healthy.display(), hung.display());
    let setup = Setup::new(Kind::Trialog, home.path(), &healthy).with("log.dirs", &dirs);
    let mut node = setup.format_and_start();
    let mut client = node.client();
    client.create_topic("t", 2, &[]).unwrap();
    for _ in 0..3 {
        client.touch("t", 2).unwrap();
    }
    let served = i32::from(healthy.join("t-1").exists());
    assert!(hung.join(format!("t-{}", 1 - served)).exists());
    // The start waits a minute for the commit, and only by then does XFS block a listing. The short
    // run imitates both: the start gives up at once without a lock file, and a FIFO blocks a reader.
    if full_or_smoke(false, true) {
        fs::remove_file(hung.join(".lock")).unwrap();
        fs::create_dir(hung.join(".lock")).unwrap();
        let properties = hung.join("meta.properties");
        fs::remove_file(&properties).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, &properties, rustix::fs::Mode::RWXU).unwrap();
    }
    rustix::fs::syncfs(fs::File::open(&hung).unwrap()).unwrap();

    let record = batch(&[b"value".to_vec()], PLAIN, Compression::None);
    let _stall = Stall(&device);
    device.hold_after(1);
    let request = produce_request("t", 1 - served, -1, record.clone());
    client.send(PRODUCE, &request).unwrap();
    assert!(device.held(TIMEOUT), "the commit reaches the device");
    node.signal(rustix::process::Signal::KILL);
    until("the node has exited", || node.exit_status().is_some());

    let node = setup.start();
    until("the healthy directory takes a write", || {
        let produced = node.client().produce("t", served, -1, record.clone());
        produced.unwrap() == (0, 3)
    });
}
