//! Each rule of the checker fires on a small bad history, and stays silent on the good one beside it.

use std::collections::BTreeMap;

use trialog_sim_base::derived;
use trialog_sim_base::ids::{Bounds, TopicPartition, next_of_name};
use trialog_sim_base::records::{Polled, RecordId};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::NodeView;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::lookup::{Lookup, Target};
use trialog_sim_model::observation::{Checks, Poll};
use trialog_sim_model::rollback::Cause;
use trialog_sim_model::topics::TopicRules;
use trialog_wire::wire::batch::Compression;

use super::*;

const T: TopicPartition = TopicPartition { topic: 0, index: 0 };

/// A checker with one producer and `count` records of it, each sent once, with timestamps 100, 101, …
fn with_records(idempotent: bool, count: i64) -> (Checker, Vec<RecordId>) {
    let mut checker = Checker::new();
    checker
        .topics
        .creating(0, "orders", 1, TopicRules::default());
    checker.topics.created(0, 1);
    let producer = checker.producers.add(idempotent, true, Compression::None);
    let ids: Vec<RecordId> = (0..count)
        .map(|nth| checker.sends(producer, T, 100 + nth, 20))
        .collect();
    checker.producers.attempts(&ids, true);
    (checker, ids)
}

/// A record as a correct broker returns it.
fn polled(offset: i64, id: Option<RecordId>, timestamp: i64) -> Polled {
    Polled {
        offset,
        id,
        timestamp,
        codec: Compression::None,
        log_append_time: false,
        leader_epoch: 0,
    }
}

fn poll(checker: &mut Checker, from: i64, high_watermark: i64, ids: &[RecordId]) {
    let records = (from..)
        .zip(ids)
        .map(|(offset, id)| {
            let send = checker.producers.all()[id.producer as usize].sends[id.nth as usize];
            polled(offset, Some(*id), send.timestamp)
        })
        .collect();
    let bounds = checker.partitions.bounds(T);
    checker.polled(
        "c0",
        &Poll {
            tp: T,
            from,
            bounds,
            high_watermark,
            records,
        },
    );
}

fn violated(checker: &Checker) -> Option<Invariant> {
    checker.violation().map(|violation| violation.invariant)
}

#[test]
fn a_topic_may_have_any_name() {
    let mut checker = Checker::new();
    checker
        .topics
        .creating(0, "topic-7.eu-2", 1, TopicRules::default());
    assert_eq!(
        checker.topics.subject_of_dir("topic-7.eu-2-0", None),
        T.into()
    );
    assert_eq!(
        checker.topics.subject_of_dir("topic-0-0", None),
        Subject::log("topic-0-0")
    );
    checker.high_watermarks("c0", T, 5, 4);
    let message = &checker.violation().expect("it went back").message;
    assert!(message.contains("of topic-7.eu-2-0 go"), "{message}");
}

#[test]
fn a_valid_history_passes() {
    let (mut checker, ids) = with_records(true, 4);
    checker.acked(&ids[..2], T, Some(0), -1);
    poll(&mut checker, 0, 2, &ids[..2]);
    checker.process_crashed(0);
    checker.producers.attempts(&ids[2..], true);
    checker.acked(&ids[2..], T, Some(2), -1);
    checker.power_failed(0);
    poll(&mut checker, 2, 4, &ids[2..]);
    checker.read_to_end(T, 0, 4);
    checker.finish();
    assert_eq!(checker.violation(), None);
    assert!(checker.operations() >= 4);
}

/// Offsets 0 to 3 were acknowledged, and two rollbacks have voided 3 and then 2.
fn rolled_back() -> (Checker, Vec<RecordId>) {
    let (mut checker, ids) = with_records(true, 8);
    checker.acked(&ids[..4], T, Some(0), -1);
    checker.roll_back("orders-0", Cause::UncleanElection, 3..4);
    checker.roll_back("orders-0", Cause::UncleanElection, 2..4);
    (checker, ids)
}

#[test]
fn a_rollback_may_reuse_its_offsets_and_reports_them() {
    let (mut checker, ids) = rolled_back();
    // The deposed leader still serves the old records.
    poll(&mut checker, 0, 4, &ids[..4]);
    poll(&mut checker, 0, 2, &ids[..2]);
    checker.acked(&ids[4..], T, Some(2), -1);
    poll(&mut checker, 2, 6, &ids[4..]);
    checker.read_to_end(T, 0, 6);
    checker.finish();
    assert_eq!(checker.violation(), None);
    assert_eq!(checker.exemptions()[&Exemption::Rollback].records(), 2);
}

#[test]
fn a_topic_without_readers_loses_only_the_copied_records_that_were_not_flushed() {
    let after_losing = |unflushed| {
        let (mut checker, ids) = with_records(false, 2);
        checker.rollbacks.set_unobserved(T.topic);
        checker.learn_compacted(T, 0, ids[0]);
        checker.roll_back("orders-0", Cause::Flush, unflushed);
        checker.learn_compacted(T, 0, ids[1]);
        (violated(&checker), checker.rollbacks.includes(T))
    };
    assert_eq!(after_losing(0..2), (None, true));
    let replaced = Some(Invariant::InconsistentOffset);
    assert_eq!(after_losing(1..2), (replaced, false));
}

#[test]
fn a_rollback_excuses_nothing_below_or_above_its_offsets() {
    let after = |history: fn(&mut Checker, &[RecordId])| {
        let (mut checker, ids) = rolled_back();
        history(&mut checker, &ids);
        checker.audit();
        violated(&checker)
    };
    assert_eq!(
        after(|checker, ids| poll(checker, 0, 1, &ids[..1])),
        Some(Invariant::Lost)
    );
    assert_eq!(
        after(|checker, ids| poll(checker, 1, 2, &ids[4..5])),
        Some(Invariant::InconsistentOffset)
    );
    assert_eq!(
        after(|checker, ids| poll(checker, 4, 5, &ids[..1])),
        Some(Invariant::Duplicate)
    );
    assert_eq!(
        after(|checker, ids| poll(checker, 4, 6, &[ids[7], ids[6]])),
        Some(Invariant::Order)
    );
    let lost_again = after(|checker, ids| {
        checker.acked(&ids[7..], T, Some(4), -1);
        checker.read_to_end(T, 0, 3);
    });
    assert_eq!(lost_again, Some(Invariant::Lost));
}

#[test]
fn records_acknowledged_with_acks_all_must_survive() {
    let (mut checker, ids) = with_records(true, 2);
    checker.acked(&ids, T, Some(0), -1);
    checker.power_failed(0);
    poll(&mut checker, 0, 1, &ids[..1]);
    assert_eq!(violated(&checker), Some(Invariant::Lost));
}

#[test]
fn consumed_records_must_survive() {
    let (mut checker, ids) = with_records(true, 2);
    poll(&mut checker, 0, 2, &ids);
    checker.power_failed(0);
    checker.read_to_end(T, 0, 1);
    assert_eq!(violated(&checker), Some(Invariant::Lost));
}

#[test]
fn acks_one_survives_a_crash_and_not_a_power_cut() {
    let (mut checker, ids) = with_records(true, 1);
    checker.acked(&ids, T, Some(0), 1);
    let mut power_loss = checker.clone();
    checker.process_crashed(0);
    checker.read_to_end(T, 0, 0);
    checker.finish();
    assert_eq!(violated(&checker), Some(Invariant::Lost));
    power_loss.power_failed(0);
    power_loss.read_to_end(T, 0, 0);
    power_loss.finish();
    assert_eq!(power_loss.violation(), None);
}

#[test]
fn one_offset_holds_one_record() {
    let (mut checker, ids) = with_records(true, 2);
    poll(&mut checker, 0, 1, &ids[..1]);
    checker.acked(&ids[1..], T, Some(0), 1);
    assert_eq!(violated(&checker), Some(Invariant::InconsistentOffset));
}

#[test]
fn an_acks_one_offset_may_be_reused_after_a_power_cut() {
    let (mut checker, ids) = with_records(false, 2);
    checker.acked(&ids[..1], T, Some(0), 1);
    checker.power_failed(0);
    checker.acked(&ids[1..], T, Some(0), -1);
    assert_eq!(checker.violation(), None);
}

#[test]
fn duplicates_need_a_plain_producer_that_retried() {
    let (mut checker, ids) = with_records(true, 1);
    checker.producers.attempts(&ids, true);
    poll(&mut checker, 0, 2, &[ids[0], ids[0]]);
    assert_eq!(violated(&checker), Some(Invariant::Duplicate));

    let (mut checker, ids) = with_records(false, 1);
    poll(&mut checker, 0, 2, &[ids[0], ids[0]]);
    assert_eq!(violated(&checker), Some(Invariant::Duplicate));

    let (mut checker, ids) = with_records(false, 1);
    checker.producers.attempts(&ids, true);
    poll(&mut checker, 0, 2, &[ids[0], ids[0]]);
    assert_eq!(checker.violation(), None);
}

#[test]
fn records_of_one_producer_keep_their_order() {
    let (mut checker, ids) = with_records(true, 2);
    poll(&mut checker, 0, 2, &[ids[1], ids[0]]);
    checker.audit();
    assert_eq!(violated(&checker), Some(Invariant::Order));
}

#[test]
fn polls_are_dense_and_below_the_high_watermark() {
    let (mut checker, ids) = with_records(true, 2);
    let record = |offset, id| polled(offset, Some(id), 100);
    let mut skip = checker.clone();
    let mut response = Poll {
        tp: T,
        from: 0,
        bounds: Bounds::default(),
        high_watermark: 5,
        records: vec![record(1, ids[0])],
    };
    skip.polled("c0", &response);
    assert_eq!(violated(&skip), Some(Invariant::PollSkip));
    response.high_watermark = 0;
    response.records = vec![record(0, ids[0])];
    checker.polled("c0", &response);
    assert_eq!(violated(&checker), Some(Invariant::AboveHighWatermark));
}

#[test]
fn a_high_watermark_does_not_go_back() {
    let mut checker = Checker::new();
    checker.high_watermarks("c0", T, 5, 5);
    assert_eq!(checker.violation(), None);
    checker.high_watermarks("c0", T, 5, 4);
    assert_eq!(violated(&checker), Some(Invariant::HighWatermarkRegressed));
}

#[test]
fn a_rejected_record_is_never_read() {
    let (mut checker, ids) = with_records(true, 1);
    checker.producers.rejected(&ids);
    poll(&mut checker, 0, 1, &ids);
    assert_eq!(violated(&checker), Some(Invariant::RefusedRead));
}

#[test]
fn values_and_timestamps_come_back_as_sent() {
    let (checker, ids) = with_records(true, 1);
    let cases = [
        (None, 100),
        (Some(ids[0]), 99),
        (
            Some(RecordId {
                producer: 7,
                nth: 0,
            }),
            100,
        ),
    ];
    for (id, timestamp) in cases {
        let mut checker = checker.clone();
        let response = Poll {
            tp: T,
            from: 0,
            bounds: Bounds::default(),
            high_watermark: 1,
            records: vec![polled(0, id, timestamp)],
        };
        checker.polled("c0", &response);
        assert_eq!(violated(&checker), Some(Invariant::Altered));
    }
}

#[test]
fn a_lookup_names_the_first_record_that_is_not_older() {
    let (mut checker, ids) = with_records(true, 4);
    poll(&mut checker, 0, 4, &ids);
    let lookup = |target, response| Lookup {
        tp: T,
        target,
        response,
        bounds: Bounds {
            committed: 4,
            deleted: 1,
        },
        delete_limit: 1,
    };
    let good = [
        lookup(Target::AtLeast(102), Some((2, 102))),
        lookup(Target::AtLeast(0), Some((1, 101))),
        lookup(Target::AtLeast(104), None),
        lookup(Target::Greatest, Some((3, 103))),
    ];
    for lookup in good {
        let mut checker = checker.clone();
        checker.looked_up(lookup);
        assert_eq!(checker.violation(), None, "{lookup:?}");
    }
    let bad = [
        lookup(Target::AtLeast(0), Some((0, 100))),
        lookup(Target::AtLeast(102), Some((3, 103))),
        lookup(Target::AtLeast(102), Some((1, 101))),
        lookup(Target::AtLeast(102), Some((2, 103))),
        lookup(Target::AtLeast(103), None),
        lookup(Target::Greatest, Some((2, 102))),
        lookup(Target::Greatest, None),
    ];
    for lookup in bad {
        let mut checker = checker.clone();
        checker.looked_up(lookup);
        assert_eq!(
            violated(&checker),
            Some(Invariant::TimestampLookup),
            "{lookup:?}"
        );
    }
}

#[test]
fn a_lookup_is_checked_again_when_more_records_are_known() {
    let (mut checker, ids) = with_records(true, 2);
    checker.looked_up(Lookup {
        tp: T,
        target: Target::AtLeast(100),
        response: Some((1, 101)),
        bounds: Bounds::default(),
        delete_limit: 0,
    });
    assert_eq!(checker.violation(), None);
    poll(&mut checker, 0, 2, &ids);
    checker.audit();
    assert_eq!(violated(&checker), Some(Invariant::TimestampLookup));
}

#[test]
fn acknowledged_records_are_seen_in_the_end() {
    let (mut checker, ids) = with_records(true, 2);
    checker.acked(&ids[..1], T, Some(0), -1);
    checker.acked(&ids[1..], T, None, -1);
    poll(&mut checker, 0, 1, &ids[..1]);
    checker.read_to_end(T, 0, 1);
    checker.finish();
    assert_eq!(violated(&checker), Some(Invariant::Lost));
}

#[test]
fn deleted_records_may_be_gone_and_others_not() {
    let (mut checker, ids) = with_records(true, 2);
    checker.acked(&ids, T, Some(0), -1);
    checker.partitions.may_delete(T, 1);
    let mut bad = checker.clone();
    checker.read_to_end(T, 1, 2);
    checker.finish();
    assert_eq!(checker.violation(), None);
    bad.read_to_end(T, 2, 2);
    assert_eq!(violated(&bad), Some(Invariant::Lost));
}

#[test]
fn records_stay_deleted_after_a_confirmed_deletion() {
    let (mut checker, ids) = with_records(true, 3);
    checker.acked(&ids, T, Some(0), -1);
    checker.partitions.may_delete(T, 2);
    let before = checker.partitions.bounds(T);
    checker.partitions.records_deleted(T, 2);
    checker.power_failed(0);
    let mut good = checker.clone();
    good.check_log_start("an earlier reader", T, 0, before);
    poll(&mut good, 2, 3, &ids[2..]);
    good.read_to_end(T, 2, 3);
    assert_eq!(good.violation(), None);
    let mut read = checker.clone();
    poll(&mut read, 1, 3, &ids[1..]);
    assert_eq!(violated(&read), Some(Invariant::Undeleted));
    checker.read_to_end(T, 1, 3);
    assert_eq!(violated(&checker), Some(Invariant::Undeleted));
}

#[test]
fn topics_are_listed_as_they_were_acknowledged() {
    let mut checker = Checker::new();
    checker
        .topics
        .creating(1, "payments", 2, TopicRules::default());
    let expected = checker.topics.expected();
    checker.listed("a0", &BTreeMap::from([(1, 2)]), &expected);
    assert_eq!(
        checker.violation(),
        None,
        "an unacknowledged topic may exist"
    );
    let expected = checker.topics.expected();
    let mut missing = checker.clone();
    missing.listed("a0", &BTreeMap::new(), &expected);
    assert_eq!(violated(&missing), Some(Invariant::Replay));
    let mut shrunk = checker.clone();
    shrunk.listed("a0", &BTreeMap::from([(1, 1)]), &expected);
    assert_eq!(violated(&shrunk), Some(Invariant::Replay));
    let mut invented = checker.clone();
    invented.listed("a0", &BTreeMap::from([(1, 2), (9, 1)]), &expected);
    assert_eq!(violated(&invented), Some(Invariant::Replay));
    checker.topics.deleting(1);
    checker.listed("a0", &BTreeMap::new(), &expected);
    assert_eq!(checker.violation(), None, "its deletion may have happened");
    checker.topics.deleted(1);
    let expected = checker.topics.expected();
    checker.listed("a0", &BTreeMap::from([(1, 2)]), &expected);
    assert_eq!(violated(&checker), Some(Invariant::Replay));
}

/// A checker whose topic has `rules`, and records as [`with_records`] has them.
fn with_rules(rules: TopicRules, codec: Compression, count: i64) -> (Checker, Vec<RecordId>) {
    let mut checker = Checker::new();
    checker.topics.creating(0, "orders", 1, rules);
    checker.topics.created(0, 1);
    let producer = checker.producers.add(true, true, codec);
    let ids: Vec<RecordId> = (0..count)
        .map(|nth| checker.sends(producer, T, 100 + nth, 20))
        .collect();
    checker.producers.attempts(&ids, true);
    (checker, ids)
}

fn read_one(checker: &mut Checker, record: Polled) {
    checker.polled(
        "c0",
        &Poll {
            tp: T,
            from: record.offset,
            bounds: Bounds::default(),
            high_watermark: record.offset + 1,
            records: vec![record],
        },
    );
}

#[test]
fn batches_are_compressed_as_they_were_sent_or_as_the_topic_says() {
    let lz4 = TopicRules {
        compression: Some(Compression::Lz4),
        ..TopicRules::default()
    };
    for (rules, sent, read, good) in [
        (
            TopicRules::default(),
            Compression::Gzip,
            Compression::Gzip,
            true,
        ),
        (
            TopicRules::default(),
            Compression::Gzip,
            Compression::None,
            false,
        ),
        (lz4, Compression::Gzip, Compression::Lz4, true),
        (lz4, Compression::Gzip, Compression::Gzip, false),
    ] {
        let (mut checker, ids) = with_rules(rules, sent, 1);
        let codec = read;
        let record = Polled {
            codec,
            ..polled(0, Some(ids[0]), 100)
        };
        read_one(&mut checker, record);
        let expected = (!good).then_some(Invariant::Altered);
        assert_eq!(violated(&checker), expected, "{sent:?} {read:?}");
    }
}

#[test]
fn log_append_time_is_flagged_and_does_not_change() {
    let rules = TopicRules {
        log_append_time: true,
        ..TopicRules::default()
    };
    let at = |id, timestamp| Polled {
        log_append_time: true,
        ..polled(0, Some(id), timestamp)
    };
    let (mut checker, ids) = with_rules(rules, Compression::None, 1);
    checker.stamped(ids[0], 7000);
    read_one(&mut checker, at(ids[0], 7000));
    assert_eq!(checker.violation(), None);
    let mut other = checker.clone();
    read_one(&mut other, at(ids[0], 7001));
    assert_eq!(violated(&other), Some(Invariant::Altered));
    // The producer's timestamp, where the broker's is required.
    read_one(&mut checker, polled(0, Some(ids[0]), 100));
    assert_eq!(violated(&checker), Some(Invariant::Altered));
}

#[test]
fn a_retention_alone_permits_no_lookup_to_skip_records() {
    let rules = TopicRules {
        retention_ms: Some(1000),
        ..TopicRules::default()
    };
    let (mut checker, ids) = with_rules(rules, Compression::None, 3);
    poll(&mut checker, 0, 3, &ids);
    checker.looked_up(Lookup {
        tp: T,
        target: Target::AtLeast(100),
        response: Some((2, 102)),
        bounds: Bounds::default(),
        delete_limit: 0,
    });
    assert_eq!(violated(&checker), Some(Invariant::TimestampLookup));
}

#[test]
fn retention_deletes_only_by_time_or_size() {
    let by_time = TopicRules {
        retention_ms: Some(1000),
        ..TopicRules::default()
    };
    let (mut checker, ids) = with_rules(by_time, Compression::None, 3);
    poll(&mut checker, 0, 3, &ids);
    let mut soon = checker.clone();
    soon.clocks.note_wall(1100);
    soon.check_log_start("c0", T, 1, Bounds::default());
    assert_eq!(
        violated(&soon),
        Some(Invariant::Lost),
        "it is 1000 ms old, not more"
    );
    checker.clocks.note_wall(1101);
    checker.check_log_start("c0", T, 1, Bounds::default());
    assert_eq!(checker.violation(), None);
    checker.check_log_start("c0", T, 2, Bounds::default());
    assert_eq!(
        violated(&checker),
        Some(Invariant::Lost),
        "the next one is younger"
    );

    let by_size = TopicRules {
        retention_bytes: Some(300),
        ..TopicRules::default()
    };
    let (mut checker, ids) = with_rules(by_size, Compression::None, 4);
    poll(&mut checker, 0, 4, &ids);
    checker.check_log_start("c0", T, 2, Bounds::default());
    assert_eq!(
        checker.violation(),
        None,
        "two records of at most 180 bytes are left"
    );
    checker.check_log_start("c0", T, 3, Bounds::default());
    assert_eq!(violated(&checker), Some(Invariant::Lost), "one is too few");
}

#[test]
fn leader_epochs_ascend_and_end_where_the_next_begins() {
    let (mut checker, ids) = with_records(true, 3);
    let at = |offset: i64, leader_epoch| Polled {
        leader_epoch,
        ..polled(offset, Some(ids[offset as usize]), 100 + offset)
    };
    read_one(&mut checker, at(0, 0));
    read_one(&mut checker, at(1, 2));
    let mut back = checker.clone();
    read_one(&mut back, at(2, 1));
    assert_eq!(violated(&back), Some(Invariant::LeaderEpoch));
    read_one(&mut checker, at(2, 2));
    assert_eq!(checker.violation(), None);
    for (requested, returned, good) in [
        ((0, 0), (0, 1), true),
        ((0, 0), (0, 2), false),
        ((2, 2), (2, 3), true),
        ((2, 2), (2, 2), false),
        ((2, 2), (-1, -1), false),
    ] {
        let mut checker = checker.clone();
        checker.epoch_ended("c0", T, requested, returned);
        let expected = (!good).then_some(Invariant::LeaderEpoch);
        assert_eq!(violated(&checker), expected, "{requested:?} {returned:?}");
    }
}

#[test]
fn a_producer_with_several_requests_in_flight_keeps_the_order_of_what_it_sent_once() {
    for (attempts, good) in [(1, false), (2, true)] {
        let mut checker = Checker::new();
        checker
            .topics
            .creating(0, "orders", 1, TopicRules::default());
        checker.topics.created(0, 1);
        let producer = checker.producers.add(false, false, Compression::None);
        let ids: Vec<RecordId> = (0..2)
            .map(|nth| checker.sends(producer, T, 100 + nth, 20))
            .collect();
        for _ in 0..attempts {
            checker.producers.attempts(&ids[..1], true);
        }
        checker.producers.attempts(&ids[1..], true);
        checker.acked(&ids[1..], T, Some(0), -1);
        checker.acked(&ids[..1], T, Some(1), -1);
        checker.audit();
        let expected = (!good).then_some(Invariant::Order);
        assert_eq!(violated(&checker), expected, "{attempts} attempts");
    }
}

#[test]
fn a_retried_batch_may_first_be_seen_in_part_only_after_compaction() {
    for compact in [false, true] {
        let mut checker = Checker::new();
        checker.topics.creating(
            0,
            "orders",
            1,
            TopicRules {
                compact,
                ..TopicRules::default()
            },
        );
        checker.topics.created(0, 1);
        let producer = checker.producers.add(false, true, Compression::None);
        let ids = Vec::from_iter((0..2).map(|_| checker.sends(producer, T, 100, 20)));
        checker.producers.attempts(&ids, true);
        checker.producers.attempts(&ids, true);
        poll(&mut checker, 1, 2, &ids[1..]);
        checker.acked(&ids, T, Some(2), -1);
        checker.audit();
        assert_eq!(violated(&checker), (!compact).then_some(Invariant::Order));
    }
}

#[test]
fn a_producer_id_is_given_out_once() {
    let mut checker = Checker::new();
    checker.producer_id(1);
    checker.producer_id(2);
    assert_eq!(checker.violation(), None);
    checker.producer_id(1);
    assert_eq!(violated(&checker), Some(Invariant::Replay));
}

#[test]
fn a_topic_that_has_the_name_of_a_deleted_one_has_none_of_its_records() {
    let next = TopicPartition {
        topic: next_of_name(T.topic),
        index: 0,
    };
    let (mut checker, ids) = with_records(true, 2);
    checker.acked(&ids[..1], T, Some(0), -1);
    checker.topics.deleting(T.topic);
    checker.topics.deleted(T.topic);
    checker
        .topics
        .creating(next.topic, "orders", 1, TopicRules::default());
    checker.topics.created(next.topic, 1);
    assert_eq!(checker.topics.successor(T.topic), Some(next.topic));
    let read = |checker: &mut Checker, id, timestamp| {
        checker.polled(
            "c0",
            &Poll {
                tp: next,
                from: 0,
                bounds: Bounds::default(),
                high_watermark: 1,
                records: vec![polled(0, Some(id), timestamp)],
            },
        );
    };
    // The outcome of this record is unknown, and it was sent by name, so it may arrive late.
    let mut late = checker.clone();
    read(&mut late, ids[1], 101);
    assert_eq!(late.violation(), None);
    let mut by_id = checker.clone();
    let sent = by_id.sends(ids[0].producer, T, 102, 20);
    by_id.producers.attempts(&[sent], false);
    read(&mut by_id, sent, 102);
    assert_eq!(violated(&by_id), Some(Invariant::Altered));
    read(&mut checker, ids[0], 100);
    assert_eq!(violated(&checker), Some(Invariant::Altered));
}

mod responses;
