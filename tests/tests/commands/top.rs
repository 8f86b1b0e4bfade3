//! `trialog top`, the lag and the stuck mark of `trialog group`, and the log lines that name a client.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kafka_protocol::messages::ApiVersionsRequest;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::{Value, json};
use trialog_extension::Report;
use trialog_extension::report::activity::ActivityReport;
use trialog_tests::broker::{Broker, Kind, Setup, binary};
use trialog_tests::cli::{Cli, Process};
use trialog_tests::client::{Client, PLAIN, batch_at, now_ms};
use trialog_tests::metrics::{self, start_monitored_node};
use trialog_tests::transactional::Transactional;
use trialog_tests::wait::{until, until_ok};
use trialog_wire::wire::ErrorCode;

const TOP: &str = "top --interval 200ms --stuck-after 1s";

/// A member that owns `partitions` partitions, and from then on only sends heartbeats.
fn idle_member(broker: &Broker, group: &str, topic: &str, partitions: usize) -> BaseConsumer {
    let member: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", broker.bootstrap())
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .create()
        .unwrap();
    member.subscribe(&[topic]).unwrap();
    until("the member has its partitions", || {
        member.poll(Duration::from_millis(50));
        member.assignment().unwrap().count() == partitions
    });
    member
}

fn commit(member: &BaseConsumer, topic: &str, partition: i32, offset: i64) {
    let mut offsets = TopicPartitionList::new();
    offsets
        .add_partition_offset(topic, partition, Offset::Offset(offset))
        .unwrap();
    member.commit(&offsets, CommitMode::Sync).unwrap();
}

/// The row of `table` whose `field` is `name`, or null.
fn row(sample: &Value, table: &str, field: &str, name: &str) -> Value {
    let mut rows = sample[table].as_array().into_iter().flatten();
    let row = rows.find(|row| row[field] == name);
    row.cloned().unwrap_or_default()
}

#[track_caller]
fn await_sample(cli: &Cli, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    until_ok(what, || {
        let sample = cli.json(TOP);
        if holds(&sample) {
            Ok(sample)
        } else {
            Err(sample)
        }
    })
}

/// Runs `check` while another thread repeats `load`.
fn under_load<T>(mut load: impl FnMut() + Send, check: impl FnOnce() -> T) -> T {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                load();
            }
        });
        check()
    })
}

/// The group `g` has read partition 1, and its member stands before 5,000 records in partition 0.
fn stuck_without_a_commit(broker: &Broker) -> BaseConsumer {
    let cli = broker.cli();
    cli.text("topic create t -p 2");
    cli.pipe("produce t -p 1", "read\n");
    let records = batch_at(now_ms() - 3_600_000, &vec![b"x".to_vec(); 5000], PLAIN);
    until("the records are written", || {
        broker
            .client()
            .produce("t", 0, -1, records.clone())
            .unwrap()
            .0
            == 0
    });
    let member = idle_member(broker, "g", "t", 2);
    commit(&member, "t", 1, 1);
    let description = cli.text("group describe g");
    assert!(description.contains("Lag: 5000\n"), "{description}");
    assert_eq!(cli.json("group list")[0]["lag"], 5000);
    let group = row(&cli.json(TOP), "groups", "group", "g");
    assert_eq!(
        (&group["lag"], &group["members"]),
        (&json!(5000), &json!(1))
    );
    assert!(group["lag_seconds"].as_u64().unwrap() >= 3600, "{group}");
    member
}

#[test]
fn a_member_that_is_stuck_before_its_first_commit_has_lag() {
    let broker = start_monitored_node();
    let (cli, member) = (broker.cli(), stuck_without_a_commit(&broker));
    let series = r#"kafka_consumergroup_lag{consumergroup="g",topic="t",partition="0"}"#;
    assert_eq!(metrics::value(&broker.scrape(), series), Some(5000.0));
    assert_eq!(
        cli.json("group describe g --stuck-after 30m")["stuck"],
        false
    );
    until("the group is stuck", || {
        let description = cli.text("group describe g --stuck-after 1s");
        description.contains("Stuck: records have waited")
            && description.contains("first commit in t-0\nA healthy consumer looks the same")
    });
    assert_eq!(
        cli.json(TOP)["groups"][0]["stuck_partitions"],
        json!(["t-0"])
    );
    assert!(cli.text(TOP).contains("STUCK? 1/2"));
    assert!(cli.text("group list --stuck-after 1s").contains("maybe"));

    // To repeat an offset is no progress.
    commit(&member, "t", 0, 10);
    assert_eq!(cli.json("group describe g")["lag"], 4990);
    under_load(
        || {
            commit(&member, "t", 0, 10);
            std::thread::sleep(Duration::from_millis(50));
        },
        || {
            until("the group is stuck again", || {
                cli.json("group describe g --stuck-after 2s")["stuck"] == true
            })
        },
    );

    assert!(cli.text(TOP).contains("STUCK 1/2"));

    // Without a member, the group is behind but not stuck.
    cli.text("topic alter t --partitions 3");
    cli.pipe("produce t -p 2", "unread\n");
    drop(member);
    until("the member has left", || {
        cli.json("group describe g")["state"] == "Empty"
    });
    let description = cli.json("group describe g --stuck-after 0s");
    assert_eq!(
        (&description["lag"], &description["stuck"]),
        (&json!(4991), &json!(false))
    );
}

#[test]
fn markers_and_open_transactions_are_no_backlog() {
    let broker = start_monitored_node();
    let cli = broker.cli();
    cli.text("topic create t -p 1");
    let mut producer = Transactional::connect(&broker.bootstrap(), "id", "t");
    assert_eq!(producer.init(4, false), ErrorCode::NONE);
    for (sequence, end) in (0..).zip([Some(true), Some(false), None]) {
        assert_eq!(producer.add_partition(3, 0, false), ErrorCode::NONE);
        assert_eq!(producer.produce(9, 0, sequence, "value"), ErrorCode::NONE);
        if let Some(is_committed) = end {
            assert_eq!(producer.end(3, is_committed), ErrorCode::NONE);
        }
    }
    let member = idle_member(&broker, "g", "t", 1);
    commit(&member, "t", 0, 1);
    let verdict = || {
        let description = cli.json("group describe g --stuck-after 0s");
        let group = &cli.json("top --interval 100ms --stuck-after 0s")["groups"][0];
        json!([
            description["stuck"],
            group["stuck_partitions"],
            group["lag"]
        ])
    };
    assert_eq!(verdict(), json!([false, [], 0]));
    assert_eq!(producer.end(3, true), ErrorCode::NONE);
    until("the committed record waits", || {
        verdict() == json!([true, ["t-0"], 2])
    });
}

#[test]
fn the_log_and_top_name_a_flooding_and_a_throttled_client_but_metrics_do_not() {
    const FLOODER: &str = "flooder\t\n\x1b[2J%09";
    let broker = start_monitored_node();
    let cli = broker.cli();
    cli.text("topic create t -p 1");

    // Requests that fail cost no disk, and still count.
    let mut flooder = broker.client().with_id(FLOODER);
    let large = batch_at(now_ms(), &[vec![0; 900_000]], PLAIN);
    let flood = || assert_ne!(flooder.produce("t", 7, -1, large.clone()).unwrap().0, 0);
    under_load(flood, || {
        broker.await_log_line(&["client_busy", "flooder", "ANONYMOUS", "127.0.0.1"]);
        let sample = await_sample(&cli, "the flooder is first", |sample| {
            sample["clients"][0]["client_id"] == FLOODER
        });
        let client = &sample["clients"][0];
        assert_eq!(
            (&client["user"], &client["host"]),
            (&json!("ANONYMOUS"), &json!("127.0.0.1"))
        );
        assert!(client["bytes_in_per_second"].as_f64() > client["requests_per_second"].as_f64());
        until("the text names it", || {
            cli.text(TOP).contains(r"flooder\t\n\u{1b}[2J%09")
        });
    });

    cli.text("quota set --client-id greedy producer_byte_rate=100");
    let mut greedy = broker.client().with_id("greedy");
    greedy.produce("t", 0, -1, large).unwrap();
    broker.await_log_line(&[
        "client_throttled",
        "greedy",
        "producer_byte_rate",
        "ANONYMOUS",
    ]);
    // It is paused for hours, and sends nothing meanwhile.
    let client = &cli.json(TOP)["clients"][0];
    assert_eq!(client["client_id"], "greedy");
    assert!(client["throttled"].as_f64().unwrap() > 0.9, "{client}");
    for _ in 0..3 {
        let mut again = broker.client().with_id("greedy");
        let small = batch_at(now_ms(), &[vec![0]], PLAIN);
        again.produce("t", 0, -1, small).unwrap();
    }
    let (log, scrape) = (broker.log(), broker.scrape());
    assert!(log.matches("client_throttled").count() < 4, "{log}");
    assert!(!log.contains("\x1b[2J"));
    for name in ["flooder", "greedy", "ANONYMOUS"] {
        assert!(!scrape.contains(name), "{name}");
    }
}

#[test]
fn partitions_show_their_traffic_and_a_crowd_of_clients_stays_bounded() {
    let broker = start_monitored_node();
    let cli = broker.cli();
    // The report then exceeds the protocol's limit on one string.
    let topic = "t".repeat(200);
    cli.text(&format!("topic create {topic} -p 200"));
    broker.client().touch(&topic, 200).unwrap();
    let mut client = broker.client();
    for number in 0..3000 {
        client = client.with_id(format!("producer-{number}").leak());
        client.call(0, &ApiVersionsRequest::default()).unwrap();
    }
    let request = ActivityReport::request(1);
    let response = trialog_tests::transactional::call(&mut client, 4, &request);
    let report = ActivityReport::read(&response).unwrap();
    assert_eq!(report.partitions.len(), 200);
    assert!(report.clients.len() < 100, "{}", report.clients.len());

    let mut client = Client::connect(&cli.0).unwrap();
    let load = || {
        let batch = batch_at(now_ms(), &[vec![0; 1000]], PLAIN);
        let (_, offset) = client.produce(&topic, 199, -1, batch).unwrap();
        client.fetch(&topic, 199, offset).unwrap();
        std::thread::sleep(Duration::from_millis(10));
    };
    under_load(load, || {
        await_sample(&cli, "the busy partition is first", |sample| {
            let first = &sample["partitions"][0];
            let rates = ["records", "requests", "bytes_in", "bytes_out"];
            let is_positive = |rate| first[format!("{rate}_per_second")].as_f64() > Some(0.0);
            first["partition"] == 199 && rates.into_iter().all(is_positive)
        })
    });
}

#[test]
fn top_refreshes_a_terminal_until_q() {
    let broker = start_monitored_node();
    broker.cli().text("topic create t -p 40");
    let command = format!(
        "stty cols 80 rows 24; {} top -b {} -i 100ms; stty -a",
        binary().display(),
        broker.bootstrap()
    );
    let mut script = Command::new("script");
    script
        .args(["-qefc", &command, "/dev/null"])
        .env("TERM", "xterm");
    let mut terminal = Process::spawn(&mut script);
    until("three frames are drawn", || {
        terminal.stdout().matches("end offset").count() >= 3
    });
    broker.pause_during(|| {
        let note = format!("Waiting for {}.", broker.bootstrap());
        let earlier = terminal.stdout().matches(&note).count();
        until("the screen names the hung broker", || {
            terminal.stdout().matches(&note).count() > earlier
        });
        terminal.write("q");
        assert_eq!(terminal.wait(), 0);
    });
    let output = terminal.stdout();
    let frame = output
        .split("\x1b[H")
        .find(|frame| frame.contains("end offset"))
        .unwrap()
        .replace("\x1b[2K", "");
    assert_eq!(frame.matches('\n').count(), 23, "{frame}");
    assert!(
        frame.lines().all(|line| line.chars().count() <= 80),
        "{frame}"
    );
    assert!(
        output.contains(" icanon") && output.contains(" echo "),
        "{output}"
    );
}

#[test]
#[ignore = "needs kafka"]
fn top_shows_the_offsets_and_lag_of_apache_kafka() {
    let properties = [("offsets.topic.num.partitions", "2")];
    let (_home, broker) = Setup::serve_with(Kind::Kafka, &properties);
    let (cli, _member) = (broker.cli(), stuck_without_a_commit(&broker));
    assert_eq!(
        cli.json("group describe g --stuck-after 0s")["stuck"],
        Value::Null
    );
    let sample = cli.json(TOP);
    assert_eq!(sample["clients"], Value::Null);
    assert_eq!(row(&sample, "partitions", "topic", "t")["end_offset"], 5000);
    let mut client = broker.client();
    let load = || {
        client
            .produce("t", 1, -1, batch_at(now_ms(), &[vec![0]], PLAIN))
            .unwrap();
        std::thread::sleep(Duration::from_millis(10));
    };
    under_load(load, || {
        await_sample(&cli, "the partition has a rate", |sample| {
            row(sample, "partitions", "topic", "t")["records_per_second"].as_f64() > Some(0.0)
        })
    });
}
