//! A run passes only if it has tested something, and no cleanup hides a finding.

use std::collections::BTreeSet;

use trialog_sim_base::clock::{EPOCH_MS, MILLISECOND, SECOND};
use trialog_sim_base::{Verdict, message};
use trialog_sim_hosted::Layout;
use trialog_wire::ids::{ConnId, NodeId};
use trialog_wire::wire::{self, ErrorCode, Request};

use super::{Producer, causes, settings};
use crate::faults::{Disruption, Kind};
use crate::rule::{IdField, Inputs, Origin, Rule, Sink};
use crate::verdict::Cause;
use crate::{Output, Process, Run, Settings};

pub(super) fn process(incarnation: u32) -> Process {
    Process {
        instance: 1,
        incarnation,
    }
}

pub(super) fn send<R: Request>(run: &mut Run, conn: ConnId, version: i16, request: &R) {
    let frame = wire::request_frame(version, 1, Some("shop".into()), request).unwrap();
    run.on_bytes(conn, &frame.to_bytes());
}

fn call<R: Request>(run: &mut Run, broker: i32, version: i16, request: &R) -> R::Response {
    let conn = run.on_open(NodeId(broker), None);
    send(run, conn, version, request);
    for _ in 0..6000 {
        run.advance(run.now() + 10 * MILLISECOND);
        for output in run.take_outputs() {
            if let Output::Send(_, frame) = output {
                return wire::decode_response::<R>(frame.slice(4..), version)
                    .unwrap()
                    .1;
            }
        }
    }
    panic!("no response");
}

fn await_coordinator(run: &mut Run) {
    call(
        run,
        1,
        0,
        &message!(FindCoordinatorRequest {
            key: "group".into()
        }),
    );
    run.advance(run.now() + SECOND);
}

fn commit(committed_offset: i64) -> wire::OffsetCommitRequest {
    let partitions = vec![message!(
        offset_commit_request::OffsetCommitRequestPartition { committed_offset }
    )];
    let topics = vec![message!(offset_commit_request::OffsetCommitRequestTopic {
        name: "orders".into(),
        partitions
    })];
    message!(OffsetCommitRequest {
        group_id: "group".into(),
        generation_id_or_member_epoch: -1,
        topics
    })
}

fn delete_topic(producer: &mut Producer) {
    let request = message!(DeleteTopicsRequest {
        topic_names: vec!["orders".into()],
        timeout_ms: 30_000
    });
    let response = call(&mut producer.run, producer.broker, 4, &request);
    assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
}

fn delete_records(producer: &mut Producer) {
    let partitions = vec![message!(delete_records_request::DeleteRecordsPartition {
        offset: -1
    })];
    let topics = vec![message!(delete_records_request::DeleteRecordsTopic {
        name: "orders".into(),
        partitions
    })];
    let request = message!(DeleteRecordsRequest {
        topics,
        timeout_ms: 30_000
    });
    let response = call(&mut producer.run, producer.broker, 1, &request);
    assert!(response.topics[0].partitions[0].low_watermark > 0);
}

fn assert_expired(producer: &mut Producer) {
    let partitions = vec![message!(list_offsets_request::ListOffsetsPartition {
        timestamp: -2
    })];
    let topics = vec![message!(list_offsets_request::ListOffsetsTopic {
        name: "orders".into(),
        partitions
    })];
    let response = call(
        &mut producer.run,
        producer.broker,
        1,
        &message!(ListOffsetsRequest {
            replica_id: -1,
            topics
        }),
    );
    assert!(response.topics[0].partitions[0].offset > 0);
}

pub(super) fn write(producer: &mut Producer, records: i32) {
    for number in 0..records {
        assert!((0..200).any(|_| producer.send(number, &number.to_string())));
    }
}

fn repeat_until_healed<R: Request>(
    run: &mut Run,
    process: Option<Process>,
    version: i16,
    request: &R,
) {
    while !run.is_healed() {
        let conn = run.on_open(NodeId(1), process);
        send(run, conn, version, request);
        run.advance(run.now() + SECOND);
        run.on_close(conn);
        run.take_outputs();
    }
}

pub(super) fn assert_lacks(run: &mut Run, start: &str) {
    let lacking = run.finish(None).lacking;
    assert!(
        lacking.iter().any(|reason| reason.starts_with(start)),
        "{lacking:?}"
    );
}

#[test]
fn no_cleanup_hides_a_loss_or_invents_one() {
    let lasting = Settings {
        duration: Some(3 * SECOND),
        ..settings(3, Kind::LeaderIsolation)
    };
    let retention = [
        "log.retention.ms",
        "log.retention.check.interval.ms",
        "log.initial.task.delay.ms",
    ]
    .map(|name| (name.to_owned(), "20".to_owned()));
    let expiring = Settings {
        layout: Layout::new(3, &Default::default(), retention.into(), false).unwrap(),
        ..lasting.clone()
    };
    // With 15 records, the script ends while its leader is still isolated.
    let cases: [(&Settings, i32, fn(&mut Producer)); 5] = [
        (&lasting, 15, |_| ()),
        (&lasting, 15, delete_topic),
        (&lasting, 60, delete_topic),
        (&lasting, 60, delete_records),
        (&expiring, 100, assert_expired),
    ];
    for (case, (settings, records, clean_up)) in cases.into_iter().enumerate() {
        let run = |acks| {
            let mut producer = Producer::new(settings.clone(), acks, acks == -1);
            write(&mut producer, records);
            clean_up(&mut producer);
            producer.run.finish(None)
        };
        assert_eq!(causes(&run(1)), [Cause::AcksOne], "case {case}");
        let safe = run(-1);
        assert_eq!(
            safe.verdict(),
            Verdict::Passed,
            "case {case}: {:?} {:?}",
            safe.findings,
            safe.lacking
        );
    }
}

#[test]
fn a_deletion_does_not_excuse_failed_sends() {
    let mut producer = Producer::new(settings(3, Kind::LostResponse), -1, false);
    write(&mut producer, 20);
    let leader = producer.broker;
    producer.broker = leader % 3 + 1;
    assert!(!producer.send(0, "given up"));
    delete_topic(&mut producer);
    assert_lacks(&mut producer.run, "1 record had failed");
}

#[test]
fn faults_after_the_last_record_cover_nothing() {
    let mut settings = settings(1, Kind::LostResponse);
    settings.faults.cover_within = Some(60 * SECOND);
    settings.duration = Some(30 * SECOND);
    let mut producer = Producer::new(settings, -1, true);
    await_coordinator(&mut producer.run);
    call(&mut producer.run, 1, 7, &commit(0));
    write(&mut producer, 60);
    let run = &mut producer.run;
    run.advance(run.now() + 6 * SECOND);
    repeat_until_healed(run, None, 7, &commit(0));
    assert!(run.now() < 60 * SECOND);
    assert_lacks(run, "--until-covered still lacked 1 fault");
}

#[test]
fn faults_resume_for_a_request_that_first_comes_in_the_recovery() {
    let mut settings = settings(1, Kind::LostResponse);
    settings.faults.cover_within = Some(60 * SECOND);
    let mut producer = Producer::new(settings, -1, true);
    repeat_until_healed(&mut producer.run, None, 4, &wire::FetchRequest::default());
    write(&mut producer, 20);
    let report = producer.run.finish(None);
    assert_eq!(report.verdict(), Verdict::Passed, "{:?}", report.lacking);
}

#[test]
fn a_single_write_does_not_starve_the_other_faults() {
    let mut settings = settings(1, Kind::LostResponse);
    settings.faults.kinds.insert(Kind::LeaderCrash);
    settings.duration = Some(60 * SECOND);
    settings.faults.cover_within = settings.duration;
    let mut producer = Producer::new(settings, -1, true);
    producer.process = Some(process(0));
    write(&mut producer, 1);
    let run = &mut producer.run;
    run.on_terminated(process(0));
    repeat_until_healed(run, Some(process(1)), 4, &wire::FetchRequest::default());
    assert!(run.faults().len() > 1, "{:?}", run.faults());
}

#[test]
fn a_run_that_disrupts_no_instance_is_inconclusive() {
    let mut settings = settings(1, Kind::LostResponse);
    settings
        .faults
        .kinds
        .insert(Kind::Instance(Disruption::Kill));
    let mut producer = Producer::new(settings, -1, true);
    write(&mut producer, 20);
    assert_lacks(&mut producer.run, "no instance was disrupted");
}

#[test]
fn a_deleted_group_and_input_hide_no_missing_result() {
    let rule = Rule {
        origin: Origin::Topics(Inputs::one("orders")),
        sinks: vec![Sink::File],
        is_fan_out: false,
        is_exactly_once: false,
        may_drop: None,
    };
    let settings = Settings {
        rule: Some(rule),
        id_field: IdField::Value,
        ..settings(1, Kind::LostResponse)
    };
    let mut producer = Producer::new(settings, -1, true);
    write(&mut producer, 20);
    let run = &mut producer.run;
    run.end_faults();
    (1..20).for_each(|id| run.on_processed(id.to_string().as_bytes()));
    await_coordinator(run);
    call(run, 1, 7, &commit(20));
    call(
        run,
        1,
        1,
        &message!(DeleteGroupsRequest {
            groups_names: vec!["group".into()]
        }),
    );
    let topics = Some(vec![message!(
        offset_fetch_request::OffsetFetchRequestTopic {
            name: "orders".into(),
            partition_indexes: vec![0]
        }
    )]);
    let offsets = call(
        run,
        1,
        5,
        &message!(OffsetFetchRequest {
            group_id: "group".into(),
            topics
        }),
    );
    assert_eq!(offsets.topics[0].partitions[0].committed_offset, -1);
    delete_topic(&mut producer);
    let report = producer.run.finish(None);
    assert_eq!(
        report
            .violation()
            .map(|finding| (finding.kind, finding.count)),
        Some(("missing", 1))
    );
}

#[test]
fn kills_wait_for_an_instance_that_starts_slowly() {
    for (cover_within, verdict) in [
        (None, Verdict::Inconclusive),
        (Some(11 * SECOND), Verdict::Inconclusive),
        (Some(60 * SECOND), Verdict::Passed),
    ] {
        let mut settings = settings(1, Kind::Instance(Disruption::Kill));
        settings.faults.cover_within = cover_within;
        settings.id_field = IdField::Value;
        settings.outputs.topics.push("orders".to_owned());
        settings.outputs.is_unique = true;
        let mut producer = Producer::new(settings, -1, true);
        let mut incarnation = 0;
        let mut started_at = producer.run.now();
        let mut sequence = 0;
        while !producer.run.is_complete() {
            let faults = producer.run.faults().len();
            producer.process = Some(process(incarnation));
            let conn = producer.run.on_open(NodeId(1), producer.process);
            send(&mut producer.run, conn, 4, &wire::FetchRequest::default());
            producer.run.on_close(conn);
            let is_working = producer.run.now() > started_at + 10 * SECOND;
            if is_working {
                assert!(producer.send(sequence, &sequence.to_string()));
                sequence += 1;
            }
            producer.run.advance(producer.run.now() + 200 * MILLISECOND);
            if producer.run.faults().len() > faults {
                assert!(is_working);
                producer.run.on_terminated(process(incarnation));
                incarnation += 1;
                started_at = producer.run.now();
            }
        }
        let report = producer.run.finish(None);
        assert_eq!(report.verdict(), verdict, "{:?}", report.lacking);
        assert_eq!(
            report
                .coverage
                .covered
                .contains(&"at a write: instance-kill".to_owned()),
            verdict == Verdict::Passed
        );
    }
}

#[test]
fn faults_that_meet_only_fetches_do_not_test_a_producer() {
    let mut settings = settings(1, Kind::LostResponse);
    settings.faults.kinds.insert(Kind::LeaderCrash);
    let mut producer = Producer::new(settings, -1, true);
    while !producer.run.is_healed() {
        let conn = producer.run.on_open(NodeId(1), None);
        send(&mut producer.run, conn, 4, &wire::FetchRequest::default());
        producer.run.on_close(conn);
        producer.run.advance(producer.run.now() + SECOND);
    }
    write(&mut producer, 3);
    let report = producer.run.finish(None);
    assert!(
        report.lacking[0].starts_with("no fault met a write"),
        "{:?}",
        report.lacking
    );
}

#[test]
fn a_killed_member_leaves_although_it_never_sent_its_id() {
    let join = message!(JoinGroupRequest {
        group_id: "group".into(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        protocol_type: "test".into(),
        protocols: vec![message!(join_group_request::JoinGroupRequestProtocol {
            name: "range".into()
        })]
    });
    // It is killed before the response, or after it.
    for lifetime in [10 * MILLISECOND, SECOND] {
        let mut run = Run::start(settings(1, Kind::LostResponse), &[], EPOCH_MS).unwrap();
        await_coordinator(&mut run);
        let conn = run.on_open(NodeId(1), Some(process(0)));
        send(&mut run, conn, 2, &join);
        run.advance(run.now() + lifetime);
        run.on_close(conn);
        run.on_terminated(process(0));
        let killed_at = run.now();
        run.advance(killed_at + SECOND);
        run.take_outputs();
        assert_eq!(call(&mut run, 1, 2, &join).members.len(), 1);
        assert!(run.now() < killed_at + 3 * SECOND);
    }
}

#[test]
fn binary_ids_that_look_like_white_space_differ() {
    let ids = [
        &b"\x08\x09"[..],
        b"\x08\x0a",
        b"\x09",
        b"\x0a",
        b"7",
        b" 7\n",
    ]
    .map(crate::history::Id::of);
    assert_eq!(BTreeSet::from(ids).len(), 5);
}
