//! Commits, fetches and deletions by clients that are not group members.

use trialog_wire::ids::Uuid;
use trialog_wire::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use trialog_wire::{ErrorCode, OffsetDeleteRequest};

use super::{VERSION, all, bench, commit, commit_of, commit_results, fetch, fetch_of};
use crate::testing::Bench;
use crate::{Request, Response};

#[test]
fn committed_offsets_survive_a_restart() {
    let mut bench = bench(&[]);
    let offsets = [("orders", 0, 5), ("orders", 2, 7), ("bills", 0, 1)];
    commit(&mut bench, "readers", &offsets);
    commit(&mut bench, "readers", &[("orders", 0, 6)]);
    for _ in 0..2 {
        let fetched = all(&mut bench, "readers");
        assert_eq!(fetched, ["bills-0 at 1", "orders-0 at 6", "orders-2 at 7"]);
        assert!(all(&mut bench, "others").is_empty());
        bench.restart();
    }
}

#[test]
fn a_fetch_returns_the_partitions_in_request_order() {
    let mut bench = bench(&[]);
    commit(&mut bench, "readers", &[("orders", 0, 5)]);
    let requested: &[(_, &[i32])] = &[("nothing", &[3]), ("orders", &[1, 0])];
    let results = fetch(&mut bench, 1, fetch_of("readers", Some(requested)), false);
    assert_eq!(
        results,
        ["nothing-3 at -1", "orders-1 at -1", "orders-0 at 5"]
    );
    // A group that does not exist is one without offsets.
    let results = fetch(
        &mut bench,
        8,
        fetch_of("others", Some(&requested[1..])),
        true,
    );
    assert_eq!(results, ["orders-1 at -1", "orders-0 at -1"]);
}

#[test]
fn metadata_and_leader_epoch_come_back_as_they_were_committed() {
    let mut bench = bench(&[("offset.metadata.max.bytes", "4")]);
    let mut request = commit_of(
        "readers",
        &[("orders", 0, 5), ("orders", 1, 6), ("bills", 0, 7)],
    );
    // Kafka counts characters as Java does: these are 4, in 12 bytes.
    request.topics[0].partitions[0].committed_metadata = Some("ⅠⅡⅢⅣ".into());
    request.topics[0].partitions[0].committed_leader_epoch = 3;
    request.topics[0].partitions[1].committed_metadata = Some("short".into());
    assert_eq!(
        commit_results(&mut bench, 6, request),
        [
            "orders-0 NONE",
            "orders-1 OFFSET_METADATA_TOO_LARGE",
            "bills-0 NONE"
        ]
    );
    bench.restart();
    let request = Request::OffsetFetch {
        group: fetch_of("readers", None),
        require_stable: false,
    };
    let Response::OffsetFetch(response) = bench.call("client", VERSION, request) else {
        panic!("a response of another type");
    };
    let results = response.topics.iter().flat_map(|topic| &topic.partitions);
    let results = results.map(|partition| {
        (
            partition.committed_leader_epoch,
            partition.metadata.as_deref(),
        )
    });
    assert_eq!(
        results.collect::<Vec<_>>(),
        [(-1, Some("")), (3, Some("ⅠⅡⅢⅣ"))]
    );
}

#[test]
fn unknown_partitions_fail_and_the_others_are_committed() {
    let mut bench = bench(&[]);
    let offsets = [
        ("bills", 0, 1),
        ("nothing", 0, 5),
        ("orders", 0, 5),
        ("orders", 9, 5),
    ];
    assert_eq!(
        commit_results(&mut bench, 2, commit_of("readers", &offsets)),
        [
            "nothing-0 UNKNOWN_TOPIC_OR_PARTITION",
            "orders-9 UNKNOWN_TOPIC_OR_PARTITION",
            "orders-0 NONE",
            "bills-0 NONE",
        ]
    );
    assert_eq!(
        all(&mut bench, "readers"),
        ["bills-0 at 1", "orders-0 at 5"]
    );
}

#[test]
fn the_error_for_an_unknown_group_depends_on_the_version() {
    let mut bench = bench(&[]);
    let mut request = commit_of("readers", &[("orders", 0, 5), ("nothing", 0, 5)]);
    request.generation_id_or_member_epoch = 1;
    request.member_id = "member".into();
    let results = commit_results(&mut bench, 8, request.clone());
    assert_eq!(
        results,
        [
            "nothing-0 UNKNOWN_TOPIC_OR_PARTITION",
            "orders-0 ILLEGAL_GENERATION"
        ]
    );
    let results = commit_results(&mut bench, 9, request.clone());
    assert_eq!(
        results,
        [
            "nothing-0 UNKNOWN_TOPIC_OR_PARTITION",
            "orders-0 GROUP_ID_NOT_FOUND"
        ]
    );
    // The group is not validated if there is nothing to commit.
    request.topics.remove(0);
    let results = commit_results(&mut bench, 9, request);
    assert_eq!(results, ["nothing-0 UNKNOWN_TOPIC_OR_PARTITION"]);
    assert!(bench.log.is_empty());
}

/// Each partition's record repeats the group id, and a request can repeat a partition many times.
#[test]
fn a_commit_whose_records_are_too_large_is_rejected() {
    let mut bench = bench(&[]);
    let mut request = commit_of("readers", &[("orders", 0, 5)]);
    request.group_id = "g".repeat(30_000).into();
    let partitions = &mut request.topics[0].partitions;
    partitions.resize(1000, partitions[0].clone());
    let results = commit_results(&mut bench, 8, request);
    assert_eq!(results[999], "orders-0 UNKNOWN_SERVER_ERROR");
    assert!(bench.log.is_empty());
}

#[test]
fn a_repeated_partition_returns_its_metadata_once() {
    let mut bench = bench(&[]);
    let mut request = commit_of("readers", &[("orders", 0, 5)]);
    request.topics[0].partitions[0].committed_metadata = Some("x".repeat(4000).into());
    commit_results(&mut bench, VERSION, request);
    let request = Request::OffsetFetch {
        group: fetch_of("readers", Some(&[("orders", &[0; 9]), ("orders", &[0])])),
        require_stable: false,
    };
    let Response::OffsetFetch(response) = bench.call("client", VERSION, request) else {
        panic!("a response of another type");
    };
    let results = response.topics.iter().flat_map(|topic| &topic.partitions);
    assert!(
        results
            .clone()
            .all(|partition| partition.committed_offset == 5)
    );
    let metadata = results
        .flat_map(|partition| &partition.metadata)
        .map(|text| text.len());
    assert_eq!(metadata.sum::<usize>(), 4000);
}

#[test]
fn topics_have_ids_from_version_10_on() {
    let mut bench = bench(&[]);
    let orders = bench.image.topics.id("orders").expect("created");
    let stranger = Uuid([9; 16]);
    let mut request = commit_of("readers", &[("orders", 0, 5), ("nothing", 0, 5)]);
    for (topic, id) in request.topics.iter_mut().zip([orders, stranger]) {
        topic.topic_id = id;
        topic.name = "".into();
    }
    let request = Request::OffsetCommit(request);
    let Response::OffsetCommit(response) = bench.call("client", 10, request) else {
        panic!("a response of another type");
    };
    let results = response.topics.iter();
    let results = results.map(|topic| (topic.topic_id, topic.partitions[0].error_code));
    assert_eq!(
        results.collect::<Vec<_>>(),
        [
            (stranger, ErrorCode::UNKNOWN_TOPIC_ID),
            (orders, ErrorCode::NONE)
        ]
    );

    let ids = |bench: &mut Bench, topics: Option<&[(&'static str, &[i32])]>| {
        let mut group = fetch_of("readers", topics);
        for (topic, id) in group.topics.iter_mut().flatten().zip([stranger, orders]) {
            topic.topic_id = id;
            topic.name = "".into();
        }
        let request = Request::OffsetFetch {
            group,
            require_stable: false,
        };
        let Response::OffsetFetch(response) = bench.call("client", 10, request) else {
            panic!("a response of another type");
        };
        let results = response.topics.into_iter().map(|topic| {
            let partition = &topic.partitions[0];
            (
                topic.topic_id,
                partition.committed_offset,
                partition.error_code,
            )
        });
        results.collect::<Vec<_>>()
    };
    bench.restart();
    let known = (orders, 5, ErrorCode::NONE);
    assert_eq!(ids(&mut bench, None), [known]);
    let unknown = (stranger, -1, ErrorCode::UNKNOWN_TOPIC_ID);
    assert_eq!(
        ids(&mut bench, Some(&[("", &[0]), ("", &[0])])),
        [known, unknown]
    );
}

pub(super) fn delete(
    bench: &mut Bench,
    group: &'static str,
    partitions: &[(&'static str, i32)],
) -> Vec<String> {
    let topics = partitions.iter().map(|(name, partition_index)| {
        let partition = OffsetDeleteRequestPartition {
            partition_index: *partition_index,
            ..Default::default()
        };
        OffsetDeleteRequestTopic {
            name: (*name).into(),
            partitions: vec![partition],
            ..Default::default()
        }
    });
    let request = Request::OffsetDelete(OffsetDeleteRequest {
        group_id: group.into(),
        topics: topics.collect(),
        ..Default::default()
    });
    let Response::OffsetDelete(response) = bench.call("admin", 0, request) else {
        panic!("a response of another type");
    };
    if response.error_code != ErrorCode::NONE {
        return vec![response.error_code.to_string()];
    }
    let results = response.topics.iter().map(|topic| {
        let partition = &topic.partitions[0];
        format!(
            "{}-{} {}",
            topic.name, partition.partition_index, partition.error_code
        )
    });
    results.collect()
}

#[test]
fn deleted_offsets_are_gone_for_good() {
    let mut bench = bench(&[]);
    commit(&mut bench, "readers", &[("orders", 0, 5), ("orders", 1, 6)]);
    assert_eq!(
        delete(
            &mut bench,
            "readers",
            &[("orders", 0), ("orders", 2), ("nothing", 0)]
        ),
        [
            "nothing-0 UNKNOWN_TOPIC_OR_PARTITION",
            "orders-0 NONE",
            "orders-2 NONE"
        ]
    );
    // Two commits and one tombstone: there was nothing in orders-2.
    assert_eq!(bench.log.len(), 3);
    bench.restart();
    assert_eq!(all(&mut bench, "readers"), ["orders-1 at 6"]);
    assert_eq!(
        delete(&mut bench, "others", &[("orders", 0)]),
        ["GROUP_ID_NOT_FOUND"]
    );
    assert_eq!(
        delete(&mut bench, "", &[("orders", 0)]),
        ["INVALID_GROUP_ID"]
    );
}
