//! Offset expiry, and the offsets of deleted topics.

use std::time::Duration;

use trialog_wire::Str;

use super::{all, bench, commit, commit_of, commit_results};
use crate::testing::Bench;

const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3600);

/// A loaded coordinator that keeps offsets for a day, and checks every ten minutes.
fn served() -> Bench {
    let mut bench = bench(&[("offsets.retention.minutes", "1440")]);
    bench.restart();
    bench
}

#[test]
fn offsets_of_a_group_without_members_expire_a_day_after_their_commit() {
    let mut bench = served();
    commit(&mut bench, "readers", &[("orders", 0, 5), ("orders", 1, 6)]);
    bench.pass(20 * HOUR);
    commit(&mut bench, "readers", &[("orders", 1, 7)]);
    bench.pass(4 * HOUR - MINUTE);
    assert_eq!(
        all(&mut bench, "readers"),
        ["orders-0 at 5", "orders-1 at 7"]
    );
    bench.pass(11 * MINUTE);
    assert_eq!(all(&mut bench, "readers"), ["orders-1 at 7"]);
    bench.restart();
    bench.pass(24 * HOUR);
    assert!(all(&mut bench, "readers").is_empty());
    // Nothing is left of the group, and a tombstone says so.
    assert!(bench.groups.groups.is_empty());
    assert_eq!(bench.log.len(), 3 + 2 + 1);
}

#[test]
fn clients_of_old_versions_choose_how_long_offsets_are_kept() {
    let mut bench = served();
    let mut request = commit_of("readers", &[("orders", 0, 5)]);
    request.retention_time_ms = 48 * 3_600_000;
    assert_eq!(commit_results(&mut bench, 4, request), ["orders-0 NONE"]);
    let mut request = commit_of("readers", &[("orders", 1, 5)]);
    request.retention_time_ms = 1000;
    assert_eq!(commit_results(&mut bench, 2, request), ["orders-1 NONE"]);
    bench.pass(11 * MINUTE);
    assert_eq!(all(&mut bench, "readers"), ["orders-0 at 5"]);
    bench.restart();
    bench.pass(47 * HOUR);
    assert_eq!(all(&mut bench, "readers"), ["orders-0 at 5"]);
    bench.pass(HOUR);
    assert!(all(&mut bench, "readers").is_empty());
}

#[test]
fn offsets_do_not_expire_right_after_a_long_downtime() {
    let mut bench = served();
    commit(&mut bench, "readers", &[("orders", 0, 5)]);
    bench.now.wall.0 += 72 * 3_600_000;
    bench.restart();
    assert_eq!(bench.next_expiry_in(), Some(10 * MINUTE));
    assert_eq!(all(&mut bench, "readers"), ["orders-0 at 5"]);
    bench.pass(10 * MINUTE);
    assert!(all(&mut bench, "readers").is_empty());
}

#[test]
fn a_step_deletes_at_most_a_thousand_offsets() {
    let mut bench = Bench::new(&[("offsets.retention.minutes", "1")], &[("orders", 3500)]);
    bench.restart();
    let offsets: Vec<_> = (0..3500)
        .map(|partition| ("orders", partition, 5))
        .collect();
    commit(&mut bench, "readers", &offsets);
    bench.move_to_next_timer();
    let mut chunks = Vec::new();
    while bench.next_expiry_in() == Some(Duration::ZERO) {
        let before = bench.log.len();
        bench.step(|groups, ctx| {
            groups.on_timer(ctx);
        });
        chunks.push(bench.log.len() - before);
    }
    // The last record is the group's tombstone.
    assert_eq!(chunks, [1000, 1000, 1000, 501]);
    assert_eq!(bench.next_expiry_in(), Some(10 * MINUTE));
}

#[test]
fn a_deleted_topic_takes_its_offsets_along_but_not_those_of_its_successor() {
    let mut bench = served();
    for group in ["readers", "writers"] {
        commit(
            &mut bench,
            group,
            &[("bills", 0, 1), ("orders", 0, 5), ("orders", 1, 6)],
        );
    }
    bench.remove_topic("orders");
    bench.step(|groups, ctx| groups.on_topics(ctx, &[], &[Str::from_static("orders")]));
    bench.create_topic("orders", 1);
    commit(&mut bench, "writers", &[("orders", 0, 2)]);
    bench.pass(MINUTE);
    bench.restart();
    assert_eq!(all(&mut bench, "readers"), ["bills-0 at 1"]);
    assert_eq!(
        all(&mut bench, "writers"),
        ["bills-0 at 1", "orders-0 at 2"]
    );
}

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A loaded coordinator that checks once a day, with `properties` besides.
fn daily(properties: &[(&str, &str)]) -> Bench {
    let interval = [("offsets.retention.check.interval.ms", "86400000")];
    let mut bench = bench(&[&interval[..], properties].concat());
    bench.restart();
    bench
}

#[test]
fn offsets_below_the_log_start_stay_for_seven_days_or_the_retention_of_their_topic() {
    for (property, days) in [
        (("log.retention.hours", "24"), Some(7)),
        (("log.retention.hours", "720"), Some(30)),
        (("log.retention.hours", "-1"), None),
        (("log.cleanup.policy", "compact"), None),
        (("log.cleanup.policy", "compact,delete"), Some(7)),
    ] {
        let mut bench = daily(&[property]);
        commit(&mut bench, "readers", &[("orders", 0, 5)]);
        let expiry = (1..=40).find(|_| {
            bench.pass(DAY);
            bench.report_log_starts(0, 6);
            all(&mut bench, "readers").is_empty()
        });
        // One check requests the log start, and the next one decides.
        assert_eq!(expiry, days.map(|days| days + 1), "{property:?}");
    }
}

#[test]
fn an_offset_stays_until_the_current_leader_reports_a_log_start_above_it() {
    let mut bench = daily(&[]);
    commit(&mut bench, "readers", &[("orders", 0, 5)]);
    bench.pass(6 * DAY);
    assert_eq!(bench.requested_log_starts, []);
    bench.pass(30 * DAY);
    for (leader_epoch, start, offsets) in [(0, 0, 1), (0, 5, 1), (-1, 6, 1), (0, 6, 0)] {
        bench.report_log_starts(leader_epoch, start);
        bench.pass(DAY);
        let left = all(&mut bench, "readers");
        assert_eq!(left.len(), offsets, "{start} in epoch {leader_epoch}");
    }
    assert_eq!(bench.requested_log_starts, []);
}

#[test]
fn an_offset_that_only_the_log_start_keeps_can_be_evicted() {
    let mut bench = daily(&[]);
    commit(&mut bench, "readers", &[("orders", 0, 5)]);
    bench.pass(8 * DAY);
    assert_eq!(all(&mut bench, "readers"), ["orders-0 at 5"]);
    bench.step(|groups, ctx| groups.evict_oldest_group(ctx));
    assert!(all(&mut bench, "readers").is_empty());
}

#[test]
fn a_retention_that_is_set_ignores_the_topic() {
    let mut bench = daily(&[
        ("log.retention.hours", "-1"),
        ("offsets.retention.minutes", "10080"),
    ]);
    commit(&mut bench, "readers", &[("orders", 0, 5)]);
    bench.pass(7 * DAY);
    assert!(all(&mut bench, "readers").is_empty());
}

#[test]
fn eviction_takes_the_oldest_group_first_and_only_what_kafka_would_have_expired() {
    let mut bench = daily(&[("log.retention.hours", "-1")]);
    for group in ["writers", "readers", "returning"] {
        commit(&mut bench, group, &[("orders", 0, 5), ("orders", 1, 5)]);
        bench.pass(DAY);
    }
    bench.pass(7 * DAY);
    commit(&mut bench, "returning", &[("orders", 0, 6)]);
    let mut evict = || {
        bench.step(|groups, ctx| groups.evict_oldest_group(ctx));
        ["writers", "readers", "returning"].map(|group| all(&mut bench, group).len())
    };
    assert_eq!(evict(), [0, 2, 2]);
    assert_eq!(evict(), [0, 0, 2]);
    assert_eq!(evict(), [0, 0, 1]);
    assert_eq!(evict(), [0, 0, 1]);
}
