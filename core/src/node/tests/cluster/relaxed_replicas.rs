//! All brokers of a partition with relaxed flushing lose power, so only its last leader can lead.

use trialog_base::event::StorageEvent;
use trialog_format::Format;
use trialog_metadata::Partition;
use trialog_wire::create_topics_request::CreatableTopicConfig;
use trialog_wire::ids::{NodeId, Offset, PartitionIndex};

use super::*;
use crate::instrumentation::Mark;
use crate::node::tests::clients::{bytes, produce, topic_request};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Gives a stopped member a new disk with the log directories `a` and `b`.
fn format_two_directories(member: &mut Member) {
    let mut properties = member.config.set().clone();
    properties.insert("log.dirs".into(), "/a,/b".into());
    member.config = Config::parse(&properties).expect("valid");
    member.disk = Disk::write_through(ROOT);
    let number = u8::try_from(member.config.node_id()).expect("a small one");
    let ids = [Uuid([10 + number; 16]), Uuid([20 + number; 16])];
    let format = Format::new(&member.config, "AAAAAAAAQACAAAAAAAAAAQ", &ids);
    let directories = format.files().expect("a good configuration");
    for ((name, root), files) in ["a", "b"].into_iter().zip(ROOTS).zip(directories) {
        member.disk.add_root(name, root);
        for file in files {
            let dir = file.dir.map(|dir| format!("{dir}/")).unwrap_or_default();
            let path = format!("{name}/{dir}{}", file.name);
            member.disk.put(&path, &file.content);
        }
    }
}

/// A partition with `flush.ms` and two replicas. The third node keeps running.
struct Scenario {
    cluster: Cluster,
    topic: Uuid,
    leader: usize,
    follower: usize,
}

impl Scenario {
    fn new() -> Scenario {
        let mut cluster = Cluster::formatted(VOTERS, &[("min.insync.replicas", "1")]);
        cluster.members.iter_mut().for_each(format_two_directories);
        (0..3).for_each(|at| cluster.start(at));
        cluster.all_ready();
        let mut request = topic_request("t", 1);
        request.timeout_ms = 10_000;
        request.topics[0].replication_factor = 2;
        request.topics[0].configs = vec![CreatableTopicConfig {
            name: "flush.ms".into(),
            value: Some("1000".into()),
            ..Default::default()
        }];
        let response = cluster.call(0, 7, &request);
        assert_eq!(response.topics[0].error_code, ErrorCode::NONE);
        let topic = response.topics[0].topic_id;
        cluster.all_led();
        let image = cluster.members[0].node.as_ref().expect("runs").image();
        let state = image.topics.partition(topic, 0).expect("created");
        let [leader, follower] = [0, 1].map(|at| state.replicas[at] as usize - 1);
        let mut scenario = Scenario {
            cluster,
            topic,
            leader,
            follower,
        };
        scenario.await_leader(Offset(0));
        scenario
    }

    fn leader_id(&self) -> NodeId {
        NodeId(self.leader as i32 + 1)
    }

    fn member(&mut self) -> &mut Member {
        &mut self.cluster.members[self.leader]
    }

    /// Waits until the partition is as expected in the metadata of the leader's node.
    fn await_state(&mut self, is_expected: impl Fn(&Partition) -> bool) {
        let is_reached = self.cluster.until(TIMEOUT, |cluster| {
            let node = cluster.members[self.leader].node.as_ref().expect("runs");
            node.image()
                .topics
                .partition(self.topic, 0)
                .is_some_and(&is_expected)
        });
        assert!(is_reached, "{}", self.cluster.summary());
    }

    fn await_leader(&mut self, high_watermark: Offset) {
        let leads = self.cluster.until(TIMEOUT, |cluster| {
            let node = cluster.members[self.leader].node.as_ref().expect("runs");
            let partition = node.partitions().find(self.topic, PartitionIndex(0));
            node.is_ready()
                && partition.is_some_and(|partition| {
                    partition.leads()
                        && partition.usable(None).is_ok()
                        && partition.high_watermark() == high_watermark
                })
        });
        assert!(leads, "{}", self.cluster.summary());
    }

    /// Produces a record, and waits for longer than `flush.ms`.
    fn write(&mut self, value: &'static str) {
        let request = produce(-1, self.topic, 0, &[value]);
        let response = self.cluster.call(self.leader, 13, &request);
        assert_eq!(produced(&response).error_code, ErrorCode::NONE);
        self.cluster.until(Duration::from_secs(2), |_| false);
    }

    fn read_bytes(&mut self) -> usize {
        let response = self.cluster.call(self.leader, 13, &fetch(self.topic, 0));
        assert_eq!(fetched(&response).error_code, ErrorCode::NONE);
        bytes(fetched(&response))
    }

    /// The files of the leader's log, by path.
    fn log_files(&mut self) -> BTreeMap<String, Vec<u8>> {
        let mut files = self.member().disk.tree();
        files.retain(|path, _| path.contains("/t-0/"));
        assert!(!files.is_empty());
        files
    }

    /// The follower leaves the ISR first, so that the leadership cannot move to it.
    fn lose_power(&mut self) {
        self.cluster.kill(self.follower);
        let id = self.leader_id();
        self.await_state(|state| state.isr == [id.0]);
        self.cluster.kill(self.leader);
        self.member().marks.clear();
    }

    fn restart(&mut self) {
        self.cluster.start(self.follower);
        self.cluster.start(self.leader);
    }
}

#[test]
fn a_lost_last_leader_serves_the_longer_of_two_logs() {
    let mut scenario = Scenario::new();
    scenario.write("a");
    let shorter = scenario.log_files();
    scenario.write("b");
    scenario.lose_power();
    for (path, content) in shorter {
        let (dir, file) = path.split_once('/').expect("in a log directory");
        let other = if dir == "a" { "b" } else { "a" };
        scenario
            .member()
            .disk
            .put(&format!("{other}/{file}"), &content);
    }
    scenario.restart();

    let id = scenario.leader_id();
    scenario.await_state(|state| {
        state.directory(id) == Some(Uuid::LOST)
            && state.isr.is_empty()
            && state.elr.is_empty()
            && state.last_known_elr == [id.0]
    });
    scenario.await_leader(Offset(2));
    assert_eq!(
        scenario.read_bytes(),
        batch(&["a"]).len() + batch(&["b"]).len()
    );
    let member = scenario.member();
    assert!(member.marks.contains(&Mark::NothingLost.into()));
    let events = format!("{:?}", member.events);
    assert!(events.contains("duplicates a partition"), "{events}");
}

#[test]
fn the_last_leader_leads_after_a_power_loss_undid_the_end_of_its_repair() {
    let mut scenario = Scenario::new();
    scenario.write("a");
    scenario.lose_power();
    let topic_id = u128::from_be_bytes(scenario.topic.0);
    let repairing = format!("/t-0.repairing-{topic_id:032x}-00000000-stray/");
    for (path, content) in scenario.log_files() {
        let path = path.replace("/t-0/", &repairing);
        scenario.member().disk.put(&path, &content);
    }
    scenario.restart();

    scenario.await_leader(Offset(1));
    assert_eq!(scenario.read_bytes(), batch(&["a"]).len());
    // The broker has registered as unclean instead of reporting the replica as lost.
    assert!(scenario.member().marks.contains(&Mark::MayHaveLost.into()));
    let is_repaired = scenario.cluster.until(TIMEOUT, |cluster| {
        let mut events = cluster.members[scenario.leader].events.iter();
        events.any(|event| matches!(event, Event::Storage(StorageEvent::Repaired { .. })))
    });
    assert!(is_repaired, "{}", scenario.cluster.summary());
}
