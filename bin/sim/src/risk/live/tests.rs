//! The predictions for small inventories. `commands::risk` compares them with real failures.

use serde_json::{Value, json};

use super::inventory::{Broker, Inventory, Partition, Properties, Software, Topic, Voter};
use super::{Report, classes, impact, show};

/// A broker in each of `racks`, with ids from 1, and three separate voters.
fn cluster(racks: &[&str], software: Software) -> Inventory {
    let brokers = (1..).zip(racks).map(|(id, rack)| {
        let broker = Broker {
            id,
            rack: (!rack.is_empty()).then(|| (*rack).to_owned()),
            is_up: true,
            software: Some(software),
            ..Broker::default()
        };
        (id, broker)
    });
    Inventory {
        brokers: brokers.collect(),
        voters: voters(&[11, 12, 13]),
        ..Inventory::default()
    }
}

fn voters(ids: &[i32]) -> Vec<Voter> {
    Vec::from_iter(ids.iter().map(|id| Voter {
        id: *id,
        is_up: true,
    }))
}

/// Adds a topic with one partition.
fn add<'a>(
    cluster: &'a mut Inventory,
    name: &str,
    min_isr: usize,
    replicas: &[i32],
    isr: &[i32],
) -> &'a mut Topic {
    let topic = Topic {
        partitions: vec![Partition {
            leader: isr.first().copied(),
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            ..Partition::default()
        }],
        properties: Properties {
            min_isr,
            ..Properties::default()
        },
    };
    cluster.topics.entry(name.to_owned()).or_insert(topic)
}

fn failure(cluster: &Inventory, target: &str) -> Value {
    let mut all = impact::of_all(cluster, "").into_iter();
    json!(
        all.find(|each| each.target.to_string() == target)
            .expect(target)
    )
}

fn commands(failure: &Value) -> Vec<&str> {
    let remedies = failure["remedies"].as_array().expect("remedies").iter();
    let commands = remedies.flat_map(|remedy| remedy["commands"].as_array().expect("commands"));
    commands.filter_map(Value::as_str).collect()
}

#[test]
fn the_isr_decides_between_a_loss_and_a_stop() {
    let mut cluster = cluster(&["", "", ""], Software::Trialog);
    add(&mut cluster, "safe", 2, &[1, 2, 3], &[1, 2, 3]);
    add(&mut cluster, "single", 2, &[1], &[1]);
    add(&mut cluster, "shrunk", 1, &[1, 2, 3], &[1]);
    add(&mut cluster, "lagging", 2, &[1, 2, 3], &[1, 2]);
    add(&mut cluster, "strict", 3, &[2, 3, 1], &[2, 3, 1]);
    add(&mut cluster, "elsewhere", 1, &[2, 1], &[2]);
    let failure = failure(&cluster, "broker 1");
    let expected = json!({
        "single": {"loses-all": [0]},
        "shrunk": {"loses-newest": [0]},
        "lagging": {"writes-stop": [0]},
        "strict": {"writes-stop": [0]},
    });
    assert_eq!(failure["topics"], expected);
    assert_eq!(
        commands(&failure),
        [
            "trialog status",
            "trialog cluster rebalance --replication-factor 3 --topic single",
            "trialog topic alter strict -X min.insync.replicas=2",
        ]
    );
}

#[test]
fn kafka_gets_no_credit_for_syncs() {
    for (software, destroyed, unpowered) in [
        (Software::Trialog, "offline", Value::Null),
        (
            Software::Kafka,
            "loses-newest",
            json!({"loses-newest": [0]}),
        ),
    ] {
        let mut cluster = cluster(&["", "", ""], software);
        let down = cluster.brokers.get_mut(&2).expect("a broker");
        down.is_up = false;
        down.software = None;
        add(&mut cluster, "t", 2, &[1, 2], &[1]).partitions[0].elr = vec![2];
        add(&mut cluster, "synced", 1, &[3], &[3])
            .properties
            .flush_messages = Some(1);
        add(&mut cluster, "relaxed", 1, &[3], &[3])
            .properties
            .flush_ms = Some(100);
        assert_eq!(
            failure(&cluster, "broker 1")["topics"]["t"][destroyed],
            json!([0])
        );
        let topics = &failure(&cluster, "all power")["topics"];
        assert_eq!(topics["t"], unpowered);
        assert!(topics["synced"].is_null() && !topics["relaxed"].is_null());
    }
}

#[test]
fn a_replica_that_cannot_take_over_saves_no_records() {
    let mut cluster = cluster(&["", "", ""], Software::Trialog);
    cluster.brokers.get_mut(&2).expect("a broker").is_up = false;
    add(&mut cluster, "none-complete", 2, &[1, 2, 3], &[]);
    let failed = &mut add(&mut cluster, "failed-disk", 2, &[1, 3], &[1]).partitions[0];
    failed.elr = vec![3];
    failed.offline = vec![3];
    let unclean = add(&mut cluster, "unclean", 2, &[1, 2, 3], &[1]);
    unclean.partitions[0].elr = vec![2];
    unclean.properties.elects_uncleanly = true;
    let loss = json!({"loses-newest": [0]});
    let expected = json!({"none-complete": loss, "failed-disk": loss, "unclean": loss});
    assert_eq!(failure(&cluster, "broker 1")["topics"], expected);
    let power = failure(&cluster, "all power");
    assert_eq!(power["topics"], json!({"unclean": loss}));
    assert_eq!(commands(&power), ["trialog status"]);
}

#[test]
fn a_remedy_names_its_outage_and_waits_for_reassignments() {
    let mut cluster = cluster(&["", "", "", ""], Software::Trialog);
    add(&mut cluster, "capped", 2, &[1], &[1]);
    add(&mut cluster, "moving", 2, &[2, 1], &[1]);
    cluster.moving_topics.insert("moving".to_owned());
    let failure = failure(&cluster, "broker 1");
    let grow = "trialog cluster rebalance --replication-factor 3 --topic capped";
    assert_eq!(commands(&failure), [grow]);
    let what = failure["remedies"][1]["what"].as_str().expect("a sentence");
    assert!(what.contains("writes with acks=all fail"), "{what}");
    assert!(impact::warnings(&cluster)[1].contains("in progress in moving."));
}

#[test]
fn one_replica_on_kafka_takes_the_durability_of_a_partition() {
    let mut cluster = cluster(&["", "", ""], Software::Trialog);
    cluster.brokers.get_mut(&3).expect("a broker").software = Some(Software::Kafka);
    add(&mut cluster, "mixed", 1, &[1, 3], &[1, 3]);
    add(&mut cluster, "migrated", 1, &[1, 2], &[1, 2]);
    let topics = &failure(&cluster, "all power")["topics"];
    assert_eq!(*topics, json!({"mixed": {"loses-newest": [0]}}));
}

#[test]
fn a_rack_with_most_voters_stops_what_its_placement_would_allow() {
    let mut cluster = cluster(&["a", "a", "b", "b"], Software::Trialog);
    cluster.voters = voters(&[1, 2, 3]);
    add(&mut cluster, "led", 1, &[1, 3], &[1, 3]);
    add(&mut cluster, "followed", 1, &[3, 2], &[3, 2]);
    let lost = failure(&cluster, "rack a");
    assert_eq!(lost["quorum"], "stops");
    let expected = json!({"led": {"offline": [0]}, "followed": {"writes-stop": [0]}});
    assert_eq!(lost["topics"], expected);
    assert_eq!(commands(&lost)[0], "trialog cluster add-controller ID");
    assert_eq!(failure(&cluster, "rack b")["topics"], json!({}));
    cluster.voters[0].is_up = false;
    assert_eq!(commands(&failure(&cluster, "broker 3")), ["trialog status"]);
    assert_eq!(failure(&cluster, "broker 4")["quorum"], "survives");
}

#[test]
fn a_topic_gets_one_replication_factor_for_brokers_and_racks() {
    let mut cluster = cluster(&["a", "a", "b", "b"], Software::Trialog);
    add(&mut cluster, "single", 1, &[1], &[1]);
    add(&mut cluster, "close", 1, &[1, 2], &[1, 2]);
    let grow = "trialog cluster rebalance --replication-factor 4 --topic single";
    assert_eq!(commands(&failure(&cluster, "broker 1")), [grow]);
    let spread = "trialog cluster rebalance --topic close";
    assert_eq!(commands(&failure(&cluster, "rack a")), [spread, grow]);

    let scenarios = classes::scenarios(&cluster, &impact::of_all(&cluster, ""));
    let (class, incident, topics) = scenarios.last().expect("scenarios");
    assert!(class.is_rack && topics.iter().eq(["close"]));
    assert_eq!(incident.name(), "disk-lost");
}

#[test]
fn no_command_is_offered_where_none_would_help() {
    let mut cluster = cluster(&["a", "a", "b"], Software::Trialog);
    add(&mut cluster, "t", 2, &[1, 2, 3], &[1, 2, 3]);
    let failure = failure(&cluster, "rack a");
    assert_eq!(failure["topics"]["t"]["writes-stop"], json!([0]));
    assert!(commands(&failure).is_empty(), "{failure}");
    assert_eq!(failure["remedies"][0]["topics"], json!(["t"]));
}

#[test]
fn the_text_fits_80_columns_and_escapes_names() {
    let mut cluster = cluster(&["a\u{1b}[2J", "b", "c"], Software::Kafka);
    for nth in 0..100 {
        add(&mut cluster, &format!("topic-{nth}"), 1, &[1], &[1]);
    }
    add(&mut cluster, "__consumer_offsets", 1, &[1], &[1]);
    cluster.groups.insert("g\u{1b}]0;title\u{7}\nforged".into());
    let flags = " --command-config 'my -files/client.properties'";
    let report = Report::new(&cluster, impact::of_all(&cluster, flags), Vec::new());
    let text = show::text(&report, &cluster, flags);
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    assert!(!text.contains(|c: char| c != '\n' && c.is_control()));
    for expected in [
        r"g\u{1b}]0;title\u{7}\nforged",
        "20 of the 101",
        flags.trim(),
    ] {
        let words = Vec::from_iter(text.split_whitespace()).join(" ");
        assert!(words.contains(expected), "{text}");
    }
}
