//! The assignors balance, move few partitions, and assign every partition.

use super::*;
use crate::consumer::TopicPartition;

const T: Uuid = Uuid([1; 16]);
const U: Uuid = Uuid([2; 16]);
const V: Uuid = Uuid([3; 16]);

/// Runs an assignor. Each member is an id, its topics and its previous assignment.
fn assign(
    assignor: Assignor,
    partitions: &[(Uuid, i32)],
    members: &[(&'static str, &[Uuid], &[TopicPartition])],
) -> Vec<Vec<TopicPartition>> {
    let ids: Vec<Str> = members
        .iter()
        .map(|(id, ..)| Str::from_static(id))
        .collect();
    let before: Vec<Target> = members
        .iter()
        .map(|(.., had)| had.iter().copied().collect())
        .collect();
    let subscribers = members
        .iter()
        .enumerate()
        .map(|(at, (_, topics, _))| Subscriber {
            id: &ids[at],
            instance: None,
            topics: Arc::from(*topics),
            previous: Some(&before[at]),
        });
    let group = Group {
        subscribers: subscribers.collect(),
        partitions: partitions.iter().copied().collect(),
    };
    let targets = assignor.assign(&group).into_iter();
    targets.map(|target| target.into_iter().collect()).collect()
}

#[test]
fn uniform_moves_no_more_than_balance_requires() {
    let had: &[TopicPartition] = &[(T, 0), (T, 2), (T, 4), (T, 6)];
    let targets = assign(
        Assignor::Uniform,
        &[(T, 7)],
        &[
            ("a", &[T], had),
            ("b", &[T], &[(T, 1), (T, 3), (T, 5)]),
            ("c", &[T], &[]),
        ],
    );
    assert_eq!(targets[0], [(T, 0), (T, 2), (T, 4)]);
    assert_eq!(targets[1], [(T, 1), (T, 3)]);
    assert_eq!(targets[2], [(T, 5), (T, 6)]);
}

#[test]
fn uniform_drops_unsubscribed_topics() {
    let targets = assign(
        Assignor::Uniform,
        &[(T, 1)],
        &[("a", &[T], &[(U, 0), (T, 0)])],
    );
    assert_eq!(targets, [[(T, 0)]]);
}

#[test]
fn uniform_balances_members_with_different_topics() {
    let targets = assign(
        Assignor::Uniform,
        &[(T, 4), (U, 2), (V, 6)],
        &[
            (
                "a",
                &[T, U, V],
                &[(V, 0), (V, 1), (V, 2), (V, 3), (V, 4), (V, 5)],
            ),
            ("b", &[T, U], &[]),
            ("c", &[V], &[]),
        ],
    );
    // Members that share a topic differ by one partition at most: a and b, a and c.
    let sizes: Vec<usize> = targets.iter().map(Vec::len).collect();
    assert_eq!(sizes, [4, 5, 3]);
    assert!(targets[2].iter().all(|(topic, _)| *topic == V));
    let mut all = targets.concat();
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), 12);
}

#[test]
fn range_gives_the_same_numbers_of_each_topic() {
    let targets = assign(
        Assignor::Range,
        &[(T, 3), (U, 3), (V, 2)],
        &[("a", &[T, U], &[]), ("b", &[T, U, V], &[])],
    );
    assert_eq!(targets[0], [(T, 0), (T, 1), (U, 0), (U, 1)]);
    assert_eq!(targets[1], [(T, 2), (U, 2), (V, 0), (V, 1)]);
}
