//! The rules for a target assignment: it is complete, balanced, and moves no partition without need.

use std::collections::{BTreeMap, BTreeSet};

use trialog_wire::ids::Uuid;
use trialog_wire::wire::Str;

use super::outcome::Partitions;

#[derive(Debug)]
pub(super) struct Subscriber<'a> {
    pub id: &'a Str,
    pub instance: Option<&'a Str>,
    pub topics: BTreeSet<Uuid>,
    pub before: &'a Partitions,
    pub target: Partitions,
}

/// `counts` has the number of partitions of each subscribed topic.
pub(super) fn validate(
    assignor: &str,
    members: &[Subscriber],
    counts: &BTreeMap<Uuid, usize>,
) -> Result<(), &'static str> {
    let all = counts
        .iter()
        .flat_map(|(topic, count)| (0..).take(*count).map(|index| (*topic, index)));
    let all: Partitions = all.collect();
    if !is_complete(members, &all, |member| &member.target) {
        return Err("does not give each partition to exactly one subscriber");
    }
    if assignor == "range" {
        return match counts.keys().all(|topic| has_ranges(members, *topic)) {
            true => Ok(()),
            false => Err("does not consist of even ranges in the order of the members"),
        };
    }
    if !is_balanced(members, |member| &member.target) {
        return Err("is not balanced");
    }
    let kept = members
        .iter()
        .map(|member| member.target.intersection(member.before).count());
    if kept.sum::<usize>() < must_keep(members, &all) {
        return Err("moves more partitions than balance requires");
    }
    Ok(())
}

type Side = for<'a> fn(&'a Subscriber<'a>) -> &'a Partitions;

fn is_complete(members: &[Subscriber], all: &Partitions, side: Side) -> bool {
    let mut assigned: Vec<_> = members.iter().flat_map(side).collect();
    assigned.sort_unstable();
    assigned.into_iter().eq(all)
        && members.iter().all(|member| {
            side(member)
                .iter()
                .all(|(topic, _)| member.topics.contains(topic))
        })
}

/// No member could take a partition from one that has at least two more.
fn is_balanced(members: &[Subscriber], side: Side) -> bool {
    members.iter().all(|taker| {
        let larger = members
            .iter()
            .map(side)
            .filter(|assigned| assigned.len() > side(taker).len() + 1);
        larger
            .flatten()
            .all(|(topic, _)| !taker.topics.contains(topic))
    })
}

/// The number of partitions that must stay with their member: the optimum for equal subscriptions, else a lower bound.
fn must_keep(members: &[Subscriber], all: &Partitions) -> usize {
    if members
        .iter()
        .any(|member| member.topics != members[0].topics)
    {
        let was_valid = is_complete(members, all, |member| member.before)
            && is_balanced(members, |member| member.before);
        return if was_valid { all.len() } else { 0 };
    }
    let (quota, extra) = (all.len() / members.len(), all.len() % members.len());
    let sizes = || {
        members
            .iter()
            .map(|member| member.before.intersection(all).count())
    };
    sizes().map(|size| size.min(quota)).sum::<usize>()
        + sizes().filter(|size| *size > quota).count().min(extra)
}

/// Static members are ordered by instance id, so that a restart moves nothing.
fn has_ranges(members: &[Subscriber], topic: Uuid) -> bool {
    let mut members: Vec<_> = members
        .iter()
        .filter(|member| member.topics.contains(&topic))
        .collect();
    members.sort_by_key(|member| (member.instance.is_none(), member.instance, member.id));
    let ranges = || {
        members
            .iter()
            .map(|member| member.target.range((topic, 0)..=(topic, i32::MAX)))
    };
    let sizes: Vec<usize> = ranges().map(Iterator::count).collect();
    ranges().flatten().is_sorted()
        && sizes.iter().rev().is_sorted()
        && sizes.iter().all(|size| size + 1 >= sizes[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two members split four partitions. Previously the first member owned all but the last.
    fn check(assignor: &str, targets: [&[i32]; 2]) -> Result<(), &'static str> {
        let set = |indexes: &[i32]| indexes.iter().map(|index| (Uuid::ZERO, *index)).collect();
        let (ids, before): ([Str; 2], [Partitions; 2]) =
            (["a".into(), "b".into()], [set(&[0, 1, 2]), set(&[3])]);
        let members = [0, 1].map(|index| Subscriber {
            id: &ids[index],
            instance: None,
            topics: [Uuid::ZERO].into(),
            before: &before[index],
            target: set(targets[index]),
        });
        validate(assignor, &members, &[(Uuid::ZERO, 4)].into())
    }

    #[test]
    fn each_rule_rejects_an_assignment() {
        assert_eq!(check("uniform", [&[0, 2], &[1, 3]]), Ok(()));
        assert_eq!(check("range", [&[0, 1], &[2, 3]]), Ok(()));
        let cases: [(&str, [&[i32]; 2], &str); 5] = [
            ("uniform", [&[0, 1], &[3]], "exactly one"),
            ("uniform", [&[0, 1, 2], &[2, 3]], "exactly one"),
            ("uniform", [&[0, 1, 2], &[3]], "not balanced"),
            ("uniform", [&[0, 3], &[1, 2]], "moves more"),
            ("range", [&[0, 2], &[1, 3]], "ranges"),
        ];
        for (assignor, targets, reason) in cases {
            assert!(
                check(assignor, targets).is_err_and(|error| error.contains(reason)),
                "{targets:?}"
            );
        }
    }
}
