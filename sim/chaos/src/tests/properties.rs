//! Each property is held, violated or not exercised, and the user's check is one of them.

use trialog_base::collect::set_of;
use trialog_sim_base::Verdict;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::Fault;
use trialog_wire::ids::NodeId;
use trialog_wire::wire;

use super::diagnosis::Client;
use super::scope::{assert_lacks, send, write};
use super::{Producer, causes, settings};
use crate::faults::{Kind, Selection, Status};
use crate::plan::Plan;
use crate::rule::{Check, Feed, IdField, Inputs, Line, Source};
use crate::verdict::{Cause, CheckOutcome};
use crate::{Report, Settings};

pub(super) fn status(report: &Report, name: &str) -> Option<Status> {
    let mut properties = report.coverage.properties.iter();
    Some(properties.find(|property| property.name == name)?.status)
}

fn with_check(settings: Settings) -> Settings {
    Settings {
        check: Some(Check {
            inputs: Inputs::one("orders"),
        }),
        id_field: IdField::Value,
        ..settings
    }
}

#[test]
fn retries_hold_only_if_a_response_was_lost() {
    for (fault, is_idempotent, expected) in [
        (Kind::LeaderPowerCut, false, Status::NotExercised),
        (Kind::LostResponse, false, Status::Violated),
        (Kind::LostResponse, true, Status::Held),
    ] {
        let mut producer = Producer::new(settings(3, fault), -1, is_idempotent);
        write(&mut producer, 20);
        let report = producer.run.finish(None);
        assert_eq!(status(&report, "retries"), Some(expected));
        let has_held = status(&report, "durability") == Some(Status::Held);
        assert_eq!(has_held, fault == Kind::LeaderPowerCut);
        assert_eq!(
            report.verdict() == Verdict::Passed,
            expected != Status::Violated
        );
    }
}

#[test]
fn a_loss_violates_durability_and_has_a_path() {
    let mut producer = Producer::new(settings(3, Kind::LeaderIsolation), 1, false);
    write(&mut producer, 15);
    let report = producer.run.finish(None);
    assert_eq!(status(&report, "durability"), Some(Status::Violated));
    let path = report.findings[0].path.iter().map(|step| step.kind);
    assert_eq!(
        Vec::from_iter(path),
        ["sent", "fault", "acknowledged", "end"]
    );
}

#[test]
fn a_short_run_has_each_targeted_fault_before_any_other() {
    for seed in 1..=3 {
        let mut settings = settings(3, Kind::LostResponse);
        settings.seed = seed;
        settings.duration = Some(30 * SECOND);
        settings.faults.kinds = Kind::defaults();
        let mut producer = Producer::new(settings, -1, true);
        for number in 0.. {
            write_one(&mut producer, number);
            if producer.run.is_healed() {
                break;
            }
        }
        let kinds = Vec::from_iter(producer.run.faults().iter().map(|fault| &*fault.kind));
        assert_eq!(kinds[1], "lost-response", "{kinds:?}");
        assert!(kinds[2].starts_with("leader-"), "{kinds:?}");
        assert_eq!(set_of(&kinds).len(), kinds.len(), "{kinds:?}");
    }
}

fn write_one(producer: &mut Producer, number: i32) {
    assert!((0..200).any(|_| producer.send(number, &number.to_string())));
}

#[test]
fn the_users_check_decides() {
    let failed = CheckOutcome::Failed {
        runs: 2,
        output: None,
    };
    for (outcome, verdict, expected) in [
        (
            Some(CheckOutcome::Passed),
            Verdict::Passed,
            Some(Status::Held),
        ),
        (Some(failed), Verdict::Violated, Some(Status::Violated)),
        (
            Some(CheckOutcome::Undecided("it hung".to_owned())),
            Verdict::Inconclusive,
            None,
        ),
        (None, Verdict::Inconclusive, None),
    ] {
        let mut producer = Producer::new(with_check(settings(1, Kind::LostResponse)), -1, true);
        write(&mut producer, 20);
        let run = &mut producer.run;
        assert_eq!(run.check_deadline(), None);
        run.advance(20 * SECOND);
        assert!(run.check_deadline().is_some());
        assert_eq!(run.input_ids().count(), 20);
        outcome
            .into_iter()
            .for_each(|outcome| run.on_checked(outcome));
        let report = run.finish(None);
        assert_eq!(
            (report.verdict(), status(&report, "check")),
            (verdict, expected)
        );
    }
}

/// A counter that will overshoot passes through its right value first.
#[test]
fn the_check_waits_for_the_last_commit_and_blames_no_unfinished_work() {
    let mut settings = with_check(super::diagnosis::settings());
    settings.recovery.timeout = 90 * SECOND;
    for (exits, expected) in [(false, Some(Cause::CheckFailed)), (true, None)] {
        let mut client = Client::new(settings.clone());
        client.find_coordinator();
        client.write("orders", "abcdef");
        client.read("billing", "orders");
        client.commit(4);
        client.run.end_faults();
        client.run.advance(client.run.now() + 10 * SECOND);
        assert_eq!(client.run.check_deadline(), None);
        if exits {
            client.run.end(true);
        } else {
            client.commit(6);
        }
        client.run.advance(client.run.now() + 5 * SECOND);
        assert!(client.run.check_deadline().is_some());
        client.run.on_checked(CheckOutcome::Failed {
            runs: 1,
            output: None,
        });
        assert_eq!(causes(&client.finish()), Vec::from_iter(expected));
    }
}

#[test]
fn a_check_that_lacks_the_ids_decides_nothing() {
    let failed = CheckOutcome::Failed {
        runs: 1,
        output: None,
    };
    for (input, id_field, reason) in [
        ("invoices", IdField::Value, "invoices has no records"),
        ("orders", IdField::Header("absent".into()), "see --match"),
    ] {
        for outcome in [CheckOutcome::Passed, failed.clone()] {
            let mut client = Client::new(Settings {
                check: Some(Check {
                    inputs: Inputs::one(input),
                }),
                id_field: id_field.clone(),
                ..super::diagnosis::settings()
            });
            client.write("orders", "abc");
            client.run.on_checked(outcome);
            let report = client.finish();
            assert_eq!((causes(&report), status(&report, "check")), (vec![], None));
            assert!(report.lacking[0].contains(reason), "{:?}", report.lacking);
        }
    }
}

#[test]
fn the_check_blames_no_application_whose_input_still_grows() {
    for (pause, expected) in [(SECOND, None), (20 * SECOND, Some(Cause::CheckFailed))] {
        let mut client = Client::new(with_check(super::diagnosis::settings()));
        client.write("orders", "abc");
        client.run.end_faults();
        client.run.advance(client.run.now() + 10 * SECOND);
        assert!(client.run.check_deadline().is_some());
        client.write("orders", "d");
        client.run.advance(client.run.now() + pause);
        client.run.on_checked(CheckOutcome::Failed {
            runs: 1,
            output: None,
        });
        let report = client.run.finish(None);
        assert_eq!(causes(&report), Vec::from_iter(expected));
        assert_eq!(report.lacking[0].contains("--input"), expected.is_none());
    }
}

#[test]
fn the_requests_of_the_check_are_not_the_applications() {
    let mut run = Producer::new(with_check(settings(1, Kind::LostResponse)), -1, true).run;
    let conn = run.on_open_by_check(NodeId(1));
    send(&mut run, conn, 4, &wire::FetchRequest::default());
    run.advance(run.now() + SECOND);
    assert!(!run.take_outputs().is_empty() && run.is_waiting());
}

#[test]
fn a_run_passes_only_if_it_has_exercised_a_property_and_each_stated_one() {
    let mut producer = Producer::new(settings(3, Kind::Cluster(Fault::Pause)), -1, true);
    write(&mut producer, 60);
    assert_lacks(&mut producer.run, "no fault exercised a property");

    // A crash at a fetch tests that the group resumes, but not what it does with its records.
    for (has_check, verdict) in [(false, Verdict::Passed), (true, Verdict::Inconclusive)] {
        let mut settings = super::diagnosis::settings();
        settings.faults.kinds = [Kind::LeaderCrash].into();
        settings.feed = Some(Feed {
            inputs: Inputs::one("orders"),
            rate: 2,
            source: Source::Listed(vec![Line::default(); 2]),
        });
        settings.check = has_check.then(|| Check {
            inputs: Inputs::default(),
        });
        let mut client = Client::new(settings);
        client.find_coordinator();
        let conn = client.run.on_open(NodeId(1), None);
        send(&mut client.run, conn, 1, &wire::HeartbeatRequest::default());
        while !client.run.is_complete() {
            client.fetch(0);
        }
        if has_check {
            client.run.on_checked(CheckOutcome::Passed);
        }
        let report = client.finish();
        assert_eq!(status(&report, "liveness"), Some(Status::Held));
        assert_eq!(report.verdict(), verdict, "{:?}", report.lacking);
        assert_eq!(report.lacking.concat().contains("`check`"), has_check);
    }
}

#[test]
fn a_saved_plan_must_exercise_a_property_unless_it_has_exposed_a_finding() {
    for (field, verdict) in [
        ("", Verdict::Inconclusive),
        (r#""exposed": "lost","#, Verdict::Passed),
    ] {
        let pause = r#"{"kind": "pause", "at": "1s", "duration": "500ms"}"#;
        let text = format!(r#"{{{field} "tail": "1s", "faults": [{pause}]}}"#);
        let given: Plan = text.parse().unwrap();
        let saved = given.with_only(given.faults.clone()).to_json();
        let plan: Plan = saved.parse().unwrap();
        let mut settings = settings(3, Kind::LostResponse);
        settings.faults = Selection {
            timed: plan.faults,
            tail: plan.tail.map(|tail| tail.0),
            has_exposed_finding: plan.exposed.is_some(),
            ..Selection::default()
        };
        let mut producer = Producer::new(settings, -1, true);
        write(&mut producer, 60);
        let report = producer.run.finish(None);
        assert_eq!(report.verdict(), verdict, "{:?}", report.lacking);
        let mut reasons = report.lacking.iter();
        assert!(reasons.all(|reason| reason.contains("give the plan a fault")));
    }
}
