//! Several inputs: what a merge and a join need, what they are fed, and what a lost buffer looks like.

use serde_json::json;
use trialog_sim_base::clock::SECOND;
use trialog_sim_hosted::Topic;
use trialog_wire::wire::batch::RecordToWrite;

use super::causes;
use super::diagnosis::Client;
use super::scope::process;
use crate::faults::{Disruption, Kind};
use crate::plan::parse_fault;
use crate::rule::{Check, Feed, IdField, Inputs, Line, Origin, RepeatedId, Rule, Sink, Source};
use crate::verdict::Cause;
use crate::{Report, Settings};

fn both(is_join: bool) -> Inputs {
    Inputs {
        topics: vec!["orders".to_owned(), "payments".to_owned()],
        is_join,
    }
}

pub(super) fn settings(inputs: Inputs) -> Settings {
    let mut settings = super::diagnosis::settings();
    settings.topics.push(Topic {
        name: "payments".to_owned(),
        partitions: Some(1),
        ..Topic::default()
    });
    settings.rule = Some(Rule {
        origin: Origin::Topics(inputs),
        sinks: vec![Sink::Topic("invoices".to_owned())],
        is_fan_out: false,
        is_exactly_once: true,
        may_drop: None,
    });
    settings
}

/// One process reads the orders a to d and these payments, writes its results, and commits.
fn run(settings: Settings, payments: &str, results: &str) -> Report {
    let mut client = Client::new(settings);
    client.find_coordinator();
    let inputs = [("orders", "abcd"), ("payments", payments)];
    for (topic, ids) in inputs {
        client.write(topic, ids);
        client.read("shop", topic);
    }
    client.write("invoices", results);
    for (topic, ids) in inputs {
        client.read_from("shop", topic, ids.len() as i64);
        client.commit(ids.len() as i64);
    }
    client.finish()
}

fn damage(report: &Report) -> String {
    let findings = report.findings.iter();
    let findings = findings.map(|finding| format!("{} {}", finding.kind, finding.ids.concat()));
    Vec::from_iter(findings).join(", ")
}

#[test]
fn a_merge_needs_a_result_for_each_record_and_a_join_for_each_pair() {
    for (is_join, payments, results, expected, reason) in [
        (false, "ef", "abcdef", "", "no fault"),
        (false, "ef", "abcde", "missing f", "no fault"),
        (false, "ef", "abcdeff", "repeated f", "no fault"),
        (false, "ab", "abcdab", "", "no fault"),
        (false, "ab", "abcda", "missing b", "no fault"),
        (false, "abcd", "abcd", "", "add --join"),
        (true, "abcd", "abcd", "", "no fault"),
        (true, "abcd", "abc", "missing d", "no fault"),
        (true, "abcd", "abcdd", "repeated d", "no fault"),
        // Records without a partner may have a result, as in an outer join.
        (true, "abe", "abc", "", "no fault"),
        (true, "ef", "a", "", "no id is in each"),
    ] {
        let report = run(settings(both(is_join)), payments, results);
        assert_eq!(damage(&report), expected, "{payments} {results}");
        assert!(report.lacking[0].contains(reason), "{:?}", report.lacking);
    }
}

#[test]
fn results_have_the_order_of_each_merged_input_and_of_all_joined_ones() {
    for (is_join, payments, results, expected) in [
        (false, "ef", "eafbcd", ""),
        (false, "ef", "fabcde", "reordered e"),
        (true, "abcd", "acbd", "reordered b"),
        (true, "acbd", "acbd", ""),
        (true, "acbd", "abcd", ""),
    ] {
        let mut settings = settings(both(is_join));
        settings.outputs.is_ordered = true;
        assert_eq!(damage(&run(settings, payments, results)), expected);
    }
}

fn fed_ids(inputs: Inputs, source: Source) -> Vec<String> {
    let mut client = Client::new(Settings {
        check: Some(Check {
            inputs: inputs.clone(),
        }),
        feed: Some(Feed {
            inputs: inputs.clone(),
            rate: 4,
            source,
        }),
        ..settings(inputs)
    });
    client.find_coordinator();
    client.read("shop", "orders");
    client.read("shop", "payments");
    client.run.advance(client.run.now() + 2 * SECOND);
    client.run.end_faults();
    client.run.advance(client.run.now() + 2 * SECOND);
    let ids = client.run.input_ids();
    ids.map(|id| id.escape_ascii().to_string()).collect()
}

fn lines(ids: &[(usize, &'static str)]) -> Source {
    Source::Listed(Vec::from_iter(ids.iter().map(|&(input, id)| Line {
        input,
        record: RecordToWrite {
            value: Some(id.into()),
            ..RecordToWrite::default()
        },
    })))
}

#[test]
fn a_check_gets_each_fed_record_of_a_merge_and_each_pair_of_a_join() {
    let numbered = || Source::Numbered {
        value: "{id}".to_owned(),
        keys: None,
    };
    let merged = fed_ids(both(false), numbered());
    assert!(merged.join(" ").starts_with("1 3 5 7"), "{merged:?}");
    assert!(merged.join(" ").contains("2 4 6 8"), "{merged:?}");
    // The last pairs are completed after the end of the faults.
    let joined = fed_ids(both(true), numbered());
    assert_eq!(joined.len(), merged.len() / 2);
    assert_eq!(joined[..4], ["1", "2", "3", "4"]);

    let listed = || lines(&[(1, "b"), (0, "a"), (0, "b"), (1, "c")]);
    assert_eq!(fed_ids(both(false), listed()), ["a", "b", "b", "c"]);
    assert_eq!(fed_ids(both(true), listed()), ["b"]);
}

#[test]
fn only_a_join_may_be_fed_an_id_twice() {
    for (is_join, second, expected) in [
        (true, 1, None),
        (true, 0, Some(RepeatedId::WithinInput)),
        (false, 1, Some(RepeatedId::AcrossInputs)),
    ] {
        let feed = Feed {
            inputs: both(is_join),
            rate: 1,
            source: lines(&[(0, "a"), (second, "a")]),
        };
        assert_eq!(feed.repeated_id(&IdField::Value), expected);
    }
}

#[test]
fn a_lost_buffer_has_the_kill_and_the_group_even_if_the_rule_has_one_input() {
    let orders = Inputs::one("orders");
    // A payer derives the payments from the orders, and has the client id of the join.
    for (inputs, has_payer) in [(both(true), false), (orders.clone(), false), (orders, true)] {
        let mut settings = settings(inputs);
        settings.faults.kinds = [Kind::Instance(Disruption::Kill)].into();
        settings.duration = Some(25 * SECOND);
        let mut client = Client::new(settings);
        client.find_coordinator();
        client.write("orders", "abcdef");
        client.process = Some(process(0));
        if has_payer {
            client.read("payer", "orders");
        }
        client.write("payments", "abcd");
        client.read("shop", "payments");
        client.commit(4);
        client.read("shop", "orders");
        client.write("invoices", "abcd");
        assert!((0..40).any(|_| {
            client.commit(6);
            !client.run.faults().is_empty()
        }));
        client.run.on_terminated(process(0));
        client.process = Some(process(1));
        if has_payer {
            client.read_from("payer", "orders", 4);
            client.commit(6);
        }
        client.write("payments", "ef");
        client.read_from("shop", "payments", 4);
        client.commit(6);
        let report = client.finish();
        assert_eq!(causes(&report), [Cause::LostJoinBuffer]);
        let finding = &report.findings[0];
        assert_eq!(damage(&report), "missing ef");
        assert_eq!(finding.group.as_deref(), Some("shop"));
        assert!(finding.records.contains_key("orders-0"));
        let fault = finding.path.iter().find(|step| step.kind == "fault");
        assert_eq!(fault.unwrap().text, report.faults[0].description);
    }
}

#[test]
fn a_failed_send_explains_the_loss_of_a_pair_only_in_the_last_process() {
    for sender in [0, 1] {
        let mut client = Client::new(settings(both(true)));
        client.find_coordinator();
        client.write("orders", "abcdef");
        client.write("payments", "abcdef");
        client.process = Some(process(0));
        client.read("shop", "orders");
        client.commit(6);
        client.read("shop", "payments");
        client.write("invoices", "abcd");
        if sender == 0 {
            client.write_in_vain("invoices", "ef");
        }
        let kill = json!({"kind": "instance-kill", "on": {"request": "commit"}});
        client.run.arm(parse_fault(&kill).unwrap()).unwrap();
        client.commit(4);
        client.run.on_terminated(process(0));
        client.process = Some(process(1));
        client.read_from("shop", "payments", 4);
        if sender == 1 {
            client.write_in_vain("invoices", "ef");
        }
        client.commit(6);
        let report = client.finish();
        let mut findings = report.findings.iter();
        let finding = findings.find(|finding| finding.kind == "missing").unwrap();
        assert_eq!(finding.ids.concat(), "ef");
        assert_eq!(finding.cause == Cause::LostJoinBuffer, sender == 0);
    }
}
