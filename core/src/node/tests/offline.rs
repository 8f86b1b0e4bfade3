//! A partition whose log is offline returns KAFKA_STORAGE_ERROR, which makes clients look for another leader.

use trialog_base::event::Event;
use trialog_wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use trialog_wire::ids::{ConnId, Uuid};
use trialog_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use trialog_wire::{
    ApiKey, DeleteRecordsRequest, ErrorCode, FetchRequest, ListOffsetsRequest,
    OffsetForLeaderEpochRequest, ProduceRequest,
};

use super::clients::{create_topic, fetch, produce, produced};
use super::world::World;

const OFFLINE: ErrorCode = ErrorCode::KAFKA_STORAGE_ERROR;

/// A node with a topic `t` whose partition 0 is corrupt below the durable frontier, and whose partition 1 is intact.
fn damaged() -> (World, ConnId, Uuid) {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 2);
    for partition in [0, 1] {
        for value in ["a", "b"] {
            let response = world.call(conn, 13, &produce(-1, topic, partition, &[value]));
            assert_eq!(produced(&response).error_code, ErrorCode::NONE);
        }
    }
    world.corrupt("t-0/00000000000000000000.log", 65);
    world.restart();
    let offline =
        |event: &Event| matches!(event, Event::PartitionOffline { log, .. } if log == "t-0");
    assert!(world.events.iter().any(offline), "{:?}", world.events);
    let conn = world.connect();
    (world, conn, topic)
}

/// The error codes of both partitions in every version that is served.
fn error_codes<R: trialog_wire::Request>(
    world: &mut World,
    conn: ConnId,
    api: ApiKey,
    request: impl Fn(i16, i32) -> R,
    code: impl Fn(R::Response) -> ErrorCode,
) -> Vec<(i16, [ErrorCode; 2])> {
    let served = (0..=20).filter(|version| crate::node::api_table::is_served(false, api, *version));
    served
        .map(|version| {
            let codes = [0, 1]
                .map(|partition| code(world.call(conn, version, &request(version, partition))));
            (version, codes)
        })
        .collect()
}

fn check(actual: Vec<(i16, [ErrorCode; 2])>, expected: impl Fn(i16) -> ErrorCode) {
    assert!(!actual.is_empty());
    for (version, codes) in actual {
        assert_eq!(
            codes,
            [expected(version), ErrorCode::NONE],
            "version {version}"
        );
    }
}

#[test]
fn an_offline_partition_is_a_storage_error_to_producers_and_consumers() {
    let (mut world, conn, topic) = damaged();
    let produces = error_codes::<ProduceRequest>(
        &mut world,
        conn,
        ApiKey::Produce,
        |version, partition| {
            let mut request = produce(-1, topic, partition, &["c"]);
            if version < 13 {
                let named = &mut request.topic_data[0];
                (named.name, named.topic_id) = ("t".into(), Uuid::ZERO);
            }
            request
        },
        |response| produced(&response).error_code,
    );
    check(produces, |_| OFFLINE);
    let fetches = error_codes::<FetchRequest>(
        &mut world,
        conn,
        ApiKey::Fetch,
        |version, partition| {
            let mut request = fetch(topic, 0);
            let named = &mut request.topics[0];
            named.partitions[0].partition = partition;
            if version < 13 {
                (named.topic, named.topic_id) = ("t".into(), Uuid::ZERO);
            }
            request
        },
        |response| response.responses[0].partitions[0].error_code,
    );
    // Clients of these versions do not know the error code.
    check(fetches, |version| match version {
        ..=5 => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        6.. => OFFLINE,
    });
}

#[test]
fn offset_requests_for_an_offline_partition_get_a_storage_error() {
    let (mut world, conn, _) = damaged();
    for timestamp in [-1, -2, 0] {
        let offsets = error_codes::<ListOffsetsRequest>(
            &mut world,
            conn,
            ApiKey::ListOffsets,
            |_, partition_index| ListOffsetsRequest {
                replica_id: -1,
                topics: vec![ListOffsetsTopic {
                    name: "t".into(),
                    partitions: vec![ListOffsetsPartition {
                        partition_index,
                        timestamp,
                        ..Default::default()
                    }],
                    ..Default::default()
                }],
                ..Default::default()
            },
            |response| response.topics[0].partitions[0].error_code,
        );
        check(offsets, |_| OFFLINE);
    }
    let epochs = error_codes::<OffsetForLeaderEpochRequest>(
        &mut world,
        conn,
        ApiKey::OffsetForLeaderEpoch,
        |_, partition| OffsetForLeaderEpochRequest {
            topics: vec![OffsetForLeaderTopic {
                topic: "t".into(),
                partitions: vec![OffsetForLeaderPartition {
                    partition,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        },
        |response| response.topics[0].partitions[0].error_code,
    );
    check(epochs, |_| OFFLINE);
    let deletions = error_codes::<DeleteRecordsRequest>(
        &mut world,
        conn,
        ApiKey::DeleteRecords,
        |_, partition_index| DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: "t".into(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index,
                    offset: 1,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            timeout_ms: 1000,
            ..Default::default()
        },
        |response| response.topics[0].partitions[0].error_code,
    );
    check(deletions, |_| OFFLINE);
}
