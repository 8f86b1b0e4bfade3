//! A fault comes at the request that its plan names, and a run saves its faults in that form.

use serde_json::{Value, json};
use trialog_sim_base::Verdict;
use trialog_sim_base::clock::SECOND;

use super::diagnosis::{self, Client};
use super::scope::process;
use super::{Producer, causes, settings};
use crate::faults::{Disruption, FaultState, Kind, Selection};
use crate::plan::{Plan, parse_fault};
use crate::rule::{Feed, Inputs, Origin, Rule, Sink, Source};
use crate::verdict::Cause;
use crate::{Output, Report, Settings};

pub(super) fn with_plan(text: &str, settings: Settings) -> Settings {
    let plan: Plan = text.parse().unwrap();
    let faults = Selection {
        timed: plan.faults,
        tail: plan.tail.map(|tail| tail.0),
        ..Selection::default()
    };
    Settings {
        duration: faults.duration_max(),
        faults,
        ..settings
    }
}

fn with_fault(fault: Value, settings: Settings) -> Settings {
    with_plan(
        &json!({"tail": "1s", "faults": [fault]}).to_string(),
        settings,
    )
}

/// Has read a to f, each of which needs a result.
fn consumer(fault: Value) -> Client {
    let rule = Some(Rule {
        origin: Origin::Topics(Inputs::one("orders")),
        sinks: vec![Sink::File],
        is_fan_out: false,
        is_exactly_once: false,
        may_drop: None,
    });
    let settings = Settings {
        rule,
        ..diagnosis::settings()
    };
    let mut client = Client::new(with_fault(fault, settings));
    client.find_coordinator();
    client.write("orders", "abcdef");
    client.process = Some(process(0));
    client.read("billing", "orders");
    client
}

/// The number of times that `act` runs until the first fault.
fn count_until_fault(client: &mut Client, act: impl Fn(&mut Client)) -> usize {
    let count = (1..200).find(|_| {
        act(client);
        !client.run.faults().is_empty()
    });
    count.expect("a fault")
}

pub(super) fn saved(report: &Report) -> String {
    Plan::default().with_only(report.saved_faults()).to_json()
}

#[test]
fn a_kill_comes_after_the_response_to_the_third_commit_of_its_group() {
    let on = json!({"request": "commit", "group": "billing", "nth": 3, "moment": "response"});
    let mut client = consumer(json!({"kind": "instance-kill", "on": on}));
    client.read("audit", "orders");
    (0..4).for_each(|_| client.commit(1));
    client.read("billing", "orders");
    assert_eq!(count_until_fault(&mut client, |client| client.commit(1)), 3);
    let outputs = client.run.take_outputs();
    assert!(matches!(
        outputs[outputs.len() - 3..],
        [
            Output::Send(..),
            Output::Disrupt(_, Disruption::Kill, _),
            Output::Close(_)
        ]
    ));
}

#[test]
fn a_count_that_is_reached_early_waits_for_the_time_of_its_fault() {
    let on = json!({"request": "commit", "nth": 2});
    let mut client = consumer(json!({"kind": "lost-response", "at": "3s", "on": on}));
    let count = count_until_fault(&mut client, |client| client.commit(1));
    assert!((8..=12).contains(&count), "{count}");
}

#[test]
fn the_write_with_an_id_loses_its_response() {
    let fault = json!({"kind": "lost-response", "on": {"topic": "invoices", "id": 17}});
    let mut client = Client::new(with_fault(fault, diagnosis::settings()));
    client.write_values("orders", &["17"]);
    client.write_values("invoices", &["16"]);
    assert!(client.run.faults().is_empty());
    client.write_values("invoices", &["18", "17"]);
    assert_eq!(client.run.faults().len(), 1);
}

#[test]
fn a_plan_names_a_record_by_its_position_unless_the_run_keeps_payloads() {
    for (keeps_payloads, name) in [(false, r#""record":2"#), (true, r#""id":"secret-2""#)] {
        let feed = Some(Feed {
            inputs: Inputs::one("orders"),
            rate: 10,
            source: Source::Numbered {
                value: "secret-{id}".to_owned(),
                keys: None,
            },
        });
        let settings = Settings {
            feed,
            keeps_payloads,
            ..diagnosis::settings()
        };
        let fault = json!({"kind": "lost-response", "on": {"record": 2}});
        let mut client = Client::new(with_fault(fault, settings));
        (0..4).for_each(|_| client.fetch(0));
        client.write_values("invoices", &["secret-1"]);
        assert!(client.run.faults().is_empty());
        client.write_values("invoices", &["secret-2"]);
        let plan = saved(&client.finish());
        assert!(plan.contains(name), "{plan}");
        assert_eq!(plan.contains("secret"), keeps_payloads);
        assert!(
            !plan.contains("shop"),
            "the client id may be random: {plan}"
        );
    }
}

#[test]
fn a_kill_waits_for_its_condition_and_saves_it() {
    for (condition, offset) in [
        ("committed-without-result", 6),
        ("received-without-commit", 0),
    ] {
        let on = json!({"request": "fetch", "condition": condition, "deadline": "10s"});
        let mut client = consumer(json!({"kind": "instance-kill", "on": on}));
        client.fetch(6);
        assert!(client.run.faults().is_empty());
        client.commit(offset);
        assert!(count_until_fault(&mut client, |client| client.fetch(6)) < 4);
        let report = client.finish();
        assert!(saved(&report).contains(condition) && report.unmet_conditions.is_empty());
    }
}

#[test]
fn a_corrected_application_gets_its_fault_after_the_deadline() {
    let on = json!({
        "request": "commit", "group": "billing", "nth": 1000,
        "condition": "committed-without-result", "deadline": "4s",
    });
    let fault = json!({"kind": "instance-kill", "on": on});
    let commits: fn(&mut Client) = |client| client.commit(6);
    let writes: fn(&mut Client) = |client| client.write("invoices", "a");
    for (act, counts, reason) in [
        (commits, 13..=17, "after its deadline"),
        (writes, 53..=57, "the planned request did not come"),
    ] {
        let mut client = consumer(fault.clone());
        b"abcdef"
            .chunks(1)
            .for_each(|id| client.run.on_processed(id));
        let count = count_until_fault(&mut client, act);
        assert!(counts.contains(&count), "{count}");
        client.process = Some(process(1));
        client.read("billing", "orders");
        client.commit(6);
        let report = client.finish();
        assert_eq!(report.verdict(), Verdict::Passed, "{:?}", report.lacking);
        assert_eq!(report.late_faults, 1);
        assert_eq!(report.unmet_conditions.len(), 1);
        assert!(report.planned[0].ends_with(reason), "{:?}", report.planned);
    }
}

#[test]
fn a_condition_without_a_deadline_expires_too() {
    let on = json!({"request": "commit", "condition": "committed-without-result"});
    let mut client = consumer(json!({"kind": "instance-kill", "on": on}));
    assert_eq!(
        count_until_fault(&mut client, |client| client.commit(0)),
        41
    );
}

#[test]
fn a_planned_fault_that_never_comes_makes_the_run_inconclusive() {
    let plan = r#"{"tail": "1s", "faults": [
        {"kind": "lost-response", "on": {"nth": 2}},
        {"kind": "coordinator-crash", "on": {"request": "commit", "group": "billing"}}
    ]}"#;
    let settings = with_plan(plan, settings(1, Kind::LostResponse));
    let report = Producer::new(settings, -1, true).retrying(|number| number.to_string());
    assert_eq!(
        report.lacking,
        [
            "a planned fault was never injected: kill the coordinator at the next commit of the group billing"
        ]
    );
}

#[test]
fn a_planned_kill_that_meets_an_idle_application_proves_nothing() {
    let plan = r#"{"tail": "1s", "faults": [
        {"kind": "lost-response", "on": {"request": "write"}},
        {"kind": "instance-kill", "at": "9s", "on": {"request": "commit"}}
    ]}"#;
    let mut client = Client::new(with_plan(plan, diagnosis::settings()));
    client.find_coordinator();
    (0..3).for_each(|_| client.write("orders", "a"));
    client.process = Some(process(0));
    client.read("billing", "orders");
    let is_killed = (0..200).any(|_| {
        client.commit(1);
        client.run.faults().len() == 2
    });
    let lacking = client.finish().lacking;
    assert!(is_killed && lacking.len() == 1, "{lacking:?}");
    assert!(lacking[0].starts_with("a planned fault came after the application's last record"));
}

#[test]
fn a_saved_plan_keeps_its_isolation_but_no_seed() {
    let text = r#"{"seed": 7, "isolated": true, "faults": [{"kind": "lost-response"}]}"#;
    let given: Plan = text.parse().unwrap();
    let text = given.with_only(given.faults.clone()).to_json();
    let plan: Plan = text.parse().unwrap();
    assert_eq!((plan.seed, plan.is_isolated), (None, true));
}

#[test]
fn a_saved_plan_repeats_the_faults_and_ends_soon_after_the_last() {
    let random = Settings {
        faults: Selection {
            kinds: Kind::defaults(),
            ..Selection::default()
        },
        duration: Some(25 * SECOND),
        ..settings(3, Kind::LostResponse)
    };
    let run = |settings| {
        let mut producer = Producer::new(settings, 1, false);
        for number in 0..1000 {
            if !producer.run.is_healed() {
                (0..200).any(|_| producer.send(0, &number.to_string()));
            }
        }
        (producer.run.now(), producer.run.finish(None))
    };
    let (_, first) = run(random.clone());
    assert!(first.faults.len() > 3 && causes(&first).contains(&Cause::AcksOne));
    assert_eq!(
        first.faults[first.suspects(first.findings[0].kind)[0]],
        first.findings[0].faults[0]
    );
    let text = saved(&first);
    assert_eq!(text.parse::<Plan>().unwrap().to_json(), text);

    let (end, second) = run(with_plan(&text, random));
    assert_eq!(second.fault_counts(), first.fault_counts());
    assert!(causes(&second).contains(&Cause::AcksOne) && second.lacking.is_empty());
    let last_end = second.faults.iter().map(|fault| fault.end()).max().unwrap();
    assert!((last_end + SECOND..last_end + 4 * SECOND).contains(&end));
}

#[test]
fn an_armed_fault_waits_comes_and_ends() {
    let mut client = Client::new(Settings {
        duration: None,
        ..diagnosis::settings()
    });
    let arm = |client: &mut Client, fault| client.run.arm(parse_fault(&fault).unwrap());
    client.write("orders", "a");
    let lost = json!({"kind": "lost-response", "on": {"request": "write", "nth": 2}});
    let (first, second) = (arm(&mut client, lost.clone()), arm(&mut client, lost));
    let (first, second) = (first.unwrap(), second.unwrap());
    client.write("orders", "b");
    assert_eq!(client.run.disarm(first), Some(FaultState::Disarmed));
    assert_eq!(client.run.fault_state(second), Some(FaultState::Waiting));
    client.write("orders", "c");
    assert!(matches!(
        client.run.disarm(second),
        Some(FaultState::Ended(_))
    ));

    client.run.end_faults();
    let pause = json!({"kind": "pause", "duration": "1s", "on": {"request": "write"}});
    let pause = arm(&mut client, pause).unwrap();
    client.write("orders", "c");
    let Some(FaultState::Injected(fault)) = client.run.fault_state(pause) else {
        panic!("it lasts for a second");
    };
    assert_eq!(
        fault.description,
        "pause of node 1 for 1.0 s, at a write by shop"
    );
    client.run.advance(client.run.now() + SECOND);
    assert_eq!(
        client.run.fault_state(pause),
        Some(FaultState::Ended(fault))
    );
    let error = arm(&mut client, json!({"kind": "power-cut", "node": 2})).unwrap_err();
    assert_eq!(error, "power-cut targets node 2, expected 1 to 1");
    let lacking = client.finish().lacking;
    assert!(lacking.iter().all(|reason| !reason.contains("planned")));
}

#[test]
fn an_error_in_a_fault_names_its_field() {
    for (kind, on, start) in [
        (
            "lost-response",
            json!({"request": "comit"}),
            "on.request: unknown variant",
        ),
        (
            "lost-response",
            json!({"request": "fetch"}),
            "on.request: lost-response can wait only",
        ),
        ("lost-response", json!({"nth": 0}), "on.nth: invalid value"),
        (
            "lost-response",
            json!({"moment": "response"}),
            "on.moment: ",
        ),
        (
            "lost-response",
            json!({"deadline": "soon"}),
            "on.deadline: invalid value",
        ),
        (
            "lost-response",
            json!({"client": "a"}),
            "on.client: unknown field",
        ),
        (
            "lost-response",
            json!({"group": "a", "id": 1}),
            "on.id: applies only to a write",
        ),
        (
            "lost-response",
            json!({"record": 1, "id": 1}),
            "on.id: name the record",
        ),
        ("lost-response", json!("commit"), "on: invalid type"),
        (
            "leader-crash",
            json!({"group": "a"}),
            "on.group: applies only to a commit",
        ),
        ("kill", json!({}), "kind: unknown fault"),
    ] {
        let plan = json!({"faults": [{"kind": kind, "on": on}]}).to_string();
        let error = plan.parse::<Plan>().unwrap_err();
        assert!(error.starts_with(&format!("faults[0]: {start}")), "{error}");
    }
}
