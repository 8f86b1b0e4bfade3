//! Runs in simulated time, with a scripted application.

mod aim;
mod anchors;
mod calls;
mod diagnosis;
mod effects;
mod handovers;
mod in_test;
mod inputs;
mod properties;
mod relays;
mod routes;
mod scope;

use bytes::Bytes;
use trialog_sim_base::Verdict;
use trialog_sim_base::clock::{EPOCH_MS, MILLISECOND, SECOND};
use trialog_sim_hosted::{Layout, Topic};
use trialog_wire::ids::{NodeId, ProducerId};
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::{self, ErrorCode, ProduceRequest};

use crate::faults::{Kind, Selection, Target};
use crate::plan::Plan;
use crate::rule::{IdField, Inputs, Origin, Rule, Sink};
use crate::verdict::Cause;
use crate::{Output, Process, RecoveryLimits, Report, Run, Settings};

const VERSION: i16 = 9;

fn settings(nodes: usize, fault: Kind) -> Settings {
    Settings {
        seed: 1,
        layout: Layout::new(nodes, &Default::default(), Default::default(), false).unwrap(),
        topics: vec![Topic {
            name: "orders".to_owned(),
            partitions: Some(1),
            ..Topic::default()
        }],
        faults: Selection {
            kinds: [fault].into(),
            ..Selection::default()
        },
        duration: Some(10 * SECOND),
        recovery: RecoveryLimits {
            timeout: 6 * SECOND,
            after_passing: 3 * SECOND,
        },
        check: None,
        instances: 1,
        calls: Default::default(),
        rule: None,
        outputs: Default::default(),
        id_field: IdField::Key,
        feed: None,
        allowed: Vec::new(),
        library: None,
        keeps_payloads: false,
    }
}

/// A producer that tries the next broker after each failure.
struct Producer {
    run: Run,
    brokers: i32,
    broker: i32,
    acks: i16,
    is_idempotent: bool,
    process: Option<Process>,
    /// The next value of a header that changes with every send.
    trace: Option<u32>,
}

impl Producer {
    fn new(settings: Settings, acks: i16, is_idempotent: bool) -> Producer {
        Producer {
            brokers: settings.layout.brokers() as i32,
            run: Run::start(settings, &[], EPOCH_MS).unwrap(),
            broker: 1,
            process: None,
            trace: None,
            acks,
            is_idempotent,
        }
    }

    fn send(&mut self, sequence: i32, value: &str) -> bool {
        let options = match self.is_idempotent {
            true => BatchOptions {
                attributes: 0,
                producer_id: ProducerId(7),
                producer_epoch: 0,
                base_sequence: sequence,
            },
            false => BatchOptions::default(),
        };
        self.trace = self.trace.map(|trace| trace + 1);
        let record = RecordToWrite {
            headers: Vec::from_iter(
                self.trace
                    .map(|trace| ("trace".to_owned(), Some(trace.to_string().into()))),
            ),
            timestamp: EPOCH_MS,
            value: Some(Bytes::from(value.to_owned())),
            ..Default::default()
        };
        let data = PartitionProduceData {
            records: Some(encode_batch(options, &[record])),
            ..Default::default()
        };
        let topic = TopicProduceData {
            name: "orders".into(),
            partition_data: vec![data],
            ..Default::default()
        };
        let request = ProduceRequest {
            acks: self.acks,
            timeout_ms: 1000,
            topic_data: vec![topic],
            ..Default::default()
        };
        let conn = self.run.on_open(NodeId(self.broker), self.process);
        self.run.on_bytes(
            conn,
            &wire::request_frame(VERSION, 1, Some("shop".into()), &request)
                .unwrap()
                .to_bytes(),
        );
        self.run.advance(self.run.now() + 200 * MILLISECOND);
        self.run.on_close(conn);
        let is_acknowledged = self.run.take_outputs().into_iter().any(|output| {
            let Output::Send(_, frame) = output else {
                return false;
            };
            let (_, response) =
                wire::decode_response::<ProduceRequest>(frame.slice(4..), VERSION).unwrap();
            response.responses[0].partition_responses[0].error_code == ErrorCode::NONE
        });
        if !is_acknowledged {
            self.broker = self.broker % self.brokers + 1;
        }
        is_acknowledged
    }

    fn retrying(mut self, value: fn(i32) -> String) -> Report {
        for sequence in 0..60 {
            assert!((0..200).any(|_| self.send(sequence, &value(sequence))));
        }
        self.run.finish(None)
    }
}

fn causes(report: &Report) -> Vec<Cause> {
    report
        .findings
        .iter()
        .map(|finding| finding.cause)
        .collect()
}

#[test]
fn a_failover_loses_only_records_with_weak_acks() {
    for fault in [Kind::LeaderIsolation, Kind::LeaderPowerCut] {
        let report =
            Producer::new(settings(3, fault), 1, false).retrying(|number| number.to_string());
        let finding = report.violation().unwrap();
        assert_eq!(
            (
                finding.cause,
                finding.client.as_deref(),
                finding.faults[0].kind.as_str()
            ),
            (Cause::AcksOne, Some("shop"), fault.name())
        );
        let report =
            Producer::new(settings(3, fault), -1, true).retrying(|number| number.to_string());
        assert_eq!(report.verdict(), Verdict::Passed, "{:?}", report.findings);
    }
}

#[test]
fn equal_records_are_duplicates_only_if_a_retry_has_stored_them_twice() {
    let run = |is_idempotent| {
        Producer::new(settings(1, Kind::LostResponse), -1, is_idempotent)
            .retrying(|_| "same".to_owned())
    };
    let report = run(false);
    assert_eq!(causes(&report), [Cause::RetryWithoutIdempotence]);
    assert_eq!(report.findings[0].count, report.faults.len() as u64);
    assert_eq!(run(true).verdict(), Verdict::Passed);
}

#[test]
fn a_failed_send_is_abandoned_or_overtaken() {
    for (retries_later, cause) in [(false, Cause::NoRetry), (true, Cause::OvertakenRetry)] {
        let mut producer = Producer::new(settings(3, Kind::LeaderPowerCut), -1, false);
        let failed =
            Vec::from_iter((0..80).filter(|number| !producer.send(0, &number.to_string())));
        for number in failed.into_iter().filter(|_| retries_later) {
            assert!(producer.send(0, &number.to_string()));
        }
        assert_eq!(causes(&producer.run.finish(None)), [cause]);
    }
}

#[test]
fn the_same_seed_and_requests_give_the_same_run() {
    let run = |seed| {
        let faults = Selection {
            kinds: Kind::defaults(),
            ..Selection::default()
        };
        let report = Producer::new(
            Settings {
                seed,
                faults,
                ..settings(3, Kind::LostResponse)
            },
            -1,
            true,
        )
        .retrying(|number| number.to_string());
        (report.hash, report.faults)
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1).1, run(2).1);
}

#[test]
fn a_run_without_a_client_or_a_fault_is_inconclusive() {
    for records in [0, 1] {
        let mut producer = Producer::new(settings(1, Kind::LostResponse), -1, true);
        assert!((0..records).all(|number| producer.send(number, "only")));
        assert_eq!(producer.run.finish(None).verdict(), Verdict::Inconclusive);
    }
}

#[test]
fn a_rule_counts_the_results_of_each_record() {
    for (results, is_exactly_once, expected) in [
        (1, true, None),
        (2, false, None),
        (2, true, Some(Cause::ExternalEffect)),
        (0, false, Some(Cause::NotProcessed)),
    ] {
        let rule = Some(Rule {
            origin: Origin::Topics(Inputs::one("orders")),
            sinks: vec![Sink::File],
            is_fan_out: false,
            may_drop: None,
            is_exactly_once,
        });
        let mut producer = Producer::new(
            Settings {
                rule,
                id_field: IdField::Value,
                ..settings(1, Kind::LostResponse)
            },
            -1,
            true,
        );
        for number in 0..30 {
            assert!((0..3).any(|_| producer.send(number, &number.to_string())));
            (0..if number == 5 { results } else { 1 })
                .for_each(|_| producer.run.on_processed(number.to_string().as_bytes()));
        }
        producer.run.advance(60 * SECOND);
        let report = producer.run.finish(None);
        assert_eq!(causes(&report), Vec::from_iter(expected));
        assert!(
            report.lacking.is_empty() && report.findings.iter().all(|finding| finding.count == 1)
        );
    }
}

#[test]
fn a_plan_of_the_simulator_loses_records_of_an_application() {
    let plan: Plan = include_str!("../../examples/acks-1.json")
        .replace("topic-0", "orders")
        .parse()
        .unwrap();
    assert_eq!(
        plan.faults[0].node,
        Some(Target::Leader("orders".to_owned(), 0))
    );
    let faults = Selection {
        kinds: plan.kinds.unwrap(),
        timed: plan.faults,
        ..Selection::default()
    };
    let mut producer = Producer::new(
        Settings {
            faults,
            duration: Some(25 * SECOND),
            ..settings(3, Kind::LostResponse)
        },
        1,
        false,
    );
    assert!((0..100).all(|number| (0..50).any(|_| producer.send(0, &number.to_string()))));
    assert_eq!(causes(&producer.run.finish(None)), [Cause::AcksOne]);
    let error = r#"{"faults": ["disks-wiped"]}"#.parse::<Plan>().unwrap_err();
    assert!(
        error.starts_with("faults[0]: only `trialog sim` has"),
        "{error}"
    );
}
