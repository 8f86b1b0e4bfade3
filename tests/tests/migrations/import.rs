//! The import on the wire, with batches that no mirror has prepared.

use std::ops::Range;

use kafka_protocol::messages::{AlterConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::messages::{alter_configs_request, incremental_alter_configs_request};
use trialog_tests::authorization::{FULL, login, secure};
use trialog_tests::broker::{Broker, Kind, Setup, free_port};
use trialog_tests::cli::{Cli, replay};
use trialog_tests::client::{Client, PRODUCE, produce_request, text};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::transactional::Transactional;
use trialog_tests::wait::{TIMEOUT, until};
use trialog_wire::wire::batch::{self, BatchHeader, BatchOptions, RecordToWrite};
use trialog_wire::wire::{ErrorCode, message_set};

/// The distance between two records, beyond what 32 bits and two batches can span.
pub const WIDE: i64 = 5 << 30;

/// Released commands send this value, so the tests do not take it from the broker's code.
const IMPORT_ACKS: i16 = 0x696d;
const BROKER_RESOURCE: i8 = 4;
/// The timestamp of offset 0. Each offset adds a millisecond.
const FIRST_TIMESTAMP: i64 = 1_000_000_000_000;

type Rejection = (ErrorCode, String);

#[test]
fn a_repeated_import_appends_nothing() {
    let (broker, cli) = importing_node(|setup| setup);
    let client = &mut broker.client();
    let batches = [record(0), fillers(1..5), record(5)];
    assert_eq!(import(client, &[]), Ok(0));
    assert_eq!(import(client, &batches), Ok(0));
    for misplaced in [&batches[..], &[record(5), record(6)], &[record(7)]] {
        let result = import(client, misplaced);
        assert_rejected(result, ErrorCode::OFFSET_OUT_OF_RANGE, "the log ends at 6");
    }
    assert_eq!(import(client, &[]), Ok(6));
    assert_eq!(import(client, &[record(6)]), Ok(6));
    assert_eq!(consume(&cli, "-e"), [0, 5, 6]);
}

#[test]
fn one_invalid_batch_rejects_the_entire_import() {
    const MARKER: i16 = batch::ATTRIBUTE_TRANSACTIONAL | batch::ATTRIBUTE_CONTROL;
    let (broker, _) = importing_node(|setup| setup);
    let client = &mut broker.client();
    let second = |change: fn(&mut BatchHeader)| with_header(&record(1), change);
    let false_marker = second(|header| {
        header.attributes = MARKER;
        header.producer_id.0 = 1 << 48;
    });
    let invalid = [
        (record(0), "follows one that ends at 1"),
        (record(2), "follows one that ends at 1"),
        (old_message(1), "an old message format"),
        (
            second(|header| header.producer_id.0 = (1 << 48) - 1),
            "below 2^48",
        ),
        (
            second(|header| header.attributes = batch::ATTRIBUTE_TRANSACTIONAL),
            "below 2^48",
        ),
        (second(|header| header.attributes = 5), "compression type"),
        (second(|header| header.count = 2), "offset range"),
        (
            second(|header| header.last_offset_delta = i32::MAX),
            "offset range",
        ),
        (false_marker, "no transaction marker"),
        ((1..=4096).flat_map(record).collect(), "4096 batches"),
        (fillers(1..(1 << 35) + 1), "34359738368 offsets"),
    ];
    for (batch, why) in invalid {
        assert_rejected(
            import(client, &[record(0), batch]),
            ErrorCode::INVALID_RECORD,
            why,
        );
    }

    let incomplete = record(1)[..batch::HEADER_LEN].to_vec();
    let mut flipped = record(1);
    flipped[batch::HEADER_LEN] ^= 1;
    let backwards = second(|header| header.last_offset_delta = -1);
    for batch in [incomplete, flipped, backwards] {
        let result = import(client, &[record(0), batch]);
        assert_rejected(result, ErrorCode::CORRUPT_MESSAGE, "incomplete or corrupt");
    }

    // The log is still empty, and accepts an import at both limits.
    let largest = [(0..4080).flat_map(record).collect(), fillers(4080..1 << 35)];
    assert_eq!(import(client, &largest), Ok(0));
    assert_eq!(import(client, &[]), Ok(1 << 35));
}

#[test]
fn a_topic_accepts_either_imports_or_ordinary_writes() {
    let (broker, _) = importing_node(|setup| setup);
    let client = &mut broker.client();
    assert_eq!(import(client, &[record(0)]), Ok(0));
    for acks in [1, -1] {
        let result = produce(client, acks, record(0));
        assert_rejected(result, ErrorCode::POLICY_VIOLATION, "mirror promote");
    }
    end_import(client);
    let result = import(client, &[record(1)]);
    assert_rejected(result, ErrorCode::POLICY_VIOLATION, "not being imported");
    assert_eq!(produce(client, -1, record(0)), Ok(1));
}

#[test]
fn an_import_needs_cluster_action_and_write() {
    let addresses = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let (broker, cli) = importing_node(|setup| secure(setup, &addresses));
    for (operation, resource) in [("write", "--topic t"), ("cluster-action", "--cluster")] {
        let users = format!("--principal {operation} --principal {FULL}");
        cli.text(&format!(
            "acl add {users} {resource} --operation {operation}"
        ));
    }
    await_metadata(&mut broker.client());
    for (user, expected) in [
        ("write", Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)),
        ("cluster-action", Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)),
        (FULL, Ok(0)),
    ] {
        let result = import(&mut login(&addresses[0], user), &[record(0)]);
        assert_eq!(result.map_err(|(code, _)| code), expected, "{user}");
    }
}

#[test]
fn the_property_cannot_take_over_a_topic() {
    let (broker, cli) = importing_node(|setup| setup);
    let client = &mut broker.client();
    cli.text("topic create ordinary");
    for (broker_id, topic, why) in [
        ("", "ordinary", "already exists"),
        ("", "t", "not being imported from this source"),
        ("", "__consumer_offsets", "internal topic"),
        ("1", "new", "cannot be set for one broker"),
    ] {
        let result = set_property(client, broker_id, topic, Some("other"));
        assert_rejected(result, ErrorCode::INVALID_CONFIG, why);
    }
    assert_eq!(
        set_property(client, "", "t", Some("source progress")),
        Ok(())
    );
    end_import(client);
    let late = set_property(client, "", "t", Some("source progress"));
    assert_rejected(late, ErrorCode::INVALID_CONFIG, "already exists");
}

#[test]
fn deleting_the_topic_ends_its_import() {
    let (broker, cli) = importing_node(|setup| setup);
    let client = &mut broker.client();
    assert_eq!(import(client, &[record(0)]), Ok(0));
    cli.text("topic delete t");
    await_metadata(client);
    let result = import(client, &[record(1)]);
    assert_rejected(result, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "");
    client.create_topic("t", 1, &[]).expect("a topic");
    assert_eq!(produce(client, -1, record(0)), Ok(0));
}

#[test]
fn alter_configs_keeps_an_import_that_it_omits() {
    let (broker, _) = importing_node(|setup| setup);
    let client = &mut broker.client();
    let config = alter_configs_request::AlterableConfig::default()
        .with_name(text("min.insync.replicas"))
        .with_value(Some(text("1")));
    let resource = alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(BROKER_RESOURCE)
        .with_configs(vec![config]);
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    let response = client.call(2, &request).expect("a response");
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    await_metadata(client);
    assert_eq!(import(client, &[record(0)]), Ok(0));
}

#[test]
fn the_marker_of_a_local_transaction_takes_no_offset() {
    let (broker, cli) = importing_node(|setup| setup);
    let mut producer = Transactional::connect(&broker.bootstrap(), "local", "t");
    assert_eq!(producer.init(4, false), ErrorCode::NONE);
    for (offset, commits, state) in [(0, true, "CompleteCommit"), (1, false, "CompleteAbort")] {
        assert_eq!(producer.add_partition(3, 0, false), ErrorCode::NONE);
        assert_eq!(
            producer.produce(11, 0, 0, "local"),
            ErrorCode::POLICY_VIOLATION
        );
        assert_eq!(producer.end(3, commits), ErrorCode::NONE);
        assert_eq!(producer.describe().transaction_state, state);
        assert_eq!(import(&mut broker.client(), &[record(offset)]), Ok(offset));
    }
    assert_eq!(consume(&cli, "-e --read-committed"), [0, 1]);
}

#[test]
fn large_offsets_survive_failovers_and_restarts() {
    let mut cluster = Cluster::start(&[
        ("broker.session.timeout.ms", "3000"),
        ("broker.heartbeat.interval.ms", "500"),
        ("min.insync.replicas", "2"),
    ]);
    let cli = cluster.cli();
    set_property(&mut cluster.running(0).client(), "", "t", Some("source")).expect("an import");
    cli.text("topic create t -r 3 -X retention.ms=-1");
    let mut offsets = Vec::new();
    let mut end = 0;
    // Each replica misses one import, and fetches it after its own recovery.
    for node in 0..NODES {
        cluster.kill(node);
        let offset = end + WIDE;
        let batches = [fillers(end..offset), record(offset)];
        end = offset + 1;
        until("a leader has committed the import", || {
            cluster.all_running().iter().any(|broker| {
                let client = &mut broker.client();
                import(client, &batches).is_ok() || import(client, &[]) == Ok(end)
            })
        });
        offsets.push(offset);
        cluster.restart(node);
        until("all replicas are in sync", || {
            cli.json("topic describe t")["partitions"][0]["isr"][NODES - 1].is_number()
        });
        assert_eq!(consume(&cli, "-e"), offsets);
    }
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(consume(&cli, "-e"), offsets);
}

#[test]
fn lookups_and_share_consumers_pass_wide_fillers() {
    let (broker, cli) = importing_node(|setup| setup);
    let client = &mut broker.client();
    assert_eq!(import(client, &sparse_log()), Ok(0));
    for (offset, next) in [(0, 0), (1, WIDE), (WIDE / 2, WIDE), (WIDE + 1, 2 * WIDE)] {
        let by_time = client.offset_of("t", 0, FIRST_TIMESTAMP + offset);
        assert_eq!(by_time.expect("a response"), (0, next));
        assert_eq!(consume(&cli, &format!("-n 1 -o {offset}")), [next]);
    }
    cli.text("group reset queue --share --topic t --to start");
    assert_eq!(consume(&cli, "--share queue -n 3"), [0, WIDE, 2 * WIDE]);
    until("the share group has no lag", || {
        cli.json("group describe queue")["lag"] == 0
    });
}

/// kafka-go and KafkaJS do not get past a response that has only an empty batch.
#[test]
fn a_fetch_inside_a_gap_begins_with_the_next_record() {
    let (broker, _) = importing_node(|setup| setup);
    let client = &mut broker.client();
    assert_eq!(
        import(client, &[record(0), fillers(1..9), record(9)]),
        Ok(0)
    );
    let block = client.fetch("t", 0, 1).expect("a response").records;
    let first = BatchHeader::decode(&block.expect("records")).expect("a header");
    assert_eq!(first.base_offset.0, 9);
}

#[test]
fn a_sparse_compacted_log_does_not_get_a_segment_for_each_batch() {
    let (broker, cli) = importing_node(|setup| setup);
    cli.text("topic alter t -X cleanup.policy=compact -X segment.ms=1 -X min.compaction.lag.ms=9000000000000");
    let client = &mut broker.client();
    await_metadata(client);
    let batches =
        (0..200).flat_map(|index| [record(index * 10), fillers(index * 10 + 1..index * 10 + 10)]);
    assert_eq!(import(client, &Vec::from_iter(batches)), Ok(0));
    let files = std::fs::read_dir(broker.data().join("t-0")).expect("the log");
    let segments = files
        .flatten()
        .filter(|file| file.path().extension() == Some("log".as_ref()))
        .count();
    assert!((2..20).contains(&segments), "{segments} segments");
}

/// A recording blanks the records of a request, but the leader reads each header of an import.
#[test]
fn a_recording_of_an_import_replays() {
    let home = tempfile::tempdir().expect("a directory");
    let recordings = home.path().join("recordings").display().to_string();
    let (mut broker, cli) =
        importing_node(|setup| setup.with_arguments(&["--record", &recordings]));
    let client = &mut broker.client();
    let result = import(client, &[record(0), old_message(1)]);
    assert_rejected(result, ErrorCode::INVALID_RECORD, "an old message format");
    assert_eq!(import(client, &sparse_log()), Ok(0));
    assert_eq!(consume(&cli, "-e"), [0, WIDE, 2 * WIDE]);
    assert!(broker.stop().0.success());
    replay(recordings);
}

/// Creates topic `t` on a single node, as one that is being imported.
pub fn start_import(client: &mut Client) {
    set_property(client, "", "t", Some("source")).expect("an import");
    let created = client.create_topic("t", 1, &[("retention.ms", "-1")]);
    created.expect("a topic");
}

pub fn end_import(client: &mut Client) {
    set_property(client, "", "t", None).expect("the end of the import");
    await_metadata(client);
}

/// Imports into topic `t`, and returns its previous end.
pub fn import(client: &mut Client, batches: &[Vec<u8>]) -> Result<i64, Rejection> {
    produce(client, IMPORT_ACKS, batches.concat())
}

/// A batch with one record, whose value is its offset.
pub fn record(offset: i64) -> Vec<u8> {
    let record = RecordToWrite {
        timestamp: FIRST_TIMESTAMP + offset,
        value: Some(offset.to_string().into()),
        ..Default::default()
    };
    let encoded = batch::encode_batch(BatchOptions::default(), &[record]);
    with_header(&encoded, |header| header.base_offset.0 = offset)
}

/// Three records that are [`WIDE`] apart.
pub fn sparse_log() -> [Vec<u8>; 5] {
    [
        record(0),
        fillers(1..WIDE),
        record(WIDE),
        fillers(WIDE + 1..2 * WIDE),
        record(2 * WIDE),
    ]
}

/// The fewest empty batches that take up the offsets.
fn fillers(offsets: Range<i64>) -> Vec<u8> {
    let empty = batch::encode_batch(BatchOptions::default(), &[]);
    let end = offsets.end;
    let filler = |base: i64| {
        with_header(&empty, |header| {
            header.base_offset.0 = base;
            header.last_offset_delta = i32::try_from(end - base).unwrap_or(i32::MAX) - 1;
        })
    };
    offsets
        .step_by(i32::MAX as usize)
        .flat_map(filler)
        .collect()
}

/// An intact message of format 0, with an empty key and value.
fn old_message(offset: i64) -> Vec<u8> {
    let mut message = vec![0; message_set::MESSAGE_LEN];
    let length = (message.len() - batch::LOG_OVERHEAD) as i32;
    let crc = message_set::checksum(&message);
    message[..8].copy_from_slice(&offset.to_be_bytes());
    message[8..12].copy_from_slice(&length.to_be_bytes());
    message[12..16].copy_from_slice(&crc.to_be_bytes());
    message
}

/// Changes the header of a batch, and keeps its CRC valid.
fn with_header(encoded: &[u8], change: impl FnOnce(&mut BatchHeader)) -> Vec<u8> {
    let mut header = BatchHeader::decode(encoded).expect("a header");
    change(&mut header);
    batch::header_and_body(&mut header, &encoded[batch::HEADER_LEN..]).to_vec()
}

fn importing_node(adjust: impl FnOnce(Setup) -> Setup) -> (Broker, Cli) {
    let setup = Setup::temporary(Kind::Trialog)
        .with("offsets.topic.num.partitions", "1")
        .with("transaction.state.log.num.partitions", "1");
    let broker = adjust(setup).format_and_start();
    start_import(&mut broker.client());
    let cli = broker.cli();
    (broker, cli)
}

/// A broker that serves a new topic has applied all earlier changes. Call it once for a node.
fn await_metadata(client: &mut Client) {
    client.create_topic("barrier", 1, &[]).expect("a topic");
}

/// An empty `broker_id` means the cluster, and no `value` deletes the property.
fn set_property(
    client: &mut Client,
    broker_id: &str,
    topic: &str,
    value: Option<&str>,
) -> Result<(), Rejection> {
    let config = incremental_alter_configs_request::AlterableConfig::default()
        .with_name(text(&format!("trialog.import.{topic}")))
        .with_config_operation(i8::from(value.is_none()))
        .with_value(value.map(text));
    let resource = incremental_alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(BROKER_RESOURCE)
        .with_resource_name(text(broker_id))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = client.call(1, &request).expect("a response");
    let result = &response.responses[0];
    check(result.error_code, result.error_message.as_deref())
}

fn produce(client: &mut Client, acks: i16, batches: Vec<u8>) -> Result<i64, Rejection> {
    client.timeout(TIMEOUT);
    let request = produce_request("t", 0, acks, batches.into());
    let response = client.call(PRODUCE, &request).expect("a response");
    let result = &response.responses[0].partition_responses[0];
    check(result.error_code, result.error_message.as_deref()).map(|()| result.base_offset)
}

fn check(code: i16, message: Option<&str>) -> Result<(), Rejection> {
    if code == 0 {
        return Ok(());
    }
    Err((ErrorCode(code), message.unwrap_or_default().to_owned()))
}

#[track_caller]
fn assert_rejected<T: std::fmt::Debug>(result: Result<T, Rejection>, code: ErrorCode, why: &str) {
    let (found, message) = result.expect_err(why);
    assert!(
        found == code && message.contains(why),
        "{found:?}: {message}, instead of {code:?}: {why}"
    );
}

/// The offsets that a consumer gets. Each must be the one that its record was made for.
fn consume(cli: &Cli, arguments: &str) -> Vec<i64> {
    let output = cli.text(&format!(r"consume t {arguments} -f %o=%v\n"));
    let offsets = output.lines().map(|line| {
        let (offset, value) = line.split_once('=').expect("a record");
        assert_eq!(offset, value);
        offset.parse::<i64>().expect("an offset")
    });
    offsets.collect()
}
