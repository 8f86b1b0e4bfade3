//! Which properties a copied topic gets, and how an existing one is changed.

use super::{Blueprint, Placement, Purpose};
use crate::topic::{Properties, Topic};

fn properties(text: &str) -> Properties {
    let pairs = text
        .split_whitespace()
        .map(|pair| pair.split_once('=').unwrap());
    pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

fn topic(overrides: &str, inherited: &str) -> Topic {
    Topic {
        overrides: properties(overrides),
        inherited: properties(inherited),
        ..Topic::default()
    }
}

/// A topic of the target, with the unlimited retention of an import.
fn importing(overrides: &str, inherited: &str) -> Topic {
    topic(
        &format!("retention.bytes=-1 retention.ms=-1 {overrides}"),
        inherited,
    )
}

fn placement(text: &str) -> Placement {
    Placement {
        properties: properties(text),
        ..Placement::default()
    }
}

fn mirror(overrides: &str, inherited: &str) -> Blueprint {
    Blueprint::new(
        &topic(overrides, inherited),
        &Placement::default(),
        Purpose::Mirror,
    )
}

/// `-name` stands for a deletion.
fn changes(blueprint: &Blueprint, existing: &Topic) -> String {
    let changes = blueprint.changes(existing).into_iter();
    let words = changes.map(|(name, operation)| match operation {
        Some(value) => format!("{name}={value}"),
        None => format!("-{name}"),
    });
    Vec::from_iter(words).join(" ")
}

#[test]
fn harmful_unknown_and_invalid_properties_are_omitted() {
    let unfit = "compression.type=brotli flush.ms=1 leader.replication.throttled.replicas=* x.y=1";
    let source = topic(&format!("{unfit} segment.ms=5"), "");
    for purpose in [Purpose::Mirror, Purpose::Restore] {
        let blueprint = Blueprint::new(&source, &Placement::default(), purpose);
        assert_eq!(blueprint.omitted.join(" "), unfit);
        assert_eq!(changes(&blueprint, &importing("", "")), "segment.ms=5");
    }
}

#[test]
fn only_a_restore_copies_tiering_and_any_minimum_isr() {
    let local = "local.retention.ms=5 min.insync.replicas=2 remote.storage.enable=true";
    let restore = Blueprint::new(&topic(local, ""), &Placement::default(), Purpose::Restore);
    assert_eq!(changes(&restore, &importing("", "")), local);
    assert_eq!(changes(&mirror(local, ""), &importing("", "")), "");
    assert_eq!(changes(&mirror("", ""), &importing(local, "")), "");
}

#[test]
fn a_minimum_isr_is_raised_if_it_stays_below_the_replica_count() {
    let [one, two, three] = [1, 2, 3].map(|count| format!("min.insync.replicas={count}"));
    let restore = Blueprint::new(&topic("", &two), &Placement::default(), Purpose::Restore);
    for blueprint in [mirror(&two, ""), mirror("", &two), restore] {
        for (replicas, present, change, omitted) in [
            (3, &one, &*two, ""),
            (3, &two, "", ""),
            (5, &three, "", ""),
            (2, &one, "", &*two),
        ] {
            for existing in [importing(present, ""), importing("", present)] {
                let existing = Topic {
                    replicas,
                    ..existing
                };
                assert_eq!(changes(&blueprint, &existing), change);
                assert_eq!(blueprint.omitted_in(&existing).join(" "), omitted);
            }
        }
    }
    let older = Blueprint::new(&topic("", ""), &Placement::default(), Purpose::Restore);
    assert_eq!(changes(&older, &importing(&one, "")), "");
}

#[test]
fn the_placement_replaces_any_property_of_the_source() {
    let source = topic(
        "min.insync.replicas=3 segment.ms=5",
        "cleanup.policy=delete",
    );
    let chosen = "cleanup.policy=compact min.insync.replicas=2 segment.ms=6";
    let blueprint = Blueprint::new(&source, &placement(chosen), Purpose::Mirror);
    assert!(blueprint.omitted.is_empty());
    assert_eq!(changes(&blueprint, &importing("", "")), chosen);
    assert_eq!(changes(&blueprint, &importing(chosen, "")), "");
}

#[test]
fn an_invalid_placement_names_the_property() {
    assert!(placement("segment.ms=5").check().is_ok());
    for text in ["segment.ms=soon", "segment.ms=0", "x.y=1"] {
        assert!(
            placement(text)
                .check()
                .is_err_and(|error| error.message.contains(text))
        );
    }
}

#[test]
fn overrides_follow_the_source() {
    let existing = importing("segment.ms=5", "");
    assert_eq!(changes(&mirror("segment.ms=5", ""), &existing), "");
    assert_eq!(
        changes(&mirror("segment.ms=6", ""), &existing),
        "segment.ms=6"
    );
    assert_eq!(changes(&mirror("", ""), &existing), "-segment.ms");
}

#[test]
fn an_inherited_value_is_set_only_where_the_target_differs() {
    let (compact, delete) = ("cleanup.policy=compact", "cleanup.policy=delete");
    let blueprint = mirror("", compact);
    assert_eq!(changes(&blueprint, &importing("", compact)), "");
    assert_eq!(changes(&blueprint, &importing(compact, "")), "");
    assert_eq!(changes(&blueprint, &importing("", delete)), compact);
    assert_eq!(changes(&blueprint, &importing(delete, "")), compact);
}

#[test]
fn retention_is_unlimited_until_a_completion_sets_it() {
    let blueprint = mirror("retention.ms=5", "retention.bytes=6");
    let limited = "retention.bytes=6 retention.ms=5";
    assert_eq!(blueprint.retention(), properties(limited));
    assert_eq!(
        changes(&blueprint, &topic("", limited)),
        "retention.bytes=-1 retention.ms=-1"
    );
    assert_eq!(changes(&blueprint, &importing("", "")), "");
    assert_eq!(changes(&blueprint, &topic(limited, "")), "");
}

#[test]
fn properties_of_other_software_are_translated() {
    let never = i64::MAX;
    let blueprint = mirror(
        "delete.retention.ms=-1",
        "message.timestamp.difference.max.ms=5",
    );
    assert!(blueprint.omitted.is_empty());
    assert_eq!(
        changes(&blueprint, &importing("", "")),
        format!(
            "delete.retention.ms={never} message.timestamp.after.max.ms=5 message.timestamp.before.max.ms=5"
        )
    );
    let compacted = topic("cleanup.policy=compact delete.retention.ms=-1", "");
    assert_eq!(compacted.tombstone_window_ms(), never);
}

#[test]
fn a_copy_has_no_fewer_replicas_than_its_source_or_the_default_if_the_brokers_allow() {
    // The source's replicas, the target's brokers and default, and the factor to request.
    for (replicas, brokers, default, expected) in [
        (1, 3, 3, -1),
        (3, 1, 1, -1),
        (3, 3, 1, 3),
        (5, 4, 3, 4),
        (1, 2, i16::MAX, 2),
        (2, 3, 0, 2),
        (0, 3, 0, -1),
    ] {
        let mut blueprint = mirror("", "");
        blueprint.topic.replicas = replicas;
        assert_eq!(blueprint.replicas(brokers, default), expected);
    }
}
