//! An application inside a test, with one record and one armed fault.

use serde_json::json;
use trialog_sim_base::Verdict;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_wire::ids::NodeId;

use super::diagnosis::{self, Client};
use super::{Producer, causes, settings};
use crate::faults::{Kind, Selection};
use crate::plan::parse_fault;
use crate::rule::{Inputs, Origin, Rule, Sink};
use crate::verdict::Cause;
use crate::{Output, Report, Run, Settings};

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

/// Acts as the driver does once the test has requested the verdict.
fn try_to_conclude(run: &mut Run) -> Option<Report> {
    run.end_faults_of_test();
    let is_closed = run.has_closed_clients();
    (is_closed || run.is_complete()).then(|| {
        run.end(is_closed);
        run.finish(None)
    })
}

/// The report, and the seconds that it took.
fn conclude(run: &mut Run) -> (Report, u64) {
    let start = run.now();
    loop {
        let elapsed = run.now() - start;
        if let Some(report) = try_to_conclude(run) {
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
    assert!(try_to_conclude(&mut producer.run).is_none());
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

/// Has received the records a and b, which must each reach `invoices` once. It stays connected.
fn consumer() -> Client {
    consumer_in(Run::host_test)
}

fn consumer_in(prepare: impl Fn(&mut Run)) -> Client {
    let rule = Some(Rule {
        origin: Origin::Topics(Inputs::one("orders")),
        sinks: vec![Sink::Topic("invoices".to_owned())],
        is_fan_out: false,
        may_drop: None,
        is_exactly_once: true,
    });
    let mut client = Client::new(Settings {
        rule,
        duration: None,
        ..diagnosis::settings()
    });
    prepare(&mut client.run);
    client.run.on_open(NodeId(1), None);
    client.find_coordinator();
    client.write("orders", "ab");
    client.read("billing", "orders");
    client
}

#[test]
fn a_last_commit_counts_although_its_response_is_lost() {
    for (results, expected) in [("ab", None), ("a", Some(Cause::CommitBeforeProcessing))] {
        let mut client = consumer();
        client.write("invoices", results);
        lose_response(&mut client.run, "commit");
        client.commit(2);
        let (report, _) = conclude(&mut client.run);
        assert_eq!(causes(&report), Vec::from_iter(expected));
        assert!(report.lacking.is_empty(), "{:?}", report.lacking);
    }
}

#[test]
fn an_idle_application_with_work_left_is_inconclusive_and_not_stalled() {
    for results in ["a", "ab"] {
        let mut client = consumer();
        client.write("invoices", results);
        lose_response(&mut client.run, "commit");
        client.commit(1);
        let (report, seconds) = conclude(&mut client.run);
        assert_eq!((report.verdict(), seconds), (Verdict::Inconclusive, 4));
        let reason = report.lacking.last().unwrap();
        assert!(reason.contains("not committed 1 input record"), "{reason}");
    }
}

#[test]
fn a_fault_that_cannot_break_the_rule_gives_no_verdict_on_it() {
    let mut client = consumer();
    let entry = json!({"kind": "slow-disk", "duration": "100ms", "on": {"request": "fetch"}});
    client.run.arm(parse_fault(&entry).unwrap()).unwrap();
    client.fetch(2);
    client.write("invoices", "ab");
    client.commit(2);
    let lacking = conclude(&mut client.run).0.lacking.concat();
    assert!(lacking.contains("the property `rule`"), "{lacking}");
}

#[test]
fn a_rejected_commit_does_not_count_if_its_response_is_lost() {
    for (generation, is_committed) in [(-1, true), (5, false)] {
        let mut client = consumer_in(|_| {});
        client.write("invoices", "a");
        lose_response(&mut client.run, "commit");
        client.commit_in_generation(2, generation);
        let report = client.finish();
        assert_eq!(report.faults.len(), 1);
        let is_blamed = causes(&report).contains(&Cause::CommitBeforeProcessing);
        assert_eq!(is_blamed, is_committed);
    }
}

#[test]
fn a_fault_passes_over_the_input_of_the_test_unless_it_names_that_topic() {
    for (on, at_input) in [(json!({"nth": 2}), 0), (json!({"topic": "orders"}), 1)] {
        let mut client = consumer();
        let entry = json!({"kind": "lost-response", "on": on});
        client.run.arm(parse_fault(&entry).unwrap()).unwrap();
        client.write("orders", "c");
        client.write("invoices", "a");
        assert_eq!(client.run.faults().len(), at_input);
        client.write("invoices", "b");
        assert_eq!(client.run.faults().len(), 1);
    }
}

#[test]
fn a_lost_response_waits_for_a_request_that_takes_effect() {
    let mut client = consumer();
    lose_response(&mut client.run, "write");
    lose_response(&mut client.run, "commit");
    client.run.take_outputs();
    client.write_in_vain("invoices", "ab");
    client.commit_in_generation(2, 5);
    assert_eq!(
        (responses(&mut client.run), client.run.faults().len()),
        (2, 0)
    );
    client.write("invoices", "ab");
    client.commit(2);
    assert_eq!(
        (responses(&mut client.run), client.run.faults().len()),
        (0, 2)
    );
}

fn responses(run: &mut Run) -> usize {
    let outputs = run.take_outputs().into_iter();
    outputs
        .filter(|output| matches!(output, Output::Send(..)))
        .count()
}
