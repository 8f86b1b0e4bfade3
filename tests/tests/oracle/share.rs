//! Compares share groups with Apache Kafka's: the responses to random requests, dead letters, and the stored state.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup, full_or_smoke};
use trialog_tests::client::{PLAIN, batch};
use trialog_tests::cluster::Cluster;
use trialog_tests::codec::random::Random;
use trialog_tests::share::{self, ACCEPT, REJECT, RELEASE, Session};
use trialog_tests::transactional::call;
use trialog_tests::wait::until;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use trialog_wire::wire::write_share_group_state_request::StateBatch;
use trialog_wire::wire::{CreateTopicsRequest, ErrorCode, FindCoordinatorRequest};

/// Makes the topic `t` with batches of 1 to 7 records, and `dlq.t`.
fn fill(broker: &Broker) {
    let mut client = broker.client();
    client.create_topic("t", 1, &[]).unwrap();
    client
        .create_topic(
            "dlq.t",
            1,
            &[("errors.deadletterqueue.group.enable", "true")],
        )
        .unwrap();
    for index in 0..100 {
        let records = batch(
            &vec![vec![index as u8]; 1 + index * 3 % 7],
            PLAIN,
            Compression::None,
        );
        until("the batch is written", || {
            client.produce("t", 0, -1, records.clone()).unwrap().0 == 0
        });
    }
}

/// Fetches until the partition is loaded.
fn acquire(session: &mut Session, count: i32, is_strict: bool) -> Vec<(i64, i16)> {
    let mut records = Vec::new();
    until("records are acquired", || {
        records = session.fetch(count, is_strict).unwrap().1;
        !records.is_empty()
    });
    records
}

/// Three members fetch and acknowledge, also records of each other and in wrong session epochs.
fn deliveries(broker: &Broker, seed: u64) -> Vec<String> {
    let (mut random, group) = (Random::new(seed), format!("g{seed}"));
    let topic = share::start_at(&mut broker.client(), &group, "t", random.below(9) as i64);
    let mut members = [0, 1, 2].map(|member| {
        (
            Session::new(broker.client(), &group, member, topic),
            BTreeSet::new(),
        )
    });
    let step = |_| {
        let member = random.below(3);
        let foreign = members[(member + 1) % 3].1.first().copied();
        let (session, held) = &mut members[member];
        match (random.below(10), foreign) {
            (0, Some(offset)) if session.epoch > 0 => format!(
                "{member} accepts {offset} of another: {:?}",
                session.acknowledge(&[(offset, ACCEPT)])
            ),
            (1, _) => {
                let epoch = std::mem::replace(&mut session.epoch, 1000);
                let result = session.fetch(1, true);
                session.epoch = epoch;
                format!("{member} has a wrong epoch: {result:?}")
            }
            (2..8, _) if !held.is_empty() => {
                let kinds =
                    [&[ACCEPT][..], &[RELEASE], &[ACCEPT, RELEASE, REJECT]][random.below(3)];
                let offsets =
                    Vec::from_iter((0..1 + random.below(11)).filter_map(|_| {
                        Some((held.pop_first()?, kinds[random.below(kinds.len())]))
                    }));
                format!(
                    "{member} acknowledges {offsets:?}: {:?}",
                    session.acknowledge(&offsets)
                )
            }
            _ => {
                let (count, is_strict) = (1 + random.below(7) as i32, random.one_in(2));
                let records = acquire(session, count, is_strict);
                held.extend(records.iter().map(|(offset, _)| *offset));
                format!("{member} fetches {count}, strict {is_strict}: {records:?}")
            }
        }
    };
    (0..40).map(step).collect()
}

/// Writes overlapping batches to the share coordinator, in rising and stale epochs, and reads them.
fn states(broker: &Broker, seed: u64) -> Vec<String> {
    let (mut random, group, client) = (Random::new(seed), format!("s{seed}"), &mut broker.client());
    let topic = Uuid(
        *client
            .metadata()
            .unwrap()
            .topics
            .iter()
            .find(|topic| topic.name.as_ref().is_some_and(|name| name.as_str() == "t"))
            .unwrap()
            .topic_id
            .as_bytes(),
    );
    call(client, 0, &share::initialize_state(&group, topic));
    let step = |step: i32| {
        let mut read = share::read_state(&group, topic);
        read.topics[0].partitions[0].leader_epoch = step / 4 + 1;
        let stored = call(client, 0, &read)
            .results
            .remove(0)
            .partitions
            .remove(0);
        let records = stored.state_batches.iter().flat_map(|batch| {
            (batch.first_offset..=batch.last_offset)
                .map(|offset| (offset, (batch.delivery_state, batch.delivery_count)))
        });
        let mut write = share::write_state(&group, topic);
        let partition = &mut write.topics[0].partitions[0];
        partition.leader_epoch = step / 4 + i32::from(!random.one_in(5));
        partition.start_offset = (step / 2).into();
        let first_offset = random.below(20) as i64;
        partition.state_batches = vec![StateBatch {
            first_offset,
            last_offset: first_offset + random.below(6) as i64,
            delivery_state: [0, 2, 3, 4][random.below(4)],
            delivery_count: 1 + random.below(3) as i16,
            ..Default::default()
        }];
        let error = call(client, 1, &write).results[0].partitions[0].error_code;
        format!(
            "{} from {}: {:?}; write: {error}",
            stored.error_code,
            stored.start_offset,
            BTreeMap::from_iter(records)
        )
    };
    (0..20).map(step).collect()
}

/// The headers and values for one rejected record, and for one at the delivery limit.
fn dead_letters(broker: &Broker) -> Vec<String> {
    let cli = broker.cli();
    cli.text("group config d -X errors.deadletterqueue.topic.name=dlq.t -X errors.deadletterqueue.copy.record.enable=true -X share.delivery.count.limit=2");
    until("the broker has the configuration", || {
        cli.text("group config d").contains("dlq.t")
    });
    let topic = share::start_at(&mut broker.client(), "d", "t", 0);
    let mut session = Session::new(broker.client(), "d", 0, topic);
    for kind in [REJECT, RELEASE, RELEASE] {
        let offset = acquire(&mut session, 1, true)[0].0;
        assert_eq!(
            session.acknowledge(&[(offset, kind)]).unwrap(),
            ErrorCode::NONE
        );
    }
    let read = || broker.client().read_all("dlq.t", 0).unwrap();
    until("both dead letters are written", || read().len() >= 2);
    let letters = read()
        .into_iter()
        .map(|record| format!("{:?} {:?} {:?}", record.key, record.value, record.headers));
    Vec::from_iter(BTreeSet::from_iter(letters))
}

fn setup(kind: Kind, home: &tempfile::TempDir) -> Setup {
    let setup = Setup::new(kind, home.path(), &home.path().join("data"))
        .with("offsets.topic.num.partitions", "1");
    setup.format();
    setup
}

#[test]
#[ignore = "needs kafka"]
fn random_requests_get_the_same_responses() {
    let [kafka, ours] = [Kind::Kafka, Kind::Trialog].map(|kind| {
        let home = tempfile::tempdir().unwrap();
        let broker = setup(kind, &home).start();
        fill(&broker);
        let runs = (0..full_or_smoke(200, 20))
            .flat_map(|seed| [deliveries(&broker, seed), states(&broker, seed)]);
        Vec::from_iter(runs.chain([dead_letters(&broker)]))
    });
    let differences = Vec::from_iter(kafka.iter().zip(&ours).filter_map(|(kafka, ours)| {
        let step = kafka
            .iter()
            .zip(ours)
            .position(|(kafka, ours)| kafka != ours)?;
        Some(format!(
            "{}\nKafka:   {}\nTrialog: {}",
            ours[..step].join("\n"),
            kafka[step],
            ours[step]
        ))
    }));
    let shortest = differences.iter().min_by_key(|text| text.len());
    assert!(
        shortest.is_none(),
        "{} sequences differ:\n{}",
        differences.len(),
        shortest.unwrap()
    );
}

#[test]
#[ignore = "needs kafka"]
fn each_broker_continues_from_the_state_of_the_other() {
    let home = tempfile::tempdir().unwrap();
    let setup = setup(Kind::Kafka, &home).with("group.share.delivery.count.limit", "10");
    let mut topic = Uuid::default();
    for (kind, round) in [Kind::Trialog, Kind::Kafka, Kind::Trialog]
        .into_iter()
        .zip(0..)
    {
        let mut broker = setup.clone().as_kind(kind).start();
        if round == 0 {
            fill(&broker);
            topic = share::start_at(&mut broker.client(), "g", "t", 2);
        }
        let mut session = Session::new(broker.client(), "g", 0, topic);
        let next = 3 + 2 * i64::from(round);
        let records = [(); 3].map(|()| acquire(&mut session, 1, true)[0]);
        assert_eq!(
            records,
            [(2, round + 1), (next, 1), (next + 1, 1)],
            "{kind:?}"
        );
        let error = session.acknowledge(&[(2, RELEASE), (next, ACCEPT), (next + 1, REJECT)]);
        assert_eq!(error.unwrap(), ErrorCode::NONE);
        // Each broker also leaves a group with a member behind.
        let client = &mut broker.client();
        until("the member has joined", || {
            call(
                client,
                1,
                &share::heartbeat(&format!("joined-{round}"), 0, "t"),
            )
            .member_epoch
                > 0
        });
        let groups = broker.cli().text("group list");
        assert_eq!(
            groups.matches("joined-").count(),
            round as usize + 1,
            "{groups}"
        );
        let offsets = call(client, 1, &share::describe_offsets("g", None));
        assert_eq!(offsets.groups[0].topics[0].partitions[0].start_offset, 2);
        broker.stop();
    }
}

/// Node 1 is Kafka. The partition's leader has one kind, and its share coordinator and dead-letter topic have the other.
#[test]
#[ignore = "needs kafka"]
fn leaders_and_share_coordinators_of_both_kinds_work_together() {
    let is_first = Cell::new(true);
    let properties = [
        ("offsets.topic.num.partitions", "3"),
        ("share.coordinator.state.topic.num.partitions", "3"),
    ];
    let mut cluster = Cluster::start_with(Kind::Trialog, &properties, |setup| {
        if is_first.take() {
            setup.as_kind(Kind::Kafka)
        } else {
            setup
        }
    });
    let cli = cluster.cli();
    for (leader, other) in [(1, 2), (2, 1)] {
        let (name, client) = (
            format!("t{leader}"),
            &mut cluster.running(leader as usize - 1).client(),
        );
        let topics =
            [(name.clone(), leader), (format!("dlq.{name}"), other)].map(|(name, broker)| {
                CreatableTopic {
                    name: name.into(),
                    num_partitions: -1,
                    replication_factor: -1,
                    assignments: vec![CreatableReplicaAssignment {
                        broker_ids: vec![broker],
                        ..Default::default()
                    }],
                    configs: vec![CreatableTopicConfig {
                        name: "errors.deadletterqueue.group.enable".into(),
                        value: Some("true".into()),
                        ..Default::default()
                    }],
                    ..Default::default()
                }
            });
        let topic = call(
            client,
            7,
            &CreateTopicsRequest {
                topics: topics.into(),
                ..Default::default()
            },
        )
        .topics[0]
            .topic_id;
        cli.pipe(&format!("produce {name}"), "a\nb\nc\n");
        let (mut group, mut candidates) =
            (String::new(), (0..).map(|index| format!("{name}-{index}")));
        until(
            "a group has the other node as its share coordinator",
            || {
                group = candidates.next().unwrap();
                let request = FindCoordinatorRequest {
                    key_type: 2,
                    coordinator_keys: vec![format!("{group}:{topic}:0").into()],
                    ..Default::default()
                };
                call(client, 6, &request).coordinators[0].node_id == other
            },
        );
        cli.text(&format!("group config {group} -X errors.deadletterqueue.topic.name=dlq.{name} -X errors.deadletterqueue.copy.record.enable=true"));
        cli.text(&format!(
            "group reset {group} --share --topic {name} --to start"
        ));
        let mut session = Session::new(
            cluster.running(leader as usize - 1).client(),
            &group,
            0,
            topic,
        );
        for (offset, kind) in [(0, ACCEPT), (1, REJECT)] {
            assert_eq!(acquire(&mut session, 1, true), [(offset, 1)]);
            assert_eq!(
                session.acknowledge(&[(offset, kind)]).unwrap(),
                ErrorCode::NONE
            );
        }
        assert_eq!(
            cli.text(&format!("consume dlq.{name} --offset start --count 1")),
            "b\n"
        );
        until("one record is left", || {
            cli.json(&format!("group describe {group}"))["partitions"][0]["lag"] == 1
        });
        assert_eq!(
            cli.text(&format!("consume {name} --share {group} --count 1")),
            "c\n"
        );
        cli.text(&format!("group delete {group}"));
    }
}
