//! Replicated partitions: acknowledged records survive the leader, and a replica that was down catches up.

mod invalid_batches;

use std::time::Duration;

use trialog_base::io::Input;
use trialog_metadata::Partition;
use trialog_wire::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use trialog_wire::ids::{ListenerId, NodeId, Offset, PartitionIndex, Uuid};
use trialog_wire::{AssignReplicasToDirsRequest, ErrorCode};

use super::clients::{bytes, fetch, fetched, produce, produced};
use super::cluster::Cluster;
use super::world::batch;
use crate::instrumentation::Mark;

const SOON: Duration = Duration::from_secs(30);

/// Three nodes that each have a replica of a topic's only partition.
fn replicated(more: &[(&str, &str)]) -> (Cluster, Uuid) {
    let mut cluster = Cluster::with(more);
    cluster.all_ready();
    let topic = cluster.create_copied(0, "t", 1, 3);
    (cluster, topic)
}

impl Cluster {
    fn state_of(&self, topic: Uuid) -> Option<&Partition> {
        let nodes = self.members.iter().enumerate();
        let nodes = nodes.filter(|(at, _)| !self.isolated.contains(at));
        let nodes = nodes.filter_map(|(_, member)| member.node.as_ref());
        let images = nodes.map(|node| node.image());
        let image = images.max_by_key(|image| image.offset)?;
        image.topics.partition(topic, 0)
    }

    /// Waits for a leader other than `old`, and for an ISR of the given size. Returns the leader.
    fn led(&mut self, topic: Uuid, old: Option<usize>, in_sync: usize) -> usize {
        let node = old.map(|at| NodeId(at as i32 + 1));
        let led = self.until(SOON, |cluster| {
            cluster.state_of(topic).is_some_and(|state| {
                state.leader != NodeId::NONE
                    && Some(state.leader) != node
                    && state.isr.len() == in_sync
            })
        });
        assert!(led, "{:?}\n{}", self.state_of(topic), self.summary());
        let leader = self.state_of(topic).map_or(0, |state| state.leader.0);
        let at = usize::try_from(leader).expect("led") - 1;
        let known = self.until(SOON, |cluster| {
            let node = cluster.members[at].node.as_ref();
            let partition = node.and_then(|node| node.partitions().find(topic, PartitionIndex(0)));
            partition.is_some_and(|partition| partition.usable(None).is_ok())
        });
        assert!(known, "{}", self.summary());
        at
    }

    fn write(&mut self, at: usize, topic: Uuid, values: &[&'static str]) -> ErrorCode {
        let response = self.call(at, 13, &produce(-1, topic, 0, values));
        produced(&response).error_code
    }

    fn read(&mut self, at: usize, topic: Uuid) -> usize {
        let response = self.call(at, 13, &fetch(topic, 0));
        bytes(fetched(&response))
    }

    /// Waits until a node has synced everything up to `end`.
    fn copied(&mut self, at: usize, topic: Uuid, end: i64) {
        let copied = self.until(SOON, |cluster| {
            let store = cluster.members[at].node.as_ref().map(|node| node.store());
            let log = store.and_then(|store| store.view(store.find(topic, PartitionIndex(0))?));
            log.is_some_and(|log| log.acknowledged == Offset(end))
        });
        assert!(copied, "{}", self.summary());
    }
}

#[test]
fn what_was_acknowledged_survives_its_leader() {
    let (mut cluster, topic) = replicated(&[]);
    let first = cluster.led(topic, None, 3);
    assert_eq!(cluster.write(first, topic, &["a", "b"]), ErrorCode::NONE);
    cluster.kill(first);
    let second = cluster.led(topic, Some(first), 2);
    assert_eq!(cluster.write(second, topic, &["c"]), ErrorCode::NONE);
    let both = batch(&["a", "b"]).len() + batch(&["c"]).len();
    assert_eq!(cluster.read(second, topic), both);
    cluster.start(first);
    cluster.led(topic, None, 3);
    cluster.copied(first, topic, 3);
}

#[test]
fn the_response_waits_until_every_isr_member_has_synced() {
    let (mut cluster, topic) = replicated(&[]);
    let leader = cluster.led(topic, None, 3);
    cluster.write(leader, topic, &["a"]);
    for (at, member) in cluster.members.iter().enumerate().take(3) {
        let store = member.node.as_ref().map(|node| node.store());
        let log = store.and_then(|store| store.view(store.find(topic, PartitionIndex(0))?));
        assert_eq!(
            log.map(|log| log.acknowledged),
            Some(Offset(1)),
            "node {}",
            at + 1
        );
    }
}

#[test]
fn consumers_read_what_is_committed_from_any_replica() {
    let (mut cluster, topic) = replicated(&[]);
    let leader = cluster.led(topic, None, 3);
    cluster.write(leader, topic, &["a", "b"]);
    let epoch = cluster
        .state_of(topic)
        .map_or(0, |state| state.leader_epoch.0);
    let follower = (leader + 1) % 3;
    // The follower learns the high watermark from the leader's next response.
    let knows = cluster.until(SOON, |cluster| {
        let node = cluster.members[follower].node.as_ref();
        let partition = node.and_then(|node| node.partitions().find(topic, PartitionIndex(0)));
        partition.is_some_and(|partition| partition.high_watermark() == Offset(2))
    });
    assert!(knows, "{}", cluster.summary());
    assert_eq!(cluster.read(follower, topic), batch(&["a", "b"]).len());
    let mut early = fetch(topic, 0);
    early.topics[0].partitions[0].current_leader_epoch = epoch + 1;
    let response = cluster.call(follower, 13, &early);
    let error_code = fetched(&response).error_code;
    assert_eq!(error_code, ErrorCode::UNKNOWN_LEADER_EPOCH);
    // Older consumers can fetch only from the leader.
    let mut old = fetch(topic, 0);
    old.topics[0].topic = "t".into();
    let response = cluster.call(follower, 10, &old);
    let error_code = fetched(&response).error_code;
    assert_eq!(error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
}

/// Producers find the next leader before the old one is gone.
#[test]
fn a_broker_that_stops_hands_its_partitions_over_first() {
    let (mut cluster, topic) = replicated(&[]);
    let first = cluster.led(topic, None, 3);
    cluster.write(first, topic, &["a"]);
    cluster.step(first, Input::Shutdown);
    let has_moved = cluster.until(SOON, |cluster| {
        let leader = cluster.state_of(topic).map(|state| state.leader);
        leader.is_some_and(|id| id != NodeId::NONE && id != NodeId(first as i32 + 1))
    });
    assert!(has_moved, "{}", cluster.summary());
    assert!(cluster.members[first].node.is_some(), "it still runs");
    let second = cluster.led(topic, Some(first), 2);
    assert_eq!(cluster.write(second, topic, &["b"]), ErrorCode::NONE);
    let stopped = cluster.until(SOON, |cluster| cluster.members[first].node.is_none());
    assert!(stopped, "{}", cluster.summary());
}

#[test]
fn all_machines_lose_power_and_nothing_is_lost() {
    let (mut cluster, topic) = replicated(&[]);
    for nth in 1..=3 {
        let leader = cluster.led(topic, None, 3);
        assert_eq!(cluster.write(leader, topic, &["a"]), ErrorCode::NONE);
        (0..3).for_each(|at| cluster.kill(at));
        (0..3).for_each(|at| cluster.start(at));
        cluster.all_ready();
        let leader = cluster.led(topic, None, 3);
        assert_eq!(cluster.read(leader, topic), nth * batch(&["a"]).len());
        let state = cluster.state_of(topic).expect("there");
        assert_eq!(state.leader_recovery_state, 0, "the election is clean");
        let marks = cluster.members.iter().map(|member| &member.marks);
        assert!(
            marks
                .clone()
                .all(|marks| marks.contains(&Mark::NothingLost.into()))
        );
    }
}

/// With one replica in sync and another eligible, the machine that comes back first leads, though neither was stopped cleanly (KIP-966).
#[test]
fn a_replica_that_proves_that_it_has_everything_leads_after_a_power_cut() {
    // The other electable replica returns late, so both the voters and the new leader wait for it.
    let wait = ("trialog.leader.verification.timeout.ms", "2000");
    let (mut cluster, topic) = replicated(&[("min.insync.replicas", "2"), wait]);
    let first = cluster.led(topic, None, 3);
    assert_eq!(cluster.write(first, topic, &["a"]), ErrorCode::NONE);
    cluster.kill(first);
    let second = cluster.led(topic, Some(first), 2);
    assert_eq!(cluster.write(second, topic, &["b"]), ErrorCode::NONE);
    let third = 3 - first - second;
    cluster.kill(third);
    cluster.kill(second);
    cluster.start(first);
    cluster.start(third);
    let has_grown = cluster.until(SOON, |cluster| {
        let state = cluster.state_of(topic);
        state.is_some_and(|state| state.isr.contains(&(first as i32 + 1)))
    });
    assert!(!has_grown, "the first is no witness");
    cluster.start(second);
    let leader = cluster.led(topic, Some(second), 3);
    assert_eq!(leader, third, "the first lacks what came later");
    let both = batch(&["a"]).len() + batch(&["b"]).len();
    assert_eq!(cluster.read(leader, topic), both);
    let state = cluster.state_of(topic).expect("there");
    assert_eq!(state.leader_recovery_state, 0);
}

/// A broker with a new disk does not lead until it has replicated everything.
#[test]
fn a_new_disk_is_filled_from_the_others() {
    let (mut cluster, topic) = replicated(&[("min.insync.replicas", "2")]);
    let first = cluster.led(topic, None, 3);
    assert_eq!(cluster.write(first, topic, &["a", "b"]), ErrorCode::NONE);
    cluster.kill(first);
    cluster.wipe(first);
    cluster.start(first);
    let leader = cluster.led(topic, Some(first), 3);
    assert_eq!(cluster.read(leader, topic), batch(&["a", "b"]).len());
    cluster.copied(first, topic, 2);
    let member = &cluster.members[first];
    assert!(member.marks.contains(&Mark::MayHaveLost.into()));
}

/// Otherwise the high watermark would wait for that follower until the partition's next write.
#[test]
fn a_follower_reports_its_offset_again_after_a_late_fetch() {
    let (mut cluster, topic) = replicated(&[]);
    let leader = cluster.led(topic, None, 3);
    assert_eq!(cluster.write(leader, topic, &["a", "b"]), ErrorCode::NONE);
    // The follower's session stops reporting the idle partition.
    cluster.until(Duration::from_secs(3), |_| false);
    let follower = NodeId((leader as i32 + 1) % 3 + 1);
    let recorded = |cluster: &Cluster| {
        let partitions = cluster.members[leader].node.as_ref()?.partitions();
        let partition = partitions.find(topic, PartitionIndex(0))?;
        partition.fetch_offset(follower)
    };
    let image = cluster.members[leader].node.as_ref().expect("runs").image();
    let mut late = fetch(topic, 0);
    late.replica_state.replica_id = follower.0;
    late.replica_state.replica_epoch = image.broker_epoch(follower);
    cluster.send_request(leader, 15, &late);
    for expected in [0, 2] {
        let is_recorded = cluster.until(Duration::from_secs(2), |cluster| {
            recorded(cluster) == Some(Offset(expected))
        });
        assert!(is_recorded, "{expected}: {:?}", recorded(&cluster));
    }
}

/// Its fetch session outlives the registration, and the leader must learn the new broker epoch for each partition.
#[test]
fn a_running_follower_that_registers_again_rejoins_an_idle_partition() {
    let (mut cluster, topic) = replicated(&[]);
    let leader = cluster.led(topic, None, 3);
    cluster.until(Duration::from_secs(3), |_| false);
    let follower = (0..3).find(|at| *at != leader && cluster.leader() != Some(*at));
    let request = trialog_wire::UnregisterBrokerRequest {
        broker_id: follower.expect("there are three") as i32 + 1,
        ..Default::default()
    };
    let response = cluster.call(leader, 0, &request);
    assert_eq!(response.error_code, ErrorCode::NONE);
    for expected in [2, 3] {
        let has_isr = cluster.until(Duration::from_secs(10), |cluster| {
            let image = cluster.members[leader].node.as_ref().expect("runs").image();
            let partition = image.topics.partition(topic, 0);
            partition.is_some_and(|partition| partition.isr.len() == expected)
        });
        assert!(has_isr, "{expected}: {}", cluster.summary());
    }
}

#[test]
fn a_follower_of_apache_kafka_gets_at_most_a_segment() {
    let (mut cluster, topic) = replicated(&[("log.segment.bytes", "1048576")]);
    let leader = cluster.led(topic, None, 3);
    let value: &str = "x".repeat(400_000).leak();
    for _ in 0..3 {
        assert_eq!(cluster.write(leader, topic, &[value]), ErrorCode::NONE);
    }
    let mut request = fetch(topic, 0);
    request.max_bytes = i32::MAX;
    request.topics[0].partitions[0].partition_max_bytes = i32::MAX;
    for (replica_id, batches) in [(-1, 3), ((leader as i32 + 1) % 3 + 1, 2)] {
        request.replica_state.replica_id = replica_id;
        // The first response of a connection is short in any case.
        let conn = cluster.send_request(leader, 15, &request);
        cluster.receive::<trialog_wire::FetchRequest>(leader, 15, conn);
        cluster.send_next(leader, conn, 15, &request);
        let response = cluster.receive::<trialog_wire::FetchRequest>(leader, 15, conn);
        let records = fetched(&response).records.clone().unwrap_or_default();
        assert_eq!(records.len() / value.len(), batches);
    }
}

#[test]
fn a_directory_report_on_an_older_connection_is_rejected() {
    let (mut cluster, topic_id) = replicated(&[]);
    cluster.led(topic_id, None, 3);
    let at = cluster.leader().expect("a controller");
    let broker = NodeId(at as i32 + 1);
    let image = cluster.members[at].node.as_ref().expect("runs").image();
    let topics = vec![TopicData {
        topic_id,
        partitions: vec![PartitionData::default()],
        ..Default::default()
    }];
    let request = AssignReplicasToDirsRequest {
        broker_id: broker.0,
        broker_epoch: image.broker_epoch(broker),
        directories: vec![DirectoryData {
            id: Uuid::LOST,
            topics,
            ..Default::default()
        }],
        ..Default::default()
    };
    let [first, second, third] = [(); 3].map(|()| cluster.conn());
    for (conn, expected) in [
        (second, ErrorCode::NONE),
        (first, ErrorCode::REQUEST_TIMED_OUT),
        (third, ErrorCode::NONE),
    ] {
        cluster.send_on(conn, (at, ListenerId(1)), 0, &request);
        let response = cluster.receive::<AssignReplicasToDirsRequest>(at, 0, conn);
        assert_eq!(response.error_code, expected);
    }
}
