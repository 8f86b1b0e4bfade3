//! A file system that ignores case, as on a Mac.

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::crashfs::CrashFs;

#[test]
#[ignore = "needs fuse"]
fn deleting_a_topic_keeps_the_one_whose_name_differs_only_in_case() {
    let (home, disk) = (tempfile::tempdir().unwrap(), CrashFs::mount().unwrap());
    disk.ignore_case();
    let mut broker = Setup::new(Kind::Trialog, home.path(), &disk.path().join("data"))
        .with("log.segment.delete.delay.ms", "0")
        .format_and_start();
    let cli = broker.cli();
    cli.text("topic create orders");
    cli.pipe("produce orders", "one\ntwo\n");

    let _creation = cli.spawn("topic create Orders");
    broker.await_log("the name Orders-0 is taken. If the file system ignores case");
    cli.await_status(&[], "status names the partition", |status| {
        status.code == 1 && status.text().contains("Orders")
    });
    cli.text("topic delete Orders");
    cli.await_health();

    broker.restart();
    let records = broker.client().read_all("orders", 0).unwrap();
    assert_eq!(records.len(), 2);
}
