//! Changes of the voter set (KIP-853).

use trialog_base::event::AdminChange;
use trialog_format::{Format, InitialVoters};
use trialog_quorum::Quorum;
use trialog_wire::ids::NodeId;
use trialog_wire::update_features_request::FeatureUpdateKey;
use trialog_wire::{
    AddRaftVoterRequest, RemoveRaftVoterRequest, UnregisterControllerRequest,
    UpdateFeaturesRequest, add_raft_voter_request,
};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(30);

impl Cluster {
    /// Node 1 is the only voter, and the others observe.
    fn standalone(more: &[(&str, &str)]) -> Cluster {
        let mut cluster = Cluster::formatted(VOTERS, &[]);
        for at in 0..3 {
            let host = format!("node-{}", at + 1);
            let listeners = format!("PLAINTEXT://{host}:9092,CONTROLLER://{host}:9093");
            let mut properties = vec![
                ("controller.quorum.voters", ""),
                (
                    "controller.quorum.bootstrap.servers",
                    "node-1:9093,node-2:9093",
                ),
                ("listeners", listeners.as_str()),
            ];
            properties.extend(more);
            let config = Config::single(at as i32 + 1, &["/data"], &properties);
            cluster.members[at].config = config.expect("valid");
            let voters = if at == 0 {
                InitialVoters::Standalone
            } else {
                InitialVoters::None
            };
            cluster.replace_disk(at, voters);
            cluster.start(at);
        }
        cluster.all_ready();
        cluster
    }

    fn grown() -> Cluster {
        let mut cluster = Cluster::standalone(&[]);
        for at in 1..3 {
            assert_eq!(cluster.add(at, at), ErrorCode::NONE);
        }
        cluster.await_voters(&[1, 2, 3]);
        cluster
    }

    fn replace_disk(&mut self, at: usize, voters: InitialVoters) {
        let member = &mut self.members[at];
        member.disk = Disk::write_through(ROOT);
        let directories = [Uuid([100 + 10 * member.incarnation + at as u8; 16])];
        let format = Format {
            voters,
            ..Format::new(&member.config, "AAAAAAAAQACAAAAAAAAAAQ", &directories)
        };
        super::super::write_format(&mut member.disk, &format);
    }

    fn quorum(&self, at: usize) -> &Quorum {
        &self.members[at].node.as_ref().expect("running").quorum
    }

    /// Sends node `via` a request to add node `at`.
    fn add(&mut self, via: usize, at: usize) -> ErrorCode {
        let key = self.quorum(at).replica_key();
        let request = AddRaftVoterRequest {
            cluster_id: None,
            voter_id: key.id.0,
            voter_directory_id: key.directory,
            listeners: vec![add_raft_voter_request::Listener {
                name: "CONTROLLER".into(),
                host: format!("node-{}", key.id).into(),
                port: 9093,
                ..Default::default()
            }],
            ..Default::default()
        };
        self.call(via, 1, &request).error_code
    }

    fn removal(&self, via: usize, at: usize) -> RemoveRaftVoterRequest {
        let voter = self
            .quorum(via)
            .voters()
            .keys()
            .find(|key| key.id.0 == at as i32 + 1);
        RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: at as i32 + 1,
            voter_directory_id: voter.expect("a voter").directory,
            ..Default::default()
        }
    }

    fn remove(&mut self, via: usize, at: usize) -> ErrorCode {
        self.call(via, 0, &self.removal(via, at)).error_code
    }

    /// Waits until one of `ids` is the active controller, and every reachable node has committed that set with the nodes' current disks.
    fn await_voters(&mut self, ids: &[i32]) {
        let is_done = self.until(TIMEOUT, |cluster| {
            let running = (0..3).filter(|at| cluster.members[*at].node.is_some());
            let running: Vec<usize> = running
                .filter(|at| !cluster.isolated.contains(at))
                .collect();
            cluster
                .leader()
                .is_some_and(|at| ids.contains(&(at as i32 + 1)))
                && running.into_iter().all(|at| {
                    let quorum = cluster.quorum(at);
                    let committed = quorum.committed_voters();
                    committed.keys().map(|key| key.id.0).eq(ids.iter().copied())
                        && committed == quorum.voters()
                        && quorum.is_voter() == ids.contains(&(at as i32 + 1))
                })
        });
        assert!(is_done, "{}", self.summary());
    }

    fn upgrade(&mut self, via: usize, feature: &'static str) -> Option<String> {
        let request = UpdateFeaturesRequest {
            feature_updates: vec![FeatureUpdateKey {
                feature: feature.into(),
                max_version_level: 1,
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.call(via, 2, &request);
        let message = response.error_message.unwrap_or_default();
        (response.error_code != ErrorCode::NONE).then(|| message.to_string())
    }

    fn pass(&mut self, seconds: u64) {
        self.until(Duration::from_secs(seconds), |_| false);
    }
}

#[test]
fn a_standalone_node_grows_and_the_others_outlive_it() {
    let mut cluster = Cluster::grown();
    assert_eq!(cluster.add(0, 1), ErrorCode::DUPLICATE_VOTER);
    let keys = [1, 2].map(|at| cluster.quorum(at).replica_key());
    let added = keys.map(|key| AdminChange::VoterAdded(key.id, key.directory));
    assert_eq!(cluster.take_changes(), added);
    cluster.create(0, "t", 1);
    (0..3).for_each(|at| cluster.kill(at));
    (1..3).for_each(|at| cluster.start(at));
    cluster.await_voters(&[1, 2, 3]);
    assert!(cluster.until(TIMEOUT, |cluster| cluster.ready(1)));
    assert!(cluster.topics(1).contains_key("t"));
}

#[test]
fn leaders_remove_themselves_until_one_voter_is_left() {
    let mut cluster = Cluster::grown();
    let mut voters = vec![1, 2, 3];
    cluster.take_changes();
    while voters.len() > 1 {
        let leader = cluster.leader().expect("a leader");
        assert_eq!(cluster.remove(2, leader), ErrorCode::NONE);
        voters.retain(|id| *id != leader as i32 + 1);
        cluster.await_voters(&voters);
        let key = cluster.quorum(leader).replica_key();
        let removed = AdminChange::VoterRemoved(key.id, key.directory);
        assert_eq!(cluster.take_changes(), [removed]);
    }
    let last = cluster.leader().expect("a leader");
    assert_eq!(cluster.remove(0, last), ErrorCode::INVALID_REQUEST);
    cluster.create(0, "t", 1);
}

#[test]
fn an_uncommitted_change_blocks_the_next_and_can_be_truncated() {
    let mut cluster = Cluster::grown();
    cluster.take_changes();
    cluster.isolate(0);
    for at in [2, 1] {
        let request = cluster.removal(0, at);
        cluster.send_request(0, 0, &request);
    }
    assert_eq!(cluster.quorum(0).voters().len(), 2);
    assert!(cluster.until(TIMEOUT, |cluster| cluster.leader().is_some()));
    cluster.isolated.clear();
    cluster.await_voters(&[1, 2, 3]);
    assert_eq!(cluster.take_changes(), []);
}

/// Node 2 needs the vote of node 1, whose log is longer. So node 1 must stand although it is no voter by that log.
#[test]
fn a_leader_completes_its_removal_after_a_crash() {
    let mut cluster = Cluster::standalone(&[]);
    assert_eq!(cluster.add(0, 1), ErrorCode::NONE);
    cluster.kill(1);
    let request = cluster.removal(0, 0);
    cluster.send_request(0, 0, &request);
    cluster.pass(1);
    cluster.kill(0);
    (0..2).for_each(|at| cluster.start(at));
    cluster.await_voters(&[2]);
}

#[test]
fn a_new_disk_does_not_count_as_the_voter() {
    let mut cluster = Cluster::grown();
    cluster.kill(2);
    cluster.replace_disk(2, InitialVoters::None);
    cluster.start(2);
    cluster.all_ready();
    assert!(!cluster.quorum(2).is_voter());
    cluster.kill(1);
    cluster.pass(10);
    assert_eq!(cluster.leader(), None);
    cluster.start(1);
    assert!(cluster.until(TIMEOUT, |cluster| cluster.leader().is_some()));
    cluster.pass(2);
    assert_eq!(cluster.add(0, 2), ErrorCode::DUPLICATE_VOTER);
    assert_eq!(cluster.remove(0, 2), ErrorCode::NONE);
    assert_eq!(cluster.add(0, 2), ErrorCode::NONE);
    cluster.await_voters(&[1, 2, 3]);
}

#[test]
fn controllers_join_by_themselves_also_from_a_snapshot() {
    let mut cluster = Cluster::standalone(&[
        ("controller.quorum.auto.join.enable", "true"),
        ("metadata.log.max.record.bytes.between.snapshots", "400"),
        ("metadata.max.retention.bytes", "400"),
    ]);
    cluster.await_voters(&[1, 2, 3]);
    cluster.kill(2);
    for name in ["a", "b", "c"] {
        cluster.create(0, name, 10);
    }
    cluster.replace_disk(2, InitialVoters::None);
    cluster.start(2);
    cluster.await_voters(&[1, 2, 3]);
    assert!(
        cluster.members[2]
            .marks
            .contains(&trialog_quorum::Mark::SnapshotCopied.into())
    );
}

#[test]
fn a_static_quorum_is_upgraded_once_every_voter_has_reported() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let first = cluster.leader().expect("a leader");
    cluster.kill(first);
    assert!(cluster.until(TIMEOUT, |cluster| cluster.leader().is_some()));
    let via = (first + 1) % 3;
    assert_eq!(cluster.add(via, via), ErrorCode::UNSUPPORTED_VERSION);
    cluster.pass(2);
    let error = cluster.upgrade(via, "kraft.version").expect("rejected");
    assert!(
        error.contains(&format!("Controller {} has not reported", first + 1)),
        "{error}"
    );
    cluster.start(first);
    cluster.pass(5);
    assert_eq!(cluster.upgrade(via, "kraft.version"), None);
    let upgrade = AdminChange::Feature {
        name: "kraft.version".into(),
        level: 1,
        previous: 0,
    };
    assert_eq!(cluster.take_changes(), [upgrade]);
    assert_eq!(cluster.remove(via, first), ErrorCode::NONE);
    let others: Vec<i32> = (1..=3).filter(|id| *id != first as i32 + 1).collect();
    (0..3).for_each(|at| cluster.kill(at));
    (0..3).for_each(|at| cluster.start(at));
    cluster.await_voters(&others);
}

#[test]
fn a_feature_changes_only_if_every_voter_is_registered() {
    let mut cluster = Cluster::grown();
    cluster.pass(2);
    cluster.take_changes();
    cluster.kill(2);
    let request = UnregisterControllerRequest {
        controller_id: 3,
        ..Default::default()
    };
    for expected in [ErrorCode::NONE, ErrorCode::CONTROLLER_ID_NOT_REGISTERED] {
        assert_eq!(cluster.call(1, 0, &request).error_code, expected);
    }
    let unregistered = AdminChange::ControllerUnregistered(NodeId(3));
    assert_eq!(cluster.take_changes(), [unregistered]);
    let error = cluster.upgrade(1, "group.version").expect("rejected");
    assert!(error.contains("controller 3 has not registered"), "{error}");
    cluster.start(2);
    cluster.pass(5);
    assert_eq!(cluster.upgrade(1, "group.version"), None);
}
