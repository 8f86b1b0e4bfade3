//! Records that are lost or repeated between two processes, although no group has committed them early.

use serde_json::json;
use trialog_sim_base::clock::SECOND;
use trialog_wire::ids::NodeId;
use trialog_wire::wire::HeartbeatRequest;

use super::causes;
use super::diagnosis::{Client, detail};
use super::inputs::settings;
use super::scope::{process, send};
use crate::faults::{Disruption, Kind};
use crate::plan::parse_fault;
use crate::rule::{Inputs, Sink};
use crate::verdict::Cause;
use crate::{Process, Settings};

/// Its process has received a to f, and has written the results of a and b.
fn first_process(settings: Settings) -> Client {
    let mut client = Client::new(settings);
    client.find_coordinator();
    client.write("orders", "abcdef");
    client.process = Some(process(0));
    client.read("shop", "orders");
    client.write("invoices", "ab");
    client
}

fn restart(client: &mut Client) {
    client.run.on_terminated(process(0));
    client.process = Some(process(1));
}

#[test]
fn a_consumer_that_skips_a_redelivery_is_not_advised_to_commit_later() {
    for (committed, cause) in [
        (2, Cause::SkippedRedelivery),
        (3, Cause::CommitBeforeProcessing),
    ] {
        let mut client = first_process(settings(Inputs::one("orders")));
        client.commit(committed);
        restart(&mut client);
        client.read_from("shop", "orders", committed);
        client.write("invoices", "ef");
        client.commit(6);
        assert_eq!(causes(&client.finish()), [cause]);
    }
}

#[test]
fn a_consumer_with_its_own_offsets_has_not_stopped_if_it_resumes_too_late() {
    for (position, cause) in [(4, Cause::SavedPositionAhead), (2, Cause::NotProcessed)] {
        let mut client = first_process(settings(Inputs::one("orders")));
        restart(&mut client);
        client.fetch(position);
        client.write("invoices", "ef");
        assert_eq!(causes(&client.finish()), [cause]);
    }
}

#[test]
fn the_kill_of_a_buffer_is_named_however_late_it_comes() {
    let mut settings = settings(Inputs::one("orders"));
    settings.faults.kinds = [Kind::Instance(Disruption::Kill)].into();
    settings.duration = Some(60 * SECOND);
    let mut client = first_process(settings);
    client.run.advance(client.run.now() + 15 * SECOND);
    assert!((0..160).any(|_| {
        client.commit(6);
        !client.run.faults().is_empty()
    }));
    restart(&mut client);
    let report = client.finish();
    assert_eq!(causes(&report), [Cause::CommitBeforeProcessing]);
    assert_eq!(report.findings[0].faults, report.faults);
}

fn arm(client: &mut Client, fault: &serde_json::Value) {
    client.run.arm(parse_fault(fault).unwrap()).unwrap();
}

#[test]
fn only_a_result_after_the_pause_is_that_of_a_zombie() {
    for (is_paused, is_stored_before, cause, advice) in [
        (true, false, Cause::Zombie, "Fence"),
        (true, true, Cause::ExternalEffect, "Store each"),
        (
            false,
            true,
            Cause::EffectRepeatedInProcess,
            "Give each call",
        ),
    ] {
        let mut settings = settings(Inputs::one("orders"));
        settings.instances = 2;
        settings.rule.as_mut().unwrap().sinks = vec![Sink::Command];
        let mut client = Client::new(settings);
        client.find_coordinator();
        client.write("orders", "a");
        client.process = Some(process(0));
        client.read("shop", "orders");
        if is_stored_before {
            client.run.on_processed(b"a");
        }
        if is_paused {
            let pause = json!({"kind": "instance-pause", "duration": "5s", "on": {}});
            arm(&mut client, &pause);
            client.fetch(1);
            client.run.on_processed_read(client.run.now());
            client.process = Some(Process {
                instance: 2,
                incarnation: 0,
            });
            client.read("shop", "orders");
        }
        client.commit(1);
        client.run.clear_processed();
        (0..2).for_each(|_| client.run.on_processed(b"a"));
        let report = client.finish();
        assert_eq!(causes(&report), [cause]);
        assert!(detail(&report, "change").starts_with(advice));
        assert_eq!(
            report.findings[0].client.as_deref(),
            Some("shop (instance 1)")
        );
    }
}

#[test]
fn the_path_of_a_stalled_record_has_every_fault_and_the_last_error() {
    let mut client = Client::new(super::diagnosis::settings());
    client.find_coordinator();
    client.write("orders", "a");
    client.read("shop", "orders");
    for kind in ["slow-disk", "lost-response"] {
        arm(&mut client, &json!({ "kind": kind }));
    }
    client.write("orders", "b");
    client.run.advance(client.run.now() + 3 * SECOND);
    let heartbeat = HeartbeatRequest {
        group_id: "shop".into(),
        member_id: "gone".into(),
        ..Default::default()
    };
    let conn = client.run.on_open(NodeId(1), None);
    send(&mut client.run, conn, 1, &heartbeat);
    client.run.advance(client.run.now() + 30 * SECOND);
    let report = client.finish();
    assert_eq!(causes(&report), [Cause::StalledGroup]);
    let finding = &report.findings[0];
    let steps = |kind| finding.path.iter().filter(move |step| step.kind == kind);
    assert_eq!(steps("fault").count(), 2, "{:?}", finding.path);
    assert_eq!(
        steps("error").next_back().unwrap().text,
        "the last error of shop for Heartbeat: UNKNOWN_MEMBER_ID, from node 1"
    );
    let is_observed = |label| finding.observations().iter().any(|line| line.0 == label);
    assert!(is_observed("path") && !is_observed("cause") && !is_observed("fault"));
}
