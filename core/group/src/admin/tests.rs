//! Tests of ListGroups, DescribeGroups and DeleteGroups.

use std::time::Duration;

use bytes::Bytes;
use trialog_machine::Record;
use trialog_wire::describe_groups_response::DescribedGroup;
use trialog_wire::{ErrorCode, Str};

use crate::offsets::tests::{beat, bench, commit, join, leave};
use crate::testing::Bench;
use crate::{Groups, Request, Response};

const SESSION: Duration = Duration::from_secs(10);

/// A coordinator whose groups `a` and `b` have an offset and no members.
fn with_offsets() -> Bench {
    let mut bench = bench(&[]);
    for group in ["a", "b"] {
        commit(&mut bench, group, &[("orders", 0, 5)]);
    }
    bench
}

/// Adds the groups `classic` and `consumer`, with one member each, to `a` and `b`.
fn with_members() -> Bench {
    let mut bench = with_offsets();
    join(&mut bench, "classic", "consumer", "orders", SESSION);
    beat(&mut bench, "consumer", "member", 0, "orders");
    bench
}

/// Lists the id, type, protocol type and state of each group.
fn list(bench: &mut Bench, states: &[&'static str], types: &[&'static str]) -> Vec<String> {
    let filter = |names: &[&'static str]| names.iter().map(|name| Str::from_static(name)).collect();
    let request = Request::ListGroups {
        states: filter(states),
        types: filter(types),
    };
    let Response::ListGroups(Ok(groups)) = bench.call("admin", 5, request) else {
        panic!("a response of another type");
    };
    let lines = groups.iter().map(|group| {
        let (name, kind) = (&group.group_id, &group.group_type);
        format!(
            "{name} {kind} '{}' {}",
            group.protocol_type, group.group_state
        )
    });
    lines.collect()
}

fn delete(bench: &mut Bench, group: &'static str) -> ErrorCode {
    let request = Request::DeleteGroup(group.into());
    let Response::DeleteGroup(result) = bench.call("admin", 2, request) else {
        panic!("a response of another type");
    };
    assert_eq!(result.group_id, group);
    result.error_code
}

fn describe(bench: &mut Bench, version: i16, group: &'static str) -> DescribedGroup {
    let request = Request::DescribeGroup(group.into());
    let Response::DescribeGroup(described) = bench.call("admin", version, request) else {
        panic!("a response of another type");
    };
    assert_eq!(described.group_id, group);
    described
}

#[test]
fn groups_are_listed_by_state_and_type_in_any_case() {
    let mut bench = with_members();
    let offsets = ["a classic '' Empty", "b classic '' Empty"];
    let classic = "classic classic 'consumer' Stable";
    let consumer = "consumer consumer 'consumer' Stable";
    assert_eq!(
        list(&mut bench, &[], &[]),
        [&offsets[..], &[classic, consumer]].concat()
    );
    assert_eq!(list(&mut bench, &["dead", " eMPTY "], &[]), offsets);
    assert_eq!(list(&mut bench, &["STABLE"], &["Classic"]), [classic]);
    assert_eq!(list(&mut bench, &[], &["CONSUMER", "nonsense"]), [consumer]);
    assert!(list(&mut bench, &[], &["nonsense"]).is_empty());
    assert!(list(&mut bench, &["Empty"], &["consumer"]).is_empty());
}

#[test]
fn deleting_a_group_deletes_its_offsets() {
    let mut bench = with_offsets();
    assert_eq!(delete(&mut bench, "a"), ErrorCode::NONE);
    for _ in 0..2 {
        assert_eq!(delete(&mut bench, "a"), ErrorCode::GROUP_ID_NOT_FOUND);
        assert_eq!(list(&mut bench, &[], &[]), ["b classic '' Empty"]);
        assert!(!bench.groups.offsets.has_group("a"));
        bench.restart();
    }
}

#[test]
fn a_group_with_members_cannot_be_deleted() {
    let mut bench = bench(&[]);
    let member = join(&mut bench, "classic", "consumer", "orders", SESSION);
    beat(&mut bench, "consumer", "member", 0, "orders");
    for group in ["classic", "consumer"] {
        assert_eq!(delete(&mut bench, group), ErrorCode::NON_EMPTY_GROUP);
    }
    leave(&mut bench, "classic", &member);
    beat(&mut bench, "consumer", "member", -1, "orders");
    bench.restart();
    for group in ["classic", "consumer"] {
        assert_eq!(delete(&mut bench, group), ErrorCode::NONE);
    }
    bench.restart();
    assert!(list(&mut bench, &[], &[]).is_empty());
}

#[test]
fn only_classic_groups_are_described_the_others_are_dead() {
    let mut bench = with_members();
    let described = describe(&mut bench, 6, "classic");
    assert_eq!(
        (
            described.group_state.as_str(),
            described.protocol_data.as_str()
        ),
        ("Stable", "range")
    );
    assert_eq!(described.members[0].client_host, "/127.0.0.1");
    assert_eq!(describe(&mut bench, 6, "a").group_state, "Empty");
    for (group, message) in [
        ("nobody", "Group nobody not found."),
        ("consumer", "Group consumer is not a classic group."),
    ] {
        let described = describe(&mut bench, 6, group);
        assert_eq!(
            (described.group_state.as_str(), described.error_code),
            ("Dead", ErrorCode::GROUP_ID_NOT_FOUND)
        );
        assert_eq!(described.error_message.as_deref(), Some(message));
        // Clients of old versions do not know the error.
        let described = describe(&mut bench, 5, group);
        assert_eq!(
            (described.group_state.as_str(), described.error_code),
            ("Dead", ErrorCode::NONE)
        );
        assert_eq!(described.error_message, None);
    }
}

#[test]
fn records_of_unknown_types_stay_when_no_group_is_left() {
    let mut groups = Groups::default();
    let record = Record {
        key: Bytes::from_static(&[9, 9, 1]),
        value: Some(Bytes::from_static(b"of a later release")),
    };
    groups.replay(&record, None).expect("kept");
    let (name, records) = groups.records_after(None).expect("something is left");
    assert_eq!(records, [record]);
    assert_eq!(groups.records_after(Some(&name)), None);
}
