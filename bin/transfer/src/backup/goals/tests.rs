//! Which time a copy covers, and when group offsets enter a point.

use trialog_cursor::Stop;

use super::{GOALS_MAX, Goal, Goals, MARKER_DELAY_MAX_MS};
use crate::backup::histories::Role::Current;
use crate::backup::tests::{Fixture, TOPIC, groups, marker, partition, records, transactional};
use crate::topics;

/// Its group has consumed everything below `end`.
fn goal(time_ms: i64, end: i64) -> Goal {
    Goal {
        time_ms,
        groups: groups(end),
        starts: [].into(),
        ends: [(partition(), end)].into(),
    }
}

fn start(surveys: impl IntoIterator<Item = Goal>) -> (Fixture, Goals) {
    let mut goals = Goals::default();
    surveys.into_iter().for_each(|goal| goals.push(goal));
    (Fixture::new("delete"), goals)
}

#[test]
fn a_point_gets_the_offsets_of_the_newest_goal_that_is_reached() {
    let (mut backup, mut goals) = start([goal(1000, 5), goal(2000, 8), goal(3000, 9)]);
    backup.copy(Current, &records(0..4));
    assert_eq!(goals.review(backup.point()), None);
    assert!(backup.point().groups.is_empty());

    backup.copy(Current, &records(4..8));
    for _ in 0..2 {
        assert_eq!(goals.review(backup.point()), Some(2000));
        assert_eq!(backup.point().groups, groups(8));
        assert_eq!(backup.point().groups_ms, Some(2000));
    }
    assert_eq!(goals.end(&partition()), Some(9));
}

#[test]
fn a_goal_waits_for_every_partition_that_still_exists() {
    for (topic, covers_ms) in [(TOPIC, None), ("deleted", Some(1000))] {
        let mut goal = goal(1000, 5);
        goal.ends.insert(topics::partition(topic, 1), 1);
        let (mut backup, mut goals) = start([goal]);
        backup.copy(Current, &records(0..5));
        assert_eq!(goals.review(backup.point()), covers_ms);
    }
}

#[test]
fn offsets_wait_only_for_transactions_that_began_below_their_ends() {
    let (mut backup, mut goals) = start([goal(1000, 5), goal(2000, 6)]);
    backup.copy(Current, &records(0..5));
    backup.copy(Current, &transactional(5..6));
    assert_eq!(goals.review(backup.point()), Some(2000));
    assert_eq!(backup.point().groups, groups(5));

    backup.copy(Current, &marker(6));
    backup.copy(Current, &transactional(7..8));
    assert_eq!(goals.review(backup.point()), Some(2000));
    assert_eq!(backup.point().groups, groups(6));
}

#[test]
fn a_hanging_transaction_is_reported_and_delays_offsets_for_a_limited_time() {
    let (mut backup, mut goals) = start([goal(0, 5)]);
    backup.copy(Current, &transactional(0..5));
    assert_eq!(goals.obstacle(backup.point()), None);

    goals.push(goal(MARKER_DELAY_MAX_MS - 1, 5));
    goals.review(backup.point());
    assert_eq!(backup.point().groups_ms, None);
    assert_eq!(goals.obstacle(backup.point()), Some((partition(), 0)));

    // The marker may be among the records that are not copied yet.
    goals.push(goal(MARKER_DELAY_MAX_MS, 6));
    goals.review(backup.point());
    assert_eq!(backup.point().groups_ms, None);

    backup.copy(Current, &records(5..6));
    goals.review(backup.point());
    assert_eq!(backup.point().groups_ms, Some(0));
}

#[test]
fn a_backup_that_is_behind_keeps_its_oldest_goals_and_the_newest() {
    let (mut backup, mut goals) = start((1..=20).map(|end| goal(end * 1000, end)));
    assert_eq!(goals.open.len(), GOALS_MAX);
    backup.copy(Current, &records(0..1));
    assert_eq!(goals.review(backup.point()), Some(1000));
    backup.copy(Current, &records(1..20));
    assert_eq!(goals.review(backup.point()), Some(20_000));
}

#[test]
fn a_restarted_history_must_reach_the_settled_goal_again() {
    let (mut backup, mut goals) = start([goal(1000, 5)]);
    backup.copy(Current, &records(0..5));
    assert_eq!(goals.review(backup.point()), Some(1000));
    backup
        .histories
        .on_stop(&partition(), Current, Stop::Compacted { offset: 5 });
    assert_eq!(goals.review(backup.point()), None);
    backup.copy(Current, &records(0..5));
    assert_eq!(goals.review(backup.point()), Some(1000));
}

#[test]
fn ends_from_before_a_truncation_do_not_block_later_goals() {
    let (mut backup, mut goals) = start([goal(1000, 50), goal(2000, 5)]);
    backup.copy(Current, &records(0..5));
    assert_eq!(goals.review(backup.point()), Some(2000));
    backup.copy(Current, &records(5..50));
    goals.review(backup.point());
    assert_eq!(backup.point().groups, groups(5));
}

#[test]
fn a_rewind_resets_one_topic_in_the_point_and_in_the_open_goals() {
    let offsets = |backup: &mut Fixture| {
        let commits = &backup.point().groups["billing"].commits;
        [commits[0].offset, commits[1].offset]
    };
    let (mut backup, mut goals) = start([goal(1000, 5), goal(2000, 8)]);
    backup.copy(Current, &records(0..5));
    goals.review(backup.point());
    goals.rewind(backup.point(), TOPIC);
    assert_eq!(offsets(&mut backup), [0, 5]);
    backup.copy(Current, &records(5..8));
    goals.review(backup.point());
    assert_eq!(offsets(&mut backup), [0, 8]);
}

#[test]
fn the_log_start_moves_with_the_offsets_and_is_not_older_than_the_history() {
    let (mut backup, mut goals) = start([]);
    backup.copy(Current, &records(0..5));
    backup.saved().history.started_ms = 1000;
    for (time_ms, offsets, expected) in [
        (999, 4..5, 0),
        (1001, 3..5, 3),
        (1002, 2..5, 3),
        (1003, 4..6, 3),
    ] {
        goals.push(Goal {
            starts: [(partition(), offsets.start)].into(),
            ..goal(time_ms, offsets.end)
        });
        goals.review(backup.point());
        assert_eq!(backup.saved().start, expected);
    }
}
