//! Producers that relay the rows of an outbox.

use trialog_sim_base::Verdict;
use trialog_sim_base::clock::SECOND;

use super::scope::{assert_lacks, write};
use super::{Producer, causes, settings};
use crate::faults::Kind;
use crate::rule::{IdField, Inputs, Origin, Rule, Sink};
use crate::verdict::Cause;
use crate::{Run, Settings};

/// Has sent the rows below 20, and row 0 twice. The cluster has just recovered.
fn relay(is_exactly_once: bool) -> Run {
    let rule = Some(Rule {
        origin: Origin::List {
            inputs: Inputs::default(),
        },
        sinks: vec![Sink::Topic("orders".to_owned())],
        is_fan_out: false,
        is_exactly_once,
        may_drop: None,
    });
    let settings = Settings {
        rule,
        id_field: IdField::Value,
        keeps_payloads: true,
        ..settings(1, Kind::LostResponse)
    };
    let mut producer = Producer::new(settings, -1, true);
    write(&mut producer, 20);
    producer.run.end_faults();
    assert!(producer.send(20, "0"));
    producer.run.advance(producer.run.now() + SECOND);
    producer.run
}

fn list(run: &mut Run, rows: impl Iterator<Item = u32>) {
    let ids = Vec::from_iter(rows.map(|row| row.to_string()));
    run.on_expected(run.now(), ids.iter().map(String::as_bytes));
    run.advance(run.now() + 10 * SECOND);
}

#[test]
fn a_row_that_never_reached_the_wire_is_missing() {
    let mut run = relay(false);
    list(&mut run, (0..22).chain([0, 1]));
    let report = run.finish(None);
    assert_eq!(causes(&report), [Cause::ExpectedNotSent; 2]);
    assert_eq!(report.findings[0].ids, ["20", "21"]);
    assert_eq!(report.findings[1].ids, ["1"]);
}

#[test]
fn rows_from_after_the_faults_may_be_in_flight() {
    for (is_exactly_once, cause) in [(false, None), (true, Some(Cause::ExpectedRepeated))] {
        let mut run = relay(is_exactly_once);
        list(&mut run, 0..20);
        list(&mut run, 0..23);
        let report = run.finish(None);
        assert_eq!(causes(&report), Vec::from_iter(cause));
        assert!(report.lacking.is_empty(), "{:?}", report.lacking);
        assert!(
            report
                .coverage
                .not_checked
                .iter()
                .any(|line| line.starts_with("3 ids"))
        );
    }
}

#[test]
fn a_list_that_is_empty_or_foreign_decides_nothing() {
    for (rows, reason) in [
        (0..0, "the list of expected ids is empty"),
        (50..60, "no result has"),
    ] {
        let mut run = relay(false);
        list(&mut run, rows);
        assert_lacks(&mut run, reason);
    }
}

#[test]
fn a_lost_row_that_is_purged_from_the_list_is_no_pass() {
    let mut run = relay(false);
    list(&mut run, 0..21);
    list(&mut run, 0..20);
    assert_lacks(
        &mut run,
        "the list of expected ids is empty, or does not keep",
    );
}

#[test]
fn a_pass_without_a_list_names_what_it_has_not_checked() {
    let report =
        Producer::new(settings(1, Kind::LostResponse), -1, true).retrying(|row| row.to_string());
    assert_eq!(report.verdict(), Verdict::Passed);
    assert!(report.coverage.checked[0].starts_with("retries neither"));
    let options = report
        .coverage
        .not_checked
        .iter()
        .filter_map(|line| Some(line.split_once("; see ")?.1));
    assert_eq!(
        Vec::from_iter(options),
        ["--expected and --expected-command", "--ordered", "--unique"]
    );
}

#[test]
fn a_new_trace_header_makes_no_new_record_unless_it_is_the_id() {
    for (field, verdict) in [
        ("key", Verdict::Passed),
        ("value", Verdict::Passed),
        ("header:trace", Verdict::Violated),
    ] {
        let settings = Settings {
            id_field: field.parse().unwrap(),
            ..settings(3, Kind::LeaderPowerCut)
        };
        let mut producer = Producer::new(settings, -1, false);
        producer.trace = Some(0);
        let report = producer.retrying(|row| row.to_string());
        assert_eq!(report.verdict(), verdict, "{field}: {:?}", report.findings);
    }
}
