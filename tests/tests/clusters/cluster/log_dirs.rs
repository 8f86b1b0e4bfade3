//! Replicas move between the two log directories of each of three brokers.

use std::fs;
use std::path::PathBuf;

use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, DescribeConfigsRequest, DescribeLogDirsRequest,
    IncrementalAlterConfigsRequest, TopicName,
};
use kafka_protocol::records::Compression;
use serde_json::{Value, json};
use trialog_tests::broker;
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::wait::until;

use super::repair::create_replicated_topic;
use super::tool;

const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

fn start() -> Cluster {
    let cluster = Cluster::start_with(broker::target(), &[], |setup| {
        let data = setup.data().display().to_string();
        setup.with("log.dirs", &format!("{data}/a,{data}/b"))
    });
    create_replicated_topic(&mut connect(&cluster, 0));
    cluster
}

fn connect(cluster: &Cluster, at: usize) -> Client {
    Client::connect(&cluster.bootstraps()[at]).expect("it serves")
}

/// The log directories that have `t-0`, each with whether it is the future replica.
fn describe(client: &mut Client) -> Vec<(PathBuf, bool)> {
    let request = DescribeLogDirsRequest::default().with_topics(None);
    let mut replicas = Vec::new();
    for dir in client.call(4, &request).expect("a response").results {
        let topics = dir.topics.iter().filter(|topic| topic.name.as_str() == "t");
        let partitions = topics.flat_map(|topic| &topic.partitions);
        replicas
            .extend(partitions.map(|replica| (dir.log_dir.as_str().into(), replica.is_future_key)));
    }
    replicas.sort_by_key(|(_, is_future)| *is_future);
    replicas
}

/// The broker's log directory with `t-0`, and its other one.
fn directories(cluster: &Cluster, at: usize) -> [PathBuf; 2] {
    let mut dirs = ["a", "b"].map(|name| cluster.data(at).join(name));
    until("the broker has the replica", || {
        dirs.iter().any(|dir| dir.join("t-0").exists())
    });
    dirs.sort_by_key(|dir| !dir.join("t-0").exists());
    dirs
}

fn alter(client: &mut Client, dir: &std::path::Path) -> i16 {
    let topic = AlterReplicaLogDirTopic::default()
        .with_name(TopicName(text("t")))
        .with_partitions(vec![0]);
    let dir = AlterReplicaLogDir::default()
        .with_path(text(&dir.to_string_lossy()))
        .with_topics(vec![topic]);
    let response = client.call(
        2,
        &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]),
    );
    response.expect("a response").results[0].partitions[0].error_code
}

fn limit_first_broker(client: &mut Client, bytes_per_second: &str) {
    let config = AlterableConfig::default()
        .with_name(text(RATE))
        .with_value(Some(text(bytes_per_second)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(text("1"))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    assert_eq!(
        client.call(1, &request).expect("a response").responses[0].error_code,
        0
    );
    let resource = DescribeConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(text("1"))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    until("the broker has the limit", || {
        let response = client.call(4, &request).expect("a response");
        let mut configs = response.results[0].configs.iter();
        configs.any(|config| {
            config.name.as_str() == RATE && config.value == Some(text(bytes_per_second))
        })
    });
}

fn has_future(dir: &std::path::Path) -> bool {
    let mut entries = fs::read_dir(dir).expect("a log directory").flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().ends_with("-future"))
}

#[test]
fn replicas_move_between_log_directories_without_a_failed_write() {
    let mut cluster = start();
    let mut producer = connect(&cluster, 0);
    let mut written = vec![b"a record".to_vec()];
    let mut produce = || {
        let value = format!("{:01000}", written.len()).into_bytes();
        let record = batch(std::slice::from_ref(&value), PLAIN, Compression::None);
        assert_eq!(
            producer.produce("t", 0, -1, record).expect("a response").0,
            0
        );
        written.push(value);
    };
    produce();

    let (mut leader, [from, to]) = (connect(&cluster, 0), directories(&cluster, 0));
    limit_first_broker(&mut leader, "1");
    assert_eq!(alter(&mut leader, &to), 0);
    assert_eq!(
        describe(&mut leader),
        [(from.clone(), false), (to.clone(), true)]
    );
    until("the future directory exists", || has_future(&to));
    assert_eq!(alter(&mut leader, &from), 0);
    until("the cancelled move is removed", || !has_future(&to));
    limit_first_broker(&mut leader, "1000000000");

    for at in 0..NODES {
        let (mut admin, [from, to]) = (connect(&cluster, at), directories(&cluster, at));
        assert_eq!(alter(&mut admin, &to), 0);
        until("the replica has moved", || {
            produce();
            describe(&mut admin) == [(to.clone(), false)] && !from.join("t-0").exists()
        });
    }
    produce();
    cluster.kill_all();
    cluster.start_all();
    until("a leader serves every record", || {
        (0..NODES).any(|at| {
            let records = connect(&cluster, at).read_all("t", 0).unwrap_or_default();
            records
                .iter()
                .map(|record| record.value.as_deref())
                .eq(written.iter().map(|value| Some(&value[..])))
        })
    });
}

#[test]
#[ignore = "needs kafka"]
fn javas_tools_move_replicas_between_log_directories_and_roll_back() {
    let cluster = start();
    let (bootstrap, home) = (
        cluster.bootstraps().remove(0),
        tempfile::tempdir().expect("a directory"),
    );
    let reassign = |plan: &str, action: &str| {
        let file = home.path().join("plan.json");
        fs::write(&file, plan).expect("a writable file");
        let arguments = ["--reassignment-json-file", &file.to_string_lossy(), action];
        tool(
            "reassign.ReassignPartitionsCommand",
            &["--bootstrap-server", &bootstrap],
            &arguments,
        )
    };
    let dirs = [0, 1, 2].map(|at| directories(&cluster, at));
    let is_in =
        |at: usize, dir: &PathBuf| describe(&mut connect(&cluster, at)) == [(dir.clone(), false)];

    let partition = json!({"topic": "t", "partition": 0, "replicas": [1, 2], "log_dirs": [dirs[0][1], dirs[1][1]]});
    let output = reassign(
        &json!({"version": 1, "partitions": [partition]}).to_string(),
        "--execute",
    );
    until("two replicas have moved, and the third is deleted", || {
        is_in(0, &dirs[0][1]) && is_in(1, &dirs[1][1]) && !dirs[2][0].join("t-0").exists()
    });
    let listing = tool(
        "LogDirsCommand",
        &["--bootstrap-server", &bootstrap],
        &["--describe", "--broker-list", "1"],
    );
    let listing: Value =
        serde_json::from_str(listing.lines().last().unwrap_or_default()).expect("JSON");
    let mut listed = listing["brokers"][0]["logDirs"]
        .as_array()
        .expect("a list")
        .iter();
    let holder = listed.find(|dir| dir["partitions"][0]["partition"] == "t-0");
    assert_eq!(holder.expect("a directory")["logDir"], json!(dirs[0][1]));

    let rollback = output
        .lines()
        .find(|line| line.starts_with('{'))
        .expect("a rollback plan");
    assert!(
        rollback.contains(&*dirs[2][0].to_string_lossy()),
        "{rollback}"
    );
    reassign(rollback, "--execute");
    until("all replicas are back", || {
        (0..NODES).all(|at| is_in(at, &dirs[at][0]))
    });
    until("the tool reports completion", || {
        !reassign(rollback, "--verify").contains("in progress")
    });
}
