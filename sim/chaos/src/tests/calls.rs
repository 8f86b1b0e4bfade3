//! Faults at the application's calls to a dependency, and at its marks.

use regex::bytes::Regex;
use serde_json::{Value, json};
use trialog_sim_base::Verdict;
use trialog_sim_base::clock::{MILLISECOND, SECOND};

use super::anchors::{saved, with_plan};
use super::diagnosis::{self, Client};
use super::scope::process;
use crate::calls::CallOutput::{Forward, ForwardReply, Listen, Reset, StopListening};
use crate::calls::{CallConn, CallSettings, ReplyMode};
use crate::faults::{Disruption, Kind, Selection};
use crate::plan::parse_fault;
use crate::rule::{Inputs, Origin, Rule, Sink};
use crate::verdict::Cause;
use crate::{Output, Run, Settings};

const CONN: CallConn = CallConn(1);
const PASSED: Output = Output::Call(Forward(CONN, ReplyMode::Report));

fn settings() -> Settings {
    Settings {
        calls: CallSettings {
            dependencies: vec!["db".to_owned()],
            ..CallSettings::default()
        },
        rule: Some(Rule {
            origin: Origin::Topics(Inputs::one("orders")),
            sinks: vec![Sink::File],
            is_fan_out: false,
            is_exactly_once: true,
            may_drop: None,
        }),
        keeps_payloads: false,
        ..diagnosis::settings()
    }
}

fn planning(faults: Value, settings: Settings) -> Settings {
    let plan = json!({"tail": "1s", "faults": faults});
    with_plan(&plan.to_string(), settings)
}

/// Has received the record order-7, and has connected to its database.
fn application(settings: Settings) -> Client {
    let mut client = Client::new(settings);
    client.find_coordinator();
    client.write_values("orders", &["order-7"]);
    client.process = Some(process(0));
    client.read("billing", "orders");
    client.run.on_call_open(CONN, 0, client.process);
    client.run.take_outputs();
    client
}

fn with_faults(faults: Value) -> Run {
    application(planning(faults, settings())).run
}

fn send(run: &mut Run, text: &str) -> Vec<Output> {
    run.advance(run.now() + MILLISECOND);
    run.on_call_bytes(CONN, text.as_bytes());
    run.take_outputs()
}

/// The service replies if it gets the call, and the client reconnects after a reset.
fn call(run: &mut Run, text: &str) -> Vec<Output> {
    let mut outputs = send(run, text);
    if let [.., Output::Call(Forward(_, mode))] = outputs[..] {
        run.on_reply(CONN, mode);
        outputs.extend(run.take_outputs());
    }
    if outputs.contains(&Output::Call(Reset(CONN))) {
        run.on_call_open(CONN, 0, Some(process(0)));
    }
    outputs
}

fn after(run: &mut Run, time: u64) -> Vec<Output> {
    run.advance(run.now() + time);
    run.take_outputs()
}

#[test]
fn a_lost_reply_comes_after_the_service_has_the_call_and_explains_the_retry() {
    let on = json!({"dependency": "db", "pattern": "post /charge", "nth": 2});
    let mut client = application(planning(
        json!([{"kind": "lost-reply", "on": on}]),
        settings(),
    ));
    let run = &mut client.run;
    assert_eq!(call(run, "POST /charge order-6"), [PASSED]);
    assert_eq!(call(run, "POST /refund"), [PASSED]);
    assert_eq!(send(run, "POST /cha"), [PASSED]);
    let lost = [Forward(CONN, ReplyMode::Hold), Reset(CONN)];
    assert_eq!(call(run, "rge order-7 PRIVATE"), lost.map(Output::Call));
    assert_eq!(call(run, "POST /charge order-7 PRIVATE"), [PASSED]);
    (0..2).for_each(|_| run.on_processed(b"order-7"));
    client.commit(1);

    let report = client.run.finish(None);
    let finding = report.violation().unwrap();
    assert_eq!(
        (finding.cause, report.planned.len()),
        (Cause::RetriedCall, 1)
    );
    let calls = finding.path.iter().filter(|step| step.kind == "call");
    let outcomes = calls.map(|step| step.text.split_once(": ").unwrap().1);
    assert_eq!(
        Vec::from_iter(outcomes),
        [
            "the service replied, and the reply was lost",
            "the service replied"
        ]
    );
    let files = report.html("") + &saved(&report);
    assert!(files.contains("calls to db") && !files.contains("PRIVATE"));
}

#[test]
fn the_fault_at_the_call_of_a_record_is_its_suspect_however_late_it_comes() {
    let faults = json!([
        {"kind": "lost-reply"},
        {"kind": "instance-restart", "on": {"pattern": "INSERT"}},
    ]);
    let mut client = application(planning(faults, settings()));
    call(&mut client.run, "UPDATE order-6");
    after(&mut client.run, 20 * SECOND);
    call(&mut client.run, "INSERT order-7");
    (0..2).for_each(|_| client.run.on_processed(b"order-7"));
    let report = client.run.finish(None);
    let kinds = report.findings[0].faults.iter().map(|fault| &fault.kind);
    assert_eq!(Vec::from_iter(kinds), ["instance-restart"]);
}

#[test]
fn a_pause_holds_its_call_until_the_instance_resumes() {
    let on = json!({"pattern": "COMMIT"});
    let mut run = with_faults(json!([{"kind": "instance-pause", "duration": "5s", "on": on}]));
    assert_eq!(call(&mut run, "BEGIN READ COMMITTED"), [PASSED]);
    let pause = Output::Disrupt(process(0), Disruption::Pause, 5 * SECOND);
    assert_eq!(send(&mut run, "commit"), [pause]);
    assert_eq!(after(&mut run, 4 * SECOND), []);
    run.on_resumed();
    assert_eq!(run.take_outputs(), [PASSED]);
    assert_eq!(after(&mut run, 2 * SECOND), []);
}

#[test]
fn a_kill_drops_its_call_or_the_reply() {
    let kill = Output::Disrupt(process(0), Disruption::Kill, SECOND);
    let held = Output::Call(Forward(CONN, ReplyMode::Hold));
    for (moment, mut expected) in [("request", vec![]), ("response", vec![held])] {
        let on = json!({"request": "call", "moment": moment});
        let mut run = with_faults(json!([{"kind": "instance-kill", "duration": "1s", "on": on}]));
        expected.extend([kill.clone(), Output::Call(Reset(CONN))]);
        assert_eq!(call(&mut run, "COMMIT"), expected);
    }
}

#[test]
fn a_held_reply_arrives_late() {
    let on = json!({"bytes": 30, "moment": "response"});
    let mut run = with_faults(json!([{"kind": "held-call", "duration": "2s", "on": on}]));
    assert_eq!(call(&mut run, &"x".repeat(40)), [PASSED]);
    assert_eq!(call(&mut run, &"x".repeat(31)).len(), 1);
    assert_eq!(after(&mut run, 1900 * MILLISECOND), []);
    assert_eq!(after(&mut run, SECOND), [Output::Call(ForwardReply(CONN))]);
}

#[test]
fn a_fault_that_gives_up_the_size_of_its_call_reports_that() {
    for (call_bytes, unmet) in [(30, 0), (12, 1)] {
        let on = json!({"bytes": 30, "deadline": "1s"});
        let mut run = with_faults(json!([{"kind": "lost-reply", "on": on}]));
        after(&mut run, 2 * SECOND);
        call(&mut run, &"x".repeat(call_bytes));
        let report = run.finish(None);
        assert_eq!(
            (report.faults.len(), report.unmet_conditions.len()),
            (1, unmet)
        );
    }
}

#[test]
fn an_armed_fault_meets_a_call_before_any_kafka_request() {
    let mut run = Client::new(settings()).run;
    run.on_call_open(CONN, 0, None);
    assert_eq!(call(&mut run, "CREATE TABLE"), [PASSED]);
    run.arm(parse_fault(&json!({"kind": "lost-reply"})).unwrap())
        .unwrap();
    assert!(call(&mut run, "INSERT").contains(&Output::Call(Reset(CONN))));
}

#[test]
fn a_follower_waits_for_the_outage_before_it() {
    let mut run = with_faults(json!([
        {"kind": "dependency-outage", "duration": "1s", "on": {"pattern": "INSERT"}},
        {"kind": "instance-kill", "on": {"request": "call", "follows": true}},
    ]));
    assert_eq!(call(&mut run, "BEGIN"), [PASSED]);
    let outage = [StopListening(0), Reset(CONN)];
    assert_eq!(send(&mut run, "INSERT"), outage.map(Output::Call));
    assert_eq!(
        after(&mut run, 1200 * MILLISECOND),
        [Output::Call(Listen(0))]
    );
    run.on_call_open(CONN, 0, Some(process(0)));
    assert!(matches!(send(&mut run, "hello")[0], Output::Disrupt(..)));
}

#[test]
fn a_fault_of_a_broker_at_a_call_takes_the_next_request_that_it_can_hit() {
    let faults = json!([{"kind": "lost-response", "on": {"pattern": "COMMIT"}}]);
    let mut client = application(planning(faults, settings()));
    client.commit(0);
    assert!(call(&mut client.run, "COMMIT").ends_with(&[PASSED]));
    assert!(client.run.faults().is_empty());
    client.commit(1);
    assert_eq!(client.run.faults().len(), 1);
}

#[test]
fn a_mark_is_an_anchor_and_a_step_of_its_record() {
    let mut settings = settings();
    settings.calls = CallSettings {
        marks: vec![Regex::new("saved (.+)").unwrap()],
        ..CallSettings::default()
    };
    let faults = json!([{"kind": "instance-pause", "on": {"request": "mark", "nth": 2}}]);
    let mut client = application(planning(faults, settings));
    for line in ["saved order-6", "started", "saved order-7"] {
        assert!(client.run.faults().is_empty());
        client.run.on_output(client.process, line.as_bytes());
        client.run.on_processed(b"order-7");
    }
    let report = client.run.finish(None);
    let marks = report.findings[0]
        .path
        .iter()
        .filter(|step| step.kind == "mark");
    assert_eq!(
        Vec::from_iter(marks.map(|step| &step.text)),
        ["the application printed a mark with its id (saved (.+))"]
    );
}

#[test]
fn a_run_whose_call_never_came_is_inconclusive_and_says_whether_it_saw_tls() {
    for (calls, reason) in [
        (&[][..], "no call passed the proxy of db"),
        (&["SELECT 1"], "The proxy saw no TLS"),
        (&["\x16\x03\x01\0\0\x01", "COMMIT"], "The proxy saw TLS"),
    ] {
        let mut run = with_faults(json!([{"kind": "lost-reply", "on": {"pattern": "COMMIT"}}]));
        calls.iter().for_each(|text| _ = call(&mut run, text));
        run.on_processed(b"order-7");
        let report = run.finish(None);
        assert_eq!(report.verdict(), Verdict::Inconclusive);
        assert!(
            report.lacking.concat().contains(reason),
            "{:?}",
            report.lacking
        );
    }
}

#[test]
fn an_unreachable_service_is_no_finding() {
    let mut run = with_faults(json!([{"kind": "lost-reply"}]));
    run.on_proxy_failure("unreachable".to_owned());
    let report = run.finish(Some("the command failed".to_owned()));
    assert_eq!(report.verdict(), Verdict::Inconclusive);
    assert_eq!(report.lacking, ["unreachable"]);
}

#[test]
fn drawn_faults_are_saved_with_verbs_and_sizes_only() {
    let faults = Selection {
        kinds: Kind::OF_DEPENDENCIES.into(),
        ..Selection::default()
    };
    let duration = Some(60 * SECOND);
    let mut run = application(Settings {
        faults,
        duration,
        ..settings()
    })
    .run;
    for _ in 0..300 {
        for text in ["insert into PRIVATE", "PRIVATE, and prepared before"] {
            run.on_call_open(CONN, 0, Some(process(0)));
            call(&mut run, text);
        }
        after(&mut run, 200 * MILLISECOND);
    }
    let plan = saved(&run.finish(None));
    let expected = Kind::OF_DEPENDENCIES.map(Kind::name).into_iter();
    for text in expected.chain([r#""pattern":"INSERT""#, r#""bytes":28"#]) {
        assert!(plan.contains(text), "{text}: {plan}");
    }
    assert!(!plan.contains("PRIVATE"), "{plan}");
    plan.parse::<crate::plan::Plan>().unwrap();
}

#[test]
fn a_fault_that_no_call_can_meet_is_rejected() {
    let mut run = with_faults(json!([{"kind": "lost-reply"}]));
    for (kind, on, why) in [
        ("held-call", json!({"request": "commit"}), "only for a call"),
        (
            "lost-reply",
            json!({"dependency": "pay"}),
            "see --dependency",
        ),
        (
            "lost-reply",
            json!({"pattern": " "}),
            "on.pattern: expected",
        ),
        ("instance-kill", json!({"request": "mark"}), "see --mark"),
        (
            "instance-kill",
            json!({"request": "write", "bytes": 9}),
            "on.bytes",
        ),
    ] {
        let armed = parse_fault(&json!({"kind": kind, "on": on})).and_then(|fault| run.arm(fault));
        let error = armed.unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}
