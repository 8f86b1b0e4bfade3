//! A backup on Azurite.

use trialog_tests::wait::until;

use super::harness::{Backup, Service, Topics, start_node};
use crate::tiered::azure::azurite::{Azurite, assert_no_secret};

#[test]
#[ignore = "needs azurite"]
fn a_backup_and_its_restore_survive_kills() {
    const BATCH: i64 = 500;
    let (azurite, mut source) = (Azurite::start(), start_node());
    let backup = Backup::azure(&azurite);
    source.create_numbered("t", BATCH);
    let mut end = BATCH;
    let mut append = || {
        source.append("t", end..end + BATCH);
        end += BATCH;
    };
    for _ in 0..3 {
        let service = Service::start(&backup, &source.bootstrap(), "--interval 200ms");
        service.await_point();
        append();
        // SIGKILL, usually between the objects of a point.
        let requests = || azurite.process.stdout().matches("\"PUT ").count();
        let before = requests();
        until("the backup writes", || requests() > before);
        assert_no_secret(&service.process.stdout());
        azurite.process.pause_during(|| drop(service));
        // Azurite gets to the killed process's requests first. The next process would take a point
        // that appears after its listing for that of a rival.
        assert!(azurite.blobs("backup/points/") > 0);
    }
    source.commit("group", "t", 7);
    backup.run_once(&source);
    source.kill();
    let points = azurite.blobs("backup/points/");
    backup.expire();
    assert!(azurite.blobs("backup/points/") < points);
    backup.json("backup verify");

    // A quota stalls the restore after its first records, so it cannot finish before the kill.
    let target = start_node();
    let cli = target.cli();
    cli.text("quota set --client-id throttled producer_byte_rate=100");
    let restore = backup.spawn_restore(&target, "-X client.id=throttled");
    until("the restore has imported records", || {
        matches!(target.client().offset_of("t", 0, -1), Ok((0, 1..)))
    });
    drop(restore);
    target.assert_rejects_writes("t");
    assert_eq!(azurite.blobs("backup/holds/"), 1);
    backup.restore(&target, "");
    target.assert_numbered("t", 0..end);
    assert_eq!(target.committed("group", "t"), Some(7));
    assert_eq!(azurite.blobs("backup/holds/"), 0);
}
