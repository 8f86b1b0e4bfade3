//! Applications of several topics: who is blamed for a missing or repeated id, and how long it is awaited.

use trialog_sim_base::clock::SECOND;
use trialog_sim_hosted::Topic;
use trialog_wire::wire::batch::RecordToWrite;

use super::causes;
use super::diagnosis::{Client, detail};
use super::scope::process;
use crate::rule::{Feed, IdField, Inputs, Line, Origin, Rule, Sink, Source};
use crate::verdict::Cause;
use crate::{RecoveryLimits, Report, Settings};

fn settings(sink: Sink) -> Settings {
    let mut settings = super::diagnosis::settings();
    settings.topics.extend(["mid", "audit"].map(|name| Topic {
        name: name.to_owned(),
        partitions: Some(1),
        ..Topic::default()
    }));
    settings.rule = Some(Rule {
        origin: Origin::Topics(Inputs::one("orders")),
        sinks: vec![sink],
        is_fan_out: false,
        is_exactly_once: true,
        may_drop: None,
    });
    settings
}

fn invoices() -> Settings {
    settings(Sink::Topic("invoices".to_owned()))
}

/// `orders` has the records a to f. All stages have the same client id, as with librdkafka.
fn application(settings: Settings) -> Client {
    let mut client = Client::new(settings);
    client.find_coordinator();
    client.write("orders", "abcdef");
    client.read("first", "orders");
    client
}

fn culprits(report: &Report) -> Vec<(Cause, Option<&str>, u64)> {
    let findings = report.findings.iter();
    Vec::from_iter(findings.map(|finding| (finding.cause, finding.group.as_deref(), finding.count)))
}

#[test]
fn the_group_that_last_had_a_missing_id_is_blamed() {
    for (mid, group, last_seen) in [("abcdef", "second", "mid-0"), ("abcd", "first", "orders-0")] {
        let mut client = application(invoices());
        client.write("mid", mid);
        client.commit(6);
        client.read("second", "mid");
        client.commit(mid.len() as i64);
        client.write("invoices", "abcd");
        let report = client.finish();
        assert_eq!(
            culprits(&report),
            [(Cause::CommitBeforeProcessing, Some(group), 2)]
        );
        let finding = &report.findings[0];
        assert_eq!(finding.ids, ["e", "f"]);
        assert!(finding.records.contains_key(last_seen));
        let end = &finding.path.last().unwrap().text;
        assert!(
            end.starts_with(&format!("last seen in {last_seen}")),
            "{end}"
        );
    }
}

#[test]
fn the_group_that_repeats_an_id_is_blamed() {
    for (mid, group) in [("abcdef", "second"), ("abcdeff", "first")] {
        let mut client = application(invoices());
        client.write("mid", mid);
        client.commit(6);
        client.read("second", "mid");
        client.write("invoices", "abcdeff");
        client.commit(mid.len() as i64);
        assert_eq!(
            culprits(&client.finish()),
            [(Cause::OutputWrittenTwice, Some(group), 1)]
        );
    }
}

#[test]
fn the_reader_of_a_topic_beside_the_route_is_not_blamed() {
    let mut client = application(invoices());
    client.write("audit", "abcdef");
    client.commit(6);
    client.write("invoices", "abcd");
    client.read("auditor", "audit");
    client.commit(6);
    assert_eq!(
        culprits(&client.finish()),
        [(Cause::CommitBeforeProcessing, Some("first"), 2)]
    );
}

#[test]
fn no_group_is_blamed_without_evidence() {
    // The first stage changes the ids.
    let mut client = application(invoices());
    client.write("mid", "ABCDEF");
    client.commit(6);
    client.read("second", "mid");
    client.write("invoices", "abcd");
    client.commit(6);
    let report = client.finish();
    assert_eq!(culprits(&report), [(Cause::Untraced, None, 2)]);
    assert!(
        detail(&report, "evidence").contains("mid, which the group second reads, have other ids")
    );

    // The rule omits a topic of dead letters.
    let mut client = application(invoices());
    client.write("invoices", "abcd");
    client.write("audit", "ef");
    client.commit(6);
    let report = client.finish();
    assert_eq!(culprits(&report), [(Cause::Untraced, None, 2)]);
    assert!(detail(&report, "evidence").contains("audit, which no client reads"));
}

#[test]
fn only_a_file_shows_when_the_last_stage_had_its_results() {
    for (sink, expected) in [
        (
            Sink::File,
            (Cause::CommitBeforeProcessing, Some("second"), 2),
        ),
        (Sink::Command, (Cause::Untraced, None, 2)),
    ] {
        let mut client = application(settings(sink));
        client.write("mid", "abcdef");
        client.commit(6);
        client.read("second", "mid");
        client.commit(6);
        b"abcd".chunks(1).for_each(|id| client.run.on_processed(id));
        assert_eq!(culprits(&client.finish()), [expected]);
    }
}

#[test]
fn a_record_in_a_retry_topic_is_awaited_whatever_its_id_there() {
    for retried in ["ef", "EF"] {
        let recovery = RecoveryLimits {
            timeout: 180 * SECOND,
            after_passing: 10 * SECOND,
        };
        let mut client = application(Settings {
            recovery,
            ..invoices()
        });
        client.write("invoices", "abcd");
        client.write("mid", retried);
        client.commit(6);
        client.read("retries", "mid");
        client.run.end_faults();
        client.run.advance(client.run.now() + 60 * SECOND);
        assert!(!client.run.is_complete());
        client.write("invoices", "ef");
        client.commit(2);
        client.run.advance(client.run.now() + 5 * SECOND);
        assert!(client.run.is_complete());
        assert_eq!(causes(&client.finish()), []);
    }
}

#[test]
fn a_fed_record_that_returns_to_the_input_needs_one_result() {
    let records = ["a", "b"].map(|value| RecordToWrite {
        value: Some(value.into()),
        ..RecordToWrite::default()
    });
    let feed = Some(Feed {
        inputs: Inputs::one("orders"),
        rate: 10,
        source: Source::Listed(records.map(|record| Line { input: 0, record }).into()),
    });
    let mut client = Client::new(Settings { feed, ..invoices() });
    client.find_coordinator();
    client.read("first", "orders");
    client.run.advance(client.run.now() + SECOND);
    client.fetch(0);
    client.write("orders", "b");
    client.fetch(2);
    client.write("invoices", "ab");
    client.commit(3);
    let report = client.finish();
    assert_eq!(causes(&report), []);
    assert!(
        report
            .coverage
            .properties
            .iter()
            .any(|property| property.name == "rule")
    );
}

#[test]
fn a_result_has_several_ids_only_with_the_option() {
    for (has_several_ids, values, missing, is_decided) in [
        (true, ["abcde", "f"], "", true),
        (true, ["abde", "f"], "c", true),
        (false, ["abcde", "f"], "", false),
    ] {
        let mut settings = invoices();
        settings.id_field = IdField::Part(Box::new(IdField::Value), "[a-z]".parse().unwrap());
        settings.outputs.has_several_ids = has_several_ids;
        let mut client = application(settings);
        client.write_values("invoices", &values);
        client.commit(6);
        let report = client.finish();
        let ids = report
            .findings
            .iter()
            .flat_map(|finding| finding.ids.clone());
        assert_eq!(String::from_iter(ids), missing);
        let has_hint = report
            .lacking
            .iter()
            .any(|reason| reason.contains("--several-ids"));
        assert_eq!(has_hint, !is_decided);
    }
}

#[test]
fn one_of_two_groups_is_blamed_only_if_a_restart_shows_its_outputs() {
    // The group that gets a and b again, the topics that they then reach, and the culprit.
    for (lagging, topics, culprit) in [
        ("first", &["invoices"][..], Some("first")),
        ("second", &["audit"], Some("first")),
        ("second", &["invoices"], Some("second")),
        ("second", &[], None),
    ] {
        let mut settings = invoices();
        settings.rule.as_mut().unwrap().is_exactly_once = false;
        let mut client = Client::new(settings);
        client.process = Some(process(0));
        client.find_coordinator();
        client.write("orders", "efcdab");
        for group in ["first", "second"] {
            client.id = group;
            client.read(group, "orders");
            client.commit(if group == lagging { 4 } else { 6 });
        }
        client.id = "producer";
        client.write("invoices", "cdab");
        client.run.on_terminated(process(0));
        client.process = Some(process(1));
        client.id = lagging;
        client.read_from(lagging, "orders", 4);
        client.commit(6);
        client.id = "producer";
        topics.iter().for_each(|topic| client.write(topic, "ab"));
        let report = client.finish();
        let groups = culprits(&report)
            .into_iter()
            .map(|(_, group, count)| (group, count));
        assert_eq!(
            Vec::from_iter(groups),
            [(culprit, 2)],
            "{lagging} {topics:?}"
        );
    }
}

#[test]
fn a_run_with_a_feed_does_not_recommend_one() {
    let feed = Some(Feed {
        inputs: Inputs::one("orders"),
        rate: 10,
        source: Source::Listed(vec![Line::default()]),
    });
    for feed in [feed, None] {
        let has_feed = feed.is_some();
        let mut client = Client::new(Settings { feed, ..invoices() });
        client.find_coordinator();
        let lacking = client.finish().lacking.concat();
        assert_eq!(lacking.contains("--feed can supply"), !has_feed);
    }
}
