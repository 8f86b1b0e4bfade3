//! kill -9 of the real broker under acks=all load, again and again, and at last a clean stop under the same load: nothing that was
//! acknowledged or read may be lost or change.

use std::time::Duration;
use trialog_tests::broker::{self, Kind, Setup};
use trialog_tests::layout::Layout;
use trialog_tests::load::Loads;

#[test]
fn acknowledged_records_survive_kill_9() {
    kill_repeatedly(
        |setup| setup.with_layout(Layout::Shared),
        broker::full_or_smoke(50, 3),
    );
}

#[test]
fn acknowledged_records_survive_kill_9_with_the_second_driver() {
    kill_repeatedly(
        |setup| setup.with_second_driver().with_layout(Layout::Shared),
        1,
    );
}

#[test]
fn acknowledged_records_survive_kill_9_with_a_journal_volume() {
    kill_repeatedly(
        |setup| setup.with_layout(Layout::Separate),
        broker::full_or_smoke(10, 1),
    );
}

fn kill_repeatedly(with_driver: fn(Setup) -> Setup, rounds: u64) {
    let home = tempfile::tempdir().expect("a home");
    let setup = Setup::new(broker::target(), home.path(), &home.path().join("data"))
        .with("log.segment.bytes", "1048576");
    let setup = with_driver(setup);
    setup.format();
    let mut running = setup.start();
    let mut loads = Loads::new("kill", 4, &[]);
    for round in 0..rounds {
        let load = loads.next(&mut running.client()).expect("a topic");
        let before = load.acknowledged();
        load.run(&setup.bootstrap(), || {
            load.await_acknowledgement(before);
            std::thread::sleep(Duration::from_millis(300 + round * 137 % 900));
            running.kill();
        });
        assert!(
            load.acknowledged() > before,
            "round {round} acknowledged nothing: the kill proved nothing"
        );
        running = setup.start();
        let verdict = loads.check_last(&mut running.client());
        assert!(verdict.complaints.is_empty(), "round {round}: {verdict:#?}");
        println!(
            "round {round}: {} acknowledged, {} found, served again in {:?}",
            verdict.acknowledged,
            verdict.found,
            running.started_in()
        );
    }
    let load = loads.next(&mut running.client()).expect("a topic");
    let before = load.acknowledged();
    let (status, _) = load.run(&setup.bootstrap(), || {
        load.await_acknowledgement(before);
        std::thread::sleep(Duration::from_millis(500));
        running.stop()
    });
    let acknowledged = load.acknowledged() - before;
    println!("{acknowledged} acknowledged, stopped with {status}");
    assert!(acknowledged > 0, "it was stopped without load");
    if broker::target() == Kind::Trialog {
        assert!(status.success(), "{status}");
    }
    running = setup.start();
    let verdict = loads.check_all(&mut running.client());
    assert!(verdict.complaints.is_empty(), "{verdict:#?}");
    println!(
        "{} acknowledged, {} found, {} lost",
        verdict.acknowledged, verdict.found, verdict.lost
    );
}
