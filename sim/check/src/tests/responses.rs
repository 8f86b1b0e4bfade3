//! Tests of the checks that run when a node sends a response.

use bytes::Bytes;
use trialog_base::io::Name;
use trialog_metadata::{Delta, Image, Resource};
use trialog_sim_base::Strictness;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::disk::Disk;
use trialog_sim_base::records::{Outgoing, batch};
use trialog_sim_model::ledger::Delay;
use trialog_wire::ids::{ConnId, Uuid};
use trialog_wire::wire::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use trialog_wire::wire::create_topics_response::CreatableTopicResult;
use trialog_wire::wire::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::fetch_response::{FetchableTopicResponse, PartitionData};
use trialog_wire::wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use trialog_wire::wire::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteRecordsRequest, DeleteRecordsResponse,
    FetchRequest, FetchResponse, HeartbeatRequest, HeartbeatResponse,
    IncrementalAlterConfigsRequest, MetadataRecord, PartitionRecord, ProduceRequest,
    ProduceResponse, Request, TopicRecord, request_frame, response_frame,
};

use super::*;

const CONN: ConnId = ConnId(1);
const TOPIC: &str = "topic-0";
const CHECKS: Checks = Checks {
    initial_delay: 0,
    every: SECOND,
    wall_ms: 5000,
};

fn id() -> Uuid {
    Uuid::random_from([7; 16])
}

/// A batch of one record.
fn record(offset: i64) -> Bytes {
    let record = Outgoing {
        id: RecordId {
            producer: 0,
            nth: 0,
        },
        timestamp: 100,
        len: 20,
    };
    let mut bytes = batch(&[record], None, Compression::None).to_vec();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes.into()
}

/// A node with one log of two batches, and its checker.
struct Node {
    disk: Disk,
    image: Image,
    checker: Checker,
    conn: ConnId,
}

impl Node {
    fn new() -> Node {
        let mut disk = Disk::new(1);
        let name = |name: &str| Name::new(name).expect("a name");
        let dir = name("topic-0-0");
        let log = [record(0), record(1)].concat();
        disk.install(0, Some(&dir), &name("00000000000000000000.log"), &log);
        let metadata = format!("version: 0\ntopic_id: {}", id());
        disk.install(
            0,
            Some(&dir),
            &name("partition.metadata"),
            metadata.as_bytes(),
        );
        let mut image = Image::default();
        let topic = TopicRecord {
            name: TOPIC.into(),
            topic_id: id(),
            ..Default::default()
        };
        let partition = PartitionRecord {
            topic_id: id(),
            partition_id: 0,
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            ..Default::default()
        };
        for record in [
            MetadataRecord::Topic(topic),
            MetadataRecord::Partition(partition),
        ] {
            image
                .apply(record, &mut Delta::default())
                .expect("they fit");
        }
        let checker = Checker::new();
        Node {
            disk,
            image,
            checker,
            conn: CONN,
        }
    }

    fn receives<R: Request>(&mut self, at: u64, body: &R) {
        let version = R::API.latest_stable_version();
        let frame = request_frame(version, 5, None, body).expect("the request encodes");
        self.checker.at(at);
        self.checker
            .request_received(0, self.conn, &frame.to_bytes().slice(4..), &self.image);
    }

    fn responds<R: Request>(&mut self, at: u64, body: &R::Response) {
        let version = R::API.latest_stable_version();
        let parts = response_frame(R::API, version, 5, body).expect("the response encodes");
        self.checker.at(at);
        let node_view = view_of(&self.disk, &self.image);
        self.checker.response_sent(self.conn, &parts, &node_view);
    }

    /// Produces one record with acks=all, and acknowledges it at `base_offset`.
    fn appends(&mut self, at: u64, base_offset: i64) {
        let data = PartitionProduceData {
            records: Some(record(0)),
            ..Default::default()
        };
        let topic = TopicProduceData {
            topic_id: id(),
            partition_data: vec![data],
            ..Default::default()
        };
        let body = ProduceRequest {
            acks: -1,
            topic_data: vec![topic],
            ..Default::default()
        };
        self.receives(at, &body);
        let result = PartitionProduceResponse {
            base_offset,
            ..Default::default()
        };
        let topic = TopicProduceResponse {
            topic_id: id(),
            partition_responses: vec![result],
            ..Default::default()
        };
        let response = ProduceResponse {
            responses: vec![topic],
            ..Default::default()
        };
        self.responds::<ProduceRequest>(at, &response);
    }

    fn fetches(&mut self, at: u64, fetch_offset: i64, max_bytes: i32) {
        self.receives(at, &fetch(fetch_offset, max_bytes));
    }

    fn fetched(&mut self, at: u64, high_watermark: i64, records: &[Bytes]) {
        self.responds::<FetchRequest>(at, &fetch_response(high_watermark, records));
    }
}

fn fetch(fetch_offset: i64, max_bytes: i32) -> FetchRequest {
    let partition = FetchPartition {
        fetch_offset,
        partition_max_bytes: max_bytes,
        ..Default::default()
    };
    let topic = FetchTopic {
        topic_id: id(),
        partitions: vec![partition],
        ..Default::default()
    };
    FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

fn fetch_response(high_watermark: i64, records: &[Bytes]) -> FetchResponse {
    let result = PartitionData {
        high_watermark,
        records: Some(Bytes::from(records.concat()).into()),
        ..Default::default()
    };
    let topic = FetchableTopicResponse {
        topic_id: id(),
        partitions: vec![result],
        ..Default::default()
    };
    FetchResponse {
        responses: vec![topic],
        ..Default::default()
    }
}

fn view_of<'a>(disk: &'a Disk, image: &'a Image) -> NodeView<'a> {
    NodeView {
        disk,
        image,
        newest: image,
        machine: 0,
        machines: &[],
        fetch_max_bytes: i64::MAX,
    }
}

#[test]
fn acknowledged_records_are_synced() {
    let mut node = Node::new();
    node.appends(0, 1);
    assert_eq!(node.checker.violation(), None);
    node.appends(0, 2);
    assert_eq!(violated(&node.checker), Some(Invariant::Unsynced));
}

#[test]
fn a_reported_high_watermark_is_synced() {
    let mut node = Node::new();
    node.fetches(0, 2, 1000);
    node.fetched(0, 2, &[]);
    assert_eq!(node.checker.violation(), None);
    node.fetches(0, 2, 1000);
    node.fetched(0, 3, &[]);
    assert_eq!(violated(&node.checker), Some(Invariant::Unsynced));
}

#[test]
fn a_confirmed_deletion_is_synced() {
    for (checkpoint, good) in [("0\n1\ntopic-0 0 1\n", true), ("0\n0\n", false)] {
        let mut node = Node::new();
        let name = Name::new("log-start-offset-checkpoint").expect("a name");
        node.disk.install(0, None, &name, checkpoint.as_bytes());
        node.receives(0, &DeleteRecordsRequest::default());
        let result = DeleteRecordsPartitionResult {
            low_watermark: 1,
            ..Default::default()
        };
        let topic = DeleteRecordsTopicResult {
            name: TOPIC.into(),
            partitions: vec![result],
            ..Default::default()
        };
        let response = DeleteRecordsResponse {
            topics: vec![topic],
            ..Default::default()
        };
        node.responds::<DeleteRecordsRequest>(0, &response);
        let expected = (!good).then_some(Invariant::Unsynced);
        assert_eq!(violated(&node.checker), expected, "{checkpoint:?}");
    }
}

#[test]
fn only_the_first_batch_may_exceed_max_bytes() {
    let mut node = Node::new();
    node.fetches(0, 0, 10);
    node.fetched(0, 2, &[record(0)]);
    assert_eq!(node.checker.violation(), None);
    node.fetches(0, 0, 10);
    node.fetched(0, 2, &[record(0), record(1)]);
    assert_eq!(violated(&node.checker), Some(Invariant::Oversized));
}

#[test]
fn a_fetch_does_not_sleep_until_its_timeout_while_it_has_a_record() {
    for (append_ms, response_ms, good) in [(200, 490, true), (450, 500, true), (200, 500, false)] {
        let mut node = Node::new();
        node.fetches(0, 1, 1000);
        // Meanwhile, a response to another client shows that the record is committed.
        node.conn = ConnId(2);
        node.appends(append_ms * MILLISECOND, 1);
        node.conn = CONN;
        node.fetched(response_ms * MILLISECOND, 2, &[record(1)]);
        let expected = (!good).then_some(Invariant::Late);
        assert_eq!(violated(&node.checker), expected, "{response_ms} ms");
    }
    let mut node = Node::new();
    node.appends(0, 1);
    node.fetches(SECOND, 1, 1000);
    node.fetched(SECOND, 2, &[]);
    assert_eq!(
        violated(&node.checker),
        Some(Invariant::Protocol),
        "it was there"
    );
}

#[test]
fn a_woken_fetch_may_wait_only_for_the_disk_of_its_node() {
    for (machine, read_ms, good) in [(0, 390, true), (0, 250, false), (1, 390, false)] {
        let mut node = Node::new();
        node.fetches(0, 1, 1000);
        node.conn = ConnId(2);
        node.appends(200 * MILLISECOND, 1);
        node.conn = CONN;
        node.checker.ledger.record(
            machine,
            Delay::Slowness,
            200 * MILLISECOND,
            read_ms * MILLISECOND,
        );
        node.fetched(600 * MILLISECOND, 2, &[record(1)]);
        let expected = (!good).then_some(Invariant::Late);
        assert_eq!(
            violated(&node.checker),
            expected,
            "{read_ms} ms on {machine}"
        );
    }
}

#[test]
fn a_pipelined_fetch_may_wait_for_the_request_before_it() {
    for (previous_ms, good) in [(690, true), (300, false)] {
        let mut node = Node::new();
        node.receives(0, &HeartbeatRequest::default());
        node.fetches(0, 1, 1000);
        node.conn = ConnId(2);
        node.appends(200 * MILLISECOND, 1);
        node.conn = CONN;
        let previous = HeartbeatResponse::default();
        node.responds::<HeartbeatRequest>(previous_ms * MILLISECOND, &previous);
        node.fetched(700 * MILLISECOND, 2, &[record(1)]);
        let expected = (!good).then_some(Invariant::Late);
        assert_eq!(violated(&node.checker), expected, "{previous_ms} ms");
    }
}

#[test]
fn a_session_reports_a_partition_whose_high_watermark_has_moved() {
    for has_moved in [false, true] {
        let mut node = Node::new();
        let mut request = fetch(1, 1000);
        let mut response = fetch_response(1, &[]);
        request.session_epoch = 0;
        response.session_id = 7;
        node.receives(0, &request);
        node.responds::<FetchRequest>(0, &response);
        if has_moved {
            node.appends(MILLISECOND, 1);
        }
        request.session_id = 7;
        request.session_epoch = 1;
        request.topics.clear();
        response.responses.clear();
        node.receives(SECOND, &request);
        node.responds::<FetchRequest>(SECOND, &response);
        let expected = has_moved.then_some(Invariant::Protocol);
        assert_eq!(violated(&node.checker), expected);
    }
}

#[test]
fn a_lenient_run_goes_on_after_a_suspicion_until_a_state_is_unsafe() {
    let mut node = Node::new();
    node.checker.set_strictness(Strictness::Lenient);
    node.fetches(0, 0, 10);
    node.fetched(0, 2, &[record(0), record(1)]);
    assert_eq!(node.checker.violation(), None);
    node.appends(0, 2);
    assert_eq!(violated(&node.checker), Some(Invariant::Unsynced));
    let suspicion = node.checker.suspicion().expect("it was too large");
    assert_eq!(suspicion.invariant, Invariant::Oversized);
}

#[test]
fn every_request_gets_a_response_in_time() {
    let mut node = Node::new();
    node.receives(0, &HeartbeatRequest::default());
    node.responds::<HeartbeatRequest>(SECOND, &HeartbeatResponse::default());
    assert_eq!(node.checker.violation(), None);
    node.receives(SECOND, &HeartbeatRequest::default());
    node.checker.at(4 * SECOND);
    node.checker
        .audit_node(&[], CHECKS, &view_of(&node.disk, &node.image));
    assert_eq!(violated(&node.checker), Some(Invariant::Late));
}

/// A node whose topic was created with this property, according to both the response and the image.
fn configured(name: &'static str, value: &'static str) -> Node {
    let mut node = Node::new();
    let config = CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    let topic = CreatableTopic {
        name: TOPIC.into(),
        num_partitions: 1,
        configs: vec![config],
        ..Default::default()
    };
    let body = CreateTopicsRequest {
        topics: vec![topic],
        ..Default::default()
    };
    node.receives(0, &body);
    let result = CreatableTopicResult {
        name: TOPIC.into(),
        topic_id: id(),
        ..Default::default()
    };
    let response = CreateTopicsResponse {
        topics: vec![result],
        ..Default::default()
    };
    node.responds::<CreateTopicsRequest>(0, &response);
    let properties = BTreeMap::from([(name.to_owned(), value.to_owned())]);
    let resource = Resource::topic(TOPIC.into());
    node.image.configs.insert(resource, properties);
    node
}

#[test]
fn the_image_matches_the_admin_responses() {
    let mut node = configured("retention.ms", "1000");
    node.checker.audit_topics(&view_of(&node.disk, &node.image));
    assert_eq!(node.checker.violation(), None);
    let mut other = node.checker.clone();
    other.audit_topics(&view_of(&node.disk, &Image::default()));
    assert_eq!(violated(&other), Some(Invariant::Replay), "it has no topic");
    node.image.configs.clear();
    node.checker.audit_topics(&view_of(&node.disk, &node.image));
    assert_eq!(violated(&node.checker), Some(Invariant::Replay));
}

#[test]
fn an_abandoned_request_excuses_only_its_change_and_only_for_a_while() {
    for (seconds, value, is_excused) in [(5, "2000", true), (5, "3000", false), (20, "2000", false)]
    {
        let mut node = configured("retention.ms", "1000");
        let config = AlterableConfig {
            name: "retention.ms".into(),
            value: Some("2000".into()),
            ..Default::default()
        };
        let resource = AlterConfigsResource {
            resource_type: Resource::TOPIC,
            resource_name: TOPIC.into(),
            configs: vec![config],
            ..Default::default()
        };
        node.receives(
            0,
            &IncrementalAlterConfigsRequest {
                resources: vec![resource],
                ..Default::default()
            },
        );
        node.checker.connection_ends(CONN);
        node.checker.at(seconds * SECOND);
        node.checker.audit_topics(&view_of(&node.disk, &node.image));
        assert_eq!(node.checker.violation(), None);
        let properties = BTreeMap::from([("retention.ms".to_owned(), value.to_owned())]);
        node.image
            .configs
            .insert(Resource::topic(TOPIC.into()), properties);
        node.checker.audit_topics(&view_of(&node.disk, &node.image));
        assert_eq!(
            violated(&node.checker),
            (!is_excused).then_some(Invariant::Replay),
            "{value} after {seconds} s"
        );
    }
}

/// The second of the first alarm about a log of two segments, which is audited for 200 s. Its
/// cluster is quiet after 100 s.
fn retention_alarm(retention_ms: &'static str, corrupt_base: Option<i64>) -> Option<u64> {
    let mut node = configured("retention.ms", retention_ms);
    let name = |name: &str| Name::new(name).expect("a name");
    // The files are new, and their records old.
    node.disk
        .set_time(trialog_base::time::WallMs(CHECKS.wall_ms));
    for base in [0, 2] {
        let file = name(&format!("{base:020}.log"));
        node.disk
            .install(0, Some(&name("topic-0-0")), &file, &record(base));
    }
    node.checker.observe_assignments(&node.image);
    if let Some(base) = corrupt_base {
        let file = format!("{base:020}.log");
        node.checker.file_corrupted(0, "topic-0-0", &file);
    }
    (0..200).find(|seconds| {
        node.checker.at(seconds * SECOND);
        let dirs = [(0, "topic-0-0".to_owned())];
        let node_view = view_of(&node.disk, &node.image);
        node.checker.audit_node(&dirs, CHECKS, &node_view);
        *seconds >= 100
            && !node.checker.awaits_retention()
            && violated(&node.checker) == Some(Invariant::Retained)
    })
}

#[test]
fn expired_segments_are_deleted_once_the_cluster_is_quiet() {
    assert_eq!(retention_alarm("1000", None), Some(135));
    assert_eq!(retention_alarm("999999", None), None);
}

#[test]
fn only_a_corrupt_segment_may_wait_until_its_file_is_old() {
    assert_eq!(retention_alarm("1000", Some(0)), None);
    assert_eq!(retention_alarm("1000", Some(2)), Some(135));
}

#[test]
fn a_clean_stop_leaves_nothing_to_recover() {
    let mut disk = Node::new().disk;
    let name = |name: &str| Name::new(name).expect("a name");
    let mut install = |dir: Option<&str>, file: &str, content: &str| {
        let dir = dir.map(name);
        disk.install(0, dir.as_ref(), &name(file), content.as_bytes());
        derived::agrees(&disk, (0, "topic-0-0"), true, 0, false).is_ok()
    };
    let points = "recovery-point-offset-checkpoint";
    assert!(install(None, points, "0\n1\ntopic-0 0 1\n"));
    assert!(!install(None, ".kafka_cleanshutdown", "{}"));
    assert!(!install(None, points, "0\n1\ntopic-0 0 2\n"));
    assert!(install(
        Some("topic-0-0"),
        "00000000000000000002.snapshot",
        ""
    ));
}
