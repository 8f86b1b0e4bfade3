//! Elections of the active controller, and what survives them.

use super::*;

#[test]
fn three_nodes_elect_a_controller_and_a_topic_survives_its_death() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let first = cluster.leader().expect("an active controller");
    let other = (first + 1) % 3;
    cluster.create(other, "t", 6);
    let leaders = &cluster.topics(other)["t"];
    for id in 1..=3 {
        assert_eq!(
            leaders.iter().filter(|leader| **leader == id).count(),
            2,
            "{leaders:?}"
        );
    }
    cluster.kill(first);
    let elected = cluster.until(Duration::from_secs(10), |cluster| {
        cluster.leader().is_some()
    });
    assert!(elected, "{}", cluster.summary());
    let second = cluster.leader().expect("elected");
    assert_ne!(first, second);
    cluster.create(other, "u", 1);
    cluster.start(first);
    cluster.all_ready();
    cluster.all_led();
    for at in 0..3 {
        let names: Vec<String> = cluster.topics(at).into_keys().collect();
        assert_eq!(names, ["t", "u"], "node {}", at + 1);
    }
}

#[test]
fn a_request_that_waits_for_a_dead_controller_goes_to_the_next() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let first = cluster.leader().expect("an active controller");
    let other = (first + 1) % 3;
    cluster.kill(first);
    // The broker has seen the connection close, but still considers the dead node the controller.
    cluster.until(MESSAGE * 5, |_| false);
    let started_at = cluster.now.mono;
    cluster.create(other, "t", 1);
    let took = cluster.now.mono.since(started_at);
    assert!(took < Duration::from_secs(8), "{took:?}");
}

#[test]
fn committed_metadata_survives_a_power_cut_of_all() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    for name in ["a", "b", "c"] {
        cluster.create(0, name, 3);
        (0..3).for_each(|at| cluster.kill(at));
        (0..3).for_each(|at| cluster.start(at));
        cluster.all_ready();
        cluster.all_led();
    }
    for at in 0..3 {
        let topics = cluster.topics(at);
        assert_eq!(topics.len(), 3);
        assert!(
            topics.values().flatten().all(|leader| *leader > 0),
            "{topics:?}"
        );
    }
}

#[test]
fn an_isolated_controller_decides_nothing_and_resigns() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let old = cluster.leader().expect("an active controller");
    let other = (old + 1) % 3;
    cluster.create(other, "before", 1);
    cluster.isolate(old);
    let elected = cluster.until(Duration::from_secs(20), |cluster| {
        cluster.leader().is_some()
    });
    assert!(elected, "{}", cluster.summary());
    cluster.create(other, "meanwhile", 1);
    let resigned = cluster.until(Duration::from_secs(3), |cluster| {
        let node = cluster.members[old].node.as_ref().expect("it runs");
        !node.controller.is_active()
    });
    assert!(resigned, "a majority has stopped fetching from it");
    cluster.isolated.clear();
    let caught_up = cluster.until(Duration::from_secs(20), |cluster| {
        let node = cluster.members[old].node.as_ref().expect("it runs");
        node.image().topics.by_name("meanwhile").is_some()
    });
    assert!(caught_up, "{}", cluster.summary());
}

#[test]
fn a_request_that_is_lost_on_its_way_to_the_controller_is_sent_again() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    cluster.create(0, "t", 1);
    let leader = cluster.leader().expect("an active controller");
    let other = (leader + 1) % 3;
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: Some("t".into()),
            ..Default::default()
        }],
        timeout_ms: 10_000,
        ..Default::default()
    };
    let conn = cluster.send_request(other, 6, &request);
    cluster.isolate(leader);
    cluster.until(Duration::from_millis(10), |_| false);
    cluster.isolated.clear();
    let sent = cluster.now.mono;
    let response = cluster.receive::<DeleteTopicsRequest>(other, 6, conn);
    assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
    assert!(cluster.now.mono.since(sent) < Duration::from_secs(15));
}

/// The client may have retried elsewhere, and undone its change since.
#[test]
fn a_request_whose_client_is_gone_waits_for_no_other_controller() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let old = cluster.leader().expect("an active controller");
    cluster.isolate(old);
    for other in [(old + 1) % 3, (old + 2) % 3] {
        let topic = CreatableTopic {
            name: "late".into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 10_000,
            ..Default::default()
        };
        let conn = cluster.send_request(other, 7, &request);
        let reason = CloseReason::PeerClosed;
        cluster.step(other, Input::Closed { conn, reason });
    }
    cluster.kill(old);
    let elected = cluster.until(Duration::from_secs(20), |cluster| {
        cluster.leader().is_some()
    });
    assert!(elected, "{}", cluster.summary());
    cluster.until(Duration::from_secs(15), |_| false);
    let topics = cluster.topics((old + 1) % 3);
    assert!(topics.is_empty(), "{topics:?}");
}

/// Two followers must not keep convincing each other that a restarted controller still leads.
#[test]
fn no_voter_waits_for_a_controller_that_has_forgotten_its_epoch() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let old = cluster.leader().expect("an active controller");
    // One follower stays in contact with it for longer than the other.
    cluster.isolate((old + 1) % 3);
    cluster.until(Duration::from_secs(1), |_| false);
    cluster.isolated.clear();
    cluster.kill(old);
    cluster.start(old);
    let elected = cluster.until(Duration::from_secs(10), |cluster| {
        cluster.leader().is_some()
    });
    assert!(elected, "{}", cluster.summary());
}

#[test]
fn records_and_producer_ids_go_through_every_node() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let topic = cluster.create(0, "t", 3);
    let leaders = cluster.topics(0)["t"].clone();
    let mut ids = Vec::new();
    for (partition, leader) in leaders.iter().enumerate() {
        let at = usize::try_from(*leader).expect("led") - 1;
        let partition = i32::try_from(partition).expect("few");
        let request = crate::node::tests::clients::produce(-1, topic, partition, &["a", "b"]);
        let response = cluster.call(at, 13, &request);
        assert_eq!(produced(&response).error_code, ErrorCode::NONE);
        let mut request = fetch(topic, 0);
        request.topics[0].partitions[0].partition = partition;
        let response = cluster.call(at, 13, &request);
        assert_eq!(
            crate::node::tests::clients::bytes(fetched(&response)),
            batch(&["a", "b"]).len()
        );
        let request = InitProducerIdRequest {
            transactional_id: None,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        ids.push(cluster.call(at, 4, &request).producer_id);
    }
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 3, "no id is given twice");
}

#[test]
fn tools_see_the_quorum_through_every_node() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let leader = cluster.leader().expect("an active controller") as i32 + 1;
    let request = DescribeQuorumRequest {
        topics: vec![describe_quorum_request::TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![describe_quorum_request::PartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    for at in 0..3 {
        let response = cluster.call(at, 2, &request);
        let partition = &response.topics[0].partitions[0];
        assert_eq!(
            (partition.error_code, partition.leader_id),
            (ErrorCode::NONE, leader)
        );
        let voters: Vec<i32> = partition
            .current_voters
            .iter()
            .map(|voter| voter.replica_id)
            .collect();
        assert_eq!(voters, [1, 2, 3]);
        assert_eq!(response.nodes.len(), 3);
    }
}

#[test]
fn a_controller_that_is_far_behind_fetches_a_snapshot() {
    let small = [
        ("metadata.log.max.record.bytes.between.snapshots", "400"),
        ("metadata.max.retention.bytes", "400"),
        ("metadata.log.segment.bytes", "8388608"),
    ];
    let mut cluster = Cluster::with(&small);
    cluster.all_ready();
    cluster.create(0, "kept", 2);
    cluster.create(0, "gone", 2);
    let behind = (cluster.leader().expect("an active controller") + 1) % 3;
    let other = (behind + 1) % 3;
    cluster.kill(behind);
    for name in ["a", "b", "c", "d", "e", "f"] {
        cluster.create(other, name, 3);
    }
    cluster.delete(other, "gone");
    cluster.start(behind);
    cluster.all_ready();
    cluster.all_led();
    assert!(
        cluster.members[behind]
            .marks
            .contains(&trialog_quorum::Mark::SnapshotCopied.into())
    );
    let names = |cluster: &mut Cluster, at| cluster.topics(at).into_keys().collect::<Vec<_>>();
    assert_eq!(
        names(&mut cluster, behind),
        ["a", "b", "c", "d", "e", "f", "kept"]
    );
    // Its log is complete enough to lead.
    cluster.kill(other);
    cluster.create(behind, "last", 1);
    cluster.kill(behind);
    cluster.start(behind);
    cluster.start(other);
    cluster.all_ready();
    cluster.all_led();
    assert_eq!(names(&mut cluster, behind).len(), 8);
}

#[test]
fn a_node_that_stops_leaves_no_gap() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    cluster.create(0, "t", 3);
    let leader = cluster.leader().expect("an active controller");
    let other = (leader + 1) % 3;
    for at in [other, leader] {
        cluster.step(at, Input::Shutdown);
        // Far less than a broker's session timeout or a controller's fetch timeout.
        let known = cluster.until(Duration::from_millis(1500), |cluster| {
            let controller = cluster
                .leader()
                .and_then(|at| cluster.members[at].node.as_ref());
            let is_fenced = |node: &Node| !node.image().is_unfenced(at as i32 + 1);
            cluster.members[at].node.is_none()
                && (at == leader || controller.is_some_and(is_fenced))
        });
        assert!(known, "{}", cluster.summary());
        cluster.start(at);
        cluster.all_ready();
        cluster.all_led();
    }
}

/// A wiped voter could elect a leader that lacks committed records, so it does not vote until it has them itself.
#[test]
fn a_controller_whose_disk_was_replaced_copies_before_it_votes() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let full = cluster.leader().expect("an active controller");
    let (behind, wiped) = ((full + 1) % 3, (full + 2) % 3);
    cluster.kill(behind);
    cluster.create(full, "t", 1);
    cluster.kill(full);
    cluster.kill(wiped);
    cluster.wipe(wiped);
    // One voter lacks the topic and the other is wiped. Together they would be a majority.
    cluster.start(behind);
    cluster.start(wiped);
    let elected = cluster.until(Duration::from_secs(30), |cluster| {
        cluster.leader().is_some()
    });
    assert!(!elected, "{}", cluster.summary());
    cluster.start(full);
    cluster.all_ready();
    cluster.all_led();
    // The wiped voter has caught up, and may vote.
    cluster.kill(full);
    let elected = cluster.until(Duration::from_secs(30), |cluster| {
        cluster.leader().is_some()
    });
    assert!(elected, "{}", cluster.summary());
    assert_eq!(cluster.topics(wiped).into_keys().collect::<Vec<_>>(), ["t"]);
}

/// One node becomes three: the new ones are a majority, and must not begin a second history. Copies of the metadata log make them voters.
#[test]
fn one_node_becomes_three_by_copies_of_its_metadata_log() {
    let mut cluster = Cluster::alone();
    let ready = cluster.until(Duration::from_secs(10), |cluster| cluster.ready(0));
    assert!(ready, "{}", cluster.summary());
    cluster.create(0, "t", 1);
    cluster.kill(0);
    let grown = Cluster::new();
    for (member, new) in cluster.members.iter_mut().zip(grown.members) {
        member.config = new.config;
    }
    (0..3).for_each(|at| cluster.start(at));
    let elected = cluster.until(Duration::from_secs(30), |cluster| {
        cluster.leader().is_some()
    });
    assert!(!elected, "{}", cluster.summary());
    let is_warning = |event: &Event| matches!(event, Event::Cluster(trialog_base::event::ClusterEvent::QuorumUnavailable { cause, .. }) if cause.contains("cluster add-controller"));
    assert!((1..3).any(|at| cluster.members[at].events.iter().any(is_warning)));

    (0..3).for_each(|at| cluster.kill(at));
    let mut files = cluster.members[0].disk.tree();
    files.retain(|path, _| path.starts_with("__cluster_metadata-0/"));
    for member in &mut cluster.members[1..3] {
        member.disk.remove("", "__cluster_metadata-0");
        for (path, content) in &files {
            member.disk.put(path, content);
        }
    }
    (0..3).for_each(|at| cluster.start(at));
    cluster.all_ready();
    cluster.all_led();
    for at in 0..3 {
        assert_eq!(cluster.topics(at).into_keys().collect::<Vec<_>>(), ["t"]);
    }
}

/// Power fails after the leader's snapshot is on disk, and before the log that it replaces is deleted.
#[test]
fn a_start_resumes_from_a_snapshot_beyond_the_end_of_the_log() {
    let mut cluster = Cluster::with(&[("metadata.log.max.record.bytes.between.snapshots", "400")]);
    cluster.all_ready();
    let behind = (cluster.leader().expect("an active controller") + 1) % 3;
    let other = (behind + 1) % 3;
    cluster.kill(behind);
    for name in ["a", "b", "c", "d"] {
        cluster.create(other, name, 3);
    }
    let mut files = cluster.members[other].disk.tree().into_iter();
    let snapshot = files.rfind(|(path, _)| {
        path.starts_with("__cluster_metadata-0/") && path.ends_with(".checkpoint")
    });
    let (path, content) = snapshot.expect("the log has grown enough");
    cluster.members[behind].disk.put(&path, &content);
    cluster.start(behind);
    cluster.all_ready();
    cluster.all_led();
    assert_eq!(cluster.topics(behind).len(), 4);
}

/// Redpanda 9ff1818afd: a voter that votes twice in an epoch elects two leaders.
#[test]
fn a_controller_votes_once_in_an_epoch() {
    let mut cluster = Cluster::new();
    cluster.all_ready();
    let end = cluster.members[2]
        .node
        .as_ref()
        .map(|node| node.quorum.next_offset());
    let mut votes = |candidate: i32, epoch: i32| {
        let partition = vote_request::PartitionData {
            replica_epoch: epoch,
            replica_id: candidate,
            last_offset_epoch: epoch - 1,
            last_offset: end.expect("it runs").0 + 100,
            ..Default::default()
        };
        let request = VoteRequest {
            topics: vec![vote_request::TopicData {
                topic_name: "__cluster_metadata".into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let conn = cluster.send_to((2, ListenerId(1)), 2, &request);
        let response = cluster.receive::<VoteRequest>(2, 2, conn);
        response.topics[0].partitions[0].vote_granted
    };
    assert!(votes(1, 50));
    assert!(!votes(2, 50), "it has voted");
    assert!(votes(2, 51), "but not in this one");
}
