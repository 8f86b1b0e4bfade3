//! A restarted leader whose other replicas stay down.

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, GroupId, OffsetFetchRequest, OffsetForLeaderEpochRequest,
    TopicName,
};
use kafka_protocol::records::Compression;
use trialog_tests::cli::Cli;
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::wait::until;
use trialog_wire::wire::ErrorCode;

use super::{EXTENT, RECORDS, Site, VICTIM, apply, cell, properties, snapshot, value};

const READ_ONLY: &str = "serves only reads of";

#[test]
fn a_lagging_replica_does_not_replace_the_only_complete_one() {
    let mut site = rolled_back_beside_lagging_replica();
    // The lagging replica has fetched for several timeouts by now.
    std::thread::sleep(std::time::Duration::from_secs(3));
    let mut client = site.client(VICTIM).expect("it serves");
    let record = batch(&[b"early".to_vec()], PLAIN, Compression::None);
    let (code, _) = client.produce("t", 0, 1, record).expect("a response");
    assert_eq!(code, ErrorCode::NOT_LEADER_OR_FOLLOWER.0);
    site.start(&[1]);
    site.write("t", 1, RECORDS..RECORDS + 1);
    assert_eq!(site.read("t", 0), Vec::from_iter((0..=RECORDS).map(value)));
}

#[test]
fn an_unclean_election_gives_up_the_only_complete_replica() {
    let site = rolled_back_beside_lagging_replica();
    let cli = Cli(site.cluster.bootstraps().remove(VICTIM));
    let report = cli.text("cluster elect --unclean --yes --topic t");
    assert!(report.contains("Elected 1 leader"), "{report}");
    cli.pipe("produce t", "new\n");
    let expected = (0..60).map(value).chain(["new".to_owned()]);
    assert!(cli.text("consume t -e").lines().eq(expected));
}

/// Three voters, of which broker 1 has kept 60 records and broker 3 has 40. Broker 2 has all, and is down.
fn rolled_back_beside_lagging_replica() -> Site {
    let mut site = Site::new(Cluster::start(&properties("1000")), Vec::new());
    site.create("t", 1, &[]);
    site.write("t", 1, 0..40);
    site.cluster.stop(2);
    site.write("t", 1, 40..60);
    let older = snapshot(site.cluster.data(VICTIM));
    site.write("t", 1, 60..RECORDS);
    site.cluster.kill_all();
    let data = site.cluster.data(VICTIM);
    let rollback = snapshot(data).damage(cell("log-directory older"), "", EXTENT, &older);
    rollback.edits.iter().for_each(|edit| apply(data, edit));
    site.start(&[VICTIM, 2]);
    site.await_status(VICTIM, "waits for broker 2 to confirm its log");
    site
}

#[test]
fn the_empty_target_of_a_move_does_not_replace_the_intact_replicas() {
    const TARGET: usize = NODES + 1;
    let properties = properties("1000");
    let mut site = Site::new(Cluster::start_separate(1, &properties), Vec::new());
    site.cluster.add_broker(&properties);
    site.create("t", 1, &[]);
    site.write("t", 1, 0..RECORDS / 2);
    let older = snapshot(site.cluster.data(VICTIM));
    site.write("t", 1, RECORDS / 2..RECORDS);
    site.cluster.kill(TARGET);
    let mut client = site.client(VICTIM).expect("it serves");
    start_move(&mut client, [1, 2, TARGET as i32 + 1]);
    site.cluster.kill_all();
    let data = site.cluster.data(VICTIM);
    let rollback = snapshot(data).damage(cell("log-directory older"), "", EXTENT, &older);
    rollback.edits.iter().for_each(|edit| apply(data, edit));

    site.start(&[NODES, VICTIM, TARGET]);
    site.await_status(VICTIM, READ_ONLY);
    // The target has fetched for several timeouts by now.
    std::thread::sleep(std::time::Duration::from_secs(3));
    site.await_status(VICTIM, READ_ONLY);
    site.start(&[1, 2]);
    site.write("t", 1, RECORDS..RECORDS + 1);
    assert_eq!(site.read("t", 0), Vec::from_iter((0..=RECORDS).map(value)));
}

#[test]
fn the_last_broker_serves_readers_after_a_restart_and_leads_after_an_unclean_election() {
    let offsets = [
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "3"),
        ("group.initial.rebalance.delay.ms", "0"),
    ];
    let properties = [&properties("1000")[..], &offsets].concat();
    let mut site = Site::with_records(Cluster::start_separate(1, &properties));
    let cli = Cli(site.cluster.bootstraps().remove(VICTIM));
    cli.text("consume t --group g --count 20");
    // A follower may not know yet that the last offset is committed, and would load no group.
    cli.text("cluster reassign __consumer_offsets -p 0 --replicas 1,2,3 --yes");
    cli.text("consume t --group g --count 20");
    site.cluster.stop(1);
    site.cluster.stop(2);
    let all = Vec::from_iter((0..RECORDS).map(value));
    let read_all = || Vec::from_iter(cli.text("consume t -e").lines().map(str::to_owned));

    site.cluster.stop(VICTIM);
    site.start(&[VICTIM]);
    site.await_status(VICTIM, READ_ONLY);
    let mut client = site.client(VICTIM).expect("it serves");
    until("the group has its offset", || committed(&mut client) == 40);
    until("its position is valid", || epoch_end(&mut client) >= 40);
    assert_eq!(read_all(), all);

    site.cluster.kill(VICTIM);
    site.start(&[VICTIM]);
    site.await_status(VICTIM, READ_ONLY);
    assert_eq!(read_all(), all);
    let mut client = site.client(VICTIM).expect("it serves");
    let later = client
        .fetch("t", 0, RECORDS as i64 + 1)
        .expect("a response");
    assert_eq!(later.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER.0);

    let mut write = || {
        let record = batch(&[b"late".to_vec()], PLAIN, Compression::None);
        client.produce("t", 0, 1, record).expect("a response").0
    };
    assert_eq!(write(), ErrorCode::NOT_LEADER_OR_FOLLOWER.0);
    let epoch = || leader_epoch(&mut site.client(VICTIM).expect("it serves"));
    let read_only_epoch = epoch();
    let report = cli.text("cluster elect --unclean --yes --topic t");
    assert!(report.contains("is read-only until"), "{report}");
    assert!(report.contains("Elected 1 leader"), "{report}");
    until("it takes writes", || write() == 0);
    assert_eq!(epoch(), read_only_epoch + 1);
}

#[test]
fn a_group_that_can_commit_continues_on_the_last_broker() {
    let offsets = [
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "3"),
        ("group.initial.rebalance.delay.ms", "0"),
    ];
    let properties = [&properties("1000")[..], &offsets].concat();
    let mut site = Site::with_records(Cluster::start_separate(1, &properties));
    let cli = Cli(site.cluster.bootstraps().remove(VICTIM));
    cli.text("consume t --group g --count 40");
    cli.text("topic alter __consumer_offsets -X min.insync.replicas=1");
    site.cluster.stop(1);
    site.cluster.stop(2);
    site.cluster.kill(VICTIM);
    site.start(&[VICTIM]);
    site.await_status(VICTIM, READ_ONLY);
    let rest = cli.text(&format!("consume t --group g --count {}", RECORDS - 40));
    assert!(rest.lines().eq((40..RECORDS).map(value)), "{rest}");
}

fn start_move(client: &mut Client, replicas: [i32; 3]) {
    let partition =
        ReassignablePartition::default().with_replicas(Some(replicas.map(Into::into).into()));
    let topic = ReassignableTopic::default()
        .with_name(TopicName(text("t")))
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let response = client.call(0, &request).expect("a response");
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
}

fn leader_epoch(client: &mut Client) -> i32 {
    let topics = client.metadata().expect("a response").topics;
    let is_t = |name: &TopicName| name.as_str() == "t";
    let topic = topics
        .iter()
        .find(|topic| topic.name.as_ref().is_some_and(is_t));
    topic.expect("a topic").partitions[0].leader_epoch
}

/// The offset of the group `g` in t-0; -1 after an error.
fn committed(client: &mut Client) -> i64 {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(TopicName(text("t")))
        .with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_topics(Some(vec![topic]))
        .with_require_stable(true);
    let response = client.call(7, &request).expect("a response");
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.next().map_or(-1, |found| found.committed_offset)
}

/// The end of the first leader epoch of t-0, as a consumer requests it; -1 after an error.
fn epoch_end(client: &mut Client) -> i64 {
    let topic = OffsetForLeaderTopic::default()
        .with_topic(TopicName(text("t")))
        .with_partitions(vec![OffsetForLeaderPartition::default()]);
    let request = OffsetForLeaderEpochRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic]);
    let response = client.call(4, &request).expect("a response");
    response.topics[0].partitions[0].end_offset
}
