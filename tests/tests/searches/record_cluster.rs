//! Recordings of cluster nodes, simulated and real, hold no record contents or secrets, and they replay.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    FindCoordinatorRequest, IncrementalAlterConfigsRequest, OffsetCommitRequest,
};
use kafka_protocol::records::Compression;
use trialog_base::config::Config;
use trialog_base::io::{DiskDone, Effects, Input};
use trialog_base::work::JobResult;
use trialog_core::node::Node;
use trialog_net::driver::Witness;
use trialog_net::recorder::{Origin, Recorder, recordings, replay::replay};
use trialog_sim::capture::{Incarnation, incarnations};
use trialog_tests::broker::{self, Broker, Kind, Setup, binary};
use trialog_tests::client::{PLAIN, batch, text};
use trialog_tests::wait::until;

const SECRET: &str = "nobody-may-read-this";
/// Every value of a simulated producer begins with these bytes.
const SIMULATED_VALUE: &[u8] = b"trlg\0\0";

fn contains(bytes: &[u8], needle: &[u8]) -> bool {
    bytes
        .windows(needle.len())
        .any(|window| window[0] == needle[0] && window == needle)
}

#[test]
fn simulated_nodes_are_recorded_without_payloads_and_replay() {
    let mut paths = BTreeSet::new();
    for seed in 0..broker::full_or_smoke(20, 4) {
        let options = trialog_sim::Options {
            nodes: [3, 5, 1][seed as usize % 3],
            duration_ms: broker::full_or_smoke(30_000, 15_000),
            ..Default::default()
        };
        for incarnation in incarnations(seed, &options) {
            paths.extend(payload_paths(&incarnation));
            let payloads = seed % 4 == 3;
            let recording = record(&incarnation, payloads);
            assert!(
                payloads || !contains(&recording, SIMULATED_VALUE),
                "seed {seed} leaks a value"
            );
            let replayed = replay(&recording[..], |origin| {
                let config = Config::parse(&origin.properties)?;
                Ok(Node::new(config, origin.seed, origin.boot).with_sizes(incarnation.sizes))
            });
            let replayed = replayed.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            assert_eq!(replayed.steps, incarnation.inputs.len() as u64);
        }
    }
    assert_eq!(
        paths,
        ["disk", "group load", "produce", "replication"].into()
    );
}

/// The ways in which records reached the node.
fn payload_paths(incarnation: &Incarnation) -> BTreeSet<&'static str> {
    let (mut outgoing, mut paths) = (BTreeSet::new(), BTreeSet::new());
    for (_, input) in &incarnation.inputs {
        let (path, bytes) = match input {
            Input::Frame { conn, frame } if outgoing.contains(conn) => ("replication", &frame[..]),
            Input::Frame { frame, .. } => ("produce", &frame[..]),
            Input::Produce { produce, .. } => ("produce", &produce.frame[..]),
            Input::Disk {
                result: Ok(DiskDone::Read(bytes)),
                ..
            } => ("disk", &bytes[..]),
            Input::Worked {
                result: JobResult::Unpacked(_),
                ..
            } => {
                paths.insert("group load");
                continue;
            }
            Input::Connected { conn, .. } => {
                outgoing.insert(*conn);
                continue;
            }
            _ => continue,
        };
        if !paths.contains(path) && contains(bytes, SIMULATED_VALUE) {
            paths.insert(path);
        }
    }
    paths
}

fn record(incarnation: &Incarnation, payloads: bool) -> Vec<u8> {
    let origin = Origin {
        version: env!("CARGO_PKG_VERSION").into(),
        payloads,
        properties: incarnation.config.set().clone(),
        seed: incarnation.seed,
        boot: incarnation.boot.clone(),
    };
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = Recorder::create(dir.path(), &origin).unwrap();
    let mut node = Node::new(incarnation.config.clone(), origin.seed, origin.boot)
        .with_sizes(incarnation.sizes);
    for (now, input) in &incarnation.inputs {
        let mut out = Effects::default();
        recorder.input(*now, input);
        node.step(*now, input.clone(), &mut out);
        recorder.effects(*now, &out.effects);
    }
    recorder.end();
    fs::read(recorder.path()).unwrap()
}

#[test]
fn three_real_nodes_record_no_secret_and_replay_after_a_group_commit() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("recordings");
    let [first, second, third] = ["1", "2", "3"].map(|id| {
        let home = home.path().join(id);
        Setup::new(Kind::Trialog, &home, &home.join("data"))
            .with("node.id", id)
            .with("default.replication.factor", "3")
            .with("offsets.topic.num.partitions", "1")
            .with("metadata.log.max.record.bytes.between.snapshots", "100")
            .with("ssl.keystore.password", SECRET)
            .with("my.plugin.token", SECRET)
            .with_arguments(&["--record", dir.to_str().unwrap()])
    });
    let voters = format!("1@{}", first.controllers());
    let setups = [first, second.only_broker(), third.only_broker()];
    let setups = setups.map(|setup| setup.with("controller.quorum.voters", &voters));
    setups.iter().for_each(Setup::format);
    for _ in 0..2 {
        let mut nodes = setups.each_ref().map(Setup::start);
        set_password(&nodes[1], "2");
        produce_and_commit(&nodes);
        for node in nodes.iter_mut().rev() {
            assert!(node.stop().0.success());
        }
    }
    for setup in &setups {
        for log in ["t-0", "__cluster_metadata-0"] {
            let segment = fs::read(setup.data().join(log).join("00000000000000000000.log"));
            assert!(contains(&segment.unwrap(), SECRET.as_bytes()), "{log}");
        }
    }
    let files = recordings(&dir).unwrap();
    assert_eq!(files.len(), 6);
    for file in files {
        assert!(!contains(&fs::read(&file).unwrap(), SECRET.as_bytes()));
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
    broker::run(
        Command::new(binary()).args(["sim", "replay"]).arg(dir),
        Duration::from_secs(60),
    );
}

fn set_password(node: &Broker, id: &str) {
    let config = AlterableConfig::default()
        .with_name(text("listener.name.plaintext.ssl.key.password"))
        .with_value(Some(text(SECRET)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(text(id))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = node.client().call(1, &request).unwrap();
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

fn produce_and_commit(nodes: &[Broker]) {
    use kafka_protocol::messages::MetadataRequest;
    use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
    let topic = MetadataRequestTopic::default().with_name(Some(text("t").into()));
    let auto_create = MetadataRequest::default().with_topics(Some(vec![topic]));
    let records = batch(&[SECRET.into()], PLAIN, Compression::None);
    until("the leader acknowledges a record", || {
        nodes.iter().map(Broker::client).any(|mut client| {
            client.call(9, &auto_create).unwrap();
            client.produce("t", 0, -1, records.clone()).unwrap().0 == 0
        })
    });
    let find = FindCoordinatorRequest::default().with_key(text("g"));
    let topic = OffsetCommitRequestTopic::default()
        .with_name(text("t").into())
        .with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(text("g").into())
        .with_topics(vec![topic]);
    until("the coordinator accepts a commit", || {
        nodes.iter().map(Broker::client).any(|mut client| {
            client.call(3, &find).unwrap();
            client.call(8, &commit).unwrap().topics[0].partitions[0].error_code == 0
        })
    });
}
