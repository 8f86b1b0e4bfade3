//! A cluster grows from one node to five and shrinks to three, voters included, while librdkafka produces and consumes in a group.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::json;
use trialog_tests::broker::{self, Broker, Setup, full_or_smoke};
use trialog_tests::cli::Cli;
use trialog_tests::ledger::{Ledger, Records};
use trialog_tests::wait::{TIMEOUT, until};

const PARTITIONS: usize = 6;

/// One idempotent producer and a group of two. Record `n` belongs at offset `n / PARTITIONS` of partition `n % PARTITIONS`.
struct Load {
    config: ClientConfig,
    stop_producer: AtomicBool,
    stop_consumers: AtomicBool,
    /// The records that the group has received.
    ledger: Mutex<Ledger<usize>>,
}

impl Load {
    fn new(bootstrap: &str) -> Load {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap);
        config.set("reconnect.backoff.max.ms", "100");
        config.set("retry.backoff.max.ms", "100");
        Load {
            config,
            stop_producer: AtomicBool::new(false),
            stop_consumers: AtomicBool::new(false),
            ledger: Mutex::default(),
        }
    }

    /// Returns the number of records.
    fn produce(&self) -> usize {
        let mut config = self.config.clone();
        config.set("enable.idempotence", "true").set("acks", "all");
        let producer: BaseProducer = config.create().expect("a producer");
        let mut count = 0;
        while !self.stop_producer.load(Relaxed) {
            for _ in 0..full_or_smoke(10, 1) * PARTITIONS {
                let value = format!("{count:0200}");
                let record = BaseRecord::<(), _>::to("t").payload(&value);
                let sent = producer.send(record.partition((count % PARTITIONS) as i32));
                count += usize::from(sent.is_ok());
                producer.poll(Duration::ZERO);
            }
            thread::sleep(Duration::from_millis(25));
        }
        producer.flush(TIMEOUT).expect("acknowledgements");
        count
    }

    fn consume(&self) {
        let mut config = self.config.clone();
        config.set("group.id", "g");
        config.set("auto.offset.reset", "earliest");
        config.set("auto.commit.interval.ms", "100");
        config.set("heartbeat.interval.ms", "100");
        config.set("fetch.error.backoff.ms", "50");
        let consumer: BaseConsumer = config.create().expect("a consumer");
        consumer.subscribe(&["t"]).expect("a subscription");
        while !self.stop_consumers.load(Relaxed) {
            if let Some(Ok(record)) = consumer.poll(Duration::from_millis(20)) {
                let value = String::from_utf8_lossy(record.payload().unwrap_or_default());
                let number = value.parse().expect("a number");
                let position = (record.partition(), record.offset());
                self.ledger.lock().unwrap().deliver(position, number);
            }
        }
    }

    fn received(&self) -> usize {
        self.ledger.lock().unwrap().delivered().len()
    }

    fn await_progress(&self) {
        let target = self.received() + full_or_smoke(3000, 2) * PARTITIONS;
        until("the group receives records", || self.received() >= target);
    }
}

/// Stops the load, also if the test fails.
struct StopOnDrop<'a>(&'a Load);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stop_producer.store(true, Relaxed);
        self.0.stop_consumers.store(true, Relaxed);
    }
}

fn setups(home: &std::path::Path) -> Vec<Setup> {
    let setups = Vec::from_iter((1..=5).map(|id| {
        let home = home.join(id.to_string());
        Setup::new(broker::target(), &home, &home.join("data"))
            .with("node.id", &id.to_string())
            .with("offsets.topic.num.partitions", full_or_smoke("50", "4"))
            .with("broker.heartbeat.interval.ms", "200")
    }));
    let controllers = Vec::from_iter(setups.iter().map(Setup::controllers)).join(",");
    let flags = std::iter::once("--standalone").chain(["--no-initial-controllers"; 4]);
    let setups = setups.into_iter().zip(flags);
    setups
        .map(|(setup, flag)| setup.with_dynamic_quorum(flag, &controllers))
        .collect()
}

/// Waits until the cluster is healthy and consists of `ids`. Asserts that all vote, and hold an even share of three replicas of each partition.
fn assert_members(cli: &Cli, ids: &[u64]) {
    let status = cli.await_status(&["--json"], "the cluster is healthy", |status| {
        status.code == 0 && status.json()["nodes"].as_array().map(Vec::len) == Some(ids.len())
    });
    let status = status.json();
    let replicas = 3 * (PARTITIONS + full_or_smoke(50, 4));
    for (index, id) in ids.iter().enumerate() {
        let node = &status["nodes"][index];
        assert!(node["id"] == *id && node["is_controller"] == true, "{node}");
        let share = replicas / ids.len()..=replicas.div_ceil(ids.len());
        let held = node["replicas"].as_u64().expect("a count") as usize;
        assert!(share.contains(&held), "{node}");
    }
}

fn grow(cli: &Cli, load: &Load, setups: &[Setup]) -> Vec<Broker> {
    let nodes = Vec::from_iter(setups.iter().map(Setup::format_and_start));
    for id in 2..=4 {
        cli.text(&format!("cluster add-controller {id}"));
        load.await_progress();
    }
    let endpoint = format!("CONTROLLER://{}", nodes[3].controllers());
    let added = cli.json(&format!("cluster add-controller 5 --endpoint {endpoint}"));
    assert_eq!(added, json!({ "changed": true, "voters": [1, 2, 3, 4, 5] }));
    assert_eq!(cli.json("cluster add-controller 5")["changed"], false);

    let plan = cli.json("cluster rebalance --dry-run");
    let topics = json!(["__consumer_offsets", "t"]);
    assert_eq!(plan["single_replica_topics"], topics);
    cli.text("cluster rebalance --replication-factor 3 --throttle 5MB --yes");
    cli.text("cluster config -X min.insync.replicas=2");
    nodes
}

#[test]
fn a_cluster_grows_from_one_node_to_five_and_shrinks_to_three_under_load() {
    let home = tempfile::tempdir().expect("a home");
    let setups = setups(home.path());
    let mut nodes = vec![setups[0].format_and_start()];
    // The clients know only the first node, which leaves the cluster.
    let (first, load) = (Cli(nodes[0].bootstrap()), Load::new(&nodes[0].bootstrap()));
    let cli = Cli(setups[1].bootstrap());
    first.text(&format!("topic create t -p {PARTITIONS}"));
    let mut last_voter = first.spawn("cluster remove-controller 1");
    last_voter.fails(1, "the only voter");

    let count = thread::scope(|scope| {
        let _stop = StopOnDrop(&load);
        let producer = scope.spawn(|| load.produce());
        scope.spawn(|| load.consume());
        scope.spawn(|| load.consume());
        load.await_progress();

        nodes.extend(grow(&first, &load, &setups[1..]));
        assert_members(&cli, &[1, 2, 3, 4, 5]);
        load.await_progress();

        cli.text("cluster drain 1 5 --throttle 5MB --yes");
        for id in [1, 5] {
            cli.text(&format!("cluster remove-controller {id}"));
            assert!(nodes[id - 1].stop().0.success());
            cli.text(&format!("cluster unregister {id}"));
            load.await_progress();
        }
        assert_members(&cli, &[2, 3, 4]);

        load.stop_producer.store(true, Relaxed);
        let count = producer.join().expect("the producer");
        until("the group has all records", || load.received() >= count);
        until("the group has committed them", || {
            cli.json("group describe g")["lag"] == 0
        });
        count
    });

    let expected = |n: usize| (((n % PARTITIONS) as i32, (n / PARTITIONS) as i64), n);
    let expected = Records::from_iter((0..count).map(expected));
    let stored = cli.text(r"consume t --exit --format %p:%o:%v\n");
    let stored = Records::from_iter(stored.lines().map(|line| {
        let fields: Vec<usize> = line
            .split(':')
            .map(|field| field.parse().unwrap())
            .collect();
        ((fields[0] as i32, fields[1] as i64), fields[2])
    }));
    let ledger = load.ledger.lock().unwrap();
    ledger.assert_kept(&stored);
    assert!(*ledger.delivered() == expected, "the group");
    assert!(stored == expected, "the log");
}
