//! A thousand members join a topic of a thousand partitions, until each has one, by either protocol. Members use the broker's heartbeat
//! interval, here one second.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, GroupId, HeartbeatRequest,
    JoinGroupRequest, SyncGroupRequest, TopicName,
};
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::client::{Client, text};
use trialog_tests::wait::until;

use crate::Line;

const PARTITIONS: usize = 1000;

/// The cost of a run: elapsed seconds, and CPU seconds of the broker.
type Took = (f64, f64);

pub fn measure() -> Vec<Line> {
    let of = |kind, join: fn(&str)| -> Took {
        let home = tempfile::tempdir().expect("a home");
        let setup = Setup::new(kind, home.path(), &home.path().join("data"))
            .measured()
            .with("group.consumer.min.heartbeat.interval.ms", "1000")
            .with("group.consumer.heartbeat.interval.ms", "1000");
        setup.format();
        let broker = setup.start();
        let created = broker.client().create_topic("t", PARTITIONS as i32, &[]);
        created.expect("a topic");
        for group in [classic_group(), consumer_group()] {
            await_coordinator(&mut broker.client(), &group);
        }
        let (from, cpu) = (Instant::now(), broker.cpu_seconds());
        join(&broker.bootstrap());
        (from.elapsed().as_secs_f64(), broker.cpu_seconds() - cpu)
    };
    let mut lines = Vec::new();
    let protocols: [(&str, fn(&str)); 2] = [("classic", classic), ("consumer", consumer)];
    for (protocol, join) in protocols {
        let (ours, kafkas) = (of(Kind::Trialog, join), of(Kind::Kafka, join));
        let what = format!("{PARTITIONS} members join, {protocol} protocol");
        lines.push(Line::beside(&what, "s", ours.0, kafkas.0));
        lines.push(Line::beside(&what, "CPU s", ours.1, kafkas.1));
    }
    lines
}

fn classic_group() -> GroupId {
    GroupId(text("classic"))
}

fn consumer_group() -> GroupId {
    GroupId(text("consumer"))
}

/// Waits until the topic of offsets is there and the group's coordinator serves.
fn await_coordinator(client: &mut Client, group: &GroupId) {
    let find = FindCoordinatorRequest::default().with_key(group.0.clone());
    let beat = HeartbeatRequest::default().with_group_id(group.clone());
    // 25: it knows that there is no such member.
    until("the coordinator serves", || {
        client.call(3, &find).expect("a response").error_code == 0
            && client.call(3, &beat).expect("a response").error_code == 25
    });
}

fn connect(bootstrap: &str) -> Vec<Client> {
    let connect = |_| Client::connect(bootstrap).expect("a connection");
    let mut clients: Vec<Client> = (0..PARTITIONS).map(connect).collect();
    for client in &mut clients {
        client.timeout(Duration::from_secs(120));
    }
    clients
}

/// The subscription of a classic member.
fn subscription() -> Bytes {
    Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff")
}

fn assignment(partition: i32) -> Bytes {
    let mut bytes = BytesMut::from(&b"\0\0\0\0\0\x01\0\x01t\0\0\0\x01"[..]);
    bytes.put_i32(partition);
    bytes.put_i32(-1);
    bytes.freeze()
}

/// Each member has a thread: it joins, gets its partition from the leader, and sends heartbeats until all have theirs in one generation.
fn classic(bootstrap: &str) {
    let settled = Mutex::new(BTreeMap::new());
    let clients = connect(bootstrap);
    std::thread::scope(|scope| {
        for client in clients {
            let member = std::thread::Builder::new().stack_size(1 << 20);
            let settled = &settled;
            let spawned = member.spawn_scoped(scope, move || classic_member(client, settled));
            spawned.expect("a thread");
        }
    });
}

/// `settled` counts the members of each generation that have their partition.
fn classic_member(mut client: Client, settled: &Mutex<BTreeMap<i32, usize>>) {
    const VERSION: i16 = 3;
    // ILLEGAL_GENERATION and REBALANCE_IN_PROGRESS.
    const BEHIND: [i16; 2] = [22, 27];
    let range = JoinGroupRequestProtocol::default()
        .with_name(text("range"))
        .with_metadata(subscription());
    let mut join = JoinGroupRequest::default()
        .with_group_id(classic_group())
        .with_session_timeout_ms(45_000)
        .with_rebalance_timeout_ms(60_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![range]);
    loop {
        let joined = client.call(VERSION, &join).expect("an answer");
        assert_eq!(joined.error_code, 0, "it cannot join");
        join.member_id = joined.member_id.clone();
        let members = joined.members.iter().enumerate();
        let assignments = members.map(|(partition, member)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(assignment(partition as i32))
        });
        let sync = SyncGroupRequest::default()
            .with_group_id(classic_group())
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id.clone())
            .with_assignments(assignments.collect());
        let synced = client.call(VERSION, &sync).expect("an answer");
        if BEHIND.contains(&synced.error_code) {
            continue;
        }
        assert_eq!(synced.error_code, 0, "it gets no partition");
        let beat = HeartbeatRequest::default()
            .with_group_id(classic_group())
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id);
        let generation = joined.generation_id;
        *settled
            .lock()
            .expect("no panic")
            .entry(generation)
            .or_default() += 1;
        let is_over = || settled.lock().expect("no panic").get(&generation) == Some(&PARTITIONS);
        let mut due = Instant::now() + Duration::from_secs(1);
        loop {
            if is_over() {
                return;
            }
            std::thread::sleep(Duration::from_millis(20));
            if Instant::now() < due {
                continue;
            }
            due = Instant::now() + Duration::from_secs(1);
            let heartbeat_response = client.call(VERSION, &beat).expect("an answer");
            if BEHIND.contains(&heartbeat_response.error_code) {
                break;
            }
        }
    }
}

struct Member {
    client: Client,
    request: ConsumerGroupHeartbeatRequest,
    owned: BTreeSet<i32>,
    due: Instant,
}

/// All send heartbeats until each owns one partition and has acknowledged it.
fn consumer(bootstrap: &str) {
    const VERSION: i16 = 1;
    let group = consumer_group();
    let begin = |(nth, client)| Member {
        client,
        request: ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group.clone())
            .with_member_id(text(&uuid::Uuid::from_u128(nth as u128 + 1).to_string()))
            .with_member_epoch(0)
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(vec![TopicName(text("t"))]))
            .with_topic_partitions(Some(Vec::new())),
        owned: BTreeSet::new(),
        due: Instant::now(),
    };
    let clients = connect(bootstrap).into_iter().enumerate();
    let mut group: Vec<Member> = clients.map(begin).collect();
    let mut settled = BTreeSet::new();
    while settled.len() < PARTITIONS {
        let now = Instant::now();
        let due = group.iter().enumerate().filter(|(_, m)| m.due <= now);
        let due: Vec<usize> = due.map(|(nth, _)| nth).collect();
        if due.is_empty() {
            std::thread::sleep(Duration::from_millis(1));
        }
        let mut in_flight = Vec::new();
        for nth in due {
            let member = &mut group[nth];
            let correlation = member.client.send(VERSION, &member.request).expect("sent");
            in_flight.push((nth, correlation));
        }
        for (nth, correlation) in in_flight {
            let member = &mut group[nth];
            let response = member
                .client
                .receive::<ConsumerGroupHeartbeatRequest>(VERSION, correlation);
            let response = response.expect("an answer");
            assert_eq!(response.error_code, 0, "{:?}", response.error_message);
            let first = member.request.member_epoch == 0;
            let moved = member.request.member_epoch != response.member_epoch;
            member.request.member_epoch = response.member_epoch;
            let pause = Duration::from_millis(response.heartbeat_interval_ms as u64);
            member.due = Instant::now() + pause;
            // A heartbeat omits unchanged fields.
            member.request.subscribed_topic_names = None;
            member.request.rebalance_timeout_ms = -1;
            member.request.topic_partitions = None;
            if let Some(assignment) = response.assignment {
                let assigned = assignment.topic_partitions.iter();
                member.owned = assigned
                    .flat_map(|topic| topic.partitions.clone())
                    .collect();
                let owned = assignment.topic_partitions.iter().map(|topic| {
                    TopicPartitions::default()
                        .with_topic_id(topic.topic_id)
                        .with_partitions(topic.partitions.clone())
                });
                member.request.topic_partitions = Some(owned.collect());
                member.due = Instant::now();
                settled.remove(&nth);
            } else if !first && !moved && member.owned.len() == 1 {
                settled.insert(nth);
            }
        }
    }
}
