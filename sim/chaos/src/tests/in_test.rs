//! An application inside a test, with one record and one armed fault.

use serde_json::json;
use trialog_core::ids::NodeId;
use trialog_sim_base::Verdict;
use trialog_sim_base::clock::{MILLISECOND, SECOND};

use super::{Producer, causes, settings};
use crate::faults::{Kind, Selection};
use crate::plan::parse_fault;
use crate::verdict::Cause;
use crate::{Report, Run, Settings};

fn producer(is_idempotent: bool) -> Producer {
    let settings = Settings {
        faults: Selection::default(),
        duration: None,
        ..settings(1, Kind::LostResponse)
    };
    let mut producer = Producer::new(settings, -1, is_idempotent);
    producer.run.host_test();
    producer
}

fn lose_response(run: &mut Run, request: &str) {
    let entry = json!({"kind": "lost-response", "on": {"request": request}});
    run.arm(parse_fault(&entry).unwrap()).unwrap();
}

/// The report, and the seconds that it took.
fn conclude(run: &mut Run) -> (Report, u64) {
    let start = run.now();
    loop {
        let elapsed = run.now() - start;
        if let Some(report) = run.conclude_test() {
            return (report, elapsed / SECOND);
        }
        assert!(elapsed < 60 * SECOND);
        run.advance(run.now() + 100 * MILLISECOND);
    }
}

#[test]
fn one_record_and_one_fault_give_a_verdict_whether_the_clients_are_open_or_closed() {
    for (is_idempotent, is_open, expected, seconds) in [
        (true, false, None, 2),
        (true, true, None, 3),
        (false, false, Some(Cause::RetryWithoutIdempotence), 2),
        (false, true, Some(Cause::RetryWithoutIdempotence), 3),
    ] {
        let mut producer = producer(is_idempotent);
        lose_response(&mut producer.run, "write");
        assert!(!producer.send(0, "only") && producer.send(0, "only"));
        if is_open {
            producer.run.on_open(NodeId(1), None);
        }
        let (report, elapsed) = conclude(&mut producer.run);
        assert_eq!(causes(&report), Vec::from_iter(expected));
        assert_eq!((report.lacking, elapsed), (Vec::new(), seconds));
    }
}

#[test]
fn a_client_that_a_fault_has_disconnected_gets_the_time_to_retry() {
    let mut producer = producer(true);
    lose_response(&mut producer.run, "write");
    assert!(!producer.send(0, "only"));
    producer.run.advance(producer.run.now() + 3 * SECOND);
    assert!(producer.run.conclude_test().is_none());
    assert!(producer.send(0, "only"));
    assert_eq!(conclude(&mut producer.run).0.verdict(), Verdict::Passed);
}

#[test]
fn a_test_whose_fault_never_came_has_that_as_its_only_reason() {
    let mut producer = producer(true);
    lose_response(&mut producer.run, "commit");
    assert!(producer.send(0, "only"));
    let requests = Vec::from_iter(producer.run.requests());
    assert_eq!(requests, [("a write to orders".to_owned(), 1)]);
    assert_eq!(
        conclude(&mut producer.run).0.lacking,
        ["a planned fault was never injected: lose the response to the next commit"]
    );
}
