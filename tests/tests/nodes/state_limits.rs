//! The limits on producer ids, transactional ids and groups, with a real process.

use std::path::Path;

use kafka_protocol::records::Compression;
use trialog_base::config::memory::Budget;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{Client, PLAIN, Producer, batch, now_ms};
use trialog_tests::transactional::{Transactional, call};
use trialog_tests::wait::until;
use trialog_wire::wire::batch::crc32c;
use trialog_wire::wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::{
    ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, ErrorCode, JoinGroupRequest,
    OffsetCommitRequest,
};

const OK: ErrorCode = ErrorCode::NONE;
const REJECTED: ErrorCode = ErrorCode::POLICY_VIOLATION;

/// A node with the topic `t` of three partitions.
fn start(limits: &[(&str, &str)]) -> Broker {
    let node = Setup::temporary(Kind::Trialog)
        .with("offsets.topic.num.partitions", "1")
        .with("transaction.state.log.num.partitions", "1")
        .with_all(limits)
        .with_metrics()
        .format_and_start();
    node.client().create_topic("t", 3, &[]).unwrap();
    node
}

/// Checks the metrics of a limit, and that the log names it.
fn expect_reported(node: &Broker, property: &str, [used, capacity, rejections]: [u32; 3]) {
    let page = node.scrape();
    for (metric, value) in [
        ("used", used),
        ("capacity", capacity),
        ("rejections_total", rejections),
    ] {
        let line = format!("trialog_limit_{metric}{{property=\"{property}\"}} {value}");
        let series = page
            .lines()
            .filter(|line| line.starts_with("trialog_limit"));
        let series = Vec::from_iter(series);
        assert!(series.contains(&line.as_str()), "no {line} in {series:#?}");
    }
    node.await_log_line(&["limit_reached", property]);
}

fn transactional(node: &Broker, id: &str) -> Transactional {
    Transactional::connect(&node.bootstrap(), id, "t")
}

/// A client of the group coordinator, once that has loaded.
fn group_client(node: &Broker) -> Client {
    transactional(node, "unused").stable_offset().unwrap();
    node.client()
}

fn produce(client: &mut Client, partition: i32, id: i64, sequence: i32) -> (ErrorCode, i64) {
    let producer = if id < 0 {
        PLAIN
    } else {
        Producer {
            id,
            epoch: 0,
            sequence,
        }
    };
    let records = batch(&[b"a".to_vec()], producer, Compression::None);
    let (error, offset) = client.produce("t", partition, -1, records).unwrap();
    (ErrorCode(error), offset)
}

fn commit(client: &mut Client, group: &str, partition: i32) -> ErrorCode {
    let request = OffsetCommitRequest {
        group_id: group.to_owned().into(),
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![OffsetCommitRequestPartition {
                partition_index: partition,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    call(client, 8, &request).topics[0].partitions[0].error_code
}

fn join(client: &mut Client, group: &'static str) -> ErrorCode {
    let request = JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    call(client, 3, &request).error_code
}

fn heartbeat(client: &mut Client, group: &str) -> ErrorCode {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned().into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    call(client, 1, &request).error_code
}

fn delete(client: &mut Client, group: &str) {
    let request = DeleteGroupsRequest {
        groups_names: vec![group.to_owned().into()],
        ..Default::default()
    };
    assert_eq!(call(client, 2, &request).results[0].error_code, OK);
}

#[test]
fn new_producer_ids_are_rejected_at_the_limits_and_known_ones_continue() {
    const BROKER: &str = "trialog.max.producer.ids";
    const PARTITION: &str = "trialog.max.producer.ids.per.partition";
    let mut node = start(&[(PARTITION, "2"), (BROKER, "3")]);
    let client = &mut node.client();
    assert_eq!(produce(client, 0, 101, 0), (OK, 0));
    assert_eq!(produce(client, 0, 102, 0), (OK, 1));
    assert_eq!(produce(client, 0, 103, 0), (REJECTED, -1));
    assert_eq!(produce(client, 1, 103, 0), (OK, 0));
    assert_eq!(produce(client, 2, 104, 0), (REJECTED, -1));
    assert_eq!(produce(client, 0, -1, 0), (OK, 2));
    expect_reported(&node, PARTITION, [2, 2, 1]);
    expect_reported(&node, BROKER, [3, 3, 1]);

    // Recovery keeps all producers, although they exceed the lower limit.
    node.restart_with(|setup| setup.with(PARTITION, "1"));
    let client = &mut node.client();
    assert_eq!(
        produce(client, 0, 102, 0),
        (OK, 1),
        "a retry is deduplicated"
    );
    assert_eq!(produce(client, 0, 101, 1), (OK, 3));
    assert_eq!(produce(client, 0, 103, 0), (REJECTED, -1));
    let mut producer = transactional(&node, "a");
    assert_eq!(producer.init(4, false), OK);
    assert_eq!(producer.produce(12, 0, 0, "a"), OK);
}

#[test]
fn new_transactional_ids_are_rejected_at_the_limit_and_known_ones_continue() {
    const LIMIT: &str = "trialog.max.transactional.ids";
    let mut node = start(&[(LIMIT, "3")]);
    let long = "l".repeat(257);
    for (id, expected) in [
        ("a", OK),
        (&"l".repeat(513), REJECTED),
        (&long, OK),
        ("b", REJECTED),
    ] {
        assert_eq!(transactional(&node, id).init(4, false), expected, "{id}");
    }
    expect_reported(&node, LIMIT, [3, 3, 2]);

    node.restart_with(|setup| setup.with(LIMIT, "1"));
    assert_eq!(transactional(&node, "b").init(4, false), REJECTED);
    for id in ["a", &long] {
        let mut producer = transactional(&node, id);
        assert_eq!(producer.init(4, false), OK);
        assert_eq!(producer.produce(12, 0, 0, "a"), OK);
        assert_eq!(producer.end(5, true), OK);
    }
}

#[test]
fn no_request_creates_a_group_at_the_limit_and_known_groups_continue() {
    const LIMIT: &str = "trialog.max.groups";
    let mut node = start(&[(LIMIT, "4")]);
    let client = &mut group_client(&node);
    let long = "l".repeat(257);
    assert_eq!(commit(client, &"l".repeat(1025), 0), REJECTED);
    for group in ["classic", "consumer", &long] {
        assert_eq!(commit(client, group, 0), OK);
    }
    assert_eq!(commit(client, "new", 0), REJECTED);
    assert_eq!(join(client, "new"), REJECTED);
    assert_eq!(heartbeat(client, "new"), REJECTED);
    let mut producer = transactional(&node, "new");
    assert_eq!(producer.init(4, false), OK);
    assert_eq!(producer.commit_offset(5, 1, -1), REJECTED);
    expect_reported(&node, LIMIT, [4, 4, 5]);

    delete(client, &long);
    assert_eq!(producer.commit_offset(5, 1, -1), OK);
    assert_eq!(producer.end(5, true), OK);

    node.restart_with(|setup| setup.with(LIMIT, "1"));
    let client = &mut group_client(&node);
    assert_eq!(commit(client, "newer", 0), REJECTED);
    assert_eq!(commit(client, "new", 1), OK);
    assert_eq!(join(client, "classic"), OK);
    assert_eq!(heartbeat(client, "consumer"), OK);
}

#[test]
fn too_many_committed_offsets_keep_new_groups_out() {
    const LIMIT: &str = "trialog.max.committed.offsets";
    let node = start(&[(LIMIT, "2")]);
    let client = &mut group_client(&node);
    for partition in [0, 1, 2, 2] {
        assert_eq!(commit(client, "old", partition), OK);
    }
    assert_eq!(commit(client, "new", 0), REJECTED);
    expect_reported(&node, LIMIT, [3, 2, 1]);
    delete(client, "old");
    assert_eq!(commit(client, "new", 0), OK);
}

#[test]
fn a_full_coordinator_rejects_new_members_until_state_is_freed() {
    const LIMIT: &str = "trialog.max.coordinator.bytes";
    let large = |member_epoch, names: u32| ConsumerGroupHeartbeatRequest {
        group_id: "large".into(),
        member_id: "member".into(),
        instance_id: Some("instance".into()),
        member_epoch,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some((0..names).map(|name| name.to_string().into()).collect()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let mut node = start(&[(LIMIT, "200000")]);
    let client = &mut group_client(&node);
    assert_eq!(call(client, 1, &large(0, 1_000)).error_code, OK);
    let new = |number| format!("new-{number}");
    assert_eq!(fill(|number| heartbeat(client, &new(number))), 1);
    assert_eq!(heartbeat(client, "other"), OK);
    expect_status(&node, LIMIT, "new-1");

    node.restart_with(|setup| setup.with(LIMIT, "100000"));
    let client = &mut group_client(&node);
    assert_eq!(fill(|number| heartbeat(client, &new(10 + number))), 1);
    assert_eq!(join(client, "new-20"), REJECTED);
    assert_eq!(commit(client, &"l".repeat(20_000), 0), REJECTED);
    assert_eq!(commit(client, "simple", 0), OK);
    assert_eq!(call(client, 1, &large(0, 1_100)).error_code, REJECTED);
    assert_eq!(call(client, 1, &large(-2, 0)).error_code, OK);
    let restarted = |member_epoch, names| ConsumerGroupHeartbeatRequest {
        member_id: "restarted".into(),
        ..large(member_epoch, names)
    };
    assert_eq!(call(client, 1, &restarted(0, 1_000)).error_code, OK);
    assert_eq!(call(client, 1, &restarted(-1, 0)).error_code, OK);
    assert_eq!(heartbeat(client, "new-20"), OK);
}

/// Calls `create` with rising numbers until it is rejected, and returns that number.
fn fill(mut create: impl FnMut(i64) -> ErrorCode) -> i64 {
    let rejected = (0..2_000).find(|number| match create(*number) {
        REJECTED => true,
        error => {
            assert_eq!(error, OK);
            false
        }
    });
    rejected.expect("the limit stops the client")
}

/// Checks that `status` fails, and names the limit and its client.
fn expect_status(node: &Broker, property: &str, resource: &str) {
    let status = node.cli().status(&[]);
    let words = Vec::from_iter(status.stdout.split_whitespace()).join(" ");
    for part in [
        &format!("has reached {property}. It rejected `{resource}`"),
        "the client `tests` of User:ANONYMOUS at 127.0.0.1",
    ] {
        assert!(status.code == 1 && words.contains(part), "{words}");
    }
    node.await_log_line(&["limit_reached", resource, "tests", "127.0.0.1"]);
}

#[test]
fn random_group_ids_stop_only_their_own_client() {
    const LIMIT: &str = "trialog.max.groups";
    let mut node = start(&[(LIMIT, "128")]);
    let client = &mut group_client(&node);
    let random = |number: i64| format!("test-{number:08x}-4562");
    assert_eq!(fill(|number| commit(client, &random(number), 0)), 130);
    assert_eq!(join(client, "orders"), OK);
    assert_eq!(heartbeat(client, "billing"), OK);
    assert_eq!(commit(client, &random(131), 0), REJECTED);
    expect_status(&node, LIMIT, &random(131));

    node.restart();
    let client = &mut group_client(&node);
    assert_eq!(fill(|number| commit(client, &random(200 + number), 0)), 2);
    assert_eq!(commit(client, "shipping", 0), OK);
}

#[test]
fn a_new_transactional_id_for_each_transaction_stops_only_its_own_client() {
    const LIMIT: &str = "trialog.max.transactional.ids";
    let node = start(&[(LIMIT, "64")]);
    let init = |id: &str| transactional(&node, id).init(4, false);
    assert_eq!(fill(|number| init(&format!("sink-0-{number}"))), 65);
    assert_eq!(init("payments"), OK);
    expect_status(&node, LIMIT, "sink-0-65");
}

#[test]
fn transactions_that_fill_the_memory_for_producers_stop_only_their_own_client() {
    const LIMIT: &str = "trialog.max.producer.ids";
    // The default limit, which 64 MiB make this low.
    const CAPACITY: i64 = 157_286;
    const PARTITIONS: i32 = 4;
    let mut node = start(&[("trialog.memory.bytes", "67108864")]);
    node.client().create_topic("full", PARTITIONS, &[]).unwrap();
    let transaction = |node: &Broker, number: i64| {
        let id = format!("sink-0-{number}");
        let mut producer = Transactional::connect(&node.bootstrap(), &id, "full");
        let error = match producer.init(4, false) {
            OK => producer.produce(12, 0, 0, "a"),
            error => return (error, "init"),
        };
        assert_eq!(producer.end(5, error == OK), OK);
        (error, "produce")
    };
    assert_eq!(transaction(&node, 0), (OK, "produce"));
    // A log has a snapshot only if it has records.
    node.client().touch("full", PARTITIONS).unwrap();
    let data = node.data().to_owned();
    node.while_stopped(|| {
        for index in 1..PARTITIONS {
            add_idle_producers(&data.join(format!("full-{index}")), CAPACITY / 2);
        }
        add_idle_producers(&data.join("full-0"), CAPACITY / 8);
    });

    until("the logs are open", || node.client().serves(true));
    assert_eq!(transaction(&node, 1), (REJECTED, "produce"));
    assert_eq!(transaction(&node, 2), (REJECTED, "init"));
    assert_eq!(produce(&mut node.client(), 0, 101, 0), (OK, 0));
    let mut other = transactional(&node, "payments");
    assert_eq!(other.init(4, false), OK);
    assert_eq!(other.produce(12, 1, 0, "a"), OK);
    expect_status(&node, LIMIT, "sink-0-2");

    (node.cli()).text(&format!("cluster config -X {LIMIT}=1000000"));
    until("the higher limit applies", || {
        transaction(&node, 3) == (OK, "produce")
    });
}

#[test]
fn the_budgets_still_add_up_when_each_kind_of_id_is_at_its_limit() {
    const MEMORY_BYTES: u64 = 64 << 20;
    let mut node = start(&[("trialog.memory.bytes", "67108864")]);
    node.client().touch("t", 3).unwrap();
    let data = node.data().to_owned();
    node.while_stopped(|| {
        for index in 0..3 {
            add_idle_producers(&data.join(format!("t-{index}")), 60_000);
        }
    });
    let client = &mut group_client(&node);
    let long_id = |number| format!("{}-{number}", "x".repeat(30_000));
    fill(|number| commit(client, &long_id(number), 0));
    fill(|number| transactional(&node, &long_id(number)).init(4, false));

    let values = |page: &str, metric: &str| {
        Vec::from_iter(Budget::ALL.iter().map(|budget| {
            let name = budget.name();
            let series = format!("trialog_memory_budget_{metric}_bytes{{budget=\"{name}\"}} ");
            let value = page.lines().find_map(|line| line.strip_prefix(&series));
            value.map_or(0, |value| value.parse::<u64>().unwrap())
        }))
    };
    until("the buffers make way for the ids", || {
        let page = node.scrape();
        let (limits, used) = (values(&page, "limit"), values(&page, "used"));
        let ids = Budget::ClientIds as usize;
        let total: u64 = limits.iter().zip(&used).map(|(a, b)| a.max(b)).sum();
        used[ids] > limits[ids] / 2 * 3 && total <= MEMORY_BYTES / 8 * 7
    });
    let records = batch(&[vec![0; 900_000]], PLAIN, Compression::None);
    assert_eq!(client.produce("t", 0, -1, records).unwrap().0, 0);
}

/// Adds producers whose transactions have just ended to the last snapshot of a stopped node's log.
fn add_idle_producers(log: &Path, count: i64) {
    let files = std::fs::read_dir(log)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let snapshots = files.filter(|path| path.extension().is_some_and(|it| it == "snapshot"));
    let path = snapshots.max().expect("a snapshot");
    let mut body = std::fs::read(&path).unwrap().split_off(6);
    let entries = i32::from_be_bytes(*body.first_chunk().unwrap()) + count as i32;
    body[..4].copy_from_slice(&entries.to_be_bytes());
    for id in 1_000_000..1_000_000 + count {
        body.extend(id.to_be_bytes());
        // The epoch, and no batch.
        body.extend([[0; 2], [0xff; 2], [0xff; 2]].concat());
        body.extend((-1_i64).to_be_bytes());
        body.extend([0; 4]);
        body.extend(now_ms().to_be_bytes());
        // The coordinator's epoch, and no open transaction.
        body.extend([0; 4]);
        body.extend((-1_i64).to_be_bytes());
    }
    let file = [&[0, 1][..], &crc32c(&body).to_be_bytes(), &body].concat();
    std::fs::write(path, file).unwrap();
}
