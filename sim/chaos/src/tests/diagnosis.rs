//! Replays the wire patterns of real libraries, and checks the culprit and the advice.

use bytes::Bytes;
use trialog_sim_base::clock::{EPOCH_MS, MILLISECOND, SECOND};
use trialog_sim_hosted::Topic;
use trialog_wire::ids::{NodeId, ProducerId};
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::offset_fetch_request::OffsetFetchRequestTopic;
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::{self, ProduceRequest, Request};

use super::causes;
use crate::faults::{Kind, Selection};
use crate::library::{LIBRARIES, Library};
use crate::rule::{IdField, Inputs, Origin, Rule, Sink};
use crate::verdict::{Cause, Culprit};
use crate::{Process, Report, Run, Settings};

/// A client of one broker without faults. It loses responses by closing its connection.
pub(super) struct Client {
    pub run: Run,
    pub id: &'static str,
    group: &'static str,
    /// The topic that it reads.
    input: &'static str,
    topic: &'static str,
    producer: ProducerId,
    epoch: i16,
    timestamp: i64,
    pub process: Option<Process>,
    is_transactional: bool,
}

pub(super) fn settings() -> Settings {
    let topic = |name: &str| Topic {
        name: name.to_owned(),
        partitions: Some(1),
        ..Topic::default()
    };
    Settings {
        faults: Selection::default(),
        topics: vec![topic("orders"), topic("invoices")],
        id_field: IdField::Value,
        keeps_payloads: true,
        ..super::settings(1, Kind::LostResponse)
    }
}

impl Client {
    pub fn new(settings: Settings) -> Client {
        Client {
            run: Run::start(settings, &[], EPOCH_MS).unwrap(),
            id: "shop",
            group: "billing",
            input: "orders",
            topic: "orders",
            producer: ProducerId(7),
            epoch: 0,
            timestamp: EPOCH_MS,
            process: None,
            is_transactional: false,
        }
    }

    fn with_software(mut self, name: &'static str, version: &'static str) -> Client {
        let request = wire::ApiVersionsRequest {
            client_software_name: name.into(),
            client_software_version: version.into(),
            ..Default::default()
        };
        self.call(3, &request);
        self
    }

    fn with_versions(mut self, api_versions: i16, metadata: i16) -> Client {
        self.call(api_versions, &wire::ApiVersionsRequest::default());
        self.call(metadata, &wire::MetadataRequest::default());
        self
    }

    /// Has fetched the records a to f, which must reach `invoices`.
    fn pipeline(version: &'static str, is_exactly_once: bool) -> Client {
        Client::with_rule(
            Origin::Topics(Inputs::one("orders")),
            version,
            is_exactly_once,
        )
    }

    fn with_rule(origin: Origin, version: &'static str, is_exactly_once: bool) -> Client {
        let rule = Some(Rule {
            origin,
            sinks: vec![Sink::Topic("invoices".to_owned())],
            is_fan_out: false,
            may_drop: None,
            is_exactly_once,
        });
        let mut client = Client::new(Settings { rule, ..settings() })
            .with_software("confluent-kafka-python", version);
        client.find_coordinator();
        client.send(0, "abcdef");
        client.fetch(0);
        client.fetch(6);
        client.topic = "invoices";
        client
    }

    pub fn find_coordinator(&mut self) {
        let request = wire::FindCoordinatorRequest {
            key: "billing".into(),
            ..Default::default()
        };
        self.exchange(1, &request, SECOND);
    }

    /// Writes a record for each letter, without idempotence.
    pub fn write(&mut self, topic: &'static str, letters: &str) {
        self.write_values(topic, &split(letters));
    }

    pub fn write_values(&mut self, topic: &'static str, values: &[&str]) {
        self.topic = topic;
        self.producer = ProducerId::NONE;
        self.epoch = -1;
        self.call(8, &self.batch_of(-1, values));
    }

    /// The same as [`Client::write`], but the broker rejects the request.
    pub fn write_in_vain(&mut self, topic: &'static str, letters: &str) {
        self.topic = topic;
        self.producer = ProducerId::NONE;
        self.epoch = -1;
        let mut request = self.batch(-1, letters);
        request.acks = 2;
        self.call(8, &request);
    }

    /// Fetches all of a topic. The next commits are this group's.
    pub fn read(&mut self, group: &'static str, topic: &'static str) {
        self.read_from(group, topic, 0);
    }

    pub fn read_from(&mut self, group: &'static str, topic: &'static str, offset: i64) {
        self.group = group;
        self.input = topic;
        self.fetch_committed();
        self.fetch(offset);
    }

    fn exchange<R: Request>(&mut self, version: i16, request: &R, timeout: u64) {
        let frame = wire::request_frame(version, 1, Some(self.id.into()), request).unwrap();
        let conn = self.run.on_open(NodeId(1), self.process);
        self.run.advance(self.run.now() + 50 * MILLISECOND);
        self.run.on_bytes(conn, &frame.to_bytes());
        self.run.advance(self.run.now() + timeout);
        self.run.on_close(conn);
    }

    fn call<R: Request>(&mut self, version: i16, request: &R) {
        self.exchange(version, request, 200 * MILLISECOND);
    }

    /// Each letter is a record.
    fn batch(&self, sequence: i32, letters: &str) -> ProduceRequest {
        self.batch_of(sequence, &split(letters))
    }

    fn batch_of(&self, sequence: i32, values: &[&str]) -> ProduceRequest {
        let options = BatchOptions {
            attributes: i16::from(self.is_transactional) << 4,
            producer_id: self.producer,
            producer_epoch: self.epoch,
            base_sequence: sequence,
        };
        let records = values.iter().map(|value| RecordToWrite {
            timestamp: self.timestamp,
            key: Some("customer".into()),
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
            ..Default::default()
        });
        let data = PartitionProduceData {
            records: Some(encode_batch(options, &Vec::from_iter(records))),
            ..Default::default()
        };
        let topic = TopicProduceData {
            name: self.topic.into(),
            partition_data: vec![data],
            ..Default::default()
        };
        ProduceRequest {
            transactional_id: self.is_transactional.then(|| "billing".into()),
            acks: -1,
            timeout_ms: 1000,
            topic_data: vec![topic],
            ..Default::default()
        }
    }

    fn send(&mut self, sequence: i32, letters: &str) {
        self.call(8, &self.batch(sequence, letters));
    }

    fn send_without_response(&mut self, sequence: i32, letters: &str) {
        self.exchange(8, &self.batch(sequence, letters), 0);
    }

    pub fn fetch(&mut self, fetch_offset: i64) {
        let partitions = vec![FetchPartition {
            fetch_offset,
            partition_max_bytes: 10_000,
            ..Default::default()
        }];
        let topics = vec![FetchTopic {
            topic: self.input.into(),
            partitions,
            ..Default::default()
        }];
        self.call(
            11,
            &wire::FetchRequest {
                topics,
                ..Default::default()
            },
        );
    }

    pub fn commit(&mut self, offset: i64) {
        self.commit_in_generation(offset, -1);
    }

    /// The group has no members, so it rejects any generation but -1.
    pub fn commit_in_generation(&mut self, committed_offset: i64, generation: i32) {
        let partitions = vec![OffsetCommitRequestPartition {
            committed_offset,
            ..Default::default()
        }];
        let topics = vec![OffsetCommitRequestTopic {
            name: self.input.into(),
            partitions,
            ..Default::default()
        }];
        self.call(
            7,
            &wire::OffsetCommitRequest {
                group_id: self.group.into(),
                generation_id_or_member_epoch: generation,
                topics,
                ..Default::default()
            },
        );
    }

    fn fetch_committed(&mut self) {
        let topics = Some(vec![OffsetFetchRequestTopic {
            name: self.input.into(),
            partition_indexes: vec![0],
            ..Default::default()
        }]);
        self.call(
            5,
            &wire::OffsetFetchRequest {
                group_id: self.group.into(),
                topics,
                ..Default::default()
            },
        );
    }

    pub fn finish(mut self) -> Report {
        self.run.advance(self.run.now() + 20 * SECOND);
        self.run.finish(None)
    }
}

fn split(letters: &str) -> Vec<&str> {
    letters.split_inclusive(|_| true).collect()
}

/// A line of the first finding.
pub(super) fn detail(report: &Report, label: &str) -> String {
    let finding = &report.findings[0];
    let mut details = finding.observations().into_iter().chain(finding.guesses());
    details
        .find(|detail| detail.0 == label)
        .unwrap_or_default()
        .1
}

#[test]
fn kafkajs_gives_the_number_of_a_failed_request_to_a_concurrent_send() {
    for keeps_payloads in [true, false] {
        let mut client = Client::new(Settings {
            keeps_payloads,
            ..settings()
        })
        .with_versions(2, 6);
        client.send_without_response(0, "a");
        client.timestamp += 1;
        client.send(0, "b");
        client.send(0, "c");
        client.send(1, "a");
        let report = client.finish();
        assert_eq!(
            causes(&report),
            [Cause::ReusedSequence, Cause::RenumberedRetry]
        );
        assert!(
            report
                .findings
                .iter()
                .all(|finding| finding.culprits == [Culprit::Library])
        );
        assert_eq!(report.findings[0].count, 2);
        assert!(detail(&report, "known").starts_with("kafkajs 2.2.4"));
        assert_eq!(
            detail(&report, "ids"),
            if keeps_payloads { "b, c" } else { "" }
        );
    }
}

#[test]
fn kafkajs_retries_a_record_behind_the_one_that_took_its_number() {
    let mut client = Client::new(settings()).with_versions(2, 6);
    client.send(0, "a");
    client.send(2, "b");
    client.timestamp += 1;
    client.send(1, "c");
    client.send(2, "d");
    client.send(3, "b");
    assert_eq!(causes(&client.finish()), [Cause::RenumberedOvertakenRetry]);
}

#[test]
fn sarama_enlarges_a_batch_in_its_retry_and_keeps_old_numbers_in_a_new_epoch() {
    let mut client = Client::new(settings()).with_software("sarama", "dev");
    client.send(0, "a");
    client.send_without_response(1, "b");
    client.timestamp += 1;
    client.send(1, "bc");
    client.epoch = 2;
    client.send(3, "d");
    let report = client.finish();
    assert_eq!(
        causes(&report),
        [Cause::RebatchedRetry, Cause::BrokenSequence]
    );
    assert_eq!(detail(&report, "culprit"), "the library");
    assert_eq!(detail(&report, "library"), "sarama");
    assert!(detail(&report, "known").contains("2803"));
}

#[test]
fn a_sequence_error_behind_a_failed_batch_is_no_bug_of_the_library() {
    let mut client = Client::new(settings());
    client.send(0, "a");
    client.timestamp = i64::MAX;
    client.send(1, "b");
    client.timestamp = EPOCH_MS;
    client.send(2, "c");
    assert_eq!(
        causes(&client.finish()),
        [Cause::NoRetry, Cause::InvalidRecord]
    );
}

#[test]
fn a_duplicate_in_a_new_epoch_has_a_culprit_only_with_evidence() {
    for (software, delay_ms, has_sequence_error, cause, culprit) in [
        (
            "librdkafka",
            0,
            false,
            Cause::UnexplainedResend,
            "the application or the library; the evidence does not decide",
        ),
        (
            "librdkafka",
            1,
            false,
            Cause::ResendAfterTimeout,
            "the application",
        ),
        ("sarama", 1, true, Cause::RetryInNewEpoch, "the library"),
        (
            "sarama",
            1,
            false,
            Cause::UnexplainedResend,
            "the application or the library; the evidence does not decide",
        ),
    ] {
        let mut client = Client::new(settings()).with_software(software, "2.3.0");
        client.send_without_response(0, "a");
        if has_sequence_error {
            client.send(5, "b");
        }
        client.epoch = 1;
        client.timestamp += delay_ms;
        client.send(0, "a");
        client.send(1, "b");
        let report = client.finish();
        assert_eq!(causes(&report), [cause]);
        assert_eq!(detail(&report, "culprit"), culprit);
    }
}

#[test]
fn librdkafka_returns_to_the_offset_of_its_last_pause_at_each_resume() {
    for (version, culprit) in [
        ("2.3.0-rdkafka-2.3.0", "probably the library"),
        ("2.3.0-rdkafka-2.10.0", "the application or the library"),
    ] {
        let mut client = Client::pipeline(version, true);
        client.send(0, "abcd");
        client.commit(4);
        for sequence in [4, 6] {
            client.fetch(2);
            client.fetch(6);
            client.send(sequence, "cd");
        }
        let report = client.finish();
        assert_eq!(
            causes(&report),
            [Cause::EndlessRewind, Cause::RepeatedAfterRewind]
        );
        assert!(detail(&report, "culprit").starts_with(culprit));
        assert!(detail(&report, "evidence").contains("from offset 6 back to 2"));
    }
}

#[test]
fn only_a_step_behind_the_groups_offset_is_a_rewind_and_it_fails_no_run() {
    for (offset, is_reassigned, expected) in [
        (4, false, None),
        (2, true, None),
        (2, false, Some(Cause::Rewind)),
    ] {
        let mut client = Client::pipeline("2.3.0", false);
        client.send(0, "abcdef");
        client.commit(4);
        if is_reassigned {
            client.commit(2);
            client.fetch_committed();
            client.commit(3);
        }
        client.fetch(offset);
        let report = client.finish();
        assert_eq!(causes(&report), Vec::from_iter(expected));
        assert!(report.violation().is_none());
    }
}

#[test]
fn a_test_that_reads_its_topic_back_does_not_rewind() {
    let mut client = Client::pipeline("2.3.0", false);
    client.send(0, "abcdef");
    client.commit(6);
    client.call(1, &wire::LeaveGroupRequest::default());
    client.fetch(0);
    assert_eq!(causes(&client.finish()), []);
}

#[test]
fn a_rule_that_matches_nothing_is_not_covered() {
    for (results, is_covered) in [("abcdef", true), ("xyz", false)] {
        let mut client = Client::pipeline("2.3.0", false);
        client.send(0, results);
        let properties = client.finish().coverage.properties;
        assert_eq!(
            properties.iter().any(|property| property.name == "rule"),
            is_covered
        );
    }
}

#[test]
fn commits_that_overtake_an_output_show_a_send_that_was_not_awaited() {
    for (commits, cause) in [
        (1..=2, Cause::UnawaitedSend),
        (2..=2, Cause::CommitBeforeProcessing),
    ] {
        let mut client = Client::pipeline("2.3.0", false);
        commits.for_each(|offset| client.commit(offset));
        client.send(0, "ab");
        client.commit(6);
        let report = client.finish();
        assert_eq!(causes(&report), [cause]);
        assert!(!detail(&report, "change").contains("enable.auto.commit"));
    }
}

#[test]
fn fetched_records_that_a_restart_at_the_end_skips_were_not_committed_early() {
    let mut client = Client::pipeline("2.3.0", false);
    client.send(0, "ab");
    client.fetch_committed();
    let partitions = vec![ListOffsetsPartition {
        timestamp: -1,
        ..Default::default()
    }];
    let topics = vec![ListOffsetsTopic {
        name: "orders".into(),
        partitions,
        ..Default::default()
    }];
    client.call(
        2,
        &wire::ListOffsetsRequest {
            replica_id: -1,
            topics,
            ..Default::default()
        },
    );
    client.fetch(6);
    client.commit(6);
    assert_eq!(causes(&client.finish()), [Cause::StartAtLatest]);
}

#[test]
fn advice_has_the_names_of_the_recognized_or_named_library() {
    for (metadata, named, library, advice, culprit) in [
        (
            8,
            None,
            "kafka-go, guessed",
            "kafka-go has no idempotent",
            "the library",
        ),
        (
            8,
            Library::named("sarama"),
            "sarama",
            "Set Producer.Idempotent",
            "a setting",
        ),
        (
            7,
            None,
            "not recognized",
            "Enable the producer's idempotence",
            "a setting",
        ),
    ] {
        let mut client = Client::new(Settings {
            library: named,
            ..settings()
        })
        .with_versions(0, metadata);
        client.producer = ProducerId::NONE;
        client.epoch = -1;
        client.send_without_response(-1, "a");
        client.send(-1, "a");
        let report = client.finish();
        assert!(detail(&report, "library").starts_with(library));
        assert!(detail(&report, "change").starts_with(advice));
        assert_eq!(detail(&report, "culprit"), culprit);
    }
}

#[test]
fn no_text_has_a_java_setting_that_the_library_lacks() {
    let settings = [
        "enable.idem",
        "enable.auto",
        " auto.offset",
        " isolation.level",
        "timeout.ms",
        "max.poll",
        "transactional.id",
    ];
    for library in LIBRARIES {
        for texts in Cause::ALL.iter().map(|cause| cause.texts()) {
            let text = format!("{} {}", texts.why, library.terms.fill(texts.advice));
            let has_java_names = settings.iter().any(|name| text.contains(name));
            assert!(!text.contains('{'), "{text}");
            assert!(
                !has_java_names || ["java", "librdkafka"].contains(&library.name),
                "{text}"
            );
        }
    }
}

#[test]
fn a_second_group_is_not_blamed_for_the_workers_early_commit() {
    for (commits, reads_first, blamed) in [
        (false, true, Some("billing")),
        (true, false, Some("billing")),
        (true, true, None),
    ] {
        let mut client = Client::pipeline("2.3.0", false);
        if !reads_first {
            client.send(0, "ab");
        }
        client.commit(6);
        client.id = "dashboard";
        client.read("audit", "orders");
        if commits {
            client.commit(6);
        }
        if reads_first {
            client.id = "shop";
            client.send(0, "ab");
        }
        client.run.end_faults();
        client.run.advance(client.run.now() + 5 * SECOND);
        assert!(client.run.is_complete(), "it waits for the entire recovery");
        let report = client.finish();
        assert_eq!(causes(&report), [Cause::CommitBeforeProcessing]);
        assert_eq!(report.findings[0].group.as_deref(), blamed);
        assert_eq!(report.findings[0].client.as_deref(), blamed.map(|_| "shop"));
        assert_eq!(
            detail(&report, "evidence").contains("audit and billing"),
            blamed.is_none()
        );
    }
}

#[test]
fn a_list_shows_the_loss_of_one_of_several_results() {
    for (results, missing) in [("aAbBcCdDeEfF", ""), ("aAbcCdDeEf", "B, F")] {
        let inputs = Inputs::one("orders");
        let mut client = Client::with_rule(Origin::List { inputs }, "2.3.0", false);
        client.send(0, results);
        client.commit(6);
        let run = &mut client.run;
        let ids = Vec::from_iter(
            run.input_ids()
                .flat_map(|id| [id.to_vec(), id.to_ascii_uppercase()]),
        );
        run.on_expected(run.now(), ids.iter().map(Vec::as_slice));
        let found = run
            .finish(None)
            .findings
            .into_iter()
            .flat_map(|finding| finding.ids);
        assert_eq!(Vec::from_iter(found).join(", "), missing);
    }
}

#[test]
fn only_an_application_that_commits_early_is_advised_to_commit_later() {
    for (first_commit, cause) in [
        (0, Cause::DroppedRecord),
        (6, Cause::CommitBeforeProcessing),
    ] {
        let mut client = Client::pipeline("2.3.0", false);
        client.commit(first_commit);
        client.send(0, "abdef");
        client.commit(6);
        assert_eq!(causes(&client.finish()), [cause]);
    }
}

#[test]
fn advice_omits_a_setting_that_the_client_has() {
    for producer in [ProducerId(7), ProducerId::NONE] {
        let mut settings = settings();
        settings.outputs.topics.push("orders".to_owned());
        settings.outputs.is_ordered = true;
        let mut client = Client::new(settings).with_software("librdkafka", "2.3.0");
        client.producer = producer;
        client.send(0, "21");
        let advice = detail(&client.finish(), "change");
        assert_eq!(advice.contains("idempotence"), producer == ProducerId::NONE);
    }
}

#[test]
fn a_stable_transactional_id_is_not_advised_again() {
    for (successor, cause) in [
        (0, Cause::LateInitialization),
        (1, Cause::ChangingTransactionalId),
    ] {
        let mut client = Client::new(settings());
        let find = wire::FindCoordinatorRequest {
            key: "billing".into(),
            key_type: 1,
            ..Default::default()
        };
        client.exchange(1, &find, SECOND);
        let init = wire::InitProducerIdRequest {
            transactional_id: Some("billing".into()),
            transaction_timeout_ms: 45_000,
            ..Default::default()
        };
        client.exchange(1, &init, SECOND);
        client.producer = ProducerId(0);
        client.is_transactional = true;
        client.process = Some(super::scope::process(0));
        client.call(12, &client.batch(0, "a"));
        client.run.on_terminated(super::scope::process(0));
        client.run.advance(60 * SECOND);
        client.process = Some(super::scope::process(1));
        client.producer = ProducerId(successor);
        client.send(0, "a");
        assert_eq!(causes(&client.finish()), [cause]);
    }
}

#[test]
fn a_pattern_takes_the_id_out_of_a_changed_value() {
    for pattern in [r"\d+", r#""order":(\d+)|invoice (\d+)"#] {
        let rule = Some(Rule {
            origin: Origin::Topics(Inputs::one("orders")),
            sinks: vec![Sink::File],
            is_fan_out: false,
            may_drop: None,
            is_exactly_once: true,
        });
        let id_field = IdField::Part(Box::new(IdField::Value), pattern.parse().unwrap());
        let mut producer = super::Producer::new(
            Settings {
                rule,
                id_field,
                ..settings()
            },
            -1,
            true,
        );
        assert!(producer.send(0, r#"{"order":12}"#) && producer.send(1, "invoice 34 of 5"));
        producer.run.on_processed(b"12");
        producer.run.advance(30 * SECOND);
        assert_eq!(detail(&producer.run.finish(None), "ids"), "34");
    }
}

#[test]
fn a_client_that_reads_the_input_back_is_not_blamed() {
    let mut client = Client::pipeline("2.3.0", false);
    client.send(0, "ab");
    client.run.advance(30 * SECOND);
    client.id = "verifier";
    client.fetch(0);
    assert_eq!(client.finish().findings[0].client.as_deref(), Some("shop"));
}

#[test]
fn of_two_inputs_with_one_id_the_undelivered_one_is_missing() {
    let mut client = Client::pipeline("2.3.0", false);
    client.send(0, "abcdefg");
    client.topic = "orders";
    client.send(6, "g");
    client.send(7, "g");
    client.fetch(7);
    client.commit(8);
    let report = client.finish();
    assert_eq!(causes(&report), [Cause::NeverDelivered]);
    assert_eq!(detail(&report, "records"), "orders-0 at 6");
}

#[test]
fn a_commit_outside_the_transaction_has_one_cause_whether_the_output_was_sent_or_not() {
    for is_sent in [false, true] {
        let mut client = Client::pipeline("2.16.0", false);
        let find = wire::FindCoordinatorRequest {
            key: "billing".into(),
            key_type: 1,
            ..Default::default()
        };
        client.exchange(1, &find, SECOND);
        let init = wire::InitProducerIdRequest {
            transactional_id: Some("billing".into()),
            transaction_timeout_ms: 45_000,
            ..Default::default()
        };
        client.exchange(1, &init, SECOND);
        client.producer = ProducerId(0);
        client.is_transactional = true;
        client.commit(6);
        client.call(12, &client.batch(0, "abcd"));
        let end = wire::EndTxnRequest {
            transactional_id: "billing".into(),
            committed: true,
            ..Default::default()
        };
        client.call(3, &end);
        if is_sent {
            client.send_without_response(4, "ef");
        }
        let report = client.finish();
        assert_eq!(causes(&report), [Cause::NoRewindAfterAbort]);
        assert!(!report.findings[0].advice.contains("flush"));
        let status = super::properties::status(&report, "failed-sends");
        assert_eq!(status == Some(crate::faults::Status::Violated), is_sent);
    }
}

#[test]
fn no_advice_names_an_option_that_weakens_the_rule() {
    for texts in Cause::ALL.iter().map(|cause| cause.texts()) {
        let words = texts.advice.split([' ', ',', '.', ';']);
        for option in words.filter(|word| word.starts_with("--")) {
            let is_harmless = ["--match", "--recovery", "--restart"].contains(&option);
            assert!(is_harmless, "{}", texts.advice);
        }
    }
}
