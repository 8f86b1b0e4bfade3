//! Deletions: their events, and that a deleted topic leaves nothing in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::event::{
    AdminChange, AuditEvent, DeletionEvent, DeletionReason, Event, Requester,
};
use trialog_wire::create_topics_request::CreatableTopicConfig;
use trialog_wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use trialog_wire::ids::Offset;
use trialog_wire::{DeleteRecordsRequest, DeleteTopicsRequest, ErrorCode};

use super::clients::{create_topic, fetch, produce, produced, topic_request};
use super::cluster::Cluster;
use super::world::{World, batch};
use crate::node::Node;

#[test]
fn each_deletion_reports_its_client_or_its_reason() {
    let mut world = World::with(&[
        ("log.retention.ms", "1000"),
        ("log.retention.check.interval.ms", "10000"),
    ]);
    let conn = world.connect();
    let id = create_topic(&mut world, conn, "t", 1);
    world.events.clear();
    world.call(conn, 13, &produce(-1, id, 0, &["a", "b"]));
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: "t".into(),
            partitions: vec![DeleteRecordsPartition {
                offset: 1,
                ..Default::default()
            }],
            ..Default::default()
        }],
        timeout_ms: 1_000,
        ..Default::default()
    };
    // A repeated request deletes nothing, and neither does the replay after a restart.
    world.call(conn, 2, &request);
    world.call(conn, 2, &request);
    world.pass(Duration::from_secs(60));
    world.call(conn, 5, &delete_topic("t"));
    world.call(conn, 5, &delete_topic("t"));
    world.restart();

    let by = Requester {
        user: "ANONYMOUS".into(),
        client_id: "test".into(),
        address: "127.0.0.1".into(),
    };
    let requested = |change| {
        Event::from(AuditEvent {
            by: by.clone(),
            changes: vec![change],
        })
    };
    let expected = [
        requested(AdminChange::RecordsDeleted {
            log: "t-0".into(),
            offsets: Offset(0)..Offset(1),
        }),
        Event::from(DeletionEvent::Segment {
            log: "t-0".into(),
            offsets: Offset(0)..Offset(2),
            bytes: batch(&["a", "b"]).len() as u64,
            reason: DeletionReason::Retention("retention.ms", 1_000),
        }),
        requested(AdminChange::TopicDeleted {
            topic: "t".into(),
            id,
        }),
        Event::from(DeletionEvent::Topic {
            topic: "t".into(),
            id,
            partitions: 1,
        }),
    ];
    world
        .events
        .retain(|event| matches!(event, Event::Deletion(_) | Event::Audit(_)));
    assert_eq!(world.events, expected);
}

/// It compares the entire state of each node, so it also covers the tables that are added later.
#[test]
fn no_state_grows_while_topics_are_created_and_deleted() {
    // A `LogCounts` swings by up to 64 values between its sweeps.
    const TOPICS: usize = 80;
    let mut cluster = Cluster::with(&[
        ("connections.max.idle.ms", "3000"),
        ("max.incremental.fetch.session.cache.slots", "2"),
        ("log.segment.delete.delay.ms", "0"),
        ("log.flush.offset.checkpoint.interval.ms", "1000"),
    ]);
    cluster.all_ready();
    let [before, after] = [0, 1].map(|round| {
        for index in 0..TOPICS {
            use_topic_once(&mut cluster, &format!("topic.{round}.{index}"));
        }
        cluster.until(Duration::from_secs(5), |_| false);
        Vec::from_iter(
            cluster
                .members
                .iter()
                .flat_map(|member| &member.node)
                .map(census),
        )
    });
    for (before, mut after) in before.into_iter().zip(after) {
        // The cache bounds the recent batches of the metadata log, but is far from full.
        after.retain(|path, _| !path.contains("/data/tail/"));
        after.retain(|path, count| *count >= before.get(path).unwrap_or(&0) + TOPICS - 8);
        assert!(after.is_empty(), "these fields grow: {after:#?}");
    }
}

fn use_topic_once(cluster: &mut Cluster, name: &str) {
    let mut request = topic_request(name, 1);
    request.topics[0].replication_factor = 3;
    request.topics[0].configs = vec![CreatableTopicConfig {
        name: "index.interval.bytes".into(),
        value: Some("100".into()),
        ..Default::default()
    }];
    let id = cluster.call(0, 7, &request).topics[0].topic_id;
    let mut attempts = (0..3).cycle().take(100);
    let leader = attempts.find(|at| {
        cluster.until(Duration::from_millis(5), |_| false);
        let response = cluster.call(*at, 13, &produce(-1, id, 0, &["a"]));
        produced(&response).error_code == ErrorCode::NONE
    });
    cluster.call(leader.expect("a leader"), 13, &fetch(id, 0));
    let deleted = cluster.call(0, 5, &delete_topic(name));
    assert_eq!(deleted.responses[0].error_code, ErrorCode::NONE);
}

fn delete_topic(name: &str) -> DeleteTopicsRequest {
    DeleteTopicsRequest {
        topic_names: vec![name.to_owned().into()],
        timeout_ms: 1_000,
        ..Default::default()
    }
}

/// The number of values under each path of field names, from the node's debug output.
fn census(node: &Node) -> BTreeMap<String, usize> {
    let text = format!("{node:#?}");
    let (mut counts, mut path) = (BTreeMap::new(), Vec::new());
    for line in text.lines() {
        let content = line.trim_start();
        path.truncate((line.len() - content.len()) / 4);
        if content.ends_with(',') {
            *counts.entry(path.join("/")).or_default() += 1;
        }
        let field = content.split_once(':').map(|(name, _)| name);
        path.push(
            field
                .filter(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '_'))
                .unwrap_or(""),
        );
    }
    counts
}
